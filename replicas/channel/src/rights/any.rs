//! The text of rights with selectors, of roles, and of an issuer's requirements.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::limits::KEY_BYTES_MAX;

use super::{BadRight, Right};
use crate::limits::ROLE_BYTES_MAX;
use crate::selection::Scope;

/// A right: `read`, `write:orders/eu-`, `write:orders:assignee=ann`, `assign:orders:tenant=north`, `role:technician`, `monitor`, `peer` or `admin`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("pattern" = "^(monitor|peer|admin|read|write|role:.+|(read|write|assign):[a-z0-9][a-z0-9._-]*(:.+=.+)?(/.*)?)$"))]
pub struct AnyRight(pub(super) Form);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    Plain(Right),
    /// Allows nothing by itself. Write rules see it.
    Role(String),
    /// The selector is empty only with [`Verb::Assign`].
    Selected(Verb, Scope),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verb {
    Read,
    Write,
    /// A write may leave a document here. That gives no right to read or change it afterwards.
    Assign,
}

impl Verb {
    const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Assign => "assign",
        }
    }
}

/// The text is no right, or no requirement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadAnyRight(String);

impl BadAnyRight {
    pub(super) fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

impl AnyRight {
    fn new(verb: Verb, scope: Scope) -> Result<Self, BadAnyRight> {
        if let Some(found @ 1..) = scope.entry.prefix.len().checked_sub(KEY_BYTES_MAX) {
            return Err(BadAnyRight::new(BadRight::TooLong { found }));
        }
        Ok(Self(match verb {
            Verb::Read if scope.selector.is_empty() => Form::Plain(Right::Read(Some(scope.entry))),
            Verb::Write if scope.selector.is_empty() => Form::Plain(Right::Write(Some(scope.entry))),
            _ => Form::Selected(verb, scope),
        }))
    }

    fn parts(&self) -> Option<(Verb, Scope)> {
        match &self.0 {
            Form::Plain(Right::Read(Some(entry))) => Some((Verb::Read, entry.clone().into())),
            Form::Plain(Right::Write(Some(entry))) => Some((Verb::Write, entry.clone().into())),
            Form::Selected(verb, scope) => Some((*verb, scope.clone())),
            Form::Plain(_) | Form::Role(_) => None,
        }
    }

    /// `None` if the right names no collection.
    #[must_use]
    pub fn scope(&self) -> Option<Scope> {
        self.parts().map(|(_, scope)| scope)
    }

    /// The same right for other documents. A right without a scope stays as it is.
    ///
    /// # Errors
    /// If the prefix is longer than a key.
    pub fn with_scope(&self, scope: Scope) -> Result<Self, BadAnyRight> {
        self.parts().map_or_else(|| Ok(self.clone()), |(verb, _)| Self::new(verb, scope))
    }

    /// # Errors
    /// If the name is empty or too long, or has control characters.
    pub fn of_role(name: &str) -> Result<Self, BadAnyRight> {
        if !(1..=ROLE_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(BadAnyRight::new(format!(
                "a role needs 1 to {ROLE_BYTES_MAX} bytes without control characters"
            )));
        }
        Ok(Self(Form::Role(name.to_owned())))
    }

    #[must_use]
    pub fn role(&self) -> Option<&str> {
        if let Form::Role(name) = &self.0 { Some(name) } else { None }
    }

    /// Whether it depends on the content of documents.
    #[must_use]
    pub const fn is_selected(&self) -> bool {
        matches!(self.0, Form::Selected(..))
    }

    /// Whether a [`Right`] can express it.
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        matches!(self.0, Form::Plain(_))
    }
}

impl From<Right> for AnyRight {
    fn from(right: Right) -> Self {
        Self(Form::Plain(right))
    }
}

impl FromStr for AnyRight {
    type Err = BadAnyRight;

    fn from_str(text: &str) -> Result<Self, BadAnyRight> {
        let scope_after = |verb: Verb| Some((verb, text.strip_prefix(verb.name())?.strip_prefix(':')?));
        match [Verb::Read, Verb::Write, Verb::Assign].into_iter().find_map(scope_after) {
            Some((verb, scope)) => Self::new(verb, scope.parse().map_err(BadAnyRight::new)?),
            None if let Some(name) = text.strip_prefix("role:") => Self::of_role(name),
            None => text.parse::<Right>().map(Self::from).map_err(BadAnyRight::new),
        }
    }
}

impl fmt::Display for AnyRight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Form::Plain(right) => write!(f, "{right}"),
            Form::Role(name) => write!(f, "role:{name}"),
            Form::Selected(verb, scope) => write!(f, "{}:{scope}", verb.name()),
        }
    }
}

impl TryFrom<String> for AnyRight {
    type Error = BadAnyRight;

    fn try_from(text: String) -> Result<Self, BadAnyRight> {
        text.parse()
    }
}

impl From<AnyRight> for String {
    fn from(right: AnyRight) -> Self {
        right.to_string()
    }
}

/// `CLAIM=VALUE`: a claim that the tokens of an issuer must have. Of several values for one claim, one is enough.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("pattern" = "^[^=]+=.+$"))]
pub struct Requirement {
    pub claim: String,
    pub value: String,
}

impl FromStr for Requirement {
    type Err = BadAnyRight;

    fn from_str(text: &str) -> Result<Self, BadAnyRight> {
        let parts = text.split_once('=').filter(|(claim, value)| !claim.is_empty() && !value.is_empty());
        let (claim, value) = parts.ok_or_else(|| BadAnyRight::new(format!("\"{text:.80}\" is not CLAIM=VALUE")))?;
        Ok(Self { claim: claim.to_owned(), value: value.to_owned() })
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.claim, self.value)
    }
}

impl TryFrom<String> for Requirement {
    type Error = BadAnyRight;

    fn try_from(text: String) -> Result<Self, BadAnyRight> {
        text.parse()
    }
}

impl From<Requirement> for String {
    fn from(requirement: Requirement) -> Self {
        requirement.to_string()
    }
}
