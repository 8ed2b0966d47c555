//! Archives in an S3 bucket that is silent, slow, overloaded, strict, or behind a proxy.

mod mock;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::TcpStream;

use serde_json::json;
use skerry_host::archive::limits::{S3_QUICK_RETRIES, STORE_REQUESTS_MAX};
use skerry_tests::processes::{http, until};

use super::environment::Node;
use super::web_proxy::{FAR_HOST, WebProxy};
use mock::{Fault, MockS3};

const CREATE: &str = "backup create --to s3://bucket/shop";
const LIST: &str = "backup list --from s3://bucket/shop";
const VERIFY: &str = "backup verify --from s3://bucket/shop";
const PRUNE: &str = "backup prune --keep 1d --from s3://bucket/shop";
const SLOW_DOWN: Fault = Fault::Refuse(503, "SlowDown");

/// Always names the endpoint and the credentials, so that no program looks for them elsewhere.
fn node_for(s3: &MockS3, variables: &[&str]) -> Node {
    let endpoint = format!("AWS_ENDPOINT={}", s3.url);
    Node::start(&[&[&*endpoint, "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test"], variables].concat())
}

fn backed_up() -> (MockS3, Node) {
    let s3 = MockS3::start();
    let node = node_for(&s3, &[]);
    node.cli(CREATE).unwrap();
    (s3, node)
}

fn begin_archive(node: &Node) {
    let spec = json!({ "url": "s3://bucket/shop" });
    assert_eq!(http(&format!("{}/v1/backups/archive", node.url), "PUT", Some(&spec)).unwrap().0, 202);
}

fn until_complete(s3: &MockS3) {
    until("a backup", || s3.bucket.lock().objects.keys().any(|key| key.ends_with("/manifest")).then_some(()));
}

fn until_logged(node: &Node, text: &str) {
    until(text, || node.process.said().contains(text).then_some(()));
}

/// How many backups these keys belong to.
fn jobs<'a>(keys: impl IntoIterator<Item = &'a String>) -> usize {
    keys.into_iter().filter_map(|key| key.split_once("/base/")?.1.split('/').next()).collect::<BTreeSet<_>>().len()
}

fn refuse_second_chunk(s3: &MockS3) {
    s3.fail(|head| (head.starts_with("PUT") && head.contains("/00001/00000000-")).then_some(SLOW_DOWN));
}

/// Adds the objects of an older backup, which no restore needs.
fn add_old_backup(s3: &MockS3, chunks: usize) {
    let objects = &mut s3.bucket.lock().objects;
    let line = objects.keys().find_map(|key| key.split_once("/base/")).unwrap().0.to_owned();
    let names = (0..chunks).map(|number| format!("00000/{number}")).chain(["manifest".to_owned()]);
    objects.extend(names.map(|name| (format!("{line}/base/0-1/{name}"), b"old".to_vec())));
}

#[track_caller]
fn check_error(result: Result<String, String>, expected: &str) {
    let said = result.unwrap_err();
    assert!(said.contains(expected) && said.len() < 2_000, "{said}");
}

#[test]
fn unanswered_requests_are_aborted_and_the_archive_goes_on() {
    let s3 = MockS3::start();
    let node = node_for(&s3, &["AWS_READ_TIMEOUT=2s"]);
    node.cli("backup archive s3://bucket/shop").unwrap();
    s3.fail(|_| Some(Fault::Silence));
    let _waiting = [(); STORE_REQUESTS_MAX].map(|()| {
        let mut client = TcpStream::connect(node.url.trim_start_matches("http://")).unwrap();
        client.write_all(b"GET /v1/backups HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        client
    });
    until("unanswered requests", || (s3.bucket.lock().unanswered >= STORE_REQUESTS_MAX).then_some(()));
    s3.heal();
    node.cli("put items lantern {}").unwrap();
    node.cli("restore-point create after").unwrap();
    until("closed connections", || Some(s3.bucket.lock()).filter(|it| it.closed == it.unanswered).map(drop));
}

#[test]
fn a_stalled_download_is_repeated_and_a_silent_store_is_reported() {
    let (s3, mut node) = backed_up();
    // It would poll the store.
    node.process.kill();
    let mut once = Some(Fault::Stall);
    s3.fail(move |head| once.take_if(|_| head.contains("/00000000-")));
    node.cli_with(&["AWS_READ_TIMEOUT=2s"], VERIFY).unwrap();
    assert_eq!(s3.bucket.lock().unanswered, 1);
    s3.fail(|_| Some(Fault::Silence));
    check_error(node.cli_with(&["AWS_READ_TIMEOUT=2s"], LIST), "the store did not answer for 2s");
    assert_eq!(s3.bucket.lock().unanswered, 3, "a timeout is repeated once");
    check_error(node.cli_with(&["AWS_TIMEOUT=100ms"], LIST), "timed out");
}

/// The buffers of the sockets take most of the chunk at once, so the node sees no progress for longer than its timeout.
#[test]
fn transfers_on_a_slow_line_may_take_longer_than_the_timeout() {
    let s3 = MockS3::start();
    let node = node_for(&s3, &["AWS_READ_TIMEOUT=2s"]);
    let (mut random, mut noise) = (blake3::Hasher::new().finalize_xof(), vec![0; 500_000]);
    // All versions of a document are in one shard.
    for _ in 0..5 {
        random.fill(&mut noise);
        let url = format!("{}/v1/collections/items/documents/photo", node.url);
        assert!(http(&url, "PUT", Some(&json!({ "data": hex::encode(&noise) }))).unwrap().0 < 300);
    }
    s3.bucket.lock().speed = Some(35_000);
    node.cli(CREATE).unwrap();
    node.cli(VERIFY).unwrap();
    let bucket = s3.bucket.lock();
    let (chunk, _) = bucket.objects.iter().find(|(_, content)| content.len() > 2_400_000).unwrap();
    assert_eq!(bucket.uploads.iter().filter(|key| *key == chunk).count(), 1);
}

#[test]
fn a_backup_continues_at_the_chunk_that_failed() {
    let s3 = MockS3::start();
    let node = node_for(&s3, &[]);
    refuse_second_chunk(&s3);
    begin_archive(&node);
    until_logged(&node, "; trying again");
    s3.heal();
    until_complete(&s3);
    assert_eq!(jobs(&s3.bucket.lock().uploads), 1);
    node.cli(VERIFY).unwrap();
}

#[test]
fn the_archive_deletes_the_chunks_of_a_backup_that_it_gives_up() {
    let s3 = MockS3::start();
    let node = node_for(&s3, &[]);
    refuse_second_chunk(&s3);
    begin_archive(&node);
    until_logged(&node, "; trying again");
    s3.fail(|_| Some(Fault::Refuse(404, "NoSuchBucket")));
    until_logged(&node, "the base backup is not complete");
    s3.heal();
    until_complete(&s3);
    let bucket = s3.bucket.lock();
    assert_eq!((jobs(&bucket.uploads), jobs(bucket.objects.keys())), (2, 1));
}

#[test]
fn a_single_backup_that_fails_leaves_the_bucket_as_it_was() {
    let (s3, node) = backed_up();
    refuse_second_chunk(&s3);
    node.cli("put items lantern {}").unwrap();
    node.cli("put items rope {}").unwrap();
    let keys = || s3.bucket.lock().objects.keys().cloned().collect::<Vec<_>>();
    let (before, spec) = (keys(), json!({ "url": "s3://bucket/shop" }));
    let (status, problem) = http(&format!("{}/v1/backups", node.url), "POST", Some(&spec)).unwrap();
    assert!(status == 503 && problem.to_string().contains("SlowDown"), "{problem}");
    assert_eq!(keys(), before);
    node.cli(VERIFY).unwrap();
}

#[test]
fn every_kind_of_request_is_repeated_after_a_503() {
    let s3 = MockS3::start();
    let node = node_for(&s3, &[]);
    node.cli("backup archive s3://bucket/shop").unwrap();
    add_old_backup(&s3, 1);
    for command in [PRUNE, VERIFY, "backup archive s3://bucket/shop"] {
        let mut seen = BTreeMap::new();
        s3.fail(move |head| {
            let count = seen.entry((head[..4].to_owned(), head.contains('?'), head.contains("delimiter"))).or_insert(0);
            *count += 1;
            (*count <= 1 + S3_QUICK_RETRIES).then_some(SLOW_DOWN)
        });
        node.cli(command).unwrap();
    }
}

#[test]
fn prune_deletes_manifests_first_and_then_a_thousand_objects_at_once() {
    let (s3, node) = backed_up();
    add_old_backup(&s3, 1_200);
    assert!(node.cli(PRUNE).unwrap().contains("deleted 1201 objects"));
    let deletes = s3.bucket.lock().bulk_deletes.clone();
    assert_eq!(deletes.iter().map(Vec::len).collect::<Vec<_>>(), [1, 1_000, 200]);
    assert!(deletes[0][0].ends_with("/manifest"));
    node.cli(VERIFY).unwrap();
}

#[test]
fn the_error_names_the_variable_for_a_store_without_bulk_deletes() {
    let (s3, node) = backed_up();
    add_old_backup(&s3, 100);
    s3.bucket.lock().objects.retain(|key, _| !key.ends_with("/0-1/manifest"));
    for status in [404, 501] {
        s3.fail(move |head| head.starts_with("POST").then_some(Fault::Refuse(status, "NotImplemented")));
        check_error(node.cli(PRUNE), "AWS_DISABLE_BULK_DELETE=true");
    }
    node.cli_with(&["AWS_DISABLE_BULK_DELETE=true"], PRUNE).unwrap();
    assert_eq!(jobs(s3.bucket.lock().objects.keys()), 1);
}

#[test]
fn the_error_names_the_variable_for_a_bucket_with_object_lock() {
    let s3 = MockS3::start();
    s3.fail(|head| {
        let lacks_checksum = head.starts_with("PUT") && !head.contains("x-amz-checksum-sha256");
        lacks_checksum.then_some(Fault::Refuse(400, "Object Lock needs Content-MD5"))
    });
    check_error(node_for(&s3, &[]).cli(CREATE), "AWS_CHECKSUM_ALGORITHM=sha256");
    node_for(&s3, &["AWS_CHECKSUM_ALGORITHM=sha256"]).cli(CREATE).unwrap();
}

#[test]
fn variables_that_forbid_a_request_or_cannot_be_honoured_are_named() {
    let (s3, node) = backed_up();
    s3.fail(|_| Some(Fault::Refuse(400, "no request may be sent")));
    for variable in [
        "AWS_ALLOW_HTTP=false",
        "AWS_ALLOW_HTTP=perhaps",
        "AWS_TIMEOUT=soon",
        "AWS_READ_TIMEOUT=0s",
        "AWS_PROXY_URL=ftp://",
        "AWS_PROXY_CA_CERTIFICATE=pem",
        "AWS_ALLOW_INVALID_CERTIFICATES=true",
        "AWS_DISABLE_SYSTEM_CERTIFICATES=true",
        "AWS_HTTP2_ONLY=true",
    ] {
        check_error(node.cli_with(&[variable], LIST), variable.split_once('=').unwrap().0);
    }
}

#[test]
fn requests_take_the_proxy_that_the_environment_names() {
    let s3 = MockS3::start();
    let proxy = WebProxy::to(&s3.url);
    let own = format!("AWS_PROXY_URL={}", proxy.url.replace("//", "//me:secret@"));
    node_for(&s3, &[&own]).cli(CREATE).unwrap();
    assert!(proxy.take_heads().contains("proxy-authorization: Basic bWU6c2VjcmV0"));
    let node = node_for(&s3, &[]);
    let is_proxied = |variables: &[&str]| {
        node.cli_with(variables, LIST).unwrap();
        !proxy.take_heads().is_empty()
    };
    let general = format!("HTTP_PROXY={}", proxy.url);
    let far = format!("AWS_ENDPOINT={}", s3.url.replace("127.0.0.1", FAR_HOST));
    assert!(is_proxied(&[&general, &far]));
    assert!(!is_proxied(&[&general, &far, &format!("NO_PROXY={FAR_HOST}")]));
    assert!(!is_proxied(&[&general]));
    assert!(!is_proxied(&[&own, "AWS_PROXY_EXCLUDES=127.0.0.1"]));
}
