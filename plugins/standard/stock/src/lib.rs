//! Resolver for stock counts. It subtracts every concurrent sale.
//!
//! It decides the fields `remaining` and `oversold` at the top level of a document. The count is `remaining - oversold`.
//! The difference between the count that a writer saw (the base) and the count that it wrote is what it has sold:
//!
//! ```text
//! count = current - (base - incoming)
//! ```
//!
//! In all other fields the latest write wins.
//!
//! With 5 left, two tills sell one and two items while offline and write 4 and 3. Readers see `"remaining": 2`. A
//! delivery is a negative sale: with 5 left, one till writes 4, another one adds ten and writes 15, and 14 remain.
//!
//! If more was sold than there was, `remaining` is 0 and `oversold` is the number of missing items. With 1
//! left, two tills sell the same item and both write 0. Readers see `"remaining": 0, "oversold": 1`. A till can go on
//! changing only `remaining`, also below zero: -1 beside `"oversold": 1` means that two items are missing.
//!
//! The resolver returns an error if a value is not an integer, if the result is beyond 2^53 - 1, or if two tills
//! have created the count independently (they may have counted different items). After an error the conflict stays
//! open, and readers see the built-in order.
//!
//! The component is also a field resolver, for edges of releases that do not know document resolvers.

use skerry_guest::{
    Choice, Conflict, Document, DocumentConflict, DocumentResolver, Resolution, Resolver, Value, Wants,
};

/// The field that this resolver decides.
const FIELD: &str = "remaining";
/// The field with the number of missing items.
const OVERSOLD: &str = "oversold";
/// The largest integer that a document can hold: 2^53 - 1.
const INTEGER_MAX: i128 = (1 << 53) - 1;

/// Subtracts every concurrent sale.
pub struct Stock;

impl DocumentResolver for Stock {
    fn merge(conflict: &DocumentConflict) -> Result<Option<Document>, String> {
        let Some(mut merged) = conflict.merged.clone() else { return Ok(None) };
        let base = conflict.base.as_ref().and_then(Count::of);
        let sides = [&conflict.current, &conflict.incoming];
        let changed = sides.map(|side| side.value.as_ref().and_then(Count::of).filter(|count| Some(*count) != base));
        let [Some(current), Some(incoming)] = changed else { return Ok(Some(merged)) };

        let sold = base.ok_or_else(|| created_twice("/remaining"))?.net()? - incoming.net()?;
        let net = within_limit("/remaining", current.net()? - sold)?;
        merged.insert(FIELD.to_owned(), net.max(0).into());
        merged.remove(OVERSOLD);
        if net < 0 {
            merged.insert(OVERSOLD.to_owned(), net.unsigned_abs().into());
        }
        Ok(Some(merged))
    }
}

skerry_guest::document_resolver!(Stock);
skerry_guest::laws!(document_resolver Stock);

/// The two fields as they were written. Equal net counts can differ here, and `merged` would then mix their fields.
#[derive(Clone, Copy, PartialEq)]
struct Count<'a> {
    remaining: &'a Value,
    oversold: Option<&'a Value>,
}

impl<'a> Count<'a> {
    fn of(document: &'a Document) -> Option<Self> {
        Some(Self { remaining: document.get(FIELD)?, oversold: document.get(OVERSOLD) })
    }

    fn net(self) -> Result<i128, String> {
        let oversold = self.oversold.filter(|value| !value.is_null()).map_or(Ok(0), |value| count("/oversold", value));
        Ok(count("/remaining", self.remaining)? - oversold?)
    }
}

impl Resolver for Stock {
    fn wants() -> Wants {
        Wants::fields([FIELD]).with_ancestor()
    }

    fn resolve(conflicts: &[Conflict]) -> Result<Resolution, String> {
        let mut resolution = Resolution::default();
        for conflict in conflicts {
            let remaining = remaining(conflict)?;
            resolution.choices.push(Choice::value(remaining.max(0)));
            if remaining < 0 {
                resolution = resolution.note(OVERSOLD, remaining.unsigned_abs());
            }
        }
        Ok(resolution)
    }
}

skerry_guest::resolver!(Stock);
skerry_guest::laws!(resolver Stock);

/// The remaining items. The number is negative if more was sold than there was.
fn remaining(conflict: &Conflict) -> Result<i64, String> {
    let path = &conflict.path;
    let ancestor = conflict.ancestor.as_ref().ok_or_else(|| created_twice(path))?;
    let before = count(path, ancestor)?;
    let taken = conflict.candidates.iter().map(|candidate| Ok(before - count(path, &candidate.value)?));
    within_limit(path, before - taken.sum::<Result<i128, String>>()?)
}

fn created_twice(path: &str) -> String {
    format!("{path} has no one count to subtract sales from: several writers created it")
}

fn within_limit(path: &str, remaining: i128) -> Result<i64, String> {
    if remaining.abs() > INTEGER_MAX {
        return Err(format!("{path} would become {remaining}, beyond 2^53 - 1"));
    }
    Ok(i64::try_from(remaining).expect("2^53 - 1 fits in 64 bits"))
}

fn count(path: &str, value: &Value) -> Result<i128, String> {
    value.as_i64().map(i128::from).ok_or_else(|| format!("{path} counts whole things, and {value} is no integer"))
}

#[cfg(test)]
mod tests {
    use skerry_guest::{Side, json};

    use super::*;

    fn conflict(ancestor: impl Into<Value>, values: &[i64]) -> Conflict {
        let empty = Conflict::at("/remaining").ancestor(ancestor);
        values.iter().enumerate().fold(empty, |conflict, (at, &value)| conflict.candidate(format!("till-{at}"), value))
    }

    #[track_caller]
    fn check(ancestor: i64, values: &[i64], expected: i64, oversold: Option<u64>) {
        let expected = [Choice::value(expected)].into_iter().collect::<Resolution>();
        let expected = oversold.into_iter().fold(expected, |resolution, missing| resolution.note("oversold", missing));
        assert_eq!(Stock::resolve(&[conflict(ancestor, values)]), Ok(expected));
    }

    #[track_caller]
    fn check_refused(conflict: Conflict, expected: &str) {
        assert_eq!(Stock::resolve(&[conflict]), Err(expected.to_owned()));
    }

    /// Also checks that the sides can be swapped.
    #[track_caller]
    fn check_merge([base, current, incoming]: [Value; 3], expected: Result<Value, &str>) {
        let sides = [Side::new("till-1", 1, current), Side::new("till-2", 2, incoming)];
        for at in [0, 1] {
            let conflict = DocumentConflict::new("tea", base.clone(), sides[at].clone(), sides[1 - at].clone());
            assert_eq!(Stock::merge(&conflict).map(|merged| json!(merged)), expected.clone().map_err(str::to_owned));
        }
    }

    fn left(remaining: i64) -> Value {
        json!({ "remaining": remaining })
    }

    fn short(remaining: i64, oversold: i64) -> Value {
        json!({ "remaining": remaining, "oversold": oversold })
    }

    #[test]
    fn the_count_is_exact_above_and_below_zero() {
        check_merge([left(5), left(4), left(3)], Ok(left(2)));
        check_merge([left(1), left(0), left(0)], Ok(short(0, 1)));
        check_merge([left(1), short(0, 1), left(0)], Ok(short(0, 2)));
        check_merge([short(0, 2), short(0, 3), short(-1, 2)], Ok(short(0, 4)));
        check_merge([short(0, 2), short(10, 2), short(-1, 2)], Ok(left(7)));
        check_merge([short(-1, 1), short(0, 2), short(-2, 1)], Ok(short(0, 3)));
    }

    #[test]
    fn other_edits_merge_as_usual() {
        let priced = |remaining: i64| json!({ "remaining": remaining, "price": 3 });
        check_merge([left(5), priced(4), left(3)], Ok(priced(2)));
        check_merge([left(5), priced(5), left(3)], Ok(priced(3)));
        check_merge([left(5), json!(null), left(3)], Ok(left(3)));
        check_merge([left(5), json!(null), json!(null)], Ok(json!(null)));
        check_merge([json!(null), json!({ "price": 3 }), left(3)], Ok(priced(3)));
    }

    #[test]
    fn an_error_says_why_documents_are_not_merged() {
        let created = "/remaining has no one count to subtract sales from: several writers created it";
        check_merge([json!(null), left(4), left(3)], Err(created));
        let odd = json!({ "remaining": 0, "oversold": true });
        check_merge([left(5), left(4), odd], Err("/oversold counts whole things, and true is no integer"));
        let large = "/remaining would become 9007199254740992, beyond 2^53 - 1";
        check_merge([left(0), left((1 << 53) - 1), left(1)], Err(large));
    }

    #[test]
    fn sales_add_up() {
        check(5, &[4, 3], 2, None);
        check(5, &[4, 4, 4], 2, None);
        check(5, &[4, 15], 14, None);
        check(5, &[5, 5], 5, None);
        check(2, &[1, 1], 0, None);
    }

    #[test]
    fn a_note_has_the_number_of_missing_items() {
        check(1, &[0, 0], 0, Some(1));
        check(3, &[0, 0, 0], 0, Some(6));
    }

    #[test]
    fn an_error_says_why_a_conflict_is_not_decided() {
        check_refused(
            Conflict::at("/remaining").candidate("till-1", 4).candidate("till-2", 3),
            "/remaining has no one count to subtract sales from: several writers created it",
        );
        check_refused(conflict("five", &[4, 3]), r#"/remaining counts whole things, and "five" is no integer"#);
        check_refused(
            conflict(5, &[4]).candidate("till-1", json!(3.5)),
            "/remaining counts whole things, and 3.5 is no integer",
        );
        let below =
            Conflict::at("/remaining/shelf").ancestor(json!(null)).candidate("till-1", 1).candidate("till-2", 2);
        check_refused(below, "/remaining/shelf counts whole things, and null is no integer");
    }

    #[test]
    fn a_result_too_large_for_a_document_is_an_error() {
        let most = (1 << 53) - 1;
        check(0, &[most, 0], most, None);
        check_refused(conflict(0, &[most, 1]), "/remaining would become 9007199254740992, beyond 2^53 - 1");
    }

    #[test]
    fn every_conflict_gets_a_choice() {
        let resolution = Stock::resolve(&[conflict(5, &[4, 3]), conflict(9, &[8, 8])]).unwrap();
        assert_eq!(resolution.choices, [Choice::value(2), Choice::value(7)]);
    }
}
