//! The first ten minutes of a plugin's author: from an empty folder to a tested plugin, in each language and for each
//! kind of plugin.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use skerry_model::PluginDigest;
use skerry_model::policy::{DocumentResolver as _, PluginError};
use skerry_runtime::standard::STOCK;
use skerry_runtime::{Runtime, RuntimeProfile};
use skerry_tests::processes::Cluster;

use super::requests::BINARIES;

/// Runs a command that must succeed or fail, and returns its standard output and its standard error.
#[track_caller]
fn outputs(folder: &Path, arguments: &[&str], succeeds: bool) -> (String, String) {
    let ran = Command::new(BINARIES.skerry).args(arguments).current_dir(folder).output().unwrap();
    let said = String::from_utf8_lossy(&ran.stderr).into_owned();
    assert_eq!(ran.status.success(), succeeds, "{arguments:?}: {said}");
    (String::from_utf8(ran.stdout).unwrap(), said)
}

/// Runs a command and returns its standard output.
#[track_caller]
fn skerry(folder: &Path, arguments: &[&str]) -> String {
    outputs(folder, arguments, true).0
}

/// Runs a command that must fail with all these texts.
#[track_caller]
fn fails(folder: &Path, arguments: &[&str], expected: &[&str]) {
    let (_, said) = outputs(folder, arguments, false);
    assert!(expected.iter().all(|text| said.contains(text)), "{arguments:?}: {said}");
}

/// Returns a folder with the plugin `mine`.
fn first_ten_minutes(language: &str, kind: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    skerry(folder.path(), &["plugin", "new", "mine", "--lang", language, "--kind", kind]);
    let mine = folder.path().join("mine");
    // A JavaScript engine is slow in a development build.
    let cases = if language == "rust" { "40" } else { "5" };
    let tested = skerry(&mine, &["plugin", "test", "--cases", cases]);
    assert!(tested.contains(&format!("hold in {cases} cases")), "{tested}");
    assert!(tested.contains("the invariants hold in 20 rounds"), "{tested}");
    let built = skerry(&mine, &["plugin", "build"]);
    assert!(built.contains("mine.wasm"), "{built}");
    let checked = skerry(&mine, &["plugin", "check", "mine.wasm", "--cases", cases, "--json"]);
    let world = kind.trim_start_matches("document-");
    assert!(checked.contains(&format!("\"world\":\"{world}\"")), "{checked}");
    if world == "resolver" {
        let tried = skerry(&mine, &["plugin", "try", "conflicts/oversold.json", "--plugin", "mine.wasm"]);
        assert!(tried.contains("\"oversold\": 1") && tried.contains("as expected"), "{tried}");
        if kind == "document-resolver" {
            let tried = skerry(&mine, &["plugin", "try", "conflicts/deleted.json", "--plugin", "mine.wasm"]);
            assert!(tried.starts_with("asks about \"\": The article was deleted"), "{tried}");
        }
    } else {
        let tried = skerry(&mine, &["plugin", "try", "conflicts/two-tills.json", "--plugin", "mine.wasm"]);
        assert!(tried.contains("till-1 alone") && tried.contains("as expected"), "{tried}");
    }
    folder
}

/// Puts a log message and a TypeError before `statement` in the plugin of [`first_ten_minutes`].
fn a_bug_is_a_failure(folder: &Path, statement: &str, logged: &str) {
    let mine = folder.join("mine");
    let source = fs::read_to_string(mine.join("plugin.js")).unwrap();
    let bug = format!("console.log('got', JSON.stringify([...arguments])); undefined.oops; {statement}");
    fs::write(mine.join("plugin.js"), source.replacen(statement, &bug, 1)).unwrap();
    fs::remove_file(mine.join("plugin.test.js")).unwrap();
    fails(&mine, &["plugin", "test"], &[".json: got [", logged, ".json: plugin ", "TypeError", "at plugin.js:"]);
}

#[test]
#[ignore = "needs a Rust compiler for WebAssembly and a registry of crates"]
fn a_document_resolver_in_rust() {
    let folder = first_ten_minutes("rust", "document-resolver");
    let mine = folder.path().join("mine");
    fs::remove_file(mine.join("simulation.toml")).unwrap();
    assert!(skerry(&mine, &["plugin", "test", "--cases", "5"]).contains("add a simulation.toml"));

    // The author's own plugin comes before a standard plugin of the same name.
    let cluster = Cluster::start_with(BINARIES, 1, 1, &[]);
    let (deployed, said) = outputs(&mine.join("src"), &["plugin", "deploy", "stock", "--url", &cluster.url(0)], true);
    let digest = PluginDigest::of(&fs::read(mine.join("mine.wasm")).unwrap()).to_string();
    assert!(said.contains("using the plugin in") && deployed.contains(&digest[..8]), "{said}{deployed}");

    // Only the author's examples lead to this bug, and no collection has a document.
    let source = fs::read_to_string(mine.join("src/lib.rs")).unwrap();
    let bug = r#"let oversold = article["oversold"].as_i64().ok_or("no")?; let _ = article"#;
    fs::write(mine.join("src/lib.rs"), source.replace("let oversold = article", bug)).unwrap();
    skerry(&mine, &["plugin", "build"]);
    fails(&mine, &["plugin", "deploy", "new", "mine.wasm", "--url", &cluster.url(0)], &["breaks a law", "remaining"]);
}

#[test]
#[ignore = "needs npm"]
fn a_document_resolver_in_javascript() {
    let folder = first_ten_minutes("js", "document-resolver");
    a_bug_is_a_failure(folder.path(), "if (!current.value", r#""base":{"remaining":10}"#);

    let mine = folder.path().join("mine");
    let source = "export function merge({ key, merged, ask }) { return eval(key); }";
    fs::write(mine.join("plugin.js"), source).unwrap();
    skerry(&mine, &["plugin", "build"]);
    let runtime = Runtime::new(RuntimeProfile::newest()).unwrap();
    let resolver = runtime.compile_resolver(&fs::read(mine.join("mine.wasm")).unwrap()).unwrap();
    let conflict = |code: &str| {
        let side = json!({ "value": {}, "origin": "till", "time": 1 });
        serde_json::from_value(json!({ "key": code, "current": side, "incoming": side, "merged": { "n": 1 } })).unwrap()
    };
    let call = |code: &str| resolver.merge(&conflict(code)).map(Value::from);
    assert_eq!(call("console.log(1); console.table([]); merged"), Ok(json!({ "n": 1 })));
    assert_eq!(call("null"), Ok(Value::Null));
    for refusal in ["throw new Error('no')", "throw 'no'", "throw new (class Own extends Error {})('no')"] {
        assert_eq!(call(refusal), Err(PluginError::Refused { reason: "it decides nothing: no".to_owned() }));
    }
    let bugs = [
        ("undefined", "`merge` returned nothing"),
        ("[]", "`merge` returned a list"),
        ("ask('/n')", "`ask` needs a path and a reason"),
        ("({ n: NaN })", "NaN is no JSON value"),
        ("Date.now()", "no clock"),
        ("null.n", "TypeError"),
        ("missing", "ReferenceError"),
        ("Array(-1)", "RangeError"),
        ("JSON.parse('{')", "SyntaxError"),
    ];
    for (code, expected) in bugs {
        let result = call(code);
        assert!(matches!(&result, Err(PluginError::Plugin { reason, .. }) if reason.contains(expected)), "{result:?}");
    }
    assert_eq!(resolver.calls().failed(), bugs.len() as u64);
    let asks =
        |code: &str| resolver.decide(&conflict(&format!("{code}; merged"))).map(|decision| json!(decision.questions));
    assert_eq!(asks("ask('/n', 'Why?')"), Ok(json!([{ "path": "/n", "reason": "Why?" }])));
    for (code, expected) in [
        ("ask('n', 'Why?')", "needs a JSON Pointer"),
        ("ask('/n', '')", "needs a reason"),
        ("for (let n = 0; n < 33; n++) ask('', 'Why?')", "33 questions, the limit is 32"),
    ] {
        assert!(asks(code).unwrap_err().to_string().contains(expected), "{code}");
    }
}

#[test]
#[ignore = "needs a Rust compiler for WebAssembly and a registry of crates"]
fn a_resolver_in_rust() {
    first_ten_minutes("rust", "resolver");
}

#[test]
#[ignore = "needs a Rust compiler for WebAssembly and a registry of crates"]
fn a_merge_policy_in_rust() {
    first_ten_minutes("rust", "merge-policy");
}

#[test]
#[ignore = "needs npm"]
fn a_resolver_in_javascript() {
    a_bug_is_a_failure(first_ten_minutes("js", "resolver").path(), "const notes", r#""path":"/remaining""#);
}

#[test]
#[ignore = "needs npm"]
fn a_merge_policy_in_javascript() {
    a_bug_is_a_failure(first_ten_minutes("js", "merge-policy").path(), "const name", r#"{"sign":"ann"}"#);
}

#[test]
fn a_folder_without_a_plugin_says_so() {
    let folder = tempfile::tempdir().unwrap();
    fails(folder.path(), &["plugin", "build"], &["neither a Cargo.toml nor a package.json"]);
}

#[test]
fn a_standard_plugin_is_deployed_by_name_and_other_projects_stay_untouched() {
    let cluster = Cluster::start_with(BINARIES, 1, 1, &[]);
    let (url, digest) = (cluster.url(0), PluginDigest::of(STOCK.component).to_string());
    for (manifest, content) in [("Cargo.toml", include_str!("../../Cargo.toml")), ("package.json", "{}")] {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        fs::write(folder.join(manifest), content).unwrap();
        let (deployed, said) = outputs(folder, &["plugin", "deploy", "stock", "--url", &url], true);
        assert!(
            said.contains("using the standard plugin stock") && deployed.contains(&digest[..8]),
            "{said}{deployed}"
        );
        fails(folder, &["plugin", "deploy", "stok", "--url", &url], &["there is no plugin in", "ordered-list, stock"]);
        for command in ["build", "test", "check"] {
            fails(folder, &["plugin", command], &["there is no plugin in", manifest]);
        }
        assert_eq!(folder.read_dir().unwrap().count(), 1);
    }
}

#[test]
fn a_component_is_simulated_without_its_sources() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    fs::write(folder.join("shop.wasm"), STOCK.component).unwrap();
    let sales = include_str!("../../plugins/author/templates/rust-resolver/simulation.toml");
    fs::write(folder.join("simulation.toml"), sales).unwrap();
    let held = skerry(folder, &["plugin", "simulate", "--plugin", "shop.wasm", "--rounds", "4"]);
    assert!(held.contains("the invariants hold in 4 rounds"), "{held}");

    fs::write(folder.join("idle.toml"), format!("{sales}idle = 'select(.price) | false'\n")).unwrap();
    let idle = ["plugin", "simulate", "idle.toml", "--plugin", "shop.wasm", "--rounds", "4"];
    fails(folder, &idle, &[r#"the invariant "idle" never applied"#]);

    // The resolver does not know this field.
    fs::write(folder.join("left.toml"), sales.replace("remaining", "left")).unwrap();
    let timeline = ["found 999, expected 998", "\n  3  edge-", r#"shows {"left":999}"#];
    fails(folder, &["plugin", "simulate", "left.toml", "--plugin", "stock"], &timeline);
    let (found, _) = outputs(folder, &["plugin", "simulate", "left.toml", "--plugin", "stock", "--json"], false);
    assert_eq!(serde_json::from_str::<Value>(&found).unwrap()["timeline"][2]["shown"], json!({ "left": 999 }));
}

/// In the history of seed 73, a further delete follows the core's own.
#[test]
fn the_simulation_of_the_template_finds_no_sale_that_is_dropped_in_silence() {
    let folder = tempfile::tempdir().unwrap();
    let sales = include_str!("../../plugins/author/templates/rust-document-resolver/simulation.toml");
    fs::write(folder.path().join("simulation.toml"), sales).unwrap();
    fs::write(folder.path().join("shop.wasm"), skerry_tests::ASKING_RESOLVER).unwrap();
    let held = skerry(folder.path(), &["plugin", "simulate", "--plugin", "shop.wasm"]);
    assert!(held.contains("hold in 200 rounds") && held.contains("open after"), "{held}");
}
