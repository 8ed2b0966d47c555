//! The folder of a guarded node with an issuer, whose provider is gone, and with a document that a user has written.

use serde_json::{Value, json};
use skerry_tests::processes::{Binaries, Cluster, until};
use skerry_tls::Trust;

use super::{KEEP_EVERYTHING, document, pack, programs, unpacked};
use crate::guarded::Guarded;
use crate::issuers::provider::Provider;

/// The first format that has issuers.
const FORMAT_MIN: u16 = 14;
/// The first one that has selectors and required claims.
const SELECTORS_FORMAT: u16 = 16;
/// The first one that has blocked users, tenant claims and quotas.
const TENANTS_FORMAT: u16 = 17;

fn put(core: &Guarded, key: &str, token: &str) -> Value {
    core.send(core.request("PUT", &document("", "items", key), Some(token)).json(&json!({ "done": true })))
}

#[test]
fn users_sign_in_with_the_stored_keys_and_rights() {
    for folder in unpacked(&["issuer-"]) {
        let options = [&KEEP_EVERYTHING[..], &["--http-plain"]].concat();
        let core = Guarded::as_it_is(Cluster::start_in(folder, programs(), 1, 2, &options), Trust::Nobody);
        let listed: Value = core.operator(&["issuer", "list", "--json"]).unwrap().parse().unwrap();
        let (signer, claims) = (Provider::start(), json!({ "iss": listed["issuers"][0]["spec"]["issuer"] }));
        let token = signer.token(claims.clone());
        let stored = core.send(core.request("GET", &document("", "items", "ann%2Fold"), Some(&token)));
        assert_eq!(stored, json!({ "done": true }));
        assert!(put(&core, "ann%2Fnew", &token)["etag"].is_string());
        assert_eq!(put(&core, "bob%2Fnew", &token)["status"], 403);
        assert_eq!(put(&core, "ann%2Fnew", &signer.sign(2, json!({ "kid": "1" }), claims))["status"], 401);
        let version: Value = core.operator(&["history", "items", "ann/old", "--json"]).unwrap().parse().unwrap();
        assert_eq!(version["user"], "app:ann");
        let (listed, status) =
            (&listed["issuers"][0], core.ask("GET", "/v1/collections/orders/documents", Some(&token)).0);
        assert_eq!(
            (listed["require"] == json!(["sub=ann"]), status == 200),
            (listed["selected"].is_array(), listed["selected"].is_array())
        );
    }
}

#[test]
fn blocks_tenants_and_quotas_stay() {
    for folder in unpacked(&[&format!("issuer-{TENANTS_FORMAT}")]) {
        let options = [&KEEP_EVERYTHING[..], &["--http-plain"]].concat();
        let core = Guarded::as_it_is(Cluster::start_in(folder, programs(), 1, 2, &options), Trust::Nobody);
        let listed: Value = core.operator(&["user", "list", "--json"]).unwrap().parse().unwrap();
        assert_eq!(listed["users"][0]["name"], "app:bob");
        let issuers: Value = core.operator(&["issuer", "list", "--json"]).unwrap().parse().unwrap();
        let token = Provider::start().token(json!({ "iss": issuers["issuers"][0]["spec"]["issuer"], "org": "north" }));
        let explained = core.operator(&["token", "explain", &token]).unwrap();
        assert!(explained.contains("the tenant app:north") && explained.contains("4.0 KiB of 1.0 MiB"), "{explained}");
    }
}

pub(super) fn make(binaries: Binaries, format: &str) {
    let number: u16 = format.parse().unwrap();
    if number < FORMAT_MIN {
        return;
    }
    let mut core = Guarded::of(Cluster::start_with(binaries, 1, 2, &["--http-plain"]), Trust::Nobody);
    let provider = Provider::start();
    let mut add =
        vec!["issuer", "add", "app", "--issuer", &provider.url, "--audience", "skerry", "--may", "write:items/{sub}/"];
    if number >= SELECTORS_FORMAT {
        add.extend(["--may", "read:orders:to={sub}", "--require", "sub=ann"]);
    }
    if number >= TENANTS_FORMAT {
        add.extend(["--tenant-claim", "org", "--attachment-quota", "1MiB"]);
    }
    core.operator(&add).unwrap();
    let token = provider.token(json!({}));
    until("the user's write", || put(&core, "ann%2Fold", &token)["etag"].as_str().map(drop));
    if number >= TENANTS_FORMAT {
        let photo = document("", "items", "ann%2Fphoto");
        let attached = core.send(core.request("POST", &format!("{photo}/attachments"), Some(&token)).body("photo"));
        assert!(core.send(core.request("PUT", &photo, Some(&token)).json(&attached))["etag"].is_string());
        core.operator(&["user", "block", "app:bob"]).unwrap();
    }
    assert!(core.cluster.node(0).stop());
    pack(core.cluster.folder(), &format!("issuer-{format}"));
}
