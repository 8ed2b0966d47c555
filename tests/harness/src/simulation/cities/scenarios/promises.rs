//! The scenarios in which a link must keep the promises of one cluster: whole transactions, idempotency keys, and no write that
//! is lost or doubled without a listing.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;
use skerry_api::access::Principal;
use skerry_api::transactions::Transactions as _;
use skerry_host::limits::VERIFIED_EVERY;
use skerry_host::shard::catalog::MemberStep;
use skerry_host::shard::mistake::Mistake;
use skerry_host::shard::read;
use skerry_model::Epoch;
use skerry_model::engine::Write;
use skerry_model::request::Address;
use skerry_model::transaction::{Action, Transaction};

use super::{A_WHILE, BERLIN, LETTER, MUNICH, check, increment, insert_letter};
use crate::checkers::ledger::ListingCause;
use crate::simulation::TICK;
use crate::simulation::cities::Cities;
use crate::simulation::cities::customers::{PAYMENT_DOCUMENTS, Purchase};
use crate::simulation::edges::{COUNTING, GROWING, ORDER_DOCUMENTS, STRICT, address};

const HAMBURG: usize = 2;
/// Long enough for a write to cross a line that works.
const A_MOMENT: Duration = Duration::from_secs(1);
/// After this many writes, a document must have begun an epoch.
const WRITES_OF_AN_EPOCH_MAX: usize = 500;

impl Cities {
    pub(super) fn transfers(&mut self) -> Result<(), String> {
        self.lines.cut(MUNICH, HAMBURG, u64::MAX);
        self.turn_to(MUNICH);
        self.world.pass(A_MOMENT)?;
        for round in 0..100 {
            if round % 8 == 0 {
                self.customers.buy(&self.world.machines[0], MUNICH, Purchase::Payment, false);
                self.world.edges.order();
            }
            for (city, _) in &self.world.linked {
                self.customers.read(city, 0, if round % 2 == 0 { &PAYMENT_DOCUMENTS } else { &ORDER_DOCUMENTS });
            }
            self.world.pass(8 * TICK)?;
        }
        check(self.customers.ledger.lock().transactions() > 0, "no payment has committed")
    }

    pub(super) fn key_elsewhere(&mut self) -> Result<(), String> {
        let at = address(COUNTING, 0);
        let first = self.pay_under_key(BERLIN, &at)?;
        self.world.rest()?;
        check(self.pay_under_key(MUNICH, &at)? == first, "the repeated request has got another ETag")?;
        self.check_count(&at, 30)
    }

    pub(super) fn key_in_both(&mut self) -> Result<(), String> {
        let at = address(COUNTING, 0);
        self.lines.cut_off(BERLIN, u64::MAX);
        self.pay_under_key(BERLIN, &at)?;
        self.pay_under_key(MUNICH, &at)?;
        self.lines.mend();
        self.at_rest(&at)?;
        self.allow(ListingCause::Repeated, COUNTING);
        check(!self.world.listed()?.is_empty(), "a key that two clusters have executed is not listed")
    }

    pub(super) fn key_of_lost_cluster(&mut self) -> Result<(), String> {
        let at = address(COUNTING, 0);
        self.lines.cut_off(BERLIN, u64::MAX);
        self.pay_under_key(MUNICH, &at)?;
        self.pay_under_key(BERLIN, &at)?;
        self.world.pass(A_WHILE)?;
        self.lines.mend();
        let (end, once) = (self.world.now() + 2 * A_WHILE, self.world.shown_by_voters());
        while self.world.shown_by_voters() == once {
            check(self.world.now() < end, "the second payment does not arrive")?;
            self.world.pass(TICK)?;
        }
        self.lines.cut_off(BERLIN, u64::MAX);
        self.destroy_next()?;
        self.allow(ListingCause::Repeated, COUNTING);
        check(!self.world.listed()?.is_empty(), "a key that two clusters have executed is not listed")
    }

    pub(super) fn late_write(&mut self) -> Result<(), String> {
        let at = address(GROWING, 0);
        self.patch(BERLIN, &at, json!({ "first": 1 }))?;
        self.world.rest()?;
        self.lines.cut_off(BERLIN, u64::MAX);
        self.patch(MUNICH, &at, json!({ "late": 1 }))?;
        self.must_write(MUNICH, &at, insert_letter())?;
        self.end_epoch(&at)?;
        // Hamburg has the late writes too, so all three clusters rebase them.
        self.world.pass(A_MOMENT)?;
        self.lines.mend();
        let view = self.at_rest(&at)?;
        check(view.contains("late") && view.contains(LETTER), "a late write is gone")
    }

    pub(super) fn late_increments(&mut self) -> Result<(), String> {
        let (at, mut sum) = (address(COUNTING, 0), 0);
        self.world.pass(A_WHILE)?;
        for (round, city) in (0..12).zip((0..3).cycle()) {
            let [at_core, at_edge] = [2 * round, 2 * round + 1].map(|digit| 3u64.pow(digit));
            self.must_write(city, &at, increment(at_core))?;
            self.world.edges.write(at.clone(), increment(at_edge));
            self.world.pass(10 * TICK)?;
            sum += at_core + at_edge;
        }
        self.check_count(&at, sum)?;
        check(self.epoch(&at).is_some_and(|epoch| epoch.get() > 1), "the counter has begun no epochs")
    }

    pub(super) fn difference(&mut self) -> Result<(), String> {
        let at = address(COUNTING, 0);
        self.world.pass(A_WHILE)?;
        self.lines.cut(MUNICH, HAMBURG, u64::MAX);
        Mistake::make_on_this_thread(Some(Mistake::OwnChangesOnly));
        self.must_write(MUNICH, &at, increment(1))?;
        self.turn_to(HAMBURG);
        let (services, end) =
            (self.world.machines[0].services().ok_or("no node runs")?, self.world.now() + 2 * VERIFIED_EVERY);
        while services.links.counts().differences.load(Ordering::Relaxed) == 0 {
            check(self.world.now() < end, "no difference is reported")?;
            self.world.pass(A_MOMENT)?;
        }
        Mistake::make_on_this_thread(None);
        // The audit at the end expects no further report.
        services.links.counts().differences.fetch_sub(1, Ordering::Relaxed);
        self.check_count(&at, 1)
    }

    pub(super) fn older_folder(&mut self) -> Result<(), String> {
        let at = address(COUNTING, 0);
        self.must_write(MUNICH, &at, increment(1))?;
        self.world.rest()?;
        let copies = self.world.copy_disks();
        self.must_write(MUNICH, &at, increment(243))?;
        self.world.rest()?;
        self.lines.cut_off(MUNICH, u64::MAX);
        self.world.revert(copies)?;
        // The new log becomes longer than the lost one.
        (0..27).try_for_each(|_| self.must_write(MUNICH, &at, increment(3)))?;
        self.lines.mend();
        self.check_count(&at, 1 + 243 + 27 * 3)?;
        let reverts = self.world.machines[0].services().map(|it| it.links.counts().reverts.load(Ordering::Relaxed));
        check(reverts > Some(0), "the cluster has not noticed that it was reverted")
    }

    pub(super) fn sale_of_removed_cluster(&mut self) -> Result<(), String> {
        let (at, text) = (address(COUNTING, 0), address(GROWING, 0));
        self.patch(MUNICH, &text, json!({ "first": 1 }))?;
        self.world.rest()?;
        self.lines.cut_off(MUNICH, u64::MAX);
        self.must_write(MUNICH, &at, increment(9))?;
        // The edge builds on a change that Berlin lacks, so it cannot send the same bytes there.
        self.patch(MUNICH, &text, json!({ "munich": 1 }))?;
        self.world.pass(A_MOMENT)?;
        self.world.edges.write(at.clone(), increment(1));
        self.world.edges.write(text.clone(), insert_letter());
        self.world.pass(A_MOMENT)?;
        self.turn_to(BERLIN);
        self.remove(self.ids[MUNICH])?;
        self.move_edge_here();
        self.world.pass(3 * A_MOMENT)?;
        check(self.open_conflicts(&at).is_some(), "the edge has not brought its sale")?;
        self.lines.mend();
        self.link_again(MUNICH)?;
        self.check_count(&at, 10)?;
        check(self.view(&text).contains(LETTER), "the edge's letter is gone")
    }

    pub(super) fn interrupted_move(&mut self, requests: u64, has_epochs: bool) -> Result<(), String> {
        let (at, text) = (address(COUNTING, 0), address(GROWING, 0));
        self.patch(MUNICH, &text, json!({ "first": 1 }))?;
        self.world.rest()?;
        self.lines.cut_off(MUNICH, u64::MAX);
        self.world.edges.write(text.clone(), insert_letter());
        // Each order is a push of its own, so the line can break between two changes to one document.
        for digit in 0..5 {
            self.world.edges.write(at.clone(), increment(3u64.pow(digit)));
            self.world.edges.order();
            self.world.pass(A_MOMENT / 4)?;
        }
        self.world.edges.write(text.clone(), Write::Patch(json!({ "last": 1 })));
        self.world.pass(A_MOMENT)?;
        let (_, sold) = self.world.shown_by_voters().pop().ok_or("no node runs")?;
        self.turn_to(BERLIN);
        self.remove(self.ids[MUNICH])?;
        self.move_edge_here();
        self.world.edges.break_last_wire_after(requests);
        self.world.pass(3 * A_MOMENT)?;
        self.lines.mend();
        self.link_again(MUNICH)?;
        self.world.pass(A_WHILE / 2)?;
        let (_, shown) = self.world.shown_by_voters().pop().ok_or("no node runs")?;
        for name in ORDER_DOCUMENTS.iter().chain([&at, &text]).map(ToString::to_string) {
            let [found, right] = [&shown, &sold].map(|all| all[&name].as_ref().map(|(view, _)| view));
            check(found == right, &format!("while the edge is away, {name} is {found:?}, not {right:?}"))?;
        }
        if has_epochs {
            self.end_epoch(&text)?;
        }
        self.world.edges.break_last_wire_after(u64::MAX);
        self.check_count(&at, 121)?;
        check(self.view(&text).matches(LETTER).count() == 1, "the edge's letter does not count once")
    }

    pub(super) fn claimant_lost(&mut self, has_cancelled: bool) -> Result<(), String> {
        let (at, text) = (address(COUNTING, 0), address(GROWING, 0));
        self.patch(MUNICH, &text, json!({ "first": 1 }))?;
        self.world.pass(A_WHILE)?;
        self.lines.cut_off(MUNICH, u64::MAX);
        self.world.edges.write(at.clone(), increment(1));
        self.world.edges.write(text, insert_letter());
        self.world.pass(A_MOMENT)?;
        self.turn_to(BERLIN);
        self.remove(self.ids[MUNICH])?;
        self.move_edge_here();
        self.world.pass(A_WHILE)?;
        check(self.open_conflicts(&at).is_some(), "the edge has not brought its sale")?;
        self.lines.mend();
        if !has_cancelled {
            self.lines.cut_off(BERLIN, u64::MAX);
        }
        self.turn_to(HAMBURG);
        self.link_again(MUNICH)?;
        self.world.pass(A_WHILE)?;
        self.destroy_next()?;
        self.world.pass(A_WHILE)?;
        let listed = self.world.listed()?;
        if has_cancelled {
            return self.check_count(&at, 1).and(check(listed.is_empty(), "a cancelled duplicate is listed"));
        }
        self.customers.ledger.lock().link_again();
        check(listed.len() == 4, &format!("two clusters have two duplicates each, but the list is {listed:?}"))
    }

    pub(super) fn two_homes(&mut self) -> Result<(), String> {
        let at = address(STRICT, 0);
        self.lines.cut_off(BERLIN, u64::MAX);
        self.patch(BERLIN, &at, json!({ "berlin": 1 }))?;
        self.turn_to(MUNICH);
        self.remove(self.ids[BERLIN])?;
        self.patch(MUNICH, &at, json!({ "munich": 1 }))?;
        self.lines.mend();
        self.link_again(BERLIN)?;
        self.allow(ListingCause::Overwritten, STRICT);
        let mut all = self.at_rest(&at)?;
        self.world.listed()?.iter().for_each(|listing| all += &String::from_utf8_lossy(&listing.content));
        check(all.contains("berlin") && all.contains("munich"), "a strict write is neither shown nor listed")
    }

    pub(super) fn deleted_collection(&mut self) -> Result<(), String> {
        self.turn_to(MUNICH);
        self.customers.buy(&self.world.machines[0], MUNICH, Purchase::Rent, false);
        self.world.pass(3 * A_MOMENT)?;
        self.lines.cut_off(BERLIN, u64::MAX);
        self.customers.buy(&self.world.machines[0], MUNICH, Purchase::Rent, false);
        self.recreate_stalls()?;
        self.lines.mend();
        self.world.await_same_ledger()?;
        self.world.pass(A_MOMENT)?;
        let listed = self.world.listed()?;
        check(listed.len() == 1, &format!("the home had not seen one document, but the list is {listed:?}"))
    }

    pub(super) fn reset_before_link(&mut self) -> Result<(), String> {
        let at = address(COUNTING, 0);
        for write in [increment(1), Write::Delete, increment(9)] {
            self.must_write(MUNICH, &at, write)?;
        }
        self.must_write(BERLIN, &at, increment(243))?;
        self.link()?;
        self.check_count(&at, 243 + 9)
    }

    pub(super) fn node_replaced(&mut self) -> Result<(), String> {
        let (old, (new, to)) = (self.world.machines[0].id, self.world.plan.spares[0].clone());
        self.world.start(1);
        self.world.leaving.insert(old);
        for step in [MemberStep::Add(new, to), MemberStep::Remove(old)] {
            let asked = usize::from(matches!(step, MemberStep::Remove(_)));
            let changed = self.world.call(asked, A_WHILE, |it| async move { it.membership.change_members(step).await });
            changed?.ok_or("the members have not changed")?.map_err(|problem| problem.to_string())?;
            self.world.settle()?;
            self.world.pass(3 * A_MOMENT)?;
        }
        self.world.power_off(0);
        let at = address(COUNTING, 0);
        self.must_write(MUNICH, &at, increment(1))?;
        self.check_count(&at, 1)
    }

    /// Writes at the home until a document begins a new epoch.
    fn end_epoch(&mut self, at: &Address) -> Result<(), String> {
        self.turn_to(BERLIN);
        let (before, mut writes) = (self.epoch(at), 0..WRITES_OF_AN_EPOCH_MAX);
        while self.epoch(at) == before {
            let number = writes.next().ok_or("the home begins no epoch")?;
            self.patch(BERLIN, at, json!({ "filling": format!("{number:0>100}") }))?;
        }
        Ok(())
    }

    /// At the cluster in front.
    fn epoch(&self, at: &Address) -> Option<Epoch> {
        let node = self.world.machines[0].node()?;
        let state = &node.shard_of(&at.collection, &at.key).state;
        Some(read::head(&state.store(), state.catalog().collection(&at.collection)?.id, &at.key).ok()??.epoch)
    }

    /// Adds 30 to a counter, always under the same key. Returns the ETag in the answer.
    fn pay_under_key(&mut self, city: usize, at: &Address) -> Result<String, String> {
        self.turn_to(city);
        let actions = vec![(at.clone(), Action::Write(increment(30).into()))];
        let answer = self.world.call(0, A_WHILE, |services| async move {
            let (transaction, key) = (Transaction::new(actions)?, "payment".parse()?);
            services.transactions.run(&Principal::local_operator(), transaction, Some(key)).await
        });
        let committed = answer?.ok_or("a payment got no answer")?.map_err(|problem| problem.to_string())?;
        Ok(committed.documents[at].stamp.as_ref().ok_or("the answer has no ETag")?.etag.0.clone())
    }
}
