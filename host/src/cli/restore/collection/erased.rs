//! The erased keys that a restore leaves out. Both the cluster that has the old documents and the one that gets them may know some.

use std::collections::BTreeSet;

use skerry_api::client::{Client, Error};
use skerry_api::lifecycle::Incarnation;
use skerry_api::limits::BULK_WRITES_MAX;
use skerry_model::{CollectionName, DocumentKey};

use super::differences::Difference;
use super::past::Past;

pub(super) struct Erased {
    /// The SCN at which the old collection was created. `None` if its cluster is too old to say.
    born: Option<String>,
    /// The keys that the running cluster has erased.
    own: BTreeSet<DocumentKey>,
    /// The further keys that only the copy from the archive has erased.
    foreign: BTreeSet<DocumentKey>,
}

impl Erased {
    pub(super) async fn read(
        client: &Client,
        past: &Past<'_>,
        name: &CollectionName,
        written: &CollectionName,
    ) -> Result<Self, Error> {
        let of_old = past.moment.as_ref().map_or(Incarnation::Present, Incarnation::AsOf);
        let (born, old) = past.client.erased_keys(name, of_old).await?.map(|it| (it.born, it.keys)).unzip();
        let mut own = BTreeSet::new();
        let since_birth = born.as_deref().map(|born| (name, Incarnation::Born(born)));
        for (name, of) in
            Vec::from_iter(since_birth.into_iter().chain((written != name).then_some((written, Incarnation::Present))))
        {
            own.extend(client.erased_keys(name, of).await?.into_iter().flat_map(|it| it.keys));
        }
        let foreign = &old.unwrap_or_default() - &own;
        Ok(Self { born, own, foreign })
    }

    pub(super) fn born(&self) -> Option<&str> {
        self.born.as_deref()
    }

    /// Whether undoing a difference would bring erased content back.
    pub(super) fn covers(&self, difference: &Difference) -> bool {
        let key = difference.key();
        !matches!(difference, Difference::Added(_)) && (self.own.contains(key) || self.foreign.contains(key))
    }

    /// Gives a collection that the restore has created the erasures which its cluster does not know.
    pub(super) async fn repeat_foreign(&self, client: &Client, name: &CollectionName) -> Result<(), Error> {
        for keys in Vec::from_iter(self.foreign.iter().cloned()).chunks(BULK_WRITES_MAX) {
            client.erase(name, keys.to_vec(), false).await?;
        }
        Ok(())
    }
}
