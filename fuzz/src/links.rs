//! What a linked cluster sends. The first byte of an input says what follows: 0 for a request or a reply, 1 for a shared
//! catalog, 2 for a delta as in [`ingress`].

use skerry_host::links::message::{Call, Exchange, Reply, ReplyBody, Request};
use skerry_host::shard::catalog::links::{LinkStep, OwnCluster};
use skerry_host::shard::catalog::shared::SharedCatalog;
use skerry_host::shard::catalog::{Catalog, CatalogStep};
use skerry_model::{ClusterId, Nonce, Secret, Timeline};

use crate::ingress;

/// Checks a message, follows a catalog, or merges a delta.
///
/// # Panics
/// If any of these panics, if a catalog that was followed cannot be passed on, or if a merge breaks a document.
pub fn check(data: &[u8]) {
    match data.split_first() {
        Some((0, message)) => check_message(message),
        Some((1, catalog)) => ciborium::from_reader(catalog).into_iter().for_each(follow),
        Some((2, delta)) => ingress::check_linked(delta),
        _ => {}
    }
}

/// The catalog of a cluster that is about to be linked.
#[must_use]
pub fn begun(cluster: u8) -> Catalog {
    let (bytes, secret) = ([cluster; 16], Secret::new(Nonce::from_bytes([cluster; 16])));
    let own = OwnCluster { cluster: ClusterId::from_bytes(bytes), timeline: Timeline::from_bytes(bytes), secret };
    Catalog::default().after(&CatalogStep::Links(LinkStep::Begin(own)))
}

fn check_message(bytes: &[u8]) {
    let (question, answer) = match (ciborium::from_reader(bytes), ciborium::from_reader(bytes)) {
        (Ok(Request { call: Call::Linked { exchange, .. }, .. }), _) => match exchange {
            Exchange::Pull(question, _) => (Some(*question), None),
            Exchange::Bring(_, answered) => answered.map(|both| *both).unzip(),
        },
        (_, Ok(Reply { body: ReplyBody::Question(question), .. })) => (Some(*question), None),
        (_, Ok(Reply { body: ReplyBody::Answer(answer), .. })) => (None, Some(*answer)),
        _ => return,
    };
    let _ = question.map(|question| question.check());
    answer.filter(|answer| answer.check().is_ok()).and_then(|answer| answer.catalog).into_iter().for_each(follow);
}

fn follow(theirs: SharedCatalog) {
    let mut catalog = begun(1);
    for step in catalog.steps_to_follow(theirs).into_iter().map(CatalogStep::Links) {
        if catalog.check(&step).is_ok_and(|changes| changes) {
            catalog = catalog.after(&step);
        }
    }
    let (shared, mut bytes) = (catalog.for_clusters(), Vec::new());
    ciborium::into_writer(&shared, &mut bytes).expect("memory takes every write");
    assert_eq!(ciborium::from_reader(&bytes[..]).ok(), Some(shared));
}
