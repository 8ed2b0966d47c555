//! Asks the write rule of a collection before a local write is stored, so that the writer hears its sentence at once. The core
//! asks again, and only its verdict counts. So a rule that cannot run here lets the write pass.

use std::sync::Arc;

use skerry_channel::authority::Signature;
use skerry_channel::envelope::Rules;
use skerry_channel::message::Collection;
use skerry_model::document::View;
use skerry_model::policy::Resolver;
use skerry_model::problem::ProblemKind;
use skerry_model::rule::RuleCheck;
use skerry_model::{CatalogVersion, DocumentKey};

use super::{Answer, Replica};
use crate::keys::catalog::RULES;

impl Replica {
    /// Stores the rules that have come with this version of the catalog, unless the edge has a newer one.
    #[doc(hidden)]
    pub fn take_rules(&mut self, catalog: CatalogVersion, rules: Option<Rules>) {
        if catalog < self.known.catalog || self.known.rules.as_deref() == rules.as_ref() {
            return;
        }
        match &rules {
            Some(rules) => self.table.put(RULES.key(()), RULES.encode(rules)),
            None => self.table.delete(RULES.key(())),
        }
        Arc::make_mut(&mut self.known).rules = rules.map(Arc::new);
        self.delete_unused_components();
    }

    pub(super) fn judge(
        &self,
        (collection, key): (&Collection, &DocumentKey),
        before: Option<&View>,
        after: Option<&View>,
    ) -> Answer<()> {
        self.write_rule(collection).and_then(|rule| rule.verdict(key, before, after)).unwrap_or(Ok(()))
    }

    /// `None` if the collection has no rule.
    pub(super) fn write_rule(&self, collection: &Collection) -> Option<KnownRule> {
        let (rules, rule) = self.known.rules.as_ref().zip(self.known.rule(&collection.name))?;
        let component = || self.stored_component(&rule.digest).ok().flatten();
        let plugin = self.resolvers.under(&rule.profile).resolver(rule.digest, &component).ok();
        Some(KnownRule { rules: Arc::clone(rules), plugin, template: collection.template.clone() })
    }
}

pub(super) struct KnownRule {
    rules: Arc<Rules>,
    plugin: Option<Arc<dyn Resolver>>,
    template: Option<View>,
}

impl KnownRule {
    /// `None` if the rule cannot run here.
    pub(super) fn verdict(&self, key: &DocumentKey, before: Option<&View>, after: Option<&View>) -> Option<Answer<()>> {
        let rule = self.plugin.as_ref()?.rule()?;
        let writer = self.rules.writer.as_str();
        let roles = Signature::decode(&self.rules.writer).map(|signature| signature.roles()).unwrap_or_default();
        match (RuleCheck { rule, key: key.as_str(), writer, roles, template: self.template.as_ref() })
            .check(before, after)
        {
            Err(problem) if problem.kind == ProblemKind::Unavailable => None,
            verdict => Some(verdict),
        }
    }
}
