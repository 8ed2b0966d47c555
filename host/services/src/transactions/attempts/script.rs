//! Runs the golden scripts of [`CommitAttempt`], and tries each reply at each position.

use std::error::Error;
use std::path::Path;

use goldenscript::{Command, Context, Runner};
use skerry_model::{Nonce, Scn, ShardId};

use super::machine::{AttemptEnd, CommitAttempt};
use super::{Logged, PartLog, Window};
use crate::messages::transaction::Role;
use crate::shard::transaction::Attempt;

const REPLIES: [&str; 5] = ["prepared", "empty", "committed", "refused", "unknown"];

fn begin(shards: impl Iterator<Item = u16>) -> CommitAttempt {
    CommitAttempt::new(|| Nonce::from_bytes([7; 16]), shards.map(ShardId::new).collect(), Window::FIRST)
}

/// Gives the next visit a reply. The leader has reached an SCN of `ms`.
fn reply(attempt: &mut CommitAttempt, reply: &str, ms: u64) -> Option<AttemptEnd> {
    let (visit, scn) = (attempt.next(), Scn::at_millis(ms));
    let logged = match (reply, PartLog::of(&visit.role, scn, visit.window.time)) {
        ("prepared", PartLog::Prepare(prepared)) => Logged::Prepared(prepared, scn, Vec::new()),
        ("prepared", PartLog::Commit(..)) => {
            let other = Attempt { id: Nonce::from_bytes([8; 16]), coordinator: ShardId::new(0), deadline: scn };
            Logged::Prepared(other, scn, Vec::new())
        }
        ("empty", _) => Logged::Empty,
        ("committed", _) => Logged::Committed,
        ("refused", _) => Logged::Refused,
        ("unknown", _) => Logged::Unknown,
        _ => panic!("{reply} is none of {REPLIES:?}"),
    };
    attempt.record(logged)
}

fn listed(intents: impl Iterator<Item = (ShardId, Scn)>) -> String {
    let listed: Vec<_> = intents.map(|(shard, scn)| format!("{shard}@{}", scn.millis())).collect();
    format!("[{}]", listed.join(" "))
}

#[derive(Default)]
struct Script {
    attempt: Option<CommitAttempt>,
    shards: Vec<u16>,
}

impl Script {
    fn next_visit(&self, attempt: &CommitAttempt) -> String {
        let visit = attempt.next();
        let role = match visit.role {
            Role::First { coordinator, .. } => format!("first, coordinator {coordinator}"),
            Role::Middle(attempt) => format!("middle, deadline {}", attempt.deadline.millis()),
            Role::Coordinator { participants: None, .. } => "coordinator alone".to_owned(),
            Role::Coordinator { participants: Some(it), .. } => {
                format!("coordinator of {}, deadline {}", listed(it.intents.into_iter()), it.attempt.deadline.millis())
            }
        };
        format!("visit {} after {}: {role}", self.shards[visit.part], visit.window.after.millis())
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let (mut arguments, mut numbers) = (command.consume_args(), Vec::<u16>::new());
        while let Some(argument) = arguments.next_pos() {
            numbers.push(argument.parse()?);
        }
        let (attempt, end) = if command.name == "begin" {
            self.shards = numbers;
            (begin(self.shards.iter().copied()), None)
        } else {
            let mut attempt = self.attempt.take().ok_or("no attempt is open")?;
            let end = reply(&mut attempt, &command.name, numbers.first().map_or(0, |ms| u64::from(*ms)));
            (attempt, end)
        };
        Ok(match end {
            None => {
                let visit = self.next_visit(&attempt);
                self.attempt = Some(attempt);
                visit
            }
            Some(AttemptEnd::Committed) => "committed".to_owned(),
            Some(AttemptEnd::Aborted(intents)) => {
                format!("aborted, drop {}", listed(intents.into_iter().map(|(shard, id)| (shard, id.scn))))
            }
            Some(AttemptEnd::InDoubt(None)) => "in doubt".to_owned(),
            Some(AttemptEnd::InDoubt(Some(it))) => format!("in doubt until {}", it.deadline.millis()),
        })
    }
}

#[test]
fn scripts() {
    for name in ["commits", "aborts", "doubts"] {
        let path = Path::new("src/transactions/attempts/scripts").join(name);
        goldenscript::run(&mut Script::default(), path).expect("the script exists");
    }
}

#[test]
fn all_intents_are_dropped_exactly_if_the_coordinator_cannot_have_committed() {
    const SHARDS: u16 = 4;
    for number in 0..REPLIES.len().pow(SHARDS.into()) {
        let replies: Vec<_> = (0..SHARDS).map(|at| REPLIES[number / REPLIES.len().pow(at.into()) % 5]).collect();
        let (mut attempt, mut standing) = (begin(0..SHARDS), Vec::new());
        let (shard, end) = (0..SHARDS)
            .find_map(|shard| {
                let name = replies[usize::from(shard)];
                standing.extend((name == "prepared").then_some(ShardId::new(shard)));
                Some((shard, reply(&mut attempt, name, 10 + u64::from(shard))?))
            })
            .expect("the coordinator ends it");
        let may_have_committed = shard == SHARDS - 1 && replies[3] != "refused";
        match end {
            AttemptEnd::Aborted(dropped) => {
                let dropped: Vec<_> = dropped.into_iter().map(|(shard, _)| shard).collect();
                assert!(!may_have_committed && dropped == standing, "{replies:?}");
            }
            AttemptEnd::Committed => assert!(may_have_committed && replies[3] == "committed", "{replies:?}"),
            AttemptEnd::InDoubt(_) => assert!(may_have_committed && replies[3] != "committed", "{replies:?}"),
        }
    }
}

#[test]
fn the_time_of_late_attempts_triples_up_to_its_limit() {
    let windows = std::iter::successors(Some(Window::FIRST), |window| Some(window.longer(Scn::ZERO)));
    let times: Vec<_> = windows.take(4).map(|window| (window.time.as_secs(), window.is_longest())).collect();
    assert_eq!(times, [(3, false), (9, false), (27, true), (27, true)]);
}
