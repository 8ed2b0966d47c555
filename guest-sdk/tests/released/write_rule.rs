//! A write rule for work orders. The office may do everything. Others cannot create, delete, price or reopen an order.

use skerry_guest::{Write, WriteRule};

struct Plugin;

impl WriteRule for Plugin {
    fn check(write: &Write) -> Result<(), String> {
        if write.has_role("office") || write.has_role("admin") {
            return Ok(());
        }
        // Otherwise somebody could delete an order, and create it again with another price.
        let (Some(before), Some(_)) = (&write.before, &write.after) else {
            return Err("Only the office creates and deletes orders.".to_owned());
        };
        if write.changes("price") {
            return Err("Only the office sets prices.".to_owned());
        }
        if before.get("status").is_some_and(|status| status == "closed") && write.changes("status") {
            return Err("The order is closed.".to_owned());
        }
        Ok(())
    }
}

skerry_guest::write_rule!(Plugin);

#[cfg(test)]
mod tests {
    use skerry_guest::json;

    use super::*;

    #[test]
    fn only_the_office_deletes() {
        let write = Write::new("order-1", json!({ "price": 100 }), json!(null));
        assert!(Plugin::check(&write).is_err());
        assert!(Plugin::check(&write.by("app:ann", ["office"])).is_ok());
    }
}
