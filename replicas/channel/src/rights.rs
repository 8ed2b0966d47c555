//! Rights: what somebody who has proved who they are may do.

mod any;
mod selectors;
mod terms;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::limits::KEY_BYTES_MAX;
use skerry_model::{CollectionName, DocumentKey};

use self::any::Form;
#[doc(hidden)]
pub use self::any::{AnyRight, BadAnyRight, Requirement};
#[doc(hidden)]
pub use self::selectors::DocumentRights;
#[doc(hidden)]
pub use self::terms::Terms;
use crate::bounded;
use crate::limits::{OLDER_RIGHTS_MAX, REQUIREMENTS_MAX, RIGHTS_MAX};
use crate::subscription::{BadEntry, Digest, Entry, Subscription};

/// One right, written as `read`, `read:items`, `write:orders/eu-`, `monitor`, `peer` or `admin`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("pattern" = "^(monitor|peer|admin|(read|write)(:[a-z0-9][a-z0-9._-]*(/.*)?)?)$"))]
pub enum Right {
    /// To read documents, their conflicts, history and changes: everywhere, or in one part.
    Read(Option<Entry>),
    /// To read and write documents: everywhere, or in one part.
    Write(Option<Entry>),
    /// To read metrics and the state of the cluster.
    Monitor,
    /// To link another cluster to this one. That cluster then reads and writes all shared collections, in anybody's name.
    Peer,
    /// Everything.
    Admin,
}

/// The text is not a right.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadRight {
    #[error(
        "{found:?} is not a right: use read, write, read:COLLECTION[/PREFIX], write:COLLECTION[/PREFIX], monitor, peer or admin. Only a core node also has role:NAME"
    )]
    Unknown { found: String },
    #[error(transparent)]
    Part(#[from] BadEntry),
    #[error("the right is {found} bytes longer than a key may be")]
    TooLong { found: usize },
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(None) => f.write_str("read"),
            Self::Read(Some(part)) => write!(f, "read:{part}"),
            Self::Write(None) => f.write_str("write"),
            Self::Write(Some(part)) => write!(f, "write:{part}"),
            Self::Monitor => f.write_str("monitor"),
            Self::Peer => f.write_str("peer"),
            Self::Admin => f.write_str("admin"),
        }
    }
}

impl FromStr for Right {
    type Err = BadRight;

    fn from_str(text: &str) -> Result<Self, BadRight> {
        let (what, part) = text.split_once(':').map_or((text, None), |(what, part)| (what, Some(part)));
        let part = part.map(Entry::from_str).transpose()?;
        if let Some(found) = part.as_ref().and_then(|part| part.prefix.len().checked_sub(KEY_BYTES_MAX + 1)) {
            return Err(BadRight::TooLong { found: found + 1 });
        }
        match (what, part) {
            ("read", part) => Ok(Self::Read(part)),
            ("write", part) => Ok(Self::Write(part)),
            ("monitor", None) => Ok(Self::Monitor),
            ("peer", None) => Ok(Self::Peer),
            ("admin", None) => Ok(Self::Admin),
            _ => Err(BadRight::Unknown { found: text.chars().take(80).collect() }),
        }
    }
}

impl TryFrom<String> for Right {
    type Error = BadRight;

    fn try_from(text: String) -> Result<Self, BadRight> {
        text.parse()
    }
}

impl From<Right> for String {
    fn from(right: Right) -> Self {
        right.to_string()
    }
}

impl Right {
    /// The right to read one document.
    #[must_use]
    pub fn to_read(collection: CollectionName, key: &DocumentKey) -> Self {
        Self::Read(Some(Entry { collection, prefix: key.as_str().to_owned() }))
    }

    /// The right to write one document.
    #[must_use]
    pub fn to_write(collection: CollectionName, key: &DocumentKey) -> Self {
        Self::Write(Some(Entry { collection, prefix: key.as_str().to_owned() }))
    }

    /// Whether this right is enough for everything that `other` allows.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        let covers = |own: &Option<Entry>, other: &Option<Entry>| match (own, other) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(own), Some(other)) => own.includes(other),
        };
        match (self, other) {
            (Self::Admin, _) | (Self::Monitor, Self::Monitor) | (Self::Peer, Self::Peer) => true,
            (Self::Write(own), Self::Read(other) | Self::Write(other)) | (Self::Read(own), Self::Read(other)) => {
                covers(own, other)
            }
            _ => false,
        }
    }
}

/// All rights of somebody, sorted and without duplicates.
///
/// Some can have selectors, which a [`Right`] cannot express. Methods that take or give a `Right` leave those out, so code that
/// does not look at the content of a document refuses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredRights", into = "StoredRights")]
pub struct Rights {
    all: Vec<AnyRight>,
    /// Only in the settings of an issuer: what a token must state to get these rights.
    requirements: Vec<Requirement>,
    terms: Terms,
}

/// Each right as text, each requirement behind [`REQUIREMENT_PREFIX`], and the terms.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct StoredRights(#[serde(deserialize_with = "bounded::list::<STORED_MAX, _, _>")] Vec<String>);

const STORED_MAX: usize = RIGHTS_MAX + REQUIREMENTS_MAX + Terms::TEXTS_MAX;

const REQUIREMENT_PREFIX: &str = "require:";

impl From<Rights> for StoredRights {
    fn from(Rights { all, requirements, terms }: Rights) -> Self {
        let requirements = requirements.iter().map(|requirement| format!("{REQUIREMENT_PREFIX}{requirement}"));
        Self(all.iter().map(AnyRight::to_string).chain(requirements).chain(terms.texts()).collect())
    }
}

impl TryFrom<StoredRights> for Rights {
    type Error = BadAnyRight;

    fn try_from(StoredRights(texts): StoredRights) -> Result<Self, BadAnyRight> {
        let (mut all, mut requirements) = (Vec::new(), Vec::new());
        let mut terms = Terms::NONE;
        for text in texts {
            match text.strip_prefix(REQUIREMENT_PREFIX) {
                Some(requirement) => requirements.push(requirement.parse()?),
                None if terms.read(&text)? => {}
                None => all.push(text.parse()?),
            }
        }
        let rights = if all.is_empty() { Self::none() } else { Self::of(all).map_err(BadAnyRight::new)? };
        rights.with_terms(terms).requiring(requirements)
    }
}

/// There are no rights, or too many.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there must be from 1 to {RIGHTS_MAX} rights, but {found} are given")]
pub struct WrongNumber {
    found: usize,
}

impl TryFrom<Vec<Right>> for Rights {
    type Error = WrongNumber;

    fn try_from(rights: Vec<Right>) -> Result<Self, WrongNumber> {
        Self::of(rights.into_iter().map(AnyRight::from).collect())
    }
}

impl From<Rights> for Vec<Right> {
    fn from(rights: Rights) -> Self {
        rights.plain().cloned().collect()
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, right) in self.all.iter().enumerate() {
            if at > 0 {
                f.write_str(" ")?;
            }
            write!(f, "{right}")?;
        }
        Ok(())
    }
}

impl Rights {
    /// No rights.
    #[must_use]
    pub const fn none() -> Self {
        Self { all: Vec::new(), requirements: Vec::new(), terms: Terms::NONE }
    }

    /// The right to everything.
    #[must_use]
    pub fn all() -> Self {
        Self { all: vec![Right::Admin.into()], requirements: Vec::new(), terms: Terms::NONE }
    }

    /// # Errors
    /// [`WrongNumber`].
    #[doc(hidden)]
    pub fn of(mut all: Vec<AnyRight>) -> Result<Self, WrongNumber> {
        if !(1..=RIGHTS_MAX).contains(&all.len()) {
            return Err(WrongNumber { found: all.len() });
        }
        all.sort();
        all.dedup();
        Ok(Self { all, requirements: Vec::new(), terms: Terms::NONE })
    }

    #[doc(hidden)]
    #[must_use]
    pub fn list(&self) -> &[AnyRight] {
        &self.all
    }

    /// # Errors
    /// If there are too many requirements.
    #[doc(hidden)]
    pub fn requiring(self, mut requirements: Vec<Requirement>) -> Result<Self, BadAnyRight> {
        if requirements.len() > REQUIREMENTS_MAX {
            return Err(BadAnyRight::new(format!("an issuer can require at most {REQUIREMENTS_MAX} values")));
        }
        requirements.sort();
        requirements.dedup();
        Ok(Self { requirements, ..self })
    }

    #[doc(hidden)]
    #[must_use]
    pub fn requirements(&self) -> &[Requirement] {
        &self.requirements
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_terms(self, terms: Terms) -> Self {
        Self { terms, ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn terms(&self) -> &Terms {
        &self.terms
    }

    /// The rights without their terms, which concern only the core.
    #[doc(hidden)]
    #[must_use]
    pub fn for_edges(&self) -> Self {
        self.clone().with_terms(Terms::NONE)
    }

    /// The part that nodes before format 16 and edges before protocol 3 can read. `None` if they can read nothing, because they
    /// take a missing list for all rights.
    #[doc(hidden)]
    #[must_use]
    pub fn for_older_releases(&self) -> Option<Self> {
        let plain: Vec<_> = self.plain().cloned().collect();
        Some(plain).filter(|plain| plain.len() <= OLDER_RIGHTS_MAX)?.try_into().ok()
    }

    /// Whether a selector has a number or a boolean. Nodes before format 17 and edges before protocol 4 cannot read such rights.
    #[doc(hidden)]
    #[must_use]
    pub fn have_typed_selectors(&self) -> bool {
        self.all.iter().filter_map(AnyRight::scope).any(|scope| scope.selector != scope.selector.of_strings())
    }

    /// Refuses a selector that looks like an operator which selectors lack. Stored rights can have one.
    #[doc(hidden)]
    pub fn check_selectors(&self) -> Result<(), BadAnyRight> {
        let mistake = self.all.iter().filter_map(AnyRight::scope).find_map(|scope| scope.selector.mistakes().next());
        mistake.map_or(Ok(()), |mistake| Err(BadAnyRight::new(mistake)))
    }

    /// An edge names its rights by this, so that the core notices when they are outdated.
    #[doc(hidden)]
    #[must_use]
    pub fn digest(&self) -> Digest {
        if self.terms == Terms::NONE { Digest::of("rights", self) } else { self.for_edges().digest() }
    }

    /// The roles that write rules see, sorted. Administrators have the role `admin`.
    #[doc(hidden)]
    #[must_use]
    pub fn roles(&self) -> BTreeSet<&str> {
        self.all.iter().filter_map(AnyRight::role).chain(self.are_all().then_some("admin")).collect()
    }

    fn plain(&self) -> impl Iterator<Item = &Right> {
        self.all.iter().filter_map(|right| if let Form::Plain(right) = &right.0 { Some(right) } else { None })
    }

    /// Whether these rights allow everything.
    #[must_use]
    pub fn are_all(&self) -> bool {
        self.include(&Right::Admin)
    }

    /// Whether at least one document may be written.
    #[must_use]
    pub fn allow_some_writes(&self) -> bool {
        self.plain().any(|right| matches!(right, Right::Write(_) | Right::Admin))
            || self.may_select(&Right::Write(None))
    }

    /// Whether at least one document of this collection may be written.
    #[must_use]
    pub fn allow_writes_in(&self, collection: &CollectionName) -> bool {
        self.may_select(&Right::Write(Some(whole(collection))))
            || self.plain().any(|own| match own {
                Right::Write(part) => part.as_ref().is_none_or(|part| part.collection == *collection),
                Right::Admin => true,
                Right::Read(_) | Right::Monitor | Right::Peer => false,
            })
    }

    /// All documents that can be read whatever their content is.
    #[must_use]
    pub fn readable(&self) -> Subscription {
        if self.include(&Right::Read(None)) {
            return Subscription::All;
        }
        let parts = self.plain().filter_map(|right| match right {
            Right::Read(part) | Right::Write(part) => part.clone(),
            Right::Monitor | Right::Peer | Right::Admin => None,
        });
        Subscription::only(parts.collect()).expect("there are fewer rights than a subscription may have entries")
    }

    /// The first part of a subscription that one of the rights does not cover.
    #[must_use]
    pub fn missing_for(&self, subscription: &Subscription) -> Option<Right> {
        let needed = match subscription {
            Subscription::All => vec![Right::Read(None)],
            Subscription::Only(entries) => entries.iter().map(|entry| Right::Read(Some(entry.clone()))).collect(),
        };
        needed.into_iter().find(|right| !self.include(right))
    }

    /// Whether one of the rights includes this one. Two rights never complement each other.
    #[must_use]
    pub fn include(&self, needed: &Right) -> bool {
        self.plain().any(|own| own.includes(needed))
    }

    /// Whether at least some documents can be read: of this collection, or of any one.
    #[must_use]
    pub fn concern(&self, collection: Option<&CollectionName>) -> bool {
        let is_in = |part: &Entry| collection.is_none_or(|collection| part.collection == *collection);
        self.may_select(&Right::Read(collection.map(whole)))
            || self.plain().any(|own| match own {
                Right::Read(part) | Right::Write(part) => part.as_ref().is_none_or(is_in),
                Right::Admin => true,
                Right::Monitor | Right::Peer => false,
            })
    }
}

fn whole(collection: &CollectionName) -> Entry {
    Entry { collection: collection.clone(), prefix: String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(text: &str) -> Rights {
        text.split(' ').map(|right| right.parse().unwrap()).collect::<Vec<_>>().try_into().unwrap()
    }

    #[track_caller]
    fn check(own: &str, allowed: &str, refused: &str) {
        let own = rights(own);
        for (needed, expected) in [(allowed, true), (refused, false)] {
            for needed in needed.split_whitespace() {
                assert_eq!(own.include(&needed.parse().unwrap()), expected, "{own}: {needed}");
            }
        }
    }

    #[test]
    fn rights_cover_their_part_and_nothing_else() {
        check("read:items", "read:items read:items/a", "read write:items read:item monitor admin");
        check("write:orders/eu-", "read:orders/eu-1 write:orders/eu-", "read:orders write:orders/e read:items");
        check("read write:items", "read read:orders write:items/a", "write write:orders monitor");
        check("monitor", "monitor", "read read:items admin");
        check("admin", "read write monitor admin write:items", "");
        check("write", "read write read:items", "admin monitor");
    }

    #[test]
    fn a_collection_concerns_whoever_may_read_a_part_of_it() {
        let items = "items".parse().unwrap();
        assert!(rights("read:items/a").concern(Some(&items)) && rights("write").concern(Some(&items)));
        assert!(rights("read:orders monitor").concern(None) && !rights("monitor").concern(None));
        assert!(!rights("read:orders monitor").concern(Some(&items)));
    }

    #[test]
    fn rights_are_parsed_and_printed_alike() {
        let text = "read read:items/a/b write:orders monitor";
        assert_eq!(rights(text).to_string(), text);
        for wrong in ["", "reads", "read:", "read:Items", "monitor:items", "admin:x", "READ"] {
            assert!(wrong.parse::<Right>().is_err(), "{wrong}");
        }
        let long = format!("read:items/{}", "a".repeat(KEY_BYTES_MAX + 3));
        assert_eq!(long.parse::<Right>(), Err(BadRight::TooLong { found: 3 }));
        let many = vec![Right::Monitor; RIGHTS_MAX + 1];
        assert!(Rights::try_from(many).is_err() && Rights::try_from(Vec::new()).is_err());
    }
}
