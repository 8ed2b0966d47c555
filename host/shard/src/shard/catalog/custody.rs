//! Where a timeline comes from, and which places outside the nodes it answers for.
//!
//! A practice restore looks exactly like a disaster recovery. So a restored timeline serves at once, but deletes nothing that it has
//! inherited until an operator lets it take over.

use serde::{Deserialize, Serialize};
use skerry_model::{ClusterId, Scn, Timeline};

use super::Catalog;
use super::attachments::FileStore;
use crate::shard::format::{Format, is_default};
use crate::shard::limits::{EARLIER_TIMELINES_MAX, PLACES_MAX};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Custody {
    /// The timelines from which this one was restored or recovered, the oldest first. Those before format 17 are unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ancestors: Vec<Ancestor>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub standing: Standing,
    /// The oldest first. An erasure must reach them too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub places: Vec<Place>,
    /// Whether places were dropped because they were too many.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_unlisted_places: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    pub cluster: ClusterId,
    pub timeline: Timeline,
    /// When the next timeline began.
    pub left: Scn,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Standing {
    /// The timeline has founded its cluster, or has taken over.
    #[default]
    Owner,
    /// An ancestor may still be running.
    Restored,
}

/// A place with content that the cluster no longer writes to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Place {
    /// The URL of single backups, or of a former archive.
    Backups(String),
    FormerStore(FileStore),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CustodyStep {
    /// A new timeline of the same cluster begins.
    Restored(Ancestor),
    /// The first timeline of another cluster begins.
    Copied(Ancestor),
    /// No other timeline runs. The time is in milliseconds since 1970.
    TakeOver { timeline: Timeline, now_ms: u64 },
    /// Single backups are stored at this URL.
    AddBackups(String),
    /// The places with this URL no longer exist.
    Forget(String),
}

impl Place {
    #[must_use]
    pub fn url(&self) -> &str {
        let (Self::Backups(url) | Self::FormerStore(FileStore { url, .. })) = self;
        url
    }

    /// A slash at the end of a URL makes no difference.
    #[must_use]
    pub fn is_at(&self, url: &str) -> bool {
        self.url().trim_end_matches('/') == url.trim_end_matches('/')
    }
}

impl Custody {
    /// When this timeline began. Zero for the first one.
    #[must_use]
    pub fn began(&self) -> Scn {
        self.ancestors.last().map_or(Scn::ZERO, |parent| parent.left)
    }

    #[must_use]
    pub fn descends_from(&self, timeline: Timeline) -> bool {
        self.ancestors.iter().any(|ancestor| ancestor.timeline == timeline)
    }

    pub(super) fn add(&mut self, place: Place) {
        let is_same = |known: &Place| match (known, &place) {
            (Place::Backups(_), Place::Backups(url)) => known.is_at(url),
            (Place::FormerStore(_), _) | (_, Place::FormerStore(_)) => *known == place,
        };
        if self.places.iter().any(is_same) {
            return;
        }
        self.places.push(place);
        // Refusing the next backup would be worse.
        if self.places.len() > PLACES_MAX {
            self.places.remove(0);
            self.has_unlisted_places = true;
        }
    }

    fn descend(&mut self, parent: Ancestor) {
        self.ancestors.push(parent);
        if self.ancestors.len() > EARLIER_TIMELINES_MAX {
            self.ancestors.remove(0);
        }
    }
}

#[doc(hidden)]
impl Catalog {
    #[must_use]
    pub const fn custody(&self) -> &Custody {
        &self.custody
    }

    pub(super) fn take_custody_step(&mut self, step: &CustodyStep) {
        let Self { custody, file_store, .. } = self;
        match step {
            CustodyStep::Restored(parent) => {
                custody.descend(*parent);
                custody.standing = Standing::Restored;
            }
            CustodyStep::Copied(original) => {
                *custody = Custody { ancestors: std::mem::take(&mut custody.ancestors), ..Custody::default() };
                custody.descend(*original);
                file_store.iter_mut().for_each(|store| store.is_foreign = true);
            }
            CustodyStep::TakeOver { timeline, now_ms } => {
                custody.standing = Standing::Owner;
                let former = custody.places.iter_mut().filter_map(|place| match place {
                    Place::FormerStore(store) => Some(store),
                    Place::Backups(_) => None,
                });
                for store in former.chain(file_store).filter(|it| it.owner.0 != *timeline && !it.is_foreign) {
                    store.owner = (*timeline, *now_ms);
                }
            }
            CustodyStep::AddBackups(url) => custody.add(Place::Backups(url.clone())),
            CustodyStep::Forget(url) => custody.places.retain(|place| !place.is_at(url)),
        }
    }

    pub(super) fn set_archive(&mut self, url: Option<&String>) {
        let former = std::mem::replace(&mut self.archive, url.cloned());
        if let Some(former) = former.filter(|former| self.format >= Format::CUSTODY && Some(former) != url) {
            self.custody.add(Place::Backups(former));
        }
    }

    /// Whether a step changes anything.
    pub(super) fn check_custody_step(&self, step: &CustodyStep) -> bool {
        let mut next = self.clone();
        next.take_custody_step(step);
        next != *self
    }
}
