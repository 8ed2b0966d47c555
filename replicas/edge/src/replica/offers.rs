//! Offers stranded work to the core, and drops it here once somebody has applied or discarded it there
//! ([`skerry_channel::refused`]).
//!
//! Work that the core may have is not offered: it would count twice. Nor is a settlement, whose conflict only this edge knew.

use skerry_channel::creation::SelectedCreation;
use skerry_channel::limits::{OFFERED_BYTES_MAX, OFFERS_MAX, REFUSAL_CHARS_MAX, REPORTED_TICKETS_MAX};
use skerry_channel::message::Refusal;
use skerry_channel::refused::{Base, Edit, RefusedWork, RefusedWrite, Ticket, WorkFate, WorkReport};
use skerry_channel::{envelope, reissue};
use skerry_model::compat::reason::Reason;
use skerry_model::request::Address;
use skerry_model::{ClusterId, Nonce};
use skerry_store::{Direction, Limit};

use super::outbox::EVERYTHING;
use super::stranded::{RESTORED, StrandedRow};
use super::{Error, Replica, RequestError, StrandedId, stored_value};
use crate::keys::offer::{Offer, ROWS};
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::keys::stranded::{self, Stranded};
use crate::keys::transaction::Positions;
use crate::limits::OFFER_AGAIN_MS;

/// The search for work to offer.
#[derive(Clone, Copy)]
pub(super) struct OfferSearch {
    next: Unoffered,
    /// When to offer again the work that the core has declined, by [`Clock::counted_ms`](skerry_model::env::Clock::counted_ms). Other
    /// edges of the same writer may have made room by then.
    retry_ms: Option<u64>,
}

#[derive(Clone, Copy)]
enum Unoffered {
    After(Option<StrandedId>),
    Nothing,
}

impl OfferSearch {
    pub(super) const FROM_START: Self = Self { next: Unoffered::After(None), retry_ms: None };
}

#[doc(hidden)]
impl Replica {
    /// A report with the next offers, of about `bytes`, which may be empty. `None` if all work was offered. Send it only after
    /// [`Replica::commit`] has returned.
    ///
    /// # Errors
    /// [`Error`].
    pub fn next_offers(&mut self, bytes: usize) -> Result<Option<WorkReport>, Error> {
        if self.offers.retry_ms.is_some_and(|retry_ms| self.clock.counted_ms() >= retry_ms) {
            self.offer_again();
        }
        let (Some(cluster), Unoffered::After(mut after), 1..) =
            (self.listing_cluster(), self.offers.next, self.stranded)
        else {
            return Ok(None);
        };
        let (mut report, mut total) = (WorkReport::default(), 0);
        for _ in 0..OFFERS_MAX {
            let Some(id) = self.stranded(after, 1)?.pop().map(|next| next.id) else {
                self.offers.next = Unoffered::Nothing;
                return Ok(Some(report));
            };
            let (positions, members) = self.stranded_with(id).map_err(fatal)?;
            if let Some((ticket, work)) = self.offer(cluster, positions, &members)? {
                total += work.bytes();
                if total > bytes.min(OFFERED_BYTES_MAX) && !report.offers.is_empty() {
                    break;
                }
                self.put_offer(&Offer { ticket, stranded: Some(positions) });
                report.offers.push((ticket, work));
            }
            after = Some(id);
        }
        self.offers.next = Unoffered::After(after);
        Ok(Some(report))
    }

    /// A report about earlier offers after an id, and the last id that it covers. `None` if there are no further ones.
    ///
    /// # Errors
    /// [`Error`].
    pub fn earlier_offers(&self, after: Option<Nonce>) -> Result<Option<(WorkReport, Nonce)>, Error> {
        let Some(cluster) = self.listing_cluster() else { return Ok(None) };
        let range = after.into_iter().fold(ROWS.all(), |all, id| all.behind(ROWS.key(id), Direction::Forward));
        let (mut report, mut last) = (WorkReport::default(), None);
        for (_, row) in self.table.scan(&range, Limit::rows(REPORTED_TICKETS_MAX))? {
            let Offer { ticket, stranded } = ROWS.decode(&row)?;
            last = Some(ticket.id());
            if ticket.home.is_some_and(|(home, _)| home == cluster) {
                if stranded.is_some() { &mut report.listed } else { &mut report.discarded }.push(ticket);
            }
        }
        Ok(last.map(|last| (report, last)))
    }

    /// Handles the core's answer to a report.
    ///
    /// # Errors
    /// [`Error`].
    pub fn take_fates(&mut self, report: &WorkReport, fates: &[WorkFate]) -> Result<(), Error> {
        for (at, (ticket, fate)) in
            report.tickets().zip(fates).enumerate().filter(|(_, (_, fate))| **fate != WorkFate::Listed)
        {
            let Some(Offer { stranded, .. }) = stored_value(&self.table, &ROWS, ticket.id())? else { continue };
            self.table.delete(ROWS.key(ticket.id()));
            // The entry has made room for work that the core has declined.
            if *fate != WorkFate::Absent && self.offers.retry_ms.is_some() {
                self.offer_again();
            }
            let Some(positions) = stranded else { continue };
            // The next offer must tell a restored core that it may have applied the work already.
            if *fate == WorkFate::Absent && ticket.timeline != self.identity.home.map(|home| home.timeline) {
                self.pin_ticket(*ticket, positions)?;
            }
            match (fate, self.stranded_at(positions)?) {
                // The work may be stranded again by now, under other positions.
                (_, members) if members.is_empty() => self.offer_again(),
                (WorkFate::Applied | WorkFate::Discarded, members) => {
                    tracing::info!(
                        position = positions.first,
                        ?fate,
                        "somebody at the core has decided about stranded work"
                    );
                    self.forget_stranded(positions, &members);
                }
                // The offer was lost, or the core was restored.
                _ if at >= report.offers.len() => self.offer_again(),
                _ => {
                    tracing::warn!(position = positions.first, "the core does not list stranded work: it stays here");
                    self.offers.retry_ms.get_or_insert(self.clock.counted_ms() + OFFER_AGAIN_MS);
                }
            }
        }
        Ok(())
    }
}

impl Replica {
    pub(super) const fn offer_again(&mut self) {
        self.offers = OfferSearch::FROM_START;
    }

    /// The ticket of stranded work. A retry that was refused again keeps the ticket of the first refusal. `None` if the work is
    /// never offered.
    pub(super) fn ticket(&self, members: &[StrandedRow]) -> Result<Option<Ticket>, Error> {
        let ticket = match (members.iter().find_map(|(_, row)| Ticket::in_frame(&row.entry.change)), members) {
            (Some(inherited), _) => inherited,
            (None, [(slot, first), ..]) if members.iter().all(|(_, row)| can_be_offered(row)) => {
                let local = self.local(*slot, &first.entry)?;
                Ticket::new(&local.original(), slot.position, local.change.time_ms)
            }
            (None, _) => return Ok(None),
        };
        Ok(Some(stored_value(&self.table, &ROWS, ticket.id())?.map_or(ticket, |offer| offer.ticket)))
    }

    /// Whether only this edge knows of stranded work that it may offer.
    pub(super) fn is_unoffered(&self, work: &StrandedRow) -> Result<bool, Error> {
        let ticket = self.ticket(std::slice::from_ref(work))?;
        let is_first_refusal = Ticket::in_frame(&work.1.entry.change).is_none();
        Ok(is_first_refusal && ticket.is_some_and(|ticket| ticket.home.is_none()))
    }

    /// Writes the tickets of offered work into its changes. A move renames the changes, and the work would be offered again.
    pub(super) fn pin_tickets(&mut self) -> Result<(), Error> {
        for (_, row) in self.table.scan(&ROWS.all(), EVERYTHING)? {
            let Offer { ticket, stranded: Some(positions) } = ROWS.decode(&row)? else { continue };
            self.pin_ticket(ticket, positions)?;
        }
        Ok(())
    }

    fn pin_ticket(&mut self, ticket: Ticket, positions: Positions) -> Result<(), Error> {
        for (slot, mut member) in self.stranded_at(positions)? {
            if Ticket::in_frame(&member.entry.change).is_none() {
                member.entry = member.entry.with_ticket(ticket)?;
                self.table.put(stranded::ROWS.key(slot), stranded::ROWS.encode(&member));
            }
        }
        Ok(())
    }

    /// Notes that the core must no longer list the work.
    pub(super) fn withdraw(&mut self, ticket: Option<Ticket>) {
        if let Some(ticket) = ticket.filter(|ticket| ticket.home.is_some()) {
            self.put_offer(&Offer { ticket, stranded: None });
        }
    }

    /// `None` if the core is too old to list work.
    fn listing_cluster(&self) -> Option<ClusterId> {
        (self.identity.protocol >= Some(envelope::PROTOCOL)).then_some(self.identity.home?.cluster)
    }

    fn put_offer(&mut self, offer: &Offer) {
        self.table.put(ROWS.key(offer.ticket.id()), ROWS.encode(offer));
    }

    /// `None` if the work is not to be sent to this cluster now.
    fn offer(
        &mut self,
        cluster: ClusterId,
        positions: Positions,
        members: &[StrandedRow],
    ) -> Result<Option<(Ticket, RefusedWork)>, Error> {
        let Some(ticket) = self.ticket(members)? else { return Ok(None) };
        if let Some(offer) = stored_value(&self.table, &ROWS, ticket.id())? {
            if offer.stranded != Some(positions) {
                self.put_offer(&Offer { stranded: Some(positions), ..offer });
            }
            return Ok(None);
        }
        let is_whole = positions.first == positions.last || self.size_of(positions)?.is_some();
        if !is_whole || ticket.home.is_some_and(|(home, _)| home != cluster) {
            return Ok(None);
        }
        let mut members: Vec<_> = members.iter().collect();
        members.sort_by_key(|(_, row)| row.is_unlisted);
        let mut writes = Vec::with_capacity(members.len());
        for (_, row) in &members {
            let collection =
                self.collection_of(row)?.filter(|it| can_be_offered(row) && self.known.may_write_in(&it.name));
            let Some(collection) = collection else { return Ok(None) };
            writes.extend(refused_write(
                Address { collection: collection.name.clone(), key: row.entry.place()?.key },
                &row.entry,
            ));
        }
        let (slot, Stranded { entry, refusal: Refusal { kind, detail }, .. }) = members[0];
        let refusal = Refusal { kind: kind.clone(), detail: detail.chars().take(REFUSAL_CHARS_MAX).collect() };
        let work = RefusedWork { time_ms: entry.change()?.time_ms, refusal, writes };
        Ok((work.bytes() <= OFFERED_BYTES_MAX)
            .then(|| (ticket.offered_to(cluster, slot.shard, self.identity.home.map(|home| home.timeline)), work)))
    }
}

fn can_be_offered(Stranded { entry, refusal, .. }: &Stranded) -> bool {
    let is_in_doubt = Reason::of_stranded(&refusal.detail) == Some(Reason::InDoubt);
    // A linked cluster that is away may have the original of a reissue.
    let is_reissue = !reissue::originals(&entry.change).is_empty();
    let core_may_have_it = is_in_doubt || is_reissue || refusal.kind == RESTORED || entry.withdrawn.is_some();
    !core_may_have_it && !matches!(entry.operation, Operation::Settle { .. } | Operation::Nothing)
}

fn refused_write(at: Address, entry: &OutboxEntry) -> Option<RefusedWrite> {
    let whole = entry.seen.clone().map(Base::Whole);
    let (base, edit) = match entry.operation.clone() {
        Operation::Put { document, seen } => (seen.map(Base::Whole), Edit::Put(document)),
        Operation::Patch { patch, seen } => (whole.or(seen.map(Base::Named)), Edit::Patch(patch)),
        Operation::Delete => (whole, Edit::Delete),
        Operation::Operate { operation, texts } => (whole, Edit::Operation(operation, texts)),
        Operation::Settle { .. } | Operation::Nothing => return None,
    };
    let cursor = SelectedCreation::in_frame(&entry.change).map(|creation| creation.cursor);
    Some(RefusedWrite { at, base: base.unwrap_or(Base::None), edit, is_create_only: entry.create_only, cursor })
}

fn fatal(error: RequestError) -> Error {
    error.refusal().expect_err("the work was just listed")
}
