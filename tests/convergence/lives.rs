//! Three linked cores edit one document, delete it and create it again, while its home begins new epochs. Each write adds a field of its
//! own. A ledger knows which document each writer saw, and which fields a delete may remove.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use serde_json::{Map, Value, json};
use skerry_host::evaluate::Resolvers;
use skerry_host::messages::link::MergeOutcome;
use skerry_host::shard::catalog::{CatalogStep, PluginVersion};
use skerry_model::PluginDigest;
use skerry_model::engine::Write;
use skerry_model::policy::{
    ConflictSet, DocumentConflict, DocumentDecision, DocumentResolver, MergePolicy, PluginError, Question, Resolution,
    Resolver, Wants, World,
};
use skerry_model::request::Address;
use skerry_tests::core::Core;

use self::Event::{Delete, Edit, Epoch, Link, UndoneDelete};

const CITIES: [&str; 3] = ["berlin", "munich", "hamburg"];
const HOME: usize = 0;
const LWW: &str = "lww";
const ASKING: &str = "plugin:asking";

type Names = BTreeSet<String>;

/// A delete wins over an edit, with a question.
#[derive(Default)]
struct Asking(Wants);

impl Resolver for Asking {
    fn digest(&self) -> PluginDigest {
        PluginDigest::of(b"asking")
    }

    fn wants(&self) -> &Wants {
        &self.0
    }

    fn resolve(&self, _: &ConflictSet) -> Result<Resolution, PluginError> {
        Err(PluginError::Refused { reason: "it merges whole documents".to_owned() })
    }

    fn documents(&self) -> Option<&dyn DocumentResolver> {
        Some(self)
    }
}

impl DocumentResolver for Asking {
    fn version(&self) -> PluginDigest {
        self.digest()
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        Ok(self.decide(conflict)?.document)
    }

    fn asks(&self) -> bool {
        true
    }

    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        Ok(match (&conflict.current.value, &conflict.incoming.value) {
            (Some(_), Some(_)) | (None, None) => DocumentDecision::new(conflict.merged.clone(), Vec::new()),
            _ => DocumentDecision::new(None, vec![Question::new("", "Is it still needed?")]),
        })
    }
}

impl Resolvers for Asking {
    fn resolver(&self, _: PluginDigest) -> Result<Arc<dyn Resolver>, String> {
        Ok(Arc::new(Self::default()))
    }

    fn merge_policy(&self, _: PluginDigest) -> Result<Arc<dyn MergePolicy>, String> {
        Err("is a resolver".to_owned())
    }
}

#[derive(Debug, Clone, Copy)]
enum Event {
    /// Creates the document if the core has none.
    Edit(usize),
    Delete(usize),
    UndoneDelete(usize),
    /// The first core merges the document of the second.
    Link(usize, usize),
    Epoch,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let city = || 0..CITIES.len();
    let event = prop_oneof![
        6 => city().prop_map(Edit),
        2 => city().prop_map(Delete),
        1 => city().prop_map(UndoneDelete),
        6 => (city(), 1..CITIES.len()).prop_map(|(to, step)| Link(to, (to + step) % CITIES.len())),
        2 => Just(Epoch),
    ];
    proptest::collection::vec(event, 1..24)
}

fn order() -> Address {
    Address::new("orders", "1").unwrap()
}

fn names(document: &Value) -> Names {
    document.as_object().into_iter().flat_map(Map::keys).cloned().collect()
}

struct Company {
    cores: [Core; 3],
    /// For each field, the creations of the document to which it was written.
    written: BTreeMap<String, Names>,
    /// For each creation, the fields that had reached its core.
    created_after: BTreeMap<String, Names>,
    /// For each core, the fields that have reached it.
    known: [Names; 3],
    /// The fields that a delete has seen.
    deleted: Names,
    /// Whether one delete has seen all fields.
    ends_deleted: bool,
    has_undone: bool,
}

impl Company {
    fn new(policy: &str) -> Self {
        let city = |at: u8| Core::city(at + 1, CITIES[usize::from(at)], Arc::new(Asking::default()));
        let mut cores = [0, 1, 2].map(city);
        let digest = Asking::default().digest();
        let version = PluginVersion { digest, bytes: 1, state_version: 0, profile: "1".to_owned(), failed: false };
        let name = "asking".parse().unwrap();
        cores[HOME].step(&CatalogStep::ActivatePlugin { name, world: World::Resolver, version });
        cores[HOME].step(&CatalogStep::CreateCollection {
            name: order().collection,
            policy: policy.parse().unwrap(),
            template: None,
            text: Vec::new(),
            settle: false,
            inbox: None,
            local: false,
        });
        for pair in [[0, 1], [0, 2], [1, 0], [2, 0]] {
            let [own, other] = cores.get_disjoint_mut(pair).unwrap();
            own.follow(other);
        }
        let mut company = Self {
            cores,
            written: BTreeMap::new(),
            created_after: BTreeMap::new(),
            known: Default::default(),
            deleted: Names::new(),
            ends_deleted: false,
            has_undone: false,
        };
        [Edit(HOME), Link(1, HOME), Link(2, HOME)].into_iter().for_each(|event| company.play(event));
        company
    }

    fn view(&self, city: usize) -> Value {
        self.cores[city].view(&order()).map_or(Value::Null, |(view, _)| view.object().unwrap().into())
    }

    fn asks(&self) -> bool {
        self.cores[HOME].conflict_report(&order()).conflicts.iter().any(|open| open.question.is_some())
    }

    fn play(&mut self, event: Event) {
        self.cores.iter_mut().for_each(|core| core.now_ms += 10);
        match event {
            Edit(city) => {
                let name = format!("{}-{}", CITIES[city], self.written.len());
                let mut creations = names(&self.view(city));
                creations.retain(|seen| self.created_after.contains_key(seen));
                if creations.is_empty() {
                    creations.insert(name.clone());
                    self.created_after.insert(name.clone(), self.known[city].clone());
                }
                self.cores[city].write(&order(), Write::Patch(json!({ &name: true }))).unwrap();
                self.known[city].insert(name.clone());
                self.written.insert(name, creations);
                self.ends_deleted = false;
            }
            Delete(city) if !self.view(city).is_null() => {
                self.cores[city].write(&order(), Write::Delete).unwrap();
                self.deleted.extend(self.known[city].iter().cloned());
                self.ends_deleted |= self.known[city].len() == self.written.len();
            }
            UndoneDelete(city) if !self.view(city).is_null() => {
                self.cores[city].delete_and_undelete(&order()).unwrap();
                self.has_undone = true;
            }
            Link(to, from) => {
                let [own, other] = self.cores.get_disjoint_mut([to, from]).unwrap();
                if let Some(MergeOutcome::Forked(_)) = own.merge_from(other, &order()) {
                    return self.play(Epoch);
                }
                self.known[to] = &self.known[to] | &self.known[from];
                self.check_unmixed(to);
            }
            Epoch => self.cores[HOME].begin_shared_epoch(&order()).unwrap(),
            Delete(_) | UndoneDelete(_) => {}
        }
    }

    /// Only concurrent creations merge.
    fn check_unmixed(&self, city: usize) {
        let shown = names(&self.view(city));
        let follows = |one: &String, other: &String| self.created_after.get(one).is_some_and(|it| it.contains(other));
        let is_concurrent = |own: &String| {
            let mut creations = shown.iter().filter(|name| self.created_after.contains_key(*name));
            creations.any(|other| !follows(own, other) && !follows(other, own))
        };
        for name in &shown {
            assert!(self.written[name].iter().any(is_concurrent), "{name} belongs to another document than {shown:?}");
        }
    }

    /// The fields in the document, among its candidates, and in the stranded documents.
    fn kept(&self) -> Names {
        let conflicts = self.cores[HOME].conflict_report(&order()).conflicts;
        let candidates = conflicts.into_iter().flat_map(|open| open.candidates).map(|it| it.candidate.value);
        let stranded = self.cores.iter().flat_map(Core::listed).filter_map(|listed| listed.content);
        let documents = candidates.chain(stranded.map(|view| view.object().unwrap().into())).chain([self.view(HOME)]);
        documents.flat_map(|document| names(&document)).collect()
    }

    fn check_at_rest(&mut self) {
        for _ in 0..3 {
            [Link(0, 1), Link(0, 2), Link(1, 0), Link(2, 0)].into_iter().for_each(|event| self.play(event));
        }
        for (city, name) in CITIES.iter().enumerate() {
            assert_eq!(self.view(city), self.view(HOME), "{name}");
        }
        let accounted = &self.kept() | &self.deleted;
        let lost = Vec::from_iter(self.written.keys().filter(|name| !accounted.contains(*name)));
        assert!(lost.is_empty(), "{lost:?} are lost from {}", self.view(HOME));
        let has_conflict = !self.cores[HOME].conflict_report(&order()).conflicts.is_empty();
        let waits = has_conflict || self.cores.iter().any(|core| !core.listed().is_empty());
        assert!(!(waits && self.deleted.is_empty()), "something waits for a person, although no delete stands");
        let is_overruled = self.ends_deleted && !self.view(HOME).is_null();
        assert!(!is_overruled || self.has_undone || waits, "a delete that has seen all edits is lost");
    }
}

fn check(policy: &str, events: &[Event]) -> Company {
    let mut company = Company::new(policy);
    events.iter().for_each(|event| company.play(*event));
    company.check_at_rest();
    company
}

proptest! {
    #![proptest_config(crate::detours::config())]

    #[test]
    fn no_edit_of_a_former_document_is_lost_or_mixed_in_under_lww(events in events()) {
        check(LWW, &events);
    }

    #[test]
    fn no_edit_of_a_former_document_is_lost_or_mixed_in_under_a_resolver(events in events()) {
        check(ASKING, &events);
    }
}

#[test]
fn a_late_edit_of_a_replaced_document_is_stranded() {
    check(LWW, &[Edit(2), Delete(0), Edit(0), Link(2, 0), Epoch]);
    check(ASKING, &[Delete(0), Edit(0), Edit(1), Delete(2), Link(2, 1), Epoch]);
}

#[test]
fn a_late_creation_does_not_mix_with_the_document_that_it_replaces() {
    check(ASKING, &[Delete(2), Epoch, Edit(2), Edit(0)]);
    check(LWW, &[Delete(2), Edit(1), Edit(2), Delete(2), Link(2, 1), Epoch, Edit(2)]);
}

#[test]
fn the_question_about_a_delete_offers_a_former_document_too() {
    check(ASKING, &[Delete(0), Edit(2), Edit(0), Link(2, 0), Edit(2), Delete(0)]);
    check(ASKING, &[Delete(0), Edit(0), Edit(1), Link(1, 0), Link(2, 0), Edit(2), Edit(1), Delete(0)]);
}

#[test]
fn a_question_with_more_edits_is_another_question() {
    check(ASKING, &[Edit(1), Edit(2), Delete(0), Link(2, 0), Link(1, 2), Edit(0), Edit(2)]);
}

#[test]
fn a_late_delete_drops_no_former_document() {
    check(ASKING, &[Delete(1), Edit(0), Edit(1), Link(0, 1), Epoch, Delete(1)]);
    let creations = [Delete(1), Link(0, 1), Edit(0), Epoch, Edit(1), Link(2, 1)];
    check(ASKING, &[&creations[..], &[Delete(0), Link(1, 0), Epoch, Link(2, 0), Link(1, 2)]].concat());
}

#[test]
fn a_question_keeps_its_edits_when_an_epoch_joins_it_with_another() {
    check(ASKING, &[Edit(0), Epoch, Delete(2), Link(2, 0), Edit(2), Epoch, Edit(0), Link(0, 2), Epoch]);
}

#[test]
fn an_undelete_keeps_the_former_documents_of_an_earlier_epoch() {
    check(ASKING, &[Delete(2), Edit(2), Edit(0), Link(0, 2), Epoch, Link(2, 0), UndoneDelete(2)]);
    let carried = [Delete(0), Edit(0), Edit(1), Link(0, 1), Epoch];
    for undone in [&[UndoneDelete(0)][..], &[Edit(0), UndoneDelete(0)], &[Edit(0), UndoneDelete(0), UndoneDelete(0)]] {
        let conflicts = check(LWW, &[&carried[..], undone].concat()).cores[HOME].conflict_report(&order()).conflicts;
        assert_eq!(Vec::from_iter(conflicts.iter().map(|open| open.candidates.len())), [2], "{undone:?}");
    }
}

#[test]
fn a_late_delete_that_has_seen_all_edits_stands_after_several_epochs() {
    for policy in [LWW, ASKING] {
        for events in [&[Epoch, Epoch, Delete(1)][..], &[Edit(1), Epoch, Link(0, 1), Epoch, Delete(1)]] {
            assert_eq!(check(policy, events).view(HOME), Value::Null, "{policy} {events:?}");
        }
    }
}

#[test]
fn an_undone_delete_does_not_return_by_another_route() {
    check(ASKING, &[UndoneDelete(2), Edit(0), Epoch, Link(1, 0), Link(1, 2), Epoch, Epoch]);
}

#[test]
fn the_resolver_asks_about_a_late_delete_unless_it_is_undone() {
    for (events, asks) in [
        (&[Edit(2), Epoch, Delete(1), Link(2, 1)][..], true),
        (&[Edit(0), Epoch, Delete(1)], true),
        (&[Edit(0), Epoch, UndoneDelete(1)], false),
        (&[UndoneDelete(1), Edit(0), Epoch, Edit(0), Link(1, 0), Epoch], false),
    ] {
        assert_eq!(check(ASKING, events).asks(), asks, "{events:?}");
    }
}
