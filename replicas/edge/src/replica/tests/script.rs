//! Runs the golden scripts in `rebase/scripts`. `UPDATE_GOLDENFILES=1` rewrites their results.
//!
//! A command with a prefix, as in `shop: sync`, goes to that edge. Other commands go to the core.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

use goldenscript::{Command, Context, Runner};
use serde_json::{Value, json};
use skerry_channel::limits::PUSH_BYTES_TARGET;
use skerry_channel::message::Pushed;
use skerry_model::ShardId;
use skerry_model::engine::Write;
use skerry_model::env::Clock as _;
use skerry_model::request::{Conditions, Match, WriteRequest};
use skerry_model::testing::CountingRandom;

use super::core::Core;
use super::{Machine, answer, at, enrolled, put};
use crate::replica::Findings;

type Lines = Result<Vec<String>, Box<dyn Error>>;

struct World {
    core: Core,
    backups: BTreeMap<String, Core>,
    edges: BTreeMap<String, Machine>,
    last_timeline: u8,
}

impl World {
    fn new() -> Self {
        Self { core: Core::new(1), backups: BTreeMap::new(), edges: BTreeMap::new(), last_timeline: 2 }
    }

    fn at_core(&mut self, words: &[&str]) -> Lines {
        match *words {
            ["start", policy, ref edges @ ..] => {
                *self = Self::new();
                self.core.set_collection(1, "items", policy.parse()?, None);
                for name in edges {
                    self.edges.insert(name.to_string(), enrolled(name.to_string().leak(), &mut self.core));
                }
            }
            ["copy", from, to] => {
                let from = &self.edges[from];
                let mut copy = Machine::new(from.name);
                (copy.disk, copy.random) = (from.disk.copy(), Arc::new(CountingRandom::new(1)));
                copy.start();
                self.edges.insert(to.to_owned(), copy);
            }
            ["backup", name] => drop(self.backups.insert(name.to_owned(), self.core.restored(0, false))),
            ["restore", name, mode @ ("replay" | "strand")] => {
                self.last_timeline += 1;
                self.core = self.backups[name].restored(self.last_timeline, mode == "replay");
            }
            ["switch-to-linked", name] => self.core = self.backups[name].linked(),
            ["begin-epoch", key] => self.core.begin_epoch(key),
            ["purge", key] => self.core.forget(key),
            ["refuse-all"] => self.core.refuses = Some(""),
            ["accept-all"] => self.core.refuses = None,
            ["get", key] => return Ok(vec![format!("core has {key} {}", self.core.view(key).unwrap_or_default())]),
            _ => {
                let (key, write) = write(words)?;
                self.core.write(key, &write);
            }
        }
        Ok(Vec::new())
    }

    fn at_edge(&mut self, name: &str, words: &[&str]) -> Lines {
        let (core, edge) = (&mut self.core, self.edges.get_mut(name).ok_or("no such edge")?);
        let mut lines = Vec::new();
        match *words {
            ["sync"] => {
                connect(edge, core)?;
                for _ in 0..3 {
                    lines.extend(edge.push(core).iter().map(|outcome| format!("{outcome:?}")));
                    edge.pull(core);
                }
                assert_eq!(edge.replica().counts().unsent, 0);
            }
            ["hello-without-questions"] => drop(edge.hello(core)),
            ["pull"] => drop(edge.pull(core)),
            ["push-first"] => {
                let push = edge.replica().next_push(ShardId::new(0), 1)?.ok_or("nothing to push")?;
                lines.push(format!("{:?}", edge.replica().pushed(push.shard, core.push(&push))?));
            }
            ["push-and-lose-response"] => {
                core.push(&edge.replica().next_push(ShardId::new(0), PUSH_BYTES_TARGET)?.ok_or("nothing to push")?);
                edge.replica().connection_lost();
            }
            ["crash"] => edge.crash(),
            ["enrol", name] => edge.enrol_as(name.to_owned().leak()),
            ["get", key] => lines.push(match edge.read(key) {
                Ok(read) => format!("{key} {} {:?}", Value::Object(read.view.object()?), read.stamp.state),
                Err(problem) => problem.detail,
            }),
            ["stranded"] => {
                for change in edge.replica().stranded(None, usize::MAX)? {
                    lines.push(format!(
                        "{} {} {}: {}",
                        change.id, change.key, change.refusal.kind, change.refusal.detail
                    ));
                }
                lines.extend(lines.is_empty().then(|| "nothing is stranded".to_owned()));
            }
            ["retry", id] => lines.push(match answer(edge.replica().retry_stranded(id.parse()?)) {
                Ok(retried) => format!("{retried:?}"),
                Err(problem) => problem.detail,
            }),
            ["discard", id] => {
                lines.extend(edge.replica().discard_stranded(id.parse()?).err().map(|it| it.to_string()))
            }
            _ => {
                let create_only = words.strip_suffix(&["create-only"]);
                let (key, write) = write(create_only.unwrap_or(words))?;
                let conditions = Conditions { if_match: None, if_none_match: create_only.map(|_| Match::Any) };
                edge.replica().write(&at(key), &WriteRequest { conditions, ..WriteRequest::new(write) })?;
            }
        }
        edge.replica().commit()?;
        Ok(lines)
    }
}

/// Sends a hello, and the questions that follow it after a restore.
pub(super) fn connect(edge: &mut Machine, core: &mut Core) -> Result<(), Box<dyn Error>> {
    let (sent_ms, replica) = (edge.clock.counted_ms(), edge.replica());
    let welcome = core.welcome(&replica.hello());
    let doubtful = if welcome.is_move() { replica.doubtful_changes(&welcome)? } else { Vec::new() };
    let contained = doubtful.iter().filter(|(_, at, version)| core.includes(at, version)).map(|(id, ..)| *id).collect();
    let mut findings = Findings { contained, ..Findings::default() };
    for probe in replica.probes(&welcome)? {
        let (Pushed::Fork { runs, .. } | Pushed::Elsewhere { runs, .. }) = core.push(&probe) else {
            panic!("a probe was taken")
        };
        findings.runs.insert((probe.replica, probe.shard), runs);
    }
    replica.welcomed_with(welcome, sent_ms, &findings)?;
    Ok(())
}

fn write<'a>(words: &[&'a str]) -> Result<(&'a str, Write), Box<dyn Error>> {
    Ok(match *words {
        ["put", key, document] => (key, put(document.parse()?)),
        ["patch", key, patch] => (key, Write::Patch(patch.parse()?)),
        ["inc", key, amount] => (key, Write::Operation(json!({ "inc": amount.parse::<i64>()? }))),
        ["delete", key] => (key, Write::Delete),
        _ => return Err(format!("unknown command {words:?}").into()),
    })
}

impl Runner for World {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        let (mut arguments, mut words) = (command.consume_args(), vec![command.name.as_str()]);
        while let Some(word) = arguments.next_pos() {
            words.push(word);
        }
        arguments.reject_next()?;
        let lines = match &context.prefix {
            Some(edge) => self.at_edge(edge, &words)?,
            None => self.at_core(&words)?,
        };
        Ok(lines.join("\n"))
    }
}

fn check(name: &str) {
    goldenscript::run(&mut World::new(), std::path::Path::new("src/replica/rebase/scripts").join(name)).unwrap();
}

#[test]
fn fork() {
    check("fork");
}

#[test]
fn restore() {
    check("restore");
}

#[test]
fn move_to_linked_cluster() {
    check("move");
}

#[test]
fn ended_epoch() {
    check("ended-epoch");
}

#[test]
fn purged_tombstone() {
    check("purged-tombstone");
}

#[test]
fn new_name() {
    check("new-name");
}

#[test]
fn retry() {
    check("retry");
}
