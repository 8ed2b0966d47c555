//! The commands `index create`, `index list` and `index drop`.

use std::time::Duration;

use clap::Subcommand;
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::json;
use skerry_model::index::IndexDefinition;
use skerry_model::{CollectionName, IndexName};
use skerry_query::{IndexList, IndexState, IndexStatus};
use tokio::time::{Instant, sleep};

use super::find::field;
use super::output::{Output, Table, patiently};
use super::{Error, complete};
use crate::client::Client;
use crate::sample::{FieldUse, Sample};

const POLL: Duration = Duration::from_millis(100);
/// How often the progress is printed where no terminal shows it.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Create, list and drop the indexes that make queries fast
#[derive(Debug, Clone, Subcommand)]
pub enum Index {
    /// Create an index at the core, and wait until it is built. Writes continue meanwhile, and edges get it too
    #[command(after_help = "Example:\n  skerry index create orders by-shop --fields shop,-total")]
    Create {
        /// The collection to index
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// The name of the index
        name: IndexName,
        /// The fields, separated by commas. `-total` is in descending order, and `tags[]` means each element of an array
        #[arg(long, required = true, value_delimiter = ',', allow_hyphen_values = true, value_parser = field)]
        fields: Vec<String>,
        /// Do not wait until the index is built
        #[arg(long)]
        no_wait: bool,
    },
    /// List the indexes of a collection
    #[command(after_help = "Example:\n  skerry index list orders")]
    List {
        /// The collection of the indexes
        #[arg(add = complete::collections())]
        collection: CollectionName,
    },
    /// Drop an index at the core. The documents stay
    #[command(after_help = "Example:\n  skerry index drop orders by-shop")]
    Drop {
        /// The collection of the index
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// The name of the index
        name: IndexName,
    },
}

impl Index {
    /// Runs the command.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Create { collection, name, fields, no_wait } => {
                let definition = IndexDefinition { name: name.clone(), fields: fields.clone() };
                let created = patiently("creating", client.create_index(collection, &definition)).await?;
                let sample = Sample::take(client, collection).await;
                fields.iter().for_each(|field| sample.warn(field, FieldUse::Any, output));
                let index = if *no_wait { created } else { until_ready(client, collection, created, output).await? };
                output.show(&index, |index| format!("index {name} of {collection} is {}", state(index)))?;
                if index.overflow > 0 {
                    output.note(&format!(
                        "documents with arrays, objects or very long values in these fields: {}. Each query on the \
                         index reads them all. For the elements of an array, write FIELD[]",
                        index.overflow
                    ));
                }
            }
            Self::List { collection } => {
                output.show(&patiently("listing", client.indexes(collection)).await?, table)?
            }
            Self::Drop { collection, name } => {
                patiently("dropping", client.drop_index(collection, name)).await?;
                output.show(&json!({ "dropped": name }), |_| format!("dropped index {name} of {collection}"))?;
            }
        }
        Ok(())
    }
}

async fn until_ready(
    client: &Client,
    collection: &CollectionName,
    mut index: IndexStatus,
    output: Output,
) -> Result<IndexStatus, Error> {
    let spinner = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    let mut printed = Instant::now();
    while index.state != IndexState::Ready {
        spinner.set_message(state(&index));
        spinner.tick();
        if spinner.is_hidden() && printed.elapsed() >= PROGRESS_EVERY {
            output.note(&state(&index));
            printed = Instant::now();
        }
        sleep(POLL).await;
        let listed = client.indexes(collection).await?.indexes.into_iter().find(|listed| listed.name == index.name);
        index = listed.ok_or(Error::IndexDropped { name: index.name })?;
    }
    Ok(index)
}

fn state(index: &IndexStatus) -> String {
    match (&index.state, index.indexed) {
        (IndexState::Ready, _) => "ready".to_owned(),
        (IndexState::Building, None | Some(0)) => "building".to_owned(),
        (IndexState::Building, Some(count)) => format!("building, {count} documents so far"),
    }
}

fn table(list: &IndexList) -> String {
    let mut table = Table::new(&["INDEX", "FIELDS", "OVERFLOW", "STATE"]);
    for index in &list.indexes {
        table.row([&index.name, &index.fields.join(","), &index.overflow, &state(index)]);
    }
    table.to_string()
}
