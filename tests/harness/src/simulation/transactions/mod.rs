//! Clients that run transactions, and the checks of what they saw.
//!
//! The documents are *lists*. Each transaction has a number, and appends it to some lists as a new field. So every read
//! tells exactly which transactions came before it.

mod clients;
pub mod history;
mod versions;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use skerry_host::limits::{ATTEMPT_DEADLINE, ELECTION_TIMEOUT_MAX};
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::request::{Address, WriteRequest};

pub(super) use self::clients::ListClients;
pub(super) use self::versions::{Versions, versions_after};
use super::{HEAL_US_MAX, REGISTERS, World};
use crate::checkers::loss::Loss;

const LISTS: usize = 8;
/// How long intents may stand while a majority of the nodes works: their deadline, and an election with a second round.
pub const INTENTS_STAND_MAX: Duration = ATTEMPT_DEADLINE.saturating_add(ELECTION_TIMEOUT_MAX.saturating_mul(3));

/// The numbers in a list.
pub type Items = BTreeSet<usize>;

/// The address of a list. Half of the lists are strict documents, the others merge.
fn list(number: usize) -> Address {
    let collection = REGISTERS[number % REGISTERS.len()].0;
    format!("{collection}/list-{number}").parse().expect("it is a valid address")
}

pub(super) fn lists() -> impl Iterator<Item = Address> {
    (0..LISTS).map(list)
}

/// The write that appends a number to a list.
#[must_use]
pub fn append(number: usize) -> WriteRequest {
    WriteRequest::new(Write::Patch(json!({ number.to_string(): 0 })))
}

/// The numbers in a list. A list that does not exist is empty.
///
/// # Panics
/// If the document is no list.
#[must_use]
pub fn items(view: Option<&View>) -> Items {
    let fields = view.map(|view| view.object().expect("a view is an object")).unwrap_or_default();
    fields.keys().map(|field| field.parse().expect("a list has only numbers")).collect()
}

impl World {
    /// Lets the open transactions end and reads all lists once more. After that no intent may be left.
    pub(super) fn end_transactions(&mut self) -> Result<(), String> {
        let (end, voters) = (self.now_us + HEAL_US_MAX, self.voters());
        while !self.list_clients.finish(&voters) {
            if self.now_us > end {
                return Err(format!("transactions do not end without any faults; {}", self.states()));
            }
            self.tick()?;
        }
        self.await_no_intents(&voters)
    }

    /// Waits until the nodes of these machines have no intents.
    ///
    /// # Errors
    /// A check that failed, or intents that stand for longer than [`INTENTS_STAND_MAX`].
    pub fn await_no_intents(&mut self, machines: &[usize]) -> Result<(), String> {
        let end = self.now() + INTENTS_STAND_MAX;
        while let Some(at) = machines.iter().find(|at| self.has_intents(**at)) {
            if self.now() > end {
                let id = self.machines[*at].id;
                return Err(format!("node {id} still has intents after {INTENTS_STAND_MAX:?}; {}", self.states()));
            }
            self.tick()?;
        }
        Ok(())
    }

    #[must_use]
    pub fn has_intents(&self, at: usize) -> bool {
        let node = self.machines[at].node();
        node.is_some_and(|node| node.shards().iter().any(|shard| !shard.state.intents().standing().is_empty()))
    }

    /// Begins a new history of the transactions, with the lists that a loss has left on a node. It must have each transaction
    /// completely or not at all.
    pub(super) fn begin_transactions_anew(&mut self, at: usize, loss: &Loss) -> Result<(), String> {
        self.await_no_intents(&[at])?;
        let versions = Versions::after(&self.machines[at].node().ok_or("the restored node does not run")?)?;
        for (number, found) in self.list_clients.history.begin_anew(versions.lists()) {
            let evidence = format!("a loss has left transaction {number} only in the lists {found:?}");
            let excuse = loss.excuse_for_tear(found.into_iter().map(|found| list(found).to_string()));
            self.findings.excuse(excuse.ok_or_else(|| evidence.clone())?, format!("transaction {number}"), evidence);
        }
        self.versions = Some(versions);
        Ok(())
    }
}
