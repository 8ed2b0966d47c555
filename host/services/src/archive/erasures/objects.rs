//! The objects with the markers of one shard and timeline. They are never pruned.
//!
//! ```text
//! CLUSTER/erased/SHARD/TIMELINE/AFTER_LAST_UPLOAD_BYTES          the markers after one version and up to another
//! CLUSTER/erased-copies/SHARD/TIMELINE/AFTER_LAST_UPLOAD_BYTES   the same again, written second
//! ```
//!
//! An erasure is acknowledged only once both objects are stored, and each manifest says how far the markers reach. So a torn first
//! object without a second one is an upload that has failed. Any other hole in the spans is a loss.

use std::collections::BTreeSet;

use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use skerry_model::{ClusterId, ShardId, VersionId};

use super::{LedgerPage, Marker};
use crate::archive::limits::RESTORE_READS;
use crate::archive::names::Line;
use crate::archive::store::{self, Listed, Store};

const FIRST: &str = "erased";
const SECOND: &str = "erased-copies";
/// In the name of an upload, the hash of its content follows this. Format 16 has none.
const HASH: &str = "-h";

#[derive(Clone, Copy)]
pub(in crate::archive) struct MarkerFolder<'a> {
    pub(in crate::archive) store: &'a Store,
    pub(in crate::archive) line: Line,
    pub(in crate::archive) shard: ShardId,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ObjectName {
    after: VersionId,
    last: VersionId,
    upload: String,
    bytes: u64,
}

impl ObjectName {
    fn of(object: &Listed) -> Option<Self> {
        let [after, last, upload, bytes] = Vec::from_iter(object.name.rsplit('/').next()?.split('_'))[..] else {
            return None;
        };
        Some(Self {
            after: after.parse().ok()?,
            last: last.parse().ok()?,
            upload: upload.to_owned(),
            bytes: bytes.parse().ok()?,
        })
    }

    fn fits(&self, content: &[u8]) -> bool {
        content.len() as u64 == self.bytes
            && self.upload.split_once(HASH).is_none_or(|(_, hash)| hash == checksum(content))
    }
}

impl std::fmt::Display for ObjectName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}_{}_{}_{}", self.after, self.last, self.upload, self.bytes)
    }
}

fn checksum(content: &[u8]) -> String {
    hex::encode(&blake3::hash(content).as_bytes()[..8])
}

/// The version up to which spans leave no hole. They must be in order.
fn covered<'a>(names: impl IntoIterator<Item = &'a ObjectName>) -> VersionId {
    names.into_iter().fold(VersionId::ZERO, |end, name| if name.after <= end { end.max(name.last) } else { end })
}

impl<'a> MarkerFolder<'a> {
    /// One for each timeline that has markers.
    pub(in crate::archive) async fn all(
        store: &'a Store,
        cluster: ClusterId,
        shard: ShardId,
    ) -> Result<Vec<Self>, store::Error> {
        let mut timelines = BTreeSet::new();
        for copy in [FIRST, SECOND] {
            let names = store.folders(&format!("{cluster}/{copy}/{:05}", shard.get())).await?;
            timelines.extend(names.iter().filter_map(|name| name.parse::<skerry_model::Timeline>().ok()));
        }
        Ok(timelines.into_iter().map(|timeline| Self { store, line: Line { cluster, timeline }, shard }).collect())
    }

    fn path(&self, copy: &str) -> String {
        format!("{}/{copy}/{:05}/{}", self.line.cluster, self.shard.get(), self.line.timeline)
    }

    pub(in crate::archive) fn first_path(&self) -> String {
        self.path(FIRST)
    }

    /// All names, and those of them whose objects have the right size.
    async fn names(&self, copy: &str) -> Result<[BTreeSet<ObjectName>; 2], store::Error> {
        let objects = self.store.list(&self.path(copy)).await?;
        let whole =
            objects.iter().filter_map(|object| ObjectName::of(object).filter(|name| name.bytes == object.bytes));
        Ok([objects.iter().filter_map(ObjectName::of).collect(), whole.collect()])
    }

    /// The version up to which both objects of each span are stored.
    pub(super) async fn stored_up_to(&self) -> Result<VersionId, store::Error> {
        let [_, first] = self.names(FIRST).await?;
        let [_, second] = self.names(SECOND).await?;
        Ok(covered(&first).min(covered(&second)))
    }

    /// `upload` keeps this attempt apart from others.
    pub(super) async fn put(&self, after: VersionId, page: &LedgerPage, upload: &str) -> Result<(), store::Error> {
        let content = bytes::Bytes::from(serde_json::to_vec(&page.markers).expect("it has no maps"));
        let upload = format!("{upload}{HASH}{}", checksum(&content));
        let name = ObjectName { after, last: page.last, upload, bytes: content.len() as u64 };
        for copy in [FIRST, SECOND] {
            self.store.put(&format!("{}/{name}", self.path(copy)), content.clone()).await?;
        }
        Ok(())
    }

    pub(in crate::archive) async fn reader(self) -> Result<MarkerReader<'a>, store::Error> {
        let [first, whole] = self.names(FIRST).await?;
        let [second, _] = self.names(SECOND).await?;
        let acknowledged = whole.iter().chain(&second).map(|name| name.last).max().unwrap_or(VersionId::ZERO);
        let reads = (&first | &second).into_iter().map(move |name| async move { Ok((self.get(&name).await?, name)) });
        let objects = stream::iter(Vec::from_iter(reads)).buffered(RESTORE_READS).boxed();
        Ok(MarkerReader { objects, acknowledged, read: Vec::new() })
    }

    /// `None` if both objects are damaged or lost.
    async fn get(&self, name: &ObjectName) -> Result<Option<Vec<Marker>>, store::Error> {
        for copy in [FIRST, SECOND] {
            let object = format!("{}/{name}", self.path(copy));
            match self.store.get(&object).await {
                Ok(content)
                    if name.fits(&content)
                        && let Ok(markers) = serde_json::from_slice(&content) =>
                {
                    return Ok(Some(markers));
                }
                Err(store::Error::Missing { .. }) => {}
                Ok(_) | Err(store::Error::Encryption(_) | store::Error::TooLarge { .. }) => {
                    tracing::warn!(object, "an object with markers of erased documents is incomplete or damaged");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

type ReadObject = (Option<Vec<Marker>>, ObjectName);

pub(in crate::archive) struct MarkerReader<'a> {
    objects: BoxStream<'a, Result<ReadObject, store::Error>>,
    /// The erasures up to this version may have been acknowledged.
    acknowledged: VersionId,
    read: Vec<ObjectName>,
}

impl MarkerReader<'_> {
    /// The markers of the next sound object.
    pub(in crate::archive) async fn next(&mut self) -> Result<Option<Vec<Marker>>, store::Error> {
        while let Some((markers, name)) = self.objects.try_next().await? {
            if markers.is_some() {
                self.read.push(name);
                return Ok(markers);
            }
        }
        Ok(None)
    }

    /// After the last object: the version after which markers are lost. `promised` is the furthest version that a manifest names.
    pub(in crate::archive) fn lost_after(&self, promised: VersionId) -> Option<VersionId> {
        Some(covered(&self.read)).filter(|end| *end < self.acknowledged.max(promised))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;
    use object_store::path::Path;
    use skerry_model::{Scn, Timeline};

    use super::*;

    fn version(scn: u64) -> VersionId {
        VersionId { scn: Scn::from_bits(scn), ..VersionId::ZERO }
    }

    #[derive(Clone, Copy)]
    enum Harm {
        None,
        Cut,
        Flip,
        Lose,
    }

    /// Stores two spans, harms both objects of one, and returns the keys that are read and where the loss begins.
    async fn after(span: usize, harms: [Harm; 2], promised: u64) -> (String, Option<VersionId>) {
        let store = Store::new(Arc::new(InMemory::new()), Path::default());
        let line = Line { cluster: ClusterId::from_bytes([1; 16]), timeline: Timeline::from_bytes([2; 16]) };
        let folder = MarkerFolder { store: &store, line, shard: ShardId::new(0) };
        for (key, after, last) in [("x", 0, 5), ("y", 5, 9)] {
            let marker = Marker {
                collection: "people".parse().unwrap(),
                key: key.parse().unwrap(),
                scn: Scn::from_bits(last),
                requested_ms: None,
            };
            folder
                .put(version(after), &LedgerPage { markers: vec![marker], last: version(last) }, "1-2")
                .await
                .unwrap();
        }
        for (copy, harm) in [FIRST, SECOND].into_iter().zip(harms) {
            let name = store.list(&folder.path(copy)).await.unwrap().remove(span).name;
            let content = String::from_utf8(store.get(&name).await.unwrap().to_vec()).unwrap();
            match harm {
                Harm::None => {}
                Harm::Cut => store.put(&name, content[1..].to_owned().into()).await.unwrap(),
                Harm::Flip => store.put(&name, content.replace(['x', 'y'], "z").into()).await.unwrap(),
                Harm::Lose => store.delete(&name).await.unwrap(),
            }
        }
        let mut reader = folder.reader().await.unwrap();
        let mut keys = String::new();
        while let Some(markers) = reader.next().await.unwrap() {
            keys.extend(markers.iter().map(|marker| marker.key.as_str()));
        }
        (keys, reader.lost_after(version(promised)))
    }

    #[tokio::test]
    async fn one_sound_object_of_each_span_is_enough() {
        for harm in [Harm::None, Harm::Cut, Harm::Flip, Harm::Lose] {
            assert_eq!(after(0, [harm, Harm::None], 9).await, ("xy".to_owned(), None));
            assert_eq!(after(1, [Harm::None, harm], 9).await, ("xy".to_owned(), None));
        }
    }

    #[tokio::test]
    async fn a_loss_is_noticed_but_a_failed_upload_is_none() {
        assert_eq!(after(0, [Harm::Lose, Harm::Lose], 0).await, ("y".to_owned(), Some(version(0))));
        assert_eq!(after(1, [Harm::Cut, Harm::Cut], 0).await, ("x".to_owned(), Some(version(5))));
        assert_eq!(after(1, [Harm::Flip, Harm::Lose], 0).await, ("x".to_owned(), Some(version(5))));
        assert_eq!(after(1, [Harm::Lose, Harm::Lose], 9).await, ("x".to_owned(), Some(version(5))));
        assert_eq!(after(1, [Harm::Cut, Harm::Lose], 5).await, ("x".to_owned(), None));
    }
}
