//! The values that several cases contain. The released bytes depend on them, so they never change.

use bytes::Bytes;
use serde_bytes::ByteArray;
use skerry_channel::authority::Signature;
use skerry_channel::message::Refusal;
use skerry_channel::refused::{Base, Edit, RefusedWork, RefusedWrite};
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_host::shard::DocumentId;
use skerry_host::shard::catalog::attachments::FileStore;
use skerry_model::document::View;
use skerry_model::request::Address;
use skerry_model::{ClusterId, CollectionId, Nonce, Ordinal, Scn, Timeline, VersionId};

pub(super) const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);
pub(super) const TIMELINE: Timeline = Timeline::from_bytes([2; 16]);
pub(super) const WORK_ID: Nonce = Nonce::from_bytes([0xa3; 16]);
pub(super) const TIME_MS: i64 = 1_800_000_000_000;
pub(super) const SCN: Scn = Scn::at_millis(TIME_MS.unsigned_abs());
pub(super) const VERSION: VersionId = VersionId { scn: SCN, ordinal: Ordinal { index: 40, position: 1 } };
pub(super) const ORDERS: CollectionId = CollectionId::new(5);

pub(super) fn address(key: &str) -> Address {
    Address::new("orders", key).unwrap()
}

pub(super) fn document(key: &str) -> DocumentId {
    (ORDERS, key.parse().unwrap())
}

pub(super) fn view(json: &'static str) -> View {
    View::from_canonical(Bytes::from_static(json.as_bytes()))
}

/// They have selectors, roles and a requirement.
pub(super) fn rights() -> Rights {
    let all =
        ["read:parts", "write:orders:assignee=ann", "assign:orders:tenant=north", "role:driver", "role:night shift"];
    let rights = Rights::of(all.map(|right| right.parse().unwrap()).into()).unwrap();
    rights.requiring(vec!["tenant=north".parse().unwrap()]).unwrap()
}

pub(super) fn signature() -> User {
    Signature::new("app:ann", &rights()).encoded().clone()
}

pub(super) fn file_store() -> FileStore {
    FileStore::new(
        "s3://bucket/files".to_owned(),
        Nonce::from_bytes([4; 16]),
        false,
        (TIMELINE, TIME_MS.unsigned_abs()),
    )
}

/// A transaction with each kind of base and of edit.
pub(super) fn refused_work() -> RefusedWork {
    let write = |key, base, edit| RefusedWrite { at: address(key), base, edit, is_create_only: false, cursor: None };
    let splice = Bytes::from_static(br#"{"splice":[]}"#);
    let writes = vec![
        RefusedWrite { is_create_only: true, ..write("1", Base::None, Edit::Put(view(r#"{"price":1}"#))) },
        write("2", Base::Named(view(r#"{"price":2}"#)), Edit::Patch(Bytes::from_static(br#"{"price":3}"#))),
        write("3", Base::Whole(view(r#"{"price":4}"#)), Edit::Delete),
        write("4", Base::None, Edit::Operation(Bytes::from_static(br#"{"inc":1}"#), None)),
        write("5", Base::None, Edit::Operation(splice, Some(ByteArray::new([5; 32])))),
    ];
    let refusal = Refusal { kind: "refused".to_owned(), detail: "Only the office sets prices.".to_owned() };
    RefusedWork { time_ms: TIME_MS, refusal, writes }
}
