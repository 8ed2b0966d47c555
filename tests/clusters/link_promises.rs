//! A write that any linked cluster has acknowledged ends up in every cluster exactly once, or it is listed for a person.

use std::collections::BTreeSet;
use std::{fs, thread};

use serde_json::{Value, json};
use skerry_host::documents::limits::DELETED_COLLECTIONS_EVERY;
use skerry_store::fjall::FjallState;
use skerry_store::{Direction, KeyRange, Limit, StateDb as _};
use skerry_tests::cities::{Mesh, city, replica, until_listed};
use skerry_tests::processes::{Cluster, Edge, http, metric, run, until, until_periodic};

use super::lines::large;
use super::links::{automerge_url, increment, link, lose_and_restore, put, until_collection, until_count, until_read};
use super::membership::replaced;
use super::recover::copy;
use super::requests::{BINARIES, create, read, sync_status, write};
use super::transactions::{Answer, ask};

/// Linked clusters of two shards that all know these collections, whose home is Berlin.
pub(super) fn mesh_with<const CITIES: usize>(collections: &[(&str, &str)]) -> (Mesh, [String; CITIES]) {
    let mesh = Mesh::start(BINARIES, CITIES, 2);
    for (name, policy) in collections {
        create(&mesh.url(0), name, policy);
        mesh.cities.iter().for_each(|city| drop(until_collection(city, name)));
    }
    let urls = std::array::from_fn(|city| mesh.url(city));
    (mesh, urls)
}

pub(super) fn stranded(cluster: &Cluster) -> Vec<Value> {
    let listed = cluster.cli(&["stranded", "list", "--json"]).unwrap();
    listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Waits until one of the clusters lists something.
pub(super) fn until_stranded(mesh: &Mesh) -> (&Cluster, Value) {
    until("a stranded document", || mesh.cities.iter().find_map(|city| Some((city, stranded(city).pop()?))))
}

#[track_caller]
fn check_nothing_is_stranded(mesh: &Mesh) {
    mesh.until_current();
    assert_eq!(json!(mesh.cities.iter().flat_map(stranded).collect::<Vec<_>>()), json!([]));
}

/// Adds 30 to the counter, always under the same idempotency key.
#[track_caller]
pub(super) fn pay(url: &str, headers: &[(&str, &str)]) -> Answer {
    let url = format!("{url}/v1/collections/visitors/documents/door/operations");
    let answer = ask("POST", &url, &[headers, &[("idempotency-key", "payment-17")]].concat(), &json!({ "inc": 30 }));
    assert!(answer.status < 300, "{answer:?}");
    answer
}

#[test]
fn a_key_that_is_repeated_in_another_city_gets_the_first_response() {
    let (mut mesh, urls) = mesh_with::<3>(&[("visitors", "counter")]);
    // Hamburg gets the key only through Munich.
    mesh.lines[&(0, 2)].cut();
    let first = pay(&urls[0], &[]);
    urls.iter().for_each(|url| until_count(url, 30));
    mesh.cities[0].kill(0);
    for url in &urls[1..] {
        let repeated = pay(url, &[]);
        assert_eq!((repeated.status, &repeated.etag), (first.status, &first.etag));
        assert_eq!(read(url, "visitors", "door"), Some(json!({ "value": 30 })));
        let other = format!("{url}/v1/collections/visitors/documents/gate/operations");
        assert_eq!(ask("POST", &other, &[("idempotency-key", "payment-17")], &json!({ "inc": 1 })).status, 422);
    }
}

#[test]
fn tokens_of_one_name_share_their_keys_across_cities() {
    let (folder, secret) = (tempfile::tempdir().unwrap(), "s".repeat(32));
    let file = folder.path().join("token").display().to_string();
    fs::write(&file, &secret).unwrap();
    let options = ["--http-plain", "--admin-token-file", &file];
    let [berlin, munich] = [2, 3].map(|shards| Cluster::start_with(BINARIES, 1, shards, &options).with_token(&secret));
    berlin.cli(&["collection", "create", "visitors", "--policy", "counter"]).unwrap();
    munich.cli(&["replica", "link", &berlin.url(0), "--peer-token", &format!("@{file}")]).unwrap();
    let pay_as = |cluster: &Cluster, name| {
        let token = cluster.cli(&["token", "create", name, "--may", "write"]).unwrap();
        pay(&cluster.url(0), &[("authorization", &format!("Bearer {}", token.trim()))]).etag
    };
    let count = || serde_json::from_str::<Value>(&munich.cli(&["get", "visitors", "door"]).ok()?).ok();

    let first = pay_as(&berlin, "checkout");
    until("the payment", count);
    assert_eq!(pay_as(&munich, "checkout"), first);
    assert_eq!(count(), Some(json!({ "value": 30 })));
    pay_as(&munich, "kiosk");
    assert_eq!(count(), Some(json!({ "value": 60 })));
}

#[test]
fn a_key_that_two_separated_cities_have_executed_is_listed() {
    let (mesh, urls) = mesh_with::<2>(&[("visitors", "counter")]);
    mesh.cut_off(&[0]);
    let [in_berlin, in_munich] = urls.each_ref().map(|url| pay(url, &[]));
    assert_ne!(in_berlin.etag, in_munich.etag, "the key has crossed a cut line");
    mesh.heal();
    let (_, entry) = until_stranded(&mesh);
    assert_eq!([&entry["kind"], &entry["collection"], &entry["key"]], ["repeated", "visitors", "door"]);

    // A person must not be asked to undo it again.
    for city in &mesh.cities {
        let entry = until("the entry", || stranded(city).pop());
        city.cli(&["stranded", "discard", entry["id"].as_str().unwrap()]).unwrap();
    }
    mesh.cities[0].cli(&["replica", "recopy", "munich"]).unwrap();
    for count in [62, 64] {
        urls.iter().for_each(|url| increment(url, 1));
        urls.iter().for_each(|url| until_count(url, count));
    }
    check_nothing_is_stranded(&mesh);
}

#[test]
fn a_transaction_is_held_as_a_whole_and_a_new_home_waits_for_it() {
    let (mesh, urls) = mesh_with::<2>(&[("accounts", "strict"), ("scans", "lww")]);
    let (account, filling) = (|balance: u8| json!({ "balance": balance }), "x".repeat(600_000));
    put(&urls[0], "accounts/ann", &account(100));
    until_read(&urls[1], "accounts/ann", &account(100));
    let rename = || {
        let (url, patch) =
            (format!("{}/v1/transactions", urls[1]), json!({ "patch": "accounts/ann", "value": { "name": "Ann" } }));
        ask("POST", &url, &[("idempotency-key", "rename")], &json!({ "write": [patch] })).status
    };
    assert_eq!(rename(), 409);
    mesh.until_current();
    mesh.cut_off(&[0]);
    put(&urls[1], "scans/1", &json!({ "munich": filling }));
    let writes =
        json!([{ "put": "accounts/ann", "value": account(70) }, { "put": "scans/1", "value": { "berlin": filling } }]);
    let withdraw = |url: &str| {
        let key = [("idempotency-key", "withdraw")];
        ask("POST", &format!("{url}/v1/transactions"), &key, &json!({ "write": writes })).status
    };
    assert_eq!(withdraw(&urls[0]), 200);
    mesh.heal();
    until("both holds", || (replica(&urls[1], "berlin")["link"]["held"] == 2).then_some(()));
    // Munich has the response, but would lose the write with Berlin.
    assert_eq!(withdraw(&urls[1]), 503);
    assert_eq!(read(&urls[1], "accounts", "ann"), Some(account(100)));

    until("the hand-over", || mesh.cities[0].cli(&["collection", "set-home", "accounts", "munich"]).ok());
    for key in ["scans/2", "scans/3"] {
        put(&urls[0], key, &json!({}));
        until_read(&urls[1], key, &json!({}));
    }
    assert_eq!(rename(), 503);
    put(&urls[1], "scans/1", &json!({}));
    until("the write at the new home", || (rename() == 200).then_some(()));
    assert_eq!(withdraw(&urls[1]), 200);
    until_read(&urls[0], "accounts/ann", &json!({ "balance": 70, "name": "Ann" }));
    check_nothing_is_stranded(&mesh);
}

/// Moves money between eight documents of `accounts` at `home`, while each reader adds them up.
pub(super) fn check_transfers_arrive_whole(home: &str, readers: &[String]) {
    const TRANSFERS: i64 = 60;
    let names: Vec<_> = (0..8).map(|number| format!("accounts/{number}")).collect();
    let run = |url: &str, body: Value| ask("POST", &format!("{url}/v1/transactions"), &[], &body);
    let transfer = |amount: i64| {
        let balances = names.iter().zip([100 + amount, 100 - amount].into_iter().cycle());
        let puts = balances.map(|(name, balance)| json!({ "put": name, "value": { "balance": balance } }));
        run(home, json!({ "write": puts.collect::<Vec<_>>() })).ok();
    };
    let reading = || json!({ "read": names });
    transfer(0);
    for url in readers {
        names.iter().for_each(|name| until_read(url, name, &json!({ "balance": 100 })));
        until("the end of the first comparison", || (run(url, reading()).status == 200).then_some(()));
    }
    let amount_at = |url: &String| {
        let found = run(url, reading()).ok();
        let balance = |name: &String| found["documents"][name]["value"]["balance"].as_i64().unwrap();
        assert_eq!(names.iter().map(balance).sum::<i64>(), 800, "at {url}: {found}");
        balance(&names[0]) - 100
    };
    thread::scope(|scope| {
        let writer = scope.spawn(|| (1..=TRANSFERS).for_each(transfer));
        while !writer.is_finished() {
            readers.iter().for_each(|url| assert!((0..=TRANSFERS).contains(&amount_at(url))));
        }
    });
    readers.iter().for_each(|url| until("the last transfer", || (amount_at(url) == TRANSFERS).then_some(())));
}

#[test]
fn no_city_sees_half_a_transfer_not_even_through_a_relay() {
    let (mesh, urls) = mesh_with::<3>(&[("accounts", "strict")]);
    mesh.until_current();
    mesh.lines[&(0, 2)].cut();
    check_transfers_arrive_whole(&urls[0], &urls[1..]);
}

#[test]
fn a_reset_before_the_link_keeps_the_count_of_the_other_city() {
    let cities = ["berlin", "munich"].map(|name| city(BINARIES, name, 1, 1));
    let urls = cities.each_ref().map(|city| city.url(0));
    urls.iter().for_each(|url| create(url, "visitors", "counter"));
    increment(&urls[0], 5_000);
    increment(&urls[1], 1);
    cities[1].cli(&["delete", "visitors", "door"]).unwrap();
    increment(&urls[1], 7);
    link(&cities[1], &urls[0]);
    urls.iter().for_each(|url| until_count(url, 5_007));
}

#[test]
fn a_city_on_an_older_folder_notices_it_and_no_write_is_lost() {
    let (mut mesh, urls) = mesh_with::<2>(&[("visitors", "counter"), ("orders", "lww")]);
    let (data, older) = (mesh.cities[1].data(0), mesh.cities[1].folder().join("older"));
    let while_stopped = |munich: &mut Cluster, act: &dyn Fn()| {
        assert!(munich.node(0).stop());
        act();
        munich.start_node(0);
        munich.ready();
    };
    let reverts = || metric(&urls[1], "skerry_link_reverts_total");
    increment(&urls[1], 1);
    until_count(&urls[0], 1);
    while_stopped(&mut mesh.cities[1], &|| copy(&data, &older));
    increment(&urls[1], 970);
    let payment = pay(&urls[1], &[]);
    put(&urls[1], "orders/0", &json!({}));
    until_count(&urls[0], 1_001);
    until_read(&urls[0], "orders/0", &json!({}));
    mesh.until_current();
    assert_eq!(reverts(), 0.0, "a restart is no revert");

    mesh.cut_off(&[1]);
    while_stopped(&mut mesh.cities[1], &|| super::link_claims::revert(&data, &older));
    // More writes than were lost, so that the length of the log gives nothing away.
    for number in 1..=30 {
        put(&urls[1], &format!("orders/{number}"), &json!({}));
        increment(&urls[1], 1);
    }
    mesh.heal();
    for url in &urls {
        until_count(url, 1_031);
        (0..=30).for_each(|number| until_read(url, &format!("orders/{number}"), &json!({})));
    }
    assert!(reverts() >= 1.0);
    check_nothing_is_stranded(&mesh);
    assert_eq!(pay(&urls[1], &[]).etag, payment.etag);
}

/// Munich is removed with a sale of 10 of its shop, and one of 100 of its own. The shop brings its sale to Berlin.
pub(super) fn move_from_removed_munich(mesh: &Mesh) -> Edge {
    increment(&mesh.url(0), 1);
    let mut shop = Edge::start(&mesh.cities[1], "shop-1");
    until_count(&shop.url(), 1);
    mesh.cut_off(&[1]);
    increment(&shop.url(), 10);
    shop.synced();
    increment(&mesh.url(1), 100);
    mesh.cities[0].cli(&["replica", "remove", "munich"]).unwrap();
    shop.point_at(&mesh.cities[0]);
    until_count(&mesh.url(0), 11);
    shop
}

pub(super) fn link_munich_again(mesh: &Mesh) {
    mesh.heal();
    mesh.cities[1].cli(&["replica", "link", &mesh.lines[&(0, 1)].url(), "--again"]).unwrap();
}

/// Hamburg brings the reissue back, but not what Berlin needs to cancel its original.
#[test]
fn a_sale_is_listed_if_a_restore_has_lost_the_note_of_its_original() {
    let (mut mesh, urls) = mesh_with::<3>(&[("visitors", "counter")]);
    let backup = format!("file://{}", mesh.cities[0].folder().join("backup").display());
    mesh.cities[0].cli(&["backup", "create", "--to", &backup]).unwrap();
    let shop = move_from_removed_munich(&mesh);
    until_count(&urls[2], 11);
    lose_and_restore(&mut mesh.cities[0], &backup, &["--at", "end"]);
    increment(&shop.url(), 1_000);
    until_count(&urls[0], 1_011);
    link_munich_again(&mesh);
    // Each city lists the document with the content that it had itself.
    let listed = until("Berlin's entry", || stranded(&mesh.cities[0]).pop());
    assert_eq!((&listed["kind"], &listed["value"]), (&json!("repeated"), &json!({ "value": 1_011 })));
}

#[test]
fn a_sale_that_a_moved_edge_has_brought_counts_once_when_its_city_returns() {
    let (mesh, urls) = mesh_with::<2>(&[("visitors", "counter")]);
    let shop = move_from_removed_munich(&mesh);
    link_munich_again(&mesh);
    until_count(&urls[0], 111);
    // Munich had 111 all along. Only a further sale shows that it has merged Berlin's state.
    increment(&shop.url(), 1_000);
    [&urls[0], &urls[1], &shop.url()].iter().for_each(|url| until_count(url, 1_111));
    check_nothing_is_stranded(&mesh);
}

#[test]
fn an_order_that_a_move_has_stranded_counts_once_after_its_city_returns() {
    let (mesh, urls) = mesh_with::<2>(&[("orders", "json"), ("visitors", "counter")]);
    increment(&urls[0], 1);
    let mut shop = Edge::start(&mesh.cities[1], "shop-1");
    until_count(&shop.url(), 1);
    mesh.cut_off(&[1]);
    let order = json!({ "write": [
        { "put": "orders/17", "value": { "rope": 10 }, "if_none_match": "*" },
        { "operate": "visitors/door", "value": { "inc": 10 } },
    ] });
    ask("POST", &format!("{}/v1/transactions", shop.url()), &[], &order);
    until_count(&urls[1], 11);
    increment(&urls[1], 100);
    put(&urls[0], "orders/17", &json!({ "sail": 1 }));
    mesh.cities[0].cli(&["replica", "remove", "munich"]).unwrap();
    shop.point_at(&mesh.cities[0]);
    until_count(&shop.url(), 1);

    link_munich_again(&mesh);
    until_count(&shop.url(), 111);
    until_read(&shop.url(), "orders/17", &json!({ "rope": 10, "sail": 1 }));
    run(BINARIES.edge, &shop.url(), &["stranded", "retry", "--all"]).unwrap();
    increment(&shop.url(), 1_000);
    urls.iter().for_each(|url| until_count(url, 1_111));
    check_nothing_is_stranded(&mesh);
}

#[test]
fn a_sale_that_only_a_paused_link_has_after_a_restore_counts_once() {
    let (mut mesh, urls) = mesh_with::<2>(&[("visitors", "counter")]);
    let backup = format!("file://{}", mesh.cities[0].folder().join("backup").display());
    let shop = Edge::start(&mesh.cities[0], "shop-1");
    shop.synced();
    increment(&shop.url(), 1);
    until_count(&urls[1], 1);
    mesh.cities[0].cli(&["backup", "create", "--to", &backup]).unwrap();
    increment(&shop.url(), 10);
    shop.synced();
    until_count(&urls[1], 11);
    mesh.cut_off(&[0]);
    lose_and_restore(&mut mesh.cities[0], &backup, &["--at", "end", "--edges", "strand"]);
    mesh.cities[0].cli(&["replica", "pause", "munich"]).unwrap();
    until_count(&shop.url(), 1);
    increment(&shop.url(), 100);
    until_count(&urls[0], 101);

    mesh.heal();
    mesh.cities[0].cli(&["replica", "resume", "munich"]).unwrap();
    until_count(&shop.url(), 111);
    assert_eq!(sync_status(&shop, "stranded"), 1);
    run(BINARIES.edge, &shop.url(), &["stranded", "retry", "--all"]).unwrap();
    increment(&shop.url(), 1_000);
    urls.iter().for_each(|url| until_count(url, 1_111));
    check_nothing_is_stranded(&mesh);
}

#[test]
fn a_retry_does_not_repeat_a_delete_that_a_paused_link_has_brought_back() {
    let (mut mesh, urls) = mesh_with::<2>(&[("visitors", "counter"), ("orders", "json")]);
    let backup = format!("file://{}", mesh.cities[0].folder().join("backup").display());
    let shop = Edge::start(&mesh.cities[0], "shop-1");
    let fill = |count: i64| {
        increment(&shop.url(), count);
        put(&shop.url(), "orders/17", &json!({ "rope": count }));
        shop.synced();
    };
    let until_filled = |url: &str, count: i64| {
        until_count(url, count);
        until_read(url, "orders/17", &json!({ "rope": count }));
    };
    shop.synced();
    fill(1);
    mesh.cities[0].cli(&["backup", "create", "--to", &backup]).unwrap();
    for (collection, key) in [("visitors", "door"), ("orders", "17")] {
        run(BINARIES.edge, &shop.url(), &["delete", collection, key]).unwrap();
    }
    fill(10);
    until_filled(&urls[1], 10);
    mesh.cut_off(&[0]);
    lose_and_restore(&mut mesh.cities[0], &backup, &["--at", "end", "--edges", "strand"]);
    mesh.cities[0].cli(&["replica", "pause", "munich"]).unwrap();
    until_filled(&shop.url(), 1);

    mesh.heal();
    mesh.cities[0].cli(&["replica", "resume", "munich"]).unwrap();
    until_filled(&shop.url(), 10);
    assert_eq!(sync_status(&shop, "stranded"), 4);
    run(BINARIES.edge, &shop.url(), &["stranded", "retry", "--all"]).unwrap();
    shop.synced();
    until_filled(&urls[0], 10);
    check_nothing_is_stranded(&mesh);
}

/// Each epoch has its own Automerge URL. Munich's list would show a late write that is lost or rebased twice.
#[test]
fn a_shared_document_passes_through_epochs_while_both_cities_write() {
    const ROUNDS_MAX: u64 = 300;
    let (mesh, urls) = mesh_with::<2>(&[("reports", "json")]);
    put(&urls[0], "reports/latest", &json!({ "lines": [] }));
    until_read(&urls[1], "reports/latest", &json!({ "lines": [] }));
    let (mut epochs, mut lines, mut expected) = (BTreeSet::new(), Vec::new(), Value::Null);
    for round in 0..ROUNDS_MAX {
        lines.push(round);
        expected = large(100_000, round);
        assert_eq!(write(&urls[0], "PATCH", "reports", "latest", &expected), 200);
        assert_eq!(write(&urls[1], "PATCH", "reports", "latest", &json!({ "lines": lines })), 200);
        epochs.insert(automerge_url(&urls[0], "reports/latest"));
        if epochs.len() == 4 {
            break;
        }
    }
    assert_eq!(epochs.len(), 4);
    expected["lines"] = json!(lines);
    urls.iter().for_each(|url| until_read(url, "reports/latest", &expected));
    check_nothing_is_stranded(&mesh);
}

#[test]
fn a_write_of_an_absent_city_is_rebased_onto_the_new_epoch() {
    let (mesh, urls) = mesh_with::<2>(&[("reports", "json")]);
    put(&urls[0], "reports/latest", &json!({ "lines": ["early"] }));
    until_read(&urls[1], "reports/latest", &json!({ "lines": ["early"] }));
    mesh.cut_off(&[1]);
    let expected = json!({ "lines": ["early", "late"] });
    put(&urls[1], "reports/latest", &expected);
    let first = automerge_url(&urls[0], "reports/latest");
    let has_new_epoch = (0..200).any(|round| {
        assert_eq!(write(&urls[0], "PATCH", "reports", "latest", &large(100_000, round)), 200);
        automerge_url(&urls[0], "reports/latest") != first
    });
    assert!(has_new_epoch);
    put(&urls[0], "reports/latest", &json!({ "lines": ["early"], "done": true }));
    mesh.heal();
    let expected = json!({ "lines": expected["lines"], "done": true });
    urls.iter().for_each(|url| until_read(url, "reports/latest", &expected));
    check_nothing_is_stranded(&mesh);
}

#[test]
fn a_link_outlives_the_node_whose_url_it_was_given() {
    let (mut berlin, munich) = (city(BINARIES, "berlin", 3, 1), city(BINARIES, "munich", 1, 1));
    create(&berlin.url(0), "items", "lww");
    link(&munich, &berlin.url(0));
    until_collection(&munich, "items");
    assert!(berlin.node(0).stop());
    let new = berlin.add_node();
    replaced(&berlin, 1, "1", new).unwrap();
    until("munich to know the new node", || {
        munich.cli(&["replica", "show", "berlin"]).ok().filter(|shown| shown.contains(&berlin.url(new)))
    });
    put(&berlin.url(1), "items/berlin", &json!({}));
    put(&munich.url(0), "items/munich", &json!({}));
    until_read(&munich.url(0), "items/berlin", &json!({}));
    until_read(&berlin.url(new), "items/munich", &json!({}));
    until_listed(&munich.url(0), "berlin", "current");
}

#[test]
fn the_losing_write_of_two_homes_is_listed_until_a_person_discards_it() {
    let (mesh, urls) = mesh_with::<2>(&[]);
    create(&urls[1], "accounts", "strict");
    put(&urls[1], "accounts/ann", &json!({}));
    until_read(&urls[0], "accounts/ann", &json!({}));
    mesh.cut_off(&[1]);
    let versions = [json!({ "by": "berlin" }), json!({ "by": "munich" })];
    put(&urls[1], "accounts/ann", &versions[1]);
    mesh.cities[0].cli(&["replica", "remove", "munich", "--home", "berlin"]).unwrap();
    until("the new home", || (write(&urls[0], "PUT", "accounts", "ann", &versions[0]) == 200).then_some(()));
    mesh.heal();
    mesh.cities[1].cli(&["replica", "link", &mesh.lines[&(0, 1)].url(), "--again"]).unwrap();

    let (loser, entry) = until_stranded(&mesh);
    let lost = versions.iter().position(|version| *version == entry["value"]).unwrap();
    urls.iter().for_each(|url| until_read(url, "accounts/ann", &versions[1 - lost]));
    let id = entry["id"].as_str().unwrap();
    let check_says = |command: &[&str], words: &[&str]| {
        let said = loser.cli(command).unwrap();
        assert!(words.iter().all(|word| said.contains(word)), "{said}");
    };
    check_says(&["stranded", "list"], &[id, "accounts/ann", "overwritten"]);
    check_says(&["stranded", "show", id], &[&versions[lost].to_string()]);
    check_says(&["replica", "show", versions[1 - lost]["by"].as_str().unwrap()], &["skerry stranded list"]);
    assert_eq!(metric(&loser.url(0), "skerry_link_stranded_documents"), 1.0);

    check_says(&["stranded", "discard", id], &["discarded"]);
    check_says(&["audit"], &[&format!("DELETE /v1/stranded-documents/{id}")]);
    for command in ["show", "discard"] {
        assert!(loser.cli(&["stranded", command, id]).unwrap_err().contains("no stranded document"));
        assert!(loser.cli(&["stranded", command, "0.17"]).unwrap_err().contains("32 hexadecimal digits"));
    }
    assert_eq!(metric(&loser.url(0), "skerry_link_stranded_documents"), 0.0);
    check_nothing_is_stranded(&mesh);
}

#[test]
fn writes_to_a_collection_that_its_home_has_deleted_are_listed_page_by_page() {
    let (mesh, urls) = mesh_with::<2>(&[("orders", "lww")]);
    put(&urls[1], "orders/seen", &json!({}));
    until_read(&urls[0], "orders/seen", &json!({}));
    mesh.until_current();
    mesh.cut_off(&[1]);
    mesh.cities[0].cli(&["collection", "delete", "orders", "--yes"]).unwrap();
    (0..4).for_each(|number| put(&urls[1], &format!("orders/{number}"), &json!({ "number": number })));
    mesh.heal();
    until("the collection to be deleted", || mesh.cities[1].cli(&["collection", "show", "orders"]).err());
    let mut all = until("four entries", || Some(stranded(&mesh.cities[1])).filter(|all| all.len() >= 4));

    // The list does not depend on the link.
    mesh.cities[1].cli(&["replica", "remove", "berlin"]).unwrap();
    let page = |query: &str| http(&format!("{}/v1/stranded-documents?{query}", urls[1]), "GET", None).unwrap();
    let after = all[1]["id"].as_str().unwrap();
    assert_eq!(page("limit=2").1, json!({ "stranded": all[..2], "after": after }));
    assert_eq!(page(&format!("limit=2&after={after}")).1, json!({ "stranded": all[2..] }));
    assert_eq!(["limit=0", "limit=1001", "after=x", "cursor=1"].map(|query| page(query).0), [400; 4]);
    all.sort_by_key(|entry| entry["key"].to_string());
    for (number, entry) in all.iter().enumerate() {
        assert_eq!(entry["kind"], "collection-deleted");
        assert_eq!(entry["value"], json!({ "number": number }));
    }
}

/// The bytes in all rows of a running node's state, read from a copy of its folder.
fn row_bytes(cluster: &mut Cluster) -> usize {
    let folder = tempfile::tempdir().unwrap();
    cluster.node(0).signal("STOP");
    copy(&cluster.data(0).join("state"), folder.path());
    cluster.node(0).signal("CONT");
    let state = FjallState::open(&folder.path().join("state")).unwrap();
    let rows = state.keyspaces().into_iter().flat_map(|name| {
        state.keyspace(&name).unwrap().scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).unwrap()
    });
    rows.map(|(_, value)| value.len()).sum()
}

/// Histories are compressed, so the test weighs the rows instead of searching them for the content.
#[test]
fn the_content_of_a_deleted_document_leaves_the_rows_of_both_cities() {
    const BYTES: usize = 400_000;
    let options = ["--history", "1", "--rejoin-window", "1", "--read-grace", "1"];
    let mut cities = [1, 2].map(|shards| Cluster::start_with(BINARIES, 1, shards, &options));
    let urls = cities.each_ref().map(|city| city.url(0));
    create(&urls[0], "files", "lww");
    create(&urls[0], "albums", "set");
    link(&cities[1], &urls[0]);
    let album = |url| format!("{url}/v1/collections/albums/documents/holiday/operations");
    ask("POST", &album(&urls[0]), &[], &json!({ "add": large(BYTES / 2, 2) }));
    until_read(&urls[1], "albums/holiday", &json!({ "items": [large(BYTES / 2, 2)] }));
    put(&urls[0], "files/passport", &large(BYTES, 1));
    until_read(&urls[1], "files/passport", &large(BYTES, 1));
    for city in &mut cities {
        until("the content in the rows", || (row_bytes(city) > BYTES).then_some(()));
    }
    cities[1].cli(&["delete", "files", "passport"]).unwrap();
    cities[1].cli(&["delete", "albums", "holiday"]).unwrap();
    until_periodic(DELETED_COLLECTIONS_EVERY, "the content to leave the rows", || {
        cities.iter_mut().all(|city| row_bytes(city) < BYTES / 4).then_some(())
    });
    urls.iter().for_each(|url| assert_eq!(read(url, "files", "passport"), None));
    put(&urls[1], "files/passport", &json!({ "is_new": true }));
    until_read(&urls[0], "files/passport", &json!({ "is_new": true }));
    ask("POST", &album(&urls[1]), &[], &json!({ "add": "new" }));
    until_read(&urls[0], "albums/holiday", &json!({ "items": ["new"] }));
    // This test lasts long enough for a background comparison, which must not take the purge for a difference.
    for url in &urls {
        until("a comparison", || (metric(url, "skerry_link_verified_documents_total") > 0.0).then_some(()));
        assert_eq!(metric(url, "skerry_link_differences_total"), 0.0);
    }
}
