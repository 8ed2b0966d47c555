//! The commands for open conflicts between concurrent writes: list, show and settle.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::pin::pin;

use clap::{Args, Subcommand};
use futures::{StreamExt, TryStreamExt, future};
use serde::Serialize;
use serde_json::Value;
use skerry_model::policy::{Choice, Policy};
use skerry_model::problem::ProblemKind;
use skerry_model::request::{
    Address, ConflictReport, Consistency, ETag, Listed, ReportedCandidate, ReportedConflict, SCAN_LIMIT_MAX,
};
use skerry_model::{CollectionName, DocumentKey, document};
use skerry_query::{Answer, Find};

use super::output::policy;
use super::{Error, Output, Table, complete, patiently, plain, utc, values};
use crate::bodies;
use crate::client::{self, Client};

/// Open conflicts between concurrent writes
#[derive(Debug, Clone, Subcommand)]
pub enum Conflicts {
    /// List the documents with open conflicts, and whether they wait for a person
    #[command(alias = "ls", after_help = "Example:\n  skerry conflicts list stock")]
    List {
        /// Name of the collection [default: all collections]
        #[arg(add = complete::collections())]
        collection: Option<CollectionName>,
    },
    /// Show the open conflicts of a document: who wrote which value, and the value that readers see
    #[command(after_help = "Example:\n  skerry conflicts show stock lantern")]
    Show {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// Key of the document
        #[arg(add = complete::keys())]
        key: DocumentKey,
    },
    /// Settle open conflicts of a document by hand. Without options, every conflict ends with the value that readers
    /// see now
    #[command(after_help = "Example:\n  skerry conflicts settle stock lantern --at /remaining --value 3")]
    Settle(Settle),
}

#[derive(Debug, Clone, Args)]
pub struct Settle {
    /// Name of the collection
    #[arg(add = complete::collections())]
    collection: CollectionName,
    /// Key of the document
    #[arg(add = complete::keys())]
    key: DocumentKey,
    /// Settle only the conflict at this field, such as /stock/left or stock.left; '' is the whole document
    #[arg(long, value_name = "POINTER", value_parser = values::pointer)]
    at: Option<String>,
    /// Choose the value of candidate N, by its number in `conflicts show`
    #[arg(long, requires = "at", conflicts_with_all = ["value", "remove"], value_name = "N")]
    candidate: Option<u32>,
    /// Set this value
    #[arg(long, requires = "at", conflicts_with = "remove", value_name = "JSON", value_parser = json)]
    value: Option<Value>,
    /// Remove the field or list item. With --at '', delete the document
    #[arg(long, requires = "at")]
    remove: bool,
    /// Change nothing, and say which conflicts would be settled
    #[arg(long)]
    dry_run: bool,
}

fn json(text: &str) -> Result<Value, String> {
    document::parse_value(text.as_bytes()).map_err(|error| match error {
        document::Error::Syntax(error) => {
            format!("not valid JSON at {}; a string needs quotes: '{}'", document::syntax(&error), Value::from(text))
        }
        error => error.to_string(),
    })
}

#[derive(Serialize)]
struct Line {
    collection: CollectionName,
    key: DocumentKey,
    conflicts: u32,
    etag: ETag,
    /// Whether the document waits for a person.
    waiting: bool,
}

impl Conflicts {
    /// Runs the command.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::List { collection: Some(collection) } => list(client, std::slice::from_ref(collection), output).await,
            Self::List { collection: None } => {
                let known = patiently("listing", client.collections()).await?.collections.into_iter();
                let known = known.filter(|collection| collection.spec.policy != Policy::Strict);
                list(client, &known.map(|collection| collection.name).collect::<Vec<_>>(), output).await
            }
            Self::Show { collection, key } => {
                let at = Address { collection: collection.clone(), key: key.clone() };
                let found = patiently("reading", client.conflict_report(&at, Consistency::Linearizable)).await?;
                Ok(output.show(&found, show)?)
            }
            Self::Settle(settle) => settle.run(client, output).await,
        }
    }
}

#[derive(Serialize)]
struct Settled {
    settled: Vec<String>,
    etag: Option<ETag>,
}

impl Settle {
    async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let at = Address { collection: self.collection.clone(), key: self.key.clone() };
        let found = patiently("reading", client.conflict_report(&at, Consistency::Linearizable)).await?;
        let wanted = |open: &&ReportedConflict| self.at.as_ref().is_none_or(|at| *at == open.path);
        let mut settle: BTreeMap<_, _> = found
            .conflicts
            .iter()
            .filter(wanted)
            .map(|open| (open.path.clone(), self.choice(open.shown.as_ref())))
            .collect();
        // If no conflict is open at this pointer, the node answers with the error.
        if settle.is_empty() {
            settle.extend(self.at.iter().map(|at| (at.clone(), self.choice(None))));
        }
        if settle.is_empty() {
            output.note(&format!("no conflict is open in {}/{}", self.collection, self.key));
            return Ok(());
        }
        let accepts_view = self.candidate.is_none() && self.value.is_none() && !self.remove;
        for question in
            found.conflicts.iter().filter(wanted).filter_map(|open| open.question.as_ref()).filter(|_| accepts_view)
        {
            output.note(&format!("this answers with what readers see now: {}", plain(question)));
        }
        if let Some(reason) = found.fallback.as_ref().filter(|_| accepts_view) {
            output
                .note(&format!("warning: this accepts the latest write; the plugin did not decide: {}", plain(reason)));
        }
        if self.dry_run {
            let open = Vec::from_iter(found.conflicts.iter().filter(wanted).map(|open| place(&open.path)));
            return Ok(output
                .would(&format!("settle {}", if open.is_empty() { "nothing".to_owned() } else { open.join(", ") }))?);
        }
        let settled = settle.keys().cloned().collect();
        let written = patiently("settling", client.settle(&at, &bodies::Settle { settle }, found.etag)).await?;
        let done = Settled { settled, etag: written.stamp.map(|stamp| stamp.etag) };
        let places: Vec<_> = done.settled.iter().map(|path| place(path)).collect();
        Ok(output.show(&done, |_| format!("settled {}", places.join(", ")))?)
    }

    /// The choice in the arguments, or else the value that readers see (`shown`).
    fn choice(&self, shown: Option<&Value>) -> Choice {
        match (self.candidate, &self.value, self.remove) {
            (Some(candidate), _, _) => Choice::Candidate(candidate),
            (None, Some(value), _) => Choice::Value(value.clone()),
            (None, None, true) => Choice::Remove,
            (None, None, false) => shown.map_or(Choice::Remove, |shown| Choice::Value(shown.clone())),
        }
    }
}

/// Prints a page at a time, because a collection can have any number of conflicts.
async fn list(client: &Client, collections: &[CollectionName], output: Output) -> Result<(), Error> {
    let mut table = Table::new(&["DOCUMENT", "CONFLICTS", "WAITING"]);
    let mut found = 0;
    let mut print = |lines: Vec<Line>| {
        for line in &lines {
            found += 1;
            if output.is_json() {
                output.show(line, |_| String::new())?;
            } else {
                let waiting = if line.waiting { "for a person" } else { "no, decided" };
                table.row([&format!("{}/{}", line.collection, line.key), &line.conflicts, &waiting]);
                if found % SCAN_LIMIT_MAX == 0 {
                    output.line(&table.drain())?;
                }
            }
        }
        Ok::<_, Error>(())
    };
    for collection in collections {
        let mut waiting = patiently("looking for open conflicts", waiting_keys(client, collection)).await?;
        let all = client.scan_all(collection, "", Consistency::Linearizable);
        let open = all.try_filter(|listed| future::ready(listed.conflicts > 0));
        let mut chunks = pin!(open.try_chunks(SCAN_LIMIT_MAX as usize));
        while let Some(chunk) = patiently("looking for open conflicts", chunks.next()).await {
            let line = |Listed { key, etag, conflicts, .. }| {
                let waiting = waiting.as_mut().is_none_or(|waiting| waiting.remove(&key));
                Line { collection: collection.clone(), key, conflicts, etag, waiting }
            };
            print(chunk.map_err(|error| error.1)?.into_iter().map(line).collect())?;
        }
        // A scan leaves out the deleted documents, which can have a question.
        for key in waiting.into_iter().flatten() {
            let at = Address { collection: collection.clone(), key };
            let report = match client.conflict_report(&at, Consistency::Linearizable).await {
                Err(error) if error.problem().is_some_and(|it| it.kind == ProblemKind::DocumentNotFound) => continue,
                report => report?,
            };
            let conflicts = u32::try_from(report.conflicts.len()).unwrap_or(u32::MAX);
            let line = Line { collection: at.collection, key: at.key, conflicts, etag: report.etag, waiting: true };
            print((conflicts > 0).then_some(line).into_iter().collect())?;
        }
    }
    if found == 0 {
        output.note("no document has an open conflict");
    } else if !output.is_json() && found % SCAN_LIMIT_MAX > 0 {
        output.line(&table.drain())?;
    }
    Ok(())
}

/// The documents that wait for a person: from the list of a core node, or by a query at an edge. `None` if the server is too old to
/// tell.
async fn waiting_keys(
    client: &Client,
    collection: &CollectionName,
) -> Result<Option<BTreeSet<DocumentKey>>, client::Error> {
    let is_unknown = |error: &client::Error| {
        error
            .problem()
            .is_some_and(|problem| !matches!(problem.kind, ProblemKind::Unavailable | ProblemKind::Overloaded))
    };
    let (mut keys, mut cursor) = (BTreeSet::new(), None);
    loop {
        let page = match client.waiting_documents(collection, cursor.as_deref()).await {
            Err(error) if cursor.is_none() && is_unknown(&error) => break,
            page => page?,
        };
        keys.extend(page.documents.into_iter().map(|document| document.key));
        cursor = page.cursor;
        if cursor.is_none() {
            return Ok(Some(keys));
        }
    }
    let mut find =
        Find::matching(serde_json::json!({ "$waiting": true })).fields(Vec::<String>::new()).limit(SCAN_LIMIT_MAX);
    loop {
        let page = match client.find(collection, &find, Consistency::Linearizable).await {
            Err(error) if is_unknown(&error) => return Ok(None),
            answer => answer?,
        };
        let Answer::Page(page) = page else { return Ok(None) };
        keys.extend(page.documents.into_iter().map(|found| found.key));
        let Some(cursor) = page.cursor else { return Ok(Some(keys)) };
        find = find.after(cursor);
    }
}

fn place(path: &str) -> &str {
    if path.is_empty() { "the whole document" } else { path }
}

fn show(conflicts: &ConflictReport) -> String {
    let mut text = format!("policy {}", policy(&conflicts.policy));
    let mut add = |line: String| write!(text, "\n{line}").expect("a string takes every line");
    if let Some(reason) = &conflicts.fallback {
        add(format!("the policy's plugin did not decide: {}", plain(reason)));
    }
    if conflicts.conflicts.is_empty() {
        add("no open conflicts".to_owned());
    }
    for open in &conflicts.conflicts {
        add(format!("\n{}", plain(place(&open.path))));
        if open.by_plugin && !open.waiting {
            add("  decided by the plugin".to_owned());
        }
        if let Some(question) = &open.question {
            add(format!("  the plugin asks: {}", plain(question)));
        }
        let value = |value: Option<&Value>| match value {
            None | Some(Value::Null) if open.path.is_empty() => "(deleted)".to_owned(),
            None => "(left out)".to_owned(),
            Some(value) => value.to_string(),
        };
        let mut table = Table::default();
        if let Some(ancestor) = &open.ancestor {
            table.row([&"  before", &"", &value(Some(ancestor))]);
        }
        for (number, ReportedCandidate { candidate, user, .. }) in open.candidates.iter().enumerate() {
            let user = user.as_ref().map(|user| format!("{} on ", plain(user))).unwrap_or_default();
            let by = format!("by {user}{} at {}", candidate.origin, utc(candidate.time));
            table.row([&"  candidate", &number, &value(Some(&candidate.value)), &by]);
        }
        table.row([&"  shown", &"", &value(open.shown.as_ref())]);
        add(table.to_string());
    }
    for (name, note) in &conflicts.notes {
        add(format!("\nthe plugin adds {}: {note}", plain(name)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicts_are_shown_with_candidates_and_view() {
        let conflicts: ConflictReport = serde_json::from_value(serde_json::json!({
            "policy": "plugin:stock", "fallback": "fuel ran out", "etag": "t.1", "conflicts": [{
                "path": "/remaining", "ancestor": 10, "shown": 8, "waiting": true, "question": "Who sold?", "candidates": [
                    { "value": 8, "origin": "shop-a", "sequence": 1, "time": 0 },
                    { "value": 9, "origin": "shop-b", "sequence": 4, "time": 1000, "user": "app:bo" },
                ],
            }],
        }))
        .unwrap();
        let expected = "\
policy plugin:stock
the policy's plugin did not decide: fuel ran out

/remaining
  the plugin asks: Who sold?
  before        10
  candidate  0  8   by shop-a at 1970-01-01T00:00:00.000Z
  candidate  1  9   by app:bo on shop-b at 1970-01-01T00:00:01.000Z
  shown         8";
        assert_eq!(show(&conflicts), expected);
    }
}
