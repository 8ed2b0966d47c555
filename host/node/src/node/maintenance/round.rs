//! Lets a job visit several collections in bounded steps. A failure in one collection does not keep it from the others.

use std::collections::VecDeque;

use super::Step;
use crate::node::refused::Refused;

/// The work that is left of one round. A cursor `C` says where the visit of a collection continues.
pub struct Round<C> {
    rest: VecDeque<C>,
    first_failure: Option<Refused>,
}

impl<C> Default for Round<C> {
    fn default() -> Self {
        Self { rest: VecDeque::new(), first_failure: None }
    }
}

impl<C> Round<C> {
    /// The cursor for the next step. If no round is under way, one begins with the cursors of `all`.
    pub fn next<A: IntoIterator<Item = C>>(&mut self, all: impl FnOnce() -> A) -> Option<C> {
        if self.rest.is_empty() {
            self.rest.extend(all());
        }
        self.rest.pop_front()
    }

    /// Notes a failure after which the visit continues.
    pub fn fail(&mut self, failure: Refused) {
        self.first_failure.get_or_insert(failure);
    }

    /// Takes the cursor after a step, which is `None` at the end of a collection.
    ///
    /// # Errors
    /// At the end of a round, its first failure.
    pub fn advance(&mut self, next: Result<Option<C>, Refused>) -> Result<Step, Refused> {
        match next {
            Ok(Some(cursor)) => self.rest.push_front(cursor),
            Ok(None) => {}
            Err(failure) => self.fail(failure),
        }
        if self.rest.is_empty() { self.first_failure.take().map_or(Ok(Step::Done), Err) } else { Ok(Step::More) }
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::problem::Problem;

    use super::*;

    #[test]
    fn a_failure_is_reported_after_the_other_collections() {
        let mut round = Round::default();
        let all = || ["a", "b"];
        assert_eq!(round.next(all), Some("a"));
        assert_eq!(round.advance(Err(Problem::erased().into())).ok(), Some(Step::More));
        assert_eq!(round.next(all), Some("b"));
        assert_eq!(round.advance(Ok(Some("rest of b"))).ok(), Some(Step::More));
        assert_eq!(round.next(all), Some("rest of b"));
        assert!(round.advance(Ok(None)).is_err());
        assert_eq!(round.next(all), Some("a"));
    }
}
