//! Restores a collection of a running cluster: compares its documents with those of an earlier moment, and writes the old
//! values of all that differ.
//!
//! No transaction may be undone in part. So the cluster commits none on the collection meanwhile, and every document that
//! differs goes back, even if a plain write has changed it since the comparison.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::pin::{Pin, pin};

use futures::stream::{self, FuturesUnordered, Peekable, Stream, StreamExt};
use serde::Serialize;
use serde_json::{Map, Value, json};
use skerry_api::bodies::{CollectionSpec, ReplicaState};
use skerry_api::cli::{Output, patiently, plain};
use skerry_api::client::{self, Client};
use skerry_model::document::{self, View};
use skerry_model::env::{Random as _, SystemRandom};
use skerry_model::index::IndexDefinition;
use skerry_model::policy::{Policy, World};
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Conditions, Consistency, ETag, Listed, Match, Moment};
use skerry_model::{CollectionName, DocumentKey, Nonce};

/// Documents that are written at once.
const IN_FLIGHT_MAX: usize = 64;
/// Documents of each kind that the output names.
const EXAMPLES: usize = 5;

#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Document(#[from] document::Error),
    #[error(
        "documents of policy {policy} cannot go back, because only its plugin knows how to write a value: read the old values \
         with skerry scan --as-of"
    )]
    NoWayBack { policy: Policy },
    #[error("collection {name} has policy {policy}, but it had {old}: restore it with --into a new collection")]
    OtherPolicy { name: CollectionName, policy: String, old: String },
    #[error(
        "{reason}. Collection {name} may be restored in part, and refuse transactions: run this command again, or keep \
         the documents as they are with skerry restore --collection {name} --abandon"
    )]
    Unfinished { name: CollectionName, reason: Box<Error> },
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
}

/// The documents of a collection at an earlier moment.
pub(super) struct Past<'a> {
    /// The cluster that shows them: the running one, or a copy from the archive.
    pub(super) client: &'a Client,
    /// `None` for the present moment of that cluster.
    pub(super) moment: Option<Moment>,
}

impl Past<'_> {
    async fn spec(&self, name: &CollectionName) -> Result<CollectionSpec, Error> {
        let found = match &self.moment {
            Some(moment) => self.client.collection_as_of(name, moment).await,
            None => self.client.collection(name).await,
        };
        Ok(found?.spec)
    }

    async fn schema(&self, name: &CollectionName) -> Result<Option<Map<String, Value>>, Error> {
        let found = match &self.moment {
            Some(moment) => self.client.schema_as_of(name, moment).await,
            None => self.client.schema(name).await,
        };
        match found {
            // An older server has no schemas.
            Err(error) if has_kind(&error, ProblemKind::RouteNotFound) => Ok(None),
            found => Ok(found?),
        }
    }

    /// A cluster of an older release has none.
    async fn indexes(&self, name: &CollectionName) -> Result<Vec<IndexDefinition>, Error> {
        let found = match &self.moment {
            Some(moment) => self.client.indexes_as_of(name, moment).await,
            None => self.client.indexes(name).await,
        };
        match found {
            Err(error) if has_kind(&error, ProblemKind::RouteNotFound) => Ok(Vec::new()),
            found => {
                Ok(found?.indexes.into_iter().map(|it| IndexDefinition { name: it.name, fields: it.fields }).collect())
            }
        }
    }

    fn documents(&self, name: &CollectionName) -> impl Stream<Item = Result<Listed, client::Error>> + use<> {
        let consistency = self.moment.clone().map_or(Consistency::Linearizable, Consistency::AsOf);
        self.client.scan_all(name, "", consistency)
    }
}

/// What to restore, and where.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    pub(super) name: CollectionName,
    /// Another collection that gets the documents. Those that it has already stay as they are.
    pub(super) into: Option<CollectionName>,
    pub(super) is_preview: bool,
}

/// A document that is not as it was.
enum Difference {
    /// It has another value.
    Changed { old: Listed, new: Listed },
    /// It was deleted since then.
    Missing(Listed),
    /// It did not exist then.
    Added(Listed),
}

impl Difference {
    fn key(&self) -> &DocumentKey {
        let (Self::Changed { old: listed, .. } | Self::Missing(listed) | Self::Added(listed)) = self;
        &listed.key
    }
}

/// What became of a [`Difference`].
enum Undone {
    AsCompared,
    /// Somebody had written the document since the comparison.
    Overwritten,
    /// Somebody had created the document in the other collection since the comparison.
    LeftAlone,
}

/// The documents that a restore changes, or would change.
#[derive(Debug, Default, Serialize)]
struct Report {
    /// Documents that get their old value.
    changed: Documents,
    /// Documents that return.
    returned: Documents,
    /// Documents that are deleted.
    deleted: Documents,
    /// Those of the documents above that somebody wrote to during the restore. That write is undone too.
    overwritten: Documents,
    /// Documents that the other collection has already.
    left_alone: Documents,
}

#[derive(Debug, Default, Serialize)]
struct Documents {
    count: u64,
    examples: Vec<DocumentKey>,
}

impl Documents {
    fn add(&mut self, key: DocumentKey) {
        self.count += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(key);
        }
    }
}

/// Restores a collection of the cluster behind `client`. Creates it with its old settings if it does not exist.
pub(super) async fn restore(client: &Client, wanted: &Wanted, past: Past<'_>, output: Output) -> Result<(), Error> {
    let Wanted { name, into, is_preview } = wanted;
    let old_spec = past.spec(name).await?;
    let target = into.as_ref().unwrap_or(name);
    let known = client.collection(target).await;
    let is_missing = known.as_ref().is_err_and(|error| has_kind(error, ProblemKind::CollectionNotFound));
    let spec = if is_missing { old_spec.clone() } else { known?.spec };
    let (policy, has_template) = (spec.policy, spec.template.is_some());
    check_policy(client, target, &policy, &old_spec.policy).await?;
    let mut old = pin!(past.documents(name).peekable());
    // Fails here if the moment is too old.
    if let Some(Err(_)) = old.as_mut().peek().await {
        old.next().await.transpose()?;
    }
    if !spec.local {
        warn_of_absent_clusters(client, output).await;
    }
    if is_missing && !is_preview {
        // A cluster has only one inbox.
        let inbox = old_spec.inbox.clone().filter(|_| into.is_none());
        client.put_collection(target, &CollectionSpec { inbox, ..old_spec }).await?;
        for index in past.indexes(name).await? {
            client.create_index(target, &index).await?;
        }
    }
    let unfinished = |reason| Error::Unfinished { name: name.clone(), reason: Box::new(reason) };
    // A restore into another collection undoes nothing, so it needs no fence.
    let fence = (into.is_none() && !is_preview).then(|| Nonce::from_bytes(SystemRandom.id()));
    if let Some(id) = fence {
        patiently("waiting for transactions", client.begin_restore(name, id)).await?;
    }
    let new = match is_missing && *is_preview {
        true => stream::empty().left_stream(),
        false => client.scan_all(target, "", Consistency::AsOf(Moment("now".to_owned()))).right_stream(),
    };
    let (new, doing) = (pin!(new.peekable()), if *is_preview { "comparing" } else { "restoring" });
    let writer = Writer { client, target, policy, has_template, only_missing: into.is_some(), is_preview: *is_preview };
    let report = patiently(doing, writer.compare(old, new)).await;
    let report = report.map_err(|error| if fence.is_some() { unfinished(error) } else { error })?;
    if fence.is_some() {
        client.end_restore(name, fence).await.map_err(|error| unfinished(error.into()))?;
    }
    // The schema comes last, because old documents may break it.
    if is_missing
        && !is_preview
        && let Some(schema) = past.schema(name).await?
    {
        client.set_schema(target, &schema).await?;
    }
    // Versions do not name their transactions, so the cluster cannot tell which other collections belong to this one.
    let undoes = into.is_none() && report.changed.count + report.returned.count + report.deleted.count > 0;
    if undoes && client.collections().await.is_ok_and(|all| all.collections.len() > 1) {
        output.warn(&format!(
            "only {name} goes back: if transactions have written it together with other collections, restore those to the \
             same moment"
        ));
    }
    Ok(output.show(&report, |report| text(report, wanted))?)
}

/// A restore writes differences. Two clusters that do not see each other would both write them.
async fn warn_of_absent_clusters(client: &Client, output: Output) {
    for replica in client.replicas().await.into_iter().flat_map(|all| all.replicas) {
        if replica.link.is_some() && replica.state != ReplicaState::Current {
            output.warn(&format!(
                "the link with {} is {}, so this restore arrives there later: restore in one cluster only, or counters and \
                 lists change twice",
                replica.name, replica.state
            ));
        }
    }
}

/// Checks that documents of a collection can get their old values.
async fn check_policy(client: &Client, name: &CollectionName, policy: &Policy, old: &Policy) -> Result<(), Error> {
    let is_json = match policy {
        Policy::Counter | Policy::Set => false,
        Policy::Plugin { name, .. } if client.plugin(name).await?.world == World::MergePolicy => {
            return Err(Error::NoWayBack { policy: policy.clone() });
        }
        Policy::Plugin { .. } | Policy::Strict | Policy::Lww | Policy::Json => true,
    };
    if is_json || policy == old {
        return Ok(());
    }
    Err(Error::OtherPolicy { name: name.clone(), policy: policy.to_string(), old: old.to_string() })
}

/// Writes old values to the documents of a collection.
struct Writer<'a> {
    client: &'a Client,
    target: &'a CollectionName,
    policy: Policy,
    has_template: bool,
    /// Whether documents that exist stay as they are.
    only_missing: bool,
    is_preview: bool,
}

type Sorted<'a, S> = Pin<&'a mut Peekable<S>>;

impl Writer<'_> {
    /// Goes through both lists, which are in the order of the keys.
    async fn compare(
        &self,
        mut old: Sorted<'_, impl Stream<Item = Result<Listed, client::Error>>>,
        mut new: Sorted<'_, impl Stream<Item = Result<Listed, client::Error>>>,
    ) -> Result<Report, Error> {
        let mut report = Report::default();
        let mut in_flight = FuturesUnordered::new();
        loop {
            let order = match (old.as_mut().peek().await, new.as_mut().peek().await) {
                (None, None) => break,
                (Some(Ok(one)), Some(Ok(other))) => one.key.cmp(&other.key),
                (_, None) | (Some(Err(_)), _) => Ordering::Less,
                (None, _) | (_, Some(Err(_))) => Ordering::Greater,
            };
            let before = if order.is_le() { old.next().await.transpose()? } else { None };
            let now = if order.is_ge() { new.next().await.transpose()? } else { None };
            let difference = match (before, now) {
                (Some(old), Some(new)) if old.etag == new.etag || old.view == new.view => continue,
                (Some(old), Some(_)) if self.only_missing => {
                    report.left_alone.add(old.key);
                    continue;
                }
                (None, Some(_)) if self.only_missing => continue,
                (Some(old), Some(new)) => Difference::Changed { old, new },
                (Some(old), None) => Difference::Missing(old),
                (None, Some(new)) => Difference::Added(new),
                (None, None) => continue,
            };
            if self.is_preview {
                report.take(difference);
                continue;
            }
            if in_flight.len() >= IN_FLIGHT_MAX {
                report.note(in_flight.next().await.expect("a request is in flight"))?;
            }
            in_flight.push(async {
                let done = self.undo(&difference).await;
                (difference, done)
            });
        }
        while let Some(done) = in_flight.next().await {
            report.note(done)?;
        }
        Ok(report)
    }

    /// Gives a document its old value.
    async fn undo(&self, difference: &Difference) -> Result<Undone, Error> {
        let (old, new) = match difference {
            Difference::Changed { old, new } => (Some(old), Some(new)),
            Difference::Missing(old) => (Some(old), None),
            Difference::Added(new) => (None, Some(new)),
        };
        let at = Address { collection: self.target.clone(), key: difference.key().clone() };
        let missing = || Conditions { if_match: None, if_none_match: Some(Match::Any) };
        let conditions = new.map_or_else(missing, |new| unchanged(new.etag.clone()));
        let old = old.map(|old| &old.view);
        match self.write(&at, old, new.map(|new| &new.view), conditions).await {
            Err(Error::Client(error)) if has_kind(&error, ProblemKind::PreconditionFailed) => {}
            written => return written.map(|()| Undone::AsCompared),
        }
        if self.only_missing {
            return Ok(Undone::LeftAlone);
        }
        let new = match self.client.get(&at, Consistency::Linearizable).await {
            Err(error) if has_kind(&error, ProblemKind::DocumentNotFound) => None,
            read => Some(read?.view),
        };
        if old != new.as_ref() {
            // Without a condition, which a busy document could fail for ever.
            self.write(&at, old, new.as_ref(), Conditions::default()).await?;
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

fn has_kind(error: &client::Error, kind: ProblemKind) -> bool {
    error.problem().is_some_and(|problem| problem.kind == kind)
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

impl Report {
    fn take(&mut self, difference: Difference) {
        match difference {
            Difference::Changed { old, .. } => self.changed.add(old.key),
            Difference::Missing(old) => self.returned.add(old.key),
            Difference::Added(new) => self.deleted.add(new.key),
        }
    }

    fn note(&mut self, (difference, done): (Difference, Result<Undone, Error>)) -> Result<(), Error> {
        match done? {
            Undone::AsCompared => self.take(difference),
            Undone::Overwritten => {
                self.overwritten.add(difference.key().clone());
                self.take(difference);
            }
            Undone::LeftAlone => self.left_alone.add(difference.key().clone()),
        }
        Ok(())
    }
}

fn text(report: &Report, Wanted { name, into, is_preview }: &Wanted) -> String {
    let Report { changed, returned, deleted, overwritten, left_alone } = report;
    let would = if *is_preview { "would be " } else { "" };
    let parts = [
        (changed, format!("{would}changed back")),
        (returned, format!("{would}restored")),
        (deleted, format!("{would}deleted")),
        (overwritten, "of these, written meanwhile".to_owned()),
        (left_alone, format!("have another value in {}, and were left alone", into.as_ref().unwrap_or(name))),
    ];
    let lines: Vec<String> = parts.into_iter().filter(|(documents, _)| documents.count > 0).map(line).collect();
    match (lines.is_empty(), into) {
        (false, _) => lines.join("\n"),
        (true, Some(into)) => format!("{into} has all documents that {name} had"),
        (true, None) => format!("{name} is as it was"),
    }
}

fn line((documents, done): (&Documents, String)) -> String {
    let examples = documents.examples.iter().map(|key| plain(key.as_str())).collect::<Vec<_>>().join(", ");
    let more = if documents.count > documents.examples.len() as u64 { ", …" } else { "" };
    format!("{done}: {} ({examples}{more})", documents.count)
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
