//! The ledger of the transactions that edges write. Each one is an *order*, whose number decides its documents. It leaves
//! its name in JSON documents and in a set, and adds a digit of its own to counters. So the text of these documents tells
//! how often each member has taken effect.
//!
//! All members of an order appear at one SCN, and none appears twice. In the end each stored order is whole or stranded.

use std::collections::{BTreeMap, BTreeSet};

use super::ledger::Mark;
use super::{Added, COUNTER_BASE, Shown};

/// The orders of a world are numbered from 0.
pub(crate) const ORDERS: u32 = 90;
const DIGITS: u32 = 30;
const COUNTERS: &str = "sums/till-";

/// The documents of an order. Some orders are single writes, which build on transactions and the other way round.
pub(crate) fn members(order: u32) -> Vec<String> {
    let counter = |name| format!("{COUNTERS}{name}-{}", order / DIGITS);
    let page = |offset| format!("tides/till-{}", (order + offset) % 4);
    match order % 5 {
        0 => vec![counter('a')],
        1 => vec![counter('a'), counter('b')],
        2 => vec![counter('b'), page(0)],
        3 => vec![counter('a'), page(0), "nets/till-0".to_owned()],
        _ => vec![counter('a'), counter('b'), page(0), page(1)],
    }
}

pub(crate) fn label(order: u32) -> String {
    format!("order-{order}")
}

/// An order for the ledger of linked clusters.
pub(crate) fn marks(order: u32) -> Vec<Mark> {
    let mark = |at: String| {
        let added = if at.starts_with(COUNTERS) { Added::Increment(amount(order)) } else { Added::Part(label(order)) };
        (at, added)
    };
    members(order).into_iter().map(mark).collect()
}

/// What an order adds to its counters.
pub(crate) const fn amount(order: u32) -> u64 {
    COUNTER_BASE.pow(order % DIGITS)
}

/// The orders in the JSON of a document or of a write to it, each as often as it has taken effect.
pub(crate) fn orders_in(document: &str, json: &[u8]) -> Vec<u32> {
    let text = String::from_utf8_lossy(json);
    let number = |text: &str| text.split(|it: char| !it.is_ascii_digit()).find_map(|digits| digits.parse::<u64>().ok());
    let Some(series) = document.strip_prefix(COUNTERS).and_then(number) else {
        return text.split("\"order-").skip(1).filter_map(|rest| u32::try_from(number(rest)?).ok()).collect();
    };
    let (sum, own) = (number(&text).unwrap_or(0), (0..ORDERS).filter(|order| u64::from(order / DIGITS) == series));
    own.flat_map(|order| (0..sum / amount(order) % COUNTER_BASE).map(move |_| order)).collect()
}

/// The orders that a replica shows completely. Only those that are `excused` may be there in part.
pub(crate) fn whole_orders(shown: &Shown, excused: impl Fn(u32) -> bool) -> Result<BTreeSet<u32>, String> {
    let mut found = BTreeMap::<u32, BTreeSet<String>>::new();
    for (document, view) in shown.iter().filter(|(document, _)| document.contains("/till-")) {
        for order in view.iter().flat_map(|(json, _)| orders_in(document, json)) {
            if !found.entry(order).or_default().insert(document.clone()) {
                return Err(format!("order {order} has counted twice in {document}"));
            }
        }
    }
    let mut whole = BTreeSet::new();
    for (order, documents) in found {
        if documents == BTreeSet::from_iter(members(order)) {
            whole.insert(order);
        } else if !excused(order) {
            return Err(format!("order {order} is torn: it is in {documents:?}, but belongs in {:?}", members(order)));
        }
    }
    Ok(whole)
}

/// Follows the versions of the documents on one timeline.
#[derive(Default)]
pub(crate) struct OrderVersions {
    newest: BTreeMap<String, Vec<u32>>,
    scns: BTreeMap<u32, u64>,
}

impl OrderVersions {
    /// Notes the content with which a document begins the timeline.
    pub(crate) fn begin(&mut self, document: &str, json: &[u8]) {
        self.newest.insert(document.to_owned(), orders_in(document, json));
    }

    /// Checks the next version of a document.
    pub(crate) fn next(&mut self, document: &str, scn: u64, json: &[u8]) -> Result<(), String> {
        let after = orders_in(document, json);
        let before = self.newest.insert(document.to_owned(), after.clone()).unwrap_or_default();
        if let Some(pair) = after.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("order {} has counted twice in {document} at SCN {scn}", pair[0]));
        }
        if let Some(lost) = before.iter().find(|order| !after.contains(order)) {
            return Err(format!("order {lost} has left {document} at SCN {scn}"));
        }
        for order in after.into_iter().filter(|order| !before.contains(order)) {
            let first = *self.scns.entry(order).or_insert(scn);
            if first != scn {
                return Err(format!("order {order} is torn: it has versions at the SCNs {first} and {scn}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(sum: u64, page: &str) -> Shown {
        let views = [("sums/till-b-0", format!("{{\"value\":{sum}}}")), ("tides/till-2", page.to_owned())];
        views.map(|(document, json)| (document.to_owned(), Some((json.into(), 0)))).into()
    }

    #[test]
    fn half_and_doubled_orders_are_found() {
        assert_eq!(whole_orders(&shown(9, r#"{"order-2":0}"#), |_| false), Ok([2].into()));
        assert!(whole_orders(&shown(9, "{}"), |_| false).unwrap_err().contains("torn"));
        assert!(whole_orders(&shown(18, r#"{"order-2":0}"#), |_| true).unwrap_err().contains("twice"));
    }

    #[test]
    fn an_order_at_two_scns_is_found() {
        let mut versions = OrderVersions::default();
        versions.next("sums/till-b-0", 7, b"9").unwrap();
        assert!(versions.next("tides/till-2", 8, br#"{"order-2":0}"#).unwrap_err().contains("torn"));
    }
}
