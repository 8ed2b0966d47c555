//! Moves of the store, and the changes of a cluster that must account for its files.

use skerry_tests::cities::city;
use skerry_tests::processes::free_port;

use super::*;
use crate::restore::serve;

#[test]
fn a_move_survives_a_kill_and_serves_meanwhile() {
    let (mut cluster, core) = single_node(&[]);
    let samples = [MIB + 1, 100, 200].map(|size| Sample::new(cluster.folder(), size));
    let (store, folder) = place(&cluster, "files");
    samples[0].attach(&core, "0");
    samples[1].attach(&core, "1");
    assert_eq!(http(&format!("{core}/v1/attachments/store"), "PUT", Some(&json!({ "url": store }))).unwrap().0, 204);
    assert_eq!(samples[0].status(&core, "orders/0"), 200);
    cluster.kill(0);
    cluster.start_node(0);
    cluster.ready();
    samples[2].attach(&core, "2");
    cluster.cli(&["attachments", "store", &store]).unwrap();
    std::fs::remove_dir_all(cluster.data(0).join("attachments")).unwrap();
    for (key, sample) in samples.iter().enumerate() {
        assert_eq!((sample.status(&core, &format!("orders/{key}")), sample.copies_in(&folder).len()), (200, 1));
    }
}

#[test]
fn another_url_of_the_store_is_no_former_store() {
    let (cluster, _) = single_node(&[]);
    let [(first, _), (second, _)] = ["first", "second"].map(|name| place(&cluster, name));
    for url in [&first, &second, &format!("{first}/"), &first] {
        cluster.cli(&["attachments", "store", url]).unwrap();
    }
    let places = cluster.cli(&["backup", "places"]).unwrap();
    assert!(places.contains(&second) && !places.contains(&first), "{places}");
}

#[test]
fn the_default_store_is_named_by_its_renamed_data_folder() {
    let (mut cluster, core) = single_node(&[]);
    Sample::new(cluster.folder(), 100).attach(&core, "1");
    cluster.kill(0);
    let (renamed, folder) = place(&cluster, "renamed");
    std::fs::rename(cluster.data(0), &folder).unwrap();
    let address = format!("127.0.0.1:{}", free_port());
    let _node = serve(&folder, &address, &cluster.node_port(0).to_string());
    let status = || cluster.cli_through(&format!("http://{address}"), &["attachments", "status"]).unwrap();
    until("the new URL", || status().contains(&format!("{renamed}/attachments")).then_some(()));
}

#[test]
fn a_slash_makes_no_second_place_of_backups() {
    let (cluster, _) = single_node(&[]);
    let (backups, _) = place(&cluster, "backups");
    for url in [&backups, &format!("{backups}/")] {
        cluster.cli(&["backup", "create", "--to", url]).unwrap();
    }
    assert_eq!(cluster.cli(&["backup", "places"]).unwrap().matches(&backups).count(), 1);
}

#[test]
fn the_status_reports_a_store_that_is_gone() {
    let (cluster, _) = single_node(&[]);
    let (store, folder) = place(&cluster, "files");
    cluster.cli(&["attachments", "store", &store]).unwrap();
    std::fs::remove_dir_all(folder).unwrap();
    until("the warning", || cluster.cli(&["status"]).unwrap().contains("attachments cannot be read").then_some(()));
}

#[test]
fn the_node_with_the_default_store_leaves_only_after_its_files() {
    let (mut cluster, core) = single_node(&[]);
    let sample = Sample::new(cluster.folder(), 100);
    sample.attach(&core, "1");
    let second = cluster.add_node();
    let address = cluster.address(second);
    let (is_added, warning) =
        said(&core, &[&["cluster", "add", "2"][..], &address.each_ref().map(String::as_str)].concat());
    assert!(is_added && warning.contains("skerry attachments store"), "{warning}");
    assert!(cluster.cli(&["cluster", "remove", "1"]).unwrap_err().contains("data folder of node 1"));
    cluster.cli_at(second, &["attachments", "store", &place(&cluster, "files").0]).unwrap();
    cluster.cli_at(second, &["cluster", "remove", "1"]).unwrap();
    destroy(&mut cluster);
    sample.arrives(&cluster.url(second), "orders/1");
}

#[test]
fn a_lost_store_is_filled_from_the_archive() {
    let (cluster, core) = single_node(&[]);
    let sample = Sample::new(cluster.folder(), 100);
    let (store, folder) = place(&cluster, "new");
    sample.attach(&core, "1");
    cluster.cli(&["backup", "archive", &place(&cluster, "archive").0]).unwrap();
    std::fs::remove_dir_all(cluster.data(0).join("attachments")).unwrap();
    assert!(cluster.cli(&["attachments", "store", &store]).unwrap_err().contains("--empty"));
    cluster.cli(&["attachments", "store", "--empty", &store]).unwrap();
    assert_eq!((sample.status(&core, "orders/1"), sample.copies_in(&folder).len()), (200, 1));
}

#[test]
fn a_link_is_behind_on_both_sides_while_one_has_no_store() {
    let berlin = city(BINARIES, "berlin", 1, 1);
    let munich = city(BINARIES, "munich", 3, 1);
    let sample = Sample::new(berlin.folder(), 100);
    create(&berlin.url(0), "orders", "lww");
    sample.attach(&berlin.url(0), "1");
    munich.cli(&["replica", "link", &berlin.url(0)]).unwrap();
    let are = |wanted: &str| {
        let state =
            |cluster: &Cluster, other| http(&format!("{}/v1/replicas/{other}", cluster.url(0)), "GET", None).unwrap().1;
        until(wanted, || {
            (state(&berlin, "munich")["state"] == wanted && state(&munich, "berlin")["state"] == wanted).then_some(())
        });
    };
    are("behind");
    assert!(said(&munich.url(0), &["attachments", "verify"]).1.contains("orders/1"));
    munich.cli(&["attachments", "store", &place(&munich, "files").0]).unwrap();
    sample.arrives(&munich.url(0), "orders/1");
    are("current");
}

#[test]
fn an_erasure_finds_the_objects_that_no_row_names() {
    let (cluster, core) = single_node(&[]);
    let sample = Sample::new(cluster.folder(), 100);
    sample.attach(&core, "1");
    // A node that is killed during an upload leaves such a folder.
    let object = sample.copies_in(&cluster.data(0).join("attachments")).pop().unwrap();
    let upload = object.parent().unwrap().display().to_string();
    let orphan = PathBuf::from(format!("{}-7", upload.rsplit_once('-').unwrap().0));
    std::fs::create_dir(&orphan).unwrap();
    std::fs::copy(&object, orphan.join("0-1")).unwrap();
    cluster.cli(&["erase", "orders", "1", "--yes"]).unwrap();
    sample.leaves(&cluster.data(0));
}
