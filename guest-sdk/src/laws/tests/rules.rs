use serde_json::json;

use super::*;
use crate::{Write, WriteRule};

#[test]
fn a_rule_that_forgets_deletes_is_not_total() {
    struct Prices;
    impl WriteRule for Prices {
        fn check(write: &Write) -> Result<(), String> {
            let is_free = write.has_role("technician") && write.after.as_ref().unwrap().get("price") == Some(&json!(0));
            if is_free { Err("Nothing is free.".to_owned()) } else { Ok(()) }
        }
    }
    let example = Write::new("a", json!({ "price": 9 }), json!({ "price": 0 })).by("app:ann", ["technician"]);
    let finding = broken(check_write_rule(&NativeResolver::<Prices>::new(), &[example], Effort::TEST));
    assert_eq!((finding.law, &finding.case["after"]), (Law::Total, &Value::Null));
    assert_eq!(finding.case["roles"], json!(["technician"]));
}
