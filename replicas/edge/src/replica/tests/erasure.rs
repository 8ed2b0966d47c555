//! An erasure removes each kind of copy.

use std::collections::BTreeSet;

use serde_json::json;
use skerry_channel::subscription::Subscription;
use skerry_model::index::IndexDefinition;
use skerry_model::transaction::{Action, Transaction};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore as _};

use super::core::Core;
use super::{Machine, answer, at, enrolled, put};
use crate::keys::copies::CopyKind;
use crate::limits::RESPONSE_KEPT_MS;
use crate::replica::Transacted;

const SECRET: &str = "555-0117";
/// In an index entry, each byte is one higher.
const INDEXED: &str = "666.1228";

/// What the rows with the secret hold, according to the register.
fn holders(edge: &mut Machine) -> BTreeSet<Option<CopyKind>> {
    while edge.replica().upkeep().unwrap() {
        edge.replica().commit().unwrap();
    }
    edge.replica().commit().unwrap();
    let rows = edge.disk.log().scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).unwrap();
    let has_secret = |bytes: &[u8]| [SECRET, INDEXED].iter().any(|text| String::from_utf8_lossy(bytes).contains(text));
    rows.iter().filter(|(key, row)| has_secret(key) || has_secret(row)).map(|(key, _)| CopyKind::of_row(key)).collect()
}

fn read_under_key(edge: &mut Machine, key: &str) -> Transacted {
    let actions = vec![(at(key), Action::Read), (at("visit"), Action::Write(put(json!({})).into()))];
    let done = edge.replica().transact_once("ann", &key.parse().unwrap(), &Transaction::new(actions).unwrap());
    edge.replica().commit().unwrap();
    answer(done).unwrap()
}

/// Returns `false` for a kind whose rows only name content.
fn make_copy(kind: CopyKind, edge: &mut Machine, core: &mut Core, key: &str) -> bool {
    match kind {
        CopyKind::Document => core.write(key, &put(json!({ "phone": SECRET }))),
        CopyKind::IndexEntry => {
            let index = IndexDefinition { name: "by-phone".parse().unwrap(), fields: vec!["phone".to_owned()] };
            core.catalog.collections[0].indexes = vec![index];
            core.catalog.version = core.catalog.version.next();
        }
        CopyKind::Change => edge.patch(key, json!({ "mobile": SECRET })),
        CopyKind::Stranded => {
            core.refuses = Some("");
            edge.patch(key, json!({ "fax": SECRET }));
        }
        CopyKind::Response => drop(read_under_key(edge, key)),
        CopyKind::File => return false,
    }
    edge.sync(core);
    core.refuses = None;
    true
}

/// The second erasure comes within the pause between two scrubs.
#[test]
fn no_row_keeps_the_content_of_an_erased_document() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    for key in ["ann", "bob"] {
        let made = CopyKind::ALL.into_iter().filter(|kind| make_copy(*kind, &mut edge, &mut core, key));
        let made: BTreeSet<_> = made.map(Some).collect();
        assert_eq!(holders(&mut edge), made);
        core.erase(key);
        edge.sync(&mut core);
        assert_eq!(holders(&mut edge), BTreeSet::new(), "{key}");
        let repeated = read_under_key(&mut edge, key);
        assert!(repeated.is_repeated);
        assert_eq!(repeated.documents[&at(key)].view, None);
    }
}

#[test]
fn an_unsent_change_of_another_erased_document_does_not_protect_a_kept_change() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    make_copy(CopyKind::Change, &mut edge, &mut core, "ann");
    edge.replica().subscribe(Subscription::only(vec!["items/bob".parse().unwrap()]).unwrap()).unwrap();
    edge.sync(&mut core);
    edge.patch("bob", json!({ "name": "Bob" }));
    assert_eq!(holders(&mut edge), [Some(CopyKind::Change)].into());
    for key in ["ann", "bob"] {
        edge.replica().take_erased(&at(key)).unwrap();
    }
    assert_eq!(holders(&mut edge), BTreeSet::new());
}

#[test]
fn an_edge_asks_about_a_dropped_document_while_it_has_copies() {
    for kind in [CopyKind::Change, CopyKind::Response] {
        let mut core = Core::new(1);
        let mut edge = enrolled("shop", &mut core);
        make_copy(CopyKind::Document, &mut edge, &mut core, "ann");
        make_copy(kind, &mut edge, &mut core, "ann");
        assert_eq!(edge.replica().copies_without_document().unwrap(), []);
        edge.replica().subscribe(Subscription::only(vec!["items/visit".parse().unwrap()]).unwrap()).unwrap();
        edge.sync(&mut core);
        assert_eq!(holders(&mut edge), [Some(kind)].into());
        assert_eq!(edge.replica().copies_without_document().unwrap(), [at("ann")]);
        edge.replica().take_erased(&at("ann")).unwrap();
        assert_eq!(holders(&mut edge), BTreeSet::new());
        assert_eq!(edge.replica().copies_without_document().unwrap(), []);
    }
}

#[test]
fn a_response_shows_its_documents_until_it_expires() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    make_copy(CopyKind::Document, &mut edge, &mut core, "ann");
    let first = read_under_key(&mut edge, "ann");
    assert!(first.documents[&at("ann")].view.is_some());
    edge.crash();
    assert_eq!(read_under_key(&mut edge, "ann"), Transacted { is_repeated: true, ..first });
    edge.clock.pass(RESPONSE_KEPT_MS);
    assert_eq!(holders(&mut edge), [Some(CopyKind::Document)].into());
}
