//! Write rules: plugins that say which writes to a collection are allowed.
//!
//! A write to the present version needs one call. Changes to a past version need two kinds:
//!
//! 1. **Each change**, as its writer saw it. Otherwise a backdated change would lose the merge unnoticed, and wait as a
//!    candidate.
//! 2. **The merge**: the present view and the merged one. Otherwise an edit of an order that was still open could reopen it.
//!
//! The caller computes all views itself. A hostile writer can choose an old base, but not its content.
//!
//! A rule sees one document and no clock, because an edge may lack other documents, and can lie about its time.
//!
//! # The path of a rule
//!
//! 1. `PluginService::set_rule` names the plugin in the catalog. Edges get the rules beside the catalog, and linked clusters in the shared
//!    one.
//! 2. An edge asks the rule before it stores a write (`replicas/edge/src/replica/rule.rs`). A rule that cannot run there lets the write pass.
//! 3. The node that takes a request signs it (`Principal::authority`). The signature travels to the leader and into the version, where a
//!    dry run reads it.
//! 4. The leader judges each change and then the merge (`host/shard/src/evaluate/rule.rs`), with the same [`RuleCheck`] as edges and
//!    simulations. A write without a signature gets 503. Changes of links, repairs and reviews are not judged.
//! 5. The hidden fields of a change are claims that a later merge trusts. So the rule also judges the documents that they lead to
//!    (`engine/json/transitions.rs`).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::compat::reason::{RULE_FAILED, without_reason};
use crate::document::View;
use crate::engine::Delta;
use crate::engine::json::{JsonDocument, Transition};
use crate::engine::rebase::without_template;
use crate::limits::RULE_INPUT_BYTES_MAX;
use crate::policy::{Chooser, PluginError};
use crate::problem::{Outcome, Problem, ProblemKind};

/// The role of each administrator.
pub const ADMIN_ROLE: &str = "admin";

/// What a component can be used for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Exports {
    /// Whether it has a resolver or a merge policy.
    pub policy: bool,
    /// Whether it has a write rule.
    pub rule: bool,
}

/// The argument of a rule, as in `plugins/wit/write-rule.wit`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JudgedWrite {
    pub key: String,
    pub before: Option<View>,
    pub after: Option<View>,
    pub writer: String,
    pub roles: Vec<String>,
    pub is_merge: bool,
}

/// It must be deterministic.
pub trait WriteRule: Send + Sync {
    /// # Errors
    /// [`PluginError::Refused`] with the rule's sentence, or why there is no verdict.
    fn check(&self, write: &JudgedWrite) -> Result<(), PluginError>;
}

/// A rule, for the writes of one writer to one document.
pub struct RuleCheck<'a> {
    pub rule: &'a dyn WriteRule,
    pub key: &'a str,
    pub writer: &'a str,
    pub roles: Vec<String>,
    /// Of the collection.
    pub template: Option<&'a View>,
}

impl RuleCheck<'_> {
    /// Checks a write whose writer saw `before`.
    ///
    /// # Errors
    /// A problem of the kind `refused`, also if the rule fails. One of the kind `unavailable` if it cannot run here now.
    pub fn check(&self, before: Option<&View>, after: Option<&View>) -> Result<(), Problem> {
        let verdict = self.ask(before, after, false);
        match (&verdict, before, after.zip(self.template)) {
            (Err(Problem { kind: ProblemKind::Refused, .. }), None, Some((created, template))) => {
                self.check_beside_template(created, template).or(verdict)
            }
            _ => verdict,
        }
    }

    /// The writer of a new document has not set the values of the template. So it is enough that the rule allows both the creation
    /// without these values, and the edit that turns the template into the document.
    fn check_beside_template(&self, created: &View, template: &View) -> Result<(), Problem> {
        let own = View::of(&without_template(&created.object()?, &template.object()?))?;
        self.ask(None, Some(&own), false)?;
        self.ask(Some(template), Some(created), false)
    }

    /// An answer between equal candidates changes nothing, but ends a question. A released rule may not expect equal documents, so only
    /// its refusal counts, and not its failure.
    fn check_bare_answer(&self, document: Option<&View>) -> Result<(), Problem> {
        if self.roles.iter().any(|role| role == ADMIN_ROLE) {
            return Ok(());
        }
        match self.call(document, document, false) {
            Err(PluginError::Plugin { .. }) => Ok(()),
            verdict => verdict.map_err(problem),
        }
    }

    /// Checks that a merge may turn the view `present` into `merged`.
    ///
    /// # Errors
    /// The errors of [`Self::check`].
    pub fn check_merge(&self, present: Option<&View>, merged: Option<&View>) -> Result<(), Problem> {
        self.ask(present, merged, true)
    }

    /// Checks changes that `document` has merged, and that have turned its view from `present` into `merged`.
    ///
    /// # Errors
    /// The errors of [`Self::check`].
    pub fn check_merged(
        &self,
        document: &JsonDocument,
        deltas: &[Delta],
        chooser: Chooser<'_>,
        (present, merged): (Option<&View>, Option<&View>),
    ) -> Result<(), Problem> {
        // The view to which the changes lead from the present one, as long as each builds on the last.
        let (mut reached, mut bytes) = (Some(present.cloned()), 0);
        document.for_each_transition(
            deltas,
            chooser,
            &mut |Transition { before, after, is_claimed, is_bare_answer }| {
                bytes += before.iter().chain(&after).map(|view| view.bytes().len()).sum::<usize>();
                if bytes > RULE_INPUT_BYTES_MAX {
                    let detail =
                        format!("the write rule would get more than {RULE_INPUT_BYTES_MAX} bytes: send fewer changes");
                    return Err(Problem::new(ProblemKind::TooLarge, detail));
                }
                // A merge that brings a document back also names the deletes of others, which it has overruled.
                if present.is_none() && merged.is_some() && after.is_none() && !is_claimed {
                    reached = None;
                    return Ok(());
                }
                self.check(before.as_ref(), after.as_ref())?;
                if is_bare_answer {
                    self.check_bare_answer(after.as_ref())?;
                }
                // The values of a second creation compete with those of the document, even if they lose now.
                if let (None, Some(created), Some(present)) = (&before, &after, present) {
                    let mut both = present.object()?;
                    both.extend(created.object()?);
                    self.check_merge(Some(present), Some(&View::of(&both)?))?;
                }
                if !is_claimed {
                    reached = reached.take().filter(|reached| *reached == before).map(|_| after);
                }
                Ok(())
            },
        )?;
        if reached.is_some_and(|reached| reached.as_ref() == merged) {
            Ok(())
        } else {
            self.check_merge(present, merged)
        }
    }

    fn ask(&self, before: Option<&View>, after: Option<&View>, is_merge: bool) -> Result<(), Problem> {
        if before == after { Ok(()) } else { self.call(before, after, is_merge).map_err(problem) }
    }

    fn call(&self, before: Option<&View>, after: Option<&View>, is_merge: bool) -> Result<(), PluginError> {
        self.rule.check(&JudgedWrite {
            key: self.key.to_owned(),
            before: before.cloned(),
            after: after.cloned(),
            writer: self.writer.to_owned(),
            roles: self.roles.clone(),
            is_merge,
        })
    }
}

fn problem(error: PluginError) -> Problem {
    match error {
        PluginError::Refused { reason } => Problem::new(ProblemKind::Refused, without_reason(reason)),
        PluginError::Plugin { reason, .. } => {
            Problem::new(ProblemKind::Refused, format!("{RULE_FAILED}: {}", without_reason(reason)))
        }
        PluginError::Host { .. } => Problem::unavailable(Outcome::NotProposed, error.to_string()),
    }
}
