//! Divides changes into runs. Within a run each change builds only on the previous one, so no merge lies between them.

use std::collections::BTreeMap;

use super::bytes::{Changes, SeenHeads};
use super::chunk;
use crate::engine::{Delta, Error, Version};

/// Consecutive changes, as their writer saw them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeRun {
    /// The version on which the first change was made.
    pub before: Version,
    /// The version that the last change has left.
    pub after: Version,
}

/// The runs of the changes in these deltas.
///
/// # Errors
/// [`Error::Malformed`] if a delta is not one of the json engine.
pub fn change_runs(deltas: &[&Delta]) -> Result<Vec<ChangeRun>, Error> {
    let mut base_by_tip = BTreeMap::new();
    for chunk in Changes::decode_all(deltas.iter().copied())?.chunks {
        let chunk::Named { hash, dependencies } = chunk::named(&chunk)?;
        let continued = if let [only] = &dependencies[..] { base_by_tip.remove(only) } else { None };
        base_by_tip.insert(hash, continued.unwrap_or(dependencies));
    }
    let version = |mut heads: Vec<_>| {
        heads.sort_unstable();
        SeenHeads { heads, ..SeenHeads::default() }.encode()
    };
    Ok(base_by_tip
        .into_iter()
        .map(|(tip, base)| ChangeRun { before: version(base), after: version(vec![tip]) })
        .collect())
}
