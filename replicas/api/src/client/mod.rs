//! An HTTP client for every route of core nodes and edges. With several nodes, it tries the next one when a node cannot
//! be reached. With retries, it repeats a request that provably changed nothing. It repeats other writes only if
//! they cannot take effect twice: commits, and transactions with a key.

mod attachments;
mod bulk;
mod carrier;
mod changes;
mod custody;
mod error;
mod events;
mod exchange;
mod issuers;
mod lifecycle;
mod queries;
mod replicas;
mod resolvers;
mod rules;
mod schemas;
mod selectors;
mod settings;
mod transactions;
mod users;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::Method;
use axum::http::header::{ACCEPT, CONTENT_TYPE, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{AUTHORIZATION, HeaderMap};
use serde::Serialize;
use serde_json::{Map, Value};
use skerry_model::document::View;
use skerry_model::request::{
    Address, Conditions, Conflicts, Consistency, ETag, Listed, Match, Moment, Page, Read, SCAN_LIMIT_MAX, Scan, Written,
};
use skerry_model::{CollectionName, NodeId, PluginDigest, PluginName, RestorePointName, TokenName};
use skerry_tls::{ClientConfig, Trust};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

pub use self::bulk::BulkWritten;
#[doc(hidden)]
pub use self::carrier::Carrier;
use self::carrier::Connection;
pub use self::changes::ChangeLines;
pub use self::error::{Effect, Error};
use self::exchange::{Answer, Request};
pub use self::queries::{GroupWatch, Watch};
pub use self::replicas::ReplicaCommand;
pub use self::transactions::OpenTransaction;
use crate::bodies::{
    ArchiveSpec, Audit, Backup, Backups, Cluster, Collection, CollectionSpec, Collections, ConsoleTicket, Deployed,
    Drain, DryRun, History, HotDocument, NewMember, NewRestorePoint, NewToken, Plugin, Plugins, Replacement,
    RestorePoint, RestorePoints, Rollback, RolledBack, Settle, Shard, StrandedAction, StrandedDone, StrandedEntries,
    StrandedEntry, StrandedPage, StrandedWork, SubscriptionBody, SyncStatus, TokenCreated, Tokens, Transfer,
};
use crate::conditions;
use crate::issuers::HistoryWithUsers;
use crate::limits::{
    ARCHIVE_TIMEOUT, CATALOG_TIMEOUT, CONNECT_TIMEOUT, FIRST_CONTACT_TIMEOUT, NOTICE_AFTER, RETRIES_MAX,
    RETRY_DELAY_MAX, RETRY_DELAY_MIN, SYNC_TIMEOUT,
};
use crate::maintenance::{MAINTENANCE, Maintenance};
use crate::wire::{ListedBody, PageBody, WrittenBody, media};

/// The characters that are percent-encoded in path segments and parameters: all but the unreserved ones (RFC 3986).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// An HTTP client. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Client {
    connection: Connection,
    tls: Arc<ClientConfig>,
    nodes: Arc<[String]>,
    /// The URLs that the caller gave. They differ from `nodes` when the client uses an admin socket.
    given_urls: Arc<[String]>,
    preferred: Arc<AtomicUsize>,
    /// Set once the client has looked for a node that does not hang.
    first_contact: Arc<OnceCell<()>>,
    /// Sent with every request.
    headers: HeaderMap,
    retries: usize,
    timeout: Option<Duration>,
    notice: Option<fn(&str)>,
    /// The query of writes and commits, with its `?`, or empty.
    wait_query: &'static str,
}

impl Client {
    /// Creates a client of these nodes, any of which may answer. A token, if there is one, is sent with every request.
    /// The nodes' certificates must come from a public authority.
    ///
    /// # Errors
    /// [`Error::Url`], [`Error::Token`], [`Error::Tls`], and [`Error::Start`] when the system lacks resources.
    pub fn new(urls: &[String], token: Option<&str>) -> Result<Self, Error> {
        Self::trusting(urls, token, None)
    }

    /// Like [`Self::new`], but trusts only certificates from the authority in the PEM file `authority`, if there is one.
    ///
    /// # Errors
    /// The same as for [`Self::new`].
    pub fn trusting(urls: &[String], token: Option<&str>, authority: Option<&Path>) -> Result<Self, Error> {
        let socket = urls.first().and_then(|url| url.strip_prefix("unix:")).filter(|_| urls.len() == 1);
        let nodes = match socket {
            Some(_) => vec!["http://localhost".to_owned()],
            None => urls.iter().map(|url| base_url(url)).collect::<Result<Vec<_>, _>>()?,
        };
        if nodes.is_empty() {
            return Err(Error::Url { found: String::new() });
        }
        let bearer = |token: &str| {
            let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| Error::Token)?;
            value.set_sensitive(true);
            Ok::<_, Error>(value)
        };
        let tls = skerry_tls::client(Trust::of(&nodes, authority))?;
        let http = reqwest::Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .tls_backend_preconfigured(tls.clone());
        let http = match socket {
            Some(path) => http.unix_socket(path),
            None => http,
        };
        let http = http.build().map_err(|source| Error::Start { source })?;
        Ok(Self {
            connection: Connection::Network(http),
            tls: Arc::new(tls),
            given_urls: if socket.is_some() { urls.into() } else { nodes.clone().into() },
            nodes: nodes.into(),
            preferred: Arc::default(),
            first_contact: Arc::default(),
            headers: token.map(bearer).transpose()?.into_iter().map(|token| (AUTHORIZATION, token)).collect(),
            retries: 0,
            timeout: None,
            notice: None,
            wait_query: "",
        })
    }

    /// Lets the client repeat a request when the node was too busy or provably did not propose it. The pauses between
    /// attempts grow.
    #[must_use]
    pub fn with_retries(self) -> Self {
        Self { retries: RETRIES_MAX, ..self }
    }

    /// Sets how long the client waits for a result, its repeated requests included. Without it, each request has a limit
    /// of its own.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Calls `notice` with one sentence when an answer takes long and the client knows why.
    #[must_use]
    pub fn with_notices(self, notice: fn(&str)) -> Self {
        Self { notice: Some(notice), ..self }
    }

    /// Lets writes and commits succeed only once a majority of the linked clusters has them (`?wait=clusters`).
    #[must_use]
    pub fn waiting_for_clusters(self) -> Self {
        Self { wait_query: "?wait=clusters", ..self }
    }

    /// Lets writes and transactions at an edge succeed only once the core has accepted them (`?wait=core`).
    #[must_use]
    pub fn waiting_for_core(self) -> Self {
        Self { wait_query: "?wait=core", ..self }
    }

    /// Lets its requests yield to those of other clients.
    #[doc(hidden)]
    #[must_use]
    pub fn in_background(mut self) -> Self {
        self.headers.extend([crate::priority::BACKGROUND.clone()]);
        self
    }

    /// The path of a write or a commit, with its query.
    fn waiting(&self, path: String) -> String {
        path + self.wait_query
    }

    /// How the client checks the certificates of nodes, for programs that connect by themselves.
    #[must_use]
    pub fn tls(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.tls)
    }

    /// How long the client waits for a result, if that was set.
    #[must_use]
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// The base URLs of the nodes, without a slash at the end.
    #[must_use]
    pub fn nodes(&self) -> &[String] {
        &self.nodes
    }

    /// The URLs with which another client reaches the same nodes.
    #[doc(hidden)]
    #[must_use]
    pub fn given_urls(&self) -> &[String] {
        &self.given_urls
    }

    /// The node that answered last, or else the first one.
    #[must_use]
    pub fn preferred(&self) -> &String {
        &self.nodes[self.preferred.load(Ordering::Relaxed)]
    }

    /// Reads a document.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn get(&self, at: &Address, consistency: Consistency) -> Result<Read, Error> {
        let path = format!("{}?{}", document_path(at), consistency_parameter(&consistency));
        let answer = self.send(Request::get(path)).await?;
        Ok(Read {
            stamp: answer.stamp()?,
            conflicts: answer.conflicts()?,
            fallback: answer.fallback()?,
            view: View::from_canonical(answer.body),
        })
    }

    /// Writes a document so that it reads like `document`. Creates it if it does not exist.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn put(
        &self,
        at: &Address,
        document: &Map<String, Value>,
        conditions: &Conditions,
    ) -> Result<Written, Error> {
        let request = Request::new(Method::PUT, self.waiting(document_path(at))).json(document);
        self.write(request, conditions).await
    }

    /// Applies a JSON merge patch (RFC 7396) to a document.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn patch(
        &self,
        at: &Address,
        patch: &Map<String, Value>,
        conditions: &Conditions,
    ) -> Result<Written, Error> {
        let request = Request::new(Method::PATCH, self.waiting(document_path(at))).json(patch);
        self.write(request.header(CONTENT_TYPE, HeaderValue::from_static(media::MERGE_PATCH)), conditions).await
    }

    /// Applies an operation that the policy of the collection defines, such as `{"inc": 5}`.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn operate(&self, at: &Address, operation: &Value, conditions: &Conditions) -> Result<Written, Error> {
        let path = self.waiting(format!("{}/operations", document_path(at)));
        self.write(Request::new(Method::POST, path).json(operation), conditions).await
    }

    /// Deletes a document.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete(&self, at: &Address, conditions: &Conditions) -> Result<Written, Error> {
        self.write(Request::new(Method::DELETE, self.waiting(document_path(at))), conditions).await
    }

    async fn write(&self, mut request: Request, conditions: &Conditions) -> Result<Written, Error> {
        for (name, tags) in [(IF_MATCH, &conditions.if_match), (IF_NONE_MATCH, &conditions.if_none_match)] {
            if let Some(tags) = tags {
                let value = HeaderValue::try_from(conditions::print(tags)).map_err(|_| Error::ETag)?;
                request = request.header(name, value);
            }
        }
        let answer = self.send(request).await?;
        let WrittenBody { change, etag, .. } = answer.json()?;
        let stamp = etag.map(|_| answer.stamp()).transpose()?;
        let deleted_at = answer.scn()?.filter(|_| stamp.is_none());
        Ok(Written { change, stamp, deleted_at })
    }

    /// Lists one page of the documents in a collection.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn page(&self, collection: &CollectionName, scan: &Scan) -> Result<Page, Error> {
        let Scan { prefix, limit, cursor, consistency } = scan;
        let cursor = cursor.as_ref().map(|cursor| format!("&cursor={}", escaped(cursor))).unwrap_or_default();
        let path = format!(
            "{}/documents?prefix={}&limit={limit}&{}{cursor}",
            collection_path(collection),
            escaped(prefix),
            consistency_parameter(consistency)
        );
        let answer = self.send(Request::get(path)).await?;
        let PageBody { documents, cursor } = answer.json()?;
        let listed = |body: ListedBody| {
            let ListedBody { key, etag, conflicts, value } = body;
            let view = View::of(&value).map_err(|error| answer.not_understood(error))?;
            Ok(Listed { key, etag, conflicts, view })
        };
        Ok(Page { documents: documents.into_iter().map(listed).collect::<Result<_, Error>>()?, cursor })
    }

    /// Lists all documents whose keys begin with the prefix, in the order of their keys. Only one page is in memory at
    /// a time.
    pub fn scan_all(
        &self,
        collection: &CollectionName,
        prefix: &str,
        consistency: Consistency,
    ) -> impl Stream<Item = Result<Listed, Error>> + Send + use<> {
        let (client, collection) = (self.clone(), collection.clone());
        let first = Scan { prefix: prefix.to_owned(), limit: SCAN_LIMIT_MAX, cursor: None, consistency };
        stream::try_unfold(Some(first), move |scan| {
            let (client, collection) = (client.clone(), collection.clone());
            async move {
                let Some(scan) = scan else { return Ok(None) };
                let page = client.page(&collection, &scan).await?;
                let next = page.cursor.map(|cursor| Scan { cursor: Some(cursor), ..scan });
                Ok::<_, Error>(Some((stream::iter(page.documents).map(Ok), next)))
            }
        })
        .try_flatten()
    }

    /// Reads a page of a document's versions, newest first.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn history(
        &self,
        at: &Address,
        with_values: bool,
        limit: usize,
        cursor: Option<&str>,
    ) -> Result<History, Error> {
        let HistoryWithUsers { versions, cursor } = self.history_with_users(at, with_values, limit, cursor).await?;
        Ok(History { versions: versions.into_iter().map(|listed| listed.version).collect(), cursor })
    }

    /// Like [`Self::history`], with the users who wrote the versions.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn history_with_users(
        &self,
        at: &Address,
        with_values: bool,
        limit: usize,
        cursor: Option<&str>,
    ) -> Result<HistoryWithUsers, Error> {
        let cursor = cursor.map(|cursor| format!("&cursor={}", escaped(cursor))).unwrap_or_default();
        let path = format!("{}/history?values={with_values}&limit={limit}{cursor}", document_path(at));
        self.send(Request::get(path)).await?.json()
    }

    /// Lists the open conflicts of a document.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn conflicts(&self, at: &Address, consistency: Consistency) -> Result<Conflicts, Error> {
        self.conflict_report(at, consistency).await.map(Into::into)
    }

    /// Lists all collections.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn collections(&self) -> Result<Collections, Error> {
        self.send(Request::get("/v1/collections".to_owned())).await?.json()
    }

    /// Reads the settings of a collection.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn collection(&self, name: &CollectionName) -> Result<Collection, Error> {
        self.send(Request::get(collection_path(name))).await?.json()
    }

    /// Reads the settings that a collection had at an earlier moment, also if it was deleted since.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn collection_as_of(&self, name: &CollectionName, moment: &Moment) -> Result<Collection, Error> {
        let consistency = consistency_parameter(&Consistency::AsOf(moment.clone()));
        self.send(Request::get(format!("{}?{consistency}", collection_path(name)))).await?.json()
    }

    /// Creates a collection, or changes the policy of an existing one. The template and the text fields cannot change.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `collection-exists` when the template or the text fields differ.
    pub async fn put_collection(&self, name: &CollectionName, spec: &CollectionSpec) -> Result<Collection, Error> {
        let request = Request::new(Method::PUT, collection_path(name)).json(spec).timeout(CATALOG_TIMEOUT);
        self.send(request).await?.json()
    }

    /// Deletes a collection with all its documents.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete_collection(&self, name: &CollectionName) -> Result<(), Error> {
        let request = Request::new(Method::DELETE, collection_path(name)).timeout(CATALOG_TIMEOUT);
        self.send(request).await.map(|_| ())
    }

    /// Settles open conflicts of a document by hand, if the document is still at this version.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn settle(&self, at: &Address, settle: &Settle, version: ETag) -> Result<Written, Error> {
        let conditions = Conditions { if_match: Some(Match::Tags(vec![version])), if_none_match: None };
        let path = self.waiting(format!("{}/conflicts", document_path(at)));
        self.write(Request::new(Method::POST, path).json(settle), &conditions).await
    }

    /// Lists all plugins.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn plugins(&self) -> Result<Plugins, Error> {
        self.send(Request::get("/v1/plugins".to_owned())).await?.json()
    }

    /// Reads the description of a plugin.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn plugin(&self, name: &PluginName) -> Result<Plugin, Error> {
        self.send(Request::get(plugin_path(name))).await?.json()
    }

    /// Downloads the WebAssembly component of one version of a plugin.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn plugin_component(&self, name: &PluginName, digest: &PluginDigest) -> Result<Bytes, Error> {
        let request = Request::get(format!("{}?digest={digest}", plugin_path(name)));
        Ok(self.send(request.header(ACCEPT, HeaderValue::from_static(media::WASM))).await?.body)
    }

    /// Deploys a component: all nodes store and compile it, then it becomes the active version of the plugin.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn deploy(&self, name: &PluginName, component: Bytes) -> Result<Deployed, Error> {
        let request = Request::new(Method::PUT, plugin_path(name)).timeout(CATALOG_TIMEOUT);
        self.send(request.body(media::WASM, component)).await?.json()
    }

    /// Tells what the deployment of a component would change, without deploying it.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn try_deploy(&self, name: &PluginName, component: Bytes) -> Result<DryRun, Error> {
        Ok(self.try_deploy_with_rule(name, component).await?.views)
    }

    /// Returns to an earlier version of a plugin.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn roll_back(&self, name: &PluginName, rollback: &Rollback) -> Result<RolledBack, Error> {
        let request = Request::new(Method::POST, format!("{}/rollback", plugin_path(name)));
        self.send(request.json(rollback).timeout(CATALOG_TIMEOUT)).await?.json()
    }

    /// Describes the cluster as the node that answers sees it.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn cluster(&self) -> Result<Cluster, Error> {
        self.send(Request::get("/v1/cluster".to_owned())).await?.json()
    }

    /// Lists the documents for which reads and writes have waited within the last minute, the longest waits first.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn hot_documents(&self) -> Result<Vec<HotDocument>, Error> {
        self.send(Request::get("/v1/cluster/hot".to_owned())).await?.json()
    }

    /// The maintenance jobs that wait or fail. An older server names none.
    ///
    /// # Errors
    /// [`Error`].
    #[doc(hidden)]
    pub async fn maintenance(&self) -> Result<Maintenance, Error> {
        match self.send(Request::get(MAINTENANCE.to_owned())).await {
            Err(error) if transactions::is_unknown_route(&error) => Ok(Maintenance::default()),
            answer => answer?.json(),
        }
    }

    /// Adds a node to the cluster. The Raft groups of the shards change afterwards, one step at a time.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn add_member(&self, id: NodeId, member: &NewMember) -> Result<(), Error> {
        self.change_cluster(Method::POST, format!("/v1/cluster/members/{id}"), Some(member)).await
    }

    /// Removes a node from the cluster. The Raft groups of the shards change afterwards, one step at a time.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn remove_member(&self, id: NodeId) -> Result<(), Error> {
        self.change_cluster::<()>(Method::DELETE, format!("/v1/cluster/members/{id}"), None).await
    }

    /// Replaces a node with a new one. The Raft groups of the shards change afterwards, one step at a time.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn replace_member(&self, id: NodeId, by: &Replacement) -> Result<(), Error> {
        self.change_cluster(Method::POST, format!("/v1/cluster/members/{id}/replace"), Some(by)).await
    }

    /// Drains a node, so that it leads no shard, or ends the drain.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn drain_member(&self, id: NodeId, drained: bool) -> Result<(), Error> {
        self.change_cluster(Method::POST, format!("/v1/cluster/members/{id}/drain"), Some(&Drain { drained })).await
    }

    /// Transfers the leadership of a shard. Returns once the new node leads.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn transfer_leader(&self, transfer: Transfer) -> Result<(), Error> {
        self.change_cluster(Method::POST, "/v1/cluster/transfer-leader".to_owned(), Some(&transfer)).await
    }

    async fn change_cluster<T: Serialize>(&self, method: Method, path: String, body: Option<&T>) -> Result<(), Error> {
        let request = Request::new(method, path).timeout(CATALOG_TIMEOUT);
        self.send(match body {
            Some(body) => request.json(body),
            None => request,
        })
        .await
        .map(|_| ())
    }

    /// Describes the archive of the cluster and its base backups.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn backups(&self) -> Result<Backups, Error> {
        self.send(Request::get("/v1/backups".to_owned()).timeout(ARCHIVE_TIMEOUT)).await?.json()
    }

    /// Stores a backup of the whole cluster as it is now, apart from its archive. Returns once the backup is complete.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `refused` when the node cannot use the store.
    pub async fn create_backup(&self, url: String) -> Result<Backup, Error> {
        Ok(self.back_up(url).await?.backup)
    }

    /// Archives the cluster in a store from now on. Without a store, ends the archive.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `refused` when the node cannot use the store.
    pub async fn set_archive(&self, spec: Option<ArchiveSpec>) -> Result<(), Error> {
        let method = if spec.is_some() { Method::PUT } else { Method::DELETE };
        self.change_cluster(method, "/v1/backups/archive".to_owned(), spec.as_ref()).await
    }

    /// Lists all tokens, without their secrets.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn tokens(&self) -> Result<Tokens, Error> {
        self.send(Request::get("/v1/tokens".to_owned())).await?.json()
    }

    /// Creates a token. The answer contains its secret, which cannot be read again.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn create_token(&self, token: &NewToken) -> Result<TokenCreated, Error> {
        self.send(Request::new(Method::POST, "/v1/tokens".to_owned()).json(token)).await?.json()
    }

    /// Gets a ticket with which a browser can sign in to the console.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn console_ticket(&self) -> Result<ConsoleTicket, Error> {
        self.send(Request::new(Method::POST, "/v1/console/ticket".to_owned())).await?.json()
    }

    /// Revokes a token.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn revoke_token(&self, name: &TokenName) -> Result<(), Error> {
        self.send(Request::new(Method::DELETE, format!("/v1/tokens/{name}"))).await.map(drop)
    }

    /// Lists the newest requests that have changed the cluster.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn audit(&self, limit: usize) -> Result<Audit, Error> {
        self.send(Request::get(format!("/v1/audit?limit={limit}"))).await?.json()
    }

    /// Lists the restore points of the cluster.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn restore_points(&self) -> Result<RestorePoints, Error> {
        self.send(Request::get("/v1/restore-points".to_owned())).await?.json()
    }

    /// Creates a restore point at the present moment. Returns once that moment can be restored from the archive.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `refused` when the archive is not complete.
    pub async fn create_restore_point(&self, name: RestorePointName) -> Result<RestorePoint, Error> {
        let request = Request::new(Method::POST, "/v1/restore-points".to_owned()).json(&NewRestorePoint { name });
        self.send(request.timeout(ARCHIVE_TIMEOUT)).await?.json()
    }

    /// Deletes a restore point.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `refused` when there is none with this name.
    pub async fn delete_restore_point(&self, name: &RestorePointName) -> Result<(), Error> {
        self.change_cluster::<()>(Method::DELETE, format!("/v1/restore-points/{name}"), None).await
    }

    /// Reads the state of an edge's sync with the core.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn sync_status(&self) -> Result<SyncStatus, Error> {
        self.send(Request::get("/v1/sync/status".to_owned())).await?.json()
    }

    /// Makes an edge send all its changes to the core and fetch everything new. Returns when it has finished.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn sync_now(&self) -> Result<SyncStatus, Error> {
        let request = Request::new(Method::POST, "/v1/sync".to_owned()).timeout(SYNC_TIMEOUT);
        self.send(request).await?.json()
    }

    /// Lets an edge sync with its core, or makes it work offline.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn set_online(&self, online: bool) -> Result<SyncStatus, Error> {
        let path = if online { "/v1/sync/online" } else { "/v1/sync/offline" };
        self.send(Request::new(Method::POST, path.to_owned())).await?.json()
    }

    /// Reads the subscription of an edge.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn subscription(&self) -> Result<SubscriptionBody, Error> {
        self.send(Request::get("/v1/sync/subscription".to_owned())).await?.json()
    }

    /// Changes the subscription of an edge.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn subscribe(&self, wanted: &SubscriptionBody) -> Result<SubscriptionBody, Error> {
        self.send(Request::new(Method::PUT, "/v1/sync/subscription".to_owned()).json(wanted)).await?.json()
    }

    /// Lists one page of the stranded changes of an edge: changes that the core refused.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn stranded(&self, after: Option<&str>, limit: usize) -> Result<StrandedPage, Error> {
        let StrandedEntries { stranded, after } = self.stranded_entries(after, limit).await?;
        Ok(StrandedPage { stranded: stranded.into_iter().map(|entry| entry.change).collect(), after })
    }

    /// Like [`Self::stranded`], with all changes of each transaction.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn stranded_entries(&self, after: Option<&str>, limit: usize) -> Result<StrandedEntries, Error> {
        let after = after.map_or_else(String::new, |after| format!("&after={}", escaped(after)));
        self.send(Request::get(format!("/v1/stranded?limit={limit}{after}"))).await?.json()
    }

    /// Reads one stranded change.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn stranded_one(&self, id: &str) -> Result<StrandedWork, Error> {
        Ok(self.stranded_entry(id).await?.change)
    }

    /// Like [`Self::stranded_one`], with all changes of its transaction.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn stranded_entry(&self, id: &str) -> Result<StrandedEntry, Error> {
        self.send(Request::get(format!("/v1/stranded/{}", escaped(id)))).await?.json()
    }

    /// Retries or discards one stranded change.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn decide_stranded(&self, action: &StrandedAction) -> Result<StrandedDone, Error> {
        self.send(Request::new(Method::POST, "/v1/stranded".to_owned()).json(action)).await?.json()
    }

    /// Sends a request, and repeats it while that is safe and may help. If the answer takes long, says why.
    async fn send(&self, request: Request) -> Result<Answer, Error> {
        let pauses = ExponentialBuilder::default()
            .with_min_delay(RETRY_DELAY_MIN)
            .with_max_delay(RETRY_DELAY_MAX)
            .with_max_times(self.retries);
        let deadline = self.timeout.map(|timeout| Instant::now() + timeout);
        let may_repeat = |error: &Error| {
            error.may_be_repeated(request.only_reads) && deadline.is_none_or(|deadline| Instant::now() < deadline)
        };
        let mut answered = pin!((|| self.send_once(&request, deadline)).retry(pauses).when(may_repeat));
        let Some(notice) = self.notice else { return answered.await };
        if let Ok(answer) = timeout(NOTICE_AFTER, &mut answered).await {
            return answer;
        }
        tokio::select! {
            answer = &mut answered => return answer,
            Some(obstacle) = self.obstacle() => notice(&format!("still waiting: {obstacle}")),
        }
        answered.await
    }

    /// Why the cluster may be slow to answer. `None` if nothing is wrong, or if the node does not know.
    async fn obstacle(&self) -> Option<String> {
        let request = Request::get("/v1/cluster".to_owned());
        let cluster: Cluster = self.send_once(&request, None).await.ok()?.json().ok()?;
        let silent = cluster.members.iter().filter(|member| !member.reachable).map(|member| member.id);
        let silent: BTreeSet<NodeId> = silent.collect();
        let lacks_majority = |shard: &Shard| 2 * shard.voters.intersection(&silent).count() >= shard.voters.len();
        if cluster.shards.iter().any(lacks_majority) {
            let silent: Vec<_> = silent.iter().map(ToString::to_string).collect();
            return Some(format!("no majority of the nodes is up; no answer from node {}", silent.join(", ")));
        }
        let leaderless = cluster.shards.iter().find(|shard| shard.leader.is_none())?;
        Some(format!("shard {} has no leader yet", leaderless.id))
    }

    /// Sends the next request to another node first.
    fn prefer_next_node(&self) {
        let next = (self.preferred.load(Ordering::Relaxed) + 1) % self.nodes.len();
        self.preferred.store(next, Ordering::Relaxed);
    }

    /// Prefers the first node that does not hang. A write could not be sent to another node after a timeout.
    async fn pass_hung_nodes(&self) {
        let probe = Request::get("/healthz".to_owned()).timeout(FIRST_CONTACT_TIMEOUT);
        for (at, node) in self.nodes.iter().enumerate() {
            match probe.send(&self.connection, node, &HeaderMap::new(), None).await {
                Err(Error::TimedOut { .. } | Error::Unreachable { .. }) => {}
                Ok(_) | Err(_) => return self.preferred.store(at, Ordering::Relaxed),
            }
        }
    }

    /// Sends a request to the first node that can be reached and is available, beginning with the node that answered
    /// last.
    async fn send_once(&self, request: &Request, deadline: Option<Instant>) -> Result<Answer, Error> {
        if self.nodes.len() > 1 {
            self.first_contact.get_or_init(|| Box::pin(self.pass_hung_nodes())).await;
        }
        let preferred = self.preferred.load(Ordering::Relaxed);
        let mut failed: Option<Error> = None;
        for at in (0..self.nodes.len()).map(|step| (preferred + step) % self.nodes.len()) {
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            match request.send(&self.connection, &self.nodes[at], &self.headers, left).await {
                // The answer of a node says more than a failed connection. Otherwise the first error counts.
                Err(error) if error.is_of_this_node(request.only_reads) => {
                    let is_better =
                        error.problem().is_some() && failed.as_ref().is_some_and(|it| it.problem().is_none());
                    if failed.is_none() || is_better {
                        failed = Some(error);
                    }
                }
                answer => {
                    self.preferred.store(at, Ordering::Relaxed);
                    if matches!(answer, Err(Error::TimedOut { .. })) {
                        self.prefer_next_node();
                    }
                    return answer;
                }
            }
        }
        Err(failed.expect("a client has at least one node, and each has failed"))
    }
}

/// Checks the URL of a node and returns its scheme and authority.
///
/// # Errors
/// [`Error::Url`].
pub fn base_url(url: &str) -> Result<String, Error> {
    // The text before an @ may be a password.
    let refused =
        || Error::Url { found: url.rsplit_once('@').map_or_else(|| url.to_owned(), |(_, rest)| format!("…@{rest}")) };
    let parsed = reqwest::Url::parse(url).map_err(|_| refused())?;
    let plain = matches!(parsed.scheme(), "http" | "https") && parsed.path() == "/" && parsed.query().is_none();
    if !plain || !parsed.has_host() {
        return Err(refused());
    }
    Ok(parsed.as_str().trim_end_matches('/').to_owned())
}

fn escaped(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn collection_path(collection: &CollectionName) -> String {
    format!("/v1/collections/{collection}")
}

fn document_path(at: &Address) -> String {
    format!("{}/documents/{}", collection_path(&at.collection), escaped(at.key.as_str()))
}

fn plugin_path(name: &PluginName) -> String {
    format!("/v1/plugins/{name}")
}

fn consistency_parameter(consistency: &Consistency) -> Cow<'static, str> {
    match consistency {
        Consistency::Linearizable => "consistency=linearizable".into(),
        Consistency::Local => "consistency=local".into(),
        Consistency::AsOf(Moment(moment)) => format!("as_of={}", escaped(moment)).into(),
        Consistency::AtLeast(Moment(moment)) => format!("min_scn={}", escaped(moment)).into(),
        Consistency::MaxStaleness(time) => format!("max_staleness={}", escaped(time)).into(),
    }
}
