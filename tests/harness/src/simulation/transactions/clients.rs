//! Clients that append to lists and read them: with transactions in one or several requests, and with plain requests.
//! Every request goes to a random node, as behind a load balancer.

use std::collections::{BTreeSet, VecDeque};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom, index};
use rand::{RngExt, SeedableRng};
use skerry_api::access::Principal;
use skerry_api::documents::Documents;
use skerry_api::transactions::{Locking, Transactions};
use skerry_host::api::Services;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Consistency, Read};
use skerry_model::transaction::{Action, Transaction, TransactionId};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::super::machine::Machine;
use super::history::{Ending, ListHistory};
use super::{Items, LISTS, append, items, list};

const CLIENTS: usize = 5;
/// The chance that an idle client begins a transaction in a tick.
const CHANCE: f64 = 0.02;
const PATIENCE_US: u64 = 8_000_000;
/// How often a client repeats a request whose outcome is unknown, if that is safe.
const REPEATS: usize = 3;

#[derive(Debug, Clone)]
enum Request {
    Get(usize),
    Patch(usize),
    Run { reads: Vec<usize>, appends: BTreeSet<usize>, has_key: bool },
    Begin { lock: bool },
    Read(usize),
    Write(usize),
    Commit,
    Abort,
}

enum Reply {
    Committed { scn: Option<String>, reads: Vec<(usize, Items)> },
    Begun(TransactionId),
    Read(usize, Items),
    Written(usize),
    Aborted,
}

/// A transaction in progress.
struct Script {
    number: usize,
    /// The first request is the next one to be sent, or to be answered.
    requests: VecDeque<Request>,
    id: Option<TransactionId>,
    written: BTreeSet<usize>,
    /// The answer to the first request, and when the client gives up on it.
    awaited: Option<(oneshot::Receiver<Result<Reply, Problem>>, u64)>,
    /// How often the outcome was unknown.
    doubts: usize,
}

pub(crate) struct ListClients {
    random: StdRng,
    scripts: Vec<Script>,
    /// The machines that get requests. Empty for all.
    only: Vec<usize>,
    /// The number of the transaction that reads all lists at the end.
    last: Option<usize>,
    pub(crate) history: ListHistory,
}

impl ListClients {
    pub(crate) fn new(seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        Self { random, scripts: Vec::new(), only: Vec::new(), last: None, history: ListHistory::default() }
    }

    /// Idle clients may begin a transaction.
    pub(crate) fn begin_some(&mut self) {
        for _ in self.scripts.len()..CLIENTS {
            if self.random.random_bool(CHANCE) {
                let (appends, requests) = self.draw();
                self.begin(appends, requests);
            }
        }
    }

    /// Returns whether all transactions have ended, and a last one has read all lists through one of these machines.
    pub(crate) fn finish(&mut self, machines: &[usize]) -> bool {
        machines.clone_into(&mut self.only);
        let has_read = self.last.is_some_and(|last| self.history.entries()[last].ending == Ending::Committed);
        if self.scripts.is_empty() && !has_read && !self.history.entries().is_empty() {
            let read = Request::Run { reads: (0..LISTS).collect(), appends: BTreeSet::new(), has_key: false };
            self.last = Some(self.begin(BTreeSet::new(), vec![read]));
        }
        self.scripts.is_empty()
    }

    /// The clients go away without waiting for their answers.
    pub(crate) fn leave(&mut self) {
        self.scripts.clear();
        self.only.clear();
        self.last = None;
    }

    fn begin(&mut self, appends: BTreeSet<usize>, requests: Vec<Request>) -> usize {
        let (number, requests) = (self.history.begin(appends), requests.into());
        self.scripts.push(Script { number, requests, id: None, written: BTreeSet::new(), awaited: None, doubts: 0 });
        number
    }

    fn draw(&mut self) -> (BTreeSet<usize>, Vec<Request>) {
        let random = &mut self.random;
        let (appended, read) = ([0, 1, 1, 1, 2, 2, 3, 5][random.random_range(0..8)], random.random_range(0..3));
        let mut chosen = index::sample(random, LISTS, (appended + read).max(2)).into_vec();
        let (first, mut reads) = (chosen[0], chosen.split_off(appended));
        let appends: BTreeSet<_> = chosen.into_iter().collect();
        match random.random_range(0..10) {
            0 => (BTreeSet::new(), vec![Request::Get(first)]),
            1 | 2 => ([first].into(), vec![Request::Patch(first)]),
            3..7 => {
                let has_key = !appends.is_empty() && random.random_bool(0.5);
                let copies = if has_key && random.random_bool(0.3) { 2 } else { 1 };
                (appends.clone(), vec![Request::Run { reads, appends, has_key }; copies])
            }
            _ => {
                reads.extend(appends.iter().filter(|_| random.random_bool(0.5)));
                let mut requests: Vec<_> = reads.into_iter().map(Request::Read).collect();
                requests.extend(appends.iter().copied().map(Request::Write));
                requests.shuffle(random);
                requests.insert(0, Request::Begin { lock: random.random_bool(0.3) });
                requests.push(if random.random_bool(0.9) { Request::Commit } else { Request::Abort });
                (appends, requests)
            }
        }
    }

    /// Records the answers that have arrived, and sends the next requests.
    pub(crate) fn go_on(&mut self, machines: &[Machine], now_us: u64) -> Result<(), String> {
        for script in &mut self.scripts {
            if let Some((answer, until)) = &mut script.awaited {
                let result = match answer.try_recv() {
                    Ok(result) => result,
                    Err(TryRecvError::Empty) if now_us < *until => continue,
                    Err(_) => Err(Problem::unavailable(Outcome::Unknown, "no answer")),
                };
                script.awaited = None;
                script.hear(result, &mut self.history)?;
            }
            let Some(request) = script.requests.front().cloned() else { continue };
            let any = self.random.random_range(0..machines.len());
            let machine = &machines[*self.only.choose(&mut self.random).unwrap_or(&any)];
            let Some(services) = machine.services().filter(|_| !machine.is_paused()) else { continue };
            let ((answer, answered), number, id) = (oneshot::channel(), script.number, script.id);
            machine.spawn(async move { drop(answer.send(send(&services, number, id, request).await)) });
            script.awaited = Some((answered, now_us + PATIENCE_US));
        }
        self.scripts.retain(|script| !script.requests.is_empty());
        Ok(())
    }
}

impl Script {
    fn hear(&mut self, result: Result<Reply, Problem>, history: &mut ListHistory) -> Result<(), String> {
        let (number, request) = (self.number, self.requests.pop_front().expect("it was sent"));
        let entry = history.hear(number);
        match (result, &request) {
            (Ok(Reply::Committed { scn, reads }), _) => {
                entry.ending = Ending::Committed;
                entry.scns.extend(scn);
                entry.reads.extend(reads);
            }
            (Ok(Reply::Begun(id)), _) => self.id = Some(id),
            (Ok(Reply::Written(list)), _) => drop(self.written.insert(list)),
            (Ok(Reply::Read(list, mut items)), _) => {
                if items.remove(&number) != self.written.contains(&list) {
                    return Err(format!("transaction {number} does not see exactly its own writes to list {list}"));
                }
                entry.reads.push((list, items));
            }
            (Err(problem), _) if !is_expected(&problem) => {
                return Err(format!("transaction {number}: {request:?} was answered with {problem:?}"));
            }
            (Err(_), Request::Read(_) | Request::Write(_)) => self.requests = [Request::Abort].into(),
            (Ok(Reply::Aborted), _) | (Err(_), Request::Begin { .. } | Request::Abort) => {
                entry.ending = Ending::Aborted;
                self.requests.clear();
            }
            (Err(_), _) if entry.ending == Ending::Committed => {}
            (Err(problem), _) => {
                use ProblemKind::{Changed, Deadlock, TransactionNotFound};
                let is_final = matches!(problem.kind, Changed | Deadlock | TransactionNotFound);
                self.requests.clear();
                if is_final || (self.doubts == 0 && problem.outcome != Some(Outcome::Unknown)) {
                    entry.ending = Ending::Aborted;
                } else if self.doubts < REPEATS
                    && matches!(request, Request::Commit | Request::Run { has_key: true, .. })
                {
                    self.doubts += 1;
                    self.requests.push_back(request);
                }
            }
        }
        Ok(())
    }
}

const fn is_expected(problem: &Problem) -> bool {
    use ProblemKind::{Changed, Deadlock, DiskFull, Locked, Overloaded, TransactionNotFound, Unavailable};
    matches!(problem.kind, Changed | Deadlock | DiskFull | Locked | Overloaded | TransactionNotFound | Unavailable)
}

async fn send(
    services: &Services,
    number: usize,
    id: Option<TransactionId>,
    request: Request,
) -> Result<Reply, Problem> {
    let (Services { documents, transactions, .. }, sender) = (services, &Principal::local_operator());
    let id = || id.expect("the transaction has begun");
    let found = |read: Result<Read, Problem>| match read {
        Err(problem) if problem.kind == ProblemKind::DocumentNotFound => Ok(Items::new()),
        read => read.map(|read| items(Some(&read.view))),
    };
    Ok(match request {
        Request::Get(at) => {
            let items = found(documents.get(list(at), Consistency::Linearizable).await)?;
            Reply::Committed { scn: None, reads: vec![(at, items)] }
        }
        Request::Patch(at) => {
            documents.write(list(at), append(number)).await?;
            Reply::Committed { scn: None, reads: Vec::new() }
        }
        Request::Run { reads, appends, has_key } => {
            let actions = appends.into_iter().map(|at| (list(at), Action::Write(append(number))));
            let transaction =
                Transaction::new(actions.chain(reads.iter().map(|at| (list(*at), Action::Read))).collect())?;
            let key = has_key.then(|| number.to_string().parse()).transpose()?;
            let committed = transactions.run(sender, transaction, key).await?;
            let reads = reads.into_iter().map(|at| (at, items(committed.documents[&list(at)].view.as_ref()))).collect();
            Reply::Committed { scn: Some(committed.scn), reads }
        }
        Request::Begin { lock } => Reply::Begun(transactions.begin(sender, lock.then(Locking::default)).await?),
        Request::Read(at) => Reply::Read(at, found(transactions.read(sender, id(), list(at)).await)?),
        Request::Write(at) => {
            transactions.write(sender, id(), list(at), append(number)).await?;
            Reply::Written(at)
        }
        Request::Commit => {
            Reply::Committed { scn: Some(transactions.commit(sender, id()).await?.scn), reads: Vec::new() }
        }
        Request::Abort => {
            transactions.abort(sender, id()).await?;
            Reply::Aborted
        }
    })
}
