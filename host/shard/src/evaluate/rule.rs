//! Asks the write rule of a collection. Changes of linked clusters, repairs and reviews have no writer here, and are not judged.

use skerry_channel::authority::RuleUse;
use skerry_model::DocumentKey;
use skerry_model::compat::reason::RULE_FAILED;
use skerry_model::document::View;
use skerry_model::engine::Delta;
use skerry_model::engine::json::Transition;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::rule::RuleCheck;

use super::rights::WriteRights;
use super::{WorkingDocument, chooser, not_now};
use crate::shard::mistake::SharedMistake;

const MISTAKES: [SharedMistake; 3] =
    [SharedMistake::RuleBaseOnly, SharedMistake::RuleMergedOnly, SharedMistake::RulePerRun];

impl WriteRights<'_> {
    pub(super) fn has_rule(self) -> bool {
        self.rule_digest().is_some()
    }

    fn rule_digest(self) -> Option<skerry_model::PluginDigest> {
        self.context.catalog.rule_digest(self.collection.id).filter(|_| self.checks.rule != RuleUse::Skip)
    }

    /// Judges a write whose writer saw `before`.
    pub(super) fn judge(self, key: &DocumentKey, before: Option<&View>, after: Option<&View>) -> Result<(), Problem> {
        self.ask(key, |rule| rule.check(before, after))
    }

    /// Judges only the step from the present view to the result of a merge.
    pub(super) fn judge_result(self, working: &WorkingDocument, merged: Option<&View>) -> Result<(), Problem> {
        self.ask(working.key(), |rule| rule.check_merge(working.view.as_ref(), merged))
    }

    /// Judges changes to past versions, which `working` has merged.
    pub(super) fn judge_merged(
        self,
        working: &WorkingDocument,
        deltas: &[Delta],
        merged: Option<&View>,
    ) -> Result<(), Problem> {
        self.ask(working.key(), |rule| {
            let (policy, document) = (&self.collection.policy, working.document().and_then(|merge| merge.json()));
            let document = document.expect("the state engine has no rules");
            let resolver = self.context.resolver(policy)?;
            let chooser = chooser(policy, resolver.as_ref()).for_key(rule.key);
            if let Some(mistake) = MISTAKES.into_iter().find(|mistake| mistake.is_made()) {
                let mut changes = Vec::new();
                document.for_each_transition(deltas, chooser, &mut |change| {
                    changes.push(change);
                    Ok::<_, Problem>(())
                })?;
                return judge_wrongly(rule, mistake, &changes, (working.view.as_ref(), merged));
            }
            rule.check_merged(document, deltas, chooser, (working.view.as_ref(), merged))
        })
    }

    fn ask(self, key: &DocumentKey, ask: impl FnOnce(&RuleCheck<'_>) -> Result<(), Problem>) -> Result<(), Problem> {
        let Some(digest) = self.rule_digest() else { return Ok(()) };
        let RuleUse::Judge(signature) = self.checks.rule else {
            return Err(not_now(
                "the node that took this write does not know of write rules yet: try again".to_owned(),
            ));
        };
        let plugin = self.context.resolvers.resolver(digest).map_err(not_now)?;
        let missing = || Problem::new(ProblemKind::Refused, format!("{RULE_FAILED}: version {digest} exports no rule"));
        ask(&RuleCheck {
            rule: plugin.rule().ok_or_else(missing)?,
            key: key.as_str(),
            writer: signature.name(),
            roles: signature.roles(),
            template: self.collection.template.as_ref(),
        })
    }
}

fn judge_wrongly(
    rule: &RuleCheck<'_>,
    mistake: SharedMistake,
    changes: &[Transition],
    (present, merged): (Option<&View>, Option<&View>),
) -> Result<(), Problem> {
    let check = |(first, last): (&Transition, &Transition)| rule.check(first.before.as_ref(), last.after.as_ref());
    match mistake {
        SharedMistake::RuleBaseOnly => return changes.iter().zip(changes).try_for_each(check),
        SharedMistake::RulePerRun => changes.first().zip(changes.last()).map_or(Ok(()), check)?,
        _ => {}
    }
    rule.check_merge(present, merged)
}
