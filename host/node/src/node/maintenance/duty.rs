//! The maintenance jobs of a node, and the conditions under which each may run.

use crate::shard::log_effect::Admission;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    /// Deletes old versions, the changes of ended epochs, and the documents of deleted collections.
    DeleteVersions,
    /// Deletes the entries of the change feed that are older than the rejoin window.
    DeleteFeed,
    /// Deletes the decisions of settled transactions, and old responses under idempotency keys.
    DeleteResponses,
    /// Drops the history of documents that were deleted in a shared collection.
    PurgeDeleted,
    Expire,
    /// Begins new epochs for documents whose history has old removed values.
    Fade,
    /// Finishes the erasures that a link or a restore has brought, or whose request was interrupted.
    FinishErasures,
    /// Repeats the erasures that the archive or a deleted collection has, but a collection lacks.
    RepeatErasures,
    /// Rewrites this node's database files without the traces of erased content.
    Scrub,
    DeleteErasedFiles,
    DeleteUnusedFiles,
    /// Copies the attachments whose names writers have copied to other documents.
    CopyRequestedFiles,
    /// Logs the time for the retention clock.
    KeepTime,
    /// Copies new attachments into the archive.
    ArchiveFiles,
    /// Fills a new store of attachments from its sources.
    MoveFiles,
    /// Brings erasures to the store of attachments, the archive, and all former ones.
    EraseInStores,
    /// Tells other timelines with the same stores that this one runs.
    AnswerCalls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DutyTraits {
    /// For operators: in metrics, logs and the status. It never changes.
    pub(super) name: &'static str,
    pub(super) clock: Clock,
    pub(super) on_low_disk: Admission,
    pub(super) after_restore: AfterRestore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Clock {
    /// The job deletes by the time, so it waits while this node's clock differs from those of its peers.
    MustAgree,
    Unused,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterRestore {
    Runs,
    /// The job waits until the linked clusters have returned the writes that the restore has lost.
    WaitsForLinks,
}

impl Duty {
    pub(super) const fn traits(self) -> DutyTraits {
        use Admission::{Allow, Refuse};
        use AfterRestore::{Runs, WaitsForLinks};
        use Clock::{MustAgree, Unused};
        let (name, clock, on_low_disk, after_restore) = match self {
            Self::DeleteVersions => ("delete-versions", MustAgree, Allow, Runs),
            Self::DeleteFeed => ("delete-feed", MustAgree, Allow, Runs),
            Self::DeleteResponses => ("delete-responses", MustAgree, Allow, Runs),
            Self::PurgeDeleted => ("purge-deleted", MustAgree, Refuse, WaitsForLinks),
            // A restore pauses each expiry until an operator sets it again.
            Self::Expire => ("expire", MustAgree, Refuse, Runs),
            // After a restore, it skips only the shared collections.
            Self::Fade => ("fade", MustAgree, Refuse, Runs),
            Self::FinishErasures => ("finish-erasures", Unused, Allow, Runs),
            Self::RepeatErasures => ("repeat-erasures", Unused, Refuse, Runs),
            Self::Scrub => ("scrub", Unused, Allow, Runs),
            Self::DeleteErasedFiles => ("delete-erased-files", Unused, Allow, Runs),
            Self::CopyRequestedFiles => ("copy-requested-files", MustAgree, Refuse, Runs),
            Self::KeepTime => ("keep-time", MustAgree, Allow, Runs),
            Self::ArchiveFiles => ("archive-files", Unused, Allow, Runs),
            Self::MoveFiles => ("move-files", Unused, Allow, Runs),
            Self::EraseInStores => ("erase-in-stores", Unused, Allow, Runs),
            Self::AnswerCalls => ("answer-calls", Unused, Allow, Runs),
            Self::DeleteUnusedFiles => ("delete-unused-files", MustAgree, Allow, Runs),
        };
        DutyTraits { name, clock, on_low_disk, after_restore }
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        self.traits().name
    }
}
