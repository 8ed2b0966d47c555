//! Judges changes of the json engine by the document that their writer saw, after they have been merged with others.

use skerry_model::document::View;
use skerry_model::engine::json::{ChangeRun, change_runs};
use skerry_model::engine::{Delta, MergeDocument};
use skerry_model::policy::Chooser;
use skerry_model::problem::{Problem, ProblemKind};

use crate::Schema;
use crate::limits::RUNS_MAX;

/// Changes that may be concurrent with others in their document.
pub struct MergedWrite<'a> {
    /// The document with the changes.
    pub document: &'a dyn MergeDocument,
    /// The changes to judge.
    pub deltas: &'a [&'a Delta],
    /// The view before the merge.
    pub before: Option<&'a View>,
    /// The view after the merge.
    pub after: Option<&'a View>,
    /// Whether that view hides candidates of conflicts.
    pub has_conflicts: bool,
    /// The ways in which the writer may have seen conflicts: by the policy, or by a built-in order in its place.
    pub choosers: [Chooser<'a>; 2],
}

impl Schema {
    /// Accepts a merge unless one of its writers has added a violation. Only the end of consecutive changes counts, so a
    /// later change can mend an earlier one.
    ///
    /// # Errors
    /// Like [`Self::check_write`]. A problem of the kind `unavailable` if a plugin cannot run now.
    pub fn check_merged(&self, write: &MergedWrite<'_>) -> Result<(), Problem> {
        let of_result = self.check_write(write.before, write.after);
        // Past views are expensive, and most merges need none.
        if of_result.is_ok() && !write.has_conflicts {
            return Ok(());
        }
        let runs = change_runs(write.deltas)?;
        if runs.len() > RUNS_MAX {
            let detail = format!("the changes have more than {RUNS_MAX} concurrent parts to check against the schema");
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        let [policy, built_in] = write.choosers;
        runs.iter().try_for_each(|run| match self.check_run(write.document, run, policy) {
            Err(problem) if problem.kind == ProblemKind::Refused => {
                self.check_run(write.document, run, built_in).map_err(|_| problem)
            }
            checked => checked,
        })
    }

    fn check_run(&self, document: &dyn MergeDocument, run: &ChangeRun, chooser: Chooser<'_>) -> Result<(), Problem> {
        let after = document.view_at(&run.after, chooser)?.view;
        self.check_write_with(&|| Ok(document.view_at(&run.before, chooser)?.view), after.as_ref())
    }
}
