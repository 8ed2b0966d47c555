//! In whose name the core reads or writes. No value here has a default, so no caller gets permissions by leaving something out.

use std::sync::{Arc, LazyLock};

use skerry_model::Nonce;

use crate::compat::signature as encoding;
use crate::rights::Rights;
use crate::user::User;

/// The name of the sender on a node's own machine.
pub(crate) const OPERATOR: &str = "operator";

/// The documents that a request may reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// The node that took the request has checked the sender's rights by the keys, and that is enough.
    KeyChecked,
    /// The rights have selectors, so each document must be checked by its content.
    ByContent(Arc<Rights>),
    /// The core reads for itself, or for a linked cluster.
    Core,
}

impl Scope {
    /// For a request whose keys were checked against these rights.
    #[must_use]
    pub fn of(rights: &Arc<Rights>) -> Self {
        if rights.have_selectors() { Self::ByContent(Arc::clone(rights)) } else { Self::KeyChecked }
    }

    /// Runs `check` if the content of a document decides. Otherwise the result is `allowed`.
    pub fn check_content<T>(&self, allowed: T, check: impl FnOnce(&Rights) -> T) -> T {
        match self {
            Self::KeyChecked | Self::Core => allowed,
            Self::ByContent(rights) => check(rights),
        }
    }

    #[must_use]
    pub const fn is_by_content(&self) -> bool {
        matches!(self, Self::ByContent(_))
    }
}

/// The name and the roles of a writer, as a write rule sees them. The writer need not be a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signature(User);

impl Signature {
    /// `name` is that of a user, or a kind of sender and its name, such as `token backend`.
    #[must_use]
    pub fn new(name: &str, rights: &Rights) -> Self {
        Self(encoding::encode(name, rights.roles()))
    }

    #[must_use]
    pub fn operator() -> Self {
        static SIGNATURE: LazyLock<Signature> = LazyLock::new(|| Signature::new(OPERATOR, &Rights::all()));
        SIGNATURE.clone()
    }

    /// `None` for a user without roles, as nodes before format 16 send and store them.
    #[must_use]
    pub fn decode(writer: &User) -> Option<Self> {
        encoding::roles(writer).is_some().then(|| Self(writer.clone()))
    }

    /// The form in which messages and versions have the signature.
    #[must_use]
    pub const fn encoded(&self) -> &User {
        &self.0
    }

    #[must_use]
    pub fn name(&self) -> &str {
        self.0.as_str()
    }

    #[must_use]
    pub fn roles(&self) -> Vec<String> {
        encoding::roles(&self.0).into_iter().flatten().map(str::to_owned).collect()
    }
}

/// Who writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authority {
    Client {
        signature: Signature,
        scope: Scope,
    },
    /// A client of a node before format 16, which knows no signatures.
    UnsignedClient {
        user: Option<User>,
        scope: Scope,
    },
    /// An administrator writes old documents back, which today's rule and schema may refuse.
    Restore {
        signature: Signature,
        id: Nonce,
    },
    /// The core deletes an expired document. Links, repairs and reviews merge changes, and evaluate no write.
    Expiry,
}

/// The checks that a write must pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checks<'a> {
    pub scope: &'a Scope,
    pub rule: RuleUse<'a>,
    pub schema: SchemaUse,
    /// The restore that must be open on the collection.
    pub restore: Option<Nonce>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaUse {
    Check,
    Skip,
}

/// What happens to a write if its collection has a write rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleUse<'a> {
    Judge(&'a Signature),
    /// The rule cannot judge the write, so its sender must try again.
    Postpone,
    Skip,
}

impl Authority {
    #[must_use]
    pub fn operator() -> Self {
        Self::Client { signature: Signature::operator(), scope: Scope::KeyChecked }
    }

    #[must_use]
    pub const fn checks(&self) -> Checks<'_> {
        use SchemaUse::{Check, Skip};
        let (scope, rule, schema, restore) = match self {
            Self::Client { signature, scope } => (scope, RuleUse::Judge(signature), Check, None),
            Self::UnsignedClient { user: _, scope } => (scope, RuleUse::Postpone, Check, None),
            Self::Restore { signature: _, id } => (&Scope::KeyChecked, RuleUse::Skip, Skip, Some(*id)),
            Self::Expiry => (&Scope::Core, RuleUse::Skip, Check, None),
        };
        Checks { scope, rule, schema, restore }
    }

    #[must_use]
    pub const fn scope(&self) -> &Scope {
        self.checks().scope
    }

    #[must_use]
    pub const fn signature(&self) -> Option<&Signature> {
        match self {
            Self::Client { signature, .. } | Self::Restore { signature, .. } => Some(signature),
            Self::UnsignedClient { .. } | Self::Expiry => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_has_the_name_and_the_roles_of_its_writer() {
        let rights = Rights::of(["role:a b", "admin", "role:x:y"].map(|right| right.parse().unwrap()).into()).unwrap();
        let ann = Signature::new("app:ann lee", &rights);
        assert_eq!(ann.name(), "app:ann lee");
        assert_eq!(ann.roles(), ["a b", "admin", "x:y"]);
        assert_eq!(Signature::decode(ann.encoded()).as_ref(), Some(&ann));
        let user = User::new(&"app".parse().unwrap(), "ann lee");
        assert_eq!(ann.encoded().signed_in().as_ref(), Some(&user));
        assert_eq!(Signature::decode(&user), None);
    }

    #[test]
    fn tokens_and_the_operator_are_no_users() {
        let token = Signature::new("token a:b", &Rights::none());
        assert_eq!(token.encoded().signed_in(), None);
        assert_eq!(Signature::decode(token.encoded()).map(|token| token.roles()), Some(Vec::new()));
        assert_eq!(Signature::operator().encoded().signed_in(), None);
        assert_eq!(Signature::operator().encoded().stored(), None);
    }
}
