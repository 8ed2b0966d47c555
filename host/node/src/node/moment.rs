//! Moments in the past, as requests name them, and when a replica has everything up to such a moment.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::try_join_all;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::Moment;
use skerry_model::{Scn, Timeline, VersionId};
use tokio::time::Instant;

use super::Node;
use super::refused::Refused;
use super::shard::Shard;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::evaluate::storage_problem;
use crate::node::limits::{CUT_PAUSE, READ_TIMEOUT};
use crate::shard::keys::clock::{is_ahead, misdated};
use crate::shard::keys::feed;
use crate::shard::record::Effect;

impl Node {
    /// The newest version that a reader at this moment can see, in any shard.
    ///
    /// # Errors
    /// A problem if the text names no moment, or one in the future or on another timeline.
    pub fn newest_at(&self, moment: &Moment) -> Result<VersionId, Problem> {
        let version = self.version_of(moment, "as_of", "an SCN, an ETag or now")?;
        let now = self.clock().now_ms();
        let reached = self.shards().iter().map(|shard| shard.state.progress().scn).max().unwrap_or(Scn::ZERO);
        let is_time = moment.0.trim_matches('"').parse::<jiff::Timestamp>().is_ok();
        if is_time
            && version.scn.millis() <= now
            && is_ahead(reached, now)
            && !self.has_written_in_time(version, now)?
        {
            return Err(Problem::new(ProblemKind::PastHorizon, misdated(version.scn, reached)));
        }
        // After a wrong clock, the SCNs of real versions lie in the future.
        if version.scn.millis() > now && (is_time || version.scn > reached) {
            let now = jiff::Timestamp::from_millisecond(i64::try_from(now).unwrap_or(i64::MAX)).unwrap_or_default();
            let detail = format!("as_of {} lies in the future: it is {now:.0}", moment.0);
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        Ok(version)
    }

    /// Whether a write after this version has an SCN that is not ahead. Then all earlier writes have the SCNs of their times.
    fn has_written_in_time(&self, after: VersionId, now_ms: u64) -> Result<bool, Problem> {
        for shard in self.shards() {
            let next = feed::first_after(&shard.state.store(), after).map_err(|error| storage_problem(&error))?;
            if next.is_some_and(|next| !is_ahead(next.scn, now_ms)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The last version up to a moment that the `parameter` of a request names. `others` are the forms that the parameter
    /// takes besides a time, for the error.
    pub fn version_of(&self, moment: &Moment, parameter: &str, others: &str) -> Result<VersionId, Problem> {
        let Some((timeline, version)) = parse(&moment.0) else {
            let detail =
                format!("{parameter} is {:?}, but must be a time such as 2026-03-29T14:03:00Z, {others}", moment.0);
            return Err(Problem::new(ProblemKind::Malformed, detail));
        };
        if timeline.is_some_and(|timeline| timeline != self.timeline()) {
            let detail = "this version is of an earlier timeline: the cluster was restored or recovered since then";
            return Err(Problem::new(ProblemKind::PastHorizon, detail));
        }
        Ok(version)
    }

    /// The SCN that a client has got with an earlier answer, and now names in `parameter`.
    ///
    /// # Errors
    /// A problem if the text names no moment, or one in the future or on another timeline.
    pub fn session_scn(&self, moment: &Moment, parameter: &str) -> Result<Scn, Problem> {
        let scn = self.version_of(moment, parameter, "an SCN or an ETag")?.scn;
        self.time_to(scn).map(|_| scn)
    }

    /// Waits until this node's replica of a shard has all versions up to an SCN. If the shard has not logged anything
    /// since, its leader logs an empty record.
    ///
    /// # Errors
    /// A problem if the SCN lies in the future, or no leader answers.
    pub async fn await_scn(&self, shard: &Shard, scn: Scn) -> Result<(), Problem> {
        self.await_records(shard, scn).await?;
        shard.await_resolved(scn).await
    }

    /// Like [`Self::await_scn`], but intents up to the SCN may still stand.
    pub async fn await_records(&self, shard: &Shard, scn: Scn) -> Result<(), Problem> {
        if shard.state.progress().scn >= scn {
            return Ok(());
        }
        self.time_to(scn)?;
        let way = (Lane::Control, READ_TIMEOUT);
        let answer = |response| match response {
            Response::ReadIndex(index) => Some(Ok(index)),
            _ => None,
        };
        let here = || self.pass_scn(shard, scn);
        let index = self.at_leader(shard, way, here, || Request::PassScn(scn), answer).await?;
        self.await_applied(shard, index).await
    }

    /// The time until an SCN is no longer in the future. The clock of another node may be a little ahead of this one's.
    /// An SCN that some shard has reached is not in the future, whatever the clock says.
    fn time_to(&self, scn: Scn) -> Result<Duration, Problem> {
        if self.shards().iter().any(|shard| shard.state.progress().scn >= scn) {
            return Ok(Duration::ZERO);
        }
        let ahead = Duration::from_millis(scn.millis().saturating_sub(self.clock().now_ms()));
        if ahead <= READ_TIMEOUT {
            return Ok(ahead);
        }
        let detail = format!("SCN {scn} lies in the future: check the cursor, or the clocks of the nodes");
        Err(Problem::new(ProblemKind::Malformed, detail))
    }

    /// An SCN that is not below that of any write that was answered before the call.
    ///
    /// # Errors
    /// A problem if a shard has no leader.
    pub async fn present_scn(&self) -> Result<Scn, Problem> {
        for shard in self.shards() {
            self.read_index(shard).await?;
        }
        let now = Scn::at_millis(self.clock().now_ms());
        Ok(self.shards().iter().map(|shard| shard.state.progress().scn).fold(now, Scn::max))
    }

    /// Returns a *cut*: an SCN up to which this node has all versions of all shards, so that it splits no transaction. It includes
    /// each write that this node has applied, and is `at_least` that SCN. Only shards that are behind it log an empty record.
    ///
    /// # Errors
    /// A problem if such a shard has no leader, or a transaction stays undecided.
    #[doc(hidden)]
    pub async fn await_cut(&self, at_least: Scn) -> Result<Scn, Problem> {
        let cut = self.shards().iter().map(|shard| shard.state.progress().content).fold(at_least, Scn::max);
        let behind = self.shards().iter().filter(|shard| shard.state.progress().resolved < cut);
        let waits: Vec<_> = behind.map(|shard| self.await_reached(shard, cut)).collect();
        try_join_all(waits).await.map(|_| cut)
    }

    /// After a wrong clock, SCNs lie in the future. A leader refuses such an SCN until its node has applied the record with it.
    async fn await_reached(&self, shard: &Shard, scn: Scn) -> Result<(), Problem> {
        let give_up = Instant::now() + READ_TIMEOUT;
        loop {
            match self.await_scn(shard, scn).await {
                Err(problem) if problem.kind != ProblemKind::Malformed => return Err(problem),
                Err(problem) if Instant::now() >= give_up => {
                    return Err(Problem::unavailable(Outcome::NotProposed, problem.detail));
                }
                Err(_) => tokio::time::sleep(CUT_PAUSE).await,
                Ok(()) => return Ok(()),
            }
        }
    }

    /// The newest [cut](Self::await_cut) that needs no wait.
    #[doc(hidden)]
    #[must_use]
    pub fn last_cut(&self) -> Scn {
        self.shards().iter().map(|shard| shard.state.progress().resolved).min().unwrap_or(Scn::ZERO)
    }

    /// A [cut](Self::await_cut) with each write that was answered before the call.
    ///
    /// # Errors
    /// A problem if a shard has no leader, or a transaction stays undecided.
    #[doc(hidden)]
    pub async fn present_cut(&self) -> Result<Scn, Problem> {
        let waits: Vec<_> = self.shards().iter().map(|shard| self.be_current(shard, None)).collect();
        try_join_all(waits).await?;
        self.await_cut(Scn::ZERO).await
    }

    /// Takes a shard that this node leads to an SCN that another shard has reached. If clocks were wrong, this SCN may lie in
    /// the future.
    pub async fn follow_scn(&self, shard: &Shard, scn: Scn) -> Result<(), Refused> {
        while shard.state.progress().scn < scn {
            self.ensure_leads(shard).await?;
            shard.last_proposed.fetch_max(scn.bits(), Ordering::Relaxed);
            self.propose(shard, Effect::Nothing).await?;
        }
        Ok(())
    }

    /// Logs empty records, as the leader of a shard, until no later record can get this SCN or a lower one. Returns the
    /// index up to which the log must be applied to have all versions up to the SCN.
    pub async fn pass_scn(&self, shard: &Shard, scn: Scn) -> Result<u64, Refused> {
        while shard.state.progress().scn < scn {
            self.ensure_leads(shard).await?;
            tokio::time::sleep(self.time_to(scn)?).await;
            shard.last_proposed.fetch_max(scn.bits(), Ordering::Relaxed);
            self.propose(shard, Effect::Nothing).await?;
        }
        Ok(shard.state.progress().index)
    }
}

/// Parses a moment. An ETag is `TIMELINE.VERSION.PLUGIN`, and the header `Skerry-Scn` has the form `TIMELINE.SCN`.
fn parse(text: &str) -> Option<(Option<Timeline>, VersionId)> {
    let text = text.trim_matches('"');
    if let Some((timeline, rest)) = text.split_once('.')
        && let Ok(timeline) = timeline.parse::<Timeline>()
    {
        let version = match rest.rsplit_once('.') {
            Some((version, _plugin)) => version.parse().ok()?,
            None => VersionId::last_of(rest.parse().ok()?),
        };
        return Some((Some(timeline), version));
    }
    if let Ok(scn) = text.parse::<Scn>() {
        return Some((None, VersionId::last_of(scn)));
    }
    let time = text.parse::<jiff::Timestamp>().ok()?;
    let millis = u64::try_from(time.as_millisecond()).ok()?;
    Some((None, VersionId::last_of(Scn::end_of_millis(millis))))
}

#[cfg(test)]
mod tests {
    use skerry_model::Ordinal;

    use super::*;

    const TIMELINE: &str = "000102030405060708090a0b0c0d0e0f";

    fn scn(text: &str) -> Option<u64> {
        parse(text).map(|(_, version)| version.scn.bits())
    }

    #[test]
    fn a_moment_is_a_time_an_scn_or_a_version() {
        assert_eq!(scn("77"), Some(77));
        assert_eq!(scn("1970-01-01T00:00:00.001Z"), Some((2 << 16) - 1));
        assert_eq!(scn("1970-01-01T01:00:00+01:00"), Some((1 << 16) - 1));
        let version = VersionId { scn: Scn::from_bits(5), ordinal: Ordinal { index: 6, position: 7 } };
        let timeline: Timeline = TIMELINE.parse().unwrap();
        assert_eq!(parse(&format!("\"{TIMELINE}.{version}.0\"")), Some((Some(timeline), version)));
        assert_eq!(scn(&format!("{TIMELINE}.5")), Some(5));
    }

    #[test]
    fn other_text_names_no_moment() {
        for text in ["", "yesterday", "2026-03-29", "14:03", "-5", "1969-12-31T23:59:59Z", &format!("{TIMELINE}.x")] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
