//! After a restore, a linked cluster may still bring operations that have used a share. Until then, nobody may use one.

use std::sync::{Arc, LazyLock, Weak};

use skerry_model::Writer;
use skerry_model::engine::Error;
use skerry_model::engine::state::Roster;

use super::Context;
use crate::shard::catalog::Collection;

struct CatchingUp;

fn unavailable() -> Error {
    let reason = "the restored cluster waits for its linked clusters: `skerry replica list` shows them";
    Error::Unavailable { reason: reason.to_owned() }
}

impl Roster for CatchingUp {
    fn is_removed(&self, _: &Writer) -> Result<bool, Error> {
        Err(unavailable())
    }

    fn check_recipient(&self, _: &Writer) -> Result<(), Error> {
        Err(unavailable())
    }
}

impl Context {
    pub(super) fn roster(&self, collection: &Collection) -> Option<Weak<dyn Roster>> {
        static CATCHING_UP: LazyLock<Arc<dyn Roster>> = LazyLock::new(|| Arc::new(CatchingUp));
        let waits = collection.shared().is_some() && self.catalog.links.check_restored(self.timeline).is_err();
        // As with epochs, a new home must first get all that the previous one has done.
        let is_home = collection.shared().is_some() && self.catalog.may_renew(collection);
        let roster = if is_home { self.resolvers.home_roster() } else { self.resolvers.roster() };
        roster.map(|roster| if waits { Arc::downgrade(&CATCHING_UP) } else { roster })
    }
}
