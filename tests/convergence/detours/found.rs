//! Generated cases that have failed.

use super::order::Action::{ClearLines, CountLine, Remove, RemoveLine, Sell, Set, SetInSlot, Type};
use super::order::{Action, Edit, Form};
use super::play::{Life, Setup};
use super::{Case, Detour, STOCK};

const EPOCH: Detour = Detour::Epoch { after: 0, pulls_first: false };

/// Each edit of the edge has the number of the others' edits that are earlier.
#[track_caller]
fn check(setup: Setup, detour: Detour, own: &[(Action, Form, usize)], others: &[Action]) {
    let earlier = own.iter().map(|(.., earlier)| *earlier).collect();
    let own = own.iter().map(|&(action, form, _)| Edit { action, form }).collect();
    let others = others.iter().map(|&action| Edit { action, form: Form::Put }).collect();
    Case { setup, detour, own, others, earlier }.check();
}

#[test]
fn an_edge_without_its_resolver_brings_no_repeated_value_back() {
    check(Setup { has_plugins: false, ..Setup::of(STOCK) }, EPOCH, &[(Set(2), Form::WholePatch, 0)], &[Set(0)]);
}

#[test]
fn an_edge_without_its_resolver_hides_no_value_and_loses_no_sale() {
    let setup = Setup { has_plugins: false, ..Setup::of(STOCK) };
    check(setup, EPOCH, &[(Set(0), Form::Put, 0)], &[Set(0)]);
    check(Setup { life: Life::DeletedAtCore, ..setup }, EPOCH, &[(Sell, Form::Put, 0)], &[Sell]);
}

#[test]
fn a_delete_that_loses_keeps_the_edit_before_it() {
    let setup = Setup { life: Life::DeletedAtEdge, ..Setup::of(STOCK) };
    check(setup, EPOCH, &[(SetInSlot(0), Form::Put, 1)], &[SetInSlot(0), Sell]);
}

#[test]
fn a_transaction_removes_the_value_of_a_refused_one() {
    let setup = Setup { life: Life::DeletedAtCore, books_hours: true, ..Setup::of("lww") };
    check(setup, Detour::Retry, &[(Set(0), Form::Put, 0), (Remove(0), Form::Put, 0)], &[]);
    let own = [CountLine(0), CountLine(0), RemoveLine(0)].map(|action| (action, Form::Put, 0));
    check(Setup { life: Life::Shared, ..setup }, Detour::Retry, &own, &[]);
}

#[test]
fn a_delete_that_a_restore_has_lost_spares_a_later_edit() {
    let setup = Setup { life: Life::DeletedAtEdge, ..Setup::of("lww") };
    check(setup, Detour::Restore { has_epoch: true }, &[(SetInSlot(0), Form::Patch, 0)], &[Set(0)]);
}

#[test]
fn an_edit_brings_the_order_back_although_others_have_made_it_too() {
    let setup = Setup { life: Life::DeletedAtCore, ..Setup::of("lww") };
    check(setup, EPOCH, &[(RemoveLine(0), Form::Put, 0)], &[RemoveLine(0)]);
}

#[test]
fn a_splice_stays_in_its_line() {
    check(Setup::of(STOCK), EPOCH, &[(Type(0), Form::Splice, 0)], &[Set(1), Type(0), Type(1)]);
    let setup = Setup { life: Life::CreatedTwice, ..Setup::of("lww") };
    check(setup, Detour::Restore { has_epoch: true }, &[(Type(0), Form::Splice, 0)], &[Set(0)]);
}

#[test]
fn a_linked_edit_that_has_lost_goes_with_the_winner() {
    for [write, removal] in [[Set(0), Remove(0)], [CountLine(2), RemoveLine(2)]] {
        check(Setup::of("lww"), Detour::Link { after: 1 }, &[(write, Form::Put, 0)], &[write, removal]);
    }
}

#[test]
fn a_value_that_a_linked_removal_uncovers_yields_to_the_later_writes_of_others() {
    for [write, removal] in [[Set(0), Remove(0)], [CountLine(2), RemoveLine(2)]] {
        let own = [(write, Form::Put, 2), (removal, Form::Put, 2)];
        check(Setup::of("lww"), Detour::Link { after: 1 }, &own, &[write, removal]);
        check(Setup::of("lww"), Detour::Link { after: 1 }, &own, &[write, write]);
    }
    let setup = Setup { life: Life::CreatedTwice, ..Setup::of("lww") };
    check(setup, Detour::Link { after: 0 }, &[(Remove(0), Form::Put, 0)], &[Remove(0)]);
}

#[test]
fn a_value_that_a_linked_removal_has_uncovered_survives_the_next_one() {
    let own = [Set(1), Remove(1), Set(1), Remove(1)].map(|action| (action, Form::Put, 1));
    check(Setup::of("lww"), Detour::Link { after: 1 }, &own, &[Set(1)]);
}

#[test]
fn an_edge_without_its_resolver_removes_no_value_of_others() {
    let setup = Setup { has_plugins: false, ..Setup::of(STOCK) };
    for [write, removal] in [[Set(0), Remove(0)], [CountLine(2), RemoveLine(2)]] {
        check(setup, EPOCH, &[(write, Form::Put, 2), (removal, Form::Put, 2)], &[write, Set(1)]);
    }
    check(Setup { life: Life::CreatedTwice, ..setup }, EPOCH, &[(Remove(0), Form::Put, 0)], &[]);
}

#[test]
fn an_applied_delete_stands_if_the_others_have_left_the_order_as_its_writer_saw_it() {
    let setup = Setup { life: Life::DeletedAtEdge, ..Setup::of(STOCK) };
    check(setup, Detour::Apply, &[(RemoveLine(0), Form::Put, 0)], &[CountLine(0), RemoveLine(0)]);
}

#[test]
fn an_applied_delete_yields_to_a_value_that_its_writer_has_only_removed() {
    let setup = Setup { life: Life::DeletedAtEdge, ..Setup::of(STOCK) };
    for first in [Remove(0), Set(1)] {
        check(setup, Detour::Apply, &[(first, Form::WholePatch, 0), (Remove(0), Form::Put, 0)], &[Set(0)]);
    }
}

#[test]
fn a_count_that_a_linked_removal_uncovers_brings_no_line_back() {
    let own = [CountLine(0), RemoveLine(0)].map(|action| (action, Form::Put, 1));
    check(Setup::of("lww"), Detour::Link { after: 1 }, &own, &[CountLine(0), CountLine(0), RemoveLine(0)]);
}

#[test]
fn a_value_that_a_linked_removal_uncovers_yields_under_a_resolver_too() {
    let own = [Set(0), Set(1), Remove(1)].map(|action| (action, Form::Put, 1));
    check(Setup::of(STOCK), Detour::Link { after: 1 }, &own, &[Set(1), Remove(1)]);
    for later in [Remove(1), Set(1)] {
        check(Setup { life: Life::CreatedTwice, ..Setup::of(STOCK) }, Detour::Link { after: 0 }, &own[1..], &[later]);
    }
}

#[test]
fn a_further_write_keeps_the_item_that_a_removal_has_spared() {
    let own = [(CountLine(2), Form::Patch, 0), (ClearLines, Form::Put, 0), (Set(0), Form::Put, 0)];
    check(Setup::of("json"), Detour::Restore { has_epoch: true }, &own, &[Set(0), CountLine(2)]);
}

#[test]
fn a_linked_delete_spares_an_edit_that_has_left_no_trace() {
    for has_plugins in [false, true] {
        let setup = Setup { life: Life::DeletedAtEdge, has_plugins, ..Setup::of(STOCK) };
        check(setup, Detour::Link { after: 1 }, &[(Set(0), Form::Put, 1)], &[Set(0)]);
        check(setup, Detour::Link { after: 1 }, &[(ClearLines, Form::Put, 0)], &[RemoveLine(0)]);
    }
}
