//! The command `find`, the same for core and edge.

mod groups;

use clap::Args;
use futures::future::BoxFuture;
use serde::Serialize;
use serde_json::Value;
use skerry_model::request::{SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX};
use skerry_model::{CollectionName, document};
use skerry_query::limits::REQUEST_BYTES_MAX;
use skerry_query::{Answer, Explanation, Found, GroupedFind};
use tokio::time::sleep;

use self::groups::GroupOptions;
use super::documents::{State, excerpt, open};
use super::output::{Output, Table, patiently, plain};
use super::{Error, Source, complete};
use crate::client::{self, Client, Watch};
use crate::limits::RECONNECT_PAUSE;
use crate::sample::{FieldUse, Sample};

const INCOMPLETE: &str = "the core may have more: this edge holds only a part of these documents, or is still copying";

/// Find, search, count or group the documents that match a filter
#[derive(Debug, Clone, Args)]
pub struct Find {
    /// The collection to search
    #[arg(add = complete::collections())]
    collection: CollectionName,
    /// The filter as JSON, such as '{"total": {"$gte": 10}}'; @FILE for a file, or - for standard input [default: all
    /// documents]
    filter: Option<Source>,
    /// May stand before the filter, as in `erase`
    #[arg(long = "where", hide = true)]
    _where: bool,
    /// Find the documents with all words of this text, the best first. The last word may be incomplete
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    search: Option<String>,
    /// The fields for --search, the most important first [default: the whole document, without an index]
    #[arg(long = "in", value_name = "FIELDS", value_delimiter = ',', value_parser = field, requires = "search")]
    search_fields: Vec<String>,
    /// Sort by these fields, separated by commas. A minus reverses the order, as in -total [default: by best match, then by key]
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', allow_hyphen_values = true, value_parser = field)]
    sort: Vec<String>,
    /// Show only these fields, separated by commas
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = field)]
    fields: Option<Vec<String>>,
    /// Search only documents whose keys begin with this text
    #[arg(long, default_value = "")]
    prefix: String,
    /// Show at most this many documents or groups [default: 100 documents, 10000 groups]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Show all documents that match, page after page
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Print only the number of documents that match
    #[arg(long, conflicts_with_all = ["limit", "all", "fields", "sort"])]
    count: bool,
    /// Do not run the query: tell which index it uses, and which one would help
    #[arg(long)]
    explain: bool,
    /// Keep running, and print the result again whenever it changes
    #[arg(long, conflicts_with_all = ["all", "count", "explain", "as_of", "local"])]
    watch: bool,
    #[command(flatten)]
    groups: GroupOptions,
    #[command(flatten)]
    state: State,
}

/// A field in a list. It may begin with a minus, so clap would also take the next option for one.
pub(super) fn field(text: &str) -> Result<String, &'static str> {
    if text.starts_with("--") { Err("the list of fields is missing") } else { Ok(text.trim().to_owned()) }
}

impl Source {
    /// Reads the filter of a command.
    #[doc(hidden)]
    pub fn read_filter(&self) -> Result<Value, Error> {
        let text = self.read_json(REQUEST_BYTES_MAX)?;
        skerry_query::check_unique_fields(&text)
            .map_err(|problem| client::Error::Problem { problem: problem.about("the filter") })?;
        document::parse_value(&text).map_err(|error| match error {
            document::Error::Syntax(error) => Error::Filter { reason: document::syntax(&error) },
            error => Error::Filter { reason: error.to_string() },
        })
    }
}

/// A result of `--watch`.
#[derive(Serialize)]
struct Watched<'a> {
    documents: &'a [Found],
    more: bool,
    complete: bool,
}

impl Find {
    /// Runs the command. Each page is printed as soon as it has arrived, so only one is in memory.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let mut find = self.request()?;
        if let Some((grouping, columns)) = self.groups.grouping() {
            return Box::pin(self.group(client, find.group(grouping), &columns, output)).await;
        }
        let limit = self.limit.unwrap_or(SCAN_LIMIT_DEFAULT);
        if self.watch {
            return self.follow(client.watch(&self.collection, &find.limit(limit)), output).await;
        }
        let mut left = if self.all { u32::MAX } else { limit };
        loop {
            find.limit = (!self.count).then_some(left.min(SCAN_LIMIT_MAX));
            let page =
                match patiently("searching", client.find(&self.collection, &find, self.state.consistency())).await? {
                    Answer::Page(page) => page,
                    Answer::Explanation(plan) => return Ok(output.show(&plan, explanation)?),
                    Answer::Count(counted) => {
                        if !counted.complete {
                            output.note(INCOMPLETE);
                        }
                        return Ok(output.show(&counted, |counted| counted.count.to_string())?);
                    }
                };
            let is_first = find.cursor.is_none();
            if is_first && !page.complete {
                output.warn(INCOMPLETE);
            }
            if is_first {
                self.warn_of_doubtful_fields(client, page.documents.is_empty(), output).await;
            }
            self.show(&page.documents, is_first, output)?;
            left = left.saturating_sub(u32::try_from(page.documents.len()).unwrap_or(u32::MAX));
            find.cursor = page.cursor;
            if find.cursor.is_none() {
                return Ok(());
            }
            if left == 0 {
                output.note("more documents match: show them with --limit or --all");
                return Ok(());
            }
        }
    }

    /// A field that begins with a slash is probably a JSON Pointer, and a search may have failed for a wrong field.
    async fn warn_of_doubtful_fields(&self, client: &Client, is_empty: bool, output: Output) {
        let all = self.sort.iter().chain(self.fields.iter().flatten()).chain(&self.search_fields);
        let is_doubtful = |field: &&String| {
            field.trim_start_matches('-').starts_with('/') || (is_empty && self.search_fields.contains(field))
        };
        let doubtful = Vec::from_iter(all.filter(is_doubtful));
        if !doubtful.is_empty() {
            let sample = Sample::take(client, &self.collection).await;
            doubtful.into_iter().for_each(|field| sample.warn(field, FieldUse::Any, output));
        }
    }

    fn request(&self) -> Result<skerry_query::Find, Error> {
        let filter = self.filter.as_ref().map(Source::read_filter).transpose()?.unwrap_or_default();
        let mut find = skerry_query::Find::matching(filter);
        (find.sort, find.fields, find.prefix) = (self.sort.clone(), self.fields.clone(), self.prefix.clone());
        (find.count, find.explain) = (self.count, self.explain);
        Ok(match &self.search {
            Some(text) => find.search(text, &self.search_fields),
            None => find,
        })
    }

    fn show(&self, documents: &[Found], is_first: bool, output: Output) -> std::io::Result<()> {
        if output.is_json() {
            return documents.iter().try_for_each(|found| output.show(found, |_| String::new()));
        }
        if !documents.is_empty() {
            return output.line(&self.table(documents, is_first).to_string());
        }
        if is_first {
            output.note("no document matches");
        }
        Ok(())
    }

    fn table(&self, documents: &[Found], has_headings: bool) -> Table {
        let mut table = if has_headings { Table::new(&["KEY", "CONFLICTS", "DOCUMENT"]) } else { Table::default() };
        for found in documents {
            let text = String::from_utf8_lossy(found.view.bytes());
            let text = if self.fields.is_some() { text.into_owned() } else { excerpt(&text) };
            table.row([&found.key, &open(found.conflicts), &text]);
        }
        table
    }

    /// Prints each result. After the first one, it reconnects at temporary errors.
    async fn follow(&self, mut watch: Watch, output: Output) -> Result<(), Error> {
        let mut update = patiently("searching", watch.next()).await?;
        loop {
            let watched = Watched { documents: watch.documents(), more: update.more, complete: update.complete };
            output.show(&watched, |watched| {
                format!("{}\n{}", self.table(watched.documents, true), if watched.more { "…\n" } else { "" })
            })?;
            if !update.complete {
                output.note(INCOMPLETE);
            }
            update = reconnecting(&mut watch, |watch| Box::pin(watch.next()), output).await?;
        }
    }

    async fn group(
        &self,
        client: &Client,
        mut request: GroupedFind,
        columns: &[String],
        output: Output,
    ) -> Result<(), Error> {
        (request.find.limit, request.find.count) = (self.limit, false);
        if self.explain {
            return Ok(output.show(&client.explain_groups(&self.collection, request).await?, explanation)?);
        }
        if !self.watch {
            let answer =
                patiently("grouping", client.group(&self.collection, &request, self.state.consistency())).await?;
            self.groups.warn_of_empty_columns(client, &self.collection, &answer, output).await;
            return Ok(groups::show(&answer, columns, output)?);
        }
        let mut watch = client.watch_groups(&self.collection, &request);
        let mut answer = patiently("grouping", watch.next()).await?;
        self.groups.warn_of_empty_columns(client, &self.collection, &answer, output).await;
        loop {
            groups::show(&answer, columns, output)?;
            if !output.is_json() {
                output.line("")?;
            }
            answer = reconnecting(&mut watch, |watch| Box::pin(watch.next()), output).await?;
        }
    }
}

async fn reconnecting<W, T>(
    watch: &mut W,
    next: fn(&mut W) -> BoxFuture<'_, Result<T, client::Error>>,
    output: Output,
) -> Result<T, client::Error> {
    let mut result = next(watch).await;
    if let Err(error) = &result
        && error.is_temporary()
    {
        output.warn(&format!("reconnecting, the result may be out of date: {error}"));
    }
    while result.as_ref().is_err_and(client::Error::is_temporary) {
        sleep(RECONNECT_PAUSE).await;
        result = next(watch).await;
    }
    result
}

fn explanation(plan: &Explanation) -> String {
    let mut lines = vec![
        format!("index            {}", plan.index.as_ref().map_or("none", |name| name.as_str())),
        format!("sorts in memory  {}", if plan.sorts_in_memory { "yes" } else { "no" }),
    ];
    lines.extend(plan.suggested_index.iter().map(|fields| format!("suggested index  {}", plain(&fields.join(",")))));
    lines.join("\n")
}
