//! Notes the missing changes of a lookup whose reissues this cluster will not recognize. A removed or paused cluster may still
//! have them. If one arrives, its document is listed (`host/shard/src/evaluate/reissue.rs`).

use std::collections::BTreeSet;

use skerry_model::ShardId;
use skerry_model::engine::Version;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;

use super::link_requests::{ask_leader, changing, unexpected};
use crate::documents::DocumentService;
use crate::documents::latches::Latching;
use crate::documents::write_path::{Footprint, Loader};
use crate::evaluate::storage_problem;
use crate::messages::link::{LinkReply, LinkRequest};
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::node::{Node, Shard};
use crate::shard::DocumentId;
use crate::shard::catalog::links::Link;
use crate::shard::keys::link::{self, RemoteShard};
use crate::shard::keys::reissued::{self, Reissued};
use crate::shard::limits::REISSUED_CHANGES_MAX;
use crate::shard::record::{Documents, LinkNote};

/// Whether a question about the changes to a document must go through [`ask`].
pub(super) fn is_needed(node: &Node, at: &Address) -> bool {
    let catalog = node.catalog_shard().state.catalog();
    may_get_originals(node) && catalog.collection(&at.collection).is_some_and(|known| known.shared().is_some())
}

/// Whether a link may still bring changes that a lookup does not find: a cluster is away, or has returned and is not copied yet.
pub(super) fn may_get_originals(node: &Node) -> bool {
    let catalog = node.catalog_shard().state.catalog();
    let is_copied = |cluster, link: &Link| {
        let (remote, round) = (RemoteShard { cluster, shard: ShardId::new(0) }, link.round);
        let progress = link::progress(&node.shards()[remote.local(node.shards().len())].state.store(), remote);
        let cursor = progress.ok().and_then(|progress| progress.cursor);
        !link.is_torn && cursor.is_some_and(|cursor| cursor.reader.number == round && cursor.in_feed().is_some())
    };
    catalog.links_transactions()
        && (catalog.links.away().next().is_some()
            || catalog
                .links
                .others()
                .any(|(cluster, _, link)| catalog.links.has_returned(cluster) && !is_copied(cluster, link)))
}

/// For each change of an edge, whether the document contains it. Notes the others.
pub(super) async fn ask(documents: &DocumentService, at: Address, changes: Vec<Version>) -> Result<Vec<bool>, Problem> {
    let node = documents.node();
    let (shard, asked) = (node.shard_of(&at.collection, &at.key), Reissued { changes });
    let here = || answer_here(documents, shard, &at, asked.clone());
    match ask_leader(node, shard, &LinkRequest::Reissue(at.clone(), asked.clone()), here).await? {
        LinkReply::Contained(contained) => Ok(contained),
        _ => Err(unexpected()),
    }
}

/// The latch keeps an original from arriving between the answer and its note.
pub(crate) async fn answer_here(
    documents: &DocumentService,
    shard: &Shard,
    at: &Address,
    asked: Reissued,
) -> Result<LinkReply, Refused> {
    let id = (documents.collection_here(shard, &at.collection).await?, at.key.clone());
    let footprint = Footprint::writing([id.clone()]);
    let write = documents.begin_write(shard, &footprint, Latching::Plain).await?;
    let attempt = write.attempt().await?;
    let permit = attempt.permit([&id], attempt.stored_bytes([&id]).await?).await?;
    let (contained, note) = attempt.evaluate(permit, move |loader| evaluate(loader, id, asked)).await??;
    match attempt.propose(Documents { notes: note.into_iter().collect(), ..attempt.record([]) }, []).await? {
        Proposed::Installed(_) => Ok(LinkReply::Contained(contained)),
        Proposed::Stale => Err(changing().into()),
    }
}

fn evaluate(loader: &mut Loader, id: DocumentId, asked: Reissued) -> Result<(Vec<bool>, Option<LinkNote>), Problem> {
    let mut noted = reissued::read(&loader.rows, &id).map_err(|error| storage_problem(&error))?;
    let (contained, count) = (loader.load(&id)?.contains(&asked.changes), noted.changes.len());
    let mut known: BTreeSet<_> = noted.changes.iter().cloned().collect();
    for (change, is_contained) in asked.changes.into_iter().zip(&contained) {
        if !is_contained && known.insert(change.clone()) {
            noted.changes.push(change);
        }
    }
    if noted.changes.len() > REISSUED_CHANGES_MAX {
        let detail =
            format!("edges would write more than {REISSUED_CHANGES_MAX} changes to document {} again, the limit", id.1);
        return Err(Problem::new(ProblemKind::TooLarge, detail));
    }
    Ok((contained, (noted.changes.len() > count).then_some(LinkNote::Reissue(id, noted))))
}
