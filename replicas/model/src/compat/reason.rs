//! The finer causes of problems. [`Problem`] is released and cannot get a further field, and edges have stored its sentences. So a
//! [`Reason`] travels as a fixed phrase in the sentence. The phrases never change, and only this module compares them.

use crate::NodeId;
use crate::problem::{Problem, ProblemKind};

pub const ERASED: &str = "the document was erased, and its key takes no write again";
pub const FILE_PENDING: &str = "the document names the file, but its upload is not complete yet: try again later";
/// Ends the sentence.
pub const FILE_DAMAGED: &str = "attach the file again";
/// Begins the sentence.
pub const NEEDS_CORE: &str = "the file needs the core";
/// Begins the sentence.
pub const RULE_FAILED: &str = "the write rule has failed";
/// Begins the sentence.
pub const OVER_QUOTA: &str = "the quota for attachments has no room for the file";
pub const CHECK_BEFORE_RETRY: &str = "check the core before a retry, which could apply it twice";
/// Stands before [`CHECK_BEFORE_RETRY`].
pub const IF_COPIED: &str = "if this folder was copied or restored";
/// Follows `node` and its id.
pub const NODE_REMOVED: &str = "is no longer part of the cluster: ask another node";
/// Begins the sentence of a [`Violation`](crate::violation::Violation).
pub(crate) const VIOLATION: &str = "the schema's rule ";

const PHRASES: [&str; 10] = [
    ERASED,
    FILE_PENDING,
    FILE_DAMAGED,
    NEEDS_CORE,
    RULE_FAILED,
    OVER_QUOTA,
    CHECK_BEFORE_RETRY,
    IF_COPIED,
    NODE_REMOVED,
    VIOLATION,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The write goes to an erased document.
    Erased,
    /// A document names the file, but its upload is not complete.
    FilePending,
    /// The stored bytes of the file are wrong or missing.
    FileDamaged,
    /// An edge lacks the file, and cannot ask for it.
    NeedsCore,
    /// The write rule has trapped or passed a limit.
    RuleFailed,
    /// The file would exceed the quota of its sender.
    OverQuota,
    /// The core may have the stranded change all the same.
    InDoubt,
    /// The core may have the stranded change only if the edge's folder was copied or restored.
    InDoubtIfCopied,
    /// The node that responds has left its cluster.
    NodeRemoved(NodeId),
}

impl Reason {
    #[must_use]
    pub fn of(Problem { kind, detail, .. }: &Problem) -> Option<Self> {
        match kind {
            ProblemKind::Refused if detail.ends_with(ERASED) => Some(Self::Erased),
            ProblemKind::Refused if detail.ends_with(FILE_DAMAGED) => Some(Self::FileDamaged),
            ProblemKind::Refused if detail.starts_with(RULE_FAILED) => Some(Self::RuleFailed),
            ProblemKind::Refused if detail.starts_with(OVER_QUOTA) => Some(Self::OverQuota),
            ProblemKind::Changed if detail.ends_with(FILE_PENDING) => Some(Self::FilePending),
            ProblemKind::Unavailable if detail.starts_with(NEEDS_CORE) => Some(Self::NeedsCore),
            ProblemKind::Unavailable => {
                let node = detail.strip_prefix("node ")?.strip_suffix(NODE_REMOVED)?;
                node.trim_end().parse().ok().map(NodeId::new).map(Self::NodeRemoved)
            }
            _ => None,
        }
    }

    /// The reason in the sentence that an edge has stored with a stranded change.
    #[must_use]
    pub fn of_stranded(detail: &str) -> Option<Self> {
        let doubt = if detail.contains(IF_COPIED) { Self::InDoubtIfCopied } else { Self::InDoubt };
        detail.contains(CHECK_BEFORE_RETRY).then_some(doubt)
    }
}

/// Whether the refusal of a costly query suggests an index on the items of an array.
#[must_use]
pub fn suggests_items_of(refusal: &Problem, field: &str) -> bool {
    ['\'', ','].iter().any(|before| refusal.detail.contains(&format!("{before}{field}[]")))
}

/// Makes a plugin's sentence fit for a problem. A phrase in it gets no-break spaces. So it looks the same, but no release finds a
/// reason in it.
#[must_use]
pub fn without_reason(sentence: String) -> String {
    PHRASES.iter().fold(sentence, |sentence, phrase| match sentence.contains(phrase) {
        true => sentence.replace(phrase, &phrase.replace(' ', "\u{a0}")),
        false => sentence,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::View;
    use crate::engine;
    use crate::policy::PluginError;
    use crate::rule::{JudgedWrite, RuleCheck, WriteRule};
    use crate::violation::Violation;

    #[test]
    fn each_phrase_has_its_reason() {
        let reason = |kind, detail: &str| Reason::of(&Problem::new(kind, detail));
        assert_eq!(Reason::of(&Problem::erased().about("orders/1")), Some(Reason::Erased));
        assert_eq!(Reason::of(&Problem::attachment_pending()), Some(Reason::FilePending));
        assert_eq!(reason(ProblemKind::Refused, "it is cut: attach the file again"), Some(Reason::FileDamaged));
        assert_eq!(reason(ProblemKind::Refused, "the write rule has failed: a trap"), Some(Reason::RuleFailed));
        assert_eq!(reason(ProblemKind::Unavailable, "the file needs the core: no route"), Some(Reason::NeedsCore));
        let removed = "node 3 is no longer part of the cluster: ask another node";
        assert_eq!(reason(ProblemKind::Unavailable, removed), Some(Reason::NodeRemoved(NodeId::new(3))));
        assert_eq!(reason(ProblemKind::Malformed, ERASED), None);
        assert_eq!(Reason::of_stranded(&format!("it is lost: {CHECK_BEFORE_RETRY}")), Some(Reason::InDoubt));
        assert_eq!(Reason::of_stranded(&format!("{IF_COPIED}, {CHECK_BEFORE_RETRY}")), Some(Reason::InDoubtIfCopied));
    }

    struct Refusing(String);

    impl WriteRule for Refusing {
        fn check(&self, _: &JudgedWrite) -> Result<(), PluginError> {
            Err(PluginError::Refused { reason: self.0.clone() })
        }
    }

    #[test]
    fn the_sentence_of_a_plugin_has_no_reason() {
        let violation = Violation { path: "/a".to_owned(), rule: "type".to_owned(), message: "no".to_owned() };
        for sentence in PHRASES.map(str::to_owned).into_iter().chain([violation.to_string()]) {
            let rule = RuleCheck {
                rule: &Refusing(sentence.clone()),
                key: "1",
                writer: "app:ann",
                roles: Vec::new(),
                template: None,
            };
            let problem = rule.check(None, Some(&View::from_canonical("{}".into()))).unwrap_err();
            assert_eq!(Problem::from(engine::Error::Refused { reason: sentence.clone() }), problem);
            assert_eq!(Reason::of(&problem), None, "{sentence}");
            assert_eq!(Reason::of_stranded(&problem.detail), None, "{sentence}");
            assert_eq!(Violation::in_detail(&problem.detail), None, "{sentence}");
            assert_eq!(problem.detail.replace('\u{a0}', " "), sentence);
        }
    }
}
