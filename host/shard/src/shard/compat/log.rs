//! The stored form of effects, catalog changes and notes. [`Effect`], [`CatalogStep`] and [`LinkNote`] are released, and cannot get
//! further variants. So a later variant is stored as an *addition* beside a *carrier*, a released variant that changes nothing.
//!
//! | variant | carrier |
//! |---|---|
//! | [`LogEffect::Repeatable`] | [`Effect::Nothing`] |
//! | [`CatalogChange::Setting`] | a [`CatalogStep::RaiseFormat`] to format 16 |
//! | `Note::ConsumeWork` | a [`LinkNote::Reissue`] in collection 0. Its key has the id, and since format 17 the decider |

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::limits::KEY_BYTES_MAX;
use skerry_model::{ClusterId, CollectionId, NodeId, Nonce, Timeline, VersionId};

use crate::shard::catalog::CatalogStep;
use crate::shard::catalog::change::{CatalogChange, SettingStep};
use crate::shard::format::Format;
use crate::shard::keys::answer::ErasedViews;
use crate::shard::keys::attachment::FileChange;
use crate::shard::keys::block::Block;
use crate::shard::keys::clock::ClockEvent;
use crate::shard::keys::decided::{Decider, WorkOutcome};
use crate::shard::keys::erasure::Erasure;
use crate::shard::keys::file_notes::FileNote;
use crate::shard::keys::refused::ListedWork;
use crate::shard::keys::reissued::Reissued;
use crate::shard::keys::stranded::TornDocuments;
use crate::shard::log_effect::{LogEffect, LogRecord, Note, RepeatableEffect};
use crate::shard::record::{Effect, LinkNote, Record};

/// No collection has this id.
const NO_COLLECTION: CollectionId = CollectionId::new(0);

/// The addition to an effect, in records and in calls between nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum EffectAddition {
    Step(SettingStep),
    ListWork(Vec<ListedWork>),
    DiscardWork(Vec<Nonce>),
    HideHistory(Vec<Erasure>),
    Scrubbed(NodeId, Timeline, VersionId),
    File(Box<FileChange>),
    FileCursor(ClusterId, bool, Bytes),
    RemoveViews(Vec<ErasedViews>),
    NoteFiles(FileNote),
    Clock(ClockEvent),
    ListTorn(TornDocuments),
    DecideWork(Vec<(Nonce, Decider)>),
    Block(Block),
}

impl From<RepeatableEffect> for EffectAddition {
    fn from(effect: RepeatableEffect) -> Self {
        match effect {
            RepeatableEffect::ListWork(work) => Self::ListWork(work),
            RepeatableEffect::DiscardWork(ids) => Self::DiscardWork(ids),
            RepeatableEffect::DecideWork(decisions) => Self::DecideWork(decisions),
            RepeatableEffect::HideHistory(erasures) => Self::HideHistory(erasures),
            RepeatableEffect::Scrubbed { node, timeline, up_to } => Self::Scrubbed(node, timeline, up_to),
            RepeatableEffect::RemoveViews(views) => Self::RemoveViews(views),
            RepeatableEffect::NoteFiles(note) => Self::NoteFiles(note),
            RepeatableEffect::Clock(event) => Self::Clock(event),
            RepeatableEffect::ListTorn(torn) => Self::ListTorn(torn),
            RepeatableEffect::Block(block) => Self::Block(block),
            RepeatableEffect::File(change) => Self::File(change),
            RepeatableEffect::FileCursor { cluster, is_pull, position } => Self::FileCursor(cluster, is_pull, position),
        }
    }
}

impl EffectAddition {
    /// `None` for a change of the catalog.
    #[must_use]
    pub fn into_repeatable(self) -> Option<RepeatableEffect> {
        Some(match self {
            Self::Step(_) => return None,
            Self::ListWork(work) => RepeatableEffect::ListWork(work),
            Self::DiscardWork(ids) => RepeatableEffect::DiscardWork(ids),
            Self::DecideWork(decisions) => RepeatableEffect::DecideWork(decisions),
            Self::HideHistory(erasures) => RepeatableEffect::HideHistory(erasures),
            Self::Scrubbed(node, timeline, up_to) => RepeatableEffect::Scrubbed { node, timeline, up_to },
            Self::RemoveViews(views) => RepeatableEffect::RemoveViews(views),
            Self::NoteFiles(note) => RepeatableEffect::NoteFiles(note),
            Self::Clock(event) => RepeatableEffect::Clock(event),
            Self::ListTorn(torn) => RepeatableEffect::ListTorn(torn),
            Self::Block(block) => RepeatableEffect::Block(block),
            Self::File(change) => RepeatableEffect::File(change),
            Self::FileCursor(cluster, is_pull, position) => RepeatableEffect::FileCursor { cluster, is_pull, position },
        })
    }
}

/// A change of the catalog, in rows and in calls between nodes.
#[derive(Debug)]
pub struct StoredChange {
    pub step: CatalogStep,
    pub addition: Option<SettingStep>,
}

impl From<CatalogChange> for StoredChange {
    fn from(change: CatalogChange) -> Self {
        match change {
            CatalogChange::Base(step) => Self { step, addition: None },
            CatalogChange::Setting(step) => {
                Self { step: CatalogStep::RaiseFormat(Format::SELECTORS), addition: Some(step) }
            }
        }
    }
}

impl From<StoredChange> for CatalogChange {
    fn from(StoredChange { step, addition }: StoredChange) -> Self {
        addition.map_or(Self::Base(step), Self::Setting)
    }
}

impl From<LogRecord> for Record {
    fn from(LogRecord { format, proposed, effect }: LogRecord) -> Self {
        let (carrier, addition) = match effect {
            LogEffect::Base(effect) => (effect, None),
            LogEffect::Setting(version, step) => {
                let StoredChange { step, addition } = CatalogChange::Setting(step).into();
                (Effect::Catalog { version, step }, addition.map(EffectAddition::Step))
            }
            LogEffect::Repeatable(effect) => (Effect::Nothing, Some(effect.into())),
        };
        Self { addition, ..Self::new(format, proposed, carrier) }
    }
}

impl From<Record> for LogRecord {
    fn from(Record { format, proposed, effect, addition }: Record) -> Self {
        let effect = match (effect, addition) {
            (Effect::Catalog { version, .. }, Some(EffectAddition::Step(step))) => LogEffect::Setting(version, step),
            (Effect::Nothing, Some(addition)) => {
                addition.into_repeatable().map_or(LogEffect::Base(Effect::Nothing), LogEffect::Repeatable)
            }
            (effect, _) => LogEffect::Base(effect),
        };
        Self { format, proposed, effect }
    }
}

#[doc(hidden)]
impl LinkNote {
    /// The stored form of `Note::ConsumeWork`.
    #[must_use]
    pub fn deciding(id: Nonce, decider: Option<&Decider>) -> Self {
        let mut key = id.to_string();
        if let Some(Decider { outcome, name, keeps_content }) = decider {
            let outcome = OUTCOMES.iter().position(|known| known == outcome).expect("the list has every outcome");
            let name = name.replace(char::is_control, " ");
            key = format!("{key} {outcome} {} {name}", u8::from(*keeps_content));
            key.truncate(key.floor_char_boundary(KEY_BYTES_MAX));
        }
        Self::Reissue((NO_COLLECTION, key.parse().expect("a short line of text is a key")), Reissued::default())
    }

    pub(in crate::shard) fn decode(&self) -> Note<'_> {
        match self {
            Self::Reissue((NO_COLLECTION, key), _) if let Some(note) = consumption(key.as_str()) => note,
            note => Note::Base(note),
        }
    }
}

/// A note has the position in this list.
const OUTCOMES: [WorkOutcome; 4] =
    [WorkOutcome::Applied, WorkOutcome::AppliedInPart, WorkOutcome::Retried, WorkOutcome::Discarded];

fn consumption(key: &str) -> Option<Note<'static>> {
    let mut words = key.splitn(4, ' ');
    let id = words.next()?.parse().ok()?;
    let Some(outcome) = words.next() else { return Some(Note::ConsumeWork(id, None)) };
    let outcome = *OUTCOMES.get(outcome.parse::<usize>().ok()?)?;
    let keeps_content = words.next()? == "1";
    Some(Note::ConsumeWork(id, Some(Decider { outcome, name: words.next()?.to_owned(), keeps_content })))
}
