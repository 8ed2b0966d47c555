//! Attachments with real processes: here from the command line and over HTTP, and within rights.

mod backups;
mod copies;
mod lifetime;
mod stores;
mod timelines;
mod transfers;

use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, http, http_client, run, until};

use super::requests::{BINARIES, create, read, write};

const MIB: usize = 1 << 20;
/// Windows of a few seconds.
const SHORT: [&str; 6] = ["--history", "1", "--read-grace", "1", "--rejoin-window", "5"];

struct Sample {
    path: String,
    name: String,
    bytes: Vec<u8>,
}

impl Sample {
    /// Random bytes. The first one is that of an encrypted object.
    fn new(folder: &Path, size: usize) -> Self {
        let (mut bytes, path) = (vec![0xe1; size], folder.join(format!("sample {size}")).display().to_string());
        StdRng::seed_from_u64(size as u64).fill_bytes(&mut bytes[size.min(1)..]);
        std::fs::write(&path, &bytes).unwrap();
        Self { path, name: format!("skerry-file:{}:{size}", blake3::hash(&bytes)), bytes }
    }

    fn attach(&self, server: &str, key: &str) {
        run(BINARIES.skerry, server, &["attach", "orders", key, "/photo", &self.path]).unwrap();
    }

    fn url(&self, server: &str, document: &str) -> String {
        format!("{server}/v1/collections/{}/attachments/{}", document.replace('/', "/documents/"), self.name)
    }

    /// The status of a read. A success must have the right bytes.
    fn status_for(&self, token: &str, server: &str, document: &str) -> u16 {
        let (status, _, body) = send(|client| client.get(self.url(server, document)).bearer_auth(token));
        assert!(status != 200 || body == self.bytes, "{document} has other bytes at {server}");
        status
    }

    fn status(&self, server: &str, document: &str) -> u16 {
        self.status_for("none", server, document)
    }

    fn arrives(&self, server: &str, document: &str) {
        until(format!("{document} at {server}"), || (self.status(server, document) == 200).then_some(()));
    }

    /// The files below a folder that have its beginning.
    fn copies_in(&self, folder: &Path) -> Vec<PathBuf> {
        match folder.read_dir() {
            Ok(all) => all.flatten().flat_map(|entry| self.copies_in(&entry.path())).collect(),
            Err(_) => Vec::from_iter(
                memchr::memmem::find(&std::fs::read(folder).unwrap_or_default(), &self.bytes[..32])
                    .map(|_| folder.to_owned()),
            ),
        }
    }

    /// Waits until the default store in a data folder lacks it.
    fn leaves(&self, data: &Path) {
        self.leaves_folder(&data.join("attachments"));
    }

    fn leaves_folder(&self, folder: &Path) {
        until(format!("the file to leave {}", folder.display()), || self.copies_in(folder).is_empty().then_some(()));
    }
}

fn send(
    request: impl FnOnce(reqwest::Client) -> reqwest::RequestBuilder,
) -> (u16, reqwest::header::HeaderMap, Vec<u8>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let response = request(http_client().build().unwrap()).send().await.unwrap();
        (response.status().as_u16(), response.headers().clone(), response.bytes().await.unwrap().into())
    })
}

fn at_edge(edge: &Edge, arguments: &[&str]) -> String {
    run(BINARIES.edge, &edge.url(), arguments).unwrap()
}

fn progress(edge: &Edge) -> Value {
    http(&format!("{}/v1/sync/attachments", edge.url()), "GET", None).unwrap().1
}

/// The URL of a folder beside the data folders of a cluster, and its path.
fn place(cluster: &Cluster, name: &str) -> (String, PathBuf) {
    let path = cluster.folder().join(name);
    (format!("file://{}", path.display()), path)
}

/// Whether a command has succeeded, and all that it has printed.
fn said(url: &str, arguments: &[&str]) -> (bool, String) {
    let ran = std::process::Command::new(BINARIES.skerry).args(arguments).args(["--url", url]).output().unwrap();
    (ran.status.success(), String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap())
}

/// Stops a single node, and deletes its data folder.
fn destroy(cluster: &mut Cluster) {
    cluster.kill(0);
    std::fs::remove_dir_all(cluster.data(0)).unwrap();
}

fn single_node(options: &[&str]) -> (Cluster, String) {
    let cluster = Cluster::start_with(BINARIES, 1, 2, options);
    let url = cluster.url(0);
    create(&url, "orders", "lww");
    (cluster, url)
}

#[test]
fn files_of_an_offline_edge_reach_a_cluster_and_further_edges() {
    let cluster = Cluster::start(BINARIES, 3, 2);
    create(&cluster.url(0), "orders", "lww");
    let (mut writer, eager) =
        (Edge::start(&cluster, "writer"), Edge::start_with(&cluster, "eager", &["--eager-attachments", "orders"]));
    let small = Edge::start_with(&cluster, "small", &["--attachment-cache", "1MiB"]);
    let samples = [0, 100, MIB, 2 * MIB + 1].map(|size| (size.to_string(), Sample::new(cluster.folder(), size)));
    let all_are_at = |server: &str| {
        samples.iter().for_each(|(key, it)| assert_eq!(it.status(server, &format!("orders/{key}")), 200, "{key}"))
    };
    writer.restart_offline();
    samples.iter().for_each(|(key, sample)| sample.attach(&writer.url(), key));
    writer.restart_offline();
    all_are_at(&writer.url());

    writer.restart();
    assert!(run(BINARIES.edge, &writer.url(), &["sync"]).unwrap_err().contains("skerry attachments store"));
    assert_eq!(
        http(&samples[1].1.url(&cluster.url(1), "orders/100"), "GET", None).unwrap().1["reason"],
        "attachment-pending"
    );
    assert_eq!(progress(&writer)["unsent"], 4);
    cluster.cli(&["attachments", "store", &format!("file://{}/shared", cluster.folder().display())]).unwrap();
    until("the uploads", || (progress(&writer)["unsent"] == 0).then_some(()));
    cluster.urls().iter().chain([&small.url()]).for_each(|server| all_are_at(server));
    assert_eq!(progress(&small)["stored_bytes"], MIB);

    until("the downloads", || {
        Some(progress(&eager)).filter(|it| it["missing"] == 0 && it["stored_bytes"] == 3 * MIB + 101)
    });
    at_edge(&eager, &["offline"]);
    all_are_at(&eager.url());
    at_edge(&eager, &["online"]);
    cluster.cli(&["delete", "orders", "100"]).unwrap();
    samples[1].1.leaves(eager.data());
}

#[test]
fn a_download_leaves_a_private_file_private() {
    use std::os::unix::fs::PermissionsExt as _;
    let (cluster, core) = single_node(&[]);
    let sample = Sample::new(cluster.folder(), 100);
    sample.attach(&core, "1");
    let private = cluster.folder().join("private");
    std::fs::write(&private, "old").unwrap();
    std::fs::set_permissions(&private, std::fs::Permissions::from_mode(0o600)).unwrap();
    cluster.cli(&["attachment", "orders", "1", "/photo", "--out", private.to_str().unwrap()]).unwrap();
    assert_eq!(std::fs::read(&private).unwrap(), sample.bytes);
    assert_eq!(private.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_download_writes_through_a_symbolic_link() {
    let (cluster, core) = single_node(&[]);
    let sample = Sample::new(cluster.folder(), 100);
    sample.attach(&core, "1");
    let [target, link] = ["target", "link"].map(|name| cluster.folder().join(name));
    std::fs::write(&target, "old").unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    cluster.cli(&["attachment", "orders", "1", "/photo", "--out", link.to_str().unwrap()]).unwrap();
    assert_eq!(std::fs::read(&target).unwrap(), sample.bytes);
    assert!(link.is_symlink());
}

#[test]
fn http_takes_whole_files_and_serves_ranges_as_downloads() {
    let (cluster, core) = single_node(&[]);
    let (edge, sample) = (Edge::start(&cluster, "edge"), Sample::new(cluster.folder(), MIB + 10));
    for (server, key) in [(&core, "1"), (&core, "1"), (&edge.url(), "2"), (&edge.url(), "2")] {
        let (status, _, body) = send(|it| {
            it.post(format!("{server}/v1/collections/orders/documents/{key}/attachments")).body(sample.bytes.clone())
        });
        assert_eq!((status, serde_json::from_slice(&body).ok()), (201, Some(json!({ "attachment": sample.name }))));
        assert!(write(server, "PUT", "orders", key, &json!({ "text": format!("![]({})", sample.name) })) < 300);
        let get =
            |name, value: String| send(|it| it.get(sample.url(server, &format!("orders/{key}"))).header(name, value));
        let (status, headers, body) = get("range", format!("bytes={}-{}", MIB - 2, MIB + 2));
        assert_eq!((status, &body[..]), (206, &sample.bytes[MIB - 2..=MIB + 2]));
        assert_eq!(
            ["content-type", "content-disposition", "x-content-type-options"].map(|name| &headers[name]),
            ["application/octet-stream", "attachment", "nosniff"]
        );
        assert_eq!(get("range", "bytes=-3".to_owned()).2, sample.bytes[MIB + 7..]);
        assert_eq!(get("range", format!("bytes={}-", MIB + 10)).0, 416);
        assert_eq!(get("if-none-match", headers["etag"].to_str().unwrap().to_owned()).0, 304);
    }
    at_edge(&edge, &["sync"]);
    assert_eq!([&cluster.data(0), edge.data()].map(|data| sample.copies_in(&data.join("attachments")).len()), [2, 1]);
    std::fs::File::create(&sample.path).unwrap().set_len((1 << 30) + 1).unwrap();
    assert!(
        cluster
            .cli(&["attach", "orders", "3", "/photo", &sample.path])
            .unwrap_err()
            .contains("1073741824 bytes, the limit")
    );
    assert_eq!(read(&core, "orders", "3"), None);
}

#[test]
fn rights_follow_the_document_and_its_refused_work() {
    let cluster = Cluster::start_with(BINARIES, 1, 2, &["--http-plain"]);
    let (core, socket) = (cluster.url(0), format!("unix:{}", cluster.data(0).join("admin.sock").display()));
    let operator = |arguments: &[&str]| cluster.cli_through(&socket, arguments).unwrap().trim_end().to_owned();
    operator(&["collection", "create", "orders", "--policy", "lww"]);
    let [north, south] = ["north", "south"]
        .map(|team| operator(&["token", "create", team, "--may", &format!("write:orders:team={team}")]));
    let [old, present, late] = [100, 200, 300].map(|size| Sample::new(cluster.folder(), size));
    let statuses = |sample: &Sample, document| [&north, &south].map(|token| sample.status_for(token, &core, document));
    operator(&["put", "orders", "1", r#"{"team": "north"}"#]);
    old.attach(&socket, "1");
    present.attach(&socket, "1");
    operator(&["put", "orders", "2", &json!({ "team": "south", "photo": present.name }).to_string()]);
    assert_eq!(
        [statuses(&old, "orders/1"), statuses(&present, "orders/1"), statuses(&present, "orders/2")],
        [[200, 404], [200, 404], [404, 200]]
    );
    assert_eq!(
        send(|it| it
            .post(format!("{core}/v1/collections/orders/documents/1/attachments"))
            .bearer_auth(&south)
            .body("x"))
        .0,
        403
    );
    let ticket: Value =
        serde_json::from_slice(&send(|it| it.post(format!("{core}/v1/sync/ticket")).bearer_auth(&north)).2).unwrap();
    assert_eq!(
        send(|it| it.get(format!("{}?ticket={}", present.url(&core, "orders/1"), ticket["ticket"].as_str().unwrap())))
            .2,
        present.bytes
    );

    let edge = Edge::start_guarded(&cluster, "tablet", &[], Some(&north));
    edge.synced();
    present.arrives(&edge.url(), "orders/1");
    at_edge(&edge, &["offline"]);
    late.attach(&edge.url(), "1");
    operator(&["put", "orders", "1", "--patch", r#"{"team": "south"}"#]);
    at_edge(&edge, &["online"]);
    at_edge(&edge, &["sync"]);
    assert_eq!(
        [&old, &present, &late].map(|sample| statuses(sample, "orders/1")),
        [[404, 404], [404, 200], [404, 200]]
    );
    let export = cluster.folder().join("stranded");
    at_edge(&edge, &["stranded", "export", "--out", export.to_str().unwrap()]);
    assert_eq!(late.copies_in(&export.with_extension("attachments")).len(), 1);
    present.leaves(edge.data());
    operator(&["erase", "orders", "1", "--yes"]);
    at_edge(&edge, &["sync"]);
    assert_eq!(late.copies_in(edge.data()), [] as [PathBuf; 0]);
}
