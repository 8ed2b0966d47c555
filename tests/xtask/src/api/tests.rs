//! Edits a small library, and compares the output of the real rustdoc.

use std::io::Write as _;
use std::process::{Command, Stdio};

use super::*;

const RELEASED: &str = "
    pub struct Pull { pub since: u64 }
    pub enum Effect { Put { key: String }, Nothing }
    #[non_exhaustive] pub enum Kind { Busy }
    pub struct Query { pub limit: u32, sort: bool }
    pub trait Store { fn get(&self) -> Option<u8>; }
    mod inner { #[derive(Clone)] pub struct Scn(u64); impl Scn { pub fn next(&self, step: u8) -> Self { Self(0) } } }
    pub use inner::*;
";

fn interface(source: &str) -> Interface {
    let mut rustdoc = Command::new(RUSTDOC);
    rustdoc.args(["-", "--crate-name=shop", "--edition=2024", "--document-private-items", "--out-dir=-"]);
    let mut rustdoc = rustdoc.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    rustdoc.stdin.take().unwrap().write_all(source.as_bytes()).unwrap();
    facts::of_crates(&[serde_json::from_slice(&rustdoc.wait_with_output().unwrap().stdout).unwrap()])
}

fn additions(old: &str, new: &str) -> Result<String, Error> {
    assert!(RELEASED.contains(old), "{old}");
    let released = Interface::parse(&interface(RELEASED).to_string());
    Ok(interface(&RELEASED.replace(old, new)).additions(&released)?.to_string())
}

#[track_caller]
fn check_breaks(old: &str, new: &str, fact: &str) {
    let found = additions(old, new);
    assert!(matches!(&found, Err(Error::Broken(facts)) if facts.to_string().contains(fact)), "{found:?}");
}

#[test]
fn a_new_field_or_variant_of_an_exhaustive_type_is_a_break() {
    check_breaks("since: u64", "since: u64, pub wait: bool", "exhaustive {since}");
    check_breaks("since: u64", "since: u64, wait: bool", "exhaustive {since}");
    check_breaks("since: u64", "since: u64, #[doc(hidden)] pub wait: bool", "exhaustive {since}");
    check_breaks("pub struct Pull", "#[non_exhaustive] pub struct Pull", "exhaustive {since}");
    check_breaks("Nothing", "Nothing, Delete", "exhaustive Nothing | Put");
    check_breaks("Nothing", "Nothing, #[doc(hidden)] Delete", "exhaustive Nothing | Put");
    check_breaks("key: String", "key: String, value: u8", "variant Put exhaustive {key}");
}

#[test]
fn a_lost_name_trait_or_signature_is_a_break() {
    check_breaks("pub use inner::*;", "", "shop::Scn");
    check_breaks("step: u8", "step: u16", "fn next(&Self, u8) -> Self");
    check_breaks("limit: u32", "limit: u64", "field limit: u32");
    check_breaks("#[derive(Clone)]", "", "impl Clone");
    check_breaks("sort: bool", "sort: std::rc::Rc<u8>", "impl Send");
    check_breaks("Option<u8>;", "Option<u8>; fn put(&self);", "requires [get]");
}

#[test]
fn other_changes_are_additions_or_invisible() {
    let check = |old, new, added| assert_eq!(additions(old, new).unwrap(), added);
    check("sort: bool", "sort: bool, skip: u32", "");
    check("step: u8", "by: u8", "");
    check("inner", "moved", "");
    let by_hand = "impl Clone for Scn where Box<Self>: 'static { fn clone(&self) -> Self { Self(0) } }";
    check("#[derive(Clone)]", by_hand, "");
    check("pub use", "#[doc(hidden)] pub struct Envelope { pub pull: Pull } pub use", "");
    check("Busy", "Busy, Full", "shop::Kind\n    variant Full\n    variant Full exhaustive unit\n");
    check("Option<u8>;", "Option<u8>; fn put(&self) {}", "shop::Store\n    fn put(&Self)\n");
    check("pub use", "pub use Pull as PullRequest; pub use", "shop::PullRequest\n    same as shop::Pull\n");
    assert!(additions("pub use", "pub use Pull as Get; pub use").is_ok());
}

#[test]
fn a_new_type_must_be_extensible() {
    for declaration in ["pub struct Push { pub first: u64 }", "pub enum Push { One }"] {
        assert!(matches!(additions("pub use", &format!("{declaration} pub use")), Err(Error::Exhaustive(_))));
        assert!(additions("pub use", &format!("#[non_exhaustive] {declaration} pub use")).is_ok());
    }
}
