//! Nodes of this release in one cluster, or linked, with nodes of the previous one, whose `skerry` SKERRY_PREVIOUS names.

use serde_json::json;
use skerry_host::shard::format::Format;
use skerry_tests::ASKING_RESOLVER;
use skerry_tests::cities::{Mesh, city};
use skerry_tests::processes::{Binaries, Cluster, Edge, http, metric, until};

use super::divergence::check_writes_are_saved;
use super::link_promises::{
    check_transfers_arrive_whole, link_munich_again, mesh_with, move_from_removed_munich, pay, stranded, until_stranded,
};
use super::links::{increment, link, put, until_collection, until_count, until_read};
use super::questions::{answer_twice, check_undo_continues_documents};
use super::requests::{BINARIES, Load, create, read, write};
use super::resolvers;

fn previous() -> Binaries {
    Binaries::named_by("SKERRY_PREVIOUS")
}

fn of_shard(cluster: &Cluster, node: usize, name: &str) -> f64 {
    metric(&cluster.url(node), &format!("skerry_{name}{{shard=\"0\"}}"))
}

fn restart(cluster: &mut Cluster, node: usize, binaries: Binaries) {
    assert!(cluster.node(node).stop(), "{}", cluster.node(node).said());
    cluster.set_binaries(binaries);
    cluster.start_node(node);
    cluster.ready();
}

fn hand_over(cluster: &Cluster, to: usize) {
    cluster.cli_at(to, &["cluster", "transfer-leader", "--to", &(to + 1).to_string()]).unwrap();
    until("the new leader", || (cluster.leader() == to).then_some(()));
}

fn until_newest_format(cluster: &Cluster) {
    until("the new format", || {
        let (_, status) = http(&format!("{}/v1/cluster", cluster.url(0)), "GET", None).ok()?;
        (status["format"].as_str()? == Format::newest().to_string()).then_some(())
    });
}

#[test]
#[ignore = "needs the previous release as SKERRY_PREVIOUS"]
fn nodes_hand_over_and_copy_each_other_during_an_upgrade_under_writes() {
    let mut cluster = Cluster::start(previous(), 3, 1);
    create(&cluster.url(0), "items", "lww");
    let load = Load::default();
    let more_writes = || {
        let before = load.count();
        until("more writes", || (load.count() >= before + 10).then_some(()));
    };
    load.during(1, &cluster.urls(), || {
        restart(&mut cluster, 0, BINARIES);
        more_writes();
        restart(&mut cluster, 0, previous());
        for upgraded in 0..2 {
            restart(&mut cluster, upgraded, BINARIES);
            hand_over(&cluster, 0);
            for (leader, follower) in [(2, 0), (0, 2)] {
                more_writes();
                let term = of_shard(&cluster, leader, "raft_term");
                hand_over(&cluster, leader);
                // Voters that take the request for an ordinary one refuse it, so the election needs another term.
                assert_eq!(of_shard(&cluster, leader, "raft_term"), term + 1.0);
                let generation = of_shard(&cluster, follower, "state_generation");
                let name = format!("node-{}", follower + 1);
                until("the command to be taken", || cluster.cli(&["replica", "recopy", &name]).ok());
                until("a snapshot", || (of_shard(&cluster, follower, "state_generation") > generation).then_some(()));
            }
        }
        restart(&mut cluster, 2, BINARIES);
        until_newest_format(&cluster);
        // Now the nodes compare landmarks when they connect.
        hand_over(&cluster, 1);
        restart(&mut cluster, 1, BINARIES);
        more_writes();
    });
    load.check(&cluster, 0..3);
    (0..3).for_each(|node| assert_eq!(of_shard(&cluster, node, "differing_nodes"), 0.0));
}

#[test]
#[ignore = "needs the previous release as SKERRY_PREVIOUS"]
fn a_leader_sends_its_snapshot_to_a_node_of_the_other_release() {
    for (leading, joining) in [(previous(), BINARIES), (BINARIES, previous())] {
        let mut cluster = Cluster::start(previous(), 3, 1);
        create(&cluster.url(0), "items", "lww");
        assert_eq!(write(&cluster.url(0), "PUT", "items", "early", &json!({})), 201);
        restart(&mut cluster, 0, leading);
        // A node that has copied a shard has no log up to there.
        until("the command to be taken", || cluster.cli(&["replica", "recopy", "node-1"]).ok());
        until("a purged log", || (of_shard(&cluster, 0, "raft_purged_index") > 0.0).then_some(()));
        hand_over(&cluster, 0);
        cluster.set_binaries(joining);
        let new = cluster.add_node();
        let address = cluster.address(new);
        let add: Vec<_> = ["cluster", "add", "4"].into_iter().chain(address.iter().map(String::as_str)).collect();
        cluster.cli(&add).unwrap();
        assert_eq!(read(&cluster.url(new), "items", "early"), Some(json!({})));
        assert!(of_shard(&cluster, new, "state_generation") >= 1.0);
    }
}

#[test]
#[ignore = "needs the previous release as SKERRY_PREVIOUS"]
fn a_node_stops_if_a_leader_of_the_previous_release_lacks_its_writes() {
    check_writes_are_saved(previous());
}

#[test]
#[ignore = "needs the previous release as SKERRY_PREVIOUS"]
fn a_link_works_before_during_and_after_the_upgrade_of_its_clusters() {
    // Berlin is the home, and Munich opens the connections. Either may be upgraded first.
    for order in [[0, 1], [1, 0]] {
        let mut mesh = Mesh::start(previous(), 2, 2);
        let urls = [mesh.url(0), mesh.url(1)];
        for (name, policy) in [("visitors", "counter"), ("items", "json"), ("accounts", "strict")] {
            create(&urls[0], name, policy);
            until_collection(&mesh.cities[1], name);
        }
        let work = |round: i64| {
            for (url, name) in urls.iter().zip(["berlin", "munich"]) {
                increment(url, 1);
                assert_eq!(write(url, "PATCH", "items", "both", &json!({ name: round })), 200);
            }
            let puts = ["ann", "bob", "eve"]
                .map(|key| json!({ "put": format!("accounts/{key}"), "value": { "round": round } }));
            assert_eq!(
                http(&format!("{}/v1/transactions", urls[0]), "POST", Some(&json!({ "write": puts }))).unwrap().0,
                200
            );
        };
        let until_arrived = |round: i64| {
            for url in &urls {
                until_count(url, 2 * round);
                until_read(url, "items/both", &json!({ "berlin": round, "munich": round }));
                for key in ["ann", "bob", "eve"] {
                    until_read(url, &format!("accounts/{key}"), &json!({ "round": round }));
                }
            }
        };
        put(&urls[0], "items/both", &json!({}));
        until_read(&urls[1], "items/both", &json!({}));
        work(1);
        until_arrived(1);
        for (upgraded, round) in order.into_iter().zip([2, 4]) {
            // This backlog is written before the upgrade, and sent after it.
            mesh.cut_off(&[0]);
            work(round);
            restart(&mut mesh.cities[upgraded], 0, BINARIES);
            until_newest_format(&mesh.cities[upgraded]);
            mesh.heal();
            until_arrived(round);
            work(round + 1);
            until_arrived(round + 1);
            mesh.until_current();
            for city in &mesh.cities {
                city.cli(&["put", "items", "safe", &json!({ "round": round }).to_string(), "--wait", "clusters"])
                    .unwrap();
            }
        }
        check_transfers_arrive_whole(&urls[0], &urls[1..]);
        let first = pay(&urls[0], &[]);
        until_count(&urls[1], 40);
        assert_eq!(pay(&urls[1], &[]).etag, first.etag);
        for city in &mesh.cities {
            assert_eq!(json!(stranded(city)), json!([]));
            assert_eq!(metric(&city.url(0), "skerry_link_reverts_total"), 0.0);
        }
    }
}

#[test]
#[ignore = "needs release 0.2.0 as SKERRY_RELEASE_0_2"]
fn a_sale_that_an_older_edge_has_repeated_is_listed() {
    let (mut mesh, _) = mesh_with::<2>(&[("visitors", "counter")]);
    mesh.cities[1].set_binaries(Binaries { edge: Binaries::named_by("SKERRY_RELEASE_0_2").edge, ..BINARIES });
    let _shop = move_from_removed_munich(&mesh);
    link_munich_again(&mesh);
    assert_eq!(until_stranded(&mesh).1["kind"], "repeated");
}

#[test]
#[ignore = "needs the previous release as SKERRY_PREVIOUS"]
fn an_edge_of_the_previous_release_agrees_about_undeletes_and_answers() {
    let (mut cluster, url) = resolvers::start(1, ASKING_RESOLVER);
    cluster.set_binaries(previous());
    check_undo_continues_documents(&cluster, &url);
    answer_twice(&cluster, &url);
}

#[test]
#[ignore = "needs release 0.3.0 as SKERRY_RELEASE_0_3"]
fn an_older_edge_answers_no_question() {
    let (mut cluster, url) = resolvers::start(1, ASKING_RESOLVER);
    cluster.set_binaries(Binaries::named_by("SKERRY_RELEASE_0_3"));
    let edge = Edge::start(&cluster, "van");
    edge.synced();
    let left = |remaining: u8| json!({ "remaining": remaining });
    resolvers::concurrently(&url, &edge, "rope", &left(10), [left(9), left(7)]);
    assert_eq!(read(&edge.url(), "items", "rope").unwrap()["remaining"], 6);
    assert_eq!(write(&edge.url(), "PUT", "items", "rope", &left(5)), 200);
    until("the sale", || read(&url, "items", "rope").filter(|rope| *rope == left(5)));
    assert_eq!(resolvers::about(&url, "rope", "conflicts")["conflicts"][0]["question"], "Two tills have sold at once.");
}

/// Release 0.3.0 takes a retired cluster for a removed one, and would link it again.
#[test]
#[ignore = "needs release 0.3.0 as SKERRY_RELEASE_0_3"]
fn no_older_cluster_is_linked_beside_a_retired_one() {
    let older = Binaries::named_by("SKERRY_RELEASE_0_3");
    let berlin = city(BINARIES, "berlin", 1, 1);
    let munich = city(BINARIES, "munich", 1, 1);
    let mut hamburg = city(older, "hamburg", 1, 1);
    link(&munich, &berlin.url(0));
    link(&hamburg, &berlin.url(0));
    berlin.cli(&["replica", "remove", "munich"]).unwrap();
    let retire = || berlin.cli(&["replica", "retire", "munich"]);
    let refused = retire().unwrap_err();
    assert!(refused.contains("cluster hamburg could link munich again"), "{refused}");
    restart(&mut hamburg, 0, BINARIES);
    until("the upgrade to be known", || retire().ok());

    let bremen = city(older, "bremen", 1, 1);
    for (asking, asked) in [(&berlin, &bremen), (&bremen, &berlin)] {
        let refused = asking.cli(&["replica", "link", &asked.url(0)]).unwrap_err();
        assert!(refused.contains("cluster bremen could link munich again"), "{refused}");
    }
}

/// Both releases must store the same entries while they share a log, or their rows would diverge.
#[test]
#[ignore = "needs the previous release as SKERRY_PREVIOUS"]
fn a_search_is_right_while_its_index_waits_for_the_upgrade_and_afterwards() {
    let mut cluster = Cluster::start(previous(), 3, 1);
    create(&cluster.url(0), "parts", "lww");
    until("the index", || cluster.cli(&["index", "create", "parts", "words", "--words", "name"]).ok());
    let put = |cluster: &Cluster, key: &str, name: &str| {
        cluster.cli_at(0, &["put", "parts", key, &json!({ "name": name }).to_string()]).unwrap();
    };
    let find = |cluster: &Cluster, node: usize, text: &str, mode: &str| {
        cluster.cli_at(node, &["find", "parts", "--search", text, "--in", "name", mode]).unwrap().trim().to_owned()
    };
    put(&cluster, "before", "AB-1234 5.3");
    restart(&mut cluster, 0, BINARIES);
    hand_over(&cluster, 0);
    put(&cluster, "during", "AB-1234 3.5");
    assert_eq!([find(&cluster, 0, "ab1234", "--count"), find(&cluster, 0, "3.5", "--count")], ["2", "1"]);
    assert_eq!(find(&cluster, 1, "ab 1234", "--count"), "2");
    let typed = ["token", "create", "till", "--may", "read:parts:$number(shop)=7"];
    let refused = cluster.cli_at(0, &typed).unwrap_err();
    assert!(refused.contains("selectors for numbers and booleans work once all nodes"), "{refused}");
    for node in 1..3 {
        restart(&mut cluster, node, BINARIES);
    }
    until_newest_format(&cluster);
    for node in 0..3 {
        until("the new index", || {
            find(&cluster, node, "3", "--explain").lines().next()?.ends_with("words").then_some(())
        });
        assert_eq!([find(&cluster, node, "ab1234", "--count"), find(&cluster, node, "3.5", "--count")], ["2", "1"]);
    }
    cluster.cli_at(0, &typed).unwrap();
}
