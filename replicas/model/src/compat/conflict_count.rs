//! Rows and messages have one released number for the conflicts of a document. Its high bits say what kind they are.

use serde::{Deserialize, Serialize};

/// The number of a document's open conflicts, and whether one of them waits for a person. A plain number reads as conflicts
/// that wait, so rows and messages of earlier releases keep their meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ConflictCount(pub u32);

impl ConflictCount {
    /// Set if a resolver has decided all conflicts.
    const DECIDED: u32 = 1 << 31;
    /// No document has room for more conflicts. The bits between count the questions at paths without another conflict.
    const OPEN_BITS: u32 = 20;
    const OPEN: u32 = (1 << Self::OPEN_BITS) - 1;

    #[must_use]
    pub fn new(open: u32, waits: bool) -> Self {
        Self(open.min(Self::OPEN) | if open > 0 && !waits { Self::DECIDED } else { 0 })
    }

    /// Says that so many of the open conflicts are only questions.
    #[must_use]
    pub fn with_questions(self, questions: u32) -> Self {
        Self(self.0 | questions.min((Self::DECIDED - 1) >> Self::OPEN_BITS) << Self::OPEN_BITS)
    }

    #[must_use]
    pub const fn open(self) -> u32 {
        self.0 & Self::OPEN
    }

    #[must_use]
    pub const fn waits(self) -> bool {
        self.0 > 0 && self.0 < Self::DECIDED
    }

    /// The number that an earlier release computes. Its edges raise an alarm if the core sends another one.
    #[must_use]
    pub const fn without_questions(self) -> u32 {
        self.open().saturating_sub((self.0 & !Self::DECIDED) >> Self::OPEN_BITS)
    }

    /// All that it says beside the number of open conflicts.
    #[must_use]
    pub const fn marks(self) -> u32 {
        self.0 & !Self::OPEN
    }
}
