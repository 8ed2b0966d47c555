//! What a restore has changed, or would change.

use serde::Serialize;
use skerry_api::cli::plain;
use skerry_model::{CollectionName, DocumentKey};

use super::differences::Difference;

/// Documents of each kind that the output names.
const EXAMPLES: usize = 5;

/// What became of a [`Difference`].
pub(super) enum Undone {
    AsCompared,
    /// Somebody had written the document since the comparison.
    Overwritten,
    /// Somebody had created the document in the other collection since the comparison.
    LeftAlone,
    /// The document was erased since the moment of the restore.
    Erased,
}

/// The documents that a restore changes, or would change.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// Documents that get their old value.
    changed: Documents,
    /// Documents that return.
    returned: Documents,
    /// Documents that are deleted.
    deleted: Documents,
    /// Those of the documents above that somebody wrote to during the restore. That write is undone too.
    overwritten: Documents,
    /// Documents that the other collection has already.
    left_alone: Documents,
    /// Documents that stay erased.
    erased: Documents,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Documents {
    pub(super) count: u64,
    examples: Vec<DocumentKey>,
}

impl Documents {
    pub(super) fn add(&mut self, key: DocumentKey) {
        self.count += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(key);
        }
    }
}

impl std::fmt::Display for Documents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let examples = self.examples.iter().map(|key| plain(key.as_str())).collect::<Vec<_>>().join(", ");
        let more = if self.count > self.examples.len() as u64 { ", …" } else { "" };
        write!(f, "{} ({examples}{more})", self.count)
    }
}

impl Report {
    pub(super) fn note(&mut self, difference: Difference, undone: Undone) {
        match undone {
            Undone::AsCompared => {}
            Undone::Overwritten => self.overwritten.add(difference.key().clone()),
            Undone::LeftAlone => return self.left_alone.add(difference.key().clone()),
            Undone::Erased => return self.erased.add(difference.key().clone()),
        }
        match difference {
            Difference::Changed { old, .. } => self.changed.add(old.key),
            Difference::Missing(old) => self.returned.add(old.key),
            Difference::Added(new) => self.deleted.add(new.key),
        }
    }

    pub(super) const fn has_changes(&self) -> bool {
        self.changed.count + self.returned.count + self.deleted.count > 0
    }

    pub(super) fn lines(&self, name: &CollectionName, into: Option<&CollectionName>, is_preview: bool) -> Vec<String> {
        let Self { changed, returned, deleted, overwritten, left_alone, erased } = self;
        let would = if is_preview { "would be " } else { "" };
        let parts = [
            (changed, format!("{would}changed back")),
            (returned, format!("{would}restored")),
            (deleted, format!("{would}deleted")),
            (overwritten, "of these, written meanwhile".to_owned()),
            (left_alone, format!("have another value in {}, and were left alone", into.unwrap_or(name))),
            (erased, "stay erased".to_owned()),
        ];
        let parts = parts.into_iter().filter(|(documents, _)| documents.count > 0);
        let lines: Vec<_> = parts.map(|(documents, done)| format!("{done}: {documents}")).collect();
        match (lines.is_empty(), into) {
            (false, _) => lines,
            (true, Some(into)) => vec![format!("{into} has all documents that {name} had")],
            (true, None) => vec![format!("{name} is as it was")],
        }
    }
}
