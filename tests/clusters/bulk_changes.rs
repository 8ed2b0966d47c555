//! Bulk changes, imports that patch, and their undo, compared with the documents that an export shows.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, http_client};

use super::requests::{BINARIES, write};

struct Shop(Cluster);

impl Shop {
    fn start(settings: &[&str], articles: usize) -> Self {
        let shop = Self(Cluster::start(BINARIES, 1, 2));
        shop.run(&[&["collection", "create", "goods"], settings].concat());
        shop.import(
            &(0..articles).fold("key,n,kind\n".to_owned(), |all, n| all + &format!("k{n},{n},{}\n", n % 2)),
            &[],
        );
        shop
    }

    fn run(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.0.cli(&[arguments, &["--json"]].concat()).unwrap()).unwrap()
    }

    fn import(&self, table: &str, options: &[&str]) -> Value {
        let file = self.0.folder().join("goods.csv");
        std::fs::write(&file, table).unwrap();
        self.run(&[&["import", "goods", file.to_str().unwrap(), "--key-field", "key"], options].concat())
    }

    fn all(&self, collection: &str) -> BTreeMap<String, Value> {
        let document = |mut line: Value| (line["key"].as_str().unwrap().to_owned(), line["value"].take());
        self.0
            .cli(&["export", collection])
            .unwrap()
            .lines()
            .map(|line| document(serde_json::from_str(line).unwrap()))
            .collect()
    }
}

fn id(report: &Value) -> &str {
    report["undo"].as_str().unwrap().strip_prefix("skerry undo ").unwrap()
}

#[test]
fn an_undo_takes_back_a_patch_and_a_delete_and_keeps_later_writes() {
    let shop = Shop::start(&[], 2_100);
    let mut expected = shop.all("goods");
    let patch = ["bulk", "patch", "goods", r#"{"kind": 1}"#, r#"{"n": null, "sale": true}"#, "--dry-run"];
    assert_eq!(shop.run(&patch)["would_patch"], 1_050);
    assert_eq!(shop.all("goods"), expected);
    let patched = shop.run(&patch[..5]);
    assert_eq!(shop.run(&patch[..5]), json!({ "patched": 0, "left_out": 0 }));
    let deleted = shop.run(&["bulk", "delete", "goods", r#"{"kind": 0}"#]);
    let on_sale =
        (1..2_100).step_by(2).map(|n| (format!("k{n}"), json!({ "key": format!("k{n}"), "kind": 1, "sale": true })));
    assert_eq!(shop.all("goods"), on_sale.collect());

    for (key, report) in [("k1", patched), ("k0", deleted)] {
        assert!(write(&shop.0.url(0), "PUT", "goods", key, &json!({ "later": true })) < 300);
        expected.insert(key.to_owned(), json!({ "later": true }));
        let listed = shop.0.cli(&["undo", id(&report)]).unwrap_err();
        assert!(
            listed.contains(&format!("{key}: it was changed since")) && listed.contains("as they are: 1;"),
            "{listed}"
        );
    }
    assert_eq!(shop.all("goods"), expected);
}

#[test]
fn an_import_is_undone_with_its_repeated_keys_also_if_it_never_heard_its_results() {
    let shop = Shop::start(&["--policy", "lww", "--template", r#"{"tags": []}"#], 3);
    let before = shop.all("goods");
    assert_eq!(shop.import("key,n,kind\nk0,0,0\n", &[]), json!({ "imported": 1 }), "the template stays");
    for (options, is_killed) in [(&[][..], false), (&["--patch"], false), (&[], true), (&["--patch"], true)] {
        let report = shop.import("key,n\nk1,10\nnew,11\nk1,12\n", options);
        let mut k1 = json!({ "key": "k1", "n": 12, "tags": [] });
        options.iter().for_each(|_| k1["kind"] = json!(1));
        assert_eq!((&shop.all("goods")["k1"], shop.all("goods").len()), (&k1, 4));
        if is_killed {
            let journal = std::env::temp_dir().join("skerry-tests/skerry/undo").join(id(&report));
            let lines = std::fs::read_to_string(&journal).unwrap();
            std::fs::write(
                journal,
                lines.split_inclusive('\n').filter(|line| !line.contains("after")).collect::<String>() + "[2,",
            )
            .unwrap();
        }
        shop.run(&["undo", id(&report)]);
        assert_eq!(shop.all("goods"), before, "{options:?}, {is_killed}");
    }
}

#[test]
fn a_copy_has_the_documents_and_settings_and_a_schema_holds_for_a_patch() {
    let shop = Shop::start(&["--policy", "lww", "--template", r#"{"tags": []}"#], 5);
    shop.run(&["bulk", "patch", "goods", r#"{"n": 1}"#, r#"{"tags": null}"#]);
    shop.run(&["index", "create", "goods", "by-n", "--fields", "n"]);
    shop.0.cli(&["schema", "set", "goods", r#"{"required": ["n"]}"#]).unwrap();
    assert_eq!([(); 2].map(|()| shop.run(&["collection", "copy", "goods", "copy"])["copied"].take()), [5, 0]);
    assert!(shop.0.cli(&["bulk", "patch", "copy", "{}", r#"{"n": null}"#]).unwrap_err().contains("as they are: 5;"));
    assert!(shop.0.cli(&["index", "list", "copy"]).unwrap().contains("by-n"));
    let emptied = shop.run(&["collection", "empty", "copy"]);
    assert_eq!(shop.all("copy").len(), 0);
    shop.run(&["undo", id(&emptied)]);
    assert_eq!(shop.all("copy"), shop.all("goods"));
}

#[test]
fn a_response_names_a_number_that_has_lost_digits() {
    let shop = Shop::start(&[], 1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for (number, is_rounded) in
        [("99999999999999.99", true), ("1e-400", true), ("0.30000000000000004", false), ("1.50000000000000000", false)]
    {
        let put = http_client().build().unwrap().put(format!("{}/v1/collections/goods/documents/k0", shop.0.url(0)));
        let response = runtime.block_on(async { put.body(format!(r#"{{"n": {number}}}"#)).send().await }).unwrap();
        let named = response.headers().get("skerry-rounded").map(|value| value.to_str().unwrap());
        assert_eq!((response.status().as_u16(), named), (200, is_rounded.then_some(number)));
    }
}

#[test]
fn a_patch_from_a_table_keeps_digits_as_text_where_the_documents_do() {
    let shop = Shop::start(&["--policy", "lww"], 1);
    shop.import("key,zip\n17,24937\n", &["--type", "key=text", "--type", "zip=text"]);
    shop.import("key,zip,n\n17,24939,5\n", &["--patch"]);
    assert_eq!(shop.all("goods")["17"], json!({ "key": "17", "zip": "24939", "n": 5 }));
}

#[test]
fn an_undo_works_after_a_restore_of_the_cluster() {
    let mut shop = Shop::start(&[], 4);
    let expected = shop.0.cli(&["export", "goods"]).unwrap();
    let archive = format!("file://{}", shop.0.folder().join("archive").display());
    shop.0.cli(&["backup", "archive", &archive]).unwrap();
    let patched = shop.run(&["bulk", "patch", "goods", "{}", r#"{"n": 0}"#]);
    shop.0.cli(&["restore-point", "create", "patched"]).unwrap();
    shop.0.kill(0);
    let (_node, url) = crate::restore::restored(&shop.0, &archive, "end", &[]);
    shop.0.cli_through(&url, &["undo", id(&patched)]).unwrap();
    assert_eq!(shop.0.cli_through(&url, &["export", "goods"]).unwrap(), expected);
}
