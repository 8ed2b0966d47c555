//! Changes the subscription of a running edge. New documents are copied first, and then join the main feed. Documents
//! that are no longer wanted are deleted as soon as none of their changes is unsent.
//!
//! With selectors, only the core knows which documents join and leave. So any change compares all documents with it.
//!
//! Invariant: the edge has everything that the subscription of the main cursors covers, up to their positions.

use std::sync::Arc;

use bytes::Bytes;
use skerry_channel::envelope::{self, RequestAdditions, Wholeness};
use skerry_channel::mistake::SharedMistake;
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::rights::Rights;
use skerry_channel::selection::Selection;
use skerry_channel::subscription::Subscription;
use skerry_model::VersionId;
use skerry_store::{Direction, Limit};

use super::{Error, PendingPhase, Replica, Shard};
use crate::keys::cursor::{CopyMode, CursorRole, FeedPosition, Tear};
use crate::keys::subscription::Subscribed;
use crate::keys::{self, DocumentId};
use crate::limits;

/// The search for documents outside the subscription.
#[derive(Debug, Default)]
pub(super) struct UnwantedDocuments {
    /// The key of the last row that was checked.
    after: Option<Bytes>,
}

impl Shard {
    /// The position of one of the edge's feeds.
    pub(super) fn at(&self, role: CursorRole) -> Option<&FeedPosition> {
        match role {
            CursorRole::Main => Some(&self.standing),
            CursorRole::Joining => self.joining.as_ref(),
        }
    }

    pub(super) fn set_position(&mut self, role: CursorRole, standing: FeedPosition) {
        match role {
            CursorRole::Main => self.standing = standing,
            CursorRole::Joining => self.joining = Some(standing),
        }
    }
}

impl Replica {
    /// The documents that this edge holds, or will hold after the present copy.
    #[must_use]
    pub fn subscription(&self) -> &Subscription {
        &self.subscribed.wanted
    }

    /// Changes the subscription. The edge only holds what it may read.
    ///
    /// # Errors
    /// [`Error`].
    pub fn subscribe(&mut self, asked: Subscription) -> Result<(), Error> {
        self.select(asked.into())
    }

    /// Like [`Self::subscribe`], with selectors. An older core leaves out the pairs that it does not know, and so sends more documents.
    ///
    /// # Errors
    /// [`Error`].
    pub fn select(&mut self, asked: Selection) -> Result<(), Error> {
        let wanted = match self.identity.protocol {
            Some(..envelope::PROTOCOL) => asked.keys().into(),
            Some(envelope::PROTOCOL) => asked.of_strings(),
            _ => asked.clone(),
        };
        let wanted = match self.identity.may.as_ref().map(Rights::selection) {
            // Together they may have too many parts. The rights alone never do.
            Some(readable) => wanted.both(&readable).unwrap_or(readable),
            None => wanted,
        };
        let asked = (asked != wanted).then_some(asked);
        if self.identity.asked != asked {
            self.identity.asked = asked;
            self.put_identity();
        }
        if wanted.has_selectors() || self.subscribed.selected.is_some() {
            self.hold_selection(wanted);
            return Ok(());
        }
        self.hold(wanted.keys())
    }

    /// What protocol 3 adds to a pull with these cursors.
    #[doc(hidden)]
    #[must_use]
    pub fn pull_additions(&self, cursors: &[Cursor]) -> RequestAdditions {
        let (selection, rights) = (self.subscribed.selected.clone(), self.identity.may.as_ref().map(Rights::digest));
        RequestAdditions { shows: Some(self.shows(cursors)), selection, rights, ..RequestAdditions::default() }
    }

    /// Takes the rights that the core states in its welcome.
    pub(super) fn take_rights(&mut self, may: Rights) -> Result<(), Error> {
        let may = Some(may).filter(|may| !may.are_all());
        if self.identity.may != may {
            tracing::info!(may = may.as_ref().map(ToString::to_string), "the core has changed the rights of this edge");
            self.known = Arc::new((*self.known).clone().with_rights(may.clone()));
            self.identity.may = may;
            self.put_identity();
        }
        // Also with the same rights, because the core may have learnt selectors.
        let asked = self.identity.asked.clone().unwrap_or_else(|| self.subscribed.selection());
        self.select(asked)
    }

    pub(super) fn put_identity(&mut self) {
        self.table.put(keys::identity::ROWS.key(()), keys::identity::ROWS.encode(&self.identity));
    }

    fn hold_selection(&mut self, wanted: Selection) {
        if wanted == self.subscribed.selection() {
            return;
        }
        tracing::info!(wanted = ?wanted.entries(), "the subscription changes");
        let leaving = self.subscribed.leaving || self.subscribed.wanted.beyond(&wanted.keys()).is_some();
        let plain = Subscribed::to(wanted.keys());
        self.subscribed = Subscribed { leaving, selected: wanted.has_selectors().then(|| Arc::new(wanted)), ..plain };
        self.known = Arc::new((*self.known).clone().with_subscription(&self.subscribed));
        self.leaving = leaving.then(UnwantedDocuments::default);
        let before = SharedMistake::KeepsCursor.is_made().then(|| self.main_positions());
        self.compare_whole();
        for (id, mut standing) in before.into_iter().flatten() {
            standing.cursor.subscription = self.subscribed.digest();
            self.set_position(CursorRole::Main, id, standing);
        }
    }

    fn hold(&mut self, wanted: Subscription) -> Result<(), Error> {
        let before = self.subscribed.clone();
        if wanted == before.wanted {
            return Ok(());
        }
        tracing::info!(?wanted, "the subscription changes");

        let leaving = before.leaving || before.wanted.beyond(&wanted).is_some();
        let kept = before.held.both(&wanted).filter(|_| self.identity.home.is_some());
        self.subscribed = match kept {
            Some(held) => {
                let joining = wanted.beyond(&held);
                let held = if joining.is_none() { wanted.clone() } else { held };
                Subscribed { wanted, held, joining, leaving, selected: None }
            }
            // The common part has too many entries, so everything is compared.
            None => Subscribed { leaving, ..Subscribed::to(wanted) },
        };
        self.known = Arc::new((*self.known).clone().with_subscription(&self.subscribed));
        let returning = self.shards.values().any(|shard| shard.standing.returning);
        if returning {
            // Unsent changes will be reapplied to everything that is wanted, so it is all copied together.
            self.subscribed = Subscribed { leaving, ..Subscribed::to(self.subscribed.wanted.clone()) };
        }
        let whole = returning || self.subscribed.held.beyond(&before.held).is_some();
        let held = self.subscribed.held.digest();
        let joining = self.subscribed.joining.as_ref().map(Subscription::digest);
        // If none of the joining documents can be stored here, the copy need not compare them.
        let is_new = |joining: &Subscription| joining.both(&before.wanted) == Subscription::only(Vec::new()).ok();
        let is_new = !leaving && self.subscribed.joining.as_ref().is_some_and(is_new);
        let copying = if is_new { CopyMode::First } else { CopyMode::Compared };
        let goes_on = joining.is_some() && self.subscribed.joining == before.joining;
        for (id, standing) in self.main_positions() {
            let standing_place = standing.cursor.position.clone();
            let cursor = Cursor { subscription: held, ..standing.cursor };
            let begins = Cursor { position: Position::Start, ..cursor.clone() };
            let main = match whole {
                true => FeedPosition { cursor: begins.clone(), copying: CopyMode::Compared, ..standing },
                false => FeedPosition { cursor, ..standing },
            };
            self.set_position(CursorRole::Main, id, main);
            match joining {
                Some(_) if goes_on => {}
                Some(subscription) => {
                    // The joining feed will continue from the main feed's present position. So its copy also has to
                    // bring what was deleted since.
                    let position = match &standing_place {
                        Position::Feed { after } => Position::start_of_copy(*after),
                        Position::Start | Position::Copy { .. } => Position::Start,
                    };
                    let cursor = Cursor { subscription, position, ..begins };
                    self.set_position(CursorRole::Joining, id, FeedPosition::new(cursor, copying));
                }
                None => self.forget_joining(id),
            }
        }
        self.leaving = leaving.then(UnwantedDocuments::default);
        self.put_subscribed();
        Ok(())
    }

    /// Gives up the separate copy of joining documents: the main feed covers everything that is wanted.
    pub(super) fn subscribe_whole(&mut self) {
        (self.subscribed.held, self.subscribed.joining) = (self.subscribed.wanted.clone(), None);
        for (id, _) in self.main_positions() {
            self.forget_joining(id);
        }
        self.put_subscribed();
    }

    /// Compares all documents of the subscription with the core's.
    pub(super) fn compare_whole(&mut self) {
        self.subscribe_whole();
        let subscription = self.subscribed.digest();
        for (id, standing) in self.main_positions() {
            let cursor = Cursor { subscription, position: Position::Start, ..standing.cursor };
            self.set_position(CursorRole::Main, id, FeedPosition { cursor, copying: CopyMode::Compared, ..standing });
        }
    }

    /// Lets the joining documents join the main feed, once both feeds have finished their copies. The main feed
    /// continues from the earlier of both positions. An older core calls no copy pieces, so it `shows` them as whole.
    pub(super) fn join_when_copied(&mut self, shows: Wholeness) {
        let reached =
            |shard: &Shard| Some(shard.standing.cursor.in_feed()?.min(shard.joining.as_ref()?.cursor.in_feed()?));
        let reached: Option<Vec<VersionId>> = self.shards.values().map(reached).collect();
        let (Some(reached), Some(_)) = (reached, &self.subscribed.joining) else { return };
        let leaving = self.subscribed.leaving;
        self.subscribed = Subscribed { leaving, ..Subscribed::to(self.subscribed.wanted.clone()) };
        let subscription = self.subscribed.held.digest();
        for ((id, standing), after) in self.main_positions().into_iter().zip(reached) {
            let cursor = Cursor { subscription, position: Position::Feed { after }, ..standing.cursor };
            // The two feeds stand at different moments.
            let tear = (shows == Wholeness::Pieces).then_some(Tear::Copy);
            self.set_position(CursorRole::Main, id, FeedPosition { cursor, tear, ..standing });
            self.forget_joining(id);
        }
        self.put_subscribed();
        tracing::info!("the documents that joined the subscription have been copied");
    }

    fn main_positions(&self) -> Vec<(skerry_model::ShardId, FeedPosition)> {
        self.shards.iter().map(|(id, shard)| (*id, shard.standing.clone())).collect()
    }

    fn forget_joining(&mut self, id: skerry_model::ShardId) {
        self.table.delete(CursorRole::Joining.rows().key(id));
        if let Some(shard) = self.shards.get_mut(&id) {
            shard.joining = None;
        }
    }

    fn put_subscribed(&mut self) {
        self.table.put(keys::subscription::ROWS.key(()), keys::subscription::ROWS.encode(&self.subscribed));
    }

    /// Deletes some of the documents outside the subscription. Returns `true` if there are more to check.
    pub(super) fn delete_unwanted(&mut self) -> Result<bool, Error> {
        let Some(UnwantedDocuments { after }) = self.leaving.take() else { return Ok(false) };
        let all = keys::document::ROWS.all();
        let range = match after {
            Some(after) => all.behind(after, Direction::Forward),
            None => all,
        };
        let limit = Limit { rows: limits::UPKEEP_STEPS_MAX, bytes: limits::SCAN_STEP_BYTES };
        let rows = self.table.scan(&range, limit)?;
        let mut last = None;
        for (key, _) in rows {
            self.delete_if_unwanted(&keys::document::decode_key(&key)?)?;
            last = Some(key);
        }
        if last.is_some() {
            self.leaving = Some(UnwantedDocuments { after: last });
            return Ok(true);
        }
        // A document with pending changes may have no row.
        let unwanted = self.outbox.documents(&self.table, |place| self.is_unwanted(place))?;
        unwanted.iter().try_for_each(|place| self.delete_if_unwanted(place))?;
        if unwanted.iter().all(|place| self.outbox.last_of(place).is_none()) {
            self.subscribed.leaving = false;
            self.put_subscribed();
        }
        Ok(false)
    }

    /// Deletes a document if it is outside the subscription and has no unsent changes.
    pub(super) fn delete_if_unwanted(&mut self, place: &DocumentId) -> Result<(), Error> {
        let pending = self.outbox.of(place);
        if !self.is_unwanted(place) || pending.iter().any(|pending| pending.phase == PendingPhase::Waiting) {
            return Ok(());
        }
        self.keep_accepted(place)?;
        self.scrub.has_dropped = true;
        self.changed.insert(place.clone());
        self.forget_document(place)
    }

    pub(super) fn is_selected_by_content(&self, place: &DocumentId) -> bool {
        self.known.by_id(place.collection).is_some_and(|it| self.known.is_selected_by_content(&it.name, &place.key))
    }

    pub(super) fn is_unwanted(&self, place: &DocumentId) -> bool {
        let collection = self.known.by_id(place.collection);
        collection.is_some_and(|collection| !self.subscribed.wanted.covers(&collection.name, &place.key))
    }
}
