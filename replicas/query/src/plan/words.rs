//! The plans of a word index, and their ranges.

use std::cmp::Reverse;

use super::Plan;
use crate::limits::{ENTRIES_BYTES_MAX, INTERSECTED_TERMS_MAX};
use crate::path::Path;
use crate::query::Compiled;
use crate::search::tagged;
use crate::words::compounds::{Extent, Pattern, Term};
use crate::{Index, KeyRange, order};

#[derive(Debug, Clone)]
pub(crate) struct WordPlan {
    /// For each field of the search, its number in the index.
    fields: Vec<usize>,
    /// Whether it reads the entries of several terms. Otherwise it reads those of the last one.
    pub(crate) intersects: bool,
}

impl Plan {
    pub(super) fn with_words(query: &Compiled, position: usize, index: &Index) -> Option<Vec<Self>> {
        let search = query.constraints.search.as_ref()?;
        let number = |field| index.words.iter().position(|own| own == field);
        let fields: Vec<_> = search.fields.iter().map(number).collect::<Option<_>>()?;
        let equalities =
            Some(super::equalities(query, index, fields.len())).filter(|all| Some(all.len()) == index.multikey)?;
        let is_ranked = query.order.first().is_some_and(|field| matches!(field.path, Path::Relevance(_)));
        let plan = |intersects: bool| Self {
            index: Some((position, index.clone())),
            equalities: equalities.clone(),
            ordered: if is_ranked && !intersects { query.order.len() } else { 0 },
            words: Some(WordPlan { fields: fields.clone(), intersects }),
            ..Self::default()
        };
        Some((search.terms.len() > 1).then(|| plan(true)).into_iter().chain([plan(false)]).collect())
    }

    /// The ranges of each term that the plan reads.
    pub(crate) fn term_ranges(&self, query: &Compiled) -> Vec<Vec<KeyRange>> {
        let (Some(search), Some(words), Some((_, index))) = (&query.constraints.search, &self.words, &self.index)
        else {
            return Vec::new();
        };
        let mut terms: Vec<_> = search.terms.iter().rev().collect();
        if words.intersects {
            // Long words tend to be rare.
            terms.sort_by_key(|term| Reverse(term.own.word.len()));
        }
        terms.truncate(if words.intersects { INTERSECTED_TERMS_MAX } else { 1 });
        // Only with one term is the relevance of a document among its entries.
        let after = query
            .cursor
            .as_ref()
            .filter(|_| self.ordered > 0 && search.terms.len() == 1)
            .map(|it| it.position.as_slice());
        let prefixes = self.prefixes(query, index);
        let of_pattern = |pattern| prefixes.iter().flat_map(move |prefix| words.ranges(prefix, pattern, after));
        let of_term = |term| Term::patterns(term).flat_map(of_pattern).collect();
        terms.into_iter().map(of_term).collect()
    }
}

impl WordPlan {
    fn ranges(&self, prefix: &[u8], pattern: &Pattern, after: Option<&[u8]>) -> Vec<KeyRange> {
        let ranges = self.fields.iter().enumerate().filter_map(|(rank, field)| {
            let mut start = prefix.to_vec();
            order::push_text(&mut start, &tagged(*field, &pattern.word), false);
            let mut range = KeyRange::with_prefix(&start[..start.len() - usize::from(pattern.extent != Extent::Whole)]);
            match after {
                Some([_, digit, ..]) if *digit > encoded_digit(rank) => return None,
                Some([kind, digit, rest @ ..]) if *digit == encoded_digit(rank) => {
                    range.resume_after(&[prefix, &[*kind, encoded_digit(*field)], rest].concat());
                }
                _ => {}
            }
            range.shortened(ENTRIES_BYTES_MAX)
        });
        ranges.collect()
    }

    /// Turns the tagged word and the key of an entry into a position by relevance.
    pub(crate) fn rank(&self, values: &mut [u8]) {
        if let Some(digit) = values.get_mut(1) {
            *digit = encoded_digit(self.fields.iter().position(|field| encoded_digit(*field) == *digit).unwrap_or(0));
        }
    }
}

/// The second byte of an encoded tagged word.
const fn encoded_digit(field: usize) -> u8 {
    b"12345678"[field]
}
