//! Reads a collection as it was.

use futures::Stream;
use skerry_api::client::{self, Client};
use skerry_api::settings::Settings;
use skerry_model::CollectionName;
use skerry_model::document::View;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Consistency, Listed, Moment};

use super::{Error, has_kind};

/// The documents of a collection at an earlier moment.
pub struct Past<'a> {
    /// The cluster that shows them: the running one, or a copy from the archive.
    pub client: &'a Client,
    /// `None` for the present moment of that cluster.
    pub moment: Option<Moment>,
}

impl Past<'_> {
    pub(super) async fn settings(&self, name: &CollectionName) -> Result<Settings, Error> {
        Ok(self.client.settings(name, self.moment.as_ref()).await?)
    }

    pub(super) fn documents(&self, name: &CollectionName) -> impl Stream<Item = Result<Listed, client::Error>> + use<> {
        self.client.scan_all(name, "", self.consistency())
    }

    /// The value without the notes of a field resolver, which a write would turn into lasting fields.
    pub(super) async fn without_notes(&self, name: &CollectionName, old: &Listed) -> Result<View, Error> {
        if old.conflicts == 0 {
            return Ok(old.view.clone());
        }
        let at = Address { collection: name.clone(), key: old.key.clone() };
        let report = match self.client.conflict_report(&at, self.consistency()).await {
            // An older server has no past conflicts, and an epoch has made the notes of its predecessor fields.
            Err(error) if has_kind(&error, ProblemKind::Malformed) || has_kind(&error, ProblemKind::PastHorizon) => {
                return Ok(old.view.clone());
            }
            report => report?,
        };
        let mut fields = old.view.object()?;
        fields.retain(|name, value| report.notes_are_fields || report.notes.get(name) != Some(value));
        Ok(View::of(&fields)?)
    }

    fn consistency(&self) -> Consistency {
        self.moment.clone().map_or(Consistency::Linearizable, Consistency::AsOf)
    }
}
