//! The quota of a user for attachments. Each shard counts the sizes of a user's files, whether or not they are complete or named.

use bytesize::ByteSize;
use skerry_api::access::Principal;
use skerry_model::compat::reason::OVER_QUOTA;
use skerry_model::problem::{Problem, ProblemKind};

use super::blocks::parse_user;
use super::issuers::stored_issuers;
use crate::evaluate::storage_problem;
use crate::node::Node;
use crate::shard::compat::unproven::WriterHash;
use crate::shard::keys::uploaded;

pub(crate) struct Quota {
    /// As a write rule names the user.
    user: String,
    bytes: u64,
}

impl Quota {
    pub(crate) fn of(sender: &Principal) -> Option<Self> {
        Some(Self { bytes: sender.rights.terms().attachment_quota?, user: sender.user()?.to_string() })
    }

    /// The quota that the issuer gives a writer now. `None` also if the writer is no user.
    pub(crate) fn of_writer(node: &Node, writer: &str) -> Result<Option<Self>, Problem> {
        let issuers = stored_issuers(node)?;
        let issuer = parse_user(writer).ok().and_then(|(issuer, _)| issuers.by_name.get(&issuer));
        let bytes = issuer.and_then(|issuer| issuer.settings.may.terms().attachment_quota);
        Ok(bytes.map(|bytes| Self { user: writer.to_owned(), bytes }))
    }

    pub(crate) fn uploader(&self) -> WriterHash {
        WriterHash::of(&self.user)
    }

    /// The bytes of the user's files, as far as this node has applied its logs.
    pub(crate) async fn used(&self, node: &Node) -> Result<u64, Problem> {
        let uploader = self.uploader();
        let mut used = 0;
        for shard in node.shards() {
            let read = shard.state.store().read(move |rows| uploaded::bytes(rows, uploader)).await;
            used += read.map_err(|error| storage_problem(&error))?;
        }
        Ok(used)
    }

    /// Like [`Self::used`], with all changes that any node has committed.
    pub(crate) async fn used_now(&self, node: &Node) -> Result<u64, Problem> {
        futures::future::try_join_all(Vec::from_iter(node.shards().iter().map(|shard| node.read_index(shard)))).await?;
        self.used(node).await
    }

    /// Refuses `more` bytes that do not fit beside the `used` ones.
    pub(crate) fn check(&self, used: u64, more: u64) -> Result<(), Problem> {
        if used.saturating_add(more) <= self.bytes {
            return Ok(());
        }
        let usage = self.usage(used);
        let detail =
            format!("{OVER_QUOTA}: {usage}, and is adding {}; an administrator can raise the quota", ByteSize(more));
        Err(Problem::new(ProblemKind::Refused, detail))
    }

    pub(crate) async fn describe(&self, node: &Node) -> Result<String, Problem> {
        Ok(format!("attachments: {}", self.usage(self.used_now(node).await?)))
    }

    fn usage(&self, used: u64) -> String {
        format!("the user {} has stored {} of {}", self.user, ByteSize(used), ByteSize(self.bytes))
    }
}
