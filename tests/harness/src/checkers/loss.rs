//! The ways in which a core loses data, and what each one excuses of a transaction.

use std::collections::BTreeSet;

use super::excuse::Excuse;

#[derive(Debug, Clone, Default)]
pub(crate) enum Loss {
    /// A cluster without links is restored from its archive, which is one cut through all shards.
    Restore,
    /// `skerry recover` has named these documents as parts of transactions.
    Recovery(BTreeSet<String>),
    /// `skerry recover` has named these documents, and has warned that further transactions may be torn.
    RecoveryInDoubt(BTreeSet<String>),
    /// A cluster runs on older folders.
    Revert,
    /// A cluster is restored or removed while a linked one has a part of its backlog.
    #[default]
    Other,
}

impl Loss {
    /// The documents that `skerry recover` has named as parts of transactions.
    pub(crate) const fn named_parts(&self) -> Option<&BTreeSet<String>> {
        match self {
            Self::Recovery(named) | Self::RecoveryInDoubt(named) => Some(named),
            Self::Restore | Self::Revert | Self::Other => None,
        }
    }

    /// Why a transaction may be torn, of which only `survivors` are left.
    pub(crate) fn excuse_for_tear(&self, survivors: impl IntoIterator<Item = impl AsRef<str>>) -> Option<Excuse> {
        match self {
            Self::Recovery(named) if survivors.into_iter().any(|it| named.contains(it.as_ref())) => {
                Some(Excuse::TornByRecovery)
            }
            Self::RecoveryInDoubt(_) => Some(Excuse::TornByRecovery),
            Self::Recovery(_) | Self::Restore => None,
            Self::Revert | Self::Other => Some(Excuse::LostWithCore),
        }
    }
}
