//! The message of an Automerge change of a replica: the [`Writer`](crate::Writer), followed by a mark if other replicas
//! must treat the change specially.

use automerge::ChangeMetadata;

use super::REPLICA_ACTOR_BYTES;

/// A kind of change that other replicas must recognise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ChangeMark {
    #[default]
    None,
    /// The first write after a delete.
    Begins,
    /// A [repair](super::repair). Legacy cores made them as ordinary writes, to bring back removed objects.
    Repairs,
    /// An automatic settlement by the core.
    Settles,
}

impl ChangeMark {
    /// The mark in a message.
    pub(super) fn of(message: Option<&str>) -> Self {
        [Self::Begins, Self::Repairs, Self::Settles].into_iter().find(|mark| mark.is_in(message)).unwrap_or(Self::None)
    }

    fn text(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Begins => " begins anew",
            Self::Repairs => " brings back",
            Self::Settles => " settles",
        }
    }

    /// The message for a change with this mark.
    pub(super) fn message(self, author: &str) -> String {
        format!("{author}{}", self.text())
    }

    /// Whether a message contains this mark.
    pub(super) fn is_in(self, message: Option<&str>) -> bool {
        message.is_some_and(|message| message.ends_with(self.text()))
    }
}

/// The writer in a message.
pub(super) fn author(message: &str) -> &str {
    message.strip_suffix(ChangeMark::of(Some(message)).text()).unwrap_or(message)
}

/// Whether a change is an automatic settlement. Automerge clients can write anything into their messages.
pub(super) fn is_settlement(change: &ChangeMetadata<'_>) -> bool {
    REPLICA_ACTOR_BYTES.contains(&change.actor.to_bytes().len()) && ChangeMark::Settles.is_in(change.message.as_deref())
}
