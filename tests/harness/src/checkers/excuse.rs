//! The exceptions that the checks allow. No check is ever switched off: an [`Excuse`] covers one write or one object, and its
//! user gives the evidence. It is either a limit that the manual states, or a known bug. The fix of a bug deletes its variant.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use parking_lot::Mutex;

/// Why an [`Excuse`] exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    /// A page under `docs/`, and its words.
    Manual(&'static str, &'static str),
    /// What the product does wrong.
    Bug(&'static str),
}

macro_rules! excuses {
    ($($name:ident: $basis:expr,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Excuse {
            $($name,)*
        }

        impl Excuse {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            #[must_use]
            pub const fn basis(self) -> Basis {
                use Basis::*;
                match self {
                    $(Self::$name => $basis,)*
                }
            }
        }
    };
}

excuses! {
    LostWithCore: Manual("operate/recovery.md", "Writes that only the lost nodes had are gone."),
    StoreLostWithCore: Manual("operate/recovery.md", "If only the lost nodes knew of a store of attachments"),
    TornByRecovery: Manual("operate/recovery.md", "A recent transaction over several shards may survive in part."),
    TornByComparison: Manual("operate/multi-cluster.md", "Some backlogs arrive in pieces"),
    RepeatedAfterRecovery: Manual("operate/recovery.md", "Its idempotency key can be in the lost part"),
    DoubleIsListed: Manual("operate/multi-cluster.md", "and the second effect could not be cancelled"),
    CreatedBesideRestore: Manual("operate/multi-cluster.md", "a cluster has created a document while its home restored it"),
    NotMergedAcrossEpochs: Manual("operate/multi-cluster.md", "A late write cannot be rebased onto a new epoch."),
    OverwrittenByOtherHome: Manual("operate/multi-cluster.md", "Two homes have written a strict document"),
    UnseenByDeletedCollection: Manual("operate/multi-cluster.md", "The home had not seen this write when it deleted the collection."),
    DeletedWithCollection: Manual("reference/http.md", "delete a collection with its documents"),
    FileOfErasedJob: Manual("operate/remove-data.md", "| attached files | within seconds"),
    FadedAtRest: Manual("operate/remove-data.md", "A document fades at most once in that time"),
    WorkStaysOnDevice: Manual("develop/refused-work.md", "This work stays only on its device"),
    WorkOfDeletedCollection: Manual("develop/refused-work.md", "Only administrators see the entries of a deleted collection"),
    WorkOfErasedJob: Manual("operate/remove-data.md", "An erased key takes no write again"),
    WorkInDoubt: Manual("develop/refused-work.md", "work from before a restore or recovery can be neither applied nor retried"),
    ResolverRefusesWork: Manual("develop/refused-work.md", "If it refuses, fails or asks which whole document to keep"),
    PatchNeedsDocument: Manual("develop/refused-work.md", "A patch or a splice cannot be applied if the core has no content of its document."),
    PutCreatesWholeDocument: Manual("develop/refused-work.md", "A PUT that creates its document writes all its fields"),
    SpliceLostItsBase: Manual("develop/refused-work.md", "After a restore or a move, an edge has no base of the splices that it sends again."),
    BlindSaveNeedsChoice: Manual("develop/refused-work.md", "If the save has other values than the document, choose its fields."),
    ItemHasArrived: Manual("develop/refused-work.md", "They may have come with a later save of the same form"),
    WorkNamesHiddenFile: Manual("develop/attachments.md", "Otherwise the office cannot apply that work either."),
    WorkNamesUnsentFile: Manual("develop/attachments.md", "The office can apply your refused work only after that upload"),
    RetriedAfterLoss: Manual("develop/refused-work.md", "The core may have it, or get it back, so it could count twice."),
    UnnoticedDrill: Manual("operate/recovery.md", "An original that is not running cannot mark it"),
    NamedBeforeUpgrade: Manual("operate/upgrade.md", "Until all nodes are upgraded, the name of a removed file still opens it"),
    FileWasCopied: Manual("operate/remove-data.md", "A file that was copied to another document stays there"),
    FileErasedBeforeItsName: Manual("operate/remove-data.md", "also a new one whose name is not written yet"),
    FileOutlivedWindows: Manual("operate/attachment-store.md", "After it has lost its name, it stays until"),
}

impl std::str::FromStr for Excuse {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|excuse| format!("{excuse:?}") == name);
        found.copied().ok_or_else(|| format!("there is no excuse {name}: name one of {:?}", Self::ALL))
    }
}

/// Collects what the checks of one world find, also from tasks that cannot return an error. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Findings(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    withdrawn: BTreeSet<Excuse>,
    first_failure: Option<String>,
    /// The writes and objects that each excuse has covered.
    excused: BTreeMap<Excuse, BTreeSet<String>>,
}

impl Findings {
    /// A use of one of these excuses fails the world.
    #[must_use]
    pub fn without(withdrawn: BTreeSet<Excuse>) -> Self {
        Self(Arc::new(Mutex::new(State { withdrawn, ..State::default() })))
    }

    pub(crate) fn fail(&self, what: impl Display) {
        self.0.lock().first_failure.get_or_insert_with(|| what.to_string());
    }

    /// Accepts that a check does not hold for `subject`, which names one write or one object.
    pub(crate) fn excuse(&self, excuse: Excuse, subject: impl Display, evidence: impl Display) {
        let state = &mut *self.0.lock();
        if !state.excused.entry(excuse).or_default().insert(subject.to_string()) {
            return;
        }
        tracing::info!(?excuse, %subject, %evidence, "a finding is excused");
        if state.withdrawn.contains(&excuse) {
            state.first_failure.get_or_insert_with(|| format!("without the excuse {excuse:?}: {subject}: {evidence}"));
        }
    }

    /// The first failure since the last call.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.0.lock().first_failure.take().map_or(Ok(()), Err)
    }

    /// How many writes or objects each excuse has covered.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<Excuse, usize> {
        self.0.lock().excused.iter().map(|(excuse, subjects)| (*excuse, subjects.len())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_states_each_limit() {
        for excuse in Excuse::ALL {
            let Basis::Manual(page, words) = excuse.basis() else { continue };
            let text = std::fs::read_to_string(format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
            assert!(Vec::from_iter(text.split_whitespace()).join(" ").contains(words), "{excuse:?}: {page}");
        }
    }

    #[test]
    fn only_a_withdrawn_excuse_fails_its_world() {
        let findings = Findings::without([Excuse::FadedAtRest].into());
        (0..2).for_each(|_| findings.excuse(Excuse::LostWithCore, "write 1", "no node has it"));
        assert_eq!(findings.check(), Ok(()));
        assert_eq!(findings.counts(), [(Excuse::LostWithCore, 1)].into());
        findings.excuse(Excuse::FadedAtRest, "file 2", "it is pending");
        assert!(findings.check().unwrap_err().contains("FadedAtRest: file 2: it is pending"));
    }
}
