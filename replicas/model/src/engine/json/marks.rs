//! The message of an Automerge change of a replica: the [`Writer`](crate::Writer), followed by a mark if other replicas
//! must treat the change specially.

use automerge::ActorId;

use super::actor::ActorKind;

/// A kind of change that other replicas must recognise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ChangeMark {
    #[default]
    None,
    /// The first write after a delete, and the first change of each later epoch.
    Begins,
    /// A [repair](super::repair). Legacy cores made them as ordinary writes, to bring back removed objects.
    Repairs,
    /// An automatic settlement by the core.
    Settles,
}

impl ChangeMark {
    /// The mark of a change. Automerge clients can write anything into their messages, so theirs have none.
    pub(super) fn of(actor: &ActorId, message: Option<&str>) -> Self {
        message.filter(|_| ActorKind::of(actor).is_replica()).map_or(Self::None, Self::in_message)
    }

    fn in_message(message: &str) -> Self {
        [Self::Begins, Self::Repairs, Self::Settles]
            .into_iter()
            .find(|mark| message.ends_with(mark.text()))
            .unwrap_or(Self::None)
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
}

/// The writer in a message.
pub(super) fn author(message: &str) -> &str {
    message.strip_suffix(ChangeMark::in_message(message).text()).unwrap_or(message)
}
