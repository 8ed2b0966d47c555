//! V04: a node holds a lock while it sends a message. If the receiver is slow, everybody who needs the lock waits for it.
//!
//! Eight cache nodes have slow lines to the leader of a shard. Meanwhile clients write documents that no cache node has.
//! The time is simulated, so every run counts the same writes.

use std::sync::Arc;
use std::time::Duration;

use skerry_host::consensus::network::adapter::Lease as _;
use skerry_host::env::uptime::Uptime;
use skerry_host::fusion::directory::{Answer, Directory};
use skerry_host::fusion::slots::Touched;
use skerry_host::fusion::{Asked, CacheId, ReaderId, Session, TIMING, Update};
use skerry_host::limits::GRANT_LIFETIME;
use skerry_host::node::grants::Grants;
use skerry_model::{Nonce, Term};
use tokio::time::{Instant, sleep, timeout};

const TERM: Term = Term::new(1);
const CACHES: u8 = 8;
const WRITERS: usize = 8;
/// How long a message takes to a cache node.
const LINE: Duration = Duration::from_millis(10);
/// How long a record takes until it is applied.
const RECORD: Duration = Duration::from_millis(1);
const TIME: Duration = Duration::from_secs(5);
/// How many more writes must be possible if no lock is held.
const RATIO_MIN: f64 = 1.67;

/// The leader of a shard.
trait Leader {
    /// Writes a document.
    async fn write(&self, touched: Touched);

    /// Sends the next update to a cache node.
    async fn update(&self, cache: ReaderId, asked: Asked) -> Option<Update>;
}

struct SimulatedTime(Instant);

impl Uptime for SimulatedTime {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

impl Leader for Arc<Grants> {
    async fn write(&self, touched: Touched) {
        let _closed = self.close(TERM, touched).await.unwrap();
        sleep(RECORD).await;
    }

    async fn update(&self, cache: ReaderId, asked: Asked) -> Option<Update> {
        let update = self.next_update(cache, asked, || Some((TERM, self.now() + GRANT_LIFETIME))).await;
        sleep(LINE).await;
        update
    }
}

/// The flaw: the directory is locked until a message has arrived.
struct Locked {
    began: Instant,
    directory: tokio::sync::Mutex<Directory>,
}

impl Leader for Locked {
    async fn write(&self, touched: Touched) {
        self.directory.lock().await.close(&touched, self.began.elapsed());
        while self.directory.lock().await.is_free(&touched, self.began.elapsed()).is_err() {
            sleep(RECORD).await;
        }
        sleep(RECORD).await;
        self.directory.lock().await.reopen(&touched, None, self.began.elapsed());
    }

    #[expect(clippy::await_holding_invalid_type, reason = "this is the flaw, which the lint finds everywhere else")]
    async fn update(&self, cache: ReaderId, asked: Asked) -> Option<Update> {
        if !self.directory.lock().await.asked(cache, asked, self.began.elapsed()) {
            return None;
        }
        loop {
            let now = self.began.elapsed();
            let mut directory = self.directory.lock().await;
            match directory.answer(cache, asked.session, now, now + GRANT_LIFETIME) {
                Answer::Update(update) => {
                    sleep(LINE).await;
                    return Some(update);
                }
                Answer::Later(due) => {
                    drop(directory);
                    sleep(due.saturating_sub(now)).await;
                }
                Answer::Over => return None,
            }
        }
    }
}

/// Keeps the session of a cache node.
async fn keep_session(leader: &impl Leader, number: u8) {
    let cache = ReaderId::Cache(CacheId { http: ([127, 0, 0, 1], 7400).into(), run: Nonce::from_bytes([number; 16]) });
    let session = Session { term: TERM, number: u64::from(number) + 1 };
    let mut asked = Asked { session, number: 0 };
    while let Some(update) = leader.update(cache, asked).await {
        sleep(LINE).await;
        asked.number = update.number;
    }
}

/// The number of writes that clients can make.
async fn count_writes(leader: impl Leader) -> usize {
    let (written, leader) = (&std::cell::Cell::new(0), &leader);
    let writers = (0..WRITERS).map(|writer| async move {
        for number in 0..u64::MAX {
            let key = format!("{writer}-{number}").parse().unwrap();
            leader.write(Touched::document(&"items".parse().unwrap(), &key)).await;
            written.set(written.get() + 1);
        }
    });
    let caches = futures::future::join_all((0..CACHES).map(|number| keep_session(leader, number)));
    let _over = timeout(TIME, futures::future::join(caches, futures::future::join_all(writers))).await;
    written.get()
}

#[tokio::test(start_paused = true)]
async fn slow_nodes_do_not_delay_writes_to_other_documents() {
    let grants = Arc::new(Grants::new(Arc::new(SimulatedTime(Instant::now()))));
    grants.lead(TERM, 1);
    let ours = count_writes(grants).await;
    let directory = tokio::sync::Mutex::new(Directory::new(TERM, 1, TIMING));
    let flawed = count_writes(Locked { began: Instant::now(), directory }).await;
    let ratio = ours as f64 / flawed as f64;
    println!("{ours} writes, {flawed} with the flaw: {ratio:.2} times as many");
    assert!(ratio >= RATIO_MIN, "{ours} writes, {flawed} with the flaw");
}
