//! Predicts a reader's next question, so that it is answered while the reader merges. The answer is used only if the reader
//! then asks the same. So to the reader it is an ordinary answer that has spent a while on the line.
//!
//! A predicted question keeps the committed cursor, because the source takes that as a confirmation.

use skerry_channel::pull::Position;

use super::message::{Answer, Question, Reach, Then, Urgency, Wish};
use crate::messages::link::LinkedDocument;

/// The question that follows if all documents of this answer are merged. `None` if the source has nothing more, or if the
/// reader is likely to ask for something else first.
pub(super) fn predict(question: &Question, answer: &Answer) -> Option<Question> {
    let is_whole = |document: &LinkedDocument| document.changes.as_ref().is_some_and(|changes| changes.rest.is_none());
    if answer.catalog.is_some() || !answer.documents.iter().all(is_whole) {
        return None;
    }
    let (to, urgency) = match (&question.wish, &answer.reach) {
        (Wish::Documents { wanted, then }, Reach::Documents(covered)) if *covered < wanted.len() => {
            let wish = Wish::Documents { wanted: wanted[*covered..].to_vec(), then: then.clone() };
            return Some(Question { catalog: Some(answer.version), wish, ..question.clone() });
        }
        (Wish::Documents { then: Then::Advance { to, .. }, .. }, _) if matches!(to.position, Position::Copy { .. }) => {
            (to, Urgency::AtOnce)
        }
        (Wish::Batch(urgency), Reach::Batch { to, more: true, .. }) => (to, *urgency),
        _ => return None,
    };
    let wish = without_waiting(&Wish::Batch(urgency));
    Some(Question { catalog: Some(to.catalog), wish, ahead: Some(to.clone()), ..question.clone() })
}

/// Whether the answer to a predicted question also answers the one that the reader has asked.
pub(super) fn fits(predicted: &Question, answer: &Answer, asked: &Question) -> bool {
    let cursor = if answer.is_ahead { &predicted.ahead } else { &predicted.cursor };
    let answered = Question { step: asked.step, cursor: cursor.clone(), ahead: None, ..predicted.clone() };
    answered == Question { wish: without_waiting(&asked.wish), ..asked.clone() }
}

/// A predicted question must not wait for news, because that would delay the confirmation of the last batch.
fn without_waiting(wish: &Wish) -> Wish {
    if *wish == Wish::Batch(Urgency::Patient) { Wish::Batch(Urgency::AtOnce) } else { wish.clone() }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use skerry_model::{CatalogVersion, Scn, ShardId, Timeline, VersionId};

    use super::*;
    use crate::shard::keys::link::{LinkCursor, Round};

    const ROUND: Round = Round { timeline: Timeline::from_bytes([3; 16]), number: 1 };

    fn cursor(step: u64) -> LinkCursor {
        let position = Position::Feed { after: VersionId::last_of(Scn::from_bits(step)) };
        LinkCursor { source: ROUND, reader: ROUND, catalog: CatalogVersion::new(1), position, merged: None }
    }

    fn question(step: u64) -> Question {
        Question {
            shard: ShardId::new(0),
            reader: ROUND,
            step,
            cursor: Some(cursor(step)),
            held: BTreeMap::new(),
            catalog: Some(CatalogVersion::new(1)),
            arriving: BTreeSet::new(),
            removed: BTreeSet::new(),
            wish: Wish::Batch(Urgency::Patient),
            ahead: None,
            is_merged: false,
        }
    }

    fn answer(to: u64, more: bool) -> Answer {
        let (version, reach) = (CatalogVersion::new(1), Reach::Batch { after: VersionId::ZERO, to: cursor(to), more });
        Answer {
            version,
            catalog: None,
            births: BTreeMap::new(),
            documents: Vec::new(),
            reach,
            is_ahead: true,
            is_piece: false,
            keys: Vec::new(),
            announced: Vec::new(),
        }
    }

    #[test]
    fn a_prediction_confirms_only_the_committed_cursor() {
        let predicted = predict(&question(1), &answer(2, true)).unwrap();
        assert_eq!((predicted.cursor, predicted.ahead), (Some(cursor(1)), Some(cursor(2))));
        assert_eq!(predict(&question(1), &answer(2, false)), None);
    }

    #[test]
    fn a_prefetched_answer_fits_only_its_own_question() {
        let (predicted, next) = (predict(&question(1), &answer(2, true)).unwrap(), answer(3, true));
        assert!(fits(&predicted, &next, &question(2)));
        let unmoved = Question { step: 2, ..question(1) };
        let catching_up = Question { wish: Wish::Batch(Urgency::CatchUp(CatalogVersion::new(2))), ..question(2) };
        let next_round = Question { reader: Round { number: 2, ..ROUND }, ..question(2) };
        assert!(![unmoved, catching_up, next_round].iter().any(|asked| fits(&predicted, &next, asked)));
        let of_older_source = Answer { is_ahead: false, ..answer(2, true) };
        assert!(!fits(&predicted, &of_older_source, &question(2)));
    }
}
