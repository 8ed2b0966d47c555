//! Reads key sets (RFC 7517), and checks signatures with them (RFC 7518, RFC 8037).

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde_json::Value;
use skerry_channel::user::UserJwt;

use super::claims::shown;
use crate::access::limits::{ISSUER_KEYS_MAX, ISSUER_TEXT_BYTES_MAX};
use crate::shard::keys::issuers::{IssuerKey, KeyMaterial};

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
    let coordinate = |field: &str| bytes(field).filter(|bytes| bytes.len() == 32);
    // Some providers write a leading zero, which ring refuses.
    let number = |field: &str| Some(bytes(field)?.into_iter().skip_while(|byte| *byte == 0).collect::<Bytes>());
    let public = match (key["kty"].as_str()?, key["crv"].as_str()) {
        ("RSA", _) => KeyMaterial::Rsa {
            modulus: number("n").filter(|modulus| (2048..=8192).contains(&(8 * modulus.len())))?,
            exponent: number("e").filter(|exponent| exponent.len() <= size_of::<u64>())?,
        },
        ("EC", Some("P-256")) => KeyMaterial::P256([vec![4], coordinate("x")?, coordinate("y")?].concat().into()),
        ("OKP", Some("Ed25519")) => KeyMaterial::Ed25519(coordinate("x")?.into()),
        _ => return None,
    };
    let allows = |field: &str, value: &str| key[field].is_null() || key[field] == value;
    let id = key["kid"].as_str().map(str::to_owned);
    let is_usable = allows("use", "sig")
        && allows("alg", algorithm(&public))
        && key["key_ops"].as_array().is_none_or(|operations| operations.contains(&"verify".into()))
        && id.as_ref().is_none_or(|id| id.len() <= ISSUER_TEXT_BYTES_MAX);
    is_usable.then_some(IssuerKey { id, public })
}

const fn algorithm(key: &KeyMaterial) -> &'static str {
    match key {
        KeyMaterial::Rsa { .. } => "RS256",
        KeyMaterial::P256(_) => "ES256",
        KeyMaterial::Ed25519(_) => "EdDSA",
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
    if !matches!(wanted.as_str(), Some("RS256" | "ES256" | "EdDSA")) {
        return Err(format!("its algorithm is {}, but must be RS256, ES256 or EdDSA", shown(wanted)));
    }
    if !jwt.header["crit"].is_null() {
        return Err("its header has critical extensions (crit), and none is supported".to_owned());
    }
    let mut failure = None;
    for key in keys.iter().filter(|key| id.is_none() || key.id.as_deref() == id) {
        let own = algorithm(&key.public);
        failure = Some(if *wanted != own {
            format!("its algorithm is {wanted}, but its key is for {own}")
        } else if has_signed(&key.public, jwt.message.as_bytes(), &jwt.signature) {
            return Ok(Some(key));
        } else {
            "its signature is wrong".to_owned()
        });
    }
    failure.filter(|_| id.is_some()).map_or(Ok(None), Err)
}

fn has_signed(key: &KeyMaterial, message: &[u8], signature: &[u8]) -> bool {
    let verified = match key {
        KeyMaterial::Rsa { modulus, exponent } => {
            RsaPublicKeyComponents { n: modulus, e: exponent }.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
        }
        KeyMaterial::P256(point) => UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature),
        KeyMaterial::Ed25519(point) => UnparsedPublicKey::new(&ED25519, point).verify(message, signature),
    };
    verified.is_ok()
}
