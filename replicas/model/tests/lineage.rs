//! Late changes of linked clusters count once in a newer epoch, whichever clusters copy them.
#![cfg(test)]

use std::sync::Arc;

use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use skerry_model::Epoch;
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::lineage::{Copies, EpochContent, Lineage, OldEpoch};
use skerry_model::engine::reissue::{ChangeName, Duplicate, Presence};
use skerry_model::engine::state::{Counter, Set, StateEngine, is_purged};
use skerry_model::engine::{Author, Engine, Error, MergeDocument, Version, Write, WriteContext};
use skerry_model::limits::LATE_CHANGES_MAX;
use skerry_model::policy::Chooser::Lww;

struct City {
    author: Author,
    document: Box<dyn MergeDocument>,
    epoch: Epoch,
    lineage: Lineage,
}

/// Three cities with the result of one write.
fn cities(engine: &dyn Engine, first: Write) -> [City; 3] {
    let [mut home, mut one, mut other] = [1, 2, 3].map(|number| {
        let origin = format!("shop@{}", format!("0{number}").repeat(4)).parse().unwrap();
        let author = Author { origin, incarnation: 1, actor: [number; 16] };
        City { author, document: engine.empty(), epoch: Epoch::default(), lineage: Lineage::default() }
    });
    home.write(first);
    one.pull(&home);
    other.pull(&home);
    [home, one, other]
}

fn notes() -> [City; 3] {
    let engine = JsonEngine::new(JsonSettings { template: None, text: vec!["/log".to_owned()] }).unwrap();
    cities(&engine, Write::Patch(json!({ "log": "-", "items": [] })))
}

fn counters() -> [City; 3] {
    cities(&StateEngine::new(Arc::new(Counter)), inc(1))
}

fn inc(by: i64) -> Write {
    Write::Operation(json!({ "inc": by }))
}

fn typed(letter: char) -> Write {
    Write::Operation(json!({ "splice": [{ "path": "/log", "at": 0, "insert": letter }] }))
}

fn context(author: &Author) -> WriteContext<'_> {
    WriteContext { author, time_ms: 1_700_000_000_000, number: None, base: None, seen: None }
}

impl City {
    fn view(&self) -> Value {
        self.document.view(Lww).unwrap().view.map_or(Value::Null, |view| view.object().unwrap().into())
    }

    fn letters(&self) -> String {
        let mut letters = Vec::from_iter(self.view()["log"].as_str().unwrap().chars());
        letters.sort_unstable();
        String::from_iter(letters)
    }

    fn write(&mut self, write: Write) {
        let seen = self.view();
        self.document.apply(&write, &WriteContext { seen: seen.as_object(), ..context(&self.author) }).unwrap();
    }

    fn append(&mut self, item: usize) {
        let mut view = self.view();
        view["items"].as_array_mut().unwrap().push(item.into());
        self.write(Write::Put(view.as_object().unwrap().clone()));
    }

    fn items(&self) -> Vec<usize> {
        let mut items: Vec<usize> = serde_json::from_value(self.view()["items"].take()).unwrap();
        items.sort_unstable();
        items
    }

    fn renew(&mut self) {
        let content = self.document.as_shared().unwrap().content(self.lineage.id()).unwrap();
        self.end_epoch(content);
    }

    fn end_epoch(&mut self, content: EpochContent) {
        (self.document, _) =
            self.document.as_shared().unwrap().renewed_anyway(&context(&self.author), Lww).unwrap().unwrap();
        self.lineage = self.lineage.next(self.epoch, content, self.document.version()).unwrap();
        self.epoch = self.epoch.next();
    }

    fn try_pull(&mut self, other: &Self) -> Result<Copies, Error> {
        if self.epoch == other.epoch {
            return self
                .document
                .merge_linked(&[other.document.delta(&Version::default())?])
                .map(|_| Copies::default());
        }
        let (new, old) = if self.epoch > other.epoch { (&*self, other) } else { (other, &*self) };
        let (mut document, mut late) = (new.document.scratch(), old.document.scratch());
        let old = OldEpoch { document: &mut *late, number: old.epoch, lineage: &old.lineage };
        let copies = document.as_shared().unwrap().copy_late(&new.lineage, old, LATE_CHANGES_MAX, Lww)?;
        (self.document, self.epoch, self.lineage) = (document, new.epoch, new.lineage.clone());
        Ok(copies)
    }

    fn pull(&mut self, other: &Self) {
        assert_eq!(self.try_pull(other).unwrap().refusal, None);
    }
}

/// Lets three cities write, pull and renew at random. Returns them at rest, with the number of writes.
fn live(mut cities: [City; 3], seed: u64, write: impl Fn(&mut City, usize)) -> ([City; 3], usize) {
    let (mut random, mut writes) = (rand::rngs::StdRng::seed_from_u64(seed), 0);
    let pull = |cities: &mut [City; 3], pair: [usize; 2]| {
        let [reader, source] = cities.get_disjoint_mut(pair).unwrap();
        match reader.try_pull(source) {
            Err(error) if skerry_model::engine::json::is_other_copy(&error) => cities[0].renew(),
            copies => assert_eq!(copies.unwrap().refusal, None, "seed {seed}"),
        }
    };
    for _ in 0..40 {
        let city = random.random_range(0..3);
        match random.random_range(0..10) {
            0 => cities[0].renew(),
            1..5 => pull(&mut cities, [city, (city + random.random_range(1..3)) % 3]),
            _ => {
                write(&mut cities[city], writes);
                writes += 1;
            }
        }
    }
    [[0, 1], [0, 2], [0, 1], [0, 2], [1, 0], [2, 0]].into_iter().for_each(|pair| pull(&mut cities, pair));
    (cities, writes)
}

#[test]
fn each_write_of_three_cities_counts_once_across_epochs() {
    let letter = |number: usize| char::from(b'A' + u8::try_from(number).unwrap());
    for seed in 0..40 {
        let (cities, writes) = live(counters(), seed, |city, number| city.write(inc(2 << number)));
        assert_eq!(cities.map(|city| city.view()["value"].as_i64()), [Some((2 << writes) - 1); 3], "seed {seed}");
        let (cities, writes) = live(notes(), seed, |city, number| city.write(typed(letter(number))));
        let expected = String::from_iter(['-'].into_iter().chain((0..writes).map(letter)));
        assert_eq!(cities.map(|city| city.letters()), [&*expected; 3], "seed {seed}");
        let (cities, writes) = live(notes(), seed, City::append);
        assert_eq!(cities.map(|city| city.items()), [&Vec::from_iter(0..writes)[..]; 3], "seed {seed}");
    }
}

#[test]
fn all_cities_make_the_same_copies() {
    let [mut home, mut one, mut other] = notes();
    one.write(typed('a'));
    other.append(1);
    other.pull(&one);
    other.write(typed('b'));
    home.write(typed('c'));
    home.renew();
    one.pull(&home);
    home.append(2);
    other.pull(&home);
    one.pull(&other);
    assert_eq!(one.document.version(), other.document.version());
    assert_eq!((one.letters(), one.items()), ("-abc".to_owned(), vec![1, 2]));
}

#[test]
fn a_late_delete_holds_only_if_it_has_seen_all_edits() {
    let [mut home, mut one, mut other] = notes();
    home.append(1);
    one.pull(&home);
    home.renew();
    for city in [&mut one, &mut other] {
        city.write(Write::Delete);
        city.pull(&home);
    }
    assert_eq!((one.view(), other.items()), (Value::Null, vec![1]));
}

#[test]
fn a_purged_document_refuses_a_late_edit_and_takes_a_late_creation() {
    let [mut home, mut one, mut other] = notes();
    home.write(Write::Delete);
    home.renew();
    assert!(!home.document.delta(&Version::default()).unwrap().0.windows(5).any(|bytes| bytes == b"items"));
    other.append(7);
    assert!(home.try_pull(&other).unwrap().refusal.unwrap().contains("deleted"));
    assert_eq!(home.view(), Value::Null);
    one.write(Write::Delete);
    one.write(Write::Patch(json!({ "items": [] })));
    one.append(8);
    home.pull(&one);
    assert_eq!(home.view(), json!({ "items": [8] }));
}

#[test]
fn a_late_edit_does_not_mix_with_a_new_document() {
    let [mut home, mut one, _] = notes();
    home.write(Write::Delete);
    home.write(Write::Patch(json!({ "new": true })));
    home.renew();
    one.write(Write::Patch(json!({ "old": true })));
    assert!(one.try_pull(&home).unwrap().refusal.is_some());
    assert_eq!(one.view(), json!({ "new": true }));
}

#[test]
fn many_late_changes_are_merged_at_once_and_never_again() {
    let [mut home, mut one, _] = notes();
    home.append(0);
    home.renew();
    one.append(1);
    home.pull(&one);
    let end = LATE_CHANGES_MAX + 3;
    (2..end).for_each(|item| one.append(item));
    assert!(matches!(home.try_pull(&one), Err(Error::Limit { .. })));
    let old = OldEpoch { document: &mut *one.document, number: one.epoch, lineage: &one.lineage };
    let (content, refusal) = home.document.as_json().unwrap().absorb_late(&home.lineage, old, Lww).unwrap();
    home.end_epoch(content);
    one.append(end);
    one.pull(&home);
    assert_eq!((one.items(), refusal), (Vec::from_iter(0..=end), None));
}

#[test]
fn a_late_reset_of_a_counter_is_refused() {
    let [mut home, mut one, _] = counters();
    home.renew();
    one.write(Write::Delete);
    one.write(inc(5));
    assert!(one.try_pull(&home).unwrap().refusal.unwrap().contains("reset"));
}

fn named_append(city: &mut City, item: usize) -> ChangeName {
    let before = city.document.version();
    city.append(item);
    ChangeName::of_write(&city.document.delta(&before).unwrap(), city.epoch).unwrap()
}

fn presence(city: &mut City, name: &ChangeName) -> Presence {
    city.document.as_shared().unwrap().find(&city.lineage, &[name])[0]
}

/// Cancels twice, as a cluster does that was restored in between. Returns whether a person must look.
fn pull_and_cancel(home: &mut City, from: &City, duplicates: &[Duplicate]) -> bool {
    let before = home.document.scratch();
    home.pull(from);
    let cancel =
        |home: &mut City| home.document.as_shared().unwrap().cancel(&*before, duplicates, &context(&home.author), Lww);
    let (first, view) = (cancel(home).unwrap(), home.view());
    // A counter that the first call has deleted again no longer has the sums, so the second one refuses.
    let second = cancel(home).err();
    assert!(second.is_none() || view.is_null(), "{second:?}");
    assert_eq!(home.view(), view);
    first.refusal.is_some()
}

/// Makes an operation in one city, and its reissue at home.
fn reissue(home: &mut City, one: &mut City, write: Write) -> Duplicate {
    let (before, writer) = (home.document.scratch(), one.author.origin.clone());
    one.write(write.clone());
    home.write(write);
    let number = one.document.last_operation(&writer).unwrap();
    home.document.as_shared().unwrap().duplicate(&*before, ChangeName::of_operation(writer, number, 1)).unwrap()
}

#[test]
fn an_item_that_either_cluster_has_removed_stays_removed() {
    let [mut home, mut one, mut other] = sets();
    let originals = ["a", "b", "c", "c"].map(|item| reissue(&mut home, &mut one, add(item)));
    other.pull(&one);
    home.write(Write::Operation(json!({ "remove": "a" })));
    other.write(Write::Operation(json!({ "remove": "b" })));
    assert!(!pull_and_cancel(&mut home, &other, &originals));
    assert_eq!(home.view(), json!({ "items": ["c", "secret"] }));
}

#[test]
fn an_original_alone_revives_no_document() {
    for ([mut home, mut one, _], write) in [(sets(), add("a")), (counters(), inc(10))] {
        let original = reissue(&mut home, &mut one, write);
        home.write(Write::Delete);
        assert!(!pull_and_cancel(&mut home, &one, &[original]));
        assert_eq!(home.view(), Value::Null);
    }
    let [mut home, mut one, _] = notes();
    let original = named_append(&mut one, 1).into();
    home.append(1);
    home.write(Write::Delete);
    assert!(!pull_and_cancel(&mut home, &one, &[original]));
    assert_eq!(home.view(), Value::Null);
}

#[test]
fn a_removal_that_has_seen_only_the_original_is_reported() {
    for removal in [Write::Delete, Write::Put(json!({ "log": "-", "items": [] }).as_object().unwrap().clone())] {
        let [mut home, mut one, _] = notes();
        let original = named_append(&mut one, 1).into();
        home.append(1);
        one.write(removal);
        assert!(pull_and_cancel(&mut home, &one, &[original]));
    }
}

#[test]
fn an_original_that_arrives_after_its_reissue_is_cancelled() {
    let [mut home, mut one, _] = notes();
    let originals = [1, 2].map(|item| {
        home.append(item);
        named_append(&mut one, item).into()
    });
    one.append(3);
    assert!(!pull_and_cancel(&mut home, &one, &originals));
    assert_eq!(home.items(), [1, 2, 3]);
}

#[test]
fn only_the_reissued_increments_of_a_writer_are_cancelled() {
    let [mut home, mut one, _] = counters();
    let originals = [10, -200].map(|by| reissue(&mut home, &mut one, inc(by)));
    one.write(inc(3_000));
    assert!(!pull_and_cancel(&mut home, &one, &originals));
    assert_eq!(home.view(), json!({ "value": 2_811 }));
}

#[test]
fn a_write_is_found_after_its_epoch_has_ended() {
    let [mut home, mut one, _] = notes();
    let early = named_append(&mut one, 1);
    one.append(2);
    home.pull(&one);
    home.renew();
    let late = named_append(&mut one, 3);
    assert_eq!([&early, &late].map(|name| presence(&mut home, name)), [Presence::Present, Presence::Absent]);
    home.pull(&one);
    assert_eq!(presence(&mut home, &late), Presence::Present);
}

#[test]
fn an_operation_after_a_move_back_proves_no_earlier_one() {
    let [_, mut one, _] = counters();
    let unsent = ChangeName::of_operation(one.author.origin.clone(), (1, 1), 1);
    assert_eq!(presence(&mut one, &unsent), Presence::Absent);
    one.author.incarnation = 3;
    one.write(inc(1));
    assert_eq!(presence(&mut one, &unsent), Presence::Hidden);
}

fn add(item: &str) -> Write {
    Write::Operation(json!({ "add": item }))
}

fn sets() -> [City; 3] {
    cities(&StateEngine::new(Arc::new(Set)), add("secret"))
}

#[test]
fn a_purged_set_keeps_late_items_and_new_creations() {
    let [mut home, mut one, mut other] = sets();
    home.write(Write::Delete);
    one.pull(&home);
    assert!(!is_purged(&home.document.delta(&Version::default()).unwrap()));
    let purged = home.document.as_shared().unwrap().purge(&home.author).unwrap().unwrap();
    assert!(is_purged(&purged) && !String::from_utf8_lossy(&purged.0).contains("secret"));
    assert_eq!(home.view(), Value::Null);
    one.write(add("created"));
    other.write(add("late"));
    one.pull(&home);
    home.write(add("at home"));
    other.pull(&one);
    home.pull(&other);
    assert_eq!(home.view(), json!({ "items": ["at home", "created", "late"] }));
}

#[test]
fn a_set_follows_a_new_epoch_and_reports_its_late_items() {
    let [mut home, mut one, mut other] = sets();
    one.write(add("early"));
    home.pull(&one);
    home.renew();
    one.pull(&home);
    one.write(add("new"));
    home.pull(&one);
    assert_eq!(home.view(), json!({ "items": ["early", "new", "secret"] }));
    other.write(add("late"));
    assert!(home.try_pull(&other).unwrap().refusal.is_some());
}
