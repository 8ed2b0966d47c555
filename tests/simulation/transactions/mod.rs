//! Transactions in worlds that a test steers. Half of the seeds run random transactions too
//! (`tests/harness/src/simulation/transactions`).

mod keys;
mod locks;
// Release builds have no switches for mistakes.
#[cfg(debug_assertions)]
mod mistakes;
mod of_edges;
mod recover;
mod steps;

use std::time::Duration;

use skerry_api::access::Principal;
use skerry_api::documents::Documents;
use skerry_api::transactions::Transactions;
use skerry_host::api::Services;
use skerry_model::ShardId;
use skerry_model::ids::shard_of;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Consistency};
use skerry_model::transaction::{Action, Committed, Transaction};
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::transactions::{Items, append, items};
use skerry_tests::simulation::{Setup, World};
use tokio::sync::oneshot;

const SHARDS: u16 = 3;
const MOMENT: Duration = Duration::from_millis(100);
/// Longer than any request takes.
const LONG: Duration = Duration::from_secs(60);

fn setup(nodes: u64) -> Setup {
    Setup { shards: SHARDS, ..Setup::small(1, nodes, Flaw::None) }
}

/// A world in which machine 0 leads shard 0, machine 1 leads shard 1, and machine 2 leads shard 2.
fn world(setup: &Setup) -> World {
    let mut world = World::new(setup);
    world.start_all();
    world.found().unwrap();
    let mut is_placed = false;
    while !is_placed {
        assert!(world.now() < LONG, "the leaders are not placed");
        world.pass(MOMENT).unwrap();
        is_placed = true;
        for number in 0..SHARDS {
            let to = world.machines[usize::from(number)].id;
            for machine in &world.machines {
                let shard = machine.node().and_then(|node| node.shard(ShardId::new(number)).cloned());
                is_placed &= shard.as_ref().is_some_and(|shard| shard.leader() == Some(to));
                if let Some(shard) = shard.filter(|shard| shard.raft.is_leader() && machine.id != to) {
                    machine.spawn(async move { shard.raft.trigger().transfer_leader(to).await.unwrap() });
                }
            }
        }
    }
    // The first transaction waits until the cluster has the format for it.
    ask(&mut world, 0, |services| run(services, (0..SHARDS).map(|shard| list(shard, 99)).collect(), 0, None)).unwrap();
    world.pass(MOMENT).unwrap();
    world
}

/// The address of one of the lists in a shard.
fn list(shard: u16, nth: usize) -> Address {
    let all = (0..).map(|number| format!("ledger/list-{number}").parse::<Address>().unwrap());
    all.filter(|at| shard_of(&at.collection, &at.key, SHARDS).get() == shard).nth(nth).unwrap()
}

fn one_in_each_shard() -> Vec<Address> {
    (0..SHARDS).map(|shard| list(shard, 0)).collect()
}

/// Appends a number to these lists, in one request.
async fn run(services: Services, lists: Vec<Address>, number: usize, key: Option<&str>) -> Result<Committed, Problem> {
    let transaction = Transaction::new(lists.into_iter().map(|at| (at, Action::Write(append(number)))).collect())?;
    services.transactions.run(&Principal::local_operator(), transaction, key.map(|key| key.parse().unwrap())).await
}

/// Reads the lists one after the other, with plain linearizable reads.
async fn read(services: Services, lists: Vec<Address>) -> Result<Vec<Items>, Problem> {
    let mut all = Vec::new();
    for at in lists {
        all.push(match services.documents.get(at, Consistency::Linearizable).await {
            Err(problem) if problem.kind == ProblemKind::DocumentNotFound => Items::new(),
            read => items(Some(&read?.view)),
        });
    }
    Ok(all)
}

/// Begins a request on a node. Its answer arrives while the world goes on.
fn send<T: Send + 'static, F>(world: &World, at: usize, request: impl FnOnce(Services) -> F) -> oneshot::Receiver<T>
where
    F: Future<Output = T> + Send + 'static,
{
    let ((answer, answered), work) = (oneshot::channel(), request(world.machines[at].services().unwrap()));
    world.machines[at].spawn(async move { drop(answer.send(work.await)) });
    answered
}

/// Waits for an answer. `None` if its node was killed.
fn wait<T>(world: &mut World, mut answer: oneshot::Receiver<T>) -> Option<T> {
    let end = world.now() + LONG;
    loop {
        match answer.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => assert!(world.now() < end, "no answer"),
            answered => return answered.ok(),
        }
        world.tick().unwrap();
    }
}

fn ask<T: Send + 'static, F>(world: &mut World, at: usize, request: impl FnOnce(Services) -> F) -> T
where
    F: Future<Output = T> + Send + 'static,
{
    let answer = send(world, at, request);
    wait(world, answer).unwrap()
}
