//! [`Request`] is released, and cannot get further variants. So an offer or an inquiry travels as the addition to a pull that asks for
//! nothing. Its response is the answer to such a pull.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skerry_model::{CatalogVersion, Origin, Timeline};

use crate::call::SyncCall;
use crate::envelope::{AnswerAdditions, AnswerEnvelope, Envelope, Extended, Inquiry, RequestAdditions, Wholeness};
use crate::message::{Answer, Pull, Pulled, Request};
use crate::refused::WorkReport;
use crate::selection::Selection;
use crate::subscription::{Digest, Subscription};

/// All that the field `with` of a request can have. serde's `flatten` would pass by the limits of the lists.
#[derive(Default, Deserialize)]
#[serde(default)]
struct AllAdditions {
    shows: Option<Wholeness>,
    selection: Option<Arc<Selection>>,
    compare_beyond: Option<u32>,
    rights: Option<Digest>,
    app: Option<String>,
    is_spare: bool,
    work: Option<Arc<WorkReport>>,
    inquiry: Option<Arc<Inquiry>>,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Carried<'a> {
    Work(&'a WorkReport),
    Inquiry(&'a Inquiry),
}

fn empty_pull(replica: &Origin) -> Pull {
    Pull {
        replica: replica.clone(),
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
    }
}

impl Serialize for SyncCall {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (replica, with) = match self {
            Self::Base(envelope) => return envelope.serialize(serializer),
            Self::Offer { replica, report } => (replica, Carried::Work(report)),
            Self::Inquire { replica, inquiry } => (replica, Carried::Inquiry(inquiry)),
        };
        serializer.collect_map([("Pull", Extended { message: &empty_pull(replica), with: &with })])
    }
}

impl<'de> Deserialize<'de> for SyncCall {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Envelope { message, with } = Envelope::<Request, AllAdditions>::deserialize(deserializer)?;
        let AllAdditions { shows, selection, compare_beyond, rights, app, is_spare, work, inquiry } = with;
        Ok(match (message, work, inquiry) {
            (Request::Pull(pull), Some(report), _) => Self::Offer { replica: pull.replica, report },
            (Request::Pull(pull), None, Some(inquiry)) => Self::Inquire { replica: pull.replica, inquiry },
            (message, ..) => Self::Base(Envelope {
                message,
                with: RequestAdditions { shows, selection, compare_beyond, rights, app, is_spare },
            }),
        })
    }
}

impl SyncCall {
    /// The request for a wire that carries no additions.
    #[must_use]
    pub fn without_additions(self) -> Request {
        match self {
            Self::Base(envelope) => envelope.message,
            Self::Offer { replica, .. } | Self::Inquire { replica, .. } => Request::Pull(empty_pull(&replica)),
        }
    }
}

impl AnswerEnvelope {
    /// The response to an offer or an inquiry.
    #[must_use]
    pub fn of_additions(timeline: Timeline, with: AnswerAdditions) -> Self {
        Self { message: Answer::Pulled(Pulled::nothing(timeline)), with }
    }

    /// Reads the response to an offer or an inquiry.
    ///
    /// # Errors
    /// The other answer that the core has sent.
    pub fn into_additions(self) -> Result<AnswerAdditions, Box<Answer>> {
        match self.message {
            Answer::Pulled(_) => Ok(self.with),
            other => Err(Box::new(other)),
        }
    }
}
