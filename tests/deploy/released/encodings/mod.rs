//! The additions to released types keep the bytes of each release. The `compat` modules describe them.
//!
//! A line of a `.txt` file in this folder has the name of a [`Case`] and its bytes in hexadecimal. The files never change. If a
//! type changes, build the same value from the new type under the same name. A case that no release has stored fails no test.

mod connection;
mod log;
mod peers;
mod sync;
mod texts;
mod values;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_model::cbor;

/// A value, as this build encodes it.
struct Case {
    name: String,
    bytes: Vec<u8>,
    /// Decodes bytes into the type of the value, and encodes the result.
    recode: fn(&[u8]) -> Vec<u8>,
}

impl Case {
    fn cbor<T: Serialize + DeserializeOwned>(name: impl Into<String>, value: &T) -> Self {
        let recode = |bytes: &[u8]| cbor::encode(&cbor::decode::<T>(bytes).unwrap());
        Self { name: name.into(), bytes: cbor::encode(value), recode }
    }
}

fn cases() -> BTreeMap<String, Case> {
    let mut by_name = BTreeMap::new();
    for case in [sync::cases(), peers::cases(), log::cases(), texts::cases()].into_iter().flatten() {
        assert!(!by_name.contains_key(&case.name), "two cases have the name {}", case.name);
        by_name.insert(case.name.clone(), case);
    }
    by_name
}

/// The names and bytes of all releases.
fn released() -> Vec<(String, Vec<u8>)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/released/encodings");
    let files = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let mut all = Vec::new();
    for file in files.filter(|file| file.extension().is_some_and(|extension| extension == "txt")) {
        for line in fs::read_to_string(file).unwrap().lines() {
            let (name, digits) = line.split_once(' ').unwrap();
            all.push((name.to_owned(), hex::decode(digits).unwrap()));
        }
    }
    assert!(!all.is_empty(), "{} has no stored bytes", folder.display());
    all
}

/// Decodes the released bytes of a case.
#[track_caller]
fn decoded<T: DeserializeOwned>(name: &str) -> T {
    let (_, bytes) = released().into_iter().find(|(stored, _)| stored == name).expect("a release has stored it");
    cbor::decode(&bytes).unwrap()
}

/// Compares each released line with the bytes that `present` makes of its case and its bytes.
#[track_caller]
fn check(cases: &BTreeMap<String, Case>, present: fn(&Case, &[u8]) -> Vec<u8>) {
    let mut differences = Vec::new();
    for (name, bytes) in released() {
        match cases.get(&name).map(|case| present(case, &bytes)) {
            Some(found) if found == bytes => {}
            Some(found) => {
                differences.push(format!("{name}\n  was {}\n  is  {}", hex::encode(bytes), hex::encode(found)))
            }
            None => differences.push(format!("{name} has no case")),
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn additions_encode_to_their_released_bytes() {
    let cases = cases();
    // The list for the next release.
    let lines = Vec::from_iter(cases.values().map(|case| format!("{} {}\n", case.name, hex::encode(&case.bytes))));
    fs::write(Path::new(env!("CARGO_TARGET_TMPDIR")).join("encodings.txt"), lines.concat()).unwrap();
    check(&cases, |case, _| case.bytes.clone());
}

#[test]
fn all_cases_decode_and_encode_to_themselves() {
    for Case { name, bytes, recode } in cases().into_values() {
        assert_eq!(hex::encode(recode(&bytes)), hex::encode(bytes), "{name}");
    }
}

#[test]
fn released_bytes_decode_and_encode_to_themselves() {
    check(&cases(), |case, bytes| (case.recode)(bytes));
}
