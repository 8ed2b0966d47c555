//! A cluster archives everything it writes. Collections go back to an earlier moment, and whole clusters are restored.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, Process, free_port, http, http_client, until};

use super::link_claims::revert;
use super::recover::copy;
use super::requests::{BINARIES, create, read, write};

/// Archives the cluster in a folder, and returns its URL.
pub(super) fn archive(cluster: &Cluster) -> String {
    let url = format!("file://{}", cluster.folder().join("archive").display());
    let said = cluster.cli(&["backup", "archive", &url]).unwrap();
    assert!(said.contains("can be restored"), "{said}");
    url
}

/// Restores an archive into a new folder, and starts a node on it.
pub(super) fn restored(cluster: &Cluster, url: &str, at: &str, options: &[&str]) -> (Process, String) {
    let folder = cluster.folder().join(format!("restored-{at}"));
    let (http_address, node_address) = (format!("127.0.0.1:{}", free_port()), format!("127.0.0.1:{}", free_port()));
    let data = folder.to_str().unwrap();
    let places = ["--data", data, "--http", &http_address, "--node-addr", &node_address];
    let said = cluster.cli(&[&["restore", "--from", url, "--at", at][..], &places, options].concat()).unwrap();
    assert!(said.contains(&format!("skerry serve --data {data} --http {http_address}")), "{said}");
    (serve(&folder, &http_address, &node_address), format!("http://{http_address}"))
}

pub(super) fn serve(folder: &Path, http_address: &str, node_address: &str) -> Process {
    let data = folder.to_str().unwrap();
    let arguments = ["serve", "--data", data, "--http", http_address, "--node-addr", node_address];
    let node = Process::start(BINARIES.skerry, &arguments.map(str::to_owned));
    until("the restored node to serve", || {
        assert!(!node.said().contains("error:"), "{}", node.said());
        http(&format!("http://{http_address}/readyz"), "GET", None).ok().filter(|(status, _)| *status == 204)
    });
    node
}

#[test]
fn a_cluster_and_its_collections_return_to_a_restore_point() {
    let cluster = Cluster::start(BINARIES, 3, 2);
    create(&cluster.url(0), "items", "lww");
    let put = |key: &str, n: u64| assert!(write(&cluster.url(0), "PUT", "items", key, &json!({ "n": n })) < 300);
    (0..50).for_each(|key| put(&key.to_string(), 1));
    let url = archive(&cluster);
    put("0", 2);
    put("lantern", 1);
    let made = cluster.cli(&["restore-point", "create", "before-import"]).unwrap();
    assert!(made.contains("created restore point before-import"), "{made}");
    put("0", 3);
    put("new", 3);
    assert_eq!(write(&cluster.url(0), "DELETE", "items", "lantern", &Value::Null), 200);

    let copy = restored(&cluster, &url, "before-import", &["--copy"]);
    assert_eq!(read(&copy.1, "items", "0"), Some(json!({ "n": 2 })));
    assert_eq!(read(&copy.1, "items", "49"), Some(json!({ "n": 1 })));
    assert_eq!(read(&copy.1, "items", "lantern"), Some(json!({ "n": 1 })));
    assert_eq!(read(&copy.1, "items", "new"), None);
    put("after", 4);
    assert!(write(&copy.1, "PUT", "items", "after", &json!({})) < 300, "the copy takes writes");

    let restore = |more: &[&str]| {
        cluster.cli(&[&["restore", "--collection", "items", "--at", "before-import"][..], more].concat()).unwrap()
    };
    let preview = restore(&["--preview"]);
    assert!(
        preview.contains("would be changed back: 1 (0)\nwould be restored: 1 (lantern)\nwould be deleted: 2"),
        "{preview}"
    );
    assert_eq!(read(&cluster.url(0), "items", "lantern"), None);
    restore(&[]);
    assert_eq!(read(&cluster.url(0), "items", "lantern"), Some(json!({ "n": 1 })));
    assert_eq!(read(&cluster.url(1), "items", "0"), Some(json!({ "n": 2 })));
    assert_eq!(read(&cluster.url(2), "items", "after"), None);
    assert!(restore(&[]).contains("is as it was"));

    let verified = cluster.cli(&["backup", "verify"]).unwrap();
    assert!(verified.contains("the archive was restored up to"), "{verified}");
    let listed = cluster.cli(&["backup", "list"]).unwrap();
    assert!(listed.contains("last proven 20"), "{listed}");
}

#[test]
fn a_collection_returns_from_an_archive_or_a_backup() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    create(&url, "items", "lww");
    create(&url, "visitors", "counter");
    let put = |key: &str, n: u64| assert!(write(&url, "PUT", "items", key, &json!({ "n": n })) < 300);
    let count = |by: i64| {
        let door = format!("{url}/v1/collections/visitors/documents/door/operations");
        assert!(http(&door, "POST", Some(&json!({ "inc": by }))).unwrap().0 < 300);
    };
    let cli = |arguments: &[&str]| cluster.cli(arguments).unwrap();
    (0..20).for_each(|key| put(&key.to_string(), 1));
    count(5);
    let backup = format!("file://{}", cluster.folder().join("backup").display());
    let made = cli(&["backup", "create", "--to", &backup]);
    let moment = made.split("has the cluster as of ").nth(1).and_then(|rest| rest.lines().next()).expect(&made);

    (0..20).for_each(|key| put(&key.to_string(), 2));
    put("new", 2);
    count(2);
    let from = ["restore", "--from", &backup, "--at", "end", "--collection"];
    let into = cli(&[&from[..], &["items", "--into", "items-before"]].concat());
    assert!(into.contains("restored: 20 ("), "{into}");
    assert_eq!(read(&url, "items-before", "7"), Some(json!({ "n": 1 })));
    assert_eq!(read(&url, "items", "7"), Some(json!({ "n": 2 })));
    let copy = cluster.folder().join("copy").display().to_string();
    let whole = cli(&["restore", "--from", &backup, "--at", moment, "--data", &copy, "--copy"]);
    assert!(whole.contains(&format!("up to {moment}")), "{whole}");
    put("7", 3);
    let back = cli(&[&from[..], &["visitors"]].concat());
    assert!(back.contains("changed back: 1 (door)"), "{back}");
    assert_eq!(read(&url, "visitors", "door"), Some(json!({ "value": 5 })));

    // The cluster no longer has the collection, but still its history.
    let (_, versions) = http(&format!("{url}/v1/collections/items/documents/7/history"), "GET", None).unwrap();
    let scn = versions["versions"][0]["scn"].as_str().unwrap().rsplit('.').next().unwrap().to_owned();
    cli(&["collection", "delete", "items", "--yes"]);
    let preview = cli(&["restore", "--collection", "items", "--at", &scn, "--preview"]);
    assert!(preview.contains("would be restored: 21"), "{preview}");
    assert_eq!(read(&url, "items", "7"), None);
    cli(&["restore", "--collection", "items", "--at", &scn]);
    assert_eq!(read(&url, "items", "7"), Some(json!({ "n": 3 })));
}

#[test]
fn an_encrypted_archive_needs_its_key() {
    let folder = tempfile::tempdir().unwrap();
    let [key, other] = ["key", "other"].map(|name| folder.path().join(name).display().to_string());
    std::fs::write(&key, "a secret that has more than 32 characters").unwrap();
    std::fs::write(&other, "another secret that has more than 32 characters").unwrap();
    let (http_address, node_address) = (format!("127.0.0.1:{}", free_port()), format!("127.0.0.1:{}", free_port()));
    let data = folder.path().join("data").display().to_string();
    let options = ["serve", "--bootstrap", "--data", &data, "--http", &http_address, "--node-addr", &node_address];
    let url = format!("http://{http_address}");
    let start = |more: &[&str]| {
        let node =
            Process::start(BINARIES.skerry, &options.iter().chain(more).map(ToString::to_string).collect::<Vec<_>>());
        until("the node to serve", || {
            http(&format!("{url}/readyz"), "GET", None).ok().filter(|(status, _)| *status == 204)
        });
        node
    };
    let node = start(&["--key-file", &key]);
    create(&url, "items", "strict");
    assert_eq!(write(&url, "PUT", "items", "lantern", &json!({ "secret": "word" })), 201);
    let store = format!("file://{}", folder.path().join("archive").display());
    let run = |arguments: &[&str]| {
        let ran = Command::new(BINARIES.skerry).args(arguments).args(["--url", &url]).output().unwrap();
        String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap()
    };
    let archived = run(&["backup", "archive", &store]);
    assert!(archived.contains("can be restored"), "{archived}");
    drop(node);
    let node = start(&[]);
    let listed = run(&["backup", "list"]);
    assert!(listed.contains("is encrypted: start all nodes with its --key-file"), "{listed}");
    drop(node);
    let _node = start(&["--key-file", &key]);
    let verify = |key: &[&str]| run(&[&["backup", "verify"], key].concat());
    assert!(verify(&[]).contains("the archive is encrypted: name its key file with --key-file"));
    assert!(verify(&["--key-file", &other]).contains("is this the key file of the archive?"));
    // Objects that cannot be decrypted do no harm as long as the restore does not need them.
    let only = |folder: &Path| folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).find(|path| path.is_dir());
    let timeline = only(&only(&folder.path().join("archive")).unwrap()).unwrap();
    for stray in [timeline.join("restore-points/.DS_Store"), timeline.join("base/0/manifest")] {
        std::fs::create_dir_all(stray.parent().unwrap()).unwrap();
        std::fs::write(stray, "not encrypted").unwrap();
    }
    assert!(verify(&["--key-file", &key]).contains("the archive was restored up to"));
}

/// One node with an archive, and the document `a` in the collection `items`.
fn archived_node() -> (Cluster, String) {
    let cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "items", "lww");
    assert_eq!(write(&cluster.url(0), "PUT", "items", "a", &json!({})), 201);
    let url = archive(&cluster);
    (cluster, url)
}

/// The paths in the archive of a cluster that match a pattern of `find`, in the order of their names.
fn objects(cluster: &Cluster, pattern: &str) -> Vec<String> {
    let found = Command::new("find").arg(cluster.folder().join("archive")).args(["-path", pattern]).output().unwrap();
    let mut paths: Vec<_> = String::from_utf8(found.stdout).unwrap().lines().map(str::to_owned).collect();
    paths.sort();
    paths
}

/// Somebody tries a restore without `--copy`, so the result continues the archive. Returns that node and its URL.
fn drill(cluster: &Cluster, url: &str) -> (Process, String) {
    let (data, http_address) = (cluster.folder().join("drill"), format!("127.0.0.1:{}", free_port()));
    let node_address = format!("127.0.0.1:{}", free_port());
    let places = ["--data", data.to_str().unwrap(), "--http", &http_address, "--node-addr", &node_address];
    let drill = format!("http://{http_address}");
    cluster.cli_through(&drill, &[&["restore", "--from", url, "--at", "end"][..], &places].concat()).unwrap();
    let node = serve(&data, &http_address, &node_address);
    cluster.cli_through(&drill, &["backup", "archive", url]).unwrap();
    (node, drill)
}

#[test]
fn a_restore_asks_for_the_timeline_if_two_clusters_wrote_at_once() {
    let (cluster, url) = archived_node();
    let (_node, drill) = drill(&cluster, &url);
    assert_eq!(write(&cluster.url(0), "PUT", "items", "real", &json!({})), 201);
    let point = cluster.cli(&["restore-point", "create", "real", "--json"]).unwrap();
    assert_eq!(write(&drill, "PUT", "items", "practice", &json!({})), 201);
    cluster.cli_through(&drill, &["restore-point", "create", "practice"]).unwrap();
    let refused = cluster.cli(&["backup", "verify", "--from", &url]).unwrap_err();
    assert!(refused.contains("choose one with --timeline"), "{refused}");
    // This SCN has its timeline in front.
    let point: Value = serde_json::from_str(&point).unwrap();
    let (_node, copy) = restored(&cluster, &url, point["scn"].as_str().unwrap(), &["--copy"]);
    assert_eq!(read(&copy, "items", "real"), Some(json!({})));
}

#[test]
fn the_end_of_an_idle_cluster_is_not_taken_from_a_drill() {
    let (cluster, url) = archived_node();
    let _drill = drill(&cluster, &url);
    let restore = ["restore", "--from", &url, "--at", "end", "--collection", "items", "--preview"];
    let refused = cluster.cli(&restore).unwrap_err();
    assert!(refused.contains("choose one with --timeline"), "{refused}");
}

/// The real cluster is idle during the drill.
#[test]
fn pruning_keeps_the_timeline_of_the_running_cluster() {
    let (cluster, url) = archived_node();
    let _drill = drill(&cluster, &url);
    for from in [&[][..], &["--from", &url]] {
        cluster.cli(&[&["backup", "prune", "--keep", "0s"][..], from].concat()).unwrap();
        cluster.cli(&["backup", "verify"]).unwrap();
    }
}

#[test]
fn pruning_keeps_older_backups_while_the_newest_is_damaged() {
    let (cluster, url) = archived_node();
    cluster.cli(&["backup", "create", "--to", &url]).unwrap();
    std::fs::remove_file(objects(&cluster, "*/base/*/00000/*").pop().unwrap()).unwrap();
    cluster.cli(&["backup", "verify"]).unwrap_err();
    let refused = cluster.cli(&["backup", "prune", "--keep", "0s"]).unwrap_err();
    assert!(refused.contains("its older backups may be needed"), "{refused}");
    assert_eq!(objects(&cluster, "*/manifest").len(), 2);
}

#[test]
fn a_lost_segment_is_reported_to_the_cluster() {
    let (cluster, _) = archived_node();
    let before = objects(&cluster, "*/log/00000/*");
    let archive_one_more = |name: &str| {
        assert_eq!(write(&cluster.url(0), "PUT", "items", name, &json!({})), 201);
        cluster.cli(&["restore-point", "create", name]).unwrap();
    };
    archive_one_more("one");
    let lost = objects(&cluster, "*/log/00000/*").into_iter().filter(|object| !before.contains(object));
    archive_one_more("two");
    lost.for_each(|object| std::fs::remove_file(object).unwrap());
    cluster.cli(&["backup", "verify"]).unwrap_err();
    assert_eq!(objects(&cluster, "*/refused").len(), 1);
}

#[test]
fn a_restore_point_shows_that_the_end_of_the_log_is_lost() {
    let (mut cluster, url) = archived_node();
    assert_eq!(write(&cluster.url(0), "PUT", "items", "b", &json!({})), 201);
    cluster.cli(&["restore-point", "create", "late"]).unwrap();
    cluster.kill(0);
    std::fs::remove_dir_all(objects(&cluster, "*/log").pop().unwrap()).unwrap();
    let data = cluster.folder().join("short");
    let restore = |at: &str| cluster.cli(&["restore", "--from", &url, "--at", at, "--data", data.to_str().unwrap()]);
    for at in ["end", "late"] {
        let refused = restore(at).unwrap_err();
        assert!(refused.contains("has lost the log") && refused.contains("restore point late"), "{refused}");
    }
    let refused = restore("end").unwrap_err();
    restore(refused.trim().rsplit(' ').next().unwrap()).unwrap();
}

#[test]
fn a_new_backup_is_refused_if_its_url_would_cut_the_folder_short() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let back_up = |name: &str| {
        cluster.cli(&["backup", "create", "--to", &format!("file://{}/{name}", cluster.folder().display())])
    };
    assert!(back_up("job#1").unwrap_err().contains("write # as %23"));
    back_up("job%231").unwrap();
    assert!(cluster.folder().join("job#1").is_dir() && !cluster.folder().join("job").exists());
}

/// The store is put back to an older copy of itself.
#[test]
fn lost_newest_segments_are_noticed_and_replaced_by_a_backup() {
    let (mut cluster, url) = archived_node();
    let before = objects(&cluster, "*/log/00000/*");
    assert_eq!(write(&cluster.url(0), "PUT", "items", "b", &json!({})), 201);
    cluster.cli(&["restore-point", "create", "one"]).unwrap();
    let lost = objects(&cluster, "*/log/00000/*").into_iter().filter(|object| !before.contains(object));
    lost.for_each(|object| std::fs::remove_file(object).unwrap());
    let listed = cluster.cli(&["backup", "list"]).unwrap();
    assert!(listed.contains("has lost objects"), "{listed}");
    // A node that begins to lead looks at the store at once.
    cluster.kill(0);
    cluster.start_node(0);
    cluster.ready();
    cluster.cli(&["backup", "archive", &url]).unwrap();
    let (_node, copy) = restored(&cluster, &url, "end", &["--copy"]);
    assert_eq!(read(&copy, "items", "b"), Some(json!({})));
}

#[test]
fn a_restore_uses_an_older_backup_if_the_newest_is_damaged() {
    let (mut cluster, url) = archived_node();
    assert_eq!(write(&cluster.url(0), "PUT", "items", "b", &json!({})), 201);
    cluster.cli(&["restore-point", "create", "one"]).unwrap();
    cluster.cli(&["backup", "create", "--to", &url]).unwrap();
    cluster.cli(&["restore-point", "create", "two"]).unwrap();
    cluster.kill(0);
    std::fs::write(objects(&cluster, "*/base/*/00000/*").pop().unwrap(), "damaged").unwrap();
    cluster.cli(&["backup", "verify", "--from", &url]).unwrap_err();
    cluster.cli(&["backup", "verify", "--from", &url, "--at", "one"]).unwrap();
    assert_eq!(objects(&cluster, "*/refused").len(), 1, "an earlier moment does not prove the end");
    let (_node, copy) = restored(&cluster, &url, "end", &["--copy"]);
    assert_eq!(read(&copy, "items", "b"), Some(json!({})));
}

/// A volume cannot be replaced by another folder, and neither can the link that stands for it here.
#[test]
fn a_cluster_is_restored_into_an_empty_volume() {
    let (cluster, url) = archived_node();
    let volume = cluster.folder().join("volume");
    std::fs::create_dir_all(volume.join("lost+found")).unwrap();
    std::os::unix::fs::symlink(&volume, cluster.folder().join("restored-end")).unwrap();
    let (_node, copy) = restored(&cluster, &url, "end", &["--copy"]);
    assert_eq!(read(&copy, "items", "a"), Some(json!({})));
}

#[test]
fn a_collection_does_not_return_to_a_moment_of_another_timeline() {
    let (cluster, _) = archived_node();
    let (_, history) =
        http(&format!("{}/v1/collections/items/documents/a/history", cluster.url(0)), "GET", None).unwrap();
    let scn = history["versions"][0]["scn"].as_str().unwrap().rsplit('.').next().unwrap();
    assert_eq!(write(&cluster.url(0), "PUT", "items", "b", &json!({})), 201);
    cluster.cli(&["restore", "--collection", "items", "--at", &format!("{}.{scn}", "7".repeat(32))]).unwrap_err();
    assert_eq!(read(&cluster.url(0), "items", "b"), Some(json!({})));
}

#[test]
fn a_restored_document_gets_no_fields_of_the_template_that_it_lacked() {
    let (cluster, _) = archived_node();
    let cli = |arguments: &[&str]| cluster.cli(arguments).unwrap();
    cli(&["collection", "create", "forms", "--policy", "lww", "--template", r#"{"state": "new"}"#]);
    assert_eq!(write(&cluster.url(0), "PUT", "forms", "a", &json!({ "n": 1 })), 201);
    assert_eq!(write(&cluster.url(0), "PATCH", "forms", "a", &json!({ "state": null })), 200);
    cli(&["restore-point", "create", "v1.2"]);
    cli(&["collection", "delete", "forms", "--yes"]);
    cli(&["restore", "--collection", "forms", "--at", "v1.2"]);
    assert_eq!(read(&cluster.url(0), "forms", "a"), Some(json!({ "n": 1 })));
}

/// Where a write of an edge is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Core,
    Stranded,
    Nowhere,
}

/// Where the documents are that each edge has written at one time. Each edge writes one.
fn places(core: &str, edges: &[Edge], when: &str) -> Vec<Place> {
    let place = |(number, edge): (usize, &Edge)| {
        let key = format!("{when}-{number}");
        if read(core, "items", &key).is_some() {
            return Place::Core;
        }
        let (_, page) = http(&format!("{}/v1/stranded?limit=100", edge.url()), "GET", None).unwrap();
        let is_listed = page["stranded"].as_array().unwrap().iter().any(|change| change["key"] == *key);
        if is_listed { Place::Stranded } else { Place::Nowhere }
    };
    edges.iter().enumerate().map(place).collect()
}

/// Some edges are off while the core is restored.
#[test]
fn every_write_of_ten_edges_is_accounted_for_after_a_restore() {
    const EDGES: usize = 10;
    let mut cluster = Cluster::start(BINARIES, 1, 2);
    let core = cluster.url(0);
    create(&core, "items", "lww");
    let store = archive(&cluster);
    let mut edges: Vec<_> = (0..EDGES).map(|number| Edge::start(&cluster, &format!("shop-{number}"))).collect();
    let work = |edges: &[Edge], when: &str| {
        for (number, edge) in edges.iter().enumerate() {
            let key = format!("{when}-{number}");
            assert_eq!(write(&edge.url(), "PUT", "items", &key, &json!({ "at": when })), 201);
        }
    };
    let restore = |cluster: &mut Cluster, edges: &mut [Edge], at: &str| {
        let (_, status) = http(&format!("{core}/v1/cluster"), "GET", None).unwrap();
        let timeline = status["timeline"].as_str().unwrap().to_owned();
        cluster.kill(0);
        work(edges, &format!("unsent-{at}"));
        edges.iter_mut().step_by(2).for_each(|edge| assert!(edge.process().stop(), "{}", edge.process().said()));
        let (data, node) = (cluster.data(0), cluster.node_port(0).to_string());
        std::fs::remove_dir_all(&data).unwrap();
        let places = ["--data", data.to_str().unwrap(), "--http", &core[7..], "--node-addr", &node];
        cluster
            .cli(&[&["restore", "--from", &store, "--at", at, "--timeline", &timeline][..], &places].concat())
            .unwrap();
        cluster.start_node(0);
        cluster.ready();
        edges.iter_mut().step_by(2).for_each(Edge::restart);
        for (number, edge) in edges.iter().enumerate() {
            let last = format!("unsent-{at}-{number}");
            until(format!("edge {number} to have followed"), || read(&core, "items", &last));
            edge.synced();
        }
    };

    edges.iter().for_each(Edge::synced);
    work(&edges, "before");
    edges.iter().for_each(Edge::synced);
    cluster.cli(&["restore-point", "create", "point"]).unwrap();
    work(&edges, "after");
    edges.iter().for_each(Edge::synced);
    restore(&mut cluster, &mut edges, "point");
    assert_eq!(places(&core, &edges, "before"), [Place::Core; EDGES]);
    assert_eq!(places(&core, &edges, "after"), [Place::Stranded; EDGES], "somebody went back on purpose");
    assert_eq!(places(&core, &edges, "unsent-point"), [Place::Core; EDGES]);

    // The archive of the new timeline begins, and then lacks the last writes.
    cluster.cli(&["backup", "archive", &store]).unwrap();
    work(&edges, "late");
    edges.iter().for_each(Edge::synced);
    restore(&mut cluster, &mut edges, "end");
    for when in ["before", "unsent-point", "late", "unsent-end"] {
        assert_eq!(places(&core, &edges, when), [Place::Core; EDGES], "{when}");
    }
    assert_eq!(places(&core, &edges, "after"), [Place::Stranded; EDGES]);
}

/// An S3 server in a process of its own, with one bucket.
fn s3_server() -> (Process, [String; 5]) {
    let address = format!("127.0.0.1:{}", free_port());
    let port = address.rsplit(':').next().unwrap();
    let server = Process::start("moto_server", &["-p".to_owned(), port.to_owned()]);
    until("the S3 server to answer", || {
        http(&format!("http://{address}/backups"), "PUT", None).ok().filter(|(status, _)| *status == 200)
    });
    let environment = [
        "AWS_ACCESS_KEY_ID=any".to_owned(),
        "AWS_SECRET_ACCESS_KEY=any".to_owned(),
        "AWS_REGION=us-east-1".to_owned(),
        "AWS_ALLOW_HTTP=true".to_owned(),
        format!("AWS_ENDPOINT=http://{address}"),
    ];
    (server, environment)
}

/// Starts a node, and returns its URL.
fn start_beside_s3(environment: &[String], data: &Path) -> (Process, String) {
    let url = format!("http://127.0.0.1:{}", free_port());
    let node = format!("127.0.0.1:{}", free_port());
    let data = data.display().to_string();
    let options = ["serve", "--bootstrap", "--data", &data, "--http", &url[7..], "--node-addr", &node];
    let program = [BINARIES.skerry].into_iter().chain(options).map(str::to_owned);
    let process = Process::start("env", &environment.iter().cloned().chain(program).collect::<Vec<_>>());
    until("the node to serve", || {
        http(&format!("{url}/readyz"), "GET", None).ok().filter(|(status, _)| *status == 204)
    });
    (process, url)
}

#[test]
#[ignore = "needs moto_server, from PyPI: pip install 'moto[server]'"]
fn the_status_of_an_erasure_names_a_bucket_whose_versioning_is_off_again() {
    let (_server, environment) = s3_server();
    let folder = tempfile::tempdir().unwrap();
    let (_node, url) = start_beside_s3(&environment, &folder.path().join("core"));
    let cli = |arguments: &[&str]| skerry_tests::processes::run(BINARIES.skerry, &url, arguments).unwrap();
    create(&url, "items", "lww");
    cli(&["attachments", "store", "s3://backups/files"]);
    cli(&["erase", "items", "lantern", "--yes"]);
    let names_bucket = || cli(&["erase", "status"]).contains("old versions");
    assert!(!names_bucket());
    let settings = environment[4].replace("AWS_ENDPOINT=", "") + "/backups?versioning";
    for status in ["Enabled", "Suspended"] {
        let body = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        let sent = async { http_client().build().unwrap().put(&settings).body(body).send().await.unwrap().status() };
        assert!(tokio::runtime::Runtime::new().unwrap().block_on(sent).is_success());
    }
    assert!(names_bucket());
}

#[test]
#[ignore = "needs moto_server, from PyPI: pip install 'moto[server]'"]
fn an_archive_in_s3_is_restored() {
    let (_server, environment) = s3_server();
    let folder = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| {
        let mut command = Command::new("env");
        let ran = command.args(&environment).arg(BINARIES.skerry).args(arguments).output().unwrap();
        let said = if ran.status.success() { ran.stdout } else { ran.stderr };
        String::from_utf8(said).unwrap()
    };
    let start = |data: &str| start_beside_s3(&environment, &folder.path().join(data));
    let (_node, url) = start("core");
    create(&url, "items", "lww");
    assert_eq!(write(&url, "PUT", "items", "lantern", &json!({ "n": 1 })), 201);
    let missing = run(&["backup", "archive", "s3://missing/skerry", "--url", &url]);
    assert!(missing.contains("there is no bucket for s3://missing/skerry: create it first"), "{missing}");
    let archived = run(&["backup", "archive", "s3://backups/skerry", "--url", &url]);
    assert!(archived.contains("can be restored"), "{archived}");
    run(&["restore-point", "create", "one", "--url", &url]);
    assert_eq!(write(&url, "PUT", "items", "lantern", &json!({ "n": 2 })), 200);
    let copy = folder.path().join("copy").display().to_string();
    let restored = run(&["restore", "--from", "s3://backups/skerry", "--at", "one", "--data", &copy, "--copy"]);
    assert!(restored.contains("restored cluster"), "{restored}");
    let (_copy, copy) = start("copy");
    assert_eq!(read(&copy, "items", "lantern"), Some(json!({ "n": 1 })));
}

#[test]
fn a_lost_cluster_returns_with_everything_that_was_archived() {
    let mut cluster = Cluster::start(BINARIES, 3, 2);
    create(&cluster.url(0), "items", "strict");
    let url = archive(&cluster);
    for key in 0..50 {
        assert_eq!(write(&cluster.url(key % 3), "PUT", "items", &key.to_string(), &json!({ "n": key })), 201);
    }
    cluster.cli(&["restore-point", "create", "all"]).unwrap();
    (0..3).for_each(|node| cluster.kill(node));
    let (_node, restored) = restored(&cluster, &url, "end", &[]);
    for key in 0..50 {
        assert_eq!(read(&restored, "items", &key.to_string()), Some(json!({ "n": key })), "{key}");
    }
    assert_eq!(write(&restored, "PUT", "items", "after", &json!({})), 201);
    // The restored cluster continues the archive, on a new timeline.
    until("the first backup of the new timeline", || {
        let (_, backups) = http(&format!("{restored}/v1/backups"), "GET", None).unwrap();
        (!backups["backups"].as_array()?.is_empty()).then_some(())
    });
}

#[test]
fn a_cluster_on_older_folders_leaves_the_lost_writes_in_its_archive() {
    // The new log ends before or after the lost one.
    for new_writes in [1, 40] {
        let mut cluster = Cluster::start(BINARIES, 1, 1);
        let url = archive(&cluster);
        create(&cluster.url(0), "items", "lww");
        let restart = |cluster: &mut Cluster, act: fn(&Path, &Path)| {
            cluster.kill(0);
            act(&cluster.data(0), &cluster.folder().join("older"));
            cluster.start_node(0);
            cluster.ready();
        };
        let put = |cluster: &Cluster, key: &str, times: u64| {
            (0..times).for_each(|n| assert!(write(&cluster.url(0), "PUT", "items", key, &json!({ "n": n })) < 300));
        };
        restart(&mut cluster, copy);
        put(&cluster, "lost", 20);
        cluster.cli(&["restore-point", "create", "before"]).unwrap();
        restart(&mut cluster, revert);
        put(&cluster, "new", new_writes);

        let refusal = cluster.cli(&["restore-point", "create", "after"]).unwrap_err();
        assert!(refusal.contains("runs on older folders"), "{refusal}");
        let (_node, copy) = restored(&cluster, &url, "before", &["--copy"]);
        assert_eq!(read(&copy, "items", "lost"), Some(json!({ "n": 19 })));
        cluster.cli(&["backup", "archive", &format!("{url}-new")]).unwrap();
        cluster.cli(&["restore-point", "create", "after"]).unwrap();
    }
}
