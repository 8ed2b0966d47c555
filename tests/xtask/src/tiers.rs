//! Says which test programs `cargo test --workspace` leaves out, and checks that another command runs each.

use std::io::Write as _;

/// A command that runs test programs.
struct Runner {
    command: &'static str,
    source: &'static str,
    /// The source has each of these texts before the name of a program that it runs.
    prefixes: &'static [&'static str],
}

impl Runner {
    fn runs(&self, program: &str) -> bool {
        let is_comment = |line: &str| line.starts_with('#') || line.starts_with("//");
        let lines = self.source.lines().filter(|line| !is_comment(line.trim_start()));
        let code = lines.map(|line| line.replace(['"', ',', '[', ']'], "") + " ").collect::<String>();
        self.prefixes.iter().all(|prefix| code.contains(&format!("{prefix} {program} ")))
    }
}

/// One step builds the programs, and others run the built files.
const CI: Runner =
    Runner { command: ".ci/run", source: include_str!("../../../.ci/run"), prefixes: &["--test", ".ci/programs run"] };
const LONG: Runner = Runner { command: ".ci/long", source: include_str!("../../../.ci/long"), prefixes: &["--test"] };
const LOAD: Runner = Runner { command: "cargo xtask load", source: include_str!("load.rs"), prefixes: &["--test"] };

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
    for (name, subject, runner) in SKIPPED {
        let command = runner.command;
        assert!(runner.runs(name), "{command} does not run {name}");
        said += &format!("  {name:<10}{subject:<40}in {command}\n");
    }
    // The test runner hides the output of tests that pass, except for what they write directly to standard error.
    writeln!(std::io::stderr(), "{said}").unwrap();
}
