//! The console in Chromium, on real nodes and edges. All tests share one browser and run one after another. They are
//! ignored if `chromedriver` is not on the PATH. Screenshots of all pages are written to `target/tmp/console`.

#![allow(clippy::unwrap_used, clippy::panic, reason = "these are tests, with a harness of their own")]

mod access;
mod bad_input;
mod browser;
mod collections;
mod documents;
mod event_source;
#[path = "../../plugins/runtime/tests/runtime/guest.rs"]
#[allow(dead_code, reason = "components made by hand, shared with the runtime's own tests")]
mod guest;
mod live;
mod looks;
mod servers;
mod story;

use std::process::{Command, ExitCode};
use std::sync::{Arc, OnceLock};

use libtest_mimic::{Arguments, Trial};

use self::browser::Browser;

/// Set in the process that runs the tests.
const ISOLATED: &str = "SKERRY_CONSOLE_ISOLATED";

macro_rules! tests {
    ($($test:path,)*) => { [$((stringify!($test), $test as fn(&Browser)),)*] };
}

fn main() -> ExitCode {
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    let has_browser = Command::new("chromedriver").arg("--version").output().is_ok();
    if has_browser && !arguments.list && std::env::var_os(ISOLATED).is_none() {
        looks::install_axe();
        return run_isolated();
    }
    let tests = tests![
        story::a_newcomer_understands_and_settles_the_lantern,
        story::another_candidate_removes_the_notes_of_the_plugin,
        story::a_delete_against_an_edit_is_explained_tried_and_settled,
        story::a_plugin_is_tried_deployed_and_rolled_back,
        story::stranded_work_is_found_at_the_core_and_decided_at_the_edge,
        story::the_office_applies_one_field_of_refused_work,
        collections::a_table_is_counted_filtered_sorted_and_paged,
        collections::the_editor_loses_neither_text_nor_the_writes_of_others,
        collections::a_collection_gets_an_index_and_a_schema_and_is_deleted,
        collections::a_costly_query_offers_its_index,
        documents::each_choice_leaves_exactly_that_document_everywhere,
        documents::the_second_of_two_people_sees_what_the_first_did,
        documents::a_patch_is_previewed_saved_and_undone,
        documents::versions_are_compared_and_restored,
        documents::a_restore_warns_before_it_closes_conflicts,
        documents::a_new_conflict_leaves_the_other_choices_alone,
        documents::lists_come_in_pages,
        documents::pictures_are_drawn_and_other_files_only_offered,
        live::changes_move_nothing_and_cost_one_refresh_a_second,
        live::the_page_outlives_its_node,
        live::a_failed_undo_can_be_repeated,
        event_source::a_page_follows_the_feed_across_a_lost_quorum,
        event_source::a_page_writes_and_watches_at_an_edge,
        access::a_reader_sees_only_its_range_and_no_buttons,
        access::an_edge_that_only_reads_shows_no_buttons,
        access::an_edge_is_enrolled_and_blocked,
        access::the_page_reaches_no_other_origin,
        bad_input::hostile_keys_and_values_are_only_text,
        bad_input::huge_documents_give_small_pages,
        bad_input::one_of_200_candidates_is_chosen,
        bad_input::broken_uploads_are_explained,
        bad_input::times_follow_the_locale_and_ignore_a_wrong_clock,
    ];
    let browser = Arc::new(OnceLock::new());
    let trials = tests.map(|(name, test)| {
        let browser = Arc::clone(&browser);
        let run = move || {
            browser.get_or_init(Browser::start).run(test);
            Ok(())
        };
        Trial::test(name, run).with_ignored_flag(!has_browser)
    });
    libtest_mimic::run(&arguments, trials.into()).exit_code()
}

/// Runs this program again in namespaces of its own. There the ports of `skerry dev` are free, the browser reaches only
/// loopback, and all processes end with the tests.
fn run_isolated() -> ExitCode {
    let mut again = Command::new("unshare");
    again.args(["--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]);
    again.args(["sh", "-c", r#"ip link set lo up && "$0" "$@""#]).args(std::env::args_os()).env(ISOLATED, "1");
    if again.status().expect("unshare is installed").success() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
