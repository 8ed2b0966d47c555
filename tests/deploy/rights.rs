//! Who may do what on a guarded node or edge.

use serde_json::json;
use skerry_channel::change::ChainMark;
use skerry_channel::frame;
use skerry_channel::message::{Push, Request};
use skerry_channel::rights::{Right, Rights};
use skerry_model::{Incarnation, Nonce, ShardId, Timeline};
use skerry_tests::processes::{Edge, Process, free_port, http_client, run, until};

use super::guarded::{BINARIES, Guarded, GuardedEdge};

/// The routes of both core nodes and edges, each with the right that it needs. `-` needs no token, `any` a token with
/// any rights, `some` the right to read any document, and `writes` the right to write one.
const SHARED_ROUTES: &str = "
GET    /healthz                                         -
GET    /readyz                                          -
GET    /openapi.json                                    -
GET    /                                                -
GET    /console/assets/console.js                       -
GET    /console/page                                    any
POST   /console/action                                  any
GET    /console/events                                  any
GET    /metrics                                         monitor
GET    /v1/collections                                  some
GET    /v1/collections/items                            read:items
GET    /v1/collections/items/documents                  read:items
GET    /v1/collections/items/documents?prefix=a         read:items/a
GET    /v1/collections/items/documents/ab               read:items/ab
PUT    /v1/collections/items/documents/ab               write:items/ab
PATCH  /v1/collections/items/documents/ab               write:items/ab
DELETE /v1/collections/items/documents/none             write:items/none
POST   /v1/collections/items/documents/ab/operations    write:items/ab
GET    /v1/collections/items/documents/ab/conflicts     read:items/ab
POST   /v1/collections/items/documents/ab/conflicts     write:items/ab
GET    /v1/collections/items/documents/a%62             read:items/ab
POST   /v1/collections/items/documents                  write:items
GET    /v1/collections/items/query                      read:items
GET    /v1/collections/items/query?prefix=a             read:items/a
POST   /v1/collections/items/query                      read:items
POST   /v1/collections/items/query?prefix=a             read:items/a
GET    /v1/collections/items/indexes                    read:items
PUT    /v1/collections/items/indexes/none               admin
DELETE /v1/collections/items/indexes/none               admin
GET    /v1/changes                                      read
GET    /v1/changes?collection=items&prefix=a            read:items/a
GET    /v1/collections/items/schema                     read:items
POST   /v1/collections/items/documents/ab/attachments   write:items/ab
GET    /v1/collections/items/documents/ab/attachments/x read:items
POST   /v1/attachments/transfers                        any
POST   /v1/sync/ticket                                  some
POST   /v1/transactions                                 some
POST   /v1/transactions/begin                           some
POST   /v1/transactions/none/commit                     some
DELETE /v1/transactions/none                            some
GET    /v1/tokens                                       admin
POST   /v1/tokens                                       admin
DELETE /v1/tokens/none                                  admin
GET    /v1/nothing                                      admin
";
const CORE_ROUTES: &str = "
GET    /v1/cluster                                      monitor
POST   /v1/explain-token                                admin
GET    /v1/issuers                                      admin
GET    /v1/issuers/none                                 admin
PUT    /v1/issuers/none                                 admin
DELETE /v1/issuers/none                                 admin
GET    /v1/blocked-users                                admin
PUT    /v1/blocked-users/none:ann                       admin
DELETE /v1/blocked-users/none:ann                       admin
GET    /v1/cluster/hot                                  admin
GET    /v1/cluster/maintenance                          monitor
GET    /v1/cluster/clock                                monitor
POST   /v1/cluster/clock/confirmation                   admin
POST   /v1/cluster/members/9                            admin
DELETE /v1/cluster/members/9                            admin
POST   /v1/cluster/members/9/drain                      admin
POST   /v1/cluster/members/9/replace                    admin
POST   /v1/cluster/transfer-leader                      admin
PUT    /v1/collections/items                            admin
DELETE /v1/collections/none                             admin
PUT    /v1/collections/items/schema                     admin
DELETE /v1/collections/items/schema                     admin
POST   /v1/collections/items/schema/dry-run             admin
GET    /v1/collections/items/rule                       read:items
PUT    /v1/collections/items/rule                       admin
DELETE /v1/collections/items/rule                       admin
POST   /v1/collections/items/rule/dry-run               admin
GET    /v1/collections/items/expiry                     read:items
PUT    /v1/collections/items/expiry                     admin
DELETE /v1/collections/items/expiry                     admin
GET    /v1/collections/items/erased                     read:items
GET    /v1/collections/items/size                       monitor
POST   /v1/collections/items/erase                      admin
POST   /v1/collections/items/erase-history              admin
POST   /v1/collections/items/documents/gone/erase       admin
POST   /v1/collections/items/documents/x/erase-history  admin
PUT    /v1/attachments/transfers/frames/none            any
GET    /v1/attachments/store                            monitor
PUT    /v1/attachments/store                            admin
GET    /v1/attachments/verification                     admin
GET    /v1/erasures                                     admin
GET    /v1/restores                                     any
GET    /v1/collections/items/settings                   read:items
PUT    /v1/collections/items/settings                   admin
PUT    /v1/collections/items/reviewers                  admin
DELETE /v1/collections/items/reviewers                  admin
GET    /v1/collections/items/restore                    any
PUT    /v1/collections/items/restore                    write:items
DELETE /v1/collections/items/restore                    write:items
GET    /v1/collections/items/documents/ab/history       read:items/ab
POST   /v1/collections/items/documents/ab/undelete      write:items/ab
GET    /v1/collections/items/documents/ab/last-merge    admin
GET    /v1/plugins                                      read
GET    /v1/plugins/none                                 some
PUT    /v1/plugins/none                                 admin
GET    /v1/plugins/none/affected                        admin
POST   /v1/plugins/none/rollback                        admin
POST   /v1/plugins/none/try                             admin
GET    /v1/conflicts                                    read
GET    /v1/conflicts?collection=items&prefix=a          read:items/a
POST   /v1/console/ticket                               any
POST   /v1/console/session                              -
GET    /v1/backups                                      admin
POST   /v1/backups                                      admin
GET    /v1/backups/places                               admin
DELETE /v1/backups/places                               admin
POST   /v1/backups/roll-call                            admin
PUT    /v1/backups/archive                              admin
DELETE /v1/backups/archive                              admin
GET    /v1/restore-points                               admin
POST   /v1/restore-points                               admin
DELETE /v1/restore-points/none                          admin
GET    /v1/audit                                        admin
POST   /v1/enrol                                        -
GET    /v1/replicas                                     monitor
GET    /v1/replicas/none                                monitor
POST   /v1/replicas                                     admin
DELETE /v1/replicas/none                                admin
POST   /v1/replicas/none/pause                          admin
POST   /v1/replicas/none/resume                         admin
POST   /v1/replicas/none/recopy                         admin
POST   /v1/replicas/none/retire                         admin
GET    /v1/stranded-documents                           writes
GET    /v1/stranded-documents/none                      writes
DELETE /v1/stranded-documents/none                      writes
POST   /v1/stranded-documents/none/apply                writes
POST   /v1/stranded-documents/none/apply-fields         writes
GET    /v1/stranded-documents/none/preview              writes
GET    /v1/decided-work                                 admin
DELETE /v1/decided-work/none/content                    admin
POST   /v1/link                                         peer
GET    /v1/link/frames/none                             peer
PUT    /v1/link/frames/none                             peer
PUT    /v1/cluster/name                                 admin
PUT    /v1/collections/items/home                       admin
POST   /v1/replicas/none/block                          admin
POST   /v1/replicas/none/unblock                        admin
POST   /v1/sync                                         some
GET    /v1/sync/frames/none                             some
PUT    /v1/sync/frames/none                             some
GET    /v1/sync/events                                  read
GET    /v1/sync/automerge                               some
";
const EDGE_ROUTES: &str = "
POST   /v1/sync                                         admin
GET    /v1/sync/status                                  monitor
GET    /v1/sync/attachments                             monitor
POST   /v1/sync/offline                                 admin
POST   /v1/sync/online                                  admin
GET    /v1/sync/subscription                            monitor
PUT    /v1/sync/subscription                            admin
GET    /v1/stranded                                     admin
POST   /v1/stranded                                     admin
GET    /v1/stranded/none                                admin
";

const PRINCIPALS: [&str; 10] = [
    "read",
    "write",
    "read:items",
    "write:items",
    "read:items/a",
    "write:items/ab",
    "read:orders write:items/b",
    "monitor",
    "peer",
    "admin",
];

fn routes(own: &'static str) -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    SHARED_ROUTES.lines().chain(own.lines()).filter(|line| !line.is_empty()).map(|line| {
        let mut words = line.split_whitespace();
        (words.next().unwrap(), words.next().unwrap(), words.next().unwrap())
    })
}

fn may(rights: &str, needed: &str) -> bool {
    let writes = rights.contains("write") || rights == "admin";
    let rights: Vec<Right> = rights.split(' ').map(|right| right.parse().unwrap()).collect();
    let rights = Rights::try_from(rights).unwrap();
    match needed {
        "-" | "any" => true,
        "writes" => writes,
        "some" => rights.concern(None),
        // A collection can be read by whoever may read a part of it.
        needed => rights.include(&needed.parse().unwrap()),
    }
}

/// Asks every route of the server at `url` with a token that has these rights.
fn check_rights(guarded: &Guarded, (url, own): (&str, &'static str), rights: &str, token: &str) {
    for (method, path, needed) in routes(own) {
        let (status, kind) = guarded.ask(method, &format!("{url}{path}"), Some(token));
        let takes_parts = matches!(
            (method, path),
            (
                "GET",
                "/v1/collections/items"
                    | "/v1/collections/items/schema"
                    | "/v1/collections/items/rule"
                    | "/v1/collections/items/expiry"
                    | "/v1/collections/items/settings"
                    | "/v1/collections/items/documents/ab/attachments/x"
            ) | ("POST", "/v1/collections/items/documents")
        );
        let is_part = takes_parts && (rights.contains(needed) || rights.contains("write:items"));
        let expected = may(rights, needed) || is_part;
        assert_ne!(status, 401, "{method} {path} with {rights}");
        assert_eq!(kind != "not-allowed", expected, "{method} {path} with {rights}: {status} {kind}");
    }
}

/// Asks every route without a valid token.
fn check_refused(guarded: &Guarded, (url, own): (&str, &'static str), token: Option<&str>) {
    for (method, path, needed) in routes(own) {
        let (status, kind) = guarded.ask(method, &format!("{url}{path}"), token);
        assert_eq!(
            (status, &*kind) == (401, "unauthenticated"),
            needed != "-",
            "{method} {path} with {token:?}: {status}"
        );
    }
}

pub(crate) fn check_refused_by_core(guarded: &Guarded, token: &str) {
    check_refused(guarded, (&guarded.cluster.url(0), CORE_ROUTES), Some(token));
}

/// Fails if the tables lack an operation of the server's OpenAPI document. A route that the document lacks panics at its
/// first request.
fn check_complete(guarded: &Guarded, (url, own): (&str, &'static str)) {
    let document = guarded.send(guarded.request("GET", &format!("{url}/openapi.json"), None));
    for (described, operations) in document["paths"].as_object().unwrap() {
        let is_example = |path: &str| {
            let (listed, described) = (path.split('?').next().unwrap().split('/'), described.split('/'));
            listed.clone().count() == described.clone().count()
                && listed.zip(described).all(|(one, other)| one == other || other.starts_with('{'))
        };
        for name in operations.as_object().unwrap().keys() {
            let is_listed = routes(own).any(|(method, path, _)| method.eq_ignore_ascii_case(name) && is_example(path));
            assert!(is_listed, "{name} {described} is missing in the table");
        }
    }
}

#[test]
fn every_route_of_a_core_node_asks_for_the_right_it_needs() {
    let guarded = Guarded::start();
    let server = (&*guarded.cluster.url(0), CORE_ROUTES);
    check_complete(&guarded, server);
    check_refused(&guarded, server, None);
    for rights in PRINCIPALS {
        let token = guarded.token("tester", rights);
        check_rights(&guarded, server, rights, &token);
        let ticket = guarded.send(guarded.request("POST", "/v1/console/ticket", Some(&token)))["ticket"].take();
        assert_eq!(guarded.ask("GET", "/console/page", ticket.as_str()).0, 401);
        let session =
            guarded.send(guarded.request("POST", "/v1/console/session", None).json(&json!({ "ticket": ticket })));
        let session = session["token"].as_str();
        check_rights(&guarded, server, rights, session.unwrap());
        assert_eq!(guarded.ask("POST", "/v1/console/ticket", session).1, "refused");
        guarded.operator(&["token", "revoke", "tester"]).unwrap();
        check_refused(&guarded, server, session);
        check_refused(&guarded, server, Some(&token));
    }
    let jwt = guarded.enrol("shop", &guarded.enrolment_token("shop", "write:items")).unwrap();
    check_rights(&guarded, server, "write:items", &jwt);
    let signature = jwt.rsplit('.').next().unwrap();
    check_refused(&guarded, server, Some(&format!("{jwt}.{signature}")));
    // The same name with another key, and a token of another cluster.
    let other = Guarded::start();
    check_refused(&guarded, server, Some(&other.enrol("shop", &other.enrolment_token("shop", "write")).unwrap()));
    check_refused(&guarded, server, Some(&other.token("tester", "admin")));
    guarded.operator(&["replica", "block", "shop"]).unwrap();
    check_refused(&guarded, server, Some(&jwt));
}

#[test]
fn every_route_of_an_edge_asks_for_the_right_it_needs() {
    let guarded = Guarded::start();
    let edge = GuardedEdge::start(&guarded, &["--http-plain"]);
    let server = (&*format!("http://{}", edge.address), EDGE_ROUTES);
    check_complete(&guarded, server);
    check_refused(&guarded, server, None);
    check_refused(&guarded, server, Some(&guarded.token("of-the-core", "admin")));
    for rights in PRINCIPALS {
        let token = edge.token("tester", rights);
        check_rights(&guarded, server, rights, &token);
        edge.operator(&["token", "revoke", "tester"]).unwrap();
        check_refused(&guarded, server, Some(&token));
    }
}

#[test]
fn the_list_of_collections_has_only_those_that_the_rights_name() {
    let guarded = Guarded::start();
    guarded.operator(&["collection", "create", "hidden"]).unwrap();
    let token = guarded.token("ann", "write:orders:assignee=ann");
    let listed = guarded.send(guarded.request("GET", "/v1/collections", Some(&token)));
    let names = Vec::from_iter(listed["collections"].as_array().unwrap().iter().map(|collection| &collection["name"]));
    assert_eq!(names, ["orders"]);
}

/// Each push leaves a watermark for its name, even if all its changes are refused.
#[test]
fn a_token_that_may_only_read_cannot_claim_the_name_of_an_edge() {
    let guarded = Guarded::start();
    let (replica, shard) = ("shop".parse().unwrap(), ShardId::new(0));
    let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([7; 16]) };
    let before = ChainMark::start(&replica, &incarnation, shard).chain;
    let (timeline, changes) = (Timeline::from_bytes([1; 16]), vec![vec![0].into()]);
    let push = Push {
        replica,
        incarnation,
        timeline,
        shard,
        first: 1,
        before,
        after: None,
        secret: None,
        is_ahead: false,
        changes,
    };
    let request = guarded.request("POST", "/v1/sync", Some(&guarded.token("reader", "read")));
    let answer = guarded.send(request.body(frame::encode(&Request::Push(push)).unwrap()));
    assert_eq!(answer["type"], "urn:skerry:problem:not-allowed");
}

#[test]
fn damaged_and_revoked_tokens_are_refused() {
    let guarded = Guarded::start();
    let token = guarded.token("reader", "read");
    let ask = |token: &str| guarded.ask("GET", "/v1/collections", Some(token));
    assert_eq!(ask(&token).0, 200);
    let unauthenticated = (401, "unauthenticated".to_owned());
    for wrong in [&token[..token.len() - 1], &token.to_uppercase(), "", "skerry_", &format!("{token} {token}")] {
        assert_eq!(ask(wrong), unauthenticated, "{wrong}");
    }
    let again = guarded.operator(&["token", "create", "reader", "--may", "read"]).unwrap_err();
    assert!(again.contains("there is already a token reader"), "{again}");
    let listed = guarded.operator(&["token", "list"]).unwrap();
    assert!(listed.contains("reader") && !listed.contains(&token[10..30]), "{listed}");
    guarded.operator(&["token", "revoke", "reader"]).unwrap();
    assert_eq!(ask(&token), unauthenticated);
    let audit = guarded.operator(&["audit", "--limit", "1"]).unwrap();
    let newest = audit.lines().nth(1).unwrap();
    assert!(newest.ends_with("DELETE /v1/tokens/reader") && newest.contains("the local operator"), "{audit}");
}

/// An edge knows the rights of its token, and refuses writes beyond them.
#[test]
fn an_edge_syncs_within_the_rights_of_its_token() {
    let guarded = Guarded::start();
    let token = guarded.token("shop", "read:orders write:items");
    let nobody = Edge::start_guarded(&guarded.cluster, "nobody", &["items"], None);
    let shop = Edge::start_guarded(&guarded.cluster, "shop", &["items", "orders"], Some(&token));
    shop.synced();
    let write = |collection: &str| {
        let at = format!("{}/v1/collections/{collection}/documents/a", shop.url());
        skerry_tests::processes::http(&at, "PUT", Some(&json!({ "n": 1 }))).unwrap().0
    };
    assert_eq!((write("orders"), write("items")), (403, 201));
    let admin = guarded.token("admin", "admin");
    until("the allowed write", || {
        (guarded.ask("GET", "/v1/collections/items/documents/a", Some(&admin)).0 == 200).then_some(())
    });
    let refused = until("an error", || nobody.status()?["error"].as_str().map(str::to_owned));
    assert!(refused.contains("401") && refused.contains("token"), "{refused}");
}

/// An edge that other machines can reach has tokens of its own, which it knows without the core.
#[test]
fn an_edge_has_tokens_of_its_own() {
    let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
    let data = folder.path().display().to_string();
    let http = format!("127.0.0.1:{port}");
    let nowhere = format!("http://127.0.0.1:{}", free_port());
    let options = ["serve", "--replica", "shop", "--core", &nowhere, "--data", &data, "--http", &http, "--http-plain"];
    let start = || Process::start(BINARIES.edge, &options.map(str::to_owned));
    let operator = |arguments: &[&str]| run(BINARIES.edge, &format!("unix:{data}/admin.sock"), arguments);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = http_client().build().unwrap();
    let ask = |path: &str, token: &str| {
        let request = client.get(format!("http://{http}{path}")).bearer_auth(token);
        runtime.block_on(async { request.send().await.map(|answer| answer.status().as_u16()) })
    };
    let edge = start();
    let create = ["token", "create", "screen", "--may", "monitor"];
    let token = until("the edge", || operator(&create).ok()).trim_end().to_owned();
    assert!(operator(&create).unwrap_err().contains("there is already a token screen"));
    let (status, stranded) = ("/v1/sync/status", "/v1/stranded");
    assert_eq!([status, stranded].map(|path| ask(path, &token).unwrap()), [200, 403]);
    drop(edge);
    let _edge = start();
    assert_eq!(until("the edge again", || ask(status, &token).ok()), 200);
    operator(&["token", "revoke", "screen"]).unwrap();
    assert_eq!(ask(status, &token).unwrap(), 401);
}

#[test]
fn a_refused_bulk_request_names_the_right_to_write() {
    let core = Guarded::start();
    let token = core.token("importer", "write:orders");
    let problem = core.send(core.request("POST", "/v1/collections/items/documents", Some(&token)));
    assert!(problem["detail"].as_str().unwrap().starts_with("this needs the right write:items,"), "{problem}");
}
