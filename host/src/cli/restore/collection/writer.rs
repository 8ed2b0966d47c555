//! Writes old values to the documents of a collection.

use std::collections::BTreeSet;

use futures::stream::{FuturesUnordered, StreamExt as _};
use serde_json::{Map, Value, json};
use skerry_api::cli::Output;
use skerry_api::cli::attachments::copy_files;
use skerry_api::client::Client;
use skerry_model::CollectionName;
use skerry_model::document::View;
use skerry_model::policy::Policy;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, Consistency, ETag, Match};

use super::differences::{Difference, Differences};
use super::erased::Erased;
use super::past::Past;
use super::report::{Report, Undone};
use super::{Error, has_kind};

/// Documents that are written at once.
const IN_FLIGHT_MAX: usize = 64;

pub(super) struct Writer<'a> {
    pub(super) client: &'a Client,
    pub(super) output: Output,
    pub(super) target: &'a CollectionName,
    /// The old documents, and the name of their collection.
    pub(super) source: (&'a Past<'a>, &'a CollectionName),
    pub(super) policy: Policy,
    pub(super) has_template: bool,
    /// Whether documents that exist stay as they are.
    pub(super) only_missing: bool,
    pub(super) erased: &'a Erased,
    pub(super) is_preview: bool,
}

impl Writer<'_> {
    pub(super) async fn undo_all(&self, mut differences: Differences) -> Result<Report, Error> {
        let (mut report, mut in_flight) = (Report::default(), FuturesUnordered::new());
        while let Some(difference) = differences.next().await? {
            match difference {
                Difference::Added(_) if self.only_missing => {}
                _ if self.erased.covers(&difference) => report.note(difference, Undone::Erased),
                Difference::Changed { .. } if self.only_missing => report.note(difference, Undone::LeftAlone),
                _ if self.is_preview => report.note(difference, Undone::AsCompared),
                _ => in_flight.push(async {
                    let at = Address { collection: self.target.clone(), key: difference.key().clone() };
                    match self.undo(&at, &difference).await {
                        Ok(undone) => Ok((difference, undone)),
                        Err(Error::Client(error)) if error.problem().is_some_and(Problem::is_erased) => {
                            Ok((difference, Undone::Erased))
                        }
                        Err(reason) => Err(Error::Unwritten { at, reason: Box::new(reason) }),
                    }
                }),
            }
            if in_flight.len() >= IN_FLIGHT_MAX {
                let (difference, undone) = in_flight.next().await.expect("a request is in flight")?;
                report.note(difference, undone);
            }
        }
        while let Some((difference, undone)) = in_flight.next().await.transpose()? {
            report.note(difference, undone);
        }
        Ok(report)
    }

    /// Gives a document its old value.
    async fn undo(&self, at: &Address, difference: &Difference) -> Result<Undone, Error> {
        let (old, new) = match difference {
            Difference::Changed { old, new } => (Some(old), Some(new)),
            Difference::Missing(old) => (Some(old), None),
            Difference::Added(new) => (None, Some(new)),
        };
        let missing = || Conditions { if_match: None, if_none_match: Some(Match::Any) };
        let conditions = new.map_or_else(missing, |new| unchanged(new.etag.clone()));
        let old = match (old, &self.policy) {
            (Some(old), Policy::Plugin { .. }) => Some(self.source.0.without_notes(self.source.1, old).await?),
            _ => old.map(|old| old.view.clone()),
        };
        let old = old.as_ref();
        if let Some(old) = old {
            let (Past { client, moment }, from) =
                (self.source.0, Address { collection: self.source.1.clone(), ..at.clone() });
            Box::pin(copy_files(
                (self.client, at),
                old.bytes(),
                (client, &from, moment.as_ref().map(|moment| &*moment.0)),
                self.output,
            ))
            .await?;
        }
        match self.write(at, old, new.map(|new| &new.view), conditions).await {
            Err(Error::Client(error)) if has_kind(&error, ProblemKind::PreconditionFailed) => {}
            written => return written.map(|()| Undone::AsCompared),
        }
        if self.only_missing {
            return Ok(Undone::LeftAlone);
        }
        let new = match self.client.get(at, Consistency::Linearizable).await {
            Err(error) if has_kind(&error, ProblemKind::DocumentNotFound) => None,
            read => Some(read?.view),
        };
        if old != new.as_ref() {
            // Without a condition, which a busy document could fail for ever.
            self.write(at, old, new.as_ref(), Conditions::default()).await?;
        }
        Ok(Undone::Overwritten)
    }

    /// Takes a document from the value `new` back to `old`.
    async fn write(
        &self,
        at: &Address,
        old: Option<&View>,
        new: Option<&View>,
        mut conditions: Conditions,
    ) -> Result<(), Error> {
        let value = |view: Option<&View>| view.map(View::object).transpose();
        for step in steps(&self.policy, value(old)?, value(new)?) {
            match step {
                Step::Put(value) => {
                    let written = self.client.put(at, &value, &conditions).await?;
                    // A new document gets all fields of the template. A second write removes those that the old value lacks.
                    match written.stamp.as_ref().filter(|_| new.is_none() && self.has_template) {
                        Some(stamp) => self.client.put(at, &value, &unchanged(stamp.etag.clone())).await?,
                        None => written,
                    }
                }
                Step::Operate(operation) => self.client.operate(at, &operation, &conditions).await?,
                Step::Delete => self.client.delete(at, &conditions).await?,
            };
            // Only a set has several steps, and other writes between them do no harm.
            conditions = Conditions::default();
        }
        Ok(())
    }
}

fn unchanged(etag: ETag) -> Conditions {
    Conditions { if_match: Some(Match::Tags(vec![etag])), if_none_match: None }
}

/// A write to a document.
#[derive(Debug, PartialEq)]
enum Step {
    Put(Map<String, Value>),
    Operate(Value),
    Delete,
}

/// The writes that give a document its old value.
fn steps(policy: &Policy, old: Option<Map<String, Value>>, new: Option<Map<String, Value>>) -> Vec<Step> {
    let Some(old) = old else { return vec![Step::Delete] };
    match policy {
        Policy::Counter => {
            let count = |value: Option<&Map<String, Value>>| value.and_then(|value| value.get("value")?.as_i64());
            let by = count(Some(&old)).unwrap_or_default() - count(new.as_ref()).unwrap_or_default();
            vec![Step::Operate(json!({ "inc": by }))]
        }
        Policy::Set => {
            // As text, since JSON values have no order.
            let items = |value: Option<&Map<String, Value>>| -> BTreeSet<String> {
                let items = value.and_then(|value| value.get("items")?.as_array());
                items.into_iter().flatten().map(ToString::to_string).collect()
            };
            let (old, new) = (items(Some(&old)), items(new.as_ref()));
            let operate = |what: &str, item: &String| {
                let item: Value = serde_json::from_str(item).expect("it was written by serde_json");
                Step::Operate(json!({ what: item }))
            };
            let steps = old.difference(&new).map(|item| operate("add", item));
            let steps: Vec<_> = steps.chain(new.difference(&old).map(|item| operate("remove", item))).collect();
            // An empty set exists once somebody has removed something from it.
            if steps.is_empty() { vec![Step::Operate(json!({ "remove": null }))] } else { steps }
        }
        Policy::Strict | Policy::Lww | Policy::Json | Policy::Plugin { .. } => vec![Step::Put(old)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(policy: &Policy, old: Value, new: Value, expected: &[Step]) {
        let object = |value: Value| if let Value::Object(object) = value { Some(object) } else { None };
        assert_eq!(steps(policy, object(old), object(new)), expected);
    }

    #[test]
    fn values_go_back_by_the_writes_of_their_policy() {
        let operate = |operation| Step::Operate(operation);
        check(
            &Policy::Lww,
            json!({"a": 1}),
            json!({"b": 1}),
            &[Step::Put(Map::from_iter([("a".to_owned(), 1.into())]))],
        );
        check(&Policy::Counter, Value::Null, json!({"value": 7}), &[Step::Delete]);
        check(&Policy::Counter, json!({"value": 3}), json!({"value": 7}), &[operate(json!({"inc": -4}))]);
        check(&Policy::Counter, json!({"value": 3}), Value::Null, &[operate(json!({"inc": 3}))]);
        let both = [operate(json!({"add": "a"})), operate(json!({"remove": {"b": 1}}))];
        check(&Policy::Set, json!({"items": ["a", 1]}), json!({"items": [1, {"b": 1}]}), &both);
        check(&Policy::Set, json!({"items": []}), Value::Null, &[operate(json!({"remove": null}))]);
    }
}
