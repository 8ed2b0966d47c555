//! What the inputs of a case predict: where a detour may wait, and where it cannot have the result of the direct route. These are the
//! exceptions that the manual lists with the guarantee.

use super::order::{self, Action, Edit, Form};
use super::outcome::Outcome;
use super::play::{Life, Setup};
use super::{Case, Detour, STOCK};

impl Case {
    /// A linked cluster's write is copied to the start of the epoch. A value that it contests there stays a candidate, even if others have
    /// replaced that value since.
    pub(super) fn copy_meets_replaced_value(&self) -> bool {
        let Detour::Link { after } = self.detour else { return false };
        let (before, since) = self.others.split_at(after.min(self.others.len()));
        let has = |edits: &[Edit], own: &Edit| edits.iter().any(|other| other.action == own.action);
        let is_removed = |own: &Edit| since.iter().any(|other| other.action.removes(own.action));
        let [creation, at_core] = self.creations();
        let is_contested = |own: &Edit| has(before, own) || has(&at_core, own);
        self.own.iter().chain(&creation).any(|own| is_contested(own) && (has(since, own) || is_removed(own)))
    }

    pub(super) fn may_wait_with(&self, reason: &str) -> bool {
        let lacks_resolver = self.setup.policy == STOCK && !self.setup.has_plugins;
        self.lacks_base_for(reason)
            || (lacks_resolver && self.setup.life == Life::DeletedAtCore && !self.others.is_empty())
            || (lacks_resolver && !self.contested_and_removed().is_empty())
    }

    /// An edge keeps no base of an acknowledged splice or delete. So it cannot merge these into a later epoch.
    fn lacks_base_for(&self, reason: &str) -> bool {
        let types = |edit: &Edit| matches!(edit.action, Action::Type(_));
        let splices = self.own.iter().any(|edit| types(edit) && edit.form == Form::Splice);
        let has_other_text = self.setup.life == Life::CreatedTwice || self.others.iter().any(types);
        let follows_splice =
            reason.contains("the text has changed") || reason.contains("deletes what the stranded change");
        self.detour == Detour::Restore { has_epoch: true }
            && (splices && has_other_text && follows_splice
                || self.setup.life == Life::DeletedAtEdge && reason.contains("still to be deleted"))
    }

    /// The edits that the creation of the order stands for, at the edge and at the core.
    fn creations(&self) -> [Vec<Edit>; 2] {
        let set = |at| Edit { action: Action::Set(at), form: Form::Put };
        [0..1, 0..2].map(|fields| Vec::from_iter(fields.map(set).filter(|_| self.setup.life == Life::CreatedTwice)))
    }

    pub(super) fn has_contested(&self) -> bool {
        let is_contested = |own: &Edit| self.others.iter().any(|other| other.action == own.action);
        self.setup.life == Life::CreatedTwice || self.own.iter().any(is_contested)
    }

    /// Whether a person has chosen to delete the order. A resolver keeps it unless it is as the writer of the delete saw it.
    pub(super) fn expects_no_order(&self) -> bool {
        self.detour.is_chosen()
            && self.setup.life == Life::DeletedAtEdge
            && (self.setup.policy != STOCK || self.detour.is_retry() || self.replaces_others())
    }

    pub(super) fn may_stay_deleted(&self) -> bool {
        match self.setup.life {
            // A link copies no write without an effect, so nothing brings the order back.
            Life::DeletedAtCore => matches!(self.detour, Detour::Link { .. }) && self.only_removes_in_vain(),
            // The others have changed a value and changed it back.
            Life::DeletedAtEdge => {
                !self.others.is_empty() && self.without_delete(&[], &self.others).order == order::first()
            }
            Life::Shared | Life::CreatedTwice => false,
        }
    }

    /// Whether the edge's own edits replace or repeat all edits of the others.
    fn replaces_others(&self) -> bool {
        let [mut both, mut alone] = [&self.others[..], &[]].map(|others| self.without_delete(&self.own, others));
        both.leave_out(&self.contested_and_removed());
        alone.leave_out(&self.contested_and_removed());
        both.order == alone.order
    }

    /// The direct result of some edits, if nobody deletes the order.
    fn without_delete(&self, own: &[Edit], others: &[Edit]) -> Outcome {
        let setup = Setup { life: Life::Shared, ..self.setup };
        Self { setup, own: own.to_vec(), others: others.to_vec(), ..self.clone() }.directly()
    }

    /// The linked cluster's edits that lose at the start of the epoch, and whose winners the others remove later. The others have then
    /// seen what they would have seen after a direct sync at that start, so their removal counts for both values.
    pub(super) fn overruled_and_removed(&self) -> Vec<Action> {
        let Detour::Link { after } = self.detour else { return Vec::new() };
        let (before, since) = self.others.split_at(after.min(self.others.len()));
        let [creation, _] = self.creations();
        let own = self.own.iter().zip(&self.earlier).chain(creation.iter().zip(&self.earlier));
        let is_overruled = |(own, earlier): &(&Edit, &usize)| {
            self.setup.policy != "json"
                && before.iter().skip(**earlier).any(|other| other.action == own.action)
                && since.iter().any(|other| other.action.removes(own.action))
        };
        own.filter(is_overruled).map(|(own, _)| own.action).collect()
    }

    /// Whether each edit of the edge removes a value that the others have written or removed, and so changes nothing. A removed
    /// line gets no further count.
    fn only_removes_in_vain(&self) -> bool {
        let [_, at_core] = self.creations();
        let is_in_vain = |(at, own): (usize, &Edit)| {
            let is_count = matches!(own.action, Action::CountLine(_));
            self.others.iter().chain(&at_core).any(|other| own.action.removes(other.action))
                || self.have_others_removed(own.action)
                || (is_count && self.own[..at].iter().any(|earlier| earlier.action.removes(own.action)))
        };
        self.own.iter().enumerate().all(is_in_vain)
    }

    fn have_others_removed(&self, removal: Action) -> bool {
        let have = |action: Action| self.others.iter().any(|other| other.action == action);
        match removal {
            Action::Remove(_) => have(removal),
            Action::RemoveLine(_) => have(removal) || have(Action::ClearLines),
            Action::ClearLines => (0..3).all(|line| self.have_others_removed(Action::RemoveLine(line))),
            _ => false,
        }
    }

    /// The values that the others write and then remove, and that the edge writes too.
    pub(super) fn contested_and_removed_by_others(&self) -> Vec<Action> {
        let is_removed =
            |at: usize, edit: &Edit| self.others[at..].iter().any(|later| later.action.removes(edit.action));
        let is_contested = |edit: &Edit| self.own.iter().any(|own| own.action == edit.action);
        let found = self.others.iter().enumerate().filter(|(at, edit)| is_contested(edit) && is_removed(*at, edit));
        found.map(|(_, edit)| edit.action).collect()
    }

    /// The values that both sides write, and that the edge then removes.
    pub(super) fn contested_and_removed(&self) -> Vec<Action> {
        let [creation, at_core] = self.creations();
        let is_removed = |other: &Action| {
            let is_removal = |own: &Edit| own.action.removes(*other);
            let Some(first) = self.own.iter().position(is_removal) else { return false };
            // A whole patch confirms the value only while the edge has it. A person's retry or apply has no confirmations.
            let confirms = !self.detour.is_chosen() && self.own[..first].iter().any(|own| own.form == Form::WholePatch);
            // A field can be set again, but a removed line gets no further count.
            let last = self.own.iter().rposition(is_removal).filter(|_| !matches!(other, Action::CountLine(_)));
            confirms || self.own[..last.unwrap_or(first)].iter().chain(&creation).any(|own| own.action == *other)
        };
        self.others.iter().chain(&at_core).map(|other| other.action).filter(is_removed).collect()
    }
}
