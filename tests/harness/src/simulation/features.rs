//! The features that a world draws, and the pairs of them that have met on one document.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

macro_rules! features {
    (drawn: [$($(#[$drawn_doc:meta])* $drawn:ident,)*] always: [$($(#[$always_doc:meta])* $always:ident,)*]) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($(#[$drawn_doc])* $drawn,)*
            $($(#[$always_doc])* $always,)*
        }

        impl Feature {
            /// The others are in every world with a company.
            pub const DRAWN: &[Self] = &[$(Self::$drawn,)*];
            pub const ALL: &[Self] = &[$(Self::$drawn,)* $(Self::$always,)*];
        }
    };
}

features! {
    drawn: [
        Links,
        Archive,
        /// A core loses data: it is restored, recovered, reverted or removed.
        ClusterRestore,
        /// A second cluster is restored from the archive while the original runs.
        Copies,
        CollectionRestore,
        /// Bulk deletes and their undo.
        Undo,
        Erasure,
        Expiry,
        Files,
        /// Whole documents are saved, also from forms that are stale.
        Forms,
        /// Splices of a text field.
        Texts,
        /// The resolver asks a person.
        Questions,
        Schema,
        /// Text search with a word index.
        Search,
        IdempotencyKeys,
        /// Devices subscribe with a selector.
        Subscriptions,
    ]
    always: [
        /// A document moves between the rights of users.
        Rights,
        Rule,
        /// A retry or an apply.
        RefusedWork,
        Transactions,
        Epochs,
        NodeReplacement,
    ]
}

impl std::str::FromStr for Feature {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::DRAWN.iter().find(|feature| format!("{feature:?}") == name);
        found.copied().ok_or_else(|| format!("there is no feature {name}: name one of {:?}", Self::DRAWN))
    }
}

/// The drawn features of a world.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Features(pub BTreeSet<Feature>);

impl Features {
    #[must_use]
    pub fn all() -> Self {
        Self(Feature::DRAWN.iter().copied().collect())
    }

    /// Every fourth seed has all features. The others draw each one independently.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0xfea7);
        // Linked clusters take several times as long, and lack the checks of single moments.
        let chance = |feature| if feature == Feature::Links { 0.15 } else { 0.5 };
        let is_drawn = |feature: &Feature| seed.is_multiple_of(4) || random.random_bool(chance(*feature));
        Self(Feature::DRAWN.iter().copied().filter(is_drawn).collect())
    }

    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature) || !Feature::DRAWN.contains(&feature)
    }
}

/// The features that have had an effect on each document of a world.
#[derive(Debug, Default)]
pub(crate) struct Touches(BTreeMap<String, BTreeSet<Feature>>);

impl Touches {
    pub(crate) fn note(&mut self, document: &str, feature: Feature) {
        self.0.entry(document.to_owned()).or_default().insert(feature);
    }

    pub(crate) fn has(&self, document: &str, feature: Feature) -> bool {
        self.0.get(document).is_some_and(|features| features.contains(&feature))
    }

    pub(crate) fn meetings(&self) -> Meetings {
        Meetings(self.0.values().flat_map(pairs).collect())
    }
}

/// The pairs of features that have had an effect on the same document.
#[derive(Debug, Clone, Default)]
pub struct Meetings(BTreeSet<[Feature; 2]>);

impl Meetings {
    pub fn merge(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }

    /// The pairs that have not met. Each pair is possible.
    #[must_use]
    pub fn missing(&self) -> Vec<[Feature; 2]> {
        pairs(Feature::ALL).filter(|pair| !self.0.contains(pair)).collect()
    }
}

fn pairs<'a>(features: impl IntoIterator<Item = &'a Feature> + Copy) -> impl Iterator<Item = [Feature; 2]> {
    let with_later =
        move |one: &'a Feature| features.into_iter().filter(move |it| *it > one).map(move |it| [*one, *it]);
    features.into_iter().flat_map(with_later)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_meet_only_on_the_same_document() {
        let mut touches = Touches::default();
        touches.note("a", Feature::Files);
        touches.note("a", Feature::Erasure);
        touches.note("b", Feature::Undo);
        let missing = touches.meetings().missing();
        assert_eq!(missing.len(), Feature::ALL.len() * (Feature::ALL.len() - 1) / 2 - 1);
        assert!(!missing.contains(&[Feature::Erasure, Feature::Files]));
    }
}
