//! Runs the golden scripts in `scripts/`, one file for each behaviour. To accept new output, run the tests with
//! `UPDATE_GOLDENFILES=1`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;

use goldenscript::{Command, Context, Runner};
use skerry_model::{NodeId, Nonce};

use super::copies::{Copies, Stamp};
use super::directory::{Answer, Directory};
use super::reader::Reader;
use super::slots::{Slot, Touched};
use super::*;
use crate::limits::GRANT_LIFETIME;

/// A leader and its readers. Messages arrive within a millisecond.
struct World {
    now: Duration,
    directory: Directory,
    readers: BTreeMap<u64, (Reader, Asked)>,
    caches: BTreeMap<u64, CacheNode>,
    /// Readers that get no updates.
    silent: BTreeSet<u64>,
}

struct CacheNode {
    copies: Copies,
    asked: Asked,
    /// The stamp of the copy that it has in each slot.
    kept: BTreeMap<Slot, Stamp>,
}

const MILLISECOND: Duration = Duration::from_millis(1);

impl World {
    fn new() -> Self {
        let directory = Directory::new(Term::new(1), 7, TIMING);
        let (readers, caches) = (BTreeMap::new(), BTreeMap::new());
        Self { now: Duration::from_secs(60), directory, readers, caches, silent: BTreeSet::new() }
    }

    /// A millisecond passes, in which the leader sends the updates that are due.
    fn pass(&mut self, output: &mut String) -> Result<(), Box<dyn Error>> {
        self.now += MILLISECOND;
        for (id, (reader, asked)) in &mut self.readers {
            let node = ReaderId::Node(NodeId::new(*id));
            let lease = self.now + GRANT_LIFETIME;
            if let Answer::Update(update) = self.directory.answer(node, asked.session, self.now, lease)
                && !self.silent.contains(id)
            {
                let grant = if update.left.is_zero() { "not extended" } else { "extended" };
                if update.slots != (SlotChange::Change { close: Vec::new(), reopen: Vec::new() }) {
                    writeln!(output, "node {id}: {}, floor {}, {grant}", described(&update.slots), update.floor)?;
                }
                *asked = reader.update(&update, self.now).ok_or("the update is not the next one")?;
                self.directory.asked(node, *asked, self.now);
            }
        }
        for (id, cache) in &mut self.caches {
            let (node, lease) = (cache_id(*id), self.now + GRANT_LIFETIME);
            if let Answer::Update(update) = self.directory.answer(node, cache.asked.session, self.now, lease)
                && !self.silent.contains(id)
            {
                if update.slots != (SlotChange::Change { close: Vec::new(), reopen: Vec::new() }) {
                    writeln!(output, "cache {id}: {}", described(&update.slots))?;
                }
                cache.asked = cache.copies.update(&update, self.now).ok_or("the update is not the next one")?;
                self.directory.asked(node, cache.asked, self.now);
            }
        }
        Ok(())
    }
}

fn cache_id(id: u64) -> ReaderId {
    let port = u16::try_from(id).expect("the ids in the scripts are small");
    ReaderId::Cache(CacheId { http: ([127, 0, 0, 1], port).into(), run: Nonce::from_bytes([0; 16]) })
}

fn described(change: &SlotChange) -> String {
    let list = |slots: &[Slot]| slots.iter().map(|slot| slot.0.to_string()).collect::<Vec<_>>().join(" ");
    match change {
        SlotChange::CloseAll => "everything is closed".to_owned(),
        SlotChange::OpenAllBut(closed) if closed.is_empty() => "everything is open".to_owned(),
        SlotChange::OpenAllBut(closed) => format!("everything is open but {}", list(closed)),
        SlotChange::Change { close, reopen } if reopen.is_empty() => format!("{} closes", list(close)),
        SlotChange::Change { close, reopen } if close.is_empty() => format!("{} reopens", list(reopen)),
        SlotChange::Change { close, reopen } => format!("{} closes, {} reopens", list(close), list(reopen)),
    }
}

impl Runner for World {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let mut numbers = Vec::new();
        while let Some(argument) = arguments.next_pos() {
            numbers.push(argument.parse::<u64>()?);
        }
        let index: Option<u64> = arguments.take_key("index").map(str::parse).transpose()?;
        arguments.reject_next()?;
        let mut output = String::new();
        let slot = |number: &u64| Ok::<_, Box<dyn Error>>(Slot(u16::try_from(*number)?));
        let slots = || Ok::<_, Box<dyn Error>>(Touched::Slots(numbers.iter().map(slot).collect::<Result<_, _>>()?));
        let touched = || if numbers.is_empty() { Ok(Touched::All) } else { slots() };
        let first = || numbers.first().copied().ok_or("name a node");
        match command.name.as_str() {
            // Nodes begin to read.
            "begin" => {
                for id in numbers {
                    let session = self.directory.new_session();
                    let mut reader = Reader::new(TIMING);
                    let asked = reader.begin(session, self.now);
                    self.directory.asked(ReaderId::Node(NodeId::new(id)), asked, self.now);
                    self.readers.insert(id, (reader, asked));
                    self.silent.remove(&id);
                }
            }
            "begin-cache" => {
                for id in numbers {
                    let mut copies = Copies::new(TIMING);
                    let asked = copies.begin(self.directory.new_session(), self.now);
                    self.directory.asked(cache_id(id), asked, self.now);
                    self.caches.insert(id, CacheNode { copies, asked, kept: BTreeMap::new() });
                    self.silent.remove(&id);
                }
            }
            // A cache node asks for a copy of a document in a slot.
            "fetch" => {
                let (id, slot, lease) = (first()?, slot(&numbers[1])?, self.now + GRANT_LIFETIME);
                let cache = self.caches.get_mut(&id).ok_or("begin first")?;
                let lent = self.directory.lend(cache_id(id), cache.asked.session, slot, self.now, lease);
                match lent.zip(cache.copies.stamp(slot, self.now)) {
                    Some((floor, stamp)) => {
                        cache.kept.insert(slot, stamp);
                        writeln!(output, "lent, as of entry {floor}")?;
                    }
                    None => writeln!(output, "refused")?,
                }
            }
            // Whether a cache node answers reads from its copy.
            "copy" => {
                let (cache, slot) = (self.caches.get(&first()?).ok_or("begin first")?, slot(&numbers[1])?);
                let (kept, current) = (cache.kept.get(&slot).copied(), cache.copies.stamp(slot, self.now));
                writeln!(output, "{}", if kept.is_some() && kept == current { "current" } else { "not current" })?;
            }
            "pass" => {
                for _ in 0..first()? {
                    self.pass(&mut output)?;
                }
            }
            // Nodes do not get the updates of the leader from now on.
            "silence" => self.silent.extend(numbers),
            // A write to some slots arrives, or one to all slots.
            "close" => self.directory.close(&touched()?, self.now),
            // The write is done. With `index=`, its record is applied here.
            "reopen" => self.directory.reopen(&touched()?, index, self.now),
            "close-for-good" => self.directory.close_for_good(),
            // Whether a record that changes these slots may be proposed.
            "free" => match self.directory.is_free(&touched()?, self.now) {
                Ok(()) => writeln!(output, "free")?,
                Err((ends, _)) => writeln!(output, "read by others for up to {:?}", ends - self.now)?,
            },
            // How a node, and the leader as node 1, reads a slot.
            "read" => {
                let (node, touched) = (first()?, Touched::Slots(BTreeSet::from([slot(&numbers[1])?])));
                let floor = match self.readers.get(&node) {
                    Some((reader, _)) => reader.may_read(&touched, self.now),
                    None => self.directory.may_read(&touched, self.now, self.now + GRANT_LIFETIME),
                };
                match floor {
                    Some(floor) => writeln!(output, "from its own rows, with entry {floor} applied")?,
                    None => writeln!(output, "asks for the read index")?,
                }
            }
            other => return Err(format!("no command {other}").into()),
        }
        Ok(output)
    }
}

#[track_caller]
fn check(name: &str) {
    let script = std::path::Path::new("src/scripts").join(name);
    goldenscript::run(&mut World::new(), script).expect("the script exists");
}

#[test]
fn a_write_closes_its_document_everywhere_first() {
    check("writes");
}

#[test]
fn documents_that_are_written_often_stay_closed() {
    check("hot-documents");
}

#[test]
fn silent_and_slow_readers_delay_a_write_once() {
    check("slow-readers");
}

#[test]
fn a_cache_node_reads_what_it_has_fetched() {
    check("cache-nodes");
}

#[test]
fn nothing_opens_again_before_a_handover() {
    check("handover");
}
