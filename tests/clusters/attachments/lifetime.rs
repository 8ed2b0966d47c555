//! How long files stay, and where they travel: conflicts, erasures, links, restores, exports and stores.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use skerry_tests::processes::{Process, free_port, metric};

use super::*;
use crate::disks::SmallDisk;

#[test]
fn a_conflict_keeps_the_files_of_its_candidates_and_ancestor() {
    let cluster = Cluster::start_with(BINARIES, 1, 1, &SHORT);
    let (core, [ancestor, one, other, third, unnamed]) =
        (cluster.url(0), [50, 100, 200, 300, 400].map(|size| Sample::new(cluster.folder(), size)));
    create(&core, "orders", "json");
    ancestor.attach(&core, "1");
    let edges = ["a", "b"].map(|name| Edge::start(&cluster, name));
    for (edge, sample) in edges.iter().zip([&one, &other]) {
        edge.synced();
        at_edge(edge, &["offline"]);
        sample.attach(&edge.url(), "1");
    }
    third.attach(&core, "1");
    edges.iter().for_each(|edge| drop([at_edge(edge, &["online"]), at_edge(edge, &["sync"])]));
    // It loses its name after the others would have.
    unnamed.attach(&core, "2");
    cluster.cli(&["delete", "orders", "2"]).unwrap();
    unnamed.leaves(&cluster.data(0));
    assert_eq!([&ancestor, &one, &other, &third].map(|sample| sample.status(&core, "orders/1")), [200; 4]);
    unnamed.attach(&core, "1");
    [ancestor, one, other, third].iter().for_each(|sample| sample.leaves(&cluster.data(0)));
    assert_eq!(unnamed.status(&core, "orders/1"), 200);
}

#[test]
fn a_node_with_a_low_disk_deletes_unused_files_and_names_the_jobs_that_wait() {
    let Some(disk) = SmallDisk::mount() else { return };
    let cluster = Cluster::start_in(disk.holding("core-1"), BINARIES, 1, 1, &SHORT);
    let core = cluster.url(0);
    let sample = Sample::new(cluster.folder(), MIB);
    create(&core, "orders", "lww");
    sample.attach(&core, "1");
    cluster.cli(&["delete", "orders", "1"]).unwrap();
    disk.fill();
    let reason = "The job expire is stalled on node 1: the disk is nearly full";
    until("a job that waits", || cluster.cli(&["status"]).unwrap().contains(reason).then_some(()));
    assert!(metric(&core, r#"skerry_maintenance_stalled_seconds{name="expire"}"#) > 0.0);
    sample.leaves(&cluster.data(0));
    disk.clear();
    until("the jobs to continue", || (!cluster.cli(&["status"]).unwrap().contains("The job")).then_some(()));
}

#[test]
fn files_cross_links_both_ways_and_erasure_follows_them() {
    let ((north, north_url), south) = (single_node(&[]), Cluster::start(BINARIES, 1, 1));
    let [first, second, third] = [2 * MIB, MIB + 1, 300].map(|size| Sample::new(north.folder(), size));
    first.attach(&north_url, "1");
    north.cli(&["replica", "link", &south.url(0)]).unwrap();
    first.arrives(&south.url(0), "orders/1");
    let edge = Edge::start(&south, "edge");
    second.attach(&edge.url(), "2");
    second.arrives(&north_url, "orders/2");
    north.cli(&["erase", "orders", "2", "--yes"]).unwrap();
    assert_eq!(second.status(&north_url, "orders/2"), 404);
    [&north.data(0), &south.data(0), edge.data()].into_iter().for_each(|data| second.leaves(data));

    third.attach(&north_url, "1");
    north.cli(&["erase", "orders", "1", "--history", "--yes"]).unwrap();
    assert_eq!(first.status(&north_url, "orders/1"), 404);
    first.leaves(&north.data(0));
    assert_eq!(third.status(&north_url, "orders/1"), 200);
}

#[test]
fn exports_imports_and_copies_carry_files() {
    let (cluster, core) = single_node(&[]);
    let (sample, file) =
        (Sample::new(cluster.folder(), 5 * MIB), cluster.folder().join("orders.json").display().to_string());
    let document = json!({ "_id": "1", "_rev": "1-a", "_attachments": { "roof.jpg": { "content_type": "image/jpeg", "data": BASE64_STANDARD.encode(&sample.bytes) } } });
    std::fs::write(
        &file,
        json!({ "total_rows": 1, "rows": [{ "id": "1", "key": "1", "value": { "rev": "1-a" }, "doc": document }] })
            .to_string(),
    )
    .unwrap();
    cluster.cli(&["import", "orders", &file]).unwrap();
    assert_eq!(
        read(&core, "orders", "1").unwrap()["_attachments"],
        json!({ "roof.jpg": { "content_type": "image/jpeg", "file": sample.name } })
    );
    let pending = Sample::new(cluster.folder(), 100);
    write(&core, "PUT", "orders", "2", &json!({ "copied": sample.name, "pending": pending.name }));
    cluster.cli(&["export", "orders", &file]).unwrap();
    create(&core, "imported", "strict");
    cluster.cli(&["import", "imported", &file, "--key-prefix", "a"]).unwrap();
    cluster.cli(&["collection", "copy", "imported", "copied"]).unwrap();
    assert_eq!([sample.status(&core, "copied/a1"), sample.status(&core, "copied/a2")], [200, 200]);
    assert_eq!(pending.status(&core, "copied/a2"), 409);

    let edge = Edge::start(&cluster, "edge");
    edge.synced();
    at_edge(&edge, &["offline"]);
    assert_eq!(at_edge(&edge, &["export", "orders", "--attachments", &format!("{file}.offline")]).lines().count(), 2);
}

#[test]
fn a_missing_store_fails_only_files_and_may_turn_up_elsewhere() {
    let (cluster, core) = single_node(&[]);
    let (sample, moved) = (Sample::new(cluster.folder(), 100), cluster.folder().join("moved"));
    let set_store = || cluster.cli(&["attachments", "store", &format!("file://{}", moved.display())]);
    sample.attach(&core, "1");
    std::fs::rename(cluster.data(0).join("attachments"), &moved).unwrap();
    assert_eq!((sample.status(&core, "orders/1"), write(&core, "PUT", "orders", "2", &json!({}))), (503, 201));
    assert!(
        cluster.cli(&["attach", "orders", "2", "/photo", &sample.path]).unwrap_err().contains("cannot use the store")
    );
    set_store().unwrap();
    assert_eq!(sample.status(&core, "orders/1"), 200);
}

#[test]
fn an_empty_store_replaces_a_lost_one_and_exports_leave_out_what_is_lost() {
    let (cluster, core) = single_node(&[]);
    let ([lost, found], folder) =
        ([100, 200].map(|size| Sample::new(cluster.folder(), size)), cluster.folder().display());
    let replace = || cluster.cli(&["attachments", "store", "--empty", &format!("file://{folder}/new")]);
    lost.attach(&core, "1");
    found.attach(&core, "2");
    assert!(replace().unwrap_err().contains("is not lost"));
    std::fs::remove_dir_all(cluster.data(0).join("attachments")).unwrap();
    assert!(cluster.cli(&["attachments", "status"]).unwrap().contains("cannot use the store"));
    replace().unwrap();
    found.attach(&core, "2");
    assert_eq!([lost.status(&core, "orders/1"), found.status(&core, "orders/2")], [422, 200]);
    cluster.cli(&["export", "orders", &format!("{folder}/export")]).unwrap();
    assert_eq!(found.copies_in(&cluster.folder().join("export.attachments")).len(), 1);
}

#[test]
fn a_damaged_unsent_file_is_reported_until_its_name_is_removed() {
    let (cluster, _) = single_node(&[]);
    let (edge, sample) = (Edge::start(&cluster, "edge"), Sample::new(cluster.folder(), 100));
    edge.synced();
    at_edge(&edge, &["offline"]);
    sample.attach(&edge.url(), "1");
    sample.copies_in(edge.data()).iter().for_each(|blob| std::fs::remove_file(blob).unwrap());
    at_edge(&edge, &["online"]);
    let error = run(BINARIES.edge, &edge.url(), &["sync"]).unwrap_err();
    assert!(error.contains("damaged at this edge"), "{error}");
    assert!(!error.contains("the core refused"), "{error}");
    at_edge(&edge, &["put", "orders", "1", "{}"]);
    at_edge(&edge, &["sync"]);
    assert_eq!(progress(&edge)["unsent"], 0);
}

#[test]
#[ignore = "needs weed, from the package seaweedfs of conda-forge"]
fn encrypted_files_live_in_s3() {
    let (folder, [s3, port, node]) = (tempfile::tempdir().unwrap(), [(); 3].map(|()| free_port()));
    let (home, words) =
        (folder.path().display(), |text: String| Vec::from_iter(text.split_whitespace().map(str::to_owned)));
    let ports = [
        "master.port",
        "master.port.grpc",
        "volume.port",
        "volume.port.grpc",
        "filer.port",
        "filer.port.grpc",
        "s3.port.grpc",
    ];
    let ports = ports.map(|name| format!("-{name}={}", free_port())).join(" ");
    let small = "-s3.port.iceberg=0 -master.telemetry=false -master.volumeSizeLimitMB=64";
    let identities = json!({ "identities": [
        { "name": "skerry", "credentials": [{ "accessKey": "any", "secretKey": "any" }], "actions": ["Read", "Write", "List"] },
        { "name": "anonymous", "actions": ["Admin"] },
    ] });
    std::fs::write(folder.path().join("s3.json"), identities.to_string()).unwrap();
    let mut weed = Process::start(
        "weed",
        &words(format!(
            "server -s3 -ip=127.0.0.1 -ip.bind=127.0.0.1 -dir={home} -s3.config={home}/s3.json -s3.port={s3} {ports} {small}"
        )),
    );
    let (bucket, core) = (format!("http://127.0.0.1:{s3}/files"), format!("http://127.0.0.1:{port}"));
    until("the bucket", || http(&bucket, "PUT", None).ok().filter(|(status, _)| matches!(status, 200 | 409)));
    std::fs::write(folder.path().join("key"), "k".repeat(32)).unwrap();
    let _node = Process::start(
        "env",
        &words(format!(
            "AWS_ACCESS_KEY_ID=any AWS_SECRET_ACCESS_KEY=any AWS_REGION=us-east-1 AWS_ENDPOINT=http://127.0.0.1:{s3} {} serve \
         --bootstrap --data {home}/node --key-file {home}/key --http 127.0.0.1:{port} --node-addr 127.0.0.1:{node}",
            BINARIES.skerry
        )),
    );
    until("the store", || run(BINARIES.skerry, &core, &["attachments", "store", "s3://files/of/skerry"]).ok());
    create(&core, "orders", "lww");
    let (sample, objects) = (Sample::new(folder.path(), 3 * MIB), || {
        memchr::memmem::find_iter(&send(|it| it.get(&bucket)).2, "/documents/").count()
    });
    ["1", "2"].into_iter().for_each(|key| sample.attach(&core, key));
    assert_eq!((sample.status(&core, "orders/1"), objects(), sample.copies_in(folder.path()).len()), (200, 6, 1));
    run(BINARIES.skerry, &core, &["erase", "orders", "1", "--yes"]).unwrap();
    until("the erasure", || (objects() == 3).then_some(()));
    weed.kill();
    assert_eq!((sample.status(&core, "orders/2"), write(&core, "PUT", "orders", "3", &json!({}))), (503, 201));
}
