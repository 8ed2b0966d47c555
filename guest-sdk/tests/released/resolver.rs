//! Subtracts every concurrent sale from the last common stock count. A note says how many were oversold.

use skerry_guest::{Choice, Conflict, INTEGER_MAX, Resolution, Resolver, Wants};

struct Plugin;

impl Resolver for Plugin {
    fn wants() -> Wants {
        Wants::fields(["remaining"]).with_ancestor()
    }

    fn resolve(conflicts: &[Conflict]) -> Result<Resolution, String> {
        let mut oversold = 0;
        let remaining = |conflict: &Conflict| {
            let counts = conflict.integers().ok_or("not every count is an integer")?;
            let stock = conflict.ancestor.as_ref().and_then(|stock| stock.as_i64()).ok_or("no common count before")?;
            let mut left = stock;
            for count in counts {
                left = left.checked_sub(stock - count).ok_or("too many were sold to count")?;
            }
            oversold += (-left).max(0);
            Ok(Choice::value(whole(left.max(0))?))
        };
        let resolution = conflicts.iter().map(remaining).collect::<Result<Resolution, String>>()?;
        Ok(if oversold == 0 { resolution } else { resolution.note("oversold", whole(oversold)?) })
    }
}

/// Returns the count if a document can hold it.
fn whole(count: i64) -> Result<i64, String> {
    if count <= INTEGER_MAX { Ok(count) } else { Err(format!("{count} is more than a document can hold")) }
}

skerry_guest::resolver!(Plugin);
skerry_guest::laws!(resolver Plugin, "tests/released/conflicts");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sale_counts() {
        let sales = Conflict::at("/remaining").ancestor(10).candidate("till-1", 7).candidate("till-2", 9);
        assert_eq!(Plugin::resolve(&[sales]).unwrap().choices, [Choice::value(6)]);
    }
}
