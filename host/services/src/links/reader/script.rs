//! Runs the golden scripts of the [`Reader`]. A script plays the source and the merges, and keeps the rows as `apply` would.
//!
//! A document is `KEY`, `KEY@GROUP`, or `COLLECTION/KEY`. This cluster shares `notes`, lacks `new`, and has deleted `gone`.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::sync::Arc;

use goldenscript::{Command, Context, Runner};
use skerry_channel::pull::Position;
use skerry_model::engine::Version;
use skerry_model::policy::Policy;
use skerry_model::request::Address;
use skerry_model::{ClusterId, CollectionId, Epoch, Nonce, PluginDigest, Scn, Secret, ShardId, Timeline, VersionId};

use super::super::follow::Followed;
use super::super::message::{Answer, Question, RangeDigest, Reach, Then, Urgency, Want, Wish};
use super::machine::{Effect, Event, Next, Reader, Standing};
use crate::messages::link::{HeldPart, LinkedDocument, LinkedFacts, MergeOutcome};
use crate::shard::catalog::links::{LinkStep, OwnCluster};
use crate::shard::catalog::shared::{Birth, End};
use crate::shard::catalog::{Catalog, CatalogStep};
use crate::shard::keys::link::{Hold, HoldKey, LinkCursor, LinkProgress, PullEffect, RemoteShard, Round};

const OWN: ClusterId = ClusterId::from_bytes([1; 16]);
const ROUND: Round = Round { timeline: Timeline::from_bytes([2; 16]), number: 0 };
const REMOTE: RemoteShard = RemoteShard { cluster: ClusterId::from_bytes([3; 16]), shard: ShardId::new(0) };
const NOW_MS: u64 = 1_000_000;

type Outcome<T> = Result<T, Box<dyn Error>>;

fn birth(collection: &str) -> Birth {
    let number = ["notes", "new", "gone"].iter().position(|name| *name == collection).expect("it is one of the three");
    Birth { cluster: OWN, timeline: ROUND.timeline, id: CollectionId::new(u32::try_from(number).unwrap() + 2) }
}

fn create(catalog: &Catalog, name: &str) -> Catalog {
    let (name, policy, text) = (name.parse().unwrap(), Policy::Json, Vec::new());
    let (template, settle, inbox, local) = (None, false, None, false);
    catalog.after(&CatalogStep::CreateCollection { name, policy, template, text, settle, inbox, local })
}

fn catalog() -> Catalog {
    let own = OwnCluster { cluster: OWN, timeline: ROUND.timeline, secret: Secret::new(Nonce::from_bytes([4; 16])) };
    let mut catalog = create(&Catalog::default().after(&CatalogStep::Links(LinkStep::Begin(own))), "notes");
    catalog.links.ended.insert(birth("gone"), End::Deleted);
    catalog
}

fn document(text: &str) -> Outcome<LinkedDocument> {
    let (name, group) = text.split_once('@').map_or((text, None), |(name, group)| (name, Some(group)));
    let (collection, key) = name.split_once('/').unwrap_or(("notes", name));
    let facts = Some(Box::new(LinkedFacts { group: group.map(str::parse).transpose()?, ..LinkedFacts::default() }));
    let (collection, key, epoch, version) = (collection.parse()?, key.parse()?, Epoch::new(0), Version::default());
    Ok(LinkedDocument { collection, key, epoch, version, view: None, via: None, changes: None, facts })
}

fn outcome(text: &str) -> MergeOutcome {
    match text {
        "complete" => MergeOutcome::Complete,
        "other-view" => MergeOutcome::OtherView,
        "incomplete" => MergeOutcome::Incomplete,
        "deferred" => MergeOutcome::Deferred,
        "forked" => MergeOutcome::Forked(Epoch::new(1)),
        reason => MergeOutcome::Held(reason.to_owned()),
    }
}

fn position(at: u64) -> VersionId {
    VersionId::last_of(Scn::from_bits(at))
}

fn words<T>(items: impl IntoIterator<Item = T>, word: impl Fn(T) -> String) -> String {
    format!("[{}]", items.into_iter().map(word).collect::<Vec<_>>().join(" "))
}

fn described(wish: &Wish) -> String {
    let want = |want: &Want| {
        let group = want.group.map(|group| format!("@{group}")).unwrap_or_default();
        format!("{}{group}>{}", want.key, want.after.scn.bits())
    };
    match wish {
        Wish::Documents { wanted, .. } => format!("documents {}", words(wanted, want)),
        Wish::Chunk(_, number) => format!("part {number} of a plugin"),
        Wish::Batch(_) | Wish::Verify(_) => unreachable!("the rows decide about these"),
    }
}

struct Script {
    catalog: Arc<Catalog>,
    progress: LinkProgress,
    holds: BTreeMap<HoldKey, Hold>,
    question: Option<Question>,
    reader: Option<Reader>,
}

impl Script {
    fn ask(&mut self, wish: Wish) {
        let part =
            |(name, key): &HoldKey| (name.clone(), if key.is_some() { HeldPart::Many } else { HeldPart::Collection });
        self.question = Some(Question {
            shard: REMOTE.shard,
            reader: ROUND,
            step: self.progress.step,
            cursor: self.progress.cursor.clone(),
            held: self.holds.keys().rev().map(part).collect(),
            catalog: None,
            arriving: [].into(),
            removed: [].into(),
            wish,
            ahead: None,
            is_merged: true,
        });
    }

    fn wish(&self, name: &str) -> Outcome<Wish> {
        let want = |((collection, key), hold): (&HoldKey, &Hold)| {
            let at = Address { collection: collection.clone(), key: key.clone()? };
            Some(Want { group: hold.is_tied.then_some(0), ..Want::new(at, hold.after) })
        };
        Ok(match name {
            "batch" => Wish::Batch(Urgency::Patient),
            "catch-up" => Wish::Batch(Urgency::CatchUp(self.catalog.version)),
            "whole" => Wish::Batch(Urgency::Whole),
            "retry" => Wish::Documents {
                wanted: self.holds.iter().filter_map(want).collect(),
                then: Then::Retried { last: None },
            },
            "verify" => Wish::Verify(RangeDigest { collection: "notes".parse()?, after: None, last: None, digest: 0 }),
            _ => return Err(format!("{name} is no wish").into()),
        })
    }

    fn answer(&mut self, command: &Command) -> Outcome<Vec<Effect>> {
        let (question, mut arguments) = (self.question.clone().ok_or("nothing was asked")?, command.consume_args());
        let mut flag = |name| arguments.take_key(name) == Some("true");
        let (more, is_piece, has_catalog) = (flag("more"), flag("piece"), flag("catalog"));
        let to = arguments.take_key("to").map(str::parse::<u64>).transpose()?;
        let covered = arguments.take_key("covered").map(str::parse).transpose()?;
        let documents = std::iter::from_fn(|| arguments.next_pos()).map(document).collect::<Outcome<Vec<_>>>()?;
        arguments.reject_next()?;
        let reach = match (to, &question.wish) {
            (Some(to), _) => {
                let (catalog, position) = (self.catalog.version, Position::Feed { after: position(to) });
                let after = question.cursor.as_ref().and_then(LinkCursor::in_feed).unwrap_or(VersionId::ZERO);
                Reach::Batch {
                    after,
                    to: LinkCursor { source: ROUND, reader: ROUND, catalog, position, merged: None },
                    more,
                }
            }
            (None, Wish::Documents { wanted, .. }) => Reach::Documents(covered.unwrap_or(wanted.len())),
            (None, Wish::Verify(_)) => Reach::Verified(10, None),
            (None, Wish::Chunk(..) | Wish::Batch(_)) => Reach::Chunk(None),
        };
        let names = documents.iter().map(|document| &document.collection).chain(question.held.keys());
        let answer = Answer {
            version: self.catalog.version,
            catalog: has_catalog.then(|| self.catalog.for_clusters()),
            births: names.map(|name| (name.clone(), birth(name.as_str()))).collect(),
            documents,
            reach,
            is_ahead: false,
            is_piece,
            keys: Vec::new(),
            announced: Vec::new(),
        };
        let (progress, catalog) = (self.progress.clone(), self.catalog.version);
        let standing = Standing { remote: REMOTE, round: ROUND, is_merged: true, progress, catalog };
        let (reader, effects) = Reader::begin(standing, question, answer)?;
        self.reader = Some(reader);
        Ok(effects)
    }

    fn step(&mut self, event: Event) -> Outcome<Vec<Effect>> {
        let (reader, effects) = self.reader.take().ok_or("nothing was answered")?.step(NOW_MS, event)?;
        self.reader = Some(reader);
        Ok(effects)
    }

    fn apply(&mut self, PullEffect { progress, holds, .. }: PullEffect) -> String {
        assert_eq!(progress.step, self.progress.step + 1);
        let cursor = progress.cursor.as_ref().and_then(LinkCursor::in_feed).map(|after| after.scn.bits().to_string());
        let mut line = format!("log cursor {}", cursor.as_deref().unwrap_or("none"));
        line += if progress.caught_up > self.progress.caught_up { ", caught up" } else { "" };
        for (key, hold) in holds {
            let name = key.1.as_ref().map_or_else(|| key.0.to_string(), ToString::to_string);
            match hold {
                Some(hold) => {
                    write!(line, "\n  hold {name}{}: {}", if hold.is_tied { ", tied" } else { "" }, hold.reason)
                        .unwrap();
                    self.holds.insert(key, hold);
                }
                None if self.holds.remove(&key).is_some() => write!(line, "\n  release {name}").unwrap(),
                None => {}
            }
        }
        self.progress = LinkProgress { held: self.holds.len() as u64, ..progress };
        line
    }

    fn carry_out(&mut self, effect: Effect) -> Outcome<String> {
        Ok(match effect {
            Effect::Admit => {
                let held = |((collection, key), hold): (HoldKey, Hold)| Some((Address { collection, key: key? }, hold));
                let holds = self.holds.clone().into_iter().filter_map(held).collect();
                let effects = self.step(Event::Admitted(Arc::clone(&self.catalog), holds))?;
                return self.carry_out_all(effects);
            }
            Effect::FollowCatalog(_) => "follow the catalog".to_owned(),
            Effect::StoreChunk(..) => "store the part".to_owned(),
            Effect::BeComplete => "wait for all committed versions".to_owned(),
            Effect::LogStep(step) => {
                format!("log {}", if matches!(step, LinkStep::Pieces(_)) { "Pieces" } else { "Whole" })
            }
            Effect::Merge { arrival, documents, .. } => {
                let pieces = if arrival.is_piece { " as pieces" } else { "" };
                format!("merge {}{pieces}", words(&documents, |(_, document)| document.key.to_string()))
            }
            Effect::EndFork(at, _) => format!("end the fork of {at}"),
            Effect::CountVerified(count) => format!("count {count} as verified"),
            Effect::ReportDifference(at, outcome) => format!("report {at}: {outcome:?}"),
            Effect::LogKeys(keys) => format!("log {} keys", keys.len()),
            Effect::LogProgress(pulled) => self.apply(*pulled),
            Effect::NoteCaughtUp => "end the wait if caught up".to_owned(),
            Effect::Ask(Next::FromRows { may_retry, may_verify }) => {
                format!("ask from the rows, retry={may_retry} verify={may_verify}")
            }
            Effect::Ask(Next::Continue { step, .. }) if step != self.progress.step => {
                return Err("the step differs".into());
            }
            Effect::Ask(Next::Instead(wish) | Next::Continue { wish, .. }) => {
                let line = format!("ask for {}", described(&wish));
                self.ask(wish);
                line
            }
        })
    }

    fn carry_out_all(&mut self, effects: Vec<Effect>) -> Outcome<String> {
        Ok(effects.into_iter().map(|effect| self.carry_out(effect)).collect::<Outcome<Vec<_>>>()?.join("\n"))
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Outcome<String> {
        let mut arguments = command.consume_args();
        let values: Vec<_> = std::iter::from_fn(|| arguments.next_pos()).collect();
        let effects = match (command.name.as_str(), values.as_slice()) {
            ("ask", [wish]) => return self.wish(wish).map(|wish| self.ask(wish)).map(|()| String::new()),
            ("create", [name]) => {
                self.catalog = Arc::new(create(&self.catalog, name));
                return Ok(String::new());
            }
            ("answer", _) => self.answer(command)?,
            ("merged", outcomes) => {
                self.step(Event::Merged(outcomes.iter().copied().map(outcome).collect(), Vec::new()))?
            }
            ("followed", []) => self.step(Event::Followed(Followed::Done { clashes: Vec::new() }))?,
            ("needs", [chunk]) => self.step(Event::Followed(Followed::Needs(PluginDigest::of(b""), chunk.parse()?)))?,
            ("stored", next) => self.step(Event::ChunkStored(next.first().map(|next| next.parse()).transpose()?))?,
            _ => return Err(format!("unknown command {}", command.name).into()),
        };
        self.carry_out_all(effects)
    }
}

#[test]
fn golden_scripts() {
    for file in std::fs::read_dir("src/links/reader/scripts").unwrap() {
        let (catalog, progress) = (Arc::new(catalog()), LinkProgress::default());
        let mut script = Script { catalog, progress, holds: BTreeMap::new(), question: None, reader: None };
        goldenscript::run(&mut script, file.unwrap().path()).unwrap();
    }
}
