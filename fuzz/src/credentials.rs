//! Tokens, enrolment tokens, the JWTs of edges, and rights.
//! The first byte of an input says what follows: 0 for a text, 1 for the
//! content of an enrolment token, which is then encoded with a valid checksum.

use skerry_channel::edge_key::{EdgeKey, claimed_name, verify};
use skerry_channel::enrolment::EnrolmentToken;
use skerry_channel::rights::AnyRight;
use skerry_channel::token::Token;
use skerry_model::ClusterId;

use crate::within_memory;

/// The key in appendix A of RFC 8037, in the format PKCS #8.
const KEY: [u8; 48] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20, 0x9d, 0x61, 0xb1,
    0x9d, 0xef, 0xfd, 0x5a, 0x60, 0xba, 0x84, 0x4a, 0xf4, 0x92, 0xec, 0x2c, 0xc4, 0x44, 0x49, 0xc5, 0x69, 0x7b, 0x32,
    0x69, 0x19, 0x70, 0x3b, 0xac, 0x03, 0x1c, 0xae, 0x7f, 0x60,
];
const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);
const NOW_MS: u64 = 1_800_000_000_000;
/// Reading a text of `n` bytes may use `READ_FACTOR_MAX * n + READ_BYTES_MAX` bytes of memory.
const READ_FACTOR_MAX: usize = 16;
/// serde reserves up to 1 MiB for a list before it reads the items, even if the input has only the length of the list.
const READ_BYTES_MAX: usize = (1 << 20) + (1 << 16);

/// The only JWT that the edge has ever signed.
///
/// # Panics
/// Never: the key is valid.
#[must_use]
pub fn signed_jwt() -> String {
    let key = EdgeKey::from_pkcs8(&KEY).expect("the key is valid");
    key.sign(&"shop-1".parse().expect("the name is valid"), CLUSTER, NOW_MS)
}

/// Reads a text as each kind of credential.
///
/// # Panics
/// If a JWT is accepted that the edge did not sign, if two texts are the same token, or if reading uses too much
/// memory.
pub fn check(data: &[u8]) {
    let text = match data.split_first() {
        Some((0, text)) => String::from_utf8_lossy(text).into_owned(),
        Some((1, content)) => format!("skerry_enrol_{}", bs58::encode(content).with_check().into_string()),
        _ => return,
    };
    let jwt = signed_jwt();
    let public = EdgeKey::from_pkcs8(&KEY).expect("the key is valid").public();
    // The report of a failed assertion can exceed this limit, so the assertions come afterwards.
    let (is_accepted, right, token, enrolment) = within_memory(READ_BYTES_MAX + READ_FACTOR_MAX * text.len(), || {
        drop(claimed_name(&text));
        let is_accepted = verify(&text, &public, CLUSTER, NOW_MS).is_ok();
        (is_accepted, text.parse::<AnyRight>(), text.parse::<Token>(), text.parse::<EnrolmentToken>())
    });
    assert!(!is_accepted || text == jwt, "{text:?}");
    if let Ok(right) = right {
        assert_eq!(right.to_string().parse(), Ok(right), "{text:?}");
    }
    if let Ok(token) = token {
        assert_eq!(token.reveal(), text);
    }
    if let Ok(token) = enrolment {
        assert_eq!(token.reveal().parse(), Ok(token), "{text:?}");
    }
}
