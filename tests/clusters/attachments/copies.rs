//! A writer who may read a file can copy its name to another document. Knowing the name grants nothing.

use super::*;

/// One node, whose orders belong to the teams north and south.
struct Teams {
    cluster: Cluster,
    core: String,
    socket: String,
    north: String,
    south: String,
}

impl Teams {
    fn start(policy: &str, options: &[&str]) -> Self {
        let cluster = Cluster::start_with(BINARIES, 1, 3, &[&["--http-plain"], options].concat());
        let socket = format!("unix:{}", cluster.data(0).join("admin.sock").display());
        let operator = |arguments: &[&str]| cluster.cli_through(&socket, arguments).unwrap().trim_end().to_owned();
        operator(&["collection", "create", "orders", "--policy", policy]);
        let [north, south] = ["north", "south"]
            .map(|team| operator(&["token", "create", team, "--may", &format!("write:orders:team={team}")]));
        Self { core: cluster.url(0), cluster, socket, north, south }
    }

    fn linked_to(berlin: &Self) -> Self {
        let munich = Self::start("lww", &[]);
        berlin.operator(&["cluster", "name", "berlin"]);
        let file = munich.cluster.folder().join("peer");
        std::fs::write(&file, berlin.operator(&["token", "create", "munich", "--may", "peer"])).unwrap();
        munich.operator(&["replica", "link", &berlin.core, "--peer-token", &format!("@{}", file.display())]);
        munich
    }

    fn operator(&self, arguments: &[&str]) -> String {
        self.cluster.cli_through(&self.socket, arguments).unwrap()
    }

    fn patch(&self, key: &str, patch: &Value) {
        self.operator(&["put", "orders", key, "--patch", &patch.to_string()]);
    }

    /// Creates an order with a photo.
    fn order(&self, key: &str, team: &str, size: usize) -> Sample {
        let sample = Sample::new(self.cluster.folder(), size);
        self.patch(key, &json!({ "team": team }));
        sample.attach(&self.socket, key);
        sample
    }

    fn send(&self, token: &str, method: &str, path: &str, body: impl Into<reqwest::Body>) -> u16 {
        let url = format!("{}/v1/{path}", self.core);
        send(|client| {
            client
                .request(method.parse().unwrap(), url)
                .bearer_auth(token)
                .header("content-type", "application/json")
                .body(body)
        })
        .0
    }

    fn put(&self, token: &str, key: &str, document: &Value) -> u16 {
        self.send(token, "PUT", &format!("collections/orders/documents/{key}"), document.to_string())
    }

    fn attach_as(&self, token: &str, key: &str, sample: &Sample) {
        let file = self.cluster.folder().join("token");
        std::fs::write(&file, token).unwrap();
        let arguments = ["attach", "orders", key, "/photo", &sample.path, "--token", &format!("@{}", file.display())];
        run(BINARIES.skerry, &self.core, &arguments).unwrap();
    }

    fn edge(&self, token: &str) -> Edge {
        let edge = Edge::start_guarded(&self.cluster, "tablet", &[], Some(token));
        edge.synced();
        edge
    }
}

#[test]
fn each_route_of_the_core_copies_a_readable_file() {
    let teams = Teams::start("lww", &[]);
    let photo = teams.order("1", "north", 2 * MIB + 1);
    let order = json!({ "team": "north", "notes": [{ "text": format!("see ![]({})", photo.name) }] });
    assert_eq!(teams.put(&teams.north, "put", &order), 201);
    let bulk = json!({ "write": [{ "put": "bulk", "value": order }] });
    assert_eq!(teams.send(&teams.north, "POST", "collections/orders/documents", bulk.to_string()), 200);
    let moved = json!({ "write": [{ "put": "orders/moved", "value": order }, { "delete": "orders/1" }] });
    assert_eq!(teams.send(&teams.north, "POST", "transactions", moved.to_string()), 200);
    teams.operator(&["erase", "orders", "1", "--yes"]);
    for document in ["orders/put", "orders/bulk", "orders/moved"] {
        assert_eq!(photo.status_for(&teams.north, &teams.core, document), 200, "{document}");
    }
}

#[test]
fn a_name_from_another_team_stays_pending_when_an_administrator_saves_the_form() {
    let teams = Teams::start("lww", &[]);
    let secret = teams.order("1", "north", 100);
    assert_eq!(teams.put(&teams.south, "2", &json!({ "team": "south", "photo": secret.name })), 201);
    teams.operator(&[
        "put",
        "orders",
        "2",
        &json!({ "team": "south", "photo": secret.name, "paid": true }).to_string(),
    ]);

    // A later request shows that the job has passed the first one.
    let late = Sample::new(teams.cluster.folder(), 200);
    for key in ["3", "4"] {
        assert_eq!(teams.put(&teams.south, key, &json!({ "team": "south", "photo": late.name })), 201);
    }
    assert_eq!(teams.send(&teams.south, "POST", "collections/orders/documents/3/attachments", late.bytes.clone()), 201);
    until("the copy", || (late.status_for(&teams.south, &teams.core, "orders/4") == 200).then_some(()));
    assert_eq!(secret.status_for(&teams.south, &teams.core, "orders/2"), 409);
}

#[test]
fn an_offline_edge_moves_files_that_it_has_and_files_that_it_has_never_read() {
    let teams = Teams::start("lww", &[]);
    let unread = teams.order("draft", "north", 100);
    let own = Sample::new(teams.cluster.folder(), 200);
    let mut edge = teams.edge(&teams.north);
    at_edge(&edge, &["offline"]);
    own.attach(&edge.url(), "draft");
    let order = json!({ "team": "north", "photos": [unread.name, own.name] });
    let moved = json!({ "write": [{ "put": "orders/1", "value": order }, { "delete": "orders/draft" }] });
    assert_eq!(http(&format!("{}/v1/transactions", edge.url()), "POST", Some(&moved)).unwrap().0, 200);
    assert_eq!(own.status(&edge.url(), "orders/1"), 200);
    until("the count of two uploads and one requested copy", || (progress(&edge)["unsent"] == 3).then_some(()));

    edge.restart();
    at_edge(&edge, &["sync"]);
    assert_eq!([&unread, &own].map(|sample| sample.status_for(&teams.north, &teams.core, "orders/1")), [200, 200]);
    assert_eq!(progress(&edge)["unsent"], 0);
}

#[test]
fn a_removed_file_opens_only_for_a_writer_who_has_its_bytes() {
    for policy in ["lww", "strict"] {
        let teams = Teams::start(policy, &SHORT[..4]);
        let costing = teams.order("1", "office", 100);
        teams.patch("1", &json!({ "photo": null }));
        teams.patch("1", &json!({ "team": "north" }));
        let named = json!({ "team": "north", "notes": costing.name });
        assert_eq!(teams.put(&teams.north, "1", &named), 403);
        until("the history to be deleted", || {
            teams.patch("1", &json!({ "team": "north" }));
            (!teams.operator(&["history", "orders", "1", "--values"]).contains(&costing.name)).then_some(())
        });
        assert_eq!(teams.put(&teams.north, "1", &named), 403);

        teams.attach_as(&teams.north, "1", &costing);
        assert_eq!(costing.status_for(&teams.north, &teams.core, "orders/1"), 200);
    }
}

#[test]
fn refused_work_opens_no_removed_file() {
    let teams = Teams::start("lww", &[]);
    let costing = teams.order("1", "office", 100);
    teams.patch("1", &json!({ "photo": null }));
    teams.patch("1", &json!({ "team": "north" }));
    let edge = teams.edge(&teams.north);
    assert_eq!(write(&edge.url(), "PATCH", "orders", "1", &json!({ "notes": costing.name })), 200);
    until("the listed work", || teams.operator(&["stranded", "list"]).contains("orders/1").then_some(()));
    let listed = teams.operator(&["stranded", "list"]);
    let is_id = |word: &&str| word.len() == 32 && word.bytes().all(|digit| digit.is_ascii_hexdigit());
    let apply = ["stranded", "apply", listed.split_whitespace().find(is_id).unwrap()];
    let refusal = teams.cluster.cli_through(&teams.socket, &apply).unwrap_err();
    assert!(refusal.contains("a removed file"), "{refusal}");
    assert_eq!(costing.status_for(&teams.north, &teams.core, "orders/1"), 404);
}

#[test]
fn an_edit_that_is_older_than_the_history_may_keep_a_name_that_its_writer_saw() {
    let teams = Teams::start("lww", &["--history", "3", "--read-grace", "1"]);
    let photo = teams.order("1", "north", 100);
    let edge = teams.edge(&teams.north);
    at_edge(&edge, &["offline"]);
    assert_eq!(write(&edge.url(), "PATCH", "orders", "1", &json!({ "cover": photo.name })), 200);
    teams.patch("1", &json!({ "photo": null }));
    until("the history to be deleted", || {
        teams.patch("1", &json!({ "team": "north" }));
        (!teams.operator(&["history", "orders", "1", "--values"]).contains(&photo.name)).then_some(())
    });
    at_edge(&edge, &["online"]);
    at_edge(&edge, &["sync"]);
    assert_eq!(photo.status_for(&teams.north, &teams.core, "orders/1"), 200);
}

#[test]
fn an_edge_copies_a_file_that_it_has_read_or_that_it_hands_over() {
    let teams = Teams::start("lww", &[]);
    let token = teams.operator(&[
        "token",
        "create",
        "lorry",
        "--may",
        "write:orders:team=north",
        "--may",
        "assign:orders:team=south",
    ]);
    let read = teams.order("1", "north", MIB + 1);
    let unread = teams.order("2", "north", 100);
    let edge = teams.edge(token.trim_end());
    read.arrives(&edge.url(), "orders/1");
    at_edge(&edge, &["offline"]);
    assert_eq!(
        write(&edge.url(), "PUT", "orders", "3", &json!({ "team": "north", "photos": [read.name, unread.name] })),
        201
    );
    assert_eq!(write(&edge.url(), "PATCH", "orders", "2", &json!({ "team": "south" })), 200);
    assert_eq!(read.status(&edge.url(), "orders/3"), 200);
    teams.operator(&["erase", "orders", "1", "--yes"]);
    at_edge(&edge, &["online"]);
    at_edge(&edge, &["sync"]);
    assert_eq!([&read, &unread].map(|sample| sample.status_for(&teams.north, &teams.core, "orders/3")), [200, 200]);
}

#[test]
fn a_writer_may_undo_a_removal_after_many_versions() {
    let teams = Teams::start("lww", &[]);
    let photo = teams.order("1", "north", 100);
    for version in 0..300 {
        assert_eq!(teams.put(&teams.north, "1", &json!({ "team": "north", "version": version })), 200);
    }
    assert_eq!(teams.put(&teams.north, "1", &json!({ "team": "north", "photo": photo.name })), 200);
}

#[test]
fn a_name_opens_no_file_of_which_a_linked_cluster_has_not_heard() {
    let berlin = Teams::start("lww", &[]);
    let munich = Teams::linked_to(&berlin);
    berlin.patch("1", &json!({ "team": "north" }));
    until("the order", || munich.cluster.cli_through(&munich.socket, &["get", "orders", "1"]).ok());
    munich.operator(&["replica", "pause", "berlin"]);
    let costing = berlin.order("1", "office", 100);
    let patch = json!({ "notes": costing.name }).to_string();
    assert_eq!(munich.send(&munich.north, "PATCH", "collections/orders/documents/1", patch), 200);
    berlin.patch("1", &json!({ "photo": null, "team": "north" }));
    munich.operator(&["replica", "resume", "berlin"]);

    for city in [&berlin, &munich] {
        let admin = city.operator(&["token", "create", "office", "--may", "read"]);
        until("the name and the file", || {
            let order = city.operator(&["get", "orders", "1"]);
            let is_merged = order.contains("notes") && order.contains("north") && !order.contains("photo");
            (is_merged && costing.status_for(admin.trim(), &city.core, "orders/1") == 200).then_some(())
        });
        assert_eq!(costing.status_for(&city.north, &city.core, "orders/1"), 409);
    }
    munich.attach_as(&munich.north, "1", &costing);
    for city in [&berlin, &munich] {
        until("the proof", || (costing.status_for(&city.north, &city.core, "orders/1") == 200).then_some(()));
    }
}

#[test]
fn a_photo_of_an_edge_reaches_its_team_in_a_linked_cluster() {
    let berlin = Teams::start("lww", &[]);
    let munich = Teams::linked_to(&berlin);
    berlin.patch("1", &json!({ "team": "north" }));
    let edge = berlin.edge(&berlin.north);
    let photo = Sample::new(berlin.cluster.folder(), 100);
    run(BINARIES.edge, &edge.url(), &["attach", "orders", "1", "/photo", &photo.path]).unwrap();
    for city in [&berlin, &munich] {
        until("the photo", || (photo.status_for(&city.north, &city.core, "orders/1") == 200).then_some(()));
    }
}
