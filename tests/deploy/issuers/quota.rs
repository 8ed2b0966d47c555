//! The quota of a user for attachments.

use std::io::Write as _;
use std::path::Path;

use serde_json::{Value, json};
use skerry_api::attachments::{FileCall, FileId, FileRequest};
use skerry_edge::{Address, Write};
use skerry_tests::processes::until;

use super::selected_edges::{open, sync};
use super::{Guarded, add, contains, start};
use crate::guarded::RawRequest;

const QUOTA: [&str; 2] = ["--attachment-quota", "1000KiB"];
const FILE_BYTES: usize = 300 << 10;
const NO_ROOM: &str = "the quota for attachments has no room for the file";

fn files(key: &str) -> String {
    format!("/v1/collections/items/documents/{}/attachments", key.replace('/', "%2F"))
}

fn upload(core: &Guarded, token: &str, key: &str) -> Value {
    core.send(core.request("POST", &files(key), Some(token)).body(vec![7; FILE_BYTES]))
}

fn explain(core: &Guarded, token: &str) -> String {
    core.operator(&["token", "explain", token]).unwrap()
}

/// The files in a folder that are as large as a part of an attachment here.
fn parts_in(folder: &Path) -> usize {
    let count = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => parts_in(&entry.path()),
        found => usize::from(found.is_ok_and(|found| found.len() >= FILE_BYTES as u64)),
    };
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(count).sum()
}

fn use_store(core: &Guarded) -> std::path::PathBuf {
    let store = core.cluster.folder().join("store");
    core.operator(&["attachments", "store", &format!("file://{}", store.display())]).unwrap();
    store
}

#[test]
fn unnamed_files_and_copies_count_until_they_are_erased() {
    let (core, provider) = start(1, &QUOTA);
    let ann = provider.token(json!({}));
    let name = upload(&core, &ann, "ann/1")["attachment"].clone();
    let name_in = |key: &str| {
        let document = format!("/v1/collections/items/documents/ann%2F{key}");
        core.send(core.request("PUT", &document, Some(&ann)).json(&json!({ "photo": name })))
    };
    assert_eq!(upload(&core, &ann, "ann/unnamed")["attachment"], name);
    assert_eq!([&name_in("1")["status"], &name_in("copy")["status"]], [&Value::Null; 2]);
    for command in ["block", "unblock"] {
        core.operator(&["user", command, "app:ann"]).unwrap();
        contains(explain(&core, &ann), "the user app:ann has stored 900.0 KiB of 1000.0 KiB");
    }

    for refused in [upload(&core, &ann, "ann/4"), name_in("second-copy")] {
        assert_eq!(refused["status"], 422, "{refused}");
        contains(&refused["detail"], NO_ROOM);
    }
    assert!(core.operator(&["get", "items", "ann/second-copy"]).is_err());
    assert_eq!(upload(&core, &provider.token(json!({ "sub": "bob" })), "bob/1")["attachment"], name);

    core.operator(&["erase", "items", "ann/copy", "--yes"]).unwrap();
    until("the erased file to make room", || (upload(&core, &ann, "ann/4")["attachment"] == name).then_some(()));
    contains(explain(&core, &ann), "900.0 KiB of");
}

#[test]
fn a_write_without_room_for_its_copies_takes_none_and_fails_no_other_write() {
    let (core, provider) = start(1, &["--attachment-quota", "700KiB"]);
    let ann = provider.token(json!({}));
    let value = json!({ "photo": upload(&core, &ann, "ann/1")["attachment"] });
    let post = |path: &str, keys: &[&str]| {
        let writes = Vec::from_iter(keys.iter().map(|key| json!({ "put": key, "value": value })));
        core.send(core.request("POST", path, Some(&ann)).json(&json!({ "write": writes })))
    };
    post("/v1/transactions", &["items/ann/1"]);
    contains(&post("/v1/transactions", &["items/ann/2", "items/ann/3"])["detail"], "is adding 600.0 KiB");
    contains(explain(&core, &ann), "300.0 KiB of");
    contains(post("/v1/collections/items/documents", &["ann/2", "ann/3", "ann/1"]), NO_ROOM);
    assert_eq!(["ann/2", "ann/3"].map(|key| core.operator(&["get", "items", key]).is_ok()), [true, false]);
}

#[test]
fn repeats_need_no_room_and_take_none() {
    let (core, provider) = start(1, &["--attachment-quota", "305KiB"]);
    let store = use_store(&core);
    let ann = provider.token(json!({}));
    let attached = upload(&core, &ann, "ann/1");
    assert_eq!(upload(&core, &ann, "ann/1"), attached);
    let name = attached["attachment"].as_str().unwrap().parse().unwrap();
    let file = FileId { at: Address::new("items", "ann/1").unwrap(), name };
    let call = FileCall::File { file, as_of: None, request: FileRequest::Write(0, vec![7; FILE_BYTES].into()) };
    let answer = core.bytes(core.request("POST", "/v1/attachments/transfers", Some(&ann)).body(call.encode()));
    contains(String::from_utf8_lossy(&answer), "Written");
    assert_eq!(parts_in(&store), 1);
    let attach_nothing = |key| core.ask("POST", &files(key), Some(&ann)).0;
    assert_eq!(["ann/2", "ann/3"].map(attach_nothing), [201, 422]);
}

#[test]
fn a_requested_copy_follows_once_the_quota_is_raised() {
    let (core, provider) = start(1, &["--attachment-quota", "400KiB"]);
    let ann = provider.token(json!({}));
    let name = upload(&core, &provider.token(json!({ "sub": "bob" })), "bob/1")["attachment"].clone();
    for key in ["1", "2"] {
        let document = format!("/v1/collections/items/documents/ann%2F{key}");
        core.send(core.request("PUT", &document, Some(&ann)).json(&json!({ "photo": name })));
    }
    assert_eq!(upload(&core, &ann, "ann/1")["attachment"], name);
    add(&core, &provider.url, &QUOTA).unwrap();
    let copy = format!("{}/{}", files("ann/2"), name.as_str().unwrap());
    until("the copy", || (core.ask("HEAD", &copy, Some(&ann)).0 == 200).then_some(()));
}

#[test]
fn an_edge_reports_a_refused_copy_and_gives_up_the_files_of_deleted_documents() {
    let (core, provider) = start(1, &["--attachment-quota", "400KiB"]);
    let ann = provider.token(json!({}));
    let attached = upload(&core, &ann, "ann/1");
    core.send(core.request("PUT", "/v1/collections/items/documents/ann%2F1", Some(&ann)).json(&attached));
    let edge = open(&core, "phone", &ann);
    let [copy, video] = ["ann/copy", "ann/video"].map(|key| Address::new("items", key).unwrap());
    edge.write(copy.clone(), Write::Patch(attached)).unwrap();
    until("the reason", || edge.attachment_status().error.filter(|error| error.contains(NO_ROOM)));
    let name = edge.attach(video.clone(), &vec![1; FILE_BYTES][..]).unwrap();
    edge.write(video.clone(), Write::Patch(json!({ "video": name }))).unwrap();
    until("the document", || core.operator(&["get", "items", "ann/video"]).ok());

    for at in [copy, video] {
        edge.write(at, Write::Delete).unwrap();
    }
    sync(&edge);
    until("a clean status", || Some(edge.attachment_status()).filter(|it| it.unsent == 0 && it.error.is_none()));
    contains(explain(&core, &ann), "300.0 KiB of");
}

#[test]
fn simultaneous_uploads_at_all_nodes_stay_within_the_quota() {
    let (core, provider) = start(3, &QUOTA);
    let store = use_store(&core);
    let ann = provider.token(json!({}));
    let begin = |number: usize| {
        let line = format!("POST {}", files(&format!("ann/{number}")));
        // Without a length, the node cannot refuse the file in advance.
        let mut upload =
            RawRequest::begin(&core.cluster.url(number % 3), &line, &ann, "Transfer-Encoding: chunked\r\n");
        write!(upload.0, "{FILE_BYTES:x}\r\n{}\r\n", "x".repeat(FILE_BYTES)).unwrap();
        upload
    };
    let mut uploads = Vec::from_iter((0..9).map(begin));
    uploads.iter_mut().for_each(|upload| upload.0.write_all(b"0\r\n\r\n").unwrap());
    let responses = Vec::from_iter(uploads.iter_mut().map(|upload| upload.hear("}")));
    let mut stored = responses.iter().filter(|response| response.starts_with("HTTP/1.1 201")).count();
    assert_eq!(responses.iter().filter(|response| response.contains(NO_ROOM)).count(), 9 - stored, "{responses:?}");

    stored += (9..13).filter(|number| upload(&core, &ann, &format!("ann/{number}"))["attachment"].is_string()).count();
    assert_eq!(stored, 3);
    until("the refused files to be deleted", || (parts_in(&store) == 3).then_some(()));
}

#[test]
fn an_abandoned_upload_leaves_nothing_in_the_store() {
    let (core, provider) = start(1, &["--attachment-quota", "10MiB"]);
    let store = use_store(&core);
    let line = format!("POST {}", files("ann/1"));
    let ann = provider.token(json!({}));
    let mut upload = RawRequest::begin(&core.cluster.url(0), &line, &ann, "Content-Length: 9000000\r\n");
    upload.0.write_all(&vec![7; 2_500_000]).unwrap();
    until("two parts", || (parts_in(&store) == 2).then_some(()));
    // The announced bytes count already.
    let second = core.request("POST", &files("ann/2"), Some(&ann)).body(vec![7; 2_000_000]);
    contains(&core.send(second)["detail"], NO_ROOM);
    drop(upload);
    until("the parts to be deleted", || (parts_in(&store) == 0).then_some(()));
}

#[test]
fn an_edge_keeps_a_refused_file_until_the_quota_is_raised() {
    let (core, provider) = start(1, &QUOTA);
    let ann = provider.token(json!({}));
    let edge = open(&core, "phone", &ann);
    let attach = |key: &str, content: &[u8]| {
        let at = Address::new("items", key).unwrap();
        let name = edge.attach(at.clone(), content).unwrap();
        edge.write(at, Write::Patch(json!({ "photo": name }))).unwrap();
        core.request("GET", &format!("{}/{name}", files(key)), Some(&ann))
    };
    let video = vec![1; 4 * FILE_BYTES];
    let read_video = attach("ann/video", &video);
    let read_photo = attach("ann/photo", b"photo");
    until("the reason", || edge.attachment_status().error.filter(|error| error.contains(NO_ROOM)));
    until("the small file", || (core.bytes(read_photo.try_clone().unwrap()) == b"photo").then_some(()));
    core.operator(&["get", "items", "ann/video"]).unwrap();
    until("only the video to be unsent", || (edge.attachment_status().unsent == 1).then_some(()));

    add(&core, &provider.url, &["--attachment-quota", "2MiB"]).unwrap();
    sync(&edge);
    assert!(core.bytes(read_video) == video);
    until("a clean status", || {
        Some(edge.attachment_status()).filter(|status| status.unsent == 0 && status.error.is_none())
    });
}
