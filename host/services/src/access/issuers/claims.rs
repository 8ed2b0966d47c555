//! Checks the claims of a token, and turns them into rights.
//!
//! A placeholder stands only in a prefix and before a `/`, and its claim is not empty and has no `/`. So a claim selects one
//! segment of a key, and no user's prefix includes that of another.

use std::time::Duration;

use serde_json::Value;
use skerry_channel::limits::{JWT_EARLY_MAX, RIGHTS_MAX};
use skerry_channel::rights::{Right, Rights};
use skerry_channel::user::UserJwt;

use crate::access::limits::CLAIM_BYTES_MAX;

/// The start of a value from a stranger, for an error.
pub(super) fn shown(value: &Value) -> String {
    value.to_string().chars().take(120).collect()
}

/// The values of a claim, which may be missing, single or a list.
pub(super) fn values(claim: &Value) -> &[Value] {
    match claim {
        Value::Null => &[],
        Value::Array(values) => values,
        single => std::slice::from_ref(single),
    }
}

/// When the token expires, if it is valid now.
pub(super) fn expiry(jwt: &UserJwt<'_>, now_ms: u64) -> Result<u64, String> {
    let expires_ms = jwt.time_ms("exp").ok_or("it has no time of expiry (exp)")?;
    if expires_ms <= now_ms {
        return Err(format!("it expired {} s ago; get a new one from the provider", (now_ms - expires_ms) / 1_000));
    }
    let has_begun = |begins_ms: u64| Duration::from_millis(begins_ms.saturating_sub(now_ms)) <= JWT_EARLY_MAX;
    if !jwt.claims["nbf"].is_null() && !jwt.time_ms("nbf").is_some_and(has_begun) {
        return Err("it is not valid yet (nbf); check the clocks".to_owned());
    }
    Ok(expires_ms)
}

pub(super) fn text<'a>(name: &str, value: &'a Value) -> Result<&'a str, String> {
    let text =
        value.as_str().filter(|text| (1..=CLAIM_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control));
    text.ok_or_else(|| {
        format!("its claim {name} must be a text of 1 to {CLAIM_BYTES_MAX} bytes without control characters")
    })
}

/// A right as its start, and each claim with the text behind it.
struct Template<'a> {
    start: &'a str,
    claims: Vec<(&'a str, &'a str)>,
}

impl<'a> Template<'a> {
    fn parse(right: &'a str) -> Result<Self, String> {
        let mut parts = right.split('{');
        let start = parts.next().filter(|start| !start.contains('}'));
        let claim = |part: &'a str| {
            part.split_once('}').filter(|(name, rest)| !name.is_empty() && rest.starts_with('/') && !rest.contains('}'))
        };
        let wrong = || format!("in {right}, each claim needs braces and a / behind it, as in write:notes/{{sub}}/");
        let (start, claims) = start.zip(parts.map(claim).collect::<Option<Vec<_>>>()).ok_or_else(wrong)?;
        Ok(Self { start, claims })
    }

    fn fill(&self, claims: &Value) -> Result<Vec<String>, String> {
        let mut filled = vec![self.start.to_owned()];
        for &(name, rest) in &self.claims {
            let starts = std::mem::take(&mut filled);
            for value in values(&claims[name]) {
                let segment = text(name, value)?;
                if segment.contains('/') {
                    return Err(format!("its claim {name} contains a /, so it cannot be part of a right"));
                }
                filled.extend(starts.iter().map(|start| format!("{start}{segment}{rest}")));
                if filled.len() > RIGHTS_MAX {
                    return Err(format!("its claim {name} gives more than {RIGHTS_MAX} rights"));
                }
            }
        }
        Ok(filled)
    }
}

pub(super) fn check_templates(may: &Rights) -> Result<(), String> {
    Vec::from(may.clone()).iter().try_for_each(|right| match right {
        Right::Peer => Err("users cannot have the right peer: link clusters with a token".to_owned()),
        _ => Template::parse(&right.to_string()).map(drop),
    })
}

pub(super) fn rights(may: &Rights, claims: &Value) -> Result<Rights, String> {
    let mut rights = Vec::new();
    for template in Vec::from(may.clone()) {
        for right in Template::parse(&template.to_string())?.fill(claims)? {
            rights.push(right.parse::<Right>().map_err(|error| error.to_string())?);
        }
    }
    if rights.is_empty() {
        return Err(format!("it lacks the claims for each of these rights: {may}"));
    }
    Rights::try_from(rights).map_err(|error| error.to_string())
}
