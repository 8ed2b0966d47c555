//! A copy or a practice restore harms nothing of the original.

use std::collections::BTreeMap;

use skerry_tests::processes::{Process, page};

use super::*;
use crate::restore::restored;

/// All files below a folder, with their contents.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match folder.read_dir() {
        Ok(all) => all.flatten().flat_map(|entry| contents(&entry.path())).collect(),
        Err(_) => BTreeMap::from([(folder.to_owned(), std::fs::read(folder).unwrap_or_default())]),
    }
}

struct Original {
    cluster: Cluster,
    archive: String,
    single: String,
    store: String,
    samples: [Sample; 2],
}

impl Original {
    /// It has two orders with files, two base backups in its archive, and a single backup.
    fn start() -> Self {
        let (cluster, core) = single_node(&SHORT);
        let [archive, single, store] =
            ["outside/archive", "outside/single", "outside/files"].map(|name| place(&cluster, name).0);
        let samples = [100, 200].map(|size| Sample::new(cluster.folder(), size));
        cluster.cli(&["attachments", "store", &store]).unwrap();
        samples[0].attach(&core, "0");
        cluster.cli(&["backup", "archive", &archive]).unwrap();
        samples[1].attach(&core, "1");
        cluster.cli(&["backup", "create", "--to", &single]).unwrap();
        cluster.cli(&["backup", "create", "--to", &archive]).unwrap();
        Self { cluster, archive, single, store, samples }
    }

    /// A restore looks for a running cluster only at the URL that it gets.
    fn restore_beside(&self, options: &[&str]) -> (Process, String, Cluster) {
        let mut other = Cluster::start(BINARIES, 1, 1);
        other.kill(0);
        let (node, url) = restored(&other, &self.archive, "end", options);
        (node, url, other)
    }

    fn outside(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut objects = contents(&self.cluster.folder().join("outside"));
        objects.retain(|path, _| path.components().all(|part| part.as_os_str() != "timelines"));
        objects
    }

    #[track_caller]
    fn check_unharmed(&mut self, before: &BTreeMap<PathBuf, Vec<u8>>) {
        let after = self.outside();
        let harmed = Vec::from_iter(
            before.iter().filter(|(path, content)| after.get(*path) != Some(content)).map(|(path, _)| path),
        );
        assert_eq!(harmed, [] as [&PathBuf; 0]);
        self.cluster.kill(0);
        self.cluster.start_node(0);
        self.cluster.ready();
        // This job repeats the erasures that the archive has.
        let has_run = || page(&format!("{}/metrics", self.cluster.url(0))).unwrap();
        until("the job", || {
            has_run()
                .contains(r#"skerry_maintenance_last_success_timestamp_seconds{name="repeat-erasures"} 1"#)
                .then_some(())
        });
        for (key, sample) in self.samples.iter().enumerate() {
            assert_eq!(sample.status(&self.cluster.url(0), &format!("orders/{key}")), 200);
        }
    }
}

/// Runs every command that deletes anything. Returns what the takeover has said.
fn destroy_everything(url: &str, original: &Original) -> (bool, String) {
    let cli = |arguments: &[&str]| said(url, arguments);
    assert!(cli(&["erase", "orders", "0", "--yes"]).0);
    assert!(cli(&["attachments", "store", &original.store]).0);
    let takeover = cli(&["attachments", "resume"]);
    assert!(cli(&["collection", "delete", "orders", "--yes"]).0);
    assert!(cli(&["erase", "orders", "1", "--yes"]).0);
    cli(&["backup", "prune", "--keep", "0s"]);
    takeover
}

#[test]
fn nothing_in_a_copy_touches_the_original() {
    let mut original = Original::start();
    let before = original.outside();
    let (_node, copy, _folder) = original.restore_beside(&["--copy"]);
    assert!(destroy_everything(&copy, &original).0);
    until("the copy's own files to go", || {
        said(&copy, &["erase", "status"]).1.lines().all(|it| !it.contains("attachments:")).then_some(())
    });
    original.check_unharmed(&before);
}

#[test]
fn a_practice_restore_erases_nothing_in_the_original_or_in_its_later_restores() {
    let mut original = Original::start();
    let before = original.outside();
    let (mut node, drill, _folder) = original.restore_beside(&[]);
    let (has_taken_over, refusal) = destroy_everything(&drill, &original);
    assert!(!has_taken_over && refusal.contains("is running"), "{refusal}");
    node.kill();
    original.check_unharmed(&before);

    let cluster = &original.cluster;
    let timeline = http(&format!("{}/v1/cluster", cluster.url(0)), "GET", None).unwrap().1["timeline"]
        .as_str()
        .unwrap()
        .to_owned();
    for (source, name) in [(&original.archive, "from-archive"), (&original.single, "from-single")] {
        let data = cluster.folder().join(name).display().to_string();
        let restore = ["restore", "--from", source, "--timeline", &timeline, "--at", "end", "--copy", "--data", &data];
        let (is_done, said) = said(&cluster.url(0), &restore);
        assert!(is_done && said.contains("practice restore") == (name == "from-archive"), "{said}");
        assert!(original.samples.iter().all(|sample| sample.copies_in(Path::new(&data)).len() == 1));
    }
}

#[test]
fn a_recovered_cluster_serves_at_once_and_deletes_after_its_takeover() {
    let mut original = Original::start();
    original.cluster.cli(&["restore-point", "create", "old"]).unwrap();
    original.cluster.kill(0);
    let (_node, url, _folder) = original.restore_beside(&[]);
    let outside = original.cluster.folder().join("outside");
    assert_eq!(original.samples[0].status(&url, "orders/0"), 200);
    assert!(said(&url, &["erase", "orders", "0", "--yes"]).0);
    assert!(said(&url, &["erase", "status"]).1.contains("attachments resume"));
    assert_eq!(original.samples[0].copies_in(&outside).len(), 3);
    let delete_point = || said(&url, &["restore-point", "delete", "old"]).0;
    assert!(!delete_point());
    assert!(said(&url, &["attachments", "resume"]).0);
    assert!(delete_point());
    original.samples[0].leaves_folder(&outside);

    original.cluster.start_node(0);
    original.cluster.ready();
    until("the warning", || original.cluster.cli(&["status"]).unwrap().contains("has taken over").then_some(()));
    original.cluster.cli(&["erase", "orders", "1", "--yes"]).unwrap();
    assert!(original.cluster.cli(&["erase", "status"]).unwrap().contains("attachments resume"));
    assert_eq!(original.samples[1].status(&url, "orders/1"), 200);
}

/// Restores a single backup in the place of a lost node, and starts that node.
fn revive(cluster: &mut Cluster, backups: &str) {
    destroy(cluster);
    let data = cluster.data(0).display().to_string();
    let http = cluster.url(0).replace("http://", "");
    let node = cluster.node_port(0).to_string();
    let places = ["--data", &data, "--http", &http, "--node-addr", &node];
    cluster.cli(&[&["restore", "--from", backups, "--at", "end"][..], &places].concat()).unwrap();
    cluster.start_node(0);
    cluster.ready();
}

#[test]
fn an_edge_uploads_a_copied_file_that_a_restored_core_has_lost() {
    let (mut cluster, core) = single_node(&[]);
    let sample = Sample::new(cluster.folder(), 100);
    let (backups, _) = place(&cluster, "backups");
    cluster.cli(&["backup", "create", "--to", &backups]).unwrap();
    sample.attach(&core, "source");
    let edge = Edge::start(&cluster, "van");
    assert_eq!(write(&edge.url(), "PUT", "orders", "copy", &json!({ "photo": sample.name })), 201);
    edge.synced();
    sample.arrives(&edge.url(), "orders/copy");
    revive(&mut cluster, &backups);
    sample.arrives(&core, "orders/copy");
}

#[test]
fn a_restored_cluster_knows_that_its_backup_repeats_an_erasure() {
    let (mut cluster, core) = single_node(&[]);
    let (backups, _) = place(&cluster, "backups");
    assert_eq!(write(&core, "PUT", "orders", "1", &json!({})), 201);
    cluster.cli(&["backup", "create", "--to", &backups]).unwrap();
    cluster.cli(&["erase", "orders", "1", "--yes"]).unwrap();
    revive(&mut cluster, &backups);
    let status = cluster.cli(&["erase", "status", "orders", "1"]).unwrap();
    assert!(status.contains("A restore erases whole documents again"), "{status}");
}

#[test]
fn a_repeated_erasure_keeps_its_time() {
    let (mut cluster, core) = single_node(&[]);
    let (backups, _) = place(&cluster, "backups");
    let keys = ["1", "2"];
    keys.iter().for_each(|key| assert_eq!(write(&core, "PUT", "orders", key, &json!({})), 201));
    let (earlier, earlier_folder) = place(&cluster, "earlier");
    cluster.cli(&["backup", "create", "--to", &earlier]).unwrap();
    cluster.cli(&["backup", "forget", &earlier]).unwrap();
    assert_eq!(write(&core, "PUT", "orders", "3", &json!({})), 201);
    cluster.cli(&["backup", "create", "--to", &backups]).unwrap();
    keys.iter().for_each(|key| drop(cluster.cli(&["erase", "orders", key, "--yes"]).unwrap()));
    let erased = |cluster: &Cluster| {
        keys.map(|key| {
            let status = cluster.cli(&["erase", "status", "orders", key, "--json"]).unwrap();
            serde_json::from_str::<Value>(&status).unwrap()["erased"][0]["time"].as_i64().unwrap()
        })
    };
    let before = erased(&cluster);
    revive(&mut cluster, &backups);
    assert_eq!(erased(&cluster), before);

    // The earlier backup gets only the markers of the restored cluster.
    let (later, later_folder) = place(&cluster, "later");
    cluster.cli(&["backup", "create", "--to", &later]).unwrap();
    let is_marker = |path: &Path| path.iter().any(|name| name.to_string_lossy().starts_with("erased"));
    for (path, content) in contents(&later_folder).into_iter().filter(|(path, _)| is_marker(path)) {
        let copy = earlier_folder.join(path.strip_prefix(&later_folder).unwrap());
        std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
        std::fs::write(copy, content).unwrap();
    }
    revive(&mut cluster, &earlier);
    assert_eq!(erased(&cluster), before);
}

#[test]
fn a_restore_tells_where_the_files_are_and_what_is_left_to_do() {
    let Original { mut cluster, archive, store, .. } = Original::start();
    destroy(&mut cluster);
    std::fs::remove_dir_all(cluster.folder().join("outside/files")).unwrap();
    let data = cluster.data(0).display().to_string();
    let (is_restored, notes) = said(&cluster.url(0), &["restore", "--from", &archive, "--at", "end", "--data", &data]);
    assert!(is_restored, "{notes}");
    for note in [&format!("the store {store} cannot be reached"), "attachments verify", "attachments resume"] {
        assert!(notes.contains(note), "{notes}");
    }
}
