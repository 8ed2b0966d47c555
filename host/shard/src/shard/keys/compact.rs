//! A version id as three numbers, without the names of its fields. Each version is named in several rows, so these names
//! would take more space than small documents.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skerry_model::{Ordinal, Scn, VersionId};

type Numbers = (Scn, u64, u32);

pub(super) fn numbers(VersionId { scn, ordinal: Ordinal { index, position } }: VersionId) -> Numbers {
    (scn, index, position)
}

fn id((scn, index, position): Numbers) -> VersionId {
    VersionId { scn, ordinal: Ordinal { index, position } }
}

/// For a field with `#[serde(with = "compact")]`.
pub(crate) fn serialize<S: Serializer>(version: &VersionId, serializer: S) -> Result<S::Ok, S::Error> {
    numbers(*version).serialize(serializer)
}

/// For a field with `#[serde(with = "compact")]`.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<VersionId, D::Error> {
    Numbers::deserialize(deserializer).map(id)
}

/// The same for a field that can be `None`.
pub(crate) mod optional {
    use super::{Deserialize, Deserializer, Numbers, Serialize, Serializer, VersionId, id, numbers};

    pub(crate) fn serialize<S: Serializer>(version: &Option<VersionId>, serializer: S) -> Result<S::Ok, S::Error> {
        version.map(numbers).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<VersionId>, D::Error> {
        Ok(Option::<Numbers>::deserialize(deserializer)?.map(id))
    }
}
