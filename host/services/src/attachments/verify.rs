//! Verifies the files, in steps. Each shard first finds the names in its documents whose files have not arrived. Then it reads all
//! files in use, and repairs the store from the other places that have them.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use skerry_api::attachments::bodies::Verified;
use skerry_api::attachments::{Answer, is_damaged};
use skerry_model::attachment::Attachment;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_store::{Direction, KeyRange, OrderedStore};
use tokio::time::Instant;

use super::limits::{VERIFICATION_STEP, VERIFIED_DOCUMENTS_STEP};
use super::{AttachmentService, read_rows};
use crate::archive::files::{FileFolder, LocatedFile};
use crate::archive::limits::COPIED_PARTS_MAX;
use crate::node::Shard;
use crate::shard::catalog::Catalog;
use crate::shard::keys::attachment::{self, FileState, StoredFile};
use crate::shard::keys::head;
use crate::shard::read::{self, Deleted};

impl AttachmentService {
    /// Continues after the position that the last response has named.
    pub async fn verify(&self, after: Option<&str>) -> Answer<Verified> {
        let position = |text: &str| {
            text.split_once('-').and_then(|(shard, key)| shard.parse::<usize>().ok().zip(hex::decode(key).ok()))
        };
        let malformed = || Problem::new(ProblemKind::Malformed, "after must come from the last response");
        let (first, key) = after.map(|text| position(text).ok_or_else(malformed)).transpose()?.unzip();
        let mut key = key.map(Bytes::from);
        let began = Instant::now();
        let mut verified = Verified::default();
        for shard in self.node.shards().iter().skip(first.unwrap_or(0)) {
            self.node.read_index(shard).await?;
            while let Some(last) = self.verify_next(shard, key.take(), &mut verified).await? {
                if began.elapsed() > VERIFICATION_STEP {
                    return Ok(Verified { after: Some(format!("{}-{}", shard.id, hex::encode(last))), ..verified });
                }
                key = Some(last);
            }
        }
        Ok(verified)
    }

    /// Verifies the rows after a key, and returns the last of their keys. The rows of documents come before those of files.
    async fn verify_next(&self, shard: &Shard, after: Option<Bytes>, verified: &mut Verified) -> Answer<Option<Bytes>> {
        let rest = |all: KeyRange, key: &Bytes| all.behind(key.clone(), Direction::Forward);
        let after_file = after.clone().filter(|key| attachment::is_key(key));
        if after_file.is_none() {
            let heads = after.iter().fold(head::all(), rest);
            let catalog = shard.state.catalog();
            if let Some((pending, last)) = read_rows(shard, move |rows| pending_in(rows, &catalog, &heads)).await? {
                verified.pending.extend(pending);
                return Ok(Some(last));
            }
        }
        let range = after_file.iter().fold(attachment::all(), rest);
        let rows = read_rows(shard, move |rows| attachment::first(rows, &range, COPIED_PARTS_MAX)).await?;
        // A step has several small files, or one large one.
        let mut parts = 0;
        let mut files = Vec::new();
        let mut last = None;
        for row in rows {
            last = Some(row.key());
            if row.is_complete() && row.state == FileState::InUse && !self.is_erased(shard, &row).await? {
                parts += row.name.parts().len();
                files.push(LocatedFile::of(&shard.state, row)?);
            }
            if parts >= COPIED_PARTS_MAX {
                break;
            }
        }
        if !files.is_empty() {
            self.verify_files(&files, verified).await?;
        }
        Ok(last)
    }

    async fn verify_files(&self, files: &[LocatedFile], verified: &mut Verified) -> Answer<()> {
        let store = self.store().await?;
        let parts =
            files.iter().enumerate().flat_map(|(number, file)| file.row.name.parts().map(move |part| (number, part)));
        let check = async |(number, part): (usize, usize)| match self.verify_part(&store, &files[number], part).await {
            Err(problem) if !is_damaged(&problem) => Err(problem),
            outcome => Ok((number, outcome)),
        };
        let outcomes: Vec<_> =
            stream::iter(Vec::from_iter(parts)).map(check).buffered(COPIED_PARTS_MAX).boxed().try_collect().await?;
        for (file, outcomes) in files.iter().zip(outcomes.chunk_by(|one, next| one.0 == next.0)) {
            match outcomes.iter().find_map(|(_, outcome)| outcome.as_ref().err()) {
                Some(problem) => verified.damaged.push(format!("{}: {problem}", file.at)),
                None => verified.repaired += u64::from(outcomes.iter().any(|(_, outcome)| *outcome == Ok(true))),
            }
            verified.files += 1;
            verified.bytes += file.row.name.size();
        }
        Ok(())
    }

    /// Returns whether it has repaired the part.
    async fn verify_part(&self, store: &FileFolder, file: &LocatedFile, part: usize) -> Answer<bool> {
        let read = self.read_part(store, file, part).await?;
        if read.needs_repair {
            store.put_copy(file, part, &read.bytes).await?;
        }
        Ok(read.needs_repair)
    }
}

/// One sentence for each name without a file in the first documents of a range, and the key of the last document.
fn pending_in(
    rows: &dyn OrderedStore,
    catalog: &Catalog,
    heads: &KeyRange,
) -> Result<Option<(Vec<String>, Bytes)>, read::Error> {
    let mut pending = Vec::new();
    let mut last = None;
    for stored in read::documents(rows, heads, Deleted::None, VERIFIED_DOCUMENTS_STEP)? {
        last = Some(head::key(stored.collection, &stored.key));
        let Some((collection, _)) = catalog.collection_by_id(stored.collection) else { continue };
        let Some(view) = stored.newest(rows)?.view else { continue };
        let document = (stored.collection, stored.key.clone());
        for name in BTreeSet::from_iter(Attachment::named_in(view.bytes())) {
            if !attachment::read(rows, &document, &name)?.as_ref().is_some_and(StoredFile::is_complete) {
                pending.push(format!("{collection}/{}: {name} has not arrived", stored.key));
            }
        }
    }
    Ok(last.map(|last| (pending, last)))
}
