//! Switches that each leave out one rule of the sync, of rights or of write rules, at the core or at an edge. Tests use them to
//! show that the simulation finds the mistake (`tests/simulation`). Only builds with debug assertions have them.

use std::cell::Cell;

/// The released `Mistake` of the core cannot grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SharedMistake {
    /// Edges get the newest version of each document, and not that of one cut.
    EdgesGetHeads,
    /// Refused work can be applied although its id is consumed.
    WorkCountsTwice,
    /// The feed does not name the documents that leave a selection.
    NoGone,
    /// The feed names each changed document that the selection does not cover.
    GoneForAll,
    /// A document is sent if its feed entry concerns the edge, whatever it contains by now.
    EntryDecides,
    /// Only the version at the cut must be covered, not the head.
    HeadUnchecked,
    /// The first entry of a document hides its later ones, although it was skipped.
    SeenTooEarly,
    /// A document that enters a selection comes without its earlier history.
    NeverEnters,
    /// The feed is read although the versions that tell who had a document are deleted.
    IgnoresHorizon,
    /// A comparison keeps an unchanged document that is no longer covered.
    SameVersionStays,
    /// A new selection continues at the old cursor.
    KeepsCursor,
    /// A manifest leaves out the documents that the new selection does not cover.
    ManifestByContent,
    /// Each pull may ask for a comparison, not only the first after a hello.
    AlwaysCompares,
    /// A document that leaves takes its unsent changes with it.
    GoneDropsUnsent,
    /// The core trusts that the writer's base was covered, and does not check its own document.
    RightByBase,
    /// Anybody may create a deleted document again.
    DeletedIsFree,
    /// The result of a write needs no right.
    ResultUnchecked,
    /// The rule sees each change, but not the merge.
    RuleBaseOnly,
    /// The rule sees only the merge.
    RuleMergedOnly,
    /// The rule sees only both ends of consecutive changes, and the merge.
    RulePerRun,
}

thread_local! {
    static MADE: Cell<Option<SharedMistake>> = const { Cell::new(None) };
}

impl SharedMistake {
    /// Makes this mistake on this thread from now on, or no mistake. A simulated cluster runs on one thread.
    pub fn make_on_this_thread(mistake: Option<Self>) {
        MADE.set(mistake);
    }

    #[inline]
    #[must_use]
    pub fn is_made(self) -> bool {
        cfg!(debug_assertions) && MADE.get() == Some(self)
    }
}
