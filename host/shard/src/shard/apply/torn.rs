//! Lists the documents of a transaction that a recovery has torn.

use skerry_store::Batch;

use super::ShardView;
use crate::shard::keys::stranded::{self, StrandedDocument, TornDocuments};
use crate::shard::{keys, read};

pub(super) fn list(
    batch: &mut Batch,
    ShardView { catalog, rows, .. }: ShardView<'_>,
    torn: &TornDocuments,
) -> Result<(), read::Error> {
    let mut count = stranded::tally(rows)?;
    for at in &torn.documents {
        let Some(collection) = catalog.collection(&at.collection) else { continue };
        let newest = read::newest(rows, collection.id, &at.key)?;
        let entry = StrandedDocument::torn(torn, at.clone(), newest.and_then(|(_, newest)| newest.view));
        let key = stranded::key(entry.id());
        count += u64::from(rows.get(&key)?.is_none());
        batch.put(key, keys::encode(&entry));
    }
    batch.put(stranded::tally_key(), keys::encode(&count));
    Ok(())
}
