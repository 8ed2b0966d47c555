//! A fake edge that has no replica and can send anything to a core node, also what a real edge never sends.

use bytes::Bytes;
use skerry_channel::change::{ChainMark, Change};
use skerry_channel::frame;
use skerry_channel::message::{Answer, Hello, OLDEST_PROTOCOL, Push, Pushed, Request, Verdict, Welcome};
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::{Author, Delta, Engine, MergeDocument, Write, WriteContext};
use skerry_model::{CollectionId, Epoch, Incarnation, Nonce, Origin, ShardId, Writer};

use crate::processes::http_client;

const SHARD: ShardId = ShardId::new(0);

pub(crate) fn incarnation() -> Incarnation {
    Incarnation { number: 1, nonce: Nonce::from_bytes([7; 16]) }
}

/// A new document with a single author, used to make changes.
pub struct Draft {
    author: Author,
    document: Box<dyn MergeDocument>,
}

impl Draft {
    #[must_use]
    pub fn of(writer: &Writer) -> Self {
        let engine = JsonEngine::new(JsonSettings::default()).expect("there is no template to refuse");
        Self { author: Author::new(writer.clone(), &incarnation()), document: engine.empty() }
    }

    /// Applies a write and returns its delta. The write must change something and keep the limits.
    pub fn write(&mut self, write: &Write) -> Delta {
        let context = WriteContext { author: &self.author, time_ms: 0, number: None, base: None, seen: None };
        self.document.apply(write, &context).expect("it is within the limits").expect("it changes something")
    }
}

pub struct Liar {
    core: String,
    pub replica: Origin,
    pub incarnation: Incarnation,
    welcome: Welcome,
    /// The end of the hash chain of its judged changes.
    pub mark: ChainMark,
}

impl Liar {
    /// Introduces itself to the core, which must accept it.
    #[must_use]
    pub fn new(core: &str, name: &str) -> Self {
        let (replica, incarnation): (Origin, _) = (name.parse().expect("it is a valid name"), incarnation());
        let mark = ChainMark::start(&replica, &incarnation, SHARD);
        let hello = Hello {
            protocol: OLDEST_PROTOCOL,
            replica: replica.clone(),
            incarnation,
            timeline: None,
            secret: None,
            cluster: None,
        };
        let answer = post(core, frame::encode(&Request::Hello(hello)).expect("a hello is small"));
        let welcome = match answer {
            Ok(Answer::Welcome(welcome)) => Some(welcome),
            _ => None,
        };
        let welcome = welcome.expect("the core accepts the hello");
        Self { core: core.to_owned(), replica, incarnation, welcome, mark }
    }

    /// The liar, as the author of its changes.
    #[must_use]
    pub fn writer(&self) -> Writer {
        self.named(&self.replica)
    }

    /// An edge of the same cluster.
    #[must_use]
    pub fn named(&self, edge: &Origin) -> Writer {
        Writer::edge(edge, self.welcome.cluster)
    }

    fn collection(&self) -> CollectionId {
        self.welcome.catalog.collections[0].id
    }

    /// A change to a document of the first collection. `at` counts from the next free sequence number.
    #[must_use]
    pub fn change(&self, at: u64, key: &str, delta: Delta) -> Change {
        let (collection, epoch) = (self.collection(), Epoch::new(0));
        Change {
            sequence: self.mark.sequence + 1 + at,
            collection,
            key: key.parse().expect("it is a valid key"),
            epoch,
            time_ms: 0,
            delta,
            original: None,
        }
    }

    /// A batch that continues its chain correctly.
    #[must_use]
    pub fn push(&self, changes: Vec<Bytes>) -> Push {
        Push {
            replica: self.replica.clone(),
            incarnation: self.incarnation,
            timeline: self.welcome.timeline,
            shard: SHARD,
            first: self.mark.sequence + 1,
            before: self.mark.chain,
            after: None,
            secret: None,
            is_ahead: false,
            changes,
        }
    }

    /// Sends a batch. Returns the answer.
    ///
    /// # Errors
    /// The HTTP status of an error.
    pub fn send(&self, push: Push) -> Result<Answer, u16> {
        post(&self.core, frame::encode(&Request::Push(push)).expect("it fits into a frame"))
    }

    /// Sends changes as a correct batch and returns their verdicts.
    pub fn told(&mut self, changes: Vec<Bytes>) -> Vec<Verdict> {
        let judged = match self.send(self.push(changes)) {
            Ok(Answer::Pushed(Pushed::Judged { mark, verdicts, .. })) => Some((mark, verdicts)),
            _ => None,
        };
        let (mark, verdicts) = judged.expect("a batch that continues the chain is judged");
        self.mark = mark;
        verdicts
    }

    /// Sends one change, which the core must refuse. Returns the kind of the refusal.
    pub fn refused(&mut self, change: &Change) -> String {
        let frame = change.encode().expect("it fits into a frame");
        let refusal = match self.told(vec![frame]).pop() {
            Some(Verdict::Refused(refusal)) => Some(refusal.kind),
            _ => None,
        };
        refusal.expect("the change is refused")
    }
}

/// Sends a frame to the core. Returns the answer.
///
/// # Errors
/// The HTTP status of an error.
pub fn post(core: &str, frame: Bytes) -> Result<Answer, u16> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (status, body) = runtime.block_on(async {
        let client = http_client().build().expect("a runtime");
        let answer = client.post(format!("{core}/v1/sync")).body(frame).send().await.expect("the core is reachable");
        (answer.status().as_u16(), answer.bytes().await.expect("an answer has a body"))
    });
    if status == 200 { Ok(frame::decode(&body).expect("the core sends frames")) } else { Err(status) }
}
