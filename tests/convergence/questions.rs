//! Three edges and two linked cores work on one order, under a resolver that adds up numbers and asks about texts. Writes, answers,
//! syncs, epochs and rollbacks come in any order. A ledger beside them has the right sums, and knows which questions must be open.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use serde_json::{Map, Value, json};
use skerry_api::bodies::Settle;
use skerry_edge::replica::Resolvers;
use skerry_host::shard::catalog::{CatalogStep, PluginVersion};
use skerry_model::PluginDigest;
use skerry_model::engine::Write;
use skerry_model::policy::{
    Choice, ConflictSet, DocumentConflict, DocumentDecision, DocumentResolver, MergePolicy, PluginError, Question,
    Resolution, Resolver, Wants, World,
};
use skerry_model::request::{Address, Conditions, ConflictReport};
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

/// Each has a number beside it, which counts the claims about it.
const TEXTS: [(&str, &str); 2] = [("status", "status-claims"), ("room", "room-claims")];
const CLAIMS: [&str; 2] = ["cancelled", "completed"];
const CORES: usize = 2;
/// The first two edges belong to the first core.
const WRITERS: usize = CORES + 3;

struct Orders {
    /// The wrong version drops the parts of the incoming write.
    is_wrong: bool,
    wants: Wants,
}

fn digest(is_wrong: bool) -> PluginDigest {
    PluginDigest::of(&[u8::from(is_wrong)])
}

impl Resolver for Orders {
    fn digest(&self) -> PluginDigest {
        digest(self.is_wrong)
    }

    fn wants(&self) -> &Wants {
        &self.wants
    }

    fn resolve(&self, _: &ConflictSet) -> Result<Resolution, PluginError> {
        Err(PluginError::Refused { reason: "it merges whole documents".to_owned() })
    }

    fn documents(&self) -> Option<&dyn DocumentResolver> {
        Some(self)
    }
}

impl DocumentResolver for Orders {
    fn version(&self) -> PluginDigest {
        digest(self.is_wrong)
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        Ok(self.decide(conflict)?.document)
    }

    fn asks(&self) -> bool {
        true
    }

    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        let DocumentConflict { base, current, incoming, merged, .. } = conflict.clone();
        let [base, current, incoming, mut merged] = [base, current.value, incoming.value, merged].map(Value::from);
        for name in ["parts", TEXTS[0].1, TEXTS[1].1] {
            let [base, current, incoming] = [&base, &current, &incoming].map(|order| number(order, name));
            merged[name] = json!(if self.is_wrong && name == "parts" { current } else { current + incoming - base });
        }
        let is_disputed = |name: &&str| {
            current[name] != incoming[name] && current[name] != base[name] && incoming[name] != base[name]
        };
        let disputed = TEXTS.map(|(name, _)| name).into_iter().filter(is_disputed);
        let questions = disputed.map(|name| Question::new(format!("/{name}"), "Which one?")).collect();
        Ok(DocumentDecision::new(merged.as_object().cloned(), questions))
    }
}

struct Versions;

impl Versions {
    fn of(version: PluginDigest) -> Result<Arc<dyn Resolver>, String> {
        Ok(Arc::new(Orders { is_wrong: version == digest(true), wants: Wants::default() }))
    }
}

impl Resolvers for Versions {
    fn resolver(&self, version: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn Resolver>, String> {
        Self::of(version)
    }

    fn merge_policy(&self, _: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn MergePolicy>, String> {
        Err("is a resolver".to_owned())
    }
}

impl skerry_host::evaluate::Resolvers for Versions {
    fn resolver(&self, version: PluginDigest) -> Result<Arc<dyn Resolver>, String> {
        Self::of(version)
    }

    fn merge_policy(&self, _: PluginDigest) -> Result<Arc<dyn MergePolicy>, String> {
        Err("is a resolver".to_owned())
    }
}

fn number(order: &Value, name: &str) -> i64 {
    order[name].as_i64().unwrap()
}

fn order() -> Address {
    Address::new("orders", "1").unwrap()
}

#[derive(Debug, Clone)]
enum Event {
    UsePart {
        who: usize,
    },
    /// Sets a text that is still open.
    Claim {
        who: usize,
        text: usize,
        claim: usize,
    },
    Answer {
        who: usize,
        text: usize,
    },
    Push {
        edge: usize,
        lose: bool,
    },
    Pull {
        edge: usize,
    },
    Link {
        to: usize,
    },
    Epoch,
}

fn events(most: usize) -> impl Strategy<Value = Vec<Event>> {
    let (who, edge) = (|| 0..WRITERS, || 0..WRITERS - CORES);
    let event = prop_oneof![
        8 => who().prop_map(|who| Event::UsePart { who }),
        5 => (who(), 0..2_usize, 0..2_usize).prop_map(|(who, text, claim)| Event::Claim { who, text, claim }),
        3 => (who(), 0..2_usize).prop_map(|(who, text)| Event::Answer { who, text }),
        8 => (edge(), proptest::bool::weighted(0.2)).prop_map(|(edge, lose)| Event::Push { edge, lose }),
        8 => edge().prop_map(|edge| Event::Pull { edge }),
        4 => (0..CORES).prop_map(|to| Event::Link { to }),
        1 => Just(Event::Epoch),
    ];
    proptest::collection::vec(event, 1..most)
}

/// What was written about one text.
#[derive(Debug, Default)]
struct TextLedger {
    claims: Vec<usize>,
    /// The number of claims that each answer has seen.
    answers: Vec<i64>,
}

struct Company {
    cores: [Core; CORES],
    edges: Vec<Edge>,
    parts: i64,
    texts: [TextLedger; 2],
    /// Whether an answer has met the end of its epoch, and is stranded.
    has_stranded_answer: bool,
}

impl Company {
    fn new(settle: bool) -> Self {
        let [mut home, mut other] =
            [(1, "berlin"), (2, "munich")].map(|(number, name)| Core::city(number, name, Arc::new(Versions)));
        home.step(&activation(false));
        let (name, policy, text) = (order().collection, "plugin:orders".parse().unwrap(), Vec::new());
        home.step(&CatalogStep::CreateCollection {
            name,
            policy,
            template: None,
            text,
            settle,
            inbox: None,
            local: false,
        });
        home.follow(&other);
        other.follow(&home);
        let first = json!({ "parts": 0, "status": "open", "status-claims": 0, "room": "open", "room-claims": 0 });
        home.write(&order(), Write::Patch(first)).unwrap();
        let edges =
            (1..=3).map(|seed| Edge::new(&format!("van-{seed}"), seed, home.now_ms, Arc::new(Versions))).collect();
        let mut company =
            Self { cores: [home, other], edges, parts: 0, texts: Default::default(), has_stranded_answer: false };
        company.sync();
        company
    }

    fn read(&mut self, who: usize) -> (Value, ConflictReport) {
        let (view, report) = match who.checked_sub(CORES) {
            None => (self.cores[who].view(&order()), self.cores[who].conflict_report(&order())),
            Some(edge) => (self.edges[edge].view(&order()), self.edges[edge].conflict_report(&order()).unwrap()),
        };
        let (view, conflicts) = view.unwrap();
        assert!(conflicts > 0 || questions(&report).is_empty(), "a question is not counted at {who}");
        (view.object().unwrap().into(), report)
    }

    fn write(&mut self, who: usize, write: Write) {
        match who.checked_sub(CORES) {
            None => self.cores[who].write(&order(), write).unwrap(),
            Some(edge) => self.edges[edge].write(&order(), write).unwrap(),
        }
    }

    fn play(&mut self, event: &Event) {
        self.cores.iter_mut().for_each(|core| core.now_ms += 1);
        match *event {
            Event::UsePart { who } => {
                let parts = number(&self.read(who).0, "parts");
                self.write(who, Write::Patch(json!({ "parts": parts + 1 })));
                self.parts += 1;
            }
            Event::Claim { who, text, claim } => {
                let ((name, count), (seen, _)) = (TEXTS[text], self.read(who));
                if seen[name] == "open" {
                    self.write(who, Write::Patch(json!({ name: CLAIMS[claim], count: number(&seen, count) + 1 })));
                    self.texts[text].claims.push(claim);
                }
            }
            Event::Answer { who, text } => self.answer(who, text),
            Event::Push { edge, lose } => self.edges[edge].push(&mut self.cores[edge / 2], lose, false),
            Event::Pull { edge } => drop(self.edges[edge].pull(&self.cores[edge / 2], false, false)),
            Event::Link { to } => {
                let [to, from] = self.cores.get_disjoint_mut([to, 1 - to]).unwrap();
                to.merge_from(from, &order());
            }
            Event::Epoch => {
                let (home, before) = (&self.cores[0], self.cores[0].epoch(&order()));
                let noise = home.now_ms * 1_000;
                let begins = (0..200).any(|round| {
                    self.write(0, Write::Patch(json!({ "noise": noise + round })));
                    self.cores[0].epoch(&order()) != before
                });
                assert!(begins, "no new epoch begins");
            }
        }
    }

    fn answer(&mut self, who: usize, text: usize) {
        let ((name, count), (before, report)) = (TEXTS[text], self.read(who));
        let (path, mut others) = (format!("/{name}"), questions(&report));
        if !others.remove(&path) {
            return;
        }
        let settle = Settle { settle: [(path, Choice::Value(json!("decided")))].into() };
        self.write(who, settle.into_write(report.into(), &Conditions::default()).unwrap().write);
        self.texts[text].answers.push(number(&before, count));
        let (mut expected, (after, report)) = (before, self.read(who));
        expected[name] = json!("decided");
        assert_eq!((after, questions(&report)), (expected, others), "an answer keeps all else");
    }

    fn sync(&mut self) {
        for _ in 0..4 {
            self.edges.iter_mut().enumerate().for_each(|(at, edge)| edge.settle(&mut self.cores[at / 2]));
            (0..CORES).for_each(|to| self.play(&Event::Link { to }));
        }
        for detail in self.edges.iter_mut().flat_map(Edge::stranded) {
            assert!(detail.contains("conflict"), "{detail}");
            self.has_stranded_answer = true;
        }
    }

    fn change_version(&mut self, step: &CatalogStep) {
        let [home, other] = &mut self.cores;
        home.step(step);
        other.follow(home);
        self.cores.iter_mut().for_each(|core| core.review(&order()));
    }

    /// Compares each replica with the ledger. The parts are left to the caller.
    fn check(&mut self) -> i64 {
        self.sync();
        let (shown, report) = self.read(0);
        let open = questions(&report);
        for who in 1..WRITERS {
            let (other, report) = self.read(who);
            assert_eq!((&other, &questions(&report)), (&shown, &open), "at {who}");
        }
        for ((name, count), TextLedger { claims, answers }) in TEXTS.into_iter().zip(&self.texts) {
            let is_open = open.contains(&format!("/{name}"));
            assert_eq!(number(&shown, count), i64::try_from(claims.len()).unwrap(), "{count}");
            if answers.is_empty() {
                assert_eq!(is_open, claims.contains(&0) && claims.contains(&1), "{name} after {claims:?}");
            } else if answers.iter().all(|seen| *seen == number(&shown, count)) && !self.has_stranded_answer {
                assert_eq!((is_open, &shown[name]), (false, &json!("decided")), "{name} is answered");
            } else {
                assert!(is_open || shown[name] == "decided", "{name} is neither open nor answered: {shown}");
            }
        }
        number(&shown, "parts")
    }
}

fn questions(report: &ConflictReport) -> BTreeSet<String> {
    let asked = report.conflicts.iter().filter(|open| open.question.is_some());
    asked.inspect(|open| assert!(open.waiting)).map(|open| open.path.clone()).collect()
}

fn activation(is_wrong: bool) -> CatalogStep {
    let version =
        PluginVersion { digest: digest(is_wrong), bytes: 1, state_version: 0, profile: "1".to_owned(), failed: false };
    CatalogStep::ActivatePlugin { name: "orders".parse().unwrap(), world: World::Resolver, version }
}

fn rollback() -> CatalogStep {
    CatalogStep::RollBackPlugin { name: "orders".parse().unwrap(), from: digest(true), to: digest(false), reason: None }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 2, ..ProptestConfig::default() })]

    #[test]
    fn each_sum_is_exact_and_each_question_is_open_or_answered(events in events(50), settle: bool, last in 0..WRITERS) {
        let mut company = Company::new(settle);
        events.iter().for_each(|event| company.play(event));
        assert_eq!(company.check(), company.parts);
        (0..TEXTS.len()).for_each(|text| company.answer(last, text));
        assert_eq!(company.check(), company.parts);
        assert_eq!(questions(&company.read(0).1), BTreeSet::new());
    }

    #[test]
    fn after_a_rollback_a_sum_is_exact_or_its_document_is_listed(
        [before, meanwhile, after] in [events(10), events(16), events(10)],
        settle: bool,
    ) {
        let mut company = Company::new(settle);
        before.iter().for_each(|event| company.play(event));
        company.change_version(&activation(true));
        meanwhile.iter().for_each(|event| company.play(event));
        company.change_version(&rollback());
        after.iter().for_each(|event| company.play(event));
        let parts = company.check();
        assert!(parts == company.parts || company.cores[0].is_affected(&order(), digest(true)), "{parts} of {}", company.parts);
    }
}

#[test]
fn a_rollback_repairs_what_no_write_has_built_on() {
    for (settle, is_built_on) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut company = Company::new(settle);
        company.change_version(&activation(true));
        (0..WRITERS).for_each(|who| company.play(&Event::UsePart { who }));
        assert!(company.check() < company.parts);
        if is_built_on {
            company.play(&Event::UsePart { who: CORES });
            company.sync();
        }
        company.change_version(&rollback());
        let is_exact = company.check() == company.parts;
        assert_eq!(
            (is_exact, company.cores[0].is_affected(&order(), digest(true))),
            (!is_built_on, is_built_on),
            "settle: {settle}"
        );
    }
}

#[test]
fn a_late_answer_counts_whichever_candidate_the_new_epoch_shows() {
    let (mut company, who) = (Company::new(false), WRITERS - 1);
    for event in [
        Event::Claim { who: 0, text: 0, claim: 0 },
        Event::Claim { who, text: 0, claim: 1 },
        Event::Link { to: 1 },
        Event::Pull { edge: who - CORES },
        Event::UsePart { who: 0 },
        Event::Epoch,
        Event::Answer { who, text: 0 },
    ] {
        company.play(&event);
    }
    assert_eq!(company.check(), 1);
}
