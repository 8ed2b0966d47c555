//! After a restore, a linked cluster may still bring operations that have used a share. Until then, nobody may use one.

use std::sync::{Arc, LazyLock};

use skerry_model::Writer;
use skerry_model::engine::Error;
use skerry_model::engine::state::{ClusterFacts, Roster};

use super::Context;
use crate::shard::catalog::Collection;
use crate::shard::format::Format;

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

static CATCHING_UP: LazyLock<Arc<dyn Roster>> = LazyLock::new(|| Arc::new(CatchingUp));

impl Context {
    pub(super) fn cluster_facts(&self, collection: &Collection) -> ClusterFacts {
        self.facts_for(collection, self.catalog.links.check_restored(self.timeline).is_err())
    }

    /// The facts for an operation of the core itself, while a linked cluster may bring lost writes. Pausing that link lets the edges go
    /// on, because each edge remembers the rights that it has used. The restored core has forgotten which rights it has used.
    pub(super) fn facts_for_own_operation(&self, collection: &Collection) -> ClusterFacts {
        match self.catalog.links.may_bring_lost_writes() {
            true => self.facts_for(collection, true),
            false => self.cluster_facts(collection),
        }
    }

    fn facts_for(&self, collection: &Collection, is_catching_up: bool) -> ClusterFacts {
        let is_shared = collection.shared().is_some();
        // As with epochs, a new home must first get all that the previous one has done.
        let is_home = is_shared && self.catalog.may_renew(collection);
        let roster = if is_home { self.resolvers.home_roster() } else { self.resolvers.roster() };
        ClusterFacts {
            roster: roster
                .map(|roster| if is_shared && is_catching_up { Arc::downgrade(&CATCHING_UP) } else { roster }),
            has_older_nodes: self.catalog.format < Format::RESOLVERS,
        }
    }
}
