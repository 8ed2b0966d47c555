//! Writes that arrive together share a batch, and each still gets its own response.

use futures::future::join_all;
use serde_json::{Map, json};
use skerry_api::documents::Documents;
use skerry_model::engine::Write;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Consistency, DocumentChange, Moment, WriteRequest};
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

use super::snapshots::SOON;

/// 300 writes to 200 keys. Every tenth one deletes a document that does not exist.
#[test]
fn each_write_of_a_batch_names_its_own_version() {
    let mut world = World::new(&Setup::small(5, 3, Flaw::None));
    world.start_all();
    world.found().unwrap();
    let leader = world.await_leader().unwrap();
    let outcomes = world.call(leader, SOON, |services| async move {
        let documents = &services.documents;
        let write_and_read = |n: u64| async move {
            let at = Address::new("ledger", &format!("key-{}", n % 200)).unwrap();
            let put = Write::Put(Map::from_iter([("n".to_owned(), json!(n))]));
            let request = WriteRequest::new(if n.is_multiple_of(10) { Write::Delete } else { put });
            let written = documents.write(at.clone(), request).await.map_err(|problem| problem.kind)?;
            let etag = written.stamp.unwrap().etag;
            let read = documents.get(at, Consistency::AsOf(Moment(etag.0.clone()))).await.unwrap();
            assert_eq!((read.stamp.etag, &read.view.object().unwrap()["n"]), (etag, &json!(n)));
            Ok::<_, ProblemKind>(written.change)
        };
        join_all((0..300).map(write_and_read)).await
    });
    let outcomes = outcomes.unwrap().unwrap();
    let kinds = [Ok(DocumentChange::Created), Ok(DocumentChange::Updated), Err(ProblemKind::DocumentNotFound)];
    assert_eq!(kinds.map(|kind| outcomes.iter().filter(|outcome| **outcome == kind).count()), [180, 90, 30]);
}
