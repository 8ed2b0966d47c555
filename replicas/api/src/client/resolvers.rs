//! Requests about conflicts, questions and the decisions of resolvers.

use skerry_model::request::{Address, ConflictReport, Consistency, SCAN_LIMIT_MAX};
use skerry_model::{CollectionName, PluginDigest, PluginName};

use super::{Client, Error, Request, consistency_parameter, document_path, plugin_path};
use crate::bodies::ConflictPage;
use crate::resolvers::AffectedPage;

impl Client {
    /// Like [`Self::conflicts`], with the resolver's questions and the users of the candidates.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn conflict_report(&self, at: &Address, consistency: Consistency) -> Result<ConflictReport, Error> {
        let path = format!("{}/conflicts?{}", document_path(at), consistency_parameter(&consistency));
        self.send(Request::get(path)).await?.json()
    }

    /// One page of the documents of a collection that wait for a person, also deleted ones. Only a core node has this list.
    ///
    /// # Errors
    /// [`Error`].
    #[doc(hidden)]
    pub async fn waiting_documents(
        &self,
        collection: &CollectionName,
        cursor: Option<&str>,
    ) -> Result<ConflictPage, Error> {
        let path =
            format!("/v1/conflicts?waiting=true&collection={collection}&limit={SCAN_LIMIT_MAX}{}", after(cursor));
        self.send(Request::get(path)).await?.json()
    }

    /// One page of the documents in which something has built on a decision of a version, by default of the last one that was
    /// rolled back.
    ///
    /// # Errors
    /// [`Error`].
    #[doc(hidden)]
    pub async fn affected(
        &self,
        name: &PluginName,
        version: Option<PluginDigest>,
        cursor: Option<&str>,
    ) -> Result<AffectedPage, Error> {
        let version = version.map(|version| format!("version={version}")).unwrap_or_default();
        self.send(Request::get(format!("{}/affected?{version}{}", plugin_path(name), after(cursor)))).await?.json()
    }
}

/// These cursors have only digits, letters and dots.
fn after(cursor: Option<&str>) -> String {
    cursor.map(|cursor| format!("&cursor={cursor}")).unwrap_or_default()
}
