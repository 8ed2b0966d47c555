//! Takes the reports in which edges offer their [refused work](skerry_channel::refused), and ask what has become of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::try_join_all;
use skerry_api::access::Principal;
use skerry_channel::limits::OFFERED_BYTES_MAX;
use skerry_channel::refused::RefusedWrite;
use skerry_channel::refused::{RefusedWork, Ticket, WorkFate, WorkReport};
use skerry_model::attachment::Attachment;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Origin, ShardId};

use super::SyncService;
use super::frames::failed;
use crate::documents::refused::decider_of;
use crate::env::executor::compute;
use crate::evaluate::storage_problem;
use crate::shard::format::Format;
use crate::shard::keys::decided::WorkOutcome;
use crate::shard::keys::refused::{self, ListedWork, Room};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::read;

impl SyncService {
    /// Returns the fate of each ticket, or none before format 16.
    pub(super) async fn take_report(
        &self,
        report: Arc<WorkReport>,
        replica: Origin,
        sender: &Principal,
    ) -> Result<Vec<WorkFate>, Problem> {
        self.admit(&replica)?;
        if self.node.shards().iter().any(|shard| shard.state.catalog().format < Format::SELECTORS) {
            return Ok(Vec::new());
        }
        let bytes: usize = report.offers.iter().map(|(_, work)| work.bytes()).sum();
        if bytes > OFFERED_BYTES_MAX {
            let detail = format!("the report offers {bytes} bytes of work, the limit is {OFFERED_BYTES_MAX}");
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        let homes = report.tickets().map(|ticket| self.home(ticket)).collect::<Option<BTreeSet<_>>>();
        let homes =
            homes.ok_or_else(|| Problem::new(ProblemKind::Malformed, "a ticket names no shard of this cluster"))?;
        let shard = |id: ShardId| self.node.shard(id).expect("it is the home of a ticket");
        try_join_all(homes.into_iter().map(|home| self.node.read_index(shard(home)))).await?;
        let (service, asked, sender) = (self.clone(), Arc::clone(&report), sender.clone());
        let effects = self.read_aside(move || service.effects(&asked, &replica, &sender)).await?;
        try_join_all(effects.into_iter().map(|(home, effect)| self.node.log(shard(home), effect))).await?;
        let service = self.clone();
        self.read_aside(move || report.tickets().map(|ticket| service.fate(ticket)).collect()).await
    }

    fn home(&self, ticket: &Ticket) -> Option<ShardId> {
        let (cluster, shard) = ticket.home?;
        (cluster == self.node.peers().founding().cluster && self.node.shard(shard).is_some()).then_some(shard)
    }

    /// The effects of a report, each with its shard. Most reports have none.
    fn effects(
        &self,
        report: &WorkReport,
        replica: &Origin,
        sender: &Principal,
    ) -> Result<Vec<(ShardId, RepeatableEffect)>, read::Error> {
        let writer = sender.signature().name().to_owned();
        let catalog = self.newest_local_catalog();
        let (time_ms, mut effects) = (i64::try_from(self.node.clock().now_ms()).unwrap_or(i64::MAX), Vec::new());
        let may_list = |work: &RefusedWork| {
            let merges = |name| catalog.collection(name).is_some_and(|known| known.policy.merges());
            work.writes
                .iter()
                .all(|write| merges(&write.at.collection) && sender.rights.allow_writes_in(&write.at.collection))
                && work.check().is_ok()
        };
        let needs_rights = |work: &RefusedWork| {
            let has_files = |write: &RefusedWrite| Attachment::named_in(write.edit.json()).next().is_some();
            catalog.format >= Format::CUSTODY && work.writes.iter().any(has_files)
        };
        // An older node would store the entry without its cursor, and a stale form would then be applied as a creation.
        let fits_format = |work: &RefusedWork| {
            catalog.format >= Format::CUSTODY || work.writes.iter().all(|write| write.cursor.is_none())
        };
        let mut by_home = BTreeMap::<_, Vec<_>>::new();
        for (ticket, work) in report.offers.iter().filter(|(_, work)| may_list(work) && fits_format(work)) {
            let home = self.node.shard_of(&work.writes[0].at.collection, &work.writes[0].at.key);
            if self.home(ticket) == Some(home.id)
                && self.fate(ticket)? == WorkFate::Absent
                && !self.documents.is_any_erased(work.writes.iter().map(|write| &write.at))?
            {
                by_home.entry(home.id).or_default().push((ticket, work));
            }
        }
        for shard in self.node.shards() {
            let rows = shard.state.store();
            let mut ended = Vec::new();
            let mut decided = Vec::new();
            if let Some(offered) = by_home.remove(&shard.id) {
                let mut room = Room::of(&rows, &writer)?;
                let listed = offered.into_iter().filter(|(_, work)| room.take(work)).map(|(ticket, work)| ListedWork {
                    id: ticket.id(),
                    timeline: ticket.timeline,
                    writer: writer.clone(),
                    replica: replica.clone(),
                    time_ms,
                    catalog: catalog.version,
                    writer_rights: needs_rights(work).then(|| Arc::clone(&sender.rights)),
                    work: work.clone(),
                });
                let listed = Some(listed.collect::<Vec<_>>()).filter(|listed| !listed.is_empty());
                effects.extend(listed.map(|listed| (shard.id, RepeatableEffect::ListWork(listed))));
            }
            // A retry consumes the id only in the shards that it writes, which need not include the one with the entry.
            let tickets =
                report.listed.iter().map(|it| (it, false)).chain(report.discarded.iter().map(|it| (it, true)));
            for (ticket, is_discarded) in tickets.filter(|(ticket, _)| self.home(ticket) == Some(shard.id)) {
                let outcome = match self.fate(ticket)? {
                    WorkFate::Applied => WorkOutcome::Retried,
                    WorkFate::Listed if !is_discarded => continue,
                    WorkFate::Listed | WorkFate::Discarded | WorkFate::Absent => WorkOutcome::Discarded,
                };
                let Some(listed) = refused::read(&rows, ticket.id())? else { continue };
                match decider_of(&self.node, &listed, writer.clone(), outcome)? {
                    Some(decider) => decided.push((ticket.id(), decider)),
                    None => ended.push(ticket.id()),
                }
            }
            effects.extend((!decided.is_empty()).then_some((shard.id, RepeatableEffect::DecideWork(decided))));
            effects.extend((!ended.is_empty()).then_some((shard.id, RepeatableEffect::DiscardWork(ended))));
        }
        Ok(effects)
    }

    fn fate(&self, ticket: &Ticket) -> Result<WorkFate, read::Error> {
        let (id, mut fate) = (ticket.id(), WorkFate::Absent);
        for shard in self.node.shards() {
            let rows = shard.state.store();
            // In this order, because the entry may be consumed between the two reads.
            if self.home(ticket) == Some(shard.id) && refused::is_listed(&rows, id)? {
                fate = WorkFate::Listed;
            }
            if let Some(consumed) = refused::consumed(&rows, id)? {
                return Ok(consumed);
            }
        }
        Ok(fate)
    }

    pub(super) async fn read_aside<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, read::Error> + Send + 'static,
    ) -> Result<T, Problem> {
        compute(self.node.readers(), read).await.ok_or_else(failed)?.map_err(|error| storage_problem(&error))
    }
}
