//! Checks the claims of a token, and turns them into rights.
//!
//! A placeholder is the whole value of a selector, or stands in a prefix before a `/`. There, a `/` in its claim is escaped. So a claim
//! selects one segment of a key, and no user's prefix includes that of another.

use std::time::Duration;

use serde_json::Value;
use skerry_channel::limits::{JWT_EARLY_MAX, RIGHTS_MAX};
use skerry_channel::rights::{AnyRight, BadAnyRight, Right, Rights, Terms};
use skerry_channel::selection::{Scope, placeholder};
use skerry_channel::subscription::Entry;
use skerry_channel::user::UserJwt;
use skerry_model::TokenName;
use skerry_query::{Selector, ValueType};

use crate::access::limits::CLAIM_BYTES_MAX;

/// Claims that list scopes in one string, separated by spaces (RFC 8693, section 4.2).
const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];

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

/// Providers often send numbers and booleans as strings, so a selector for one of these takes both forms.
fn typed_text(name: &str, value: &Value, kind: ValueType) -> Result<String, String> {
    let written = match value {
        Value::Number(_) | Value::Bool(_) if kind != ValueType::String => value.to_string(),
        _ => text(name, value)?.to_owned(),
    };
    let wrong = || format!("its claim {name} must be {}", kind.description());
    kind.read(&written).map(|_| written).ok_or_else(wrong)
}

/// A claim by its literal name, or else by a path with dots. A name can be a URL, so each dot may be a step.
fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let nested = |(at, _)| claim(claims.get(&name[..at])?, &name[at + 1..]);
    claims.get(name).or_else(|| name.match_indices('.').find_map(nested))
}

pub(super) fn check_requirements(may: &Rights, claims: &Value) -> Result<(), String> {
    for of_claim in may.requirements().chunk_by(|one, other| one.claim == other.claim) {
        let (name, wanted) = (&of_claim[0].claim, Vec::from_iter(of_claim.iter().map(|it| &*it.value)));
        let found = claim(claims, name).unwrap_or(&Value::Null);
        let written = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let scopes = found.as_str().filter(|_| SCOPE_CLAIMS.contains(&&**name)).unwrap_or_default();
        let has_scope = scopes.split_whitespace().any(|scope| wanted.contains(&scope));
        if !has_scope && !values(found).iter().any(|value| wanted.contains(&&*written(value))) {
            return Err(format!("its claim {name} is {}, but must be {}", shown(found), wanted.join(" or ")));
        }
    }
    Ok(())
}

/// A value as one segment of a key. A `%` is escaped only where it could be taken for an escape.
fn segment(value: &str) -> String {
    value.replace("%25", "%2525").replace("%2F", "%252F").replace('/', "%2F")
}

/// A prefix as its start, and each claim with the text behind it.
fn parse_prefix(prefix: &str) -> Option<(&str, Vec<(&str, &str)>)> {
    let mut parts = prefix.split('{');
    let start = parts.next().filter(|start| !start.contains('}'))?;
    let claims = parts.map(|part| {
        part.split_once('}').filter(|(name, rest)| !name.is_empty() && rest.starts_with('/') && !rest.contains('}'))
    });
    Some((start, claims.collect::<Option<_>>()?))
}

pub(super) fn check_templates(may: &Rights) -> Result<(), String> {
    may.check_selectors().map_err(|error| error.to_string())?;
    for right in may.list() {
        if *right == AnyRight::from(Right::Peer) {
            return Err("users cannot have the right peer: link clusters with a token".to_owned());
        }
        if right.role().is_some_and(|role| role.contains(['{', '}']) && placeholder(role).is_none()) {
            return Err(format!("in {right}, a claim must be the whole role, as in role:{{roles}}"));
        }
        let Some(Scope { entry, selector }) = right.scope() else { continue };
        if parse_prefix(&entry.prefix).is_none() {
            return Err(format!("in {right}, each claim needs braces and a / behind it, as in write:notes/{{sub}}/"));
        }
        if selector
            .pairs()
            .any(|(field, value)| field.contains('{') || (value.contains(['{', '}']) && placeholder(&value).is_none()))
        {
            return Err(format!(
                "in {right}, a claim must be the whole value of a field, as in write:orders:assignee={{sub}}"
            ));
        }
    }
    Ok(())
}

/// Fills in the claims of one token.
struct Filler<'a> {
    claims: &'a Value,
    /// Why claims give fewer rights than they seem to.
    notes: Vec<String>,
}

impl Filler<'_> {
    /// A value that cannot be used costs only its own right.
    fn texts(&mut self, name: &str, kind: ValueType) -> Result<Vec<String>, String> {
        let found = claim(self.claims, name);
        // Entra ID leaves out more than 200 groups. Without them, edges would drop their documents.
        let is_cut =
            !self.claims["_claim_names"][name].is_null() || (name == "groups" && !self.claims["hasgroups"].is_null());
        if found.is_none() && is_cut {
            return Err(format!("the provider has left out its claim {name}, because that has too many values"));
        }
        let found = values(found.unwrap_or(&Value::Null));
        if found.is_empty() {
            self.notes.push(format!("its claim {name} is missing or empty"));
        }
        let mut texts = Vec::new();
        for value in found {
            match typed_text(name, value, kind) {
                Ok(text) => texts.push(text),
                Err(reason) => self.notes.push(format!("{} is skipped: {reason}", shown(value))),
            }
        }
        Ok(texts)
    }

    /// One right for each combination of values.
    fn fill(&mut self, template: &AnyRight) -> Result<Vec<AnyRight>, String> {
        if let Some(name) = template.role().and_then(placeholder) {
            let roles = self.texts(name, ValueType::String)?.iter().map(|role| AnyRight::of_role(role)).collect();
            return Ok(self.usable(roles));
        }
        let Some(Scope { entry, selector }) = template.scope() else { return Ok(vec![template.clone()]) };
        let (start, claims) = parse_prefix(&entry.prefix).ok_or("a right of its issuer is malformed")?;
        let mut filled = vec![(start.to_owned(), Vec::new())];
        for (name, rest) in claims {
            let add = |(prefix, _): &mut Filled, value: &str| prefix.extend([&*segment(value), rest]);
            filled = combine(&filled, name, &self.texts(name, ValueType::String)?, add)?;
        }
        for (field, value) in selector.pairs() {
            let add = |(_, pairs): &mut Filled, value: &str| pairs.push((field.clone(), value.to_owned()));
            filled = match placeholder(&value) {
                Some(name) => combine(&filled, name, &self.texts(name, ValueType::of_field(&field).0)?, add)?,
                None => combine(&filled, &field, &[value], add)?,
            };
        }
        let mut rights = Vec::new();
        for (prefix, pairs) in filled {
            let selector = Selector::new(&pairs).map_err(|problem| problem.detail)?;
            let entry = Entry { collection: entry.collection.clone(), prefix };
            rights.push(template.with_scope(Scope { entry, selector }));
        }
        Ok(self.usable(rights))
    }

    fn usable(&mut self, rights: Vec<Result<AnyRight, BadAnyRight>>) -> Vec<AnyRight> {
        let noted =
            |right: Result<_, _>| right.map_err(|error| self.notes.push(format!("a value is skipped: {error}"))).ok();
        rights.into_iter().filter_map(noted).collect()
    }
}

/// A prefix, and the pairs of a selector.
type Filled = (String, Vec<(String, String)>);

fn combine(
    filled: &[Filled],
    name: &str,
    values: &[String],
    add: impl Fn(&mut Filled, &str),
) -> Result<Vec<Filled>, String> {
    if filled.len() * values.len() > RIGHTS_MAX {
        return Err(format!("its claim {name} gives more than {RIGHTS_MAX} rights"));
    }
    let mut combined = Vec::new();
    for (earlier, value) in filled.iter().flat_map(|earlier| values.iter().map(move |value| (earlier, value))) {
        let mut next = earlier.clone();
        add(&mut next, value);
        combined.push(next);
    }
    Ok(combined)
}

pub(super) fn rights(may: &Rights, claims: &Value) -> Result<Rights, String> {
    let (mut filler, mut rights) = (Filler { claims, notes: Vec::new() }, Vec::new());
    for template in may.list() {
        rights.extend(filler.fill(template)?);
    }
    if rights.is_empty() { Ok(Rights::none()) } else { Rights::of(rights).map_err(|error| error.to_string()) }
}

/// The terms of a user of the issuer with this name. Of a list of tenants, the first one counts.
pub(super) fn terms(issuer: &TokenName, may: &Rights, claims: &Value) -> Terms {
    let tenant = may.terms().tenant_claim.as_deref().and_then(|name| {
        let value = values(claim(claims, name)?).first()?;
        let written = if value.is_number() { value.to_string() } else { text(name, value).ok()?.to_owned() };
        Some(format!("the tenant {issuer}:{written}").into())
    });
    Terms { tenant_claim: None, tenant, attachment_quota: may.terms().attachment_quota }
}

/// What the claims make of each right of an issuer, in a sentence.
pub(super) fn reasons(may: &Rights, claims: &Value) -> Vec<String> {
    let reason = |template: &AnyRight| {
        let mut filler = Filler { claims, notes: Vec::new() };
        let outcome = match filler.fill(template) {
            Ok(rights) if rights.is_empty() => "gives nothing".to_owned(),
            Ok(rights) => format!("gives {}", Vec::from_iter(rights.iter().map(AnyRight::to_string)).join(" ")),
            Err(reason) => format!("refuses the token: {reason}"),
        };
        [vec![format!("{template} {outcome}")], filler.notes].concat().join("; ")
    };
    may.list().iter().map(reason).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn may(text: &str) -> Rights {
        Rights::of(text.split(' ').map(|right| right.parse().unwrap()).collect()).unwrap()
    }

    #[track_caller]
    fn check(templates: &str, claims: Value, expected: &str) {
        check_templates(&may(templates)).unwrap();
        let found = rights(&may(templates), &claims).map_or_else(|reason| reason, |rights| rights.to_string());
        assert_eq!(found, expected);
    }

    #[test]
    fn claims_of_real_providers_become_rights() {
        check(
            "read:a/{groups}/",
            json!({ "groups": ["/sales", "R/D", "", 7, "5%"] }),
            "read:a/%2Fsales/ read:a/5%/ read:a/R%2FD/",
        );
        check("read:a:team={groups}", json!({ "groups": ["/sales,b=c"] }), "read:a:team=%2Fsales%2Cb=c");
        check("write:a:o={o.id},u={sub}", json!({ "o": { "id": "x" }, "sub": "ann" }), "write:a:o=x,u=ann");
        check("read:a:t={https://x.example/m.t}", json!({ "https://x.example/m": { "t": "red" } }), "read:a:t=red");
        check("read:a:t={teams} read:b/{teams}/", json!({ "teams": [] }), "");
        let left_out = "the provider has left out its claim groups, because that has too many values";
        check("read:b read:a/{groups}/", json!({ "_claim_names": { "groups": "src1" } }), left_out);
        let groups = json!({ "sub": "ann", "groups": Vec::from_iter((0..200).map(|group| group.to_string())) });
        assert_eq!(rights(&may("read:a:t={groups} read:b write:c/{sub}/"), &groups).unwrap().list().len(), 202);
        assert!(check_templates(&may("read:a:t=team-{teams}")).is_err());
    }

    #[test]
    fn a_claim_fills_a_selector_of_its_own_type_only() {
        let claims = json!({ "shops": [7, "8", "x", "{shops}", true, 9_007_199_254_740_993_u64], "staff": true });
        check("read:a:$number(shop)={shops}", claims.clone(), "read:a:$number(shop)=7 read:a:$number(shop)=8");
        check("read:a:$boolean(internal)={staff}", claims, "read:a:$boolean(internal)=true");
        check("read:a:shop={shop}", json!({ "shop": 7 }), "");
        assert!(check_templates(&may("read:a:owner!={sub}")).unwrap_err().contains("its only operator"));
    }

    #[test]
    fn one_value_of_each_required_claim_is_enough() {
        let required = ["is_anonymous=false", "hd=a.example", "hd=b.example"].map(|text| text.parse().unwrap());
        let may = may("read").requiring(required.into()).unwrap();
        check_requirements(&may, &json!({ "is_anonymous": false, "hd": "b.example" })).unwrap();
        let refusal = check_requirements(&may, &json!({ "is_anonymous": true, "hd": "b.example" })).unwrap_err();
        assert_eq!(refusal, "its claim is_anonymous is true, but must be false");
        assert!(check_requirements(&may, &json!({ "is_anonymous": false })).is_err());
    }

    proptest! {
        #[test]
        fn different_values_are_different_segments(value in "(%|2|5|F|/|%2F|%25){1,5}") {
            let escaped = segment(&value);
            prop_assert!(!escaped.contains('/'));
            prop_assert_eq!(escaped.replace("%2F", "/").replace("%25", "%"), value);
        }
    }
}
