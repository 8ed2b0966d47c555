//! Every request that an edge can send to the core.

use std::sync::Arc;

use skerry_model::Origin;

use crate::envelope::{Inquiry, RequestEnvelope};
use crate::message::Request;
use crate::refused::WorkReport;

/// The core responds to an offer and to an inquiry with [additions](crate::envelope::AnswerAdditions) alone.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "almost all calls have the large variant")]
pub enum SyncCall {
    Base(RequestEnvelope),
    /// Offers refused work, and asks about the work that the core has listed.
    Offer {
        replica: Origin,
        report: Arc<WorkReport>,
    },
    Inquire {
        replica: Origin,
        inquiry: Arc<Inquiry>,
    },
}

impl SyncCall {
    #[must_use]
    pub const fn base(&self) -> Option<&Request> {
        match self {
            Self::Base(envelope) => Some(&envelope.message),
            Self::Offer { .. } | Self::Inquire { .. } => None,
        }
    }
}

impl From<Request> for SyncCall {
    fn from(request: Request) -> Self {
        Self::Base(request.into())
    }
}

impl From<RequestEnvelope> for SyncCall {
    fn from(envelope: RequestEnvelope) -> Self {
        Self::Base(envelope)
    }
}
