//! The problems that clients get for refused steps of the catalog.

use skerry_model::problem::{Outcome, Problem, ProblemKind};

use super::{Error, indexes, links};

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::CollectionExists { .. } => ProblemKind::CollectionExists,
            Error::NoCollection(_) => ProblemKind::CollectionNotFound,
            Error::UnknownPlugin(_) => ProblemKind::PluginNotFound,
            Error::TooManyCollections | Error::CatalogTooLarge { .. } | Error::TooManyPlugins => ProblemKind::TooLarge,
            Error::Index(indexes::Error::Exists(_)) => ProblemKind::IndexExists,
            Error::Index(indexes::Error::NotFound(..)) => ProblemKind::IndexNotFound,
            Error::Index(indexes::Error::TooMany(_)) => ProblemKind::TooLarge,
            Error::Index(indexes::Error::Invalid(_)) => ProblemKind::Malformed,
            Error::NoPlugin(_)
            | Error::Index(indexes::Error::NeedsUpgrade(_))
            | Error::EngineChange { .. }
            | Error::OtherWorld(_)
            | Error::SchemaNeedsUpgrade(_)
            | Error::NoVersion { .. }
            | Error::OlderStates { .. }
            | Error::NoTemplate { .. }
            | Error::NoSettling { .. }
            | Error::NoInbox { .. }
            | Error::InboxTaken { .. }
            | Error::RestoreSuperseded(_)
            | Error::IdUsed(_)
            | Error::OtherAddress { .. }
            | Error::NoNode(_) => ProblemKind::Refused,
            Error::Link(error) => return error.clone().into(),
        };
        Self::new(kind, error.to_string())
    }
}

impl From<links::Error> for Problem {
    fn from(error: links::Error) -> Self {
        let kind = match error {
            links::Error::CatchingUp(_)
            | links::Error::MoveWaits(_)
            | links::Error::Restoring
            | links::Error::TooManyArrivals => {
                return Self::unavailable(Outcome::NotProposed, error.to_string());
            }
            links::Error::NotHome { .. } => ProblemKind::NotWritableHere,
            links::Error::Malformed(_) => ProblemKind::Malformed,
            _ => ProblemKind::Refused,
        };
        Self::new(kind, error.to_string())
    }
}
