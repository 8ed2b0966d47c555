//! Switches that each leave out one rule of transactions, links or queries. Tests use them to show that the simulation
//! finds the mistake (`tests/simulation`). A switch holds for one thread, because a simulated cluster runs on one.
//!
//! Only builds with debug assertions have the switches. Unlike a Cargo feature, this cannot reach a release binary through
//! another package of the same build.

use std::cell::Cell;

#[doc(hidden)]
pub use skerry_channel::mistake::SharedMistake;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mistake {
    /// Only the leader looks for intents, `apply` does not.
    IntentsUnchecked,
    /// The coordinator commits after the deadline too.
    NoDeadline,
    /// Documents that are only read get no intent.
    ReadsUnprotected,
    /// Some transactions visit their shards from the highest to the lowest.
    Unordered,
    /// The first shard of an edge's transactions commits without the others.
    PartsCommitAlone,
    /// The cores of all linked clusters write under one name.
    OneCoreName,
    /// A restored core keeps the name under which it writes.
    CoreNameKept,
    /// A link continues at its cursor after a restore, without a comparison.
    CursorsKept,
    /// A restored cluster serves edges before it has caught up with the others.
    EdgesFirst,
    /// Only the watermarks say which changes of an edge a restored cluster has.
    WatermarksAlone,
    /// An edge moves before its new cluster has caught up with the old one.
    MovesAtOnce,
    /// A cluster passes on only the changes that it has accepted itself.
    OwnChangesOnly,
    /// Shared documents lose their tombstones, as local ones do.
    DeletesForgotten,
    /// A restored cluster takes strict writes before it has caught up with the others.
    StrictFirst,
    /// An edge is told what a document contains while changes to it are held.
    HeldLookedUp,
    /// A cluster counts for a majority although it holds the document.
    HeldCounted,
    /// Only the clusters that are in contact count in the total of a majority.
    MajorityOfReachable,
    /// Every cluster writes decided conflicts back, not only the home.
    AllSettle,
    /// A linked cluster merges the documents of a transaction one by one.
    TransactionsTorn,
    /// Idempotency keys stay in their cluster.
    KeysStay,
    /// A newer epoch replaces a shared document, with its late changes.
    LateWritesDropped,
    /// A cluster on an older copy of its folders goes on under the same name, and nobody checks cursors or digests.
    RevertsUnnoticed,
    /// A change counts although its edge has written it again in another cluster.
    RepeatsKept,
    /// Only the claimant knows of its claims.
    ClaimsStay,
    /// Writes that cannot be merged are not listed.
    NothingStranded,
    /// Versions that come from intents do not update indexes.
    IntentsUnindexed,
    /// A query trusts its index, although documents have changed since the query's moment.
    ChangesUnmerged,
    /// Live queries do not hear of deletes.
    DeletesUnreported,
}

thread_local! {
    static MADE: Cell<Option<Mistake>> = const { Cell::new(None) };

}

impl Mistake {
    /// Makes this mistake on this thread from now on, or no mistake. Has no effect in a release build.
    pub fn make_on_this_thread(mistake: Option<Self>) {
        MADE.set(mistake);
    }

    #[inline]
    pub fn is_made(self) -> bool {
        cfg!(debug_assertions) && MADE.get() == Some(self)
    }
}
