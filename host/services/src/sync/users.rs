//! The replicas of users. A name belongs to the first user who pushes under it, and its watermarks say who that is.

use skerry_channel::message::Request;
use skerry_channel::push::receiver::Watermark;
use skerry_channel::user::User;
use skerry_model::Origin;
use skerry_model::problem::{Problem, ProblemKind};

use super::SyncService;
use crate::evaluate::storage_problem;
use crate::shard::read;

impl SyncService {
    /// Checks that a user may send a request under this name.
    pub(super) fn check_user(&self, request: &Request, replica: &Origin, user: &User) -> Result<(), Problem> {
        match request {
            // Two users may choose the same name by chance. The answer to the hello makes the edge take another.
            Request::Hello(hello) if self.belongs_to_another(replica, hello.secret.as_ref())?.is_some() => Ok(()),
            // An edge that moves here asks before it leaves a taken name.
            Request::Lookup(_) => Ok(()),
            _ => self.node.shards().iter().try_for_each(|shard| {
                let known = read::watermark(&shard.state.store(), replica).map_err(|error| storage_problem(&error))?;
                check_owner(known.as_ref(), replica, user)
            }),
        }
    }
}

/// A replica without a user can get one only if its secret protects it.
pub(super) fn check_owner(known: Option<&Watermark>, replica: &Origin, user: &User) -> Result<(), Problem> {
    if known.is_none_or(|known| known.user.as_ref().map_or(known.owner.is_some(), |owner| owner == user)) {
        return Ok(());
    }
    let detail =
        format!("the replica {replica} belongs to somebody else than the user {user}: use another folder and name");
    Err(Problem::new(ProblemKind::WrongReplica, detail))
}
