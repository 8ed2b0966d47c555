//! The documents of a transaction, by shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_api::access::Principal;
use skerry_channel::authority::Scope;
use skerry_model::Nonce;
use skerry_model::request::Address;
use skerry_model::transaction::{Action, Transaction};

use crate::consensus::network::call::TransactionSender;
use crate::documents::DocumentService;
use crate::documents::requests::size_of;
use crate::messages::transaction::DocumentPlan;
use crate::node::{Node, Shard};
use crate::shard::keys::decided::Decider;
use crate::shard::mistake::Mistake;

/// The documents of a transaction in one shard.
#[derive(Clone)]
pub(super) struct PartPlan {
    pub(super) shard: Arc<Shard>,
    pub(super) documents: Arc<[DocumentPlan]>,
    pub(super) sender: TransactionSender,
}

impl PartPlan {
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> + Clone {
        self.documents.iter().map(|document| &document.at)
    }
}

/// The parts of a transaction, in the order in which it visits them.
#[derive(Clone)]
pub(super) struct Plan(Arc<[PartPlan]>);

impl Plan {
    pub(super) fn new(node: &Node, documents: impl IntoIterator<Item = DocumentPlan>, scope: &Scope) -> Self {
        let mut by_shard: BTreeMap<_, (&Arc<Shard>, Vec<_>)> = BTreeMap::new();
        for document in documents {
            let shard = node.shard_of(&document.at.collection, &document.at.key);
            by_shard.entry(shard.id).or_insert_with(|| (shard, Vec::new())).1.push(document);
        }
        let part = |(shard, documents): (_, Vec<_>)| PartPlan {
            shard: Arc::clone(shard),
            documents: documents.into(),
            sender: TransactionSender { scope: scope.clone(), consumes: None, decider: None },
        };
        let mut parts: Vec<_> = by_shard.into_values().map(part).collect();
        if Mistake::Unordered.is_made() && node.id().get().is_multiple_of(2) {
            parts.reverse();
        }
        Self(parts.into())
    }

    pub(super) fn of_request(documents: &DocumentService, transaction: Transaction, sender: &Principal) -> Self {
        let authority = documents.forwarded(sender.authority());
        let document = |(at, action)| match action {
            Action::Read => DocumentPlan { is_asked: true, ..DocumentPlan::new(at) },
            Action::Check(conditions) => DocumentPlan { conditions, ..DocumentPlan::new(at) },
            Action::Write(request) => DocumentPlan {
                writes: vec![request],
                user: authority.encoded_writer().cloned(),
                ..DocumentPlan::new(at)
            },
        };
        Self::new(documents.node(), transaction.into_actions().into_iter().map(document), authority.scope())
    }

    pub(super) fn consuming(self, id: Nonce, decider: Option<&Decider>) -> Self {
        let consuming = |part: &PartPlan| PartPlan {
            sender: TransactionSender { consumes: Some(id), decider: decider.cloned(), ..part.sender.clone() },
            ..part.clone()
        };
        Self(self.0.iter().map(consuming).collect())
    }

    pub(super) fn parts(&self) -> &[PartPlan] {
        &self.0
    }

    pub(super) fn coordinator(&self) -> &Shard {
        &self.0.last().expect("a transaction that commits has a write").shard
    }

    pub(super) fn has_writes(&self) -> bool {
        self.documents().any(|document| !document.writes.is_empty())
    }

    /// About how many bytes the writes take.
    pub(super) fn bytes(&self) -> usize {
        self.documents().map(written_bytes).sum()
    }

    pub(super) fn documents(&self) -> impl Iterator<Item = &DocumentPlan> {
        self.0.iter().flat_map(|part| part.documents.iter())
    }
}

/// About how many bytes the writes to a document take.
pub(super) fn written_bytes(document: &DocumentPlan) -> usize {
    document.writes.iter().map(|request| size_of(&request.write)).sum()
}
