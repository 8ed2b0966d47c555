//! How a new edge becomes part of a guarded cluster: an administrator gives it one word, the enrolment token.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::limits::NAME_CHARS_MAX;
use skerry_model::{Origin, TokenName, cbor, ids};

use crate::limits::{ADDRESS_BYTES_MAX, ENROLMENT_CHARS_MAX};
use crate::token::Token;

const PREFIX: &str = "skerry_enrol_";

/// The names that a token can give to edges: `shop-1`, or `shop-*` for all names that begin with `shop-`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("pattern" = r"^(\*|[a-z0-9][a-z0-9._-]*\*?)$"))]
pub enum EdgeNames {
    One(Origin),
    /// All names that begin with this text.
    Beginning(String),
}

impl EdgeNames {
    /// A name for an enrolment token that was given none: `enrol-shop-1-` and the time.
    #[must_use]
    pub fn token_name(&self, now_ms: u64) -> TokenName {
        let time = format!("-{now_ms}");
        let begin = format!("enrol-{}", self.to_string().trim_end_matches(['*', '-', '.', '_']));
        let begin: String = begin.chars().take(NAME_CHARS_MAX - time.len()).collect();
        TokenName::new(begin + &time).expect("the name of an edge stays a name with this around it")
    }

    #[must_use]
    pub fn include(&self, name: &Origin) -> bool {
        match self {
            Self::One(only) => only == name,
            Self::Beginning(prefix) => name.as_str().starts_with(prefix),
        }
    }
}

impl fmt::Display for EdgeNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(name) => write!(f, "{name}"),
            Self::Beginning(prefix) => write!(f, "{prefix}*"),
        }
    }
}

impl FromStr for EdgeNames {
    type Err = ids::Error;

    fn from_str(text: &str) -> Result<Self, ids::Error> {
        match text.strip_suffix('*') {
            Some("") => Ok(Self::Beginning(String::new())),
            Some(prefix) => Ok(Self::Beginning(Origin::new(prefix)?.into())),
            None => Ok(Self::One(text.parse()?)),
        }
    }
}

impl TryFrom<String> for EdgeNames {
    type Error = ids::Error;

    fn try_from(text: String) -> Result<Self, ids::Error> {
        text.parse()
    }
}

impl From<EdgeNames> for String {
    fn from(names: EdgeNames) -> Self {
        names.to_string()
    }
}

/// Everything that a new edge needs to know of its cluster. As text it is one word, with a checksum.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolmentToken {
    /// The base URLs of core nodes.
    pub cores: Vec<String>,
    /// The authority that signs the certificates of the core, in PEM format. `None` for public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
    pub names: EdgeNames,
    /// When it was made, in milliseconds since 1970. The edge's own clock may be wrong.
    pub created_ms: u64,
    /// Whether the edge must make a new key, because somebody else may have its present one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_key: bool,
    #[serde(with = "revealed")]
    pub secret: Token,
}

/// The text is not an enrolment token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a complete enrolment token: it begins with {PREFIX} and is copied without spaces or line breaks")]
pub struct BadEnrolmentToken;

impl EnrolmentToken {
    /// The text with the secret.
    ///
    /// # Panics
    /// Never: writing to memory does not fail.
    #[must_use]
    pub fn reveal(&self) -> String {
        let bytes = cbor::encode(self);
        format!("{PREFIX}{}", bs58::encode(bytes).with_check().into_string())
    }
}

/// Why URLs and an authority cannot go into an enrolment token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadAuthority {
    /// The file has a private key too. Every device that gets the token would get that key.
    #[error("the authority must be a certificate in PEM format, without its private key")]
    NotPublic,
    /// The edge would use up the token, and then refuse to start.
    #[error("an edge needs URLs without a path, such as https://core.example:7400")]
    Url,
    /// The token would be too long to be read.
    #[error("URLs and authority have {0} bytes, the limit is {ADDRESS_BYTES_MAX}")]
    TooLong(usize),
}

/// Checks the URLs of core nodes and their authority, before they go into a token.
///
/// # Errors
/// [`BadAuthority`].
pub fn check_cores(cores: &[String], authority: Option<&str>) -> Result<(), BadAuthority> {
    if authority.is_some_and(|pem| pem.contains("PRIVATE KEY") || !pem.contains("BEGIN CERTIFICATE")) {
        return Err(BadAuthority::NotPublic);
    }
    let has_path =
        |url: &String| url.split_once("://").is_some_and(|(_, rest)| rest.trim_end_matches('/').contains('/'));
    if cores.iter().any(has_path) {
        return Err(BadAuthority::Url);
    }
    let bytes = cores.iter().map(String::as_str).chain(authority).map(str::len).sum();
    if bytes > ADDRESS_BYTES_MAX { Err(BadAuthority::TooLong(bytes)) } else { Ok(()) }
}

impl fmt::Debug for EnrolmentToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EnrolmentToken({})", self.names)
    }
}

impl FromStr for EnrolmentToken {
    type Err = BadEnrolmentToken;

    fn from_str(text: &str) -> Result<Self, BadEnrolmentToken> {
        let encoded = text.strip_prefix(PREFIX).filter(|_| text.len() <= ENROLMENT_CHARS_MAX);
        let encoded = bs58::decode(encoded.ok_or(BadEnrolmentToken)?).with_check(None);
        let bytes = encoded.into_vec().map_err(|_| BadEnrolmentToken)?;
        cbor::decode(&bytes).map_err(|_| BadEnrolmentToken)
    }
}

mod revealed {
    use serde::{Deserialize, Deserializer, Serializer, de};

    use crate::token::Token;

    pub(super) fn serialize<S: Serializer>(token: &Token, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&token.reveal())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Token, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::env::SystemRandom;

    use super::*;

    #[test]
    fn a_token_names_one_edge_or_a_fleet() {
        for (text, included, other) in [("shop-1", "shop-1", "shop-12"), ("shop-*", "shop-12", "van-1"), ("*", "a", "")]
        {
            let names: EdgeNames = text.parse().unwrap();
            assert_eq!(names.to_string(), text);
            assert!(names.include(&included.parse().unwrap()));
            assert!(other.is_empty() || !names.include(&other.parse().unwrap()));
        }
        assert!("shop *".parse::<EdgeNames>().is_err() && "".parse::<EdgeNames>().is_err());
    }

    #[test]
    fn a_damaged_enrolment_token_is_found() {
        let token = EnrolmentToken {
            cores: vec!["https://core-1.example:7400".to_owned()],
            authority: None,
            names: "shop-1".parse().unwrap(),
            created_ms: 5,
            replaces_key: false,
            secret: Token::new(&SystemRandom),
        };
        let text = token.reveal();
        assert_eq!(text.parse(), Ok(token.clone()));
        for wrong in [&text[..text.len() - 2], &format!("{text}\n"), &text.to_uppercase(), PREFIX, "", &text.repeat(60)]
        {
            assert_eq!(wrong.parse::<EnrolmentToken>(), Err(BadEnrolmentToken), "{wrong}");
        }
        assert_eq!(format!("{token:?}"), "EnrolmentToken(shop-1)");
    }
}
