//! Users who sign in at an identity provider.

mod blocks;
mod decisions;
mod edges;
mod late_writes;
mod missing_rule;
pub(crate) mod provider;
mod quota;
mod refused;
pub(crate) mod rules;
mod selected_edges;
mod selectors;
mod tenants;

use std::io::Read;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Process, until};
use skerry_tls::Trust;

use self::provider::{Provider, in_seconds};
use super::guarded::{BINARIES, Guarded, RawRequest};

const OWN: &str = "/v1/collections/items/documents?prefix=ann/";

fn add(core: &Guarded, url: &str, options: &[&str]) -> Result<String, String> {
    let command = ["issuer", "add", "app", "--issuer", url, "--audience", "skerry", "--may", "write:items/{sub}/"];
    core.operator(&[&command[..], options].concat())
}

fn start(nodes: usize, options: &[&str]) -> (Guarded, Provider) {
    let core = Guarded::of(Cluster::start_with(BINARIES, nodes, 2, &["--http-plain"]), Trust::Nobody);
    let provider = Provider::start();
    add(&core, &provider.url, options).unwrap();
    (core, provider)
}

#[track_caller]
fn contains(text: impl ToString, expected: &str) {
    let text = text.to_string();
    assert!(text.contains(expected), "{expected}: {text}");
}

#[track_caller]
fn refuses(core: &Guarded, path: &str, token: &str, status: u16, cause: &str) {
    let problem = core.send(core.request("GET", path, Some(token)));
    assert_eq!(problem["status"], status, "{cause}: {problem}");
    contains(&problem["detail"], cause);
}

/// The users in the history of a document, the oldest first.
fn users(core: &Guarded, collection: &str, key: &str) -> Value {
    let versions = core.operator(&["history", collection, key, "--json"]).unwrap();
    versions.lines().rev().map(|line| serde_json::from_str::<Value>(line).unwrap()["user"].take()).collect()
}

#[test]
fn wrong_tokens_and_settings_are_refused_with_the_cause() {
    let (core, provider) = start(1, &["--may", "read:orders/{teams}/"]);
    for (claims, status, cause) in [
        (json!({ "iss": "other" }), 401, "is not trusted"),
        (json!({ "aud": ["mail"] }), 401, "audience"),
        (json!({ "aud": null }), 401, "audience"),
        (json!({ "exp": in_seconds(0) }), 401, "expired"),
        (json!({ "exp": null }), 401, "(exp)"),
        (json!({ "nbf": in_seconds(900) }), 401, "not valid yet"),
        (json!({ "sub": "" }), 401, "claim sub"),
        (json!({ "sub": ["ann"] }), 401, "claim sub"),
        (json!({ "sub": "ann/x" }), 403, "has only: write:items/ann%2Fx/"),
        (json!({ "sub": "bob", "teams": ["", "/sales"] }), 403, "has only: read:orders/%2Fsales/ write:items/bob/"),
        (json!({ "teams": vec!["a"; 257] }), 401, "more than 256"),
        (json!({ "_claim_names": { "teams": "src1" } }), 401, "left out its claim teams"),
        (json!({ "sub": "an" }), 403, "the user app:an has only: write:items/an/"),
        (json!({ "sub": "{teams}", "teams": "ann" }), 403, "write:items/{teams}/"),
        (json!({ "sub": "bob", "teams": ["a", "b"] }), 403, "read:orders/a/ read:orders/b/ write:items/bob/"),
    ] {
        refuses(&core, OWN, &provider.token(claims), status, cause);
    }
    for (key, header, cause) in [
        (1, json!({ "alg": "none" }), "algorithm"),
        (1, json!({ "alg": "HS256" }), "algorithm"),
        (1, json!({ "alg": "RS256" }), "its key is for EdDSA"),
        (1, json!({ "crit": ["b64"] }), "crit"),
        (2, json!({ "kid": "1" }), "signature"),
        (2, json!({ "kid": null }), "unknown"),
    ] {
        refuses(&core, OWN, &provider.sign(key, header, json!({})), 401, cause);
    }
    let url = &provider.url;
    contains(add(&core, url, &["--may", "read:items/{sub}"]).unwrap_err(), "a / behind it");
    contains(add(&core, url, &["--jwks", &format!("{url}/long")]).unwrap_err(), "longer than");
    contains(add(&core, url, &["--jwks", &format!("{url}/none")]).unwrap_err(), "404");
    contains(add(&core, &format!("{url}/"), &[]).unwrap_err(), "both must be equal");
    let valid = provider.sign(1, json!({ "kid": null }), json!({ "aud": ["mail", "skerry"] }));
    assert_eq!(core.ask("GET", OWN, Some(&valid)).0, 200);
}

#[test]
fn required_claims_take_the_place_of_an_audience_and_are_explained() {
    let (core, provider) = start(1, &[]);
    let add = |required: &str| {
        let rights = ["--may", "write:items/{sub}/", "--may", "read:orders:team={app_metadata.team}"];
        let command = ["issuer", "add", "app", "--issuer", &provider.url, "--require", "is_anonymous=false"];
        core.operator(&[&command[..], &rights, &["--require", required]].concat())
    };
    contains(add("hd=example.org").unwrap_err(), "other applications would pass");
    add("client_id=web").unwrap();
    contains(core.operator(&["issuer", "list"]).unwrap(), "read:orders:team={app_metadata.team}");
    let token = |client: &str, is_anonymous: bool| {
        provider.token(json!({ "aud": null, "client_id": client, "is_anonymous": is_anonymous }))
    };
    assert_eq!(core.ask("GET", OWN, Some(&token("web", false))).0, 200);
    refuses(&core, OWN, &token("mail", false), 401, "client_id");
    let explain = |token: String| core.operator(&["token", "explain", &token]).unwrap();
    contains(explain(token("web", true)), "refused: the token is not accepted: its claim is_anonymous is true");
    let expected = "accepted: the user app:ann\nmay: write:items/ann/\nwrite:items/{sub}/ gives write:items/ann/\n\
        read:orders:team={app_metadata.team} gives nothing; its claim app_metadata.team is missing or empty\n";
    assert_eq!(explain(token("web", false)), expected);
    contains(explain(core.token("red", "read:orders:team=red")), "may: read:orders:team=red");
}

#[test]
fn one_of_several_required_scopes_is_enough() {
    for claim in ["scope", "scp"] {
        let (core, provider) = start(1, &["--require", &format!("{claim}=sync"), "--require", &format!("{claim}=all")]);
        for (scopes, status) in [
            (json!("openid profile sync"), 200),
            (json!("all"), 200),
            (json!(["openid", "sync"]), 200),
            (json!("openid sync.read"), 401),
            (json!(["openid sync"]), 401),
            (json!(null), 401),
        ] {
            assert_eq!(core.ask("GET", OWN, Some(&provider.token(json!({ claim: scopes })))).0, status, "{scopes}");
        }
    }
    let (core, provider) = start(1, &["--require", "team=red"]);
    refuses(&core, OWN, &provider.token(json!({ "team": "not red" })), 401, "its claim team");
}

#[test]
fn a_restore_keeps_later_revocations() {
    let (mut core, _provider) = start(1, &[]);
    let archive = core.start_archive();
    let tokens = ["leaver", "colleague"].map(|name| core.token(name, "write"));
    until("the first backup", || core.operator(&["restore-point", "create", "good"]).ok());
    core.operator(&["token", "revoke", "leaver"]).unwrap();
    core.operator(&["issuer", "remove", "app"]).unwrap();
    core.operator(&["restore-point", "create", "late"]).unwrap();
    core.restore_from(&archive, "good");
    assert_eq!(tokens.map(|token| core.ask("GET", OWN, Some(&token)).0), [401, 200]);
    assert!(!core.operator(&["issuer", "list"]).unwrap().contains("app"));
}

#[test]
fn keys_rotate_at_every_node_and_outlast_their_provider() {
    let (mut core, provider) = start(3, &[]);
    let [old, new, unknown] = [1, 2, 3].map(|key| provider.sign(key, json!({}), json!({})));
    let paths: Vec<_> = core.cluster.urls().into_iter().map(|url| url + OWN).collect();
    let statuses = |token: &str| paths.iter().map(|path| core.ask("GET", path, Some(token)).0).collect::<Vec<_>>();
    assert_eq!(statuses(&old), [200; 3]);
    provider.published.lock().keys = Some(vec![2]);
    until("the new key", || (statuses(&new) == [200; 3]).then_some(()));
    assert_eq!(statuses(&old), [401; 3]);
    provider.published.lock().keys = None;
    let (began, before) = (Instant::now(), provider.published.lock().fetches);
    until("the failure to be shown", || {
        (0..5).for_each(|_| assert_eq!(statuses(&unknown), [401; 3]));
        core.operator(&["issuer", "list"]).unwrap().contains("502 Bad Gateway").then_some(())
    });
    // A new leader may fetch at once.
    assert!(provider.published.lock().fetches - before <= 2 + began.elapsed().as_secs() / 5);
    core.restart(|| drop(provider));
    until("a read with the stored key", || (core.ask("GET", OWN, Some(&new)).0 == 200).then_some(()));
}

#[test]
fn streams_and_tickets_end_with_the_token_or_its_issuer() {
    let (core, provider) = start(1, &[]);
    let query = "/v1/collections/items/query?prefix=";
    for (seconds, is_removed) in [(5, false), (3_600, true)] {
        let token = provider.token(json!({ "exp": in_seconds(seconds) }));
        let made = core.send(core.request("POST", "/v1/sync/ticket?seconds=86400", Some(&token)));
        assert!(made["expires_in_ms"].as_u64().unwrap() <= seconds * 1_000);
        let ticket = made["ticket"].as_str().unwrap();
        let status = |prefix: &str, ticket: &str| core.ask("GET", &format!("{query}{prefix}&ticket={ticket}"), None).0;
        let unsigned = format!("{}.{}", ticket.rsplit_once('.').unwrap().0, "0".repeat(64));
        assert_eq!([status("ann/", ticket), status("bob/", ticket), status("ann/", &unsigned)], [200, 403, 401]);
        let line = format!("GET {query}ann/");
        let mut live = RawRequest::begin(&core.cluster.url(0), &line, &token, "Accept: text/event-stream\r\n");
        live.hear(r#""keys":[]"#);
        if is_removed {
            core.operator(&["issuer", "remove", "app"]).unwrap();
        }
        // An open stream would send a comment sooner or later.
        assert!(live.0.take(16).read_to_end(&mut Vec::new()).unwrap() < 16);
        assert_eq!(core.ask("GET", OWN, Some(&token)).0, 401);
        add(&core, &provider.url, &[]).unwrap();
        assert_eq!(status("ann/", ticket), 401);
    }
}

#[test]
fn the_history_and_the_audit_log_name_the_user() {
    let (core, provider) = start(3, &["--may", "admin"]);
    core.operator(&["collection", "create", "accounts", "--policy", "strict"]).unwrap();
    for (node, user) in ["ann", "bob", "auth0|Cy"].into_iter().enumerate() {
        let token = provider.token(json!({ "sub": user }));
        let request = |method: &str, path: &str| core.request(method, &(core.cluster.url(node) + path), Some(&token));
        for collection in ["items", "accounts"] {
            let (all, name) = (format!("/v1/collections/{collection}/documents"), format!("app:{user}"));
            let one = format!("{all}/{node}");
            let put = |key: String, n: u8| json!({ "write": [{ "put": key, "value": { "n": n } }] });
            core.send(request("PUT", &one).json(&json!({ "n": 1 })));
            core.send(request("POST", &all).json(&put(node.to_string(), 2)));
            core.send(request("POST", "/v1/transactions").json(&put(format!("{collection}/{node}"), 3)));
            let begun = core.send(request("POST", "/v1/transactions/begin"));
            let id = begun["transaction"].as_str().unwrap();
            core.send(request("PUT", &format!("{one}?transaction={id}")).json(&json!({ "n": 4 })));
            core.send(request("POST", &format!("/v1/transactions/{id}/commit")));
            core.operator(&["put", collection, &node.to_string(), "{}"]).unwrap();
            assert_eq!(users(&core, collection, &node.to_string()), json!([name, name, name, name, null]));
        }
    }
    assert_eq!(core.ask("DELETE", "/v1/collections/orders", Some(&provider.token(json!({})))).0, 204);
    contains(core.operator(&["audit"]).unwrap(), "the user app:ann");
}

#[test]
#[ignore = "needs npm"]
fn users_sign_in_with_oidc_provider() {
    let (core, folder) = (Guarded::start(), tempfile::tempdir().unwrap());
    let path = |file: &str| folder.path().join(file).display().to_string();
    for file in ["package.json", "package-lock.json", "provider.mjs"] {
        std::fs::copy(Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/oidc_provider").join(file), path(file))
            .unwrap();
    }
    let installed =
        Command::new("npm").args(["ci", "--no-audit", "--ignore-scripts"]).current_dir(&folder).output().unwrap();
    assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
    let mut provider = Process::start("node", &["provider.mjs", "tokens.json"].map(path));
    let issued: Value = until("the tokens", || {
        assert!(!provider.has_ended(), "{}", provider.said());
        serde_json::from_slice(&std::fs::read(path("tokens.json")).ok()?).ok()
    });
    add(&core, issued["issuer"].as_str().unwrap(), &[]).unwrap();
    let token = |user: &str| issued[user]["access_token"].as_str().unwrap();
    for user in ["ann", "bob", "cy"] {
        let own = format!("/v1/collections/items/documents/{user}%2F1");
        core.send(core.request("PUT", &own, Some(token(user))).json(&json!({})));
        assert_eq!(users(&core, "items", &format!("{user}/1")), json!([format!("app:{user}")]));
        let mut parts: Vec<_> = token(user).split('.').collect();
        parts[1] = token("dee").split('.').nth(1).unwrap();
        refuses(&core, &own, &parts.join("."), 401, "signature");
    }
    refuses(&core, OWN, token("bob"), 403, "write:items/bob/");
    // This token is signed with PS256.
    refuses(&core, OWN, token("dee"), 403, "write:items/dee/");
    refuses(&core, OWN, issued["ann"]["id_token"].as_str().unwrap(), 401, "audience");
}
