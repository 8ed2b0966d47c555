//! What to do about one original: the table in the header of `reissue.rs`. Knows nothing of storage or merge engines.

use skerry_model::engine::reissue::Presence;

/// The event that may have brought a change for the second time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    /// An edge has pushed a reissue.
    Reissue(ReissueEffect),
    /// A link has merged the document, and a row describes the original.
    WithRow { is_in_epoch: bool, was_never_sent: bool },
    /// The original is only claimed.
    WithoutRow { was_never_sent: bool },
    /// An older edge has asked for the original, and has not named it in the reissue.
    Unnamed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReissueEffect {
    Cancellable,
    /// In a set or a deleted document, it may bring back what an earlier reissue has removed. Then it must stay.
    MayRevive,
    /// The same, but it has changed nothing.
    None,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ruling {
    /// The original may still arrive.
    Await,
    /// Take back the change that has just arrived.
    Cancel,
    Ignore,
    List(Doubt),
}

/// Why a change may count twice.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Doubt {
    #[error("the originals come from another epoch")]
    OtherEpoch,
    #[error("the originals had been undone meanwhile")]
    Undone,
    #[error("the edge has moved back")]
    MovedBack,
    #[error("the edge has an older release")]
    Unnamed,
    #[error("a cluster has lost their first reissues or its notes of them, or there are too many")]
    WithoutRow,
    #[error("the cluster that took their reissues was removed")]
    ClaimantRemoved,
    #[error("the cluster that took their reissues has listed it too, so correct it only once")]
    ListedByClaimant,
    /// The merge engine's reason.
    #[error("{0}")]
    NotCancelled(String),
}

pub(super) const fn judge(original: Presence, arrival: Arrival) -> Ruling {
    match (original, arrival) {
        (Presence::Absent, _) => Ruling::Await,
        (_, Arrival::Unnamed) => Ruling::List(Doubt::Unnamed),

        (Presence::Present, Arrival::Reissue(ReissueEffect::Cancellable)) => Ruling::Cancel,
        (Presence::Present, Arrival::Reissue(ReissueEffect::MayRevive)) => Ruling::List(Doubt::Undone),
        (Presence::Present, Arrival::Reissue(ReissueEffect::None)) => Ruling::Ignore,
        (Presence::Present, Arrival::WithRow { is_in_epoch: true, .. }) => Ruling::Cancel,
        (Presence::Present, Arrival::WithRow { .. }) => Ruling::List(Doubt::OtherEpoch),

        (
            Presence::Hidden,
            Arrival::WithRow { was_never_sent: true, .. } | Arrival::WithoutRow { was_never_sent: true },
        ) => Ruling::Ignore,
        (Presence::Hidden, Arrival::Reissue(_) | Arrival::WithRow { .. }) => Ruling::List(Doubt::MovedBack),
        (Presence::Present | Presence::Hidden, Arrival::WithoutRow { .. }) => Ruling::List(Doubt::WithoutRow),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rulings for an absent, a present and a hidden original.
    #[track_caller]
    fn check(arrival: Arrival, expected: &str) {
        let rulings =
            [Presence::Absent, Presence::Present, Presence::Hidden].map(|it| format!("{:?}", judge(it, arrival)));
        assert_eq!(rulings.join(" "), expected);
    }

    #[test]
    fn each_cell_of_the_table() {
        let with_row = |is_in_epoch, was_never_sent| Arrival::WithRow { is_in_epoch, was_never_sent };
        check(Arrival::Reissue(ReissueEffect::Cancellable), "Await Cancel List(MovedBack)");
        check(Arrival::Reissue(ReissueEffect::MayRevive), "Await List(Undone) List(MovedBack)");
        check(Arrival::Reissue(ReissueEffect::None), "Await Ignore List(MovedBack)");
        check(with_row(true, false), "Await Cancel List(MovedBack)");
        check(with_row(true, true), "Await Cancel Ignore");
        check(with_row(false, false), "Await List(OtherEpoch) List(MovedBack)");
        check(with_row(false, true), "Await List(OtherEpoch) Ignore");
        check(Arrival::WithoutRow { was_never_sent: false }, "Await List(WithoutRow) List(WithoutRow)");
        check(Arrival::WithoutRow { was_never_sent: true }, "Await List(WithoutRow) Ignore");
        check(Arrival::Unnamed, "Await List(Unnamed) List(Unnamed)");
    }
}
