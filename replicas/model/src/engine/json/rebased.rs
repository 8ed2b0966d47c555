//! Writes the result of a [rebase](crate::engine::rebase::rebase), and lists the values that have lost.

use super::JsonDocument;
use super::provenance::Loser;
use super::repair::listing;
use super::write::{Action, PathWrite};
use crate::engine::rebase::{Rebased, add_hidden_candidates};
use crate::engine::{Basis, Delta, Error, MergeDocument as _, Write, WriteContext};
use crate::ids::Origin;
use crate::policy::{Candidate, Chooser};

impl JsonDocument {
    /// A quick test. Other repairs pass it too.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_listed_losers(&self) -> bool {
        self.shape.has_repairs
    }

    /// The listing has the time `listed_ms`. An earlier write of the same author that is rebased later does not end it.
    ///
    /// # Errors
    /// The errors of [`MergeDocument::apply`](crate::engine::MergeDocument::apply). After one, the document must not be used again.
    #[doc(hidden)]
    pub fn apply_rebased(
        &mut self,
        Rebased { write, late }: &Rebased,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
        listed_ms: i64,
    ) -> Result<Option<Delta>, Error> {
        let author = context.author.origin.name();
        // The core has many clients under its name.
        let is_own = |candidate: &Candidate| author != Origin::core() && candidate.origin == author.as_str();
        let mut losers = late.losers.clone();
        add_hidden_candidates(&mut losers, self, basis.chooser.unwrap_or(Chooser::Lww))?;
        for (lost, in_merge) in losers.iter_mut().zip(&late.losers) {
            // The writer has seen and replaced its own earlier values.
            lost.candidates.retain(|candidate| !is_own(candidate) || in_merge.candidates.contains(candidate));
        }
        // A write that has lost everywhere still leaves a change, by which others know that it has arrived.
        // And an edit of an earlier version brings a deleted document back, even if others have written the same.
        let revives = self.deleted && context.base.is_some() && *write != Write::Delete;
        let basis = Basis { is_needed: basis.is_needed || !losers.is_empty() || revives, ..basis.after(late) };
        let Some(written) = self.apply_seen(write, context, basis)? else { return Ok(None) };
        let loser = |candidate| Loser { is_own: is_own(&candidate), candidate, lines: None };
        let mut writes = listing(losers, &loser);
        writes.extend(late.returned.iter().map(|path| PathWrite { path: path.clone(), action: Action::MarkReturn }));
        self.add_listing(written, &writes, &WriteContext { time_ms: listed_ms, ..*context }, basis).map(Some)
    }
}
