//! Checks of linked clusters at rest that need their rows, because readers cannot see what they compare.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use skerry_host::node::Node;
use skerry_host::shard::claims::Claims;
use skerry_host::shard::keys::head::{self, Head};
use skerry_host::shard::keys::lineage;
use skerry_host::shard::read;
use skerry_model::VersionId;
use skerry_model::engine::{Version, state};
use skerry_model::policy::EngineKind;
use skerry_model::request::Address;

use super::super::World;
use super::STILL_FOR;
use crate::checkers::excuse::Excuse;
use crate::checkers::jobs::JOBS;

/// The newest version of a shared document, also of a deleted one.
#[derive(Debug)]
pub(super) struct SharedRow {
    pub(super) head: Head,
    previous: Option<VersionId>,
    /// `None` for a strict document.
    vector: Option<Version>,
    claims: Claims,
    is_purged: bool,
}

impl SharedRow {
    fn is_renewal_of(&self, old: &Self) -> bool {
        old.head.live && self.head.epoch.get() == old.head.epoch.get() + 1 && self.previous == Some(old.head.version)
    }

    fn is_purge_of(&self, old: &Self) -> bool {
        !old.head.live && !old.is_purged && self.is_purged && self.previous == Some(old.head.version)
    }
}

type SharedRows = BTreeMap<Address, SharedRow>;

impl World {
    /// Checks that the clusters have come to rest.
    pub(super) fn check_still(&mut self, time: Duration) -> Result<(), String> {
        // A relayed change without effect may still be on its way.
        self.pass(STILL_FOR / 2)?;
        let (mut has_changed, mut faded) = (true, BTreeSet::new());
        while std::mem::take(&mut has_changed) {
            let before = self.shared_rows()?;
            self.pass(time)?;
            for (city, (before, after)) in before.iter().zip(self.shared_rows()?).enumerate() {
                for (at, new) in after {
                    match before.get(&at) {
                        Some(old) if old.head.version == new.head.version => {}
                        // The rejoin window of a deleted document can end just now.
                        Some(old) if new.is_purge_of(old) => has_changed = true,
                        // The company awaits no expiry of a job with conflicts, because these may be questions. Its ledger judges the delete.
                        Some(old)
                            if at.collection.as_str() == JOBS
                                && old.head.live
                                && old.head.conflicts > 0
                                && !new.head.live =>
                        {
                            has_changed = true;
                        }
                        // The rejoin window of a removed value can end too, but only once.
                        Some(old) if new.is_renewal_of(old) && faded.insert((city, at.clone())) => {
                            self.findings.excuse(
                                Excuse::FadedAtRest,
                                &at,
                                "its new version only begins the next epoch",
                            );
                            has_changed = true;
                        }
                        old => return Err(format!("the clusters still make versions of {at}: {old:?}, then {new:?}")),
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_version_vectors(&self) -> Result<(), String> {
        for pair in self.shared_rows()?.windows(2) {
            for at in pair.iter().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
                let [one, other] = [&pair[0], &pair[1]].map(|rows| rows.get(at).map(|it| (&it.vector, &it.claims)));
                if one != other {
                    return Err(format!("the clusters have different versions of {at}: {one:?} and {other:?}"));
                }
            }
        }
        Ok(())
    }

    /// The rows at the leader of each cluster that is not lost.
    pub(super) fn shared_rows(&self) -> Result<Vec<SharedRows>, String> {
        let of_leader = |city: &Self| {
            let leader = city.leader().and_then(|at| city.machines[at].node()).ok_or("a cluster has no leader")?;
            read_shared(&leader).map_err(|error| error.to_string())
        };
        self.cities().filter(|city| !city.is_lost()).map(of_leader).collect()
    }
}

fn read_shared(node: &Node) -> Result<SharedRows, Box<dyn Error>> {
    let mut all = BTreeMap::new();
    for shard in node.shards() {
        let (catalog, rows) = (shard.state.catalog(), shard.state.store());
        for (id, key, head) in read::heads(&rows, &head::all(), usize::MAX)? {
            let Some((name, known)) = catalog.collection_by_id(id).filter(|(_, known)| known.shared().is_some()) else {
                continue;
            };
            let version = read::version(&rows, id, &key, head.version)?.version;
            let (is_empty, vector) = if catalog.engine(&known.policy) == EngineKind::State {
                let newest = read::newest_state(&rows, id, &key, &head)?.map(|it| it.state);
                (newest.as_ref().is_some_and(state::is_purged), newest.as_ref().map(state::version_in).transpose()?)
            } else {
                (version.seen.as_ref() == Some(lineage::read(&rows, id, &key, head.epoch)?.start()), version.seen)
            };
            let (previous, claims, is_purged) = (version.previous, version.claims, is_empty && !head.live);
            all.insert(
                Address { collection: name.clone(), key },
                SharedRow { head, previous, vector, claims, is_purged },
            );
        }
    }
    Ok(all)
}
