//! Says which test programs `cargo test --workspace` leaves out, and checks that another command runs each.

use std::io::Write as _;

/// A command, and its source.
type Runner = (&'static str, &'static str);

const CI: Runner = (".ci/run", include_str!("../../../.ci/run"));
const LONG: Runner = (".ci/long", include_str!("../../../.ci/long"));
const LOAD: Runner = ("cargo xtask load", include_str!("load.rs"));

const SKIPPED: [(&str, &str, Runner); 8] = [
    ("chaos", "real processes under random faults", CI),
    ("clusters", "real processes, in depth", CI),
    ("console", "the console, in Chromium", CI),
    ("data", "real data", LONG),
    ("deploy", "TLS, rights, upgrades and old folders", CI),
    ("docs", "the commands and links of the manual", CI),
    ("load", "measurements", LOAD),
    ("peers", "Automerge clients from npm, MongoDB", LONG),
];

#[test]
fn another_command_runs_each_skipped_program() {
    let manifest: toml::Table = include_str!("../../Cargo.toml").parse().unwrap();
    let programs = manifest["test"].as_array().unwrap().iter();
    let skipped = programs.filter(|program| program.get("test").and_then(toml::Value::as_bool) == Some(false));
    let skipped: Vec<_> = skipped.map(|program| program["name"].as_str().unwrap()).collect();
    assert_eq!(skipped, SKIPPED.map(|(name, ..)| name));

    let mut said =
        "\nSkipped: the tests that are shown as ignored, and these programs. To run one, add `--test NAME`.\n"
            .to_owned();
    for (name, subject, (command, source)) in SKIPPED {
        assert!(source.replace(['"', ','], "").contains(&format!("--test {name}")), "{command} does not run {name}");
        said += &format!("  {name:<10}{subject:<40}in {command}\n");
    }
    // The test runner hides the output of tests that pass, except for what they write directly to standard error.
    writeln!(std::io::stderr(), "{said}").unwrap();
}
