//! Receipts for edges that were enrolled. If the cluster is restored to a moment before the enrolment, it does not know the
//! edge any more, and the edge shows its receipt.

use serde::{Deserialize, Serialize};
use skerry_channel::rights::Rights;
use skerry_model::{Nonce, Origin, PublicKey, Secret, cbor};

/// The purpose of the signature: see [`Secret::prove`].
const PURPOSE: &str = "skerry access, receipt of an enrolled edge";
/// Longer texts are not decoded.
const CHARS_MAX: usize = 128 << 10;

/// What the cluster once decided about an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) name: Origin,
    pub(super) key: PublicKey,
    pub(super) rights: Rights,
}

impl Receipt {
    /// The receipt as text.
    pub(super) fn sign(&self, secret: &Secret) -> String {
        let content = cbor::encode(self);
        format!("{}.{}", hex::encode(signature(&content, secret).as_bytes()), hex::encode(content))
    }

    /// Reads a receipt. `None` if nobody who knows the secret has signed it.
    pub(super) fn read(text: &str, secret: &Secret) -> Option<Self> {
        let (signed, content) = Some(text).filter(|text| text.len() <= CHARS_MAX)?.split_once('.')?;
        let (signed, content) = (signed.parse::<Nonce>().ok()?, hex::decode(content).ok()?);
        // Hashes are compared in the same time wherever they differ.
        let hash = |nonce: Nonce| blake3::hash(nonce.as_bytes());
        let is_signed = hash(signed) == hash(signature(&content, secret));
        is_signed.then(|| cbor::decode(&content).ok()).flatten()
    }
}

fn signature(content: &[u8], secret: &Secret) -> Nonce {
    secret.prove(PURPOSE, &[blake3::hash(content).as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_secret_makes_a_receipt() {
        let secret = |byte| Secret::new(Nonce::from_bytes([byte; 16]));
        let receipt = Receipt {
            name: "shop-1".parse().unwrap(),
            key: PublicKey::from_bytes([7; 32]),
            rights: vec!["write:items".parse().unwrap()].try_into().unwrap(),
        };
        let text = receipt.sign(&secret(1));
        assert_eq!(Receipt::read(&text, &secret(1)), Some(receipt));
        let changed = text.replace(&hex::encode("shop-1"), &hex::encode("shop-2"));
        for wrong in [&changed, &text[1..], ".", ""] {
            assert_eq!(Receipt::read(wrong, &secret(1)), None);
        }
        assert_eq!(Receipt::read(&text, &secret(2)), None);
    }
}
