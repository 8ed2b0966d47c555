//! An edge keeps showing every write that it has stored, through crashes and syncs (read your writes: Terry et al.
//! 1994). At the end of a world every stored or acknowledged write is shown by all replicas, or listed by its edge as
//! stranded. No increment or sale counts twice, and no letter is inserted twice. Linked clusters may list such a write instead.

use std::collections::BTreeSet;
use std::iter::successors;

use memchr::memmem;

use super::ledger::Listing;
use super::{Added, COUNTER_BASE, Checker, FIRST_STOCK, Shown, StoredWrite, View, excerpt};

pub(super) struct EdgeWritesKept;

impl Checker for EdgeWritesKept {
    fn name(&self) -> &'static str {
        "edge writes kept"
    }

    fn look(&mut self, view: &View) -> Result<(), String> {
        for edge in &view.edges {
            if let Some(lost) = missing(&edge.stored, &[], &[], &edge.shown) {
                let shown = excerpt(&edge.shown, &lost.document);
                return Err(format!("{} has stored {lost:?} and does not show it: {shown}", edge.replica));
            }
        }
        let Some(rest) = &view.rest else { return Ok(()) };
        for (replica, shown) in &rest.replicas {
            if let Some(lost) = missing(&rest.stored, &rest.stranded, &rest.listed, shown) {
                let shown = excerpt(shown, &lost.document);
                return Err(format!("{lost:?} is neither stranded nor shown by {replica}: {shown}"));
            }
            let mut unlisted = shown.keys().filter(|at| !rest.listed.iter().any(|listing| listing.warns_of(at)));
            if let Some((document, added)) = unlisted.find_map(|at| Some((at, doubled(shown, at)?))) {
                return Err(format!("{replica} shows {added:?} twice in {document}: {}", excerpt(shown, document)));
            }
        }
        Ok(())
    }
}

/// The first write that is neither shown nor stranded.
fn missing<'a>(
    stored: &'a [StoredWrite],
    stranded: &[(String, Added)],
    listed: &[Listing],
    shown: &Shown,
) -> Option<&'a StoredWrite> {
    let is_stranded =
        |write: &StoredWrite| stranded.iter().any(|(at, added)| (at, added) == (&write.document, &write.added));
    let is_listed = |write: &StoredWrite| listed.iter().any(|listing| listing.keeps(&write.document, &write.added));
    stored.iter().find(|write| !shows(shown, write) && !is_stranded(write) && !is_listed(write))
}

/// Whether the document contains what the write added.
pub(crate) fn shows(shown: &Shown, write: &StoredWrite) -> bool {
    times(view_of(shown, &write.document), &write.added) > 0
}

/// How often the JSON of a document contains what a write added.
pub(super) fn times(view: &[u8], added: &Added) -> u64 {
    match added {
        Added::Part(part) => memmem::find_iter(view, &format!("\"{part}\"")).count() as u64,
        Added::Letter(letter) => memmem::find_iter(view, &letter.to_string()).count() as u64,
        Added::Increment(by) => times_counted(view, *by),
    }
}

/// An increment or a letter that a document has more than once. Only the inserted letters are not ASCII.
fn doubled(shown: &Shown, document: &str) -> Option<Added> {
    let (view, mut seen) = (view_of(shown, document), BTreeSet::new());
    let increment = successors(Some(1u64), |by| by.checked_mul(COUNTER_BASE)).find(|by| times_counted(view, *by) > 1);
    let letter = str::from_utf8(view).ok()?.chars().find(|letter| !letter.is_ascii() && !seen.insert(*letter));
    increment.map(Added::Increment).or(letter.map(Added::Letter))
}

/// Empty if the document does not exist.
pub(super) fn view_of<'a>(shown: &'a Shown, document: &str) -> &'a [u8] {
    shown.get(document).and_then(Option::as_ref).map_or(&[], |(view, _)| view)
}

/// How often a counter contains an increment, or an article a sale. 0 for any other view.
fn times_counted(view: &[u8], by: u64) -> u64 {
    let value = number(view, b"{\"value\":").or_else(|| Some(FIRST_STOCK.wrapping_sub(remaining(view)?)));
    value.map_or(0, |value| value / by % COUNTER_BASE)
}

/// The stock of an article.
pub(crate) fn remaining(view: &[u8]) -> Option<u64> {
    let sure = view.strip_suffix(b",\"unsure\":true}").map(|rest| [rest, b"}"].concat());
    number(sure.as_deref().unwrap_or(view), b"{\"remaining\":")
}

fn number(view: &[u8], before: &[u8]) -> Option<u64> {
    str::from_utf8(view.strip_prefix(before)?.strip_suffix(b"}")?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::testing::refuses;
    use super::super::{EdgeView, RestView};
    use super::*;

    fn part() -> Added {
        Added::Part("shop-1".to_owned())
    }

    fn write(added: Added) -> StoredWrite {
        StoredWrite { by: Some("shop".parse().unwrap()), document: "d".to_owned(), added }
    }

    fn shown(view: &str) -> Shown {
        [("d".to_owned(), Some((view.to_owned().into(), 0)))].into()
    }

    fn at_edge(view: &str) -> View {
        let replica = "shop".parse().unwrap();
        View { edges: vec![EdgeView { replica, stored: vec![write(part())], shown: shown(view) }], ..View::default() }
    }

    fn at_rest(view: &str, stored: Vec<StoredWrite>, stranded: &[Added]) -> View {
        let stranded = stranded.iter().map(|added| ("d".to_owned(), added.clone())).collect();
        let replicas = vec![("node 1".to_owned(), shown(view))];
        View { rest: Some(RestView { replicas, stored, stranded, listed: Vec::new() }), ..View::default() }
    }

    #[test]
    fn a_write_that_vanishes_from_its_edge_is_found() {
        refuses(EdgeWritesKept, vec![at_edge(r#"{"shop-1":1}"#), at_edge(r#"{"shop-11":1}"#)]);
    }

    #[test]
    fn a_write_that_never_arrives_is_found() {
        let stored = || vec![write(part())];
        let shown = at_rest(r#"{"shop-1":1}"#, stored(), &[]);
        refuses(EdgeWritesKept, vec![shown, at_rest("{}", stored(), &[part()]), at_rest("{}", stored(), &[])]);
    }

    #[test]
    fn an_increment_that_never_counts_is_found() {
        let stored = || vec![write(Added::Increment(1)), write(Added::Increment(9))];
        let counted = at_rest(r#"{"value":10}"#, stored(), &[]);
        let refused = at_rest(r#"{"value":9}"#, stored(), &[Added::Increment(1)]);
        refuses(EdgeWritesKept, vec![counted, refused, at_rest(r#"{"value":12}"#, stored(), &[])]);
    }

    #[test]
    fn an_increment_that_counts_twice_is_found() {
        refuses(EdgeWritesKept, vec![at_rest(r#"{"value":4}"#, vec![], &[]), at_rest(r#"{"value":7}"#, vec![], &[])]);
    }

    #[test]
    fn a_sale_that_is_lost_or_counts_twice_is_found() {
        let sold = |count: u64| {
            at_rest(&format!(r#"{{"remaining":{}}}"#, FIRST_STOCK - count), vec![write(Added::Increment(9))], &[])
        };
        refuses(EdgeWritesKept, vec![sold(9), sold(0)]);
        refuses(EdgeWritesKept, vec![sold(9), sold(18)]);
    }

    #[test]
    fn a_letter_that_is_inserted_twice_is_found() {
        refuses(
            EdgeWritesKept,
            vec![at_rest(r#"{"log":"äö"}"#, vec![], &[]), at_rest(r#"{"log":"äöä"}"#, vec![], &[])],
        );
    }
}
