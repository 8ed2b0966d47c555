//! What protocol 3 adds to the messages. The released types cannot get further fields, so an [`Envelope`] holds a message and
//! its additions. In a frame, the additions are the field `with` of the message, which an older receiver ignores. Without
//! additions, an envelope has the bytes of its message.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeSeed, IntoDeserializer as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, forward_to_deserialize_any};
use skerry_model::engine::Delta;
use skerry_model::limits::COLLECTIONS_MAX;
use skerry_model::request::Address;
use skerry_model::{CollectionName, Nonce, PluginDigest, PluginName, VersionId};

use crate::bounded;
use crate::limits::{OFFERS_MAX, REPORTED_TICKETS_MAX};
use crate::message::{Answer, Request};
use crate::refused::WorkFate;
use crate::selection::Selection;
use crate::subscription::Digest;
use crate::user::User;

const FIELD: &str = "with";
/// Far more than a core keeps.
const MOVED_OWNERS_MAX: usize = 256;
const FATES_MAX: usize = OFFERS_MAX + 2 * REPORTED_TICKETS_MAX;

/// From this version of the protocol on, messages can have additions.
pub const PROTOCOL: u16 = 3;
/// From this version on, an answer to a question records its value, and selectors have numbers and booleans. A core speaks it once its linked clusters do too.
pub const ANSWERS_PROTOCOL: u16 = 4;
/// The kind of refusal for a hello whose edge cannot move to this cluster yet. Older edges get HTTP 503 instead.
pub const MOVE_WAITS: &str = "move-waits";
/// The kind of refusal for a hello to a [spare](RequestAdditions::is_spare) URL of a linked cluster.
pub const STAYS_AT_HOME: &str = "stays-at-home";
/// The kind of refusal for a pull that names other rights than its sender has. The edge gets them with its next hello.
pub const RIGHTS_CHANGED: &str = "rights-changed";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope<M, A> {
    pub message: M,
    pub with: A,
}

pub type RequestEnvelope = Envelope<Request, RequestAdditions>;
pub type AnswerEnvelope = Envelope<Answer, AnswerAdditions>;

/// Only in a pull, unless a field says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RequestAdditions {
    /// What the edge shows. With this field, it asks for the documents as of a [cut](crate::pull).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shows: Option<Wholeness>,
    /// Takes the place of the subscription, if that has selectors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Arc<Selection>>,
    /// With a selection: if the feeds have more entries after the cursors, the edge would rather compare its documents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compare_beyond: Option<u32>,
    /// The [digest](crate::rights::Rights::digest) of the rights in the last welcome, unless it gave all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rights: Option<Digest>,
    /// The name and version of the edge's application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// Only in a hello: the edge also has a URL of its own cluster, so it moves to this one only if that cluster was removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_spare: bool,
}

/// The nodes that the core names to one edge.
pub const NAMED_NODES_MAX: usize = 16;
/// The documents in each list of an [`Inquiry`].
pub const INQUIRED_MAX: usize = 256;

/// Questions about documents of which the feed tells the edge nothing more.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Inquiry {
    /// The edge has only copies of these documents, such as stranded changes, and asks whether they are erased.
    #[serde(deserialize_with = "bounded::list::<INQUIRED_MAX, _, _>")]
    pub stranded: Vec<Address>,
    /// The edge has dropped the histories up to these deletes, and needs them again.
    #[serde(deserialize_with = "bounded::list::<INQUIRED_MAX, _, _>")]
    pub stubs: Vec<(Address, VersionId)>,
}

/// Only in a welcome, and in the response to an offer, an inquiry, or a pull that has additions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AnswerAdditions {
    /// What the edge shows after it has installed all batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shows: Option<Wholeness>,
    /// Why the core cannot send its newest versions yet, in one sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
    /// The edges with this name that have asked to move to a linked cluster: the [owner](crate::message::owner) of each, and its last
    /// incarnation then.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded::list::<MOVED_OWNERS_MAX, _, _>"
    )]
    pub moved: Vec<(Option<Nonce>, u32)>,
    /// With each catalog, unless no collection has a rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Rules>,
    /// For each ticket of a report. Empty if the core cannot list work yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "bounded::list::<FATES_MAX, _, _>")]
    pub fates: Vec<WorkFate>,
    /// The erased ones among [`Inquiry::stranded`].
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "bounded::list::<INQUIRED_MAX, _, _>")]
    pub erased: Vec<Address>,
    /// For the first of [`Inquiry::stubs`], at least one. A history is empty if the core no longer has it.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "bounded::list::<INQUIRED_MAX, _, _>")]
    pub histories: Vec<Vec<Delta>>,
    /// With each catalog: the URLs of the cluster's nodes, in the order in which this edge should prefer them.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded::list::<NAMED_NODES_MAX, _, _>"
    )]
    pub nodes: Vec<String>,
    /// Whether the node has so many edges that each should go to the first of its `nodes`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub crowded: bool,
    /// The node had no room to hold the pull. The edge asks another node, or returns after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub return_ms: Option<u32>,
}

/// The write rules of a catalog. An edge asks them before it stores a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// The signature that the core gives the writes of this edge.
    pub writer: User,
    #[serde(deserialize_with = "bounded::list::<COLLECTIONS_MAX, _, _>")]
    pub all: Vec<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub collection: CollectionName,
    pub plugin: PluginName,
    pub digest: PluginDigest,
    /// The runtime profile of that version.
    pub profile: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wholeness {
    /// The core at one moment.
    Whole,
    /// Documents of several moments, so perhaps a part of a transaction.
    Pieces,
}

impl<M, A: Default> From<M> for Envelope<M, A> {
    fn from(message: M) -> Self {
        Self { message, with: A::default() }
    }
}

#[derive(Serialize)]
pub(crate) struct Extended<'a, M, A> {
    #[serde(flatten)]
    pub(crate) message: &'a M,
    pub(crate) with: &'a A,
}

impl Serialize for RequestEnvelope {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self { message: Request::Pull(message), with } if *with != RequestAdditions::default() => {
                serializer.collect_map([("Pull", Extended { message, with })])
            }
            Self { message: Request::Hello(message), with } if with.is_spare => {
                serializer.collect_map([("Hello", Extended { message, with })])
            }
            Self { message, .. } => message.serialize(serializer),
        }
    }
}

impl Serialize for AnswerEnvelope {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self { message: Answer::Pulled(message), with } if *with != AnswerAdditions::default() => {
                serializer.collect_map([("Pulled", Extended { message, with })])
            }
            Self { message: Answer::Welcome(message), with } if *with != AnswerAdditions::default() => {
                serializer.collect_map([("Welcome", Extended { message, with })])
            }
            Self { message, .. } => message.serialize(serializer),
        }
    }
}

// serde's `flatten` would decode the whole message into a tree of values first, and so pass by the limits of its lists. The
// adapters below take the one field out on the way instead.
impl<'de, M: Deserialize<'de>, A: Deserialize<'de> + Default> Deserialize<'de> for Envelope<M, A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(EnvelopeVisitor(PhantomData))
    }
}

struct EnvelopeVisitor<M, A>(PhantomData<(M, A)>);

impl<'de, M: Deserialize<'de>, A: Deserialize<'de> + Default> Visitor<'de> for EnvelopeVisitor<M, A> {
    type Value = Envelope<M, A>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map from the name of a message to its content")
    }

    fn visit_map<V: MapAccess<'de>>(self, mut map: V) -> Result<Self::Value, V::Error> {
        let mut with = A::default();
        let message = M::deserialize(MapAccessDeserializer::new(Variant(&mut map, &mut with)))?;
        match map.next_key::<de::IgnoredAny>()? {
            None => Ok(Envelope { message, with }),
            Some(_) => Err(de::Error::custom("the frame has more than one message")),
        }
    }
}

/// The map from the name of the message to its content.
struct Variant<'a, V, A>(V, &'a mut A);

impl<'de, V: MapAccess<'de>, A: Deserialize<'de>> MapAccess<'de> for Variant<'_, V, A> {
    type Error = V::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, V::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, V::Error> {
        self.0.next_value_seed(Content(seed, &mut *self.1))
    }
}

/// Passes the place for the additions on, from the seed of the content to its deserializer, its visitor and its fields.
struct Content<'a, T, A>(T, &'a mut A);

impl<'de, S: DeserializeSeed<'de>, A: Deserialize<'de>> DeserializeSeed<'de> for Content<'_, S, A> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Content(deserializer, self.1))
    }
}

impl<'de, D: Deserializer<'de>, A: Deserialize<'de>> Deserializer<'de> for Content<'_, D, A> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_struct(name, fields, Content(visitor, self.1))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple
        tuple_struct map identifier ignored_any
    }
}

impl<'de, V: Visitor<'de>, A: Deserialize<'de>> Visitor<'de> for Content<'_, V, A> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_map<F: MapAccess<'de>>(self, fields: F) -> Result<V::Value, F::Error> {
        self.0.visit_map(Content(fields, self.1))
    }
}

impl<'de, F: MapAccess<'de>, A: Deserialize<'de>> MapAccess<'de> for Content<'_, F, A> {
    type Error = F::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, F::Error> {
        while let Some(name) = self.0.next_key::<String>()? {
            if name != FIELD {
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
            *self.1 = self.0.next_value()?;
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, F::Error> {
        self.0.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::{Timeline, cbor};

    use super::*;
    use crate::message::{Pulled, Pushed, Refusal};

    const TIMELINE: Timeline = Timeline::from_bytes([2; 16]);

    #[test]
    fn without_additions_an_envelope_has_the_bytes_of_its_message() {
        let answers = [
            Answer::Pulled(Pulled::nothing(TIMELINE)),
            Answer::Pushed(Pushed::OtherTimeline { timeline: TIMELINE }),
            Answer::Contained(vec![true, false]),
            Answer::JointPushed(vec![None, Some(Pushed::EpochEnded { published: None })]),
            Answer::Refused(Refusal::already_exists()),
        ];
        for answer in answers {
            let (bytes, envelope) = (cbor::encode(&answer), AnswerEnvelope::from(answer));
            assert_eq!(cbor::encode(&envelope), bytes);
            assert_eq!(cbor::decode::<AnswerEnvelope>(&bytes).unwrap(), envelope);
        }
    }

    #[test]
    fn an_older_receiver_ignores_the_additions() {
        let (shows, delay) = (Some(Wholeness::Pieces), Some("no leader".to_owned()));
        let with = AnswerAdditions { shows, delay, moved: vec![(None, 7)], ..AnswerAdditions::default() };
        let envelope = AnswerEnvelope { message: Answer::Pulled(Pulled::nothing(TIMELINE)), with };
        let bytes = cbor::encode(&envelope);
        assert_eq!(cbor::decode::<AnswerEnvelope>(&bytes).unwrap(), envelope);
        assert_eq!(cbor::decode::<Answer>(&bytes).unwrap(), envelope.message);
    }

    #[test]
    fn a_frame_has_one_message() {
        let two = std::collections::BTreeMap::from([("Contained", [true]), ("JointPushed", [true])]);
        let refused = cbor::decode::<AnswerEnvelope>(&cbor::encode(&two)).unwrap_err();
        assert!(refused.to_string().contains("more than one message"), "{refused}");
    }
}
