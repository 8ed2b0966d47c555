//! A backup alone restores every file.

use skerry_host::archive::limits::PROOF_LOOK_EVERY;
use skerry_tests::processes::until_periodic;

use super::*;
use crate::restore::restored;

#[test]
fn the_archive_alone_restores_the_files_of_each_moment() {
    let (mut cluster, core) = single_node(&SHORT);
    let [early, removed, late] = [2 * MIB + 1, 100, 200].map(|size| Sample::new(cluster.folder(), size));
    let (archive, folder) = place(&cluster, "archive");
    early.attach(&core, "1");
    cluster.cli(&["backup", "archive", &archive]).unwrap();
    assert_eq!(early.copies_in(&folder).len(), 1, "the command waits for the existing files");
    removed.attach(&core, "2");
    cluster.cli(&["restore-point", "create", "before"]).unwrap();
    cluster.cli(&["delete", "orders", "2"]).unwrap();
    removed.leaves(&cluster.data(0));
    late.attach(&core, "3");
    cluster.cli(&["restore-point", "create", "after"]).unwrap();
    assert!(
        cluster
            .cli(&["attachments", "status"])
            .unwrap()
            .lines()
            .any(|line| line.starts_with("not archived") && line.ends_with(" 0"))
    );
    cluster.cli(&["restore", "--from", &archive, "--at", "before", "--collection", "orders", "--into", "old"]).unwrap();
    assert_eq!(removed.status(&core, "old/2"), 200);

    destroy(&mut cluster);
    cluster.cli(&["backup", "verify", "--from", &archive, "--at", "before"]).unwrap();
    let (_copy, copy) = restored(&cluster, &archive, "before", &["--copy"]);
    let (_node, url) = restored(&cluster, &archive, "after", &[]);
    std::fs::rename(&folder, cluster.folder().join("unplugged")).unwrap();
    assert_eq!([early.status(&copy, "orders/1"), removed.status(&copy, "orders/2")], [200, 200]);
    assert_eq!([early.status(&url, "orders/1"), late.status(&url, "orders/3")], [200, 200]);
}

#[test]
fn a_single_backup_keeps_its_files_and_the_next_one_copies_only_new_ones() {
    let (mut cluster, core) = single_node(&SHORT);
    let [old, kept, new] = [100, 200, 300].map(|size| Sample::new(cluster.folder(), size));
    let (store, store_folder) = place(&cluster, "files");
    let (backups, folder) = place(&cluster, "backups");
    cluster.cli(&["attachments", "store", &store]).unwrap();
    old.attach(&core, "1");
    kept.attach(&core, "2");
    let first: Value =
        serde_json::from_str(&cluster.cli(&["backup", "create", "--to", &backups, "--json"]).unwrap()).unwrap();
    let written =
        || Vec::from_iter(kept.copies_in(&folder).iter().map(|it| it.metadata().unwrap().modified().unwrap()));
    let before = written();
    cluster.cli(&["delete", "orders", "1"]).unwrap();
    old.leaves_folder(&store_folder);
    new.attach(&core, "3");
    cluster.cli(&["backup", "create", "--to", &backups]).unwrap();
    assert_eq!((written(), new.copies_in(&folder).len()), (before, 1));

    // The store survives, but it has collected the old file.
    cluster.kill(0);
    let (_node, url) = restored(&cluster, &backups, first["scn"].as_str().unwrap(), &[]);
    assert_eq!(old.status(&url, "orders/1"), 200);
    until("the store to get the file back", || old.copies_in(&store_folder).pop());

    cluster.cli(&["backup", "prune", "--from", &backups, "--keep", "0s"]).unwrap();
    assert_eq!([&old, &kept, &new].map(|sample| sample.copies_in(&folder).len()), [0, 1, 1]);
}

#[test]
fn a_backup_that_has_lost_its_description_still_supplies_its_files() {
    let (mut cluster, core) = single_node(&[]);
    let file = Sample::new(cluster.folder(), 100);
    let (backups, folder) = place(&cluster, "backups");
    file.attach(&core, "1");
    cluster.cli(&["backup", "create", "--to", &backups]).unwrap();
    destroy(&mut cluster);
    let of_cluster = folder.read_dir().unwrap().next().unwrap().unwrap().path();
    std::fs::remove_file(of_cluster.join("about")).unwrap();
    let (_copy, copy) = restored(&cluster, &backups, "end", &["--copy"]);
    assert_eq!(file.status(&copy, "orders/1"), 200);
}

#[test]
fn damage_in_a_backup_is_named_although_the_store_is_sound() {
    let (cluster, core) = single_node(&[]);
    let [damaged, sound] = [100, 200].map(|size| Sample::new(cluster.folder(), size));
    let (backups, folder) = place(&cluster, "backups");
    damaged.attach(&core, "1");
    sound.attach(&core, "2");
    cluster.cli(&["backup", "create", "--to", &backups]).unwrap();
    let object = damaged.copies_in(&folder).pop().unwrap();
    std::fs::write(&object, [1; 101]).unwrap();
    let name = object.strip_prefix(&folder).unwrap().display().to_string();
    assert!(
        cluster
            .cli(&["backup", "verify", "--from", &backups])
            .unwrap_err()
            .contains(&format!("orders/1: the object {name}"))
    );

    std::fs::remove_dir_all(cluster.data(0).join("attachments")).unwrap();
    let data = cluster.folder().join("partial");
    let (is_done, said) =
        said(&core, &["restore", "--from", &backups, "--at", "end", "--copy", "--data", data.to_str().unwrap()]);
    assert!(is_done && said.contains(&name) && said.contains("lacks 1 attachments"), "{said}");
    assert_eq!(sound.copies_in(&data).len(), 1);
}

#[test]
fn the_store_repairs_the_backups_that_verify_has_found_damaged() {
    let (cluster, core) = single_node(&[]);
    let sample = Sample::new(cluster.folder(), 100);
    let [(archive, archive_folder), (single, single_folder)] = ["archive", "single"].map(|name| place(&cluster, name));
    sample.attach(&core, "1");
    cluster.cli(&["backup", "archive", &archive]).unwrap();
    cluster.cli(&["backup", "create", "--to", &single]).unwrap();
    for (url, folder) in [(&archive, &archive_folder), (&single, &single_folder)] {
        std::fs::write(sample.copies_in(folder).pop().unwrap(), [1; 101]).unwrap();
        assert!(cluster.cli(&["backup", "verify", "--from", url]).unwrap_err().contains("repair"));
    }
    let data = cluster.folder().join("copy").display().to_string();
    let (is_done, said) = said(&core, &["restore", "--from", &single, "--at", "end", "--copy", "--data", &data]);
    assert!(is_done && said.contains("the backup lacks 1 attachments"), "{said}");

    cluster.cli(&["backup", "create", "--to", &single]).unwrap();
    until_periodic(PROOF_LOOK_EVERY, "the repair", || sample.copies_in(&archive_folder).pop());
    for url in [&archive, &single] {
        cluster.cli(&["backup", "verify", "--from", url]).unwrap();
    }
}

#[test]
fn the_archive_repairs_the_store_and_so_does_a_writer() {
    let (cluster, core) = single_node(&[]);
    let sample = Sample::new(cluster.folder(), 100);
    let store = cluster.data(0).join("attachments");
    let damage = || sample.copies_in(&store).iter().for_each(|object| std::fs::write(object, [1; 101]).unwrap());
    sample.attach(&core, "1");
    damage();
    assert_eq!(sample.status(&core, "orders/1"), 422);
    sample.attach(&core, "1");
    assert_eq!(sample.status(&core, "orders/1"), 200);

    cluster.cli(&["backup", "archive", &place(&cluster, "archive").0]).unwrap();
    damage();
    assert_eq!(sample.status(&core, "orders/1"), 200);
    let (is_done, said) = said(&core, &["attachments", "verify"]);
    assert!(is_done && said.contains("repaired"), "{said}");
    assert_eq!(sample.copies_in(&store).len(), 1);
}

#[test]
fn an_erasure_reaches_the_files_in_all_backups_and_former_stores() {
    let (cluster, core) = single_node(&[]);
    let [erased, kept] = [100, 200].map(|size| Sample::new(cluster.folder(), size));
    let [single, away, former, archive, old, new] =
        ["single", "away", "former", "archive", "old", "new"].map(|it| place(&cluster, it));
    cluster.cli(&["attachments", "store", &old.0]).unwrap();
    erased.attach(&core, "1");
    kept.attach(&core, "2");
    for (url, _) in [&single, &away] {
        cluster.cli(&["backup", "create", "--to", url]).unwrap();
    }
    for (url, _) in [&former, &archive] {
        cluster.cli(&["backup", "archive", url]).unwrap();
    }
    cluster.cli(&["attachments", "store", &new.0]).unwrap();
    std::fs::rename(&away.1, cluster.folder().join("unplugged")).unwrap();
    cluster.cli(&["erase", "orders", "1", "--yes"]).unwrap();
    for (_, folder) in [&single, &former, &archive, &old, &new] {
        erased.leaves_folder(folder);
        assert_eq!(kept.copies_in(folder).len(), 1, "{}", folder.display());
    }
    let status = cluster.cli(&["erase", "status"]).unwrap();
    let line = |url: &str| status.lines().find(|line| line.contains(url)).unwrap_or_default();
    assert!(line(&single.0).contains("A restore erases") && line(&away.0).contains("backup forget"), "{status}");
    let (_node, copy) = restored(&cluster, &single.0, "end", &["--copy"]);
    assert_eq!((read(&copy, "orders", "1"), kept.status(&copy, "orders/2")), (None, 200));
    cluster.cli(&["backup", "forget", &away.0]).unwrap();
    assert!(!cluster.cli(&["erase", "status"]).unwrap().contains(&away.0));
}
