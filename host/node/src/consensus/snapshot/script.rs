//! Runs the golden scripts in `scripts/`: what the receiver of a snapshot answers to each part. To accept new output, run the
//! tests with `UPDATE_GOLDENFILES=1`.

use std::error::Error;

use goldenscript::{Command, Context, Runner};
use skerry_store::{Row, StateDb as _};
use tokio::runtime::{self, Runtime};

use super::outgoing::Next;
use super::tests::{Node, log_id, vote};
use super::{Part, Reply};
use crate::shard::keys::header;

/// Another node sends the snapshot that ends at entry 9. The receiver has the rows of entry 4.
struct World {
    runtime: Runtime,
    sender: Node,
    receiver: Option<Node>,
    /// The rows that the receiver had first.
    before: Vec<Row>,
}

impl World {
    fn new() -> Self {
        let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("the operating system gives a thread");
        let sender = runtime.block_on(Node::with_rows(1, 9, &[]));
        let receiver = runtime.block_on(Node::with_rows(2, 4, &[]));
        let before = receiver.rows();
        Self { runtime, sender, receiver: Some(receiver), before }
    }

    fn answer(&self, part: Part) -> Result<String, Box<dyn Error>> {
        let receiver = self.receiver.as_ref().ok_or("the receiver does not run")?;
        Ok(match self.runtime.block_on(receiver.take(vote(3), part))? {
            Reply::Wanted(number) => format!("send chunk {number}"),
            Reply::Unknown => "begin again".to_owned(),
            Reply::Installed(vote) => format!("installed; the vote is of term {}", vote.leader_id.term),
        })
    }

    /// The chunk with this number, or the end of the snapshot.
    fn part(&self, number: u64, is_damaged: bool) -> Result<Part, Box<dyn Error>> {
        let id = log_id(9);
        let damaged = |digest: [u8; 32]| if is_damaged { [0; 32] } else { digest };
        Ok(match self.sender.outgoing().chunk(number)? {
            Next::Chunk(chunk) => Part::Chunk { id, number, digest: damaged(chunk.digest), rows: chunk.rows },
            Next::End { digest, header } => Part::End { vote: vote(3), id, digest: damaged(digest), header },
        })
    }
}

impl Runner for World {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let first = arguments.next_pos();
        let number = || first.unwrap_or_default().parse::<u64>();
        let damaged = arguments.next_pos() == Some("damaged");
        arguments.reject_next()?;
        let output = match command.name.as_str() {
            // The sender's term. The receiver has voted in term 3.
            "begin" => self.answer(Part::Begin { vote: vote(number()?), id: log_id(9) })?,
            "begin-other" => self.answer(Part::Begin { vote: vote(3), id: log_id(10) })?,
            "chunk" => self.answer(self.part(number()?, damaged)?)?,
            // All chunks from this one on, and the end.
            "rest" => {
                let mut answer = String::new();
                for number in number()?.. {
                    let part = self.part(number, false)?;
                    let is_end = matches!(part, Part::End { .. });
                    answer = self.answer(part)?;
                    if is_end {
                        break;
                    }
                }
                answer
            }
            "end" => {
                let end = Part::End {
                    vote: vote(3),
                    id: log_id(9),
                    digest: [0; 32],
                    header: header::encode(&header::Header::default()),
                };
                self.answer(end)?
            }
            "crash" => {
                self.receiver = self.receiver.take().map(Node::crash);
                String::new()
            }
            "rows" => {
                let receiver = self.receiver.as_ref().ok_or("the receiver does not run")?;
                let rows = match receiver.rows() {
                    rows if rows == self.sender.rows() => "of entry 9",
                    rows if rows == self.before => "of entry 4",
                    _ => "incomplete",
                };
                format!("{rows}; keyspaces {}", receiver.disk.state().keyspaces().join(" "))
            }
            other => return Err(format!("no command {other}").into()),
        };
        Ok(if output.is_empty() { output } else { output + "\n" })
    }
}

#[track_caller]
fn check(name: &str) {
    let script = std::path::Path::new("src/consensus/snapshot/scripts").join(name);
    goldenscript::run(&mut World::new(), script).expect("the script exists");
}

#[test]
fn a_transfer_continues_after_losses() {
    check("transfers");
}

#[test]
fn wrong_parts_are_rejected() {
    check("rejections");
}

#[test]
fn a_crash_leaves_one_generation() {
    check("crashes");
}
