//! Reads key sets (RFC 7517), and checks signatures with them (RFC 7518, RFC 8037).

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RSA_PSS_2048_8192_SHA256,
    RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde_json::Value;
use skerry_channel::user::UserJwt;

use super::claims::shown;
use crate::access::limits::{ISSUER_KEYS_MAX, ISSUER_TEXT_BYTES_MAX};
use crate::shard::keys::issuers::{IssuerKey, KeyMaterial};

const P384_POINT_BYTES: usize = 97;

/// The keys that can check signatures. Sets often have others too.
pub(super) fn parse_set(set: &Value) -> Result<Vec<IssuerKey>, String> {
    let mut keys: Vec<_> = set["keys"].as_array().ok_or("is no JSON Web Key Set")?.iter().filter_map(parse).collect();
    if keys.len() > ISSUER_KEYS_MAX {
        return Err(format!("has {} keys, the limit is {ISSUER_KEYS_MAX}", keys.len()));
    }
    // Another order is no change.
    keys.sort();
    Ok(keys)
}

fn parse(key: &Value) -> Option<IssuerKey> {
    let bytes = |field: &str| BASE64_URL_SAFE_NO_PAD.decode(key[field].as_str()?.trim_end_matches('=')).ok();
    let coordinate = |field: &str, length| bytes(field).filter(|bytes| bytes.len() == length);
    let point = |length| Some([vec![4], coordinate("x", length)?, coordinate("y", length)?].concat().into());
    // Some providers write a leading zero, which ring refuses.
    let number = |field: &str| Some(bytes(field)?.into_iter().skip_while(|byte| *byte == 0).collect::<Bytes>());
    let public = match (key["kty"].as_str()?, key["crv"].as_str()) {
        ("RSA", _) => KeyMaterial::Rsa {
            modulus: number("n").filter(|modulus| (2048..=8192).contains(&(8 * modulus.len())))?,
            exponent: number("e").filter(|exponent| exponent.len() <= size_of::<u64>())?,
        },
        ("EC", Some("P-256")) => KeyMaterial::P256(point(32)?),
        ("EC", Some("P-384")) => KeyMaterial::P256(point(48)?),
        ("OKP", Some("Ed25519")) => KeyMaterial::Ed25519(coordinate("x", 32)?.into()),
        _ => return None,
    };
    let allows = |field: &str, value: &str| key[field].is_null() || key[field] == value;
    let id = key["kid"].as_str().map(str::to_owned);
    let is_usable = allows("use", "sig")
        && algorithms(&public).iter().any(|algorithm| allows("alg", algorithm))
        && key["key_ops"].as_array().is_none_or(|operations| operations.contains(&"verify".into()))
        && id.as_ref().is_none_or(|id| id.len() <= ISSUER_TEXT_BYTES_MAX);
    is_usable.then_some(IssuerKey { id, public })
}

fn algorithms(key: &KeyMaterial) -> &'static [&'static str] {
    match key {
        KeyMaterial::Rsa { .. } => &["RS256", "PS256"],
        KeyMaterial::P256(point) if point.len() == P384_POINT_BYTES => &["ES384"],
        KeyMaterial::P256(_) => &["ES256"],
        KeyMaterial::Ed25519(_) => &["EdDSA"],
    }
}

pub(super) fn fingerprint(key: &IssuerKey) -> [u8; 32] {
    let (KeyMaterial::Rsa { modulus: bytes, .. } | KeyMaterial::P256(bytes) | KeyMaterial::Ed25519(bytes)) =
        &key.public;
    blake3::hash(bytes).into()
}

/// The key that has signed a token. `None` if it may be one that the provider has added since.
pub(super) fn signer<'a>(jwt: &UserJwt<'_>, keys: &'a [IssuerKey]) -> Result<Option<&'a IssuerKey>, String> {
    let (wanted, id) = (&jwt.header["alg"], jwt.header["kid"].as_str());
    let Some(wanted @ ("RS256" | "PS256" | "ES256" | "ES384" | "EdDSA")) = wanted.as_str() else {
        return Err(format!("its algorithm is {}, but must be RS256, PS256, ES256, ES384 or EdDSA", shown(wanted)));
    };
    if !jwt.header["crit"].is_null() {
        return Err("its header has critical extensions (crit), and none is supported".to_owned());
    }
    let mut failure = None;
    for key in keys.iter().filter(|key| id.is_none() || key.id.as_deref() == id) {
        let own = algorithms(&key.public);
        failure = Some(if !own.contains(&wanted) {
            format!("its algorithm is {wanted}, but its key is for {}", own.join(" and "))
        } else if has_signed((&key.public, wanted), jwt.message.as_bytes(), &jwt.signature) {
            return Ok(Some(key));
        } else {
            "its signature is wrong".to_owned()
        });
    }
    failure.filter(|_| id.is_some()).map_or(Ok(None), Err)
}

fn has_signed((key, algorithm): (&KeyMaterial, &str), message: &[u8], signature: &[u8]) -> bool {
    let verified = match key {
        KeyMaterial::Rsa { modulus, exponent } => {
            let padding = if algorithm == "PS256" { &RSA_PSS_2048_8192_SHA256 } else { &RSA_PKCS1_2048_8192_SHA256 };
            RsaPublicKeyComponents { n: modulus, e: exponent }.verify(padding, message, signature)
        }
        KeyMaterial::P256(point) => {
            let curve = if algorithm == "ES384" { &ECDSA_P384_SHA384_FIXED } else { &ECDSA_P256_SHA256_FIXED };
            UnparsedPublicKey::new(curve, point).verify(message, signature)
        }
        KeyMaterial::Ed25519(point) => UnparsedPublicKey::new(&ED25519, point).verify(message, signature),
    };
    verified.is_ok()
}

#[cfg(test)]
mod tests {
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_on_p_384_checks_only_es384() {
        let (curve, random) = (&ECDSA_P384_SHA384_FIXED_SIGNING, SystemRandom::new());
        let pair = EcdsaKeyPair::generate_pkcs8(curve, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(curve, pair.as_ref(), &random).unwrap();
        let text = |bytes: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(bytes);
        let (x, y) = pair.public_key().as_ref()[1..].split_at(48);
        let key = json!({ "kty": "EC", "crv": "P-384", "alg": "ES384", "kid": "k", "x": text(x), "y": text(y) });
        let keys = parse_set(&json!({ "keys": [key] })).unwrap();
        let is_accepted = |algorithm: &str, signed: &str| {
            let signature = pair.sign(&random, signed.as_bytes()).unwrap().as_ref().to_vec();
            let (header, claims) = (json!({ "alg": algorithm, "kid": "k" }), Value::Null);
            signer(&UserJwt { issuer: String::new(), header, claims, message: "a.b", signature }, &keys).is_ok()
        };
        assert_eq!(
            [is_accepted("ES384", "a.b"), is_accepted("ES384", "a.c"), is_accepted("ES256", "a.b")],
            [true, false, false]
        );
    }
}
