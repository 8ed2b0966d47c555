//! Writes at a past version of a document.

use serde_json::json;
use skerry_model::engine::Write;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{ETag, VersionState, WriteRequest};

use super::core::Core;
use super::{Answer, Machine, answer, at, enrolled, put};

fn etag(edge: &mut Machine) -> ETag {
    edge.read("rope").unwrap().stamp.etag
}

fn write_at(edge: &mut Machine, base: &ETag, write: Write) -> Answer<()> {
    let request = WriteRequest { base: Some(base.clone()), ..WriteRequest::new(write) };
    let written = answer(edge.replica().write(&at("rope"), &request));
    edge.replica().commit().unwrap();
    written.map(drop)
}

#[test]
fn a_write_at_a_past_version_keeps_later_changes() {
    let mut core = Core::new(1);
    core.write("rope", &put(json!({"n": 1, "m": 1})));
    let mut edge = enrolled("shop", &mut core);
    let base = etag(&mut edge);
    core.write("rope", &put(json!({"n": 2, "m": 1})));
    edge.sync(&mut core);
    let body = put(json!({"n": 1, "m": 5}));
    write_at(&mut edge, &base, body).unwrap();
    edge.check("rope", json!({"n": 2, "m": 5}), VersionState::Provisional);
    edge.crash();
    edge.sync(&mut core);
    edge.check("rope", json!({"n": 2, "m": 5}), VersionState::Committed);
}

#[test]
fn a_base_may_be_a_version_that_the_core_has_not_seen() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    edge.put("rope", json!({"n": 1, "m": 1}));
    let base = etag(&mut edge);
    edge.patch("rope", json!({"n": 2}));
    write_at(&mut edge, &base, put(json!({"n": 1, "m": 5}))).unwrap();
    edge.check("rope", json!({"n": 2, "m": 5}), VersionState::Provisional);
    edge.sync(&mut core);
    edge.check("rope", json!({"n": 2, "m": 5}), VersionState::Committed);
}

#[test]
fn an_etag_of_another_replica_is_refused_as_a_base() {
    let mut core = Core::new(1);
    core.write("rope", &put(json!({"n": 1})));
    let mut edge = enrolled("shop", &mut core);
    let own = etag(&mut edge);
    let other = etag(&mut enrolled("depot", &mut core));
    let flipped = own.0.replacen("edge.shop.", "edge.shop.0", 1);
    let cut = own.0[..own.0.len() - 2].to_owned();
    let heads = own.0.replace(&own.0[own.0.len() - 8..], "00000000");
    for base in [other, ETag("1.1.0.0.0".to_owned()), ETag(flipped), ETag(cut), ETag(heads)] {
        let refused = write_at(&mut edge, &base, put(json!({"n": 2}))).unwrap_err();
        assert_eq!(refused.kind, ProblemKind::UnknownBase, "{base:?}");
    }
    edge.check("rope", json!({"n": 1}), VersionState::Committed);
    assert_eq!(edge.replica().counts().unsent, 0);
}

/// The version of such a view does not name the delete, so a later write cannot reconstruct what its writer saw.
#[test]
fn a_past_view_with_an_overruled_delete_is_refused_as_a_base() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    edge.put("rope", json!({"n": 1}));
    core.write("rope", &put(json!({"deleted": true})));
    core.write("rope", &Write::Delete);
    edge.pull(&mut core);
    let base = etag(&mut edge);
    write_at(&mut edge, &base, put(json!({"n": 2}))).unwrap();
    assert_eq!(write_at(&mut edge, &base, put(json!({"n": 3}))).unwrap_err().kind, ProblemKind::UnknownBase);
    edge.sync(&mut core);
    edge.check("rope", json!({"n": 2}), VersionState::Committed);
}
