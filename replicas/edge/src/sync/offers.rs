//! Sends the reports about stranded work, and passes the answers to the replica.

use std::sync::Arc;

use skerry_channel::envelope::{AnswerAdditions, Envelope, RequestAdditions};
use skerry_channel::message::{Answer, Pull, Request};
use skerry_channel::refused::WorkReport;
use skerry_channel::subscription::Subscription;
use skerry_model::CatalogVersion;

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
        let with = RequestAdditions { work: Some(Arc::clone(&report)), ..RequestAdditions::default() };
        let fates = self.ask_beside_feed(with).await?.fates;
        self.owner.run(move |replica| replica.take_fates(&report, &fates)).await?;
        Ok(count)
    }

    /// Sends the additions of an empty pull.
    pub(super) async fn ask_beside_feed(&self, with: RequestAdditions) -> Result<AnswerAdditions, Error> {
        let pull = Pull {
            replica: self.owner.run(|replica| Ok(replica.hello().replica)).await?,
            subscription: Subscription::All,
            catalog: CatalogVersion::default(),
            cursors: Vec::new(),
            manifests: Vec::new(),
            wait_ms: 0,
            bytes: None,
            takes_saved: false,
            takes_patches: false,
            takes_echoes: false,
            takes_compact: false,
            report: None,
        };
        match self
            .core
            .exchange_envelope(Envelope { message: Request::Pull(pull), with }, std::time::Duration::ZERO)
            .await?
        {
            Envelope { message: Answer::Pulled(_), with } => Ok(with),
            Envelope { message: Answer::Refused(refusal), .. } => Err(Error::Refused(refusal)),
            _ => Err(Error::OutOfPlace { question: "report" }),
        }
    }
}
