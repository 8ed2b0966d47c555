//! One edge of a crowd. It has the messages, timeouts and pauses of a real edge, but only one connection.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_api::bodies::{Enrol, Enrolled};
use skerry_channel::change::{ChainMark, Change};
use skerry_channel::edge_key::EdgeKey;
use skerry_channel::envelope::{AnswerEnvelope, PROTOCOL, RequestAdditions, RequestEnvelope, Wholeness};
use skerry_channel::frame;
use skerry_channel::limits::{JWT_LIFETIME_MAX, PACE_BYTES_FIRST};
use skerry_channel::message::{Answer, Hello, Pull, Push, Pushed, Report, Request, TREE_PROTOCOL, Verdict, Welcome};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::subscription::Subscription;
use skerry_edge::limits::{EXCHANGE_TIMEOUT, PULL_WAIT_MS, RETRY_DELAY_MAX, RETRY_DELAY_MIN};
use skerry_model::engine::Write;
use skerry_model::env::{Clock, SystemClock};
use skerry_model::ids::shard_of;
use skerry_model::{ClusterId, CollectionId, DocumentKey, Epoch, Origin, ShardId, Writer};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Connection, ORDERS_PER_SHIFT, Tally, order};
use crate::liar::{Draft, incarnation};

pub(super) struct Member {
    number: usize,
    replica: Origin,
    connection: Connection,
    /// With the time at which the edge signs its next JWT.
    key: Option<(EdgeKey, ClusterId, Instant)>,
    subscription: Subscription,
    welcome: Option<Welcome>,
    cursors: Vec<Cursor>,
    /// `None` in protocol 2.
    shows: Option<Wholeness>,
    documents: BTreeSet<(CollectionId, DocumentKey)>,
    /// The accepted end of each chain, and the changes behind it.
    outbox: BTreeMap<ShardId, (ChainMark, VecDeque<Bytes>)>,
    tally: Arc<Tally>,
}

impl Member {
    pub(super) fn new(number: usize, connection: Connection, subscription: Subscription, tally: Arc<Tally>) -> Self {
        let replica = format!("simulated-{number}").parse().expect("it is a valid name");
        let (key, welcome, cursors, documents, outbox) = Default::default();
        let shows = number.is_multiple_of(2).then_some(Wholeness::Pieces);
        Self { number, replica, connection, key, subscription, welcome, cursors, shows, documents, outbox, tally }
    }

    pub(super) async fn run(mut self, enrolment: Option<String>, mut shifts: watch::Receiver<usize>) {
        if let Some(proof) = enrolment {
            Box::pin(self.enrol(proof)).await;
        }
        loop {
            tokio::select! {
                () = self.sync() => {}
                Ok(()) = shifts.changed() => self.write(*shifts.borrow() - 1),
            }
        }
    }

    async fn enrol(&mut self, proof: String) {
        let key = EdgeKey::generate().expect("the system has random numbers");
        let body =
            serde_json::to_vec(&Enrol { replica: self.replica.clone(), key: key.public(), proof }).expect("it is JSON");
        let (status, body) =
            self.connection.send("POST /v1/enrol", ("application/json", &body)).await.expect("the core runs");
        assert!(status < 300, "{}", String::from_utf8_lossy(&body));
        self.key = Some((key, serde_json::from_slice::<Enrolled>(&body).expect("it is JSON").cluster, Instant::now()));
    }

    fn write(&mut self, shift: usize) {
        let Welcome { cluster, catalog, shards, .. } = self.welcome.as_ref().expect("the edge has its copy");
        let orders = catalog.collections.iter().find(|it| it.name.as_str() == "orders").expect("the collection exists");
        let (first, mut draft) = (shift * ORDERS_PER_SHIFT, Draft::of(&Writer::edge(&self.replica, *cluster)));
        let delta =
            draft.write(&Write::Put(serde_json::from_value(order(self.number, first).1).expect("it is an object")));
        for index in first..first + ORDERS_PER_SHIFT {
            let key = order(self.number, index).0.parse().expect("it is a valid key");
            let shard = shard_of(&orders.name, &key, *shards);
            let start = || (ChainMark::start(&self.replica, &incarnation(), shard), VecDeque::new());
            let (mark, unsent) = self.outbox.entry(shard).or_insert_with(start);
            let (sequence, delta) = (mark.sequence + unsent.len() as u64 + 1, delta.clone());
            let change = Change {
                sequence,
                collection: orders.id,
                key,
                epoch: Epoch::new(0),
                time_ms: 0,
                delta,
                original: None,
            };
            unsent.push_back(change.encode().expect("it is small"));
        }
        self.tally.written.fetch_add(ORDERS_PER_SHIFT, Relaxed);
    }

    async fn sync(&mut self) {
        let (mut pause, mut random) = (RETRY_DELAY_MIN, StdRng::seed_from_u64(self.number as u64));
        loop {
            let began = Instant::now();
            let None = self.session().await;
            pause = if began.elapsed() >= RETRY_DELAY_MAX { RETRY_DELAY_MIN } else { RETRY_DELAY_MAX.min(2 * pause) };
            sleep(pause.mul_f64(random.random_range(1.0..2.0))).await;
        }
    }

    /// Ends with the first failure.
    async fn session(&mut self) -> Option<Infallible> {
        self.hello().await?;
        while let Some(shard) = self.outbox.iter().find_map(|(shard, (_, unsent))| unsent.front().map(|_| *shard)) {
            self.push(shard).await?;
        }
        loop {
            self.pull().await?;
        }
    }

    async fn ask(&mut self, request: RequestEnvelope, wait_ms: u32) -> Option<AnswerEnvelope> {
        if let Some((key, cluster, due)) = self.key.as_mut().filter(|(.., due)| *due <= Instant::now()) {
            self.connection.token = Some(key.sign(&self.replica, *cluster, SystemClock.now_ms()));
            *due = Instant::now() + JWT_LIFETIME_MAX / 2;
        }
        let frame = frame::encode(&request).expect("the request is small");
        let sending = self.connection.send("POST /v1/sync", (frame::MEDIA_TYPE, &frame));
        let (status, body) =
            timeout(EXCHANGE_TIMEOUT + Duration::from_millis(wait_ms.into()), sending).await.ok()?.ok()?;
        assert!(matches!(status, 200 | 429 | 503), "{status}: {}", String::from_utf8_lossy(&body));
        self.tally.sent_away.fetch_add((status == 429).into(), Relaxed);
        (status == 200).then(|| frame::decode(&body).expect("the core sends frames"))
    }

    async fn hello(&mut self) -> Option<()> {
        let (protocol, timeline) =
            (self.shows.map_or(TREE_PROTOCOL, |_| PROTOCOL), self.welcome.as_ref().map(|it| it.timeline));
        let hello = Hello {
            protocol,
            replica: self.replica.clone(),
            incarnation: incarnation(),
            timeline,
            secret: None,
            cluster: None,
        };
        let Answer::Welcome(welcome) = self.ask(Request::Hello(hello).into(), 0).await?.message else { return None };
        if timeline != Some(welcome.timeline) {
            let (timeline, subscription) = (welcome.timeline, self.subscription.digest());
            let cursor =
                |shard| Cursor { timeline, shard: ShardId::new(shard), subscription, position: Position::Start };
            self.cursors = (0..welcome.shards).map(cursor).collect();
            self.tally.documents.fetch_sub(std::mem::take(&mut self.documents).len(), Relaxed);
        }
        self.welcome = Some(welcome);
        Some(())
    }

    async fn push(&mut self, shard: ShardId) -> Option<()> {
        let (mark, unsent) = &self.outbox[&shard];
        let push = Push {
            incarnation: incarnation(),
            first: mark.sequence + 1,
            before: mark.chain,
            changes: unsent.clone().into(),
            ..Push::probe(self.replica.clone(), self.cursors[0].timeline, shard)
        };
        let Answer::Pushed(Pushed::Judged { mark, verdicts, .. }) =
            self.ask(Request::Push(push).into(), 0).await?.message
        else {
            return None;
        };
        assert!(verdicts.iter().all(|verdict| *verdict == Verdict::Accepted), "{verdicts:?}");
        let (accepted, unsent) = self.outbox.get_mut(&shard)?;
        *accepted = mark;
        self.tally.accepted.fetch_add(unsent.drain(..verdicts.len()).len(), Relaxed);
        Some(())
    }

    async fn pull(&mut self) -> Option<()> {
        let pull = Pull {
            replica: self.replica.clone(),
            subscription: self.subscription.clone(),
            catalog: self.welcome.as_ref()?.catalog.version,
            cursors: self.cursors.clone(),
            manifests: Vec::new(),
            wait_ms: PULL_WAIT_MS,
            bytes: PACE_BYTES_FIRST.try_into().ok(),
            takes_saved: true,
            takes_patches: true,
            takes_echoes: true,
            takes_compact: true,
            report: Some(Report {
                unsent: 0,
                stranded: 0,
                documents: self.documents.len() as u64,
                version: "simulated".to_owned(),
            }),
        };
        let (with, had_copy) = (RequestAdditions { shows: self.shows, ..RequestAdditions::default() }, self.has_copy());
        let answer = self.ask(RequestEnvelope { message: Request::Pull(pull), with }, PULL_WAIT_MS).await?;
        let AnswerEnvelope { message: Answer::Pulled(pulled), with } = answer else { return None };
        let welcome = self.welcome.as_mut().filter(|welcome| welcome.timeline == pulled.timeline)?;
        pulled.catalog.into_iter().for_each(|catalog| welcome.catalog = catalog);
        for batch in pulled.batches {
            assert_eq!(std::mem::replace(&mut self.cursors[usize::from(batch.from.shard.get())], batch.to), batch.from);
            for document in batch.documents {
                let collection = welcome.catalog.collections.iter().find(|it| it.id == document.collection)?;
                assert!(self.subscription.covers(&collection.name, &document.key), "{document:?}");
                assert!(
                    document.echo.is_none() || document.key.as_str().starts_with(&format!("{}-", self.number)),
                    "{document:?}"
                );
                self.tally
                    .documents
                    .fetch_add(self.documents.insert((document.collection, document.key)).into(), Relaxed);
            }
        }
        self.shows = with.shows;
        self.tally.copied.fetch_add((self.has_copy() && !had_copy).into(), Relaxed);
        if let Some(return_ms) = with.return_ms {
            self.tally.sent_away.fetch_add(1, Relaxed);
            sleep(Duration::from_millis(return_ms.into())).await;
        }
        Some(())
    }

    fn has_copy(&self) -> bool {
        self.cursors.iter().all(|cursor| cursor.in_feed().is_some())
    }
}
