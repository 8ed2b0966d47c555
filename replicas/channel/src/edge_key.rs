//! The keys of edges. Each request of an enrolled edge carries a JWT (RFC 7519) that its own key has signed (EdDSA, RFC
//! 8037). The core only knows the public key, and a JWT that somebody copies is worthless after some minutes.
//!
//! ring signs and verifies, and jsonwebtoken only parses. Its cryptography is chosen once for the whole process, and that
//! choice belongs to the application that embeds an edge.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use jsonwebtoken::{Algorithm, Header, TokenData, dangerous};
use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use skerry_model::{ClusterId, Origin, PublicKey};

use crate::limits::{JWT_CHARS_MAX, JWT_EARLY_MAX, JWT_LIFETIME_MAX};

/// What a JWT says.
#[derive(Debug, Clone, Serialize)]
struct Claims {
    /// The name of the edge.
    sub: Origin,
    /// The cluster that may accept the JWT.
    aud: ClusterId,
    /// When it expires, in seconds since 1970.
    exp: u64,
}

/// The claims as other libraries may write them: times can have fractions, and `aud` can be a list.
#[derive(Debug, Clone, Deserialize)]
struct Received {
    sub: Origin,
    #[serde(default)]
    aud: serde_json::Value,
    exp: f64,
    nbf: Option<f64>,
}

/// Why a key cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the system has no random numbers for a new key")]
    NoRandomness,
    #[error("the key is not an Ed25519 key in the format PKCS #8")]
    Malformed,
}

/// The key of an edge. It never leaves the edge's data folder.
#[derive(Clone)]
pub struct EdgeKey {
    pkcs8: Vec<u8>,
    public: PublicKey,
}

impl EdgeKey {
    /// Makes a new key.
    ///
    /// # Errors
    /// [`KeyError::NoRandomness`].
    pub fn generate() -> Result<Self, KeyError> {
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| KeyError::NoRandomness)?;
        Self::from_pkcs8(pkcs8.as_ref())
    }

    /// Reads a key in the format PKCS #8 (RFC 8410).
    ///
    /// # Errors
    /// [`KeyError::Malformed`].
    pub fn from_pkcs8(pkcs8: &[u8]) -> Result<Self, KeyError> {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(pkcs8).map_err(|_| KeyError::Malformed)?;
        let public = pair.public_key().as_ref().try_into().map_err(|_| KeyError::Malformed)?;
        Ok(Self { pkcs8: pkcs8.to_vec(), public: PublicKey::from_bytes(public) })
    }

    /// The key in the format PKCS #8, to store it.
    #[must_use]
    pub fn as_pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    #[must_use]
    pub const fn public(&self) -> PublicKey {
        self.public
    }

    /// A JWT with which the edge `name` can make requests for [`JWT_LIFETIME_MAX`].
    ///
    /// # Panics
    /// Never: the key was checked, and the claims are plain text and numbers.
    #[must_use]
    pub fn sign(&self, name: &Origin, cluster: ClusterId, now_ms: u64) -> String {
        let exp = now_ms / 1_000 + JWT_LIFETIME_MAX.as_secs();
        let claims = Claims { sub: name.clone(), aud: cluster, exp };
        let message = format!("{}.{}", encode_part(&Header::new(Algorithm::EdDSA)), encode_part(&claims));
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&self.pkcs8).expect("the key was checked");
        format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(pair.sign(message.as_bytes())))
    }
}

impl std::fmt::Debug for EdgeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "EdgeKey({})", self.public)
    }
}

/// Why a JWT is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadJwt {
    #[error(
        "it was signed with another key or for another cluster: if another device has taken the name, enrol this one again"
    )]
    Invalid,
    #[error("it is not valid yet, has expired, or expires in more than {} minutes: check the clock of the edge", JWT_LIFETIME_MAX.as_secs() / 60)]
    Untimely,
}

/// The edge that a JWT names. Nothing is proved yet.
#[must_use]
pub fn claimed_name(jwt: &str) -> Option<Origin> {
    let claims =
        Some(jwt).filter(|jwt| jwt.len() <= JWT_CHARS_MAX).map(dangerous::insecure_decode_claims::<Received>)?;
    claims.ok().map(|claims| claims.sub)
}

/// Checks a JWT. Returns when it expires, in milliseconds since 1970.
///
/// # Errors
/// [`BadJwt`].
pub fn verify(jwt: &str, key: &PublicKey, cluster: ClusterId, now_ms: u64) -> Result<u64, BadJwt> {
    let Received { aud, exp, nbf, .. } = signed_claims(jwt, key).ok_or(BadJwt::Invalid)?;
    let audience = aud.as_array().map_or(std::slice::from_ref(&aud), Vec::as_slice);
    if !audience.contains(&cluster.to_string().into()) {
        return Err(BadJwt::Invalid);
    }
    let seconds = |time| Duration::try_from_secs_f64(time).map_or(u64::MAX, |time| time.as_secs());
    let (exp, begins) = (seconds(exp), nbf.map_or(0, seconds).saturating_sub(JWT_EARLY_MAX.as_secs()));
    let now = now_ms / 1_000;
    // Rounding may add a second.
    let is_timely = begins <= now && now < exp && exp <= now.saturating_add(JWT_LIFETIME_MAX.as_secs() + 1);
    if is_timely { Ok(exp.saturating_mul(1_000)) } else { Err(BadJwt::Untimely) }
}

/// The claims of a JWT, if `key` has signed it.
fn signed_claims(jwt: &str, key: &PublicKey) -> Option<Received> {
    let (message, signature) = jwt.rsplit_once('.')?;
    let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?;
    UnparsedPublicKey::new(&ED25519, key.as_bytes()).verify(message.as_bytes(), &signature).ok()?;
    let TokenData { header, claims } = dangerous::insecure_decode(jwt).ok()?;
    // RFC 7515, 4.1.11: critical extensions must be understood, and none is.
    (header.alg == Algorithm::EdDSA && header.crit.is_none()).then_some(claims)
}

fn encode_part(part: &impl Serialize) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(part).expect("its fields are texts and numbers"))
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::crypto::{CryptoProvider, KeyUtils};
    use jsonwebtoken::errors::ErrorKind;

    use super::*;

    /// The key in appendix A of RFC 8037, in the format PKCS #8.
    const PKCS8: &str =
        "302e020100300506032b6570042204209d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60";
    const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);
    const NOW_MS: u64 = 1_800_000_000_000;

    fn key() -> EdgeKey {
        EdgeKey::from_pkcs8(&hex::decode(PKCS8).unwrap()).unwrap()
    }

    fn jwt() -> String {
        key().sign(&"shop-1".parse().unwrap(), CLUSTER, NOW_MS)
    }

    /// The example in docs/reference/sync-protocol.md.
    #[test]
    fn golden() {
        let documented = std::fs::read_to_string("../../docs/reference/sync-protocol.md").unwrap();
        assert!(documented.contains(&jwt()), "{}", jwt());
        assert!(documented.contains(&key().public().to_string()), "{}", key().public());
    }

    #[test]
    fn an_edge_proves_its_name_for_some_minutes() {
        let (jwt, public) = (jwt(), key().public());
        assert_eq!(claimed_name(&jwt).unwrap().as_str(), "shop-1");
        assert_eq!(verify(&jwt, &public, CLUSTER, NOW_MS), Ok(NOW_MS + 600_000));
        assert_eq!(verify(&jwt, &public, CLUSTER, NOW_MS + 599_000), Ok(NOW_MS + 600_000));
        assert_eq!(verify(&jwt, &public, CLUSTER, NOW_MS + 600_000), Err(BadJwt::Untimely));
        assert_eq!(verify(&jwt, &public, CLUSTER, NOW_MS - 5_000), Err(BadJwt::Untimely));
        assert_eq!(verify(&jwt, &public, ClusterId::from_bytes([2; 16]), NOW_MS), Err(BadJwt::Invalid));
        let other = EdgeKey::generate().unwrap().public();
        assert_eq!(verify(&jwt, &other, CLUSTER, NOW_MS), Err(BadJwt::Invalid));
        assert_eq!(EdgeKey::from_pkcs8(b"key").unwrap_err(), KeyError::Malformed);
        assert!(!format!("{:?}", key()).contains("9d61"));
    }

    #[test]
    fn the_application_chooses_the_cryptography_of_its_own_jwts() {
        static WITHOUT_EDDSA: CryptoProvider = CryptoProvider {
            signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
            verifier_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
            key_utils: KeyUtils::new_unimplemented(),
        };
        verify(&jwt(), &key().public(), CLUSTER, NOW_MS).unwrap();
        assert!(WITHOUT_EDDSA.install_default().is_ok());
        verify(&jwt(), &key().public(), CLUSTER, NOW_MS).unwrap();
    }

    fn verified(header: &str, claims: &str, signed: bool) -> Result<u64, BadJwt> {
        let message = format!("{}.{}", BASE64_URL_SAFE_NO_PAD.encode(header), BASE64_URL_SAFE_NO_PAD.encode(claims));
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key().as_pkcs8()).unwrap();
        let signature =
            if signed { BASE64_URL_SAFE_NO_PAD.encode(pair.sign(message.as_bytes())) } else { String::new() };
        verify(&format!("{message}.{signature}"), &key().public(), CLUSTER, NOW_MS)
    }

    #[track_caller]
    fn check_refused(header: &str, claims: &str, signed: bool) {
        assert_eq!(verified(header, claims, signed), Err(BadJwt::Invalid), "{header} {claims}");
    }

    #[test]
    fn claims_may_have_every_form_of_rfc_7519() {
        let now = NOW_MS / 1_000;
        let with = |claims: String| verified(r#"{"alg":"EdDSA"}"#, &format!(r#"{{"sub":"shop-1",{claims}}}"#), true);
        let (audience, expiry) = (format!(r#""aud":"{CLUSTER}""#), format!(r#""exp":{}"#, now + 60));
        assert_eq!(with(format!(r#""aud":["other","{CLUSTER}"],{expiry}"#)), Ok(NOW_MS + 60_000));
        assert_eq!(with(format!(r#""aud":["other"],{expiry}"#)), Err(BadJwt::Invalid));
        assert_eq!(with(format!("{audience},{expiry}.5")), Ok(NOW_MS + 60_000));
        assert_eq!(with(format!(r#"{audience},{expiry},"nbf":{}"#, now + 5)), Ok(NOW_MS + 60_000));
        assert_eq!(with(format!(r#"{audience},{expiry},"nbf":{}"#, now + 3_600)), Err(BadJwt::Untimely));
    }

    #[test]
    fn other_algorithms_and_repeated_names_are_refused() {
        let exp = NOW_MS / 1_000 + 60;
        let claims = format!(r#"{{"sub":"shop-1","aud":"{CLUSTER}","exp":{exp}}}"#);
        let repeated = format!(r#"{{"sub":"shop-1","sub":"shop-2","aud":"{CLUSTER}","exp":{exp}}}"#);
        let endless = format!(r#"{{"sub":"shop-1","aud":"{CLUSTER}"}}"#);
        check_refused(r#"{"alg":"none"}"#, &claims, false);
        check_refused(r#"{"alg":"EdDSA"}"#, &claims, false);
        check_refused(r#"{"alg":"EdDSA","crit":["x"],"x":1}"#, &claims, true);
        check_refused(r#"{"alg":"EdDSA"}"#, &format!(r#"{{"sub":"shop-1","exp":{exp}}}"#), true);
        check_refused(r#"{"alg":"HS256"}"#, &claims, true);
        check_refused(r#"{"alg":"EdDSA"}"#, &repeated, true);
        check_refused(r#"{"alg":"EdDSA"}"#, &endless, true);
        assert_eq!(claimed_name(&format!("{}{}", jwt(), "A".repeat(JWT_CHARS_MAX))), None);
    }
}
