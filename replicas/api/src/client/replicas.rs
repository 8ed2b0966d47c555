//! Requests about the replicas of a cluster: its nodes, its edges and the clusters that are linked with it.

use axum::http::Method;
use skerry_model::{CollectionName, Origin};

use super::exchange::Request;
use super::transactions::is_unknown_route;
use super::{Client, Error, collection_path, escaped};
use crate::bodies::{
    ClusterName, Collection, NewHome, NewLink, Replica, Replicas, StrandedDocument, StrandedDocuments,
};
use crate::claims::{AllStranded, Decisions, FieldChoice, Reviewers, StrandedWithClaim, WorkPreview};
use crate::limits::CATALOG_TIMEOUT;
use crate::selectors::WithSelectors;

/// What an operator can do to a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaCommand {
    /// Stops the replication with an edge or a cluster. A node only gives up leadership.
    Pause,
    /// Ends a pause.
    Resume,
    /// Lets an edge or a cluster compare all its documents with this cluster.
    Recopy,
    /// Refuses the key of an enrolled edge.
    Block,
    /// Accepts the key again.
    Unblock,
}

impl Client {
    /// Lists all nodes, linked clusters and edges.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn replicas(&self) -> Result<Replicas, Error> {
        self.send(Request::get("/v1/replicas".to_owned())).await?.json()
    }

    /// Says what the core knows of a replica.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `replica-not-found` if no node has heard of it.
    pub async fn replica(&self, name: &Origin) -> Result<Replica, Error> {
        self.send(Request::get(format!("/v1/replicas/{name}"))).await?.json()
    }

    /// Carries out a command, and returns the replica as it is afterwards.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn steer_replica(&self, name: &Origin, command: ReplicaCommand) -> Result<Replica, Error> {
        let verb = match command {
            ReplicaCommand::Pause => "pause",
            ReplicaCommand::Resume => "resume",
            ReplicaCommand::Recopy => "recopy",
            ReplicaCommand::Block => "block",
            ReplicaCommand::Unblock => "unblock",
        };
        let request = Request::new(Method::POST, format!("/v1/replicas/{name}/{verb}"));
        self.send(request.timeout(CATALOG_TIMEOUT)).await?.json()
    }

    /// Like [`Self::steer_replica`] with [`ReplicaCommand::Block`], and also returns the user of the edge.
    #[doc(hidden)]
    pub async fn block_edge(&self, name: &Origin) -> Result<WithSelectors<Replica>, Error> {
        let request = Request::new(Method::POST, format!("/v1/replicas/{name}/block"));
        self.send(request.timeout(CATALOG_TIMEOUT)).await?.json()
    }

    /// Removes a replica. `home` is the new home for the collections of a cluster.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn remove_replica(&self, name: &Origin, home: Option<&Origin>) -> Result<(), Error> {
        let query = home.map(|home| format!("?home={home}")).unwrap_or_default();
        let request = Request::new(Method::DELETE, format!("/v1/replicas/{name}{query}"));
        self.send(request.timeout(CATALOG_TIMEOUT)).await.map(drop)
    }

    /// Gives up a removed cluster for good. It cannot be linked again, and the homes of collections take over its rights.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn retire_cluster(&self, name: &Origin) -> Result<(), Error> {
        let request = Request::new(Method::POST, format!("/v1/replicas/{name}/retire"));
        self.send(request.timeout(CATALOG_TIMEOUT)).await.map(drop)
    }

    /// Links this cluster with another one, and with all that are linked with that one.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn link(&self, link: &NewLink) -> Result<Replica, Error> {
        let request = Request::new(Method::POST, "/v1/replicas".to_owned()).json(link);
        self.send(request.timeout(CATALOG_TIMEOUT)).await?.json()
    }

    /// Lists one page of the documents that linked clusters could not merge. Each cluster has its own list.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn stranded_documents(&self, after: Option<&str>, limit: usize) -> Result<StrandedDocuments, Error> {
        let AllStranded { stranded, after } = self.all_stranded(after, limit).await?;
        Ok(StrandedDocuments { stranded: stranded.into_iter().map(|entry| entry.document).collect(), after })
    }

    ///  Reads one entry of that list.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `stranded-not-found` if the list has no such entry.
    pub async fn stranded_document(&self, id: &str) -> Result<StrandedDocument, Error> {
        Ok(self.stranded_with_claim(id).await?.document)
    }

    /// Deletes one entry of that list. The document in its collection does not change.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `stranded-not-found` if the list has no such entry.
    pub async fn discard_stranded_document(&self, id: &str) -> Result<(), Error> {
        self.send(Request::new(Method::DELETE, format!("/v1/stranded-documents/{}", escaped(id)))).await.map(drop)
    }

    /// Applies the refused work of an edge, as a write of this client.
    ///
    /// # Errors
    /// [`Error`]. After a refusal the entry stays in the list.
    pub async fn apply_stranded_document(&self, id: &str) -> Result<(), Error> {
        self.send(Request::new(Method::POST, format!("/v1/stranded-documents/{}/apply", escaped(id)))).await.map(drop)
    }

    #[doc(hidden)]
    pub async fn apply_fields(&self, id: &str, choice: &FieldChoice) -> Result<(), Error> {
        let request = Request::new(Method::POST, format!("/v1/stranded-documents/{}/apply-fields", escaped(id)));
        self.send(request.json(choice)).await.map(drop)
    }

    /// `None` from an older node.
    #[doc(hidden)]
    pub async fn preview_work(&self, id: &str) -> Result<Option<WorkPreview>, Error> {
        match self.send(Request::get(format!("/v1/stranded-documents/{}/preview", escaped(id)))).await {
            Err(error) if is_unknown_route(&error) => Ok(None),
            answer => answer?.json().map(Some),
        }
    }

    #[doc(hidden)]
    pub async fn decided_work(&self, after: Option<&str>, limit: usize) -> Result<Decisions, Error> {
        let after = after.map_or_else(String::new, |after| format!("&after={}", escaped(after)));
        self.send(Request::get(format!("/v1/decided-work?limit={limit}{after}"))).await?.json()
    }

    /// Calls `each` with all discarded work whose content the core still keeps. An older node keeps none.
    #[doc(hidden)]
    pub async fn for_each_discarded(
        &self,
        limit: usize,
        mut each: impl FnMut(&StrandedWithClaim),
    ) -> Result<(), Error> {
        let mut after = None::<String>;
        loop {
            let mut page = match self.decided_work(after.as_deref(), limit).await {
                Err(error) if is_unknown_route(&error) => return Ok(()),
                page => page?.decided,
            };
            page.iter().filter_map(|decision| decision.entry.as_ref()).for_each(&mut each);
            let Some(last) = page.pop() else { return Ok(()) };
            after = Some(last.id);
        }
    }

    #[doc(hidden)]
    pub async fn delete_decided_content(&self, id: &str) -> Result<(), Error> {
        self.send(Request::new(Method::DELETE, format!("/v1/decided-work/{}/content", escaped(id)))).await.map(drop)
    }

    /// `None` lets every writer discard refused work again.
    #[doc(hidden)]
    pub async fn set_reviewers(&self, collection: &CollectionName, role: Option<&str>) -> Result<(), Error> {
        let path = format!("{}/reviewers", collection_path(collection));
        let request = match role {
            Some(role) => Request::new(Method::PUT, path).json(&Reviewers { role: role.to_owned() }),
            None => Request::new(Method::DELETE, path),
        };
        self.send(request.timeout(CATALOG_TIMEOUT)).await.map(drop)
    }

    #[doc(hidden)]
    pub async fn all_stranded(&self, after: Option<&str>, limit: usize) -> Result<AllStranded, Error> {
        let after = after.map_or_else(String::new, |after| format!("&after={}", escaped(after)));
        self.send(Request::get(format!("/v1/stranded-documents?limit={limit}{after}"))).await?.json()
    }

    #[doc(hidden)]
    pub async fn stranded_with_claim(&self, id: &str) -> Result<StrandedWithClaim, Error> {
        self.send(Request::get(format!("/v1/stranded-documents/{}", escaped(id)))).await?.json()
    }

    /// Sets the name under which linked clusters list this one.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn name_cluster(&self, name: Origin) -> Result<(), Error> {
        self.send(Request::new(Method::PUT, "/v1/cluster/name".to_owned()).json(&ClusterName { name })).await.map(drop)
    }

    /// Hands a shared collection over to a linked cluster.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn set_home(&self, collection: &CollectionName, home: Origin) -> Result<Collection, Error> {
        let request = Request::new(Method::PUT, format!("{}/home", collection_path(collection)));
        self.send(request.json(&NewHome { home })).await?.json()
    }
}
