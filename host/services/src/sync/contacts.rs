//! When this node last heard of each edge, and what the edge said about itself.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use skerry_channel::envelope::RequestAdditions;
use skerry_channel::message::{Pull, Report};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::user::User;
use skerry_model::problem::Problem;
use skerry_model::{Origin, VersionId};
use skerry_store::{Direction, Limit};

use super::SyncService;
use super::compat::{version_with_app, version_with_user};
use super::limits::APP_CHARS_MAX;
use crate::consensus::network::message::{Request, Response};
use crate::evaluate::storage_problem;
use crate::messages::sync::Contact;
use crate::shard::format::Format;
use crate::shard::keys::feed;
use crate::shard::limits::VERSION_CHARS_MAX;
use crate::shard::read;
use crate::sync::limits::{CONTACTS_MAX, TRANSIENT_CONTACT_KEPT_MS, TRANSIENT_CONTACTS_MAX};

/// The latest contact of each edge with this node. Of too many edges, some are forgotten.
pub(super) struct Contacts {
    named: Mutex<Cache<Origin, Contact>>,
    /// Kept apart, so that browsers do not displace the other edges.
    transient: Mutex<BTreeMap<Origin, Contact>>,
}

impl Default for Contacts {
    fn default() -> Self {
        Self { named: Mutex::new(Cache::new(CONTACTS_MAX)), transient: Mutex::default() }
    }
}

impl Contacts {
    fn note(&self, pull: &Pull, app: Option<&str>, user: Option<&User>, now_ms: u64) {
        let report = pull.report.clone().map(|report| {
            let plain = |text: &str, most| text.chars().filter(|it| !it.is_control()).take(most).collect::<String>();
            let version = plain(&report.version, VERSION_CHARS_MAX);
            let version = app.map(|app| version_with_app(&version, &plain(app, APP_CHARS_MAX))).unwrap_or(version);
            let version = user.map(|user| version_with_user(&version, user)).unwrap_or(version);
            Report { version, ..report }
        });
        let read = pull.cursors.iter().map(reached).collect();
        let (name, contact) = (pull.replica.clone(), Contact { at_ms: now_ms, read, report });
        if !name.is_transient() {
            return self.named.lock().insert(name, contact);
        }
        let mut transient = self.transient.lock();
        transient.insert(name, contact);
        if transient.len() > TRANSIENT_CONTACTS_MAX
            && let Some(oldest) =
                transient.iter().min_by_key(|(_, contact)| contact.at_ms).map(|(name, _)| name.clone())
        {
            transient.remove(&oldest);
        }
    }

    fn all(&self, now_ms: u64) -> Vec<(Origin, Contact)> {
        let (named, mut transient) = (self.named.lock(), self.transient.lock());
        transient.retain(|_, contact| now_ms.saturating_sub(contact.at_ms) <= TRANSIENT_CONTACT_KEPT_MS);
        named.iter().chain(&*transient).map(|(name, contact)| (name.clone(), contact.clone())).collect()
    }
}

/// How far an edge has read a feed. `None` while it copies the shard.
fn reached(cursor: &Cursor) -> Option<VersionId> {
    match &cursor.position {
        Position::Feed { after } => Some(*after),
        Position::Start | Position::Copy { .. } => None,
    }
}

impl SyncService {
    pub(super) fn note_contact(&self, pull: &Pull, with: &RequestAdditions, user: Option<&User>) {
        let format = self.node.catalog_shard().state.catalog().format;
        let is_new = *with != RequestAdditions::default() && format >= Format::SELECTORS;
        let app = is_new.then(|| with.app.as_deref().unwrap_or_default());
        self.contacts.note(pull, app, user.filter(|_| format >= Format::CUSTODY), self.node.clock().now_ms());
    }

    /// The edges that this node has heard of since its start. Of the transient ones, only the latest.
    pub fn contacts(&self) -> Vec<(Origin, Contact)> {
        self.contacts.all(self.node.clock().now_ms())
    }

    /// The latest contact of each edge with any node that answers, in the order of their names. Removed edges are left out.
    pub async fn contacts_of_all(&self) -> Vec<(Origin, Contact)> {
        let mut all = self.contacts();
        for (_, answer) in self.node.ask_others(Request::Contacts).await {
            if let Response::Contacts(contacts) = answer {
                all.extend(contacts);
            }
        }
        // The latest contact comes first, and the others are dropped.
        all.sort_by(|(one, first), (other, second)| one.cmp(other).then(second.at_ms.cmp(&first.at_ms)));
        all.dedup_by(|(next, _), (name, _)| next == name);
        // A failed read is logged where it happens.
        let controls = self.controls().unwrap_or_default();
        all.retain(|(name, _)| !controls.get(name).is_some_and(|control| control.is_removed));
        all
    }

    /// How old the oldest change is that an edge has not read yet. `None` while it copies a shard.
    ///
    /// # Errors
    /// A problem if rows cannot be read.
    pub fn lag(&self, contact: &Contact) -> Result<Option<Duration>, Problem> {
        let (now, mut lag) = (self.node.clock().now_ms(), Duration::ZERO);
        for (shard, read) in self.node.shards().iter().zip(&contact.read) {
            let Some(read) = read else { return Ok(None) };
            let next = shard.state.store().scan(&feed::after(*read), Limit::rows(1), Direction::Forward);
            let next = next.map_err(|error| storage_problem(&error.into()))?;
            if let Some((key, _)) = next.first() {
                let version = feed::decode_key(key).map_err(|error| storage_problem(&read::Error::from(error)))?;
                lag = lag.max(Duration::from_millis(now.saturating_sub(version.scn.millis())));
            }
        }
        Ok(Some(lag))
    }
}
