//! Limits the time of a count, group or search, and the memory of all of them together.

use std::sync::LazyLock;

use skerry_model::problem::{Problem, ProblemKind};
use skerry_pool::{Claim, Pool, PoolName, Size};
use skerry_query::Query;

use crate::limits::{AGGREGATION_TIME_MAX, LARGE_GROUPS_BYTES_MIN};
use crate::tasks::Instant;

/// A tenant's queries with many groups run one at a time.
static LARGE: LazyLock<Pool> = LazyLock::new(|| Pool::new(PoolName::Threads, Size::of(1)));

/// The deadline of a running query, and its permit for large groups.
pub struct Allowance {
    deadline: Option<Instant>,
    turn: Option<Claim>,
}

impl Allowance {
    /// The time begins now.
    #[must_use]
    pub fn new(query: &Query) -> Self {
        Self { deadline: query.needs_deadline().then(|| Instant::now() + AGGREGATION_TIME_MAX), turn: None }
    }

    /// Waits until the query may take its next step.
    ///
    /// # Errors
    /// When its time is over.
    pub async fn check(&mut self, group_bytes: usize) -> Result<(), Problem> {
        if group_bytes >= LARGE_GROUPS_BYTES_MIN && self.turn.is_none() {
            self.turn = Some(LARGE.take(1).await);
        }
        if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
            let detail = format!(
                "the query exceeds the limit of {AGGREGATION_TIME_MAX:?}: narrow it, or create an index with all its fields"
            );
            return Err(Problem::new(ProblemKind::QueryTooCostly, detail));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;
    use skerry_query::Find;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_aggregation_ends_at_the_time_limit() {
        let allowance = |find: Find| Allowance::new(&Query::new(&"orders".parse().unwrap(), &find).unwrap());
        let mut count = allowance(Find::matching(json!({ "paid": true })).count());
        let mut page = allowance(Find::matching(json!({ "paid": true })));
        tokio::time::advance(AGGREGATION_TIME_MAX).await;
        assert_eq!(count.check(0).await, Ok(()));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(count.check(0).await.unwrap_err().kind, ProblemKind::QueryTooCostly);
        assert_eq!(page.check(0).await, Ok(()));
    }
}
