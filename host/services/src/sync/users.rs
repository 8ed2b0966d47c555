//! The replicas of users. A name belongs to the first user who pushes under it, and its watermarks say who that is.

use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use skerry_channel::call::SyncCall;
use skerry_channel::message::Request;
use skerry_channel::push::receiver::Watermark;
use skerry_channel::user::User;
use skerry_model::Origin;
use skerry_model::problem::{Problem, ProblemKind};

use super::SyncService;
use super::limits::{CONTACTS_MAX, DEMOTED_FIRST_PUSHES_MAX};
use crate::evaluate::storage_problem;
use crate::shard::read;

impl SyncService {
    /// The watermark of an edge in the first shard that has one. `None` if the edge has never pushed.
    ///
    /// # Errors
    /// A problem if a row cannot be read.
    #[doc(hidden)]
    pub fn any_watermark(&self, replica: &Origin) -> Result<Option<Watermark>, Problem> {
        let mut all = self.node.shards().iter().map(|shard| read::watermark(&shard.state.store(), replica));
        all.find_map(Result::transpose).transpose().map_err(|error| storage_problem(&error))
    }

    /// Checks that a user may send a request under this name.
    pub(super) fn check_user(&self, call: &SyncCall, replica: &Origin, user: &User) -> Result<(), Problem> {
        match call.base() {
            // Two users may choose the same name by chance. The answer to the hello makes the edge take another.
            Some(Request::Hello(hello)) if self.belongs_to_another(replica, hello.secret.as_ref())?.is_some() => Ok(()),
            // An edge that moves here asks before it leaves a taken name.
            Some(Request::Lookup(_)) => Ok(()),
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

/// A user who may no longer write must hear that the core refuses the unsent changes. But refusals leave rows, so they are counted:
/// for each user, the day and the number of pushes on it.
pub(super) struct DemotedUsers(Mutex<Cache<String, (u64, u32)>>);

impl Default for DemotedUsers {
    fn default() -> Self {
        Self(Mutex::new(Cache::new(CONTACTS_MAX)))
    }
}

impl DemotedUsers {
    /// Counts a push. Returns whether it is within the limit.
    pub(super) fn admit(&self, user: &User, now_ms: u64) -> bool {
        const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
        let (mut users, today) = (self.0.lock(), now_ms / DAY_MS);
        let earlier = users.get(user.as_str()).filter(|(day, _)| *day == today).map_or(0, |(_, count)| *count);
        users.insert(user.to_string(), (today, earlier.saturating_add(1)));
        earlier < DEMOTED_FIRST_PUSHES_MAX
    }
}
