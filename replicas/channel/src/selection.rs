//! Selections: subscriptions whose entries can have selectors, such as `orders:status=open`.
//!
//! A selector is a function of a document's view. So a document enters and leaves a selection by its content, and nothing is
//! stored about who has it. Selectors match no deleted document, and none of the state engine, whose writers must keep their state.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use skerry_model::document::View;
use skerry_model::{CollectionName, DocumentKey};
use skerry_query::Selector;
use skerry_query::limits::SELECTOR_PAIRS_MAX;
#[doc(hidden)]
pub use skerry_query::placeholder;

use crate::bounded;
use crate::limits::SUBSCRIPTION_ENTRIES_MAX;
use crate::subscription::{BadEntry, Digest, Entry, Subscription};

/// `COLLECTION[:FIELD=VALUE,…][/PREFIX]`: the documents of an entry that match a selector.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "StoredScope", into = "StoredScope")]
pub struct Scope {
    pub entry: Entry,
    pub selector: Selector,
}

/// Without a selector, it has the bytes of an [`Entry`].
#[derive(Serialize, Deserialize)]
struct StoredScope {
    collection: CollectionName,
    prefix: String,
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded::list::<SELECTOR_PAIRS_MAX, _, _>"
    )]
    selector: Vec<(String, String)>,
}

/// Why a text is no entry of a selection, or why entries are no selection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadSelection(String);

impl From<Entry> for Scope {
    fn from(entry: Entry) -> Self {
        Self { entry, selector: Selector::default() }
    }
}

impl From<Scope> for StoredScope {
    fn from(Scope { entry: Entry { collection, prefix }, selector }: Scope) -> Self {
        Self { collection, prefix, selector: selector.pairs().collect() }
    }
}

impl TryFrom<StoredScope> for Scope {
    type Error = String;

    fn try_from(StoredScope { collection, prefix, selector }: StoredScope) -> Result<Self, String> {
        let selector = Selector::new(&selector).map_err(|problem| problem.detail)?;
        Ok(Self { entry: Entry { collection, prefix }, selector })
    }
}

impl FromStr for Scope {
    type Err = BadSelection;

    fn from_str(text: &str) -> Result<Self, BadSelection> {
        let entry = |text: &str| text.parse().map_err(|error: BadEntry| BadSelection(error.to_string()));
        let Some((collection, mut rest)) = text.split_once(':').filter(|(collection, _)| !collection.contains('/'))
        else {
            return entry(text).map(Entry::into);
        };
        let wrong = |reason: &str| {
            BadSelection(format!("\"{text:.80}\" is not COLLECTION:FIELD=VALUE[,FIELD=VALUE…][/PREFIX]: {reason}"))
        };
        let decoded =
            |part| percent_decode_str(part).decode_utf8().map(Cow::into_owned).map_err(|_| wrong("it is not UTF-8"));
        let mut pairs = Vec::new();
        let prefix = loop {
            let pair = rest.split_once('=').filter(|(field, _)| !field.contains([',', '/']));
            let (field, tail) = pair.ok_or_else(|| wrong("a field has no value, and the only operator is ="))?;
            // The name of a claim can be a URL.
            let braced = tail.find('}').filter(|_| tail.starts_with('{')).unwrap_or(0);
            let (value, tail) = tail.split_at(tail[braced..].find([',', '/']).map_or(tail.len(), |end| braced + end));
            pairs.push((decoded(field)?, decoded(value)?));
            match tail.strip_prefix(',') {
                Some(next) => rest = next,
                None => break tail,
            }
        };
        let selector = Selector::new(&pairs).map_err(|problem| wrong(&problem.detail))?;
        Ok(Self { entry: entry(&format!("{collection}{prefix}"))?, selector })
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.entry.collection)?;
        for (at, (field, value)) in self.selector.pairs().enumerate() {
            let reserved = if placeholder(&value).is_some() { "%" } else { "%,/{}" };
            write!(f, "{}{}={}", if at == 0 { ':' } else { ',' }, encoded(&field, "%,/="), encoded(&value, reserved))?;
        }
        if self.entry.prefix.is_empty() { Ok(()) } else { write!(f, "/{}", self.entry.prefix) }
    }
}

/// Percent-encodes white space, control characters and the `reserved` ones.
fn encoded(text: &str, reserved: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_whitespace() || character.is_control() || reserved.contains(character) {
            encoded.extend(character.to_string().bytes().map(percent_encoding::percent_encode_byte));
        } else {
            encoded.push(character);
        }
    }
    encoded
}

impl Scope {
    #[must_use]
    pub fn covers_key(&self, collection: &CollectionName, key: &DocumentKey) -> bool {
        self.entry.collection == *collection && key.as_str().starts_with(&self.entry.prefix)
    }

    /// Whether this scope covers every document that `other` covers.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.entry.includes(&other.entry) && self.selector.includes(&other.selector)
    }
}

/// The documents that an edge holds. Unlike a [`Subscription`], it can select them by their content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Selection(Scopes);

/// Without selectors, it has the bytes of a [`Subscription`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Scopes {
    All,
    /// Sorted and without duplicates.
    Only(#[serde(deserialize_with = "bounded::list::<SUBSCRIPTION_ENTRIES_MAX, _, _>")] Vec<Scope>),
}

/// What a key says about a document's place in a selection.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coverage {
    Outside,
    ByContent,
    Inside,
}

impl From<Subscription> for Selection {
    fn from(subscription: Subscription) -> Self {
        Self(match subscription {
            Subscription::All => Scopes::All,
            Subscription::Only(entries) => Scopes::Only(entries.into_iter().map(Scope::from).collect()),
        })
    }
}

impl Selection {
    /// Parses entries such as `items`, `orders/eu-` and `orders:status=open`.
    ///
    /// # Errors
    /// When an entry is malformed, or there are too many.
    pub fn parse(entries: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, BadSelection> {
        Self::only(entries.into_iter().map(|entry| entry.as_ref().parse()).collect::<Result<_, _>>()?)
    }

    /// The entries as [`Self::parse`] takes them. `None` for all documents.
    #[must_use]
    pub fn entries(&self) -> Option<Vec<String>> {
        Some(self.scopes()?.iter().map(Scope::to_string).collect())
    }

    /// # Errors
    /// When there are too many scopes.
    #[doc(hidden)]
    pub fn only(scopes: BTreeSet<Scope>) -> Result<Self, BadSelection> {
        let (found, max) = (scopes.len(), SUBSCRIPTION_ENTRIES_MAX);
        if found > max {
            return Err(BadSelection(format!("the subscription has {found} entries, the limit is {max}")));
        }
        let is_needed = |scope: &&Scope| {
            scope.selector.is_empty() || !scopes.iter().any(|wider| wider != *scope && wider.includes(scope))
        };
        Ok(Self(Scopes::Only(scopes.iter().filter(is_needed).cloned().collect())))
    }

    /// `None` for all documents.
    #[doc(hidden)]
    #[must_use]
    pub fn scopes(&self) -> Option<&[Scope]> {
        if let Scopes::Only(scopes) = &self.0 { Some(scopes) } else { None }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_selectors(&self) -> bool {
        self.scopes().is_some_and(|scopes| scopes.iter().any(|scope| !scope.selector.is_empty()))
    }

    /// Without the pairs for numbers and booleans, which a core of release 0.4 cannot read. It covers more documents.
    #[doc(hidden)]
    #[must_use]
    pub fn of_strings(&self) -> Self {
        let Some(scopes) = self.scopes() else { return self.clone() };
        let wider = |scope: &Scope| Scope { entry: scope.entry.clone(), selector: scope.selector.of_strings() };
        Self::only(scopes.iter().map(wider).collect()).expect("there are no more scopes than before")
    }

    /// Explains each pair that looks like an operator which selectors lack.
    #[doc(hidden)]
    pub fn mistakes(&self) -> impl Iterator<Item = String> {
        self.scopes().into_iter().flatten().flat_map(|scope| scope.selector.mistakes())
    }

    /// Refuses the mistakes that the present selection does not have yet.
    #[doc(hidden)]
    pub fn check_after(&self, present: Option<&Self>) -> Result<(), BadSelection> {
        let known = BTreeSet::from_iter(present.into_iter().flat_map(Self::mistakes));
        self.mistakes().find(|mistake| !known.contains(mistake)).map_or(Ok(()), |mistake| Err(BadSelection(mistake)))
    }

    /// All keys whose documents can be selected.
    #[doc(hidden)]
    #[must_use]
    pub fn keys(&self) -> Subscription {
        let Some(scopes) = self.scopes() else { return Subscription::All };
        let entries: BTreeSet<_> = scopes.iter().map(|scope| scope.entry.clone()).collect();
        Subscription::Only(entries.into_iter().collect())
    }

    #[doc(hidden)]
    #[must_use]
    pub fn coverage(&self, collection: &CollectionName, key: &DocumentKey) -> Coverage {
        let Some(scopes) = self.scopes() else { return Coverage::Inside };
        let of_scope = |scope: &Scope| if scope.selector.is_empty() { Coverage::Inside } else { Coverage::ByContent };
        scopes.iter().filter(|scope| scope.covers_key(collection, key)).map(of_scope).max().unwrap_or(Coverage::Outside)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn covers(&self, collection: &CollectionName, key: &DocumentKey, view: &View) -> bool {
        let covers = |scope: &Scope| scope.covers_key(collection, key) && scope.selector.matches(key, view);
        self.scopes().is_none_or(|scopes| scopes.iter().any(covers))
    }

    /// The documents that both selections cover. `None` if this takes too many entries or pairs.
    #[doc(hidden)]
    #[must_use]
    pub fn both(&self, other: &Self) -> Option<Self> {
        if !self.has_selectors() && !other.has_selectors() {
            return self.keys().both(&other.keys()).map(Self::from);
        }
        let Some(own) = self.scopes() else { return Some(other.clone()) };
        let Some(others) = other.scopes() else { return Some(self.clone()) };
        let is_in = |scope: &Scope, all: &[Scope]| all.iter().any(|wider| wider.includes(scope));
        let (mut both, own_rest): (BTreeSet<_>, BTreeSet<_>) = own.iter().cloned().partition(|it| is_in(it, others));
        for other in others {
            if is_in(other, own) {
                both.insert(other.clone());
                continue;
            }
            for one in &own_rest {
                let (wide, narrow) = if one.entry.includes(&other.entry) { (one, other) } else { (other, one) };
                if wide.entry.includes(&narrow.entry) {
                    both.insert(Scope { entry: narrow.entry.clone(), selector: one.selector.both(&other.selector)? });
                }
            }
        }
        Self::only(both).ok()
    }

    /// Identifies the selection in cursors. Without selectors, this is the digest of its subscription.
    #[doc(hidden)]
    #[must_use]
    pub fn digest(&self) -> Digest {
        if self.has_selectors() { Digest::of("selection", self) } else { self.keys().digest() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use skerry_model::cbor;

    use super::*;

    fn of(entries: &str) -> Selection {
        Selection::parse(entries.split_whitespace()).unwrap()
    }

    #[test]
    fn scopes_are_parsed_and_printed_alike() {
        for text in [
            "a",
            "a/x:y=z",
            "a:b=c",
            "a:b=c,d.e=f=g/x/y",
            "a:b=R%2FD%20ö",
            "a:b={https://x.example/c,d}/{sub}/",
            "a:$number(b)=-7.5,$boolean(c)={d}",
        ] {
            assert_eq!(text.parse::<Scope>().unwrap().to_string(), text);
        }
        let nine = format!("a:{}", ["b=c"; 9].join(","));
        for wrong in ["a:", "a:b", "a:b=", "a:=c", "a:b=c,", "a:b/c=d", "A:b=c", "a:$key=c", "a:b=%FF", &nine] {
            assert!(wrong.parse::<Scope>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn without_selectors_a_selection_is_its_subscription() {
        for subscription in [Subscription::All, of("items/a orders").keys()] {
            let selection = Selection::from(subscription.clone());
            assert_eq!(
                (cbor::encode(&selection), selection.digest()),
                (cbor::encode(&subscription), subscription.digest())
            );
        }
        assert_eq!(of("orders orders:a=b/x"), of("orders"));
        assert_ne!(of("orders:a=b").digest(), of("orders:a=c").digest());
    }

    #[test]
    fn only_a_new_mistake_is_refused() {
        let stored = of("orders:status!=closed");
        assert!(stored.check_after(None).unwrap_err().to_string().contains("the field \"status!\""));
        assert_eq!(of("orders:status!=closed items").check_after(Some(&stored)), Ok(()));
        assert!(of("orders:status!=closed items:a==b").check_after(Some(&stored)).is_err());
    }

    #[test]
    fn an_older_core_gets_only_the_pairs_for_strings() {
        assert_eq!(of("a:b=c,$number(d)=7 e:$boolean(f)=true/g").of_strings(), of("a:b=c e/g"));
    }

    #[test]
    fn both_selections_unite_their_pairs() {
        let both = of("items orders:status=open/eu").both(&of("orders:team=red orders:team=blue/eu-1 orders/us stock"));
        assert_eq!(both, Some(of("orders:status=open,team=red/eu orders:status=open,team=blue/eu-1")));
        let teams = Selection::parse((0..200).map(|team| format!("orders:team={team}"))).unwrap();
        assert_eq!(teams.both(&teams), Some(teams));
    }

    proptest! {
        #[test]
        fn no_value_can_change_the_structure_of_its_scope(value in "[a,/={}%2F ]{1,6}", other in "[a,/}]{1,3}") {
            let selector = Selector::new(&[("f".to_owned(), value), ("g".to_owned(), other)]).unwrap();
            let scope = Scope { entry: "c/p}".parse().unwrap(), selector };
            prop_assert_eq!(&scope.to_string().parse::<Scope>().unwrap(), &scope);
            prop_assert_eq!(cbor::decode::<Scope>(&cbor::encode(&scope)).unwrap(), scope);
        }
    }
}
