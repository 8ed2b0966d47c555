//! Sends the reports about stranded work, and passes the answers to the replica.

use std::sync::Arc;

use skerry_channel::call::SyncCall;
use skerry_channel::envelope::AnswerAdditions;
use skerry_channel::message::Answer;
use skerry_channel::refused::WorkReport;
use skerry_model::Origin;

use super::{Error, Exchange};
use crate::core_client;

impl Exchange {
    /// Asks what has become of earlier offers, and then offers new work. Returns about how many entries the core lists.
    ///
    /// A refusal of the core is only logged. The work stays here, and documents must still sync.
    pub(crate) async fn report_work(&self) -> Result<usize, Error> {
        if !self.core.has_envelopes() {
            return Ok(0);
        }
        let _turn = self.activity.reporting.acquire().await;
        match self.send_reports().await {
            Err(
                error @ (Error::Refused(_) | Error::Core(core_client::Error::Status { status: 400 | 403..=422, .. })),
            ) => {
                tracing::warn!(%error, "stranded work was not reported");
                Ok(0)
            }
            listed => listed,
        }
    }

    async fn send_reports(&self) -> Result<usize, Error> {
        self.ask_for_erasures().await?;
        let (mut after, mut listed) = (None, 0);
        while let Some((report, last)) = self.owner.run(move |replica| replica.earlier_offers(after)).await? {
            (after, listed) = (Some(last), listed + self.report(report).await?);
        }
        let bytes = self.line.up.bytes();
        while let Some(report) = self.owner.run(move |replica| replica.next_offers(bytes)).await? {
            listed += self.report(report).await?;
        }
        Ok(listed)
    }

    /// Returns the number of its tickets.
    async fn report(&self, report: WorkReport) -> Result<usize, Error> {
        let (count, report) = (report.tickets().count(), Arc::new(report));
        if count == 0 {
            return Ok(0);
        }
        let fates =
            self.ask_beside_feed(|replica| SyncCall::Offer { replica, report: Arc::clone(&report) }).await?.fates;
        self.owner.run(move |replica| replica.take_fates(&report, &fates)).await?;
        Ok(count)
    }

    /// Sends an offer or an inquiry under the name of this edge.
    pub(super) async fn ask_beside_feed(
        &self,
        call: impl FnOnce(Origin) -> SyncCall,
    ) -> Result<AnswerAdditions, Error> {
        let call = call(self.owner.run(|replica| Ok(replica.hello().replica)).await?);
        let response = self.core.exchange_envelope(call, std::time::Duration::ZERO).await?;
        response.into_additions().map_err(|other| match *other {
            Answer::Refused(refusal) => Error::Refused(refusal),
            _ => Error::OutOfPlace { question: "report" },
        })
    }
}
