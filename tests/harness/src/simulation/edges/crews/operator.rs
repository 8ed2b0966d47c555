//! The commands of the operator about the jobs. Bulk changes, their undo and restores are the code of the command line.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Map, Value, json};
use skerry_api::bodies::CollectionSpec;
use skerry_api::cli::Output;
use skerry_api::cli::transfer::bulk::{BulkChange, BulkMode, JournalPlace};
use skerry_api::cli::transfer::matches::Matches;
use skerry_api::cli::transfer::{self, undo};
use skerry_api::client::{self, Client};
use skerry_api::lifecycle::ExpiryRule;
use skerry_host::cli::collection_restore::{self, Past, Surroundings, Wanted};
use skerry_host::shard::format::Format;
use skerry_model::PluginName;
use skerry_model::index::IndexDefinition;
use skerry_model::policy::Policy;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Conditions, Consistency, Moment};
use tokio::time::sleep;

use super::super::super::features::Feature;
use super::super::super::machine::SimulatedRandom;
use super::super::super::stock::{JOB_RESOLVER, RULE};
use super::company::{CLEANER, FOREMAN, HOURS, JOBS, OPERATOR, TEAMS, TECHNICIANS, address, collection, object};
use super::desk::{Desk, has_kind};
use crate::checkers::jobs::rights::OFFICE;
use crate::checkers::jobs::{ENDS, Erasure, LINES, NOTES, marker};

/// How often the operator repeats a command that fails, and how long he waits before.
const ATTEMPTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(200);
/// Clocks differ, so the moment of a restore needs this distance from the requests before and after it.
const CLOCKS_APART: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy)]
enum Command {
    SetUp,
    Erase,
    EraseHistory,
    DeleteAndUndo,
    Restore,
    DeleteAndRestore,
}

const COMMANDS: [(u32, Feature, Command); 6] = [
    (2, Feature::Rule, Command::SetUp),
    (3, Feature::Erasure, Command::Erase),
    (1, Feature::Erasure, Command::EraseHistory),
    (4, Feature::Undo, Command::DeleteAndUndo),
    (2, Feature::CollectionRestore, Command::Restore),
    (1, Feature::CollectionRestore, Command::DeleteAndRestore),
];

/// The settings of the jobs, as the routes show them.
#[derive(Debug, PartialEq)]
struct Settings {
    spec: CollectionSpec,
    rule: Option<PluginName>,
    schema: Option<Map<String, Value>>,
    indexes: Vec<Vec<String>>,
    expiry: Option<String>,
}

impl Desk {
    /// Gives a random command.
    pub(super) async fn operate(self) {
        let (_, command) = self.company.draw(&mut self.random(), &COMMANDS).expect("one command is in every world");
        let client = &self.client(OPERATOR);
        let key = &self.pick_job();
        tracing::info!(?command, key, "the operator begins");
        match command {
            Command::SetUp => drop(self.set_up(client).await),
            // An expired job keeps its history, so an operator erases those first.
            Command::Erase => self.erase(client, self.company.expired_job().as_ref().unwrap_or(key)).await,
            Command::EraseHistory => self.erase_history(client, key).await,
            Command::DeleteAndUndo => self.delete_and_undo(key).await,
            Command::DeleteAndRestore if self.company.may_delete_collection() => self.delete_and_restore(client).await,
            Command::Restore | Command::DeleteAndRestore => {
                let ago_ms = self.random().random_range(300..2_000);
                let moment = self.moment_ago(ago_ms);
                self.restore(client, &moment).await;
                drop(self.set_up(client).await);
            }
        }
        tracing::info!(?command, "the operator is done");
    }

    async fn erase_history(&self, client: &Client, key: &str) {
        self.company.books().ledger.job(key).history_erasures.begun += 1;
        let erased = client.erase(&collection(JOBS), vec![address(JOBS, key).key], true).await;
        // Without an answer, the request may take effect later.
        if erased.is_ok() || erased.is_err_and(|error| error.problem().is_some_and(|it| it.outcome.is_none())) {
            self.company.books().ledger.job(key).history_erasures.ended += 1;
        }
    }

    /// Creates the collections, unless they exist.
    pub(super) async fn create_collections(&self, client: &Client) -> Result<(), client::Error> {
        let policy =
            if self.company.has(Feature::Questions) { format!("plugin:{JOB_RESOLVER}") } else { "lww".to_owned() };
        let template = json!({ "status": "open", "stage": "open", "remaining": 1_000, LINES: [], NOTES: "" });
        let plain = |policy| CollectionSpec {
            policy,
            template: None,
            text: Vec::new(),
            settle: false,
            inbox: None,
            local: false,
        };
        let jobs = CollectionSpec {
            template: Some(object(template)),
            text: vec![format!("/{NOTES}")],
            ..plain(policy.parse().expect("it is a policy"))
        };
        for (name, spec) in [(JOBS, jobs), (HOURS, plain(Policy::Counter))] {
            match client.collection(&collection(name)).await {
                Err(error) if has_kind(&error, ProblemKind::CollectionNotFound) => {
                    client.put_collection(&collection(name), &spec).await?
                }
                found => found?,
            };
        }
        Ok(())
    }

    /// Gives the jobs the settings that they lack, and abandons an open restore. Among linked clusters, only their home can.
    pub(super) async fn set_up(&self, client: &Client) -> Result<(), client::Error> {
        let name = &collection(JOBS);
        let is_restoring = client.restore_of(name).await?.is_some();
        let settings = self.settings(client).await?;
        if settings.rule.is_none() {
            client.set_rule(name, &RULE.0.parse().expect("it is a valid name")).await?;
        }
        if settings.schema.is_none() && self.company.has(Feature::Schema) {
            client.set_schema(name, &object(json!({ "properties": { "stage": { "type": "string" } } }))).await?;
        }
        let fields = vec!["$words(customer)".to_owned()];
        if !settings.indexes.contains(&fields) && self.company.has(Feature::Search) {
            client
                .create_index(name, &IndexDefinition { name: "words".parse().expect("it is a name"), fields })
                .await?;
        }
        if self.company.has(Feature::Expiry)
            && (settings.expiry.is_none() || client.expiry(name).await?.paused.is_some())
        {
            client
                .set_expiry(
                    name,
                    Some(&ExpiryRule { field: ENDS.to_owned(), after_seconds: 0, even_with_questions: false }),
                )
                .await?;
        }
        if is_restoring { client.end_restore(name, None).await } else { Ok(()) }
    }

    async fn settings(&self, client: &Client) -> Result<Settings, client::Error> {
        let name = &collection(JOBS);
        let mut indexes = Vec::from_iter(client.indexes(name).await?.indexes.into_iter().map(|index| index.fields));
        indexes.sort();
        Ok(Settings {
            spec: client.collection(name).await?.spec,
            rule: client.rule(name, None).await?,
            schema: client.schema(name).await?,
            indexes,
            expiry: client.expiry(name).await?.expiry.map(|rule| rule.field),
        })
    }

    /// Returns whether the core has acknowledged it.
    pub(super) async fn create_job(&self, key: &str, place: usize) -> bool {
        let team = TEAMS[place / 2];
        let job = json!({ "to": TECHNICIANS[place % 3], "team": team, "price": 0, "customer": marker(key) });
        self.set(&self.client(OFFICE), key, job).await
    }

    /// Erases a job while everybody goes on writing to it. Then a new one takes its place.
    async fn erase(&self, client: &Client, key: &str) {
        let at = address(JOBS, key);
        let Ok(backups) = client.backups().await else { return };
        let deletions = self.company.books().collection_deletions;
        self.company.books().ledger.job(key).erasure = Erasure::Requested;
        for _ in 0..ATTEMPTS {
            if client.erase(&at.collection, vec![at.key.clone()], false).await.is_ok() && !self.has_met_loss() {
                let is_marked = backups.archive.is_some();
                self.company.books().ledger.job(key).erasure = Erasure::Acknowledged { city: self.city, is_marked };
                self.company.touch(key, Feature::Erasure);
                self.confirm_erasure(client, key, deletions).await;
                break;
            }
            sleep(PAUSE).await;
        }
        let successor = format!("{key}0");
        let place = {
            let books = &mut *self.company.books();
            let Some(place) = books.lasting.iter().position(|lasting| lasting == key) else { return };
            books.keys.insert(successor.clone());
            books.lasting[place].clone_from(&successor);
            place
        };
        self.create_job(&successor, place).await;
    }

    async fn confirm_erasure(&self, client: &Client, key: &str, deletions: u32) {
        let at = address(JOBS, key);
        let other = self.elsewhere(client, OPERATOR);
        let wrong = if other.get(&at, Consistency::Linearizable).await.is_ok() {
            "can be read"
        } else if other.history(&at, true, 10, None).await.is_ok_and(|it| it.versions.iter().any(|it| !it.deleted)) {
            "has a history with content"
        } else if other.patch(&at, &object(json!({ "late": true })), &Conditions::default()).await.is_ok() {
            "takes a write"
        } else {
            return;
        };
        // The check at rest judges an erasure that a loss or the delete of the collection has overtaken.
        if !self.has_met_loss() && self.company.books().collection_deletions == deletions {
            self.company.findings.fail(format!("the erased job {key} {wrong} at {}", other.preferred()));
        }
    }

    /// Deletes a job by a filter, and takes that back.
    async fn delete_and_undo(&self, key: &str) {
        let user = self.pick(&[CLEANER, CLEANER, FOREMAN]);
        let client = &self.client(user);
        let filter = match self.company.has(Feature::Search) {
            true => json!({ "$search": { "text": marker(key), "fields": ["customer"] } }),
            false => json!({ "customer": marker(key) }),
        };
        let folder = tempfile::tempdir().expect("there is a folder for temporary files");
        let place =
            JournalPlace { folder: folder.path().to_owned(), now_ms: self.company.books().now_ms.cast_unsigned() };
        let matches = Matches { client, collection: &collection(JOBS) };
        let deleted = BulkChange::Delete.run(matches, &filter, BulkMode::Write(place), Output::traced()).await;
        let Some(journal) = std::fs::read_dir(folder.path()).into_iter().flatten().flatten().next() else { return };
        let pause = Duration::from_millis(self.random().random_range(0..300));
        sleep(pause).await;
        // A cluster of the previous format cannot undelete, and a creation needs the version before the delete.
        let cluster = self.client(OPERATOR).cluster().await;
        let can_undelete = cluster.is_ok_and(|cluster| cluster.format != Format::SELECTORS.to_string());
        let undone = undo::undo(client, &journal.path(), false, Output::traced()).await;
        tracing::info!(key, user, ?deleted, ?undone, "a bulk delete was undone");
        if can_undelete && deleted.is_ok() && user == FOREMAN && matches!(undone, Err(transfer::Error::LeftOut { .. }))
        {
            // If a wider token can undo it, neither a later write nor the history window was the reason.
            if undo::undo(&self.client(CLEANER), &journal.path(), false, Output::traced()).await.is_ok() {
                self.company.findings.fail(format!("only a wider token can undo the delete of job {key}"));
            }
        }
    }

    fn moment_ago(&self, ago_ms: i64) -> Moment {
        let time = jiff::Timestamp::from_millisecond(self.company.books().now_ms - ago_ms);
        Moment(time.expect("it is near").to_string())
    }

    async fn restore(&self, client: &Client, moment: &Moment) {
        let random = SimulatedRandom::new(StdRng::seed_from_u64(self.random().random()));
        let surroundings = Surroundings { client, output: Output::traced(), random: &random };
        let wanted = Wanted { names: vec![collection(JOBS)], into: None, is_preview: false };
        for _ in 0..ATTEMPTS {
            let past = Past { client, moment: Some(moment.clone()) };
            let restored = Box::pin(collection_restore::restore(surroundings, &wanted, past)).await;
            tracing::info!(?moment, ?restored, "the operator restores the jobs");
            if restored.is_ok() {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    /// Deletes the collection by mistake. If it cannot be restored, the operator creates it anew.
    async fn delete_and_restore(&self, client: &Client) {
        let name = &collection(JOBS);
        let Ok(cluster) = client.cluster().await else { return };
        // Before the upgrade, the restore warns that the settings come one by one.
        if cluster.format != Format::newest().to_string() {
            return;
        }
        let Ok(before) = self.set_up(client).await.and(self.settings(client).await) else { return };
        let surely_restored_ms = self.company.books().now_ms;
        sleep(CLOCKS_APART).await;
        let moment = self.moment_ago(0);
        sleep(CLOCKS_APART).await;
        self.company.books().collection_deletions += 1;
        let deleted = client.delete_collection(name).await;
        tracing::info!(?deleted, "the operator deletes the jobs");
        if !deleted.as_ref().is_err_and(|error| has_kind(error, ProblemKind::NotWritableHere)) {
            self.company.books().ledger.allow_removal_of_files(cluster.cluster, surely_restored_ms);
        }
        if deleted.is_ok() {
            let losses = self.company.books().ledger.losses;
            self.company.books().restore_began = (!self.has_met_loss()).then_some(losses);
            self.restore(client, &moment).await;
            self.company.books().restore_began = None;
            // Also an interrupted restore has all settings, if it has created the collection.
            if let Ok(after) = self.settings(client).await
                && after != before
                && !self.has_met_loss()
            {
                self.company.findings.fail(format!("the jobs had {before:?}, and are restored with {after:?}"));
            }
        }
        for _ in 0..ATTEMPTS {
            if self.create_collections(client).await.is_ok() && self.set_up(client).await.is_ok() {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}
