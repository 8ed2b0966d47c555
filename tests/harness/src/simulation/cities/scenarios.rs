//! Sequences of events among linked clusters that random faults rarely produce. Each cluster has one node and one edge, and
//! only the scenario writes. The seed decides the numbers of shards and the delays.

mod files;
mod promises;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use skerry_api::documents::Documents as _;
use skerry_api::wait::LinkedClusters as _;
use skerry_host::documents::sweep::Retention;
use skerry_host::limits::{LINK_CONTACT, MAJORITY_TIMEOUT};
use skerry_model::engine::Write;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, Consistency, WriteRequest};

use super::super::edges::{CHANGING, COUNTING, GROWING, LOAD_BYTES, STRICT, TEXT, address};
use super::super::faults::Flaw;
use super::super::{COMPARE_EVERY, Failure, Report, Setup, TICK};
use super::Cities;

const BERLIN: usize = 0;
const MUNICH: usize = 1;
/// The checkers notice if a document has it twice.
const LETTER: char = 'ß';
/// How long old versions and entries of the change feed are kept.
const KEPT_FOR: Duration = Duration::from_secs(3);
/// Long enough for a mended line to be used again, and for old entries to leave the change feed.
const A_WHILE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
pub enum Scenario {
    /// A cluster that is cut off from the two others confirms no write. The two other clusters confirm writes.
    Minority,
    /// A restored cluster is cut off at first. The writes of its clients and its edge all count once.
    Restore,
    /// An edge moves while its old cluster is cut off. Its increment counts once.
    Move,
    /// A write to a held document is not confirmed.
    HeldWrite,
    /// The change of an edge comes back to a restored cluster in a document that is held at first. It counts once.
    HeldAfterRestore,
    /// A restored home loses none of the strict writes that another cluster has.
    StrictAfterRestore,
    /// A document stays deleted, although the other cluster was away for longer than the change feed reaches back.
    DeletedLongAgo,
    /// A conflict between two clusters is settled once.
    Conflict,
    /// A conflict stays open until the home has it.
    ConflictAwayFromHome,
    /// Edges and links send a backlog over lossy lines, with several batches in flight. Each write counts once.
    Backlog,
    /// Readers see transactions and the batches of an edge whole, also in a cluster that gets them through a third one.
    Transfers,
    /// A request that is repeated in another cluster gets its first answer.
    KeyElsewhere,
    /// A key that two clusters execute while they are cut off is listed.
    KeyInBoth,
    /// The same, but one of them is lost in the middle of a comparison, when its write has just arrived.
    KeyOfLostCluster,
    /// The home begins an epoch while it is cut off. The writes of the others count once.
    LateWrite,
    /// The home begins an epoch of a counter with each version, while all clusters and edges count. Each increment counts once.
    LateIncrements,
    /// A feed skips a write. The digests show that, and the write is fetched.
    Difference,
    /// A cluster starts on an older folder while it is cut off. The writes from before and after that all count.
    OlderFolder,
    /// The edge of a removed cluster moves, and the cluster is linked again. The writes of the edge count once.
    LinkAgain,
    /// The same, but the edge loses its line after some `requests`. Its writes count once, before and after it returns.
    InterruptedMove { requests: u64, has_epochs: bool },
    /// The old cluster of a moved edge returns, and its new one is lost. The duplicates are listed, unless that cluster
    /// `has_cancelled` them before.
    ClaimantLost { has_cancelled: bool },
    /// Two homes write to a strict document. The version that loses is listed.
    TwoHomes,
    /// Of a deleted collection, exactly the writes that the home had not seen are listed.
    DeletedCollection,
    /// Two counters add up at the first link, although one of them was reset.
    ResetBeforeLink,
    /// The link outlives the node whose URL the operator has named.
    NodeReplaced,
    /// A file stays for a document that `is_held`, or that comes from a cluster that is cut off. It goes once nothing names it.
    LateName { is_held: bool },
    /// A cluster deletes a file that only a listed entry of the other one names. It gets the file again once the document names it.
    ListedFile,
    /// A collection is deleted and created again. A file of the new one crosses the link before the news of that.
    FileOfNewCollection,
}

impl Scenario {
    /// # Errors
    /// The first check that failed.
    pub fn run(self, seed: u64) -> Result<Report, Box<Failure>> {
        let mut random = StdRng::seed_from_u64(seed);
        let mut retention =
            Retention { history: KEPT_FOR, read: KEPT_FOR, rejoin_window: KEPT_FOR, ..Retention::default() };
        if matches!(self, Self::LateWrite | Self::InterruptedMove { has_epochs: true, .. }) {
            retention.renewal.history_bytes = 500;
        }
        // With short windows, the loser of a conflict would fade in a further version.
        if matches!(self, Self::Difference | Self::Conflict) {
            retention = Retention::default();
        }
        if matches!(self, Self::LateIncrements) {
            retention.renewal.writers = 0;
        }
        let setup = |_| {
            let small = Setup::small(random.random(), 1, Flaw::None);
            // Several shards would each have too short a backlog.
            let shards = if matches!(self, Self::Backlog) { 1 } else { random.random_range(1..=3) };
            // The edge of a reverted cluster would stop, and ask for `skerry recover`.
            let edges = usize::from(!matches!(self, Self::OlderFolder));
            Setup { shards, edges, spares: u64::from(matches!(self, Self::NodeReplaced)), retention, ..small }
        };
        let count = if matches!(
            self,
            Self::Minority
                | Self::Transfers
                | Self::LateWrite
                | Self::LateIncrements
                | Self::Difference
                | Self::ClaimantLost { .. }
        ) {
            3
        } else {
            2
        };
        let setups = (0..count).map(setup).collect();
        Cities::new(setups, true, random).run(seed, |cities| {
            if !matches!(self, Self::ResetBeforeLink) {
                cities.link()?;
            }
            match self {
                Self::Minority => cities.minority(),
                Self::Restore => cities.restore(),
                Self::Move => cities.move_edge(),
                Self::HeldWrite => cities.held_write(),
                Self::HeldAfterRestore => cities.held_after_restore(),
                Self::StrictAfterRestore => cities.strict_after_restore(),
                Self::DeletedLongAgo => cities.deleted_long_ago(),
                Self::Conflict => cities.conflict(),
                Self::ConflictAwayFromHome => cities.conflict_away_from_home(),
                Self::Backlog => cities.backlog(),
                Self::LateIncrements => cities.late_increments(),
                Self::Difference => cities.difference(),
                Self::Transfers => cities.transfers(),
                Self::KeyElsewhere => cities.key_elsewhere(),
                Self::KeyInBoth => cities.key_in_both(),
                Self::KeyOfLostCluster => cities.key_of_lost_cluster(),
                Self::LateWrite => cities.late_write(),
                Self::OlderFolder => cities.older_folder(),
                Self::LinkAgain => cities.sale_of_removed_cluster(),
                Self::InterruptedMove { requests, has_epochs } => cities.interrupted_move(requests, has_epochs),
                Self::ClaimantLost { has_cancelled } => cities.claimant_lost(has_cancelled),
                Self::TwoHomes => cities.two_homes(),
                Self::DeletedCollection => cities.deleted_collection(),
                Self::ResetBeforeLink => cities.reset_before_link(),
                Self::NodeReplaced => cities.node_replaced(),
                Self::LateName { is_held } => cities.late_name(is_held),
                Self::ListedFile => cities.listed_file(),
                Self::FileOfNewCollection => cities.file_of_new_collection(),
            }?;
            cities.world.rest()?;
            cities.audit()?;
            cities.world.check_version_vectors()
        })
    }
}

impl Cities {
    fn minority(&mut self) -> Result<(), String> {
        let at = address(GROWING, 0);
        self.world.pass(A_WHILE)?;
        self.lines.cut_off(BERLIN, u64::MAX);
        self.world.pass(LINK_CONTACT + COMPARE_EVERY)?;
        check(!self.is_confirmed(BERLIN, &at, json!({ "berlin": 1 }))?, "one of three clusters has confirmed a write")?;
        check(self.is_confirmed(MUNICH, &at, json!({ "munich": 1 }))?, "two of three clusters confirm no write")?;
        self.lines.mend();
        Ok(())
    }

    fn backlog(&mut self) -> Result<(), String> {
        let (sum, keys) = (address(COUNTING, 0), 100..343);
        self.world.rest()?;
        self.lines.cut_off(BERLIN, u64::MAX);
        self.world.cities().for_each(|city| city.edges.set_losses(0.1));
        for (key, city) in keys.clone().zip(self.world.cities().collect::<Vec<_>>().into_iter().cycle()) {
            city.edges.write(address(CHANGING, key), Write::Patch(json!({ "filling": "x".repeat(6_000) })));
            city.edges.write(sum.clone(), increment(1));
        }
        self.world.pass(KEPT_FOR / 2)?;
        self.lines.mend();
        self.lines.set_stormy(true);
        self.world.pass(A_WHILE)?;
        self.lines.set_stormy(false);
        self.world.cities().for_each(|city| city.edges.set_losses(0.0));
        self.check_count(&sum, keys.len() as u64)?;
        self.world.pass(A_WHILE)?;
        let mut prefetched = 0;
        for _ in [BERLIN, MUNICH] {
            self.turn();
            let keys = keys.clone();
            let read = self.world.call(0, A_WHILE, |services| async move {
                for key in keys {
                    services.documents.get(address(CHANGING, key), Consistency::Local).await.ok()?;
                }
                Some(services.links.counts().prefetched.load(Ordering::Relaxed))
            });
            prefetched += read?.flatten().ok_or("a document of the backlog is missing")?;
        }
        check(self.world.cities().any(|city| city.edges.pushes_ahead() > 0), "no batch was pushed ahead")?;
        check(prefetched > 0, "no link has prefetched an answer")
    }

    fn restore(&mut self) -> Result<(), String> {
        let (at, text) = (address(COUNTING, 0), address(GROWING, 0));
        self.patch(BERLIN, &text, json!({ "kept": 1 }))?;
        let copy = self.world.machines[0].disk.copy();
        self.world.edges.write(at.clone(), increment(1));
        // The edge builds on a change that the restore loses, so it cannot send the same bytes again.
        self.patch(BERLIN, &text, json!({ "lost": 1 }))?;
        self.world.rest()?;
        self.world.edges.write(text, insert_letter());
        // The lost log is longer than the restored one will become.
        (0..27).try_for_each(|_| self.must_write(BERLIN, &at, increment(3)))?;
        self.world.rest()?;
        self.lines.cut_off(BERLIN, u64::MAX);
        // The feed is in the order of time. With a slow clock, new writes lie before Munich's cursor.
        self.world.machines[0].skew_ms.store(-20_000, Ordering::Relaxed);
        self.world.recover_from(copy, self.random.fork())?;
        self.must_write(BERLIN, &at, increment(9))?;
        self.patch(BERLIN, &address(GROWING, 1), json!({ "new": 1 }))?;
        self.world.pass(2 * A_WHILE)?;
        self.lines.mend();
        self.check_count(&at, 1 + 27 * 3 + 9)
    }

    fn move_edge(&mut self) -> Result<(), String> {
        let at = address(COUNTING, 0);
        self.lines.cut_off(BERLIN, u64::MAX);
        self.world.edges.write(at.clone(), increment(1));
        self.world.pass(A_WHILE)?;
        self.world.edges.move_one(&mut self.world.linked[0].0.edges);
        self.world.pass(A_WHILE)?;
        self.lines.mend();
        self.check_count(&at, 1)
    }

    fn held_write(&mut self) -> Result<(), String> {
        let at = address(GROWING, 0);
        self.lines.cut_off(BERLIN, u64::MAX);
        self.patch(BERLIN, &at, json!({ "berlin": load() }))?;
        self.patch(MUNICH, &at, json!({ "munich": load() }))?;
        self.lines.mend();
        self.world.pass(A_WHILE)?;
        check(!self.is_confirmed(BERLIN, &at, json!({ "held": 1 }))?, "a write to a held document was confirmed")?;
        check(self.is_confirmed(BERLIN, &at, json!({ "berlin": null }))?, "the shortened document is still held")
    }

    fn held_after_restore(&mut self) -> Result<(), String> {
        let (at, copy) = (address(GROWING, 0), self.world.machines[0].disk.copy());
        self.patch(BERLIN, &at, json!({ "lost": load() }))?;
        self.world.rest()?;
        self.world.edges.write(at.clone(), insert_letter());
        self.world.pass(A_WHILE)?;
        self.lines.cut_off(BERLIN, u64::MAX);
        self.world.recover_from(copy, self.random.fork())?;
        self.patch(BERLIN, &at, json!({ "new": load() }))?;
        self.lines.mend();
        self.world.pass(2 * A_WHILE)?;
        self.patch(BERLIN, &at, json!({ "new": null }))?;
        check(self.at_rest(&at)?.contains(LETTER), "the edge's letter is gone")
    }

    fn strict_after_restore(&mut self) -> Result<(), String> {
        let (at, copy) = (address(STRICT, 0), self.world.machines[0].disk.copy());
        check(self.is_confirmed(BERLIN, &at, json!({ "before": 1 }))?, "a strict write is not confirmed")?;
        self.lines.cut_off(BERLIN, u64::MAX);
        self.world.recover_from(copy, self.random.fork())?;
        let is_written = self.write(BERLIN, &at, Write::Patch(json!({ "after": 1 })), false)?.is_ok();
        self.lines.mend();
        let view = self.at_rest(&at)?;
        check(view.contains("before") && view.contains("after") == is_written, "a strict write is gone")
    }

    fn deleted_long_ago(&mut self) -> Result<(), String> {
        let at = address(CHANGING, 0);
        self.patch(BERLIN, &at, json!({ "old": 1 }))?;
        self.world.rest()?;
        self.lines.cut_off(BERLIN, u64::MAX);
        self.must_write(BERLIN, &at, Write::Delete)?;
        self.world.pass(A_WHILE)?;
        self.lines.mend();
        check(self.at_rest(&at)?.is_empty(), "a deleted document is back")
    }

    fn conflict(&mut self) -> Result<(), String> {
        let at = address(CHANGING, 0);
        self.lines.cut_off(BERLIN, u64::MAX);
        self.patch(MUNICH, &at, json!({ "left": "munich" }))?;
        self.patch(BERLIN, &at, json!({ "left": "berlin" }))?;
        self.lines.mend();
        let (end, mut versions) = (self.world.now() + A_WHILE, BTreeSet::new());
        while self.world.now() < end {
            versions.insert(self.world.shared_rows()?[0].get(&at).map(|row| row.head.version));
            self.world.pass(TICK)?;
        }
        // One version is Berlin's write. The other one has Munich's write and the settlement.
        check(versions.len() == 2, &format!("Berlin has made {} versions", versions.len()))
    }

    fn conflict_away_from_home(&mut self) -> Result<(), String> {
        let at = address(CHANGING, 0);
        self.patch(MUNICH, &at, json!({ "left": "first" }))?;
        self.at_rest(&at)?;
        self.lines.cut_off(BERLIN, u64::MAX);
        self.world.edges.write(at.clone(), Write::Patch(json!({ "left": "edge" })));
        self.patch(MUNICH, &at, json!({ "left": "core" }))?;
        self.world.pass(A_WHILE)?;
        check(self.open_conflicts(&at) == Some(1), "Munich has settled a conflict")?;
        self.lines.mend();
        self.at_rest(&at)?;
        check(self.open_conflicts(&at) == Some(0), "Berlin has not settled the conflict")
    }

    /// At the cluster in front.
    fn open_conflicts(&self, at: &Address) -> Option<u32> {
        let (_, mut shown) = self.world.shown_by_voters().pop()?;
        shown.remove(&at.to_string())?.map(|(_, conflicts)| conflicts)
    }

    /// Waits until all replicas show the same, and returns a document. It is empty if it does not exist.
    fn at_rest(&mut self, at: &Address) -> Result<String, String> {
        // Clusters can show the same by chance, before they have exchanged their changes.
        self.world.pass(A_WHILE)?;
        self.world.rest()?;
        Ok(self.view(at))
    }

    fn view(&self, at: &Address) -> String {
        let view = self.world.shown().pop().and_then(|(_, mut shown)| shown.remove(&at.to_string())?);
        view.map(|(view, _)| String::from_utf8_lossy(&view).into_owned()).unwrap_or_default()
    }

    fn check_count(&mut self, at: &Address, value: u64) -> Result<(), String> {
        let view = self.at_rest(at)?;
        let expected = json!({ "value": value }).to_string();
        check(view == expected, &format!("the counter shows {view}, not {value}"))
    }

    fn patch(&mut self, city: usize, at: &Address, patch: Value) -> Result<(), String> {
        self.must_write(city, at, Write::Patch(patch))
    }

    fn must_write(&mut self, city: usize, at: &Address, write: Write) -> Result<(), String> {
        self.write(city, at, write, false)?.map_err(|problem| problem.to_string())
    }

    /// Patches a document with `wait=clusters`.
    fn is_confirmed(&mut self, city: usize, at: &Address, patch: Value) -> Result<bool, String> {
        Ok(self.write(city, at, Write::Patch(patch), true)?.is_ok())
    }

    /// Brings a cluster to the front, and returns its answer to a write.
    fn write(&mut self, city: usize, at: &Address, write: Write, waits: bool) -> Result<Result<(), Problem>, String> {
        self.turn_to(city);
        let documents = [at.clone()];
        let answer = self.world.call(0, 2 * MAJORITY_TIMEOUT, |services| async move {
            if waits {
                services.links.check_majority(&documents).await?;
            }
            services.documents.write(documents[0].clone(), WriteRequest::new(write)).await?;
            if waits { services.links.await_majority(&documents).await } else { Ok(()) }
        });
        answer?.ok_or_else(|| format!("a write to {at} got no answer"))
    }
}

fn increment(by: u64) -> Write {
    Write::Operation(json!({ "inc": by }))
}

fn insert_letter() -> Write {
    Write::Operation(json!({ "splice": [{ "path": format!("/{TEXT}"), "at": 0, "insert": LETTER }] }))
}

/// Two of these are too long for one document.
fn load() -> String {
    "x".repeat(LOAD_BYTES)
}

fn check(is_right: bool, wrong: &str) -> Result<(), String> {
    is_right.then_some(()).ok_or_else(|| wrong.to_owned())
}
