//! Asks the core about documents of which the feed tells nothing more, and passes the answers to the replica.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_channel::call::SyncCall;
use skerry_channel::envelope::{AnswerAdditions, INQUIRED_MAX, Inquiry};
use skerry_model::request::Address;

use super::{Error, Exchange};
use crate::replica::Replica;

impl Exchange {
    pub(super) async fn ask_for_erasures(&self) -> Result<(), Error> {
        let erased = self.erased_among(&self.owner.run(|replica| replica.copies_without_document()).await?).await?;
        if !erased.is_empty() {
            self.owner.run(move |replica| erased.iter().try_for_each(|at| replica.take_erased(at))).await?;
        }
        let mut copies = self.owner.run(|replica| replica.copies_of_deleted()).await?;
        let erased = self.erased_among(&Vec::from_iter(copies.values().cloned())).await?;
        copies.retain(|_, at| erased.contains(at));
        if !copies.is_empty() {
            self.owner
                .run(move |replica| copies.iter().try_for_each(|(place, at)| replica.take_erased_of_deleted(place, at)))
                .await?;
        }
        Ok(())
    }

    pub(crate) async fn erased_among(&self, documents: &[Address]) -> Result<BTreeSet<Address>, Error> {
        let mut erased = BTreeSet::new();
        for some in documents.chunks(INQUIRED_MAX) {
            erased.extend(self.inquire(Inquiry { stranded: some.to_vec(), ..Inquiry::default() }).await?.erased);
        }
        Ok(erased)
    }

    /// Fetches the histories of all stubs over which this edge has created a document, and then reapplies the creations.
    pub(super) async fn fetch_histories(&self) -> Result<(), Error> {
        let mut last: Option<Address> = None;
        loop {
            let mut stubs = self.owner.run(move |replica| replica.wanted_histories(last.as_ref())).await?;
            if stubs.is_empty() {
                let reapply = |replica: &mut Replica, ()| replica.keep_transactions_whole();
                return Ok(self.scheduler.sync(BTreeSet::new(), (), reapply).await?);
            }
            let mut histories = self.inquire(Inquiry { stubs: stubs.clone(), ..Inquiry::default() }).await?.histories;
            if histories.is_empty() {
                histories.resize(stubs.len(), Vec::new());
            }
            stubs.truncate(histories.len());
            last = stubs.last().map(|(at, _)| at.clone());
            let take = move |replica: &mut Replica| {
                stubs.iter().zip(&histories).try_for_each(|(stub, deltas)| replica.take_history(stub, deltas))
            };
            self.owner.run(take).await?;
        }
    }

    /// An older core knows nothing.
    async fn inquire(&self, inquiry: Inquiry) -> Result<AnswerAdditions, Error> {
        if !self.core.has_envelopes() {
            return Ok(AnswerAdditions::default());
        }
        self.ask_beside_feed(|replica| SyncCall::Inquire { replica, inquiry: Arc::new(inquiry) }).await
    }
}
