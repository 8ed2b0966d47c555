//! The law check of components.

use std::time::Duration;

use serde_json::json;
use skerry_guest::laws::{Effort, Law};
use skerry_model::policy::{Candidate, Conflict, ConflictSet, World};
use skerry_runtime::{CheckedPlugin, LawChecker, Refused, RuntimeProfile, Samples, standard};

use super::guest::{Choice, Guest, profile, refusal};

const CASES: u32 = 30;

fn check(component: &[u8], samples: &Samples) -> Result<CheckedPlugin, Refused> {
    LawChecker::new(&RuntimeProfile::newest()).unwrap().check(
        component,
        samples,
        Effort { cases: CASES, ..Effort::TEST },
    )
}

#[test]
fn the_bundled_plugins_keep_the_laws() {
    for plugin in standard::ALL {
        let checked = check(plugin.component, &Samples::default());
        let checked = checked.unwrap_or_else(|refused| panic!("{}: {refused}", plugin.name));
        assert_eq!(checked.report.cases, CASES);
        assert!(checked.report.answered > 0, "{}: {checked:?}", plugin.name);
        assert!((1..checked.fuel_limit / 100).contains(&checked.fuel_most), "{}: {checked:?}", plugin.name);
    }
}

#[test]
fn a_component_that_takes_the_first_candidate_is_refused_with_the_smallest_case() {
    let first = Guest::answering(&[Choice::Candidate(0)], &[]).asking_for_a().bytes();
    let candidate = |origin: &str, value: &str| Candidate {
        value: json!({ "text": value, "tags": [1, 2, 3] }),
        origin: origin.to_owned(),
        sequence: 1,
        time: 5,
    };
    let candidates = vec![candidate("a", "one"), candidate("b", "two"), candidate("c", "three")];
    let conflict = Conflict { path: "/a/live".to_owned(), ancestor: None, candidates };
    let samples = Samples { conflicts: vec![ConflictSet { conflicts: vec![conflict] }], ..Samples::default() };
    let Err(Refused::Law(finding)) = check(&first, &samples) else { panic!("it was let pass") };
    assert_eq!(finding.law, Law::Order);
    assert_eq!(finding.case["conflicts"][0]["path"], json!("/a/live"));
    assert_eq!(finding.case["conflicts"][0]["candidates"].as_array().unwrap().len(), 2, "{finding}");
}

#[test]
fn a_component_that_traps_is_refused() {
    let Err(Refused::Law(finding)) = check(&Guest::resolving("unreachable").bytes(), &Samples::default()) else {
        panic!("it was let pass")
    };
    assert_eq!(finding.law, Law::Total);
    assert!(finding.one.as_str().unwrap().contains("trapped"), "{finding}");
}

/// Such a component passes the check. Later, the fuel limit stops it, and the cluster rolls it back if it fails too
/// often.
#[test]
fn a_failure_that_no_case_reaches_is_not_found() {
    let component = Guest::on_two_conflicts("unreachable").bytes();
    check(&component, &Samples::default()).unwrap();
    let candidate = |origin: &str| Candidate { value: json!(origin), origin: origin.to_owned(), sequence: 1, time: 5 };
    let conflict = |path: &str| Conflict {
        path: path.to_owned(),
        ancestor: None,
        candidates: vec![candidate("a"), candidate("b")],
    };
    let conflicts = ["/a/one", "/a/two"].map(conflict).to_vec();
    let samples = Samples { conflicts: vec![ConflictSet { conflicts }], ..Samples::default() };
    assert!(matches!(check(&component, &samples), Err(Refused::Law(finding)) if finding.law == Law::Total));
}

#[test]
fn bytes_that_are_not_a_component_are_refused_before_the_check() {
    assert!(matches!(check(b"\0asm", &Samples::default()), Err(Refused::Component(_))));
}

#[test]
fn the_check_reports_the_world() {
    let checked = check(standard::MAX_REGISTER.component, &Samples::default()).unwrap();
    assert_eq!((checked.world, checked.profile.as_str()), (World::MergePolicy, "2"));
}

/// A check without any time stands for a machine that is very busy.
#[test]
fn fuel_and_not_time_decides_whether_a_plugin_is_too_slow() {
    let checker = LawChecker::new(&profile(|profile| profile.fuel = 100_000)).unwrap();
    let check = |guest: &Guest, time| {
        checker.check(&guest.bytes(), &Samples::default(), Effort { cases: 100, time, cases_min: 20 })
    };
    let cheap = Guest::answering(&[Choice::Value("0")], &[]).asking_for_a();
    assert_eq!(check(&cheap, Duration::ZERO).unwrap().report.cases, 20);

    // 1,600,000 fuel are enough for 18 of these calls, and a case has three.
    let resolve = format!("(memory.fill (i32.const 0x100000) (i32.const 0) (i32.const 90000)) {}", cheap.resolve);
    let costly = Guest { resolve, ..cheap };
    for guest in [Guest { answer: refusal("no"), ..costly.clone() }, costly] {
        for time in [Duration::ZERO, Duration::from_secs(600)] {
            let checked = check(&guest, time);
            assert!(matches!(checked, Err(Refused::TooSlow { cases: 6, .. })), "{checked:?}");
        }
    }
}
