//! Each write counts once under a resolver. A ledger beside each replica lists the sales that it has received.

use std::sync::atomic::{AtomicUsize, Ordering};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::engine::Settlement;
use crate::policy::{DocumentConflict, DocumentResolver};

const FIRST: i64 = 1_000_000;

type Merged = Result<Option<Map<String, Value>>, PluginError>;

pub(super) struct OfDocuments<F>(pub(super) F);

impl<F: Fn(&DocumentConflict) -> Merged + Send + Sync> DocumentResolver for OfDocuments<F> {
    fn version(&self) -> PluginDigest {
        PluginDigest::of(b"test")
    }

    fn merge(&self, conflict: &DocumentConflict) -> Merged {
        self.0(conflict)
    }
}

pub(super) fn add_up(conflict: &DocumentConflict) -> Merged {
    let [base, current, incoming] = [&conflict.base, &conflict.current.value, &conflict.incoming.value]
        .map(|document| document.as_ref().unwrap()["n"].as_i64().unwrap());
    let mut merged = conflict.merged.clone().unwrap();
    merged["n"] = json!(current + incoming - base);
    Ok(Some(merged))
}

fn delete_wins(conflict: &DocumentConflict) -> Merged {
    Ok(conflict.current.value.as_ref().and(conflict.incoming.value.as_ref()).and(conflict.merged.clone()))
}

/// Runs a test with a resolver of fields and with one of documents. Both add up the changes of `n`.
pub(super) fn with_both_kinds(test: impl Fn(Chooser<'_>)) {
    let resolve = |conflicts: &ConflictSet| Ok(Resolution { notes: Vec::new(), ..sum(conflicts)? });
    test(Chooser::Resolver(&Test { wants: wants(true, &["/n"]), resolve }));
    test(Chooser::Document(&OfDocuments(add_up), "key"));
}

impl Replica {
    #[track_caller]
    pub(super) fn write_seen(&mut self, write: &Write, chooser: Chooser<'_>) {
        let viewed = self.view(chooser);
        self.write_on(write, &viewed, Basis::new(chooser, viewed.fallback.is_none()));
    }

    #[track_caller]
    pub(super) fn write_on(&mut self, write: &Write, viewed: &Viewed, basis: Basis<'_>) {
        let seen = viewed.view.as_ref().map(|view| view.object().unwrap());
        self.now_ms += 1_000;
        let context =
            WriteContext { author: &self.author, time_ms: self.now_ms, number: None, base: None, seen: seen.as_ref() };
        self.document.apply_seen(write, &context, basis).unwrap();
    }

    fn sale(&self, count: i64, chooser: Chooser<'_>) -> Write {
        Write::Patch(json!({"n": self.read_by(chooser)["n"].as_i64().unwrap() - count}))
    }

    fn sell(&mut self, count: i64, chooser: Chooser<'_>) {
        self.write_seen(&self.sale(count, chooser), chooser);
    }

    /// Merges as the core does.
    pub(super) fn accept(&mut self, other: &Self, chooser: Chooser<'_>, settle: bool) {
        let before = self.document.version();
        self.pull(other);
        self.document.reconcile(&before, &self.author).unwrap();
        MergeDocument::conclude(&mut self.document, &self.author, chooser, settle).unwrap();
    }

    fn accept_shown(&mut self, chooser: Chooser<'_>) {
        let OpenConflicts { conflicts, notes } = self.document.open(chooser).unwrap();
        let conflicts = conflicts.into_iter().map(|open| (open.conflict.path, open.shown.into())).collect();
        self.write_seen(&Write::Settle(Settlement { conflicts, notes }), chooser);
    }

    /// Sells as an Automerge client that has this replica's changes.
    fn sell_in_automerge(&mut self, count: i64) {
        let mut client = (*self.document.document).clone().with_actor(ActorId::from(self.author.actor));
        let seen = client.get(ROOT, "n").unwrap().unwrap().0.as_i64().unwrap();
        let mut transaction = client.transaction();
        transaction.put(ROOT, "n", seen - count).unwrap();
        let change = transaction.commit().0.and_then(|hash| client.get_change_by_hash(&hash));
        let chunks = change.iter().map(|change| change.raw_bytes().to_vec()).collect();
        self.document.take_from_client(&Changes { chunks, ..Changes::default() }.encode(), self.now_ms).unwrap();
    }
}

/// Replicas that have the same document. The clock of each is ahead of the one before it.
pub(super) fn replicas<const N: usize>(first: Value) -> [Replica; N] {
    let new = |name: &str| Replica::new(&engine(JsonSettings::default()), name);
    let mut founder = new("founder");
    founder.put(first);
    std::array::from_fn(|number| {
        let mut replica = new(&format!("r{number}")).at(100 * i64::try_from(number + 1).unwrap());
        replica.pull(&founder);
        replica
    })
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Till {
    Ordinary,
    /// Its changes have no annotations.
    EarlierRelease,
    WithoutPlugin,
    Client,
}

/// Replicas 0 and 1 are linked cores, and the others are tills. Returns the view of the acting replica after each step.
fn day(seed: u64, chooser: Chooser<'_>, tills: [Till; 3], settle: bool) -> Vec<(Value, i64)> {
    let mut random = StdRng::seed_from_u64(seed);
    // An annotation does not repeat a long document.
    let text = "x".repeat(if seed.is_multiple_of(3) { 2_000 } else { 1 });
    let mut all: [_; 5] = replicas(json!({"n": FIRST, "text": text}));
    let mut ledgers = vec![BTreeMap::new(); 5];
    let step = |step: u32| {
        let (who, action, count) =
            (random.random_range(0..5_usize), random.random_range(0..9), random.random_range(-2..5));
        let other = if who < 2 { (who + random.random_range(1..5)) % 5 } else { who % 2 };
        let [replica, source] = all.get_disjoint_mut([who, other]).unwrap();
        match (action, if who < 2 { Till::Ordinary } else { tills[who - 2] }) {
            (0..3, till) => {
                ledgers[who].insert(step, count);
                match till {
                    Till::Ordinary => replica.sell(count, chooser),
                    Till::EarlierRelease => drop(replica.try_write(&replica.sale(count, chooser), chooser).unwrap()),
                    Till::Client => replica.sell_in_automerge(count),
                    Till::WithoutPlugin => {
                        let (sale, seen) = (replica.sale(count, Chooser::Lww), replica.view(Chooser::Lww));
                        replica.write_on(&sale, &seen, Basis::without_resolver(false));
                    }
                }
            }
            (3, Till::Ordinary) => replica.write_seen(&Write::Patch(json!({"label": step})), chooser),
            (3, Till::EarlierRelease) => {
                drop(replica.try_write(&Write::Patch(json!({"label": step})), chooser).unwrap())
            }
            _ => {
                match who {
                    0 | 1 => replica.accept(source, chooser, settle && who == 0),
                    _ => drop(replica.pull(source)),
                }
                if settle && who == 1 && action == 4 {
                    replica.accept_shown(chooser);
                    replica.now_ms -= 1_000;
                }
                let received = ledgers[other].clone();
                ledgers[who].extend(received);
            }
        }
        let viewed = replica.view(chooser);
        assert_eq!(viewed.fallback, None, "seed {seed}");
        if step % 16 == 15 {
            let loaded = engine(JsonSettings::default()).load(&replica.document.save()).unwrap();
            assert_eq!(loaded.view(chooser).unwrap(), viewed, "seed {seed}: loaded");
            let context =
                WriteContext { author: &author("core"), time_ms: START_MS, number: None, base: None, seen: None };
            let next = replica.document.carried_over(&context, chooser).unwrap().unwrap();
            assert_eq!(next.view(chooser).unwrap().view, viewed.view, "seed {seed}: in a new epoch");
        }
        let mut view = json_of(&viewed);
        view["text"].take();
        (view, FIRST - ledgers[who].values().sum::<i64>())
    };
    (0..64).map(step).collect()
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("SKERRY_DAYS").map_or(30, |days| days.parse().unwrap())
}

#[track_caller]
fn check_sales(tills: [Till; 3]) {
    with_both_kinds(|chooser| {
        for seed in seeds() {
            for (step, (view, right)) in day(seed, chooser, tills, seed % 2 == 1).into_iter().enumerate() {
                let is_whole = matches!(chooser, Chooser::Document(..));
                assert_eq!(view["n"], right, "seed {seed}, step {step}, whole documents: {is_whole}");
            }
        }
    });
}

#[test]
fn each_sale_counts_once() {
    check_sales([Till::Ordinary; 3]);
}

#[test]
fn sales_without_annotations_count_once() {
    check_sales([Till::Ordinary, Till::EarlierRelease, Till::EarlierRelease]);
}

#[test]
fn a_till_without_the_plugin_costs_nobody_a_sale() {
    check_sales([Till::Ordinary, Till::WithoutPlugin, Till::WithoutPlugin]);
}

#[test]
fn an_automerge_client_costs_nobody_a_sale() {
    check_sales([Till::Client, Till::WithoutPlugin, Till::Client]);
}

/// A till that syncs with a core which begins new epochs.
struct EpochTill {
    replica: Replica,
    kind: Till,
    epoch: u32,
    /// The count that the till saw, and the count that it sold.
    unsent: Vec<(i64, i64)>,
}

impl EpochTill {
    fn shown(&self, chooser: Chooser<'_>) -> i64 {
        let chooser = if self.kind == Till::Ordinary { chooser } else { Chooser::Lww };
        self.replica.read_by(chooser)["n"].as_i64().unwrap()
    }

    fn sell(&mut self, seen: i64, count: i64, chooser: Chooser<'_>) {
        let sale = Write::Patch(json!({"n": seen - count}));
        let blind = Basis::without_resolver(false);
        match self.kind {
            Till::Client => self.replica.sell_in_automerge(count),
            Till::WithoutPlugin if seen == self.shown(chooser) => {
                self.replica.write_on(&sale, &self.replica.view(Chooser::Lww), blind);
            }
            Till::WithoutPlugin => {
                let Replica { document, author, now_ms } = &mut self.replica;
                let seen = object(json!({"n": seen}));
                let context = WriteContext { author, time_ms: *now_ms, number: None, base: None, seen: Some(&seen) };
                let (delta, contested) = document.apply_undecided(&sale, &context).unwrap().unwrap();
                document.list_losers(delta, contested, &context, blind).unwrap();
            }
            Till::Ordinary | Till::EarlierRelease => self.replica.sell(count, chooser),
        }
        self.unsent.push((seen, count));
    }

    /// Returns the count of the sales that the core has received.
    fn sync(&mut self, core: &mut Replica, epoch: u32, chooser: Chooser<'_>) -> i64 {
        let unsent = std::mem::take(&mut self.unsent);
        if self.epoch != epoch {
            self.epoch = epoch;
            self.replica.document = core.document.clone();
            unsent.into_iter().for_each(|(seen, count)| self.sell(seen, count, chooser));
            return 0;
        }
        core.accept(&self.replica, chooser, false);
        self.replica.pull(core);
        unsent.iter().map(|(_, count)| count).sum()
    }
}

/// A new epoch keeps a conflict open, so Automerge has another value there than the resolver has decided.
#[test]
fn a_new_epoch_costs_nobody_a_sale() {
    with_both_kinds(|chooser| {
        for seed in seeds() {
            let mut random = StdRng::seed_from_u64(seed);
            let [mut core, first, second, third] = replicas(json!({"n": FIRST}));
            let other = [Till::Ordinary, Till::WithoutPlugin, Till::Client][usize::try_from(seed % 3).unwrap()];
            let kinds = [(first, Till::Ordinary), (second, Till::WithoutPlugin), (third, other)];
            let mut tills = kinds.map(|(replica, kind)| EpochTill { replica, kind, epoch: 0, unsent: Vec::new() });
            let mut epoch = 0;
            let mut right = FIRST;
            for step in 0..96 {
                let till = &mut tills[random.random_range(0..3_usize)];
                match random.random_range(0..12) {
                    0..4 => till.sell(till.shown(chooser), random.random_range(1..1_000), chooser),
                    4..11 => right -= till.sync(&mut core, epoch, chooser),
                    _ => {
                        let author = author(&format!("core-{epoch}"));
                        let context =
                            WriteContext { author: &author, time_ms: START_MS, number: None, base: None, seen: None };
                        core.document = core.document.carried_over(&context, chooser).unwrap().unwrap();
                        epoch += 1;
                    }
                }
                let is_whole = matches!(chooser, Chooser::Document(..));
                assert_eq!(core.read_by(chooser)["n"], right, "seed {seed}, step {step}, whole documents: {is_whole}");
            }
        }
    });
}

/// The results of these resolvers depend on the order of their calls, and on each argument.
#[test]
fn settling_never_changes_a_view() {
    let digest = |input: Value| json!(blake3::hash(input.to_string().as_bytes()).as_bytes()[0]);
    let resolve = |set: &ConflictSet| {
        let choice = |conflict: &Conflict| {
            let writes = conflict.candidates.iter().map(|write| (write.time, &write.origin, write.value.to_string()));
            Choice::Value(digest(json!([conflict.ancestor, writes.collect::<BTreeSet<_>>()])))
        };
        Ok(Resolution { choices: set.conflicts.iter().map(choice).collect(), notes: Vec::new() })
    };
    let of_documents = OfDocuments(|conflict: &DocumentConflict| {
        let mut merged = conflict.merged.clone().unwrap();
        merged["n"] = digest(json!([conflict.base, conflict.current.value, conflict.incoming.value]));
        Ok(Some(merged))
    });
    let [with, without] = [true, false].map(|ancestor| Test { wants: wants(ancestor, &["/n"]), resolve });
    let choosers = [Chooser::Resolver(&with), Chooser::Resolver(&without), Chooser::Document(&of_documents, "key")];
    for (number, chooser) in choosers.into_iter().enumerate() {
        for seed in seeds() {
            let [open, settled] = [false, true].map(|settle| day(seed, chooser, [Till::Ordinary; 3], settle));
            for (step, (open, settled)) in open.into_iter().zip(settled).enumerate() {
                assert_eq!(open, settled, "resolver {number}, seed {seed}, step {step}");
            }
        }
    }
}

#[test]
fn a_settlement_undoes_no_removal_and_no_delete() {
    let latest = |set: &ConflictSet| {
        let choices = set.conflicts.iter().map(|_| Choice::Value(json!("bo"))).collect();
        Ok(Resolution { choices, notes: vec![("contested".to_owned(), json!(true))] })
    };
    let of_fields = Test { wants: Wants::default(), resolve: latest };
    let of_documents = OfDocuments(|conflict: &DocumentConflict| Ok(conflict.merged.clone()));
    for chooser in [Chooser::Lww, Chooser::Resolver(&of_fields), Chooser::Document(&of_documents, "key")] {
        for (write, right) in [(Write::Patch(json!({"by": null})), json!({"by": "ann"})), (Write::Delete, Value::Null)]
        {
            let [mut core, mut ann, mut bo] = replicas(json!({}));
            ann.write_seen(&Write::Patch(json!({"by": "ann"})), chooser);
            bo.write_seen(&Write::Patch(json!({"by": "bo"})), chooser);
            core.accept(&ann, chooser, true);
            core.accept(&bo, chooser, true);
            assert_eq!((&core.read_by(chooser)["by"], core.view(chooser).conflicts), (&json!("bo"), 0));
            if write == Write::Delete {
                bo.pull(&ann);
            }
            bo.write_seen(&write, chooser);
            bo.pull(&core);
            assert_eq!(bo.read_by(chooser), right);
            core.accept(&bo, chooser, true);
            assert_eq!([core.read_by(chooser), core.read_by(Chooser::Json)], [right.clone(), right]);
        }
    }
}

#[test]
fn a_week_offline_costs_one_call_and_a_later_write_none() {
    let calls = AtomicUsize::new(0);
    let count = || calls.fetch_add(1, Ordering::Relaxed);
    let of_fields = Test { wants: wants(true, &[]), resolve: |set: &ConflictSet| (count(), sum(set)).1 };
    let of_documents = OfDocuments(|conflict: &DocumentConflict| (count(), add_up(conflict)).1);
    for chooser in [Chooser::Resolver(&of_fields), Chooser::Document(&of_documents, "key")] {
        let [mut one, mut two] = replicas(json!({"n": 500}));
        for _ in 0..100 {
            one.sell(1, chooser);
            two.sell(2, chooser);
        }
        one.pull(&two);
        let viewed = one.view(chooser);
        assert_eq!(json_of(&viewed)["n"], 200);
        one.write_on(&Write::Patch(json!({"n": 199})), &viewed, Basis::new(chooser, true));
        one.sell(1, chooser);
        assert_eq!((one.read_by(chooser), calls.swap(0, Ordering::Relaxed)), (json!({"n": 198}), 1));
    }
}

#[test]
fn only_a_person_or_a_working_resolver_ends_a_fallback() {
    let trap = || PluginError::Plugin { digest: PluginDigest::of(b"test"), reason: "it traps".to_owned() };
    let of_fields = Test { wants: wants(true, &[]), resolve: |_: &ConflictSet| Err(trap()) };
    let of_documents = OfDocuments(|_: &DocumentConflict| Err(trap()));
    for broken in [Chooser::Resolver(&of_fields), Chooser::Document(&of_documents, "key")] {
        let [mut one, mut two] = replicas(json!({"n": 100}));
        one.sell(1, broken);
        two.sell(2, broken);
        one.accept(&two, broken, true);
        one.sell(4, broken);
        one.sell(8, broken);
        let viewed = one.view(broken);
        assert_eq!((json_of(&viewed), viewed.conflicts, viewed.failed), (json!({"n": 86}), 1, true));
        with_both_kinds(|working| assert_eq!(one.read_by(working), json!({"n": 85})));
        one.accept_shown(broken);
        let viewed = one.view(broken);
        assert_eq!((json_of(&viewed), viewed.conflicts, viewed.fallback), (json!({"n": 86}), 0, None));
    }
}

#[test]
fn a_person_who_chooses_another_value_makes_an_edit() {
    with_both_kinds(|chooser| {
        let [mut one, mut two] = replicas(json!({"n": 100}));
        one.sell(1, chooser);
        two.sell(2, chooser);
        one.pull(&two);
        let conflicts = [("/n".to_owned(), Some(json!(50)).into())].into();
        one.write_seen(&Write::Settle(Settlement { conflicts, ..Settlement::default() }), chooser);
        two.sell(4, chooser);
        one.pull(&two);
        assert_eq!(one.read_by(chooser), json!({"n": 46}));
    });
}

#[test]
fn overruling_a_document_resolver_removes_its_notes() {
    let resolver = OfDocuments(|_: &DocumentConflict| Ok(Some(object(json!({"n": 0, "oversold": 1})))));
    let chooser = Chooser::Document(&resolver, "key");
    let [mut one, mut two] = replicas(json!({"n": 1}));
    one.sell(1, chooser);
    two.sell(1, chooser);
    one.pull(&two);
    let conflicts = [("/n".to_owned(), Some(json!(5)).into())].into();
    one.write_seen(&Write::Settle(Settlement { conflicts, ..Settlement::default() }), chooser);
    assert_eq!(one.read_by(chooser), json!({"n": 5}));
}

#[test]
fn a_resolver_decides_a_delete_against_an_edit() {
    let resolver = OfDocuments(delete_wins);
    let chooser = Chooser::Document(&resolver, "key");
    let [mut core, mut one, mut two, mut three] = replicas(json!({"n": 1, "old": true}));
    one.write_seen(&Write::Delete, chooser);
    three.write_seen(&Write::Delete, chooser);
    two.sell(1, chooser);
    two.pull(&one);
    assert_eq!(two.read_by(chooser), Value::Null);

    let edit_wins = OfDocuments(|conflict: &DocumentConflict| Ok(conflict.merged.clone()));
    let open = two.document.open(Chooser::Document(&edit_wins, "key")).unwrap().conflicts.remove(0);
    let sides: Vec<_> = open.conflict.candidates.into_iter().map(|side| side.value).collect();
    assert_eq!((open.conflict.path.as_str(), sides), ("", vec![Value::Null, json!({"n": 0, "old": true})]));

    core.accept(&two, chooser, false);
    assert_eq!(core.read(), Value::Null, "also for replicas without the resolver");
    two.write_seen(&Write::Put(object(json!({"n": 7}))), chooser);
    core.accept(&two, chooser, false);
    core.accept(&three, chooser, false);
    assert_eq!(core.read_by(chooser), json!({"n": 7}), "a late delete of the old document");
}

#[test]
fn two_deletes_do_not_bring_a_document_back() {
    with_both_kinds(|chooser| {
        let [mut one, mut two] = replicas(json!({"n": 1}));
        one.write_seen(&Write::Delete, chooser);
        two.sell(1, chooser);
        two.write_seen(&Write::Delete, chooser);
        one.pull(&two);
        assert_eq!(one.read_by(chooser), Value::Null);
    });
}

#[test]
fn merged_has_the_latest_write_of_each_field_and_both_edits_of_a_list() {
    let resolver = OfDocuments(add_up);
    let chooser = Chooser::Document(&resolver, "key");
    let [mut one, mut two] = replicas(json!({"n": 9, "name": "", "tags": ["m"]}));
    one.write_seen(&Write::Patch(json!({"name": "early", "tags": ["a", "m"]})), chooser);
    two.write_seen(&Write::Patch(json!({"name": "late", "tags": ["m", "z"]})), chooser);
    let mut one = one.at(900);
    one.sell(1, chooser);
    one.pull(&two);
    assert_eq!(one.read_by(chooser), json!({"n": 8, "name": "late", "tags": ["a", "m", "z"]}));
    one.sell(1, chooser);
    assert_eq!(one.document.open(chooser).unwrap().conflicts[0].conflict.path, "/name");
}

#[test]
fn the_core_bounds_the_replay_of_clients_without_settle() {
    with_both_kinds(|chooser| {
        let [mut core, mut one, mut two] = replicas(json!({"n": 1_000}));
        for _ in 0..60 {
            for client in [&mut one, &mut two] {
                client.pull(&core);
                client.sell_in_automerge(1);
            }
            core.accept(&one, chooser, false);
            core.accept(&two, chooser, false);
            assert!(core.document.decide(None, chooser, Detail::View).unwrap().blind <= limits::BLIND_STEPS_MAX);
        }
        assert_eq!(core.read_by(chooser), json!({"n": 880}));
    });
}

#[test]
fn tills_of_an_earlier_release_reach_no_limit() {
    with_both_kinds(|chooser| {
        let [mut core, mut one, mut two] = replicas(json!({"n": 1_000}));
        for _ in 0..limits::REPLAY_DEPTH_MAX + 6 {
            for till in [&mut one, &mut two] {
                till.pull(&core);
                till.try_write(&till.sale(1, chooser), chooser).unwrap();
            }
            core.accept(&one, chooser, false);
            core.accept(&two, chooser, false);
        }
        assert_eq!((core.read_by(chooser), core.view(chooser).fallback), (json!({"n": 860}), None));
    });
}

/// Later releases must read these bytes in stored changes.
#[test]
fn an_annotation_has_golden_bytes() {
    use super::super::replay::annotation::{Annotation, Difference, FieldBase, WriteKind};
    let operation = automerge::ObjId::Id(7, ActorId::from([9]), 0);
    let annotation = Annotation {
        kind: WriteKind::Blind,
        deletes: true,
        fields: FieldBase::new(&operation, Some(Value::Null)).into_iter().collect(),
        seen: Some(object(json!({"n": 1}))),
        differences: vec![Difference { path: vec!["n".to_owned()], before: None, after: Some(json!(2)) }],
        notes: vec!["o".to_owned()],
        ..Annotation::default()
    };
    let golden = "a6616b65426c696e646178f5616681a2616f820741096162f66173a1616e01616481a2617081616e616102616e81616f";
    let mut bytes = Vec::new();
    ciborium::into_writer(&annotation, &mut bytes).unwrap();
    assert_eq!(hex::encode(bytes), golden);
    assert_eq!(ciborium::from_reader::<Annotation, _>(&hex::decode(golden).unwrap()[..]).unwrap(), annotation);
}

fn as_lww(conflict: &DocumentConflict) -> Merged {
    if conflict.current.value.is_some() && conflict.incoming.value.is_some() {
        add_up(conflict)
    } else {
        Ok(conflict.merged.clone())
    }
}

#[test]
fn a_delete_that_loses_keeps_the_sales_before_it() {
    let chooser = Chooser::Document(&OfDocuments(as_lww), "key");
    let [mut one, mut two, mut three] = replicas(json!({"n": 100}));
    one.sell(1, chooser);
    one.write_seen(&Write::Delete, chooser);
    two.sell(2, chooser);
    three.sell(4, chooser);
    one.pull(&two);
    assert_eq!(one.read_by(chooser), json!({"n": 97}));
    three.pull(&two);
    one.sell(8, chooser);
    (0..3).for_each(|_| three.sell(10, chooser));
    one.pull(&three);
    assert_eq!(one.read_by(chooser), json!({"n": 55}));
}

#[test]
fn a_deleted_document_is_not_merged_with_an_independent_one() {
    let chooser = Chooser::Document(&OfDocuments(delete_wins), "key");
    let [mut core] = replicas(json!({"old": 1}));
    core.write_seen(&Write::Delete, chooser);
    let mut other = Replica::new(&engine(JsonSettings::default()), "other");
    other.put(json!({"new": 1}));
    core.accept(&other, chooser, false);
    assert_eq!(core.read_by(chooser), json!({"new": 1}));
}

#[test]
fn lists_and_texts_that_the_resolver_leaves_alone_merge_as_under_lww() {
    let chooser = Chooser::Document(&OfDocuments(add_up), "key");
    for seed in seeds() {
        let mut random = StdRng::seed_from_u64(seed);
        let mut all = ["one", "two", "three"].map(|name| Replica::new(&templated(), name));
        all[0].put(json!({"n": 0}));
        let [first, others @ ..] = &mut all;
        others.iter_mut().for_each(|other| assert!(other.pull(first)));
        // The tokens that each replica has heard of, and whether they were removed.
        let mut ledgers = vec![BTreeSet::<(String, bool)>::new(); 3];
        for step in 0..40 {
            let who = random.random_range(0..3_usize);
            let other = (who + random.random_range(1..3)) % 3;
            let [replica, source] = all.get_disjoint_mut([who, other]).unwrap();
            let (mut document, token) = (replica.read_by(chooser), format!("t{step}"));
            match (random.random_range(0..5), document["tags"].as_array_mut().unwrap()) {
                (0 | 1, tags) => {
                    tags.push(json!(token));
                    document["body"] = json!(format!("{}{token} ", document["body"].as_str().unwrap()));
                    ledgers[who].insert((token, false));
                }
                (2, tags) => ledgers[who].extend(tags.pop().map(|tag| (tag.as_str().unwrap().to_owned(), true))),
                _ => {
                    replica.accept(source, chooser, who == 0 && seed % 2 == 1);
                    let received = ledgers[other].clone();
                    ledgers[who].extend(received);
                    document = replica.read_by(chooser);
                }
            }
            replica.write_seen(&Write::Put(object(document.clone())), chooser);
            assert_eq!(replica.read(), document, "seed {seed}, step {step}");
            let mut tags: Vec<String> = serde_json::from_value(document["tags"].take()).unwrap();
            tags.sort();
            let kept = ledgers[who]
                .iter()
                .map(|(tag, _)| tag.clone())
                .filter(|tag| !ledgers[who].contains(&(tag.clone(), true)));
            assert_eq!(tags, kept.collect::<Vec<_>>(), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn an_edit_inside_a_settled_object_has_its_own_writer_and_time() {
    let earliest = |set: &ConflictSet| {
        let first = set.conflicts[0].candidates.iter().min_by_key(|candidate| candidate.time).unwrap();
        Ok(Resolution { choices: vec![Choice::Value(first.value.clone())], notes: Vec::new() })
    };
    let resolver = Test { wants: Wants::default(), resolve: earliest };
    let chooser = Chooser::Resolver(&resolver);
    for settle in [false, true] {
        let [mut ann, mut bo, mut cy, mut core] = replicas(json!({}));
        for (replica, name) in [(&mut ann, "ann"), (&mut bo, "bo"), (&mut cy, "cy")] {
            replica.write_seen(&Write::Patch(json!({"slot": {"by": name}})), chooser);
        }
        core.accept(&ann, chooser, settle);
        core.accept(&bo, chooser, settle);
        core.write_seen(&Write::Patch(json!({"slot": {"by": "di"}})), chooser);
        core.accept(&cy, chooser, settle);
        assert_eq!(core.read_by(chooser), json!({"slot": {"by": "cy"}}), "settle: {settle}");
    }
}

#[test]
fn a_write_to_another_field_leaves_a_conflict_open() {
    with_both_kinds(|chooser| {
        let [mut one, mut two] = replicas(json!({"n": 100}));
        one.sell(1, chooser);
        two.sell(1, chooser);
        one.pull(&two);
        one.write_seen(&Write::Patch(json!({"name": "rope"})), chooser);
        assert_eq!((one.read_by(chooser), one.view(chooser).conflicts), (json!({"n": 98, "name": "rope"}), 1));
        one.sell(-1, chooser);
        assert_eq!((one.read_by(chooser), one.view(chooser).conflicts), (json!({"n": 99, "name": "rope"}), 0));
    });
}
