//! Answers the messages of edges: checks their senders, and handles hello and push.

use std::sync::Arc;

use bytes::Bytes;
use skerry_api::access::{Principal, Proof};
use skerry_api::memory::Reserved;
use skerry_api::serve::Capacity;
use skerry_channel::call::SyncCall;
use skerry_channel::envelope::{
    self, AnswerAdditions, AnswerEnvelope, MOVE_WAITS, NAMED_NODES_MAX, RIGHTS_CHANGED, RequestAdditions,
    RequestEnvelope, STAYS_AT_HOME,
};
use skerry_channel::limits::{CHANGE_BYTES_MAX, PUSH_CHANGES_MAX};
use skerry_channel::message::{
    self, Answer, Catalog, ChainProgress, Hello, LinkedRestore, Lookup, NAME_TAKEN, OLDEST_PROTOCOL, Pull, Pulled,
    Push, Refusal, Restored, Welcome, newest_protocol,
};
use skerry_channel::push::receiver::Watermark;
use skerry_channel::push::sender::Confirmed;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CatalogVersion, Origin};
use skerry_store::OrderedStore as _;

use super::SyncService;
use super::admission::{Seat, turns_for};
use super::fan_out::Reply;
use super::moves::Arrival;
use super::pull::CatalogDelivery;
use super::reissue::may_get_originals;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::shard::keys::block::{self, Subject};
use crate::shard::keys::{edge, edge_control, reapplied, watermark};
use crate::shard::mistake::Mistake;
use crate::shard::read;

/// The largest size of all changes in a push. Edges send far smaller batches.
const PUSH_BYTES_MAX: usize = 2 * CHANGE_BYTES_MAX;

impl SyncService {
    /// Answers one message of an edge, within the rights of its sender. Also returns the memory reservation of a large
    /// answer.
    ///
    /// # Errors
    /// A [`Problem`]. After an error of a push it can be unknown whether the changes were taken.
    pub async fn sync(
        &self,
        request: message::Request,
        sender: &Principal,
    ) -> Result<(Answer, Option<Reserved>), Problem> {
        let (answer, reserved) = self.reply(Box::new(request.into()), sender).await?.into_whole();
        Ok((answer.message, reserved))
    }

    /// Answers any call of an edge. This future is the memory of a waiting edge, so all else is boxed.
    #[doc(hidden)]
    pub async fn reply(&self, mut call: Box<SyncCall>, sender: &Principal) -> Result<Reply, Problem> {
        let replica = caller(&call)?;
        self.prefetch(replica).await;
        self.check_name(replica, sender)?;
        self.check_call_unblocked(&call, replica)?;
        if let Some(user) = sender.user() {
            self.check_user(&call, replica, user)?;
        }
        if *replica == Origin::core() {
            let detail = format!("the name {replica} is reserved for the core: give the edge another name");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        // A token can be that of a whole fleet.
        let holder = matches!(sender.proof, Proof::User(_) | Proof::Edge(_)).then_some(&sender.name);
        let seat = self.admission.seat(&call, holder, Capacity::of_process().edges)?;
        match &mut *call {
            SyncCall::Base(RequestEnvelope { message: message::Request::Hello(hello), with }) => {
                self.admission.enter().await?;
                let mut welcome = Box::pin(self.welcome_edge(hello, with, sender)).await?.into();
                if hello.protocol >= envelope::PROTOCOL {
                    self.add_to_catalog(&mut welcome, &hello.replica, sender);
                }
                Ok(welcome.into())
            }
            SyncCall::Base(RequestEnvelope { message: message::Request::Pull(pull), with }) => {
                self.answer_pull(pull, with, sender, &seat).await
            }
            _ => self.admission.write(turns_for(&call), || self.answer_in_turn(*call, sender)).await?.map(Reply::from),
        }
    }

    /// Reads the rows about an edge that its requests are checked against.
    async fn prefetch(&self, replica: &Origin) {
        for shard in self.node.shards() {
            let mut keys = vec![edge_control::key(replica), watermark::key(replica), reapplied::key(replica)];
            if shard.id == self.node.catalog_shard().id {
                keys.extend([edge::key(replica), block::key(&Subject::Edge(replica.clone()))]);
            }
            shard.state.store().prefetch(keys).await;
        }
    }

    async fn answer_in_turn(&self, call: SyncCall, sender: &Principal) -> Result<AnswerEnvelope, Problem> {
        let additions = match call {
            SyncCall::Base(envelope) => return self.answer_base(envelope.message, sender).await.map(Into::into),
            SyncCall::Offer { replica, report } => {
                let fates = Box::pin(self.take_report(report, replica, sender)).await?;
                AnswerAdditions { fates, ..AnswerAdditions::default() }
            }
            SyncCall::Inquire { replica, inquiry } => {
                Box::pin(self.answer_inquiry(inquiry, &replica, Arc::clone(&sender.rights))).await?
            }
        };
        Ok(AnswerEnvelope::of_additions(self.node.timeline(), additions))
    }

    async fn answer_base(&self, request: message::Request, sender: &Principal) -> Result<Answer, Problem> {
        match request {
            message::Request::Lookup(lookup) => self.look_up(lookup, &sender.rights).await.map(Answer::Contained),
            message::Request::Push(push) => self.push(push, sender).await,
            message::Request::JointPush(joint) => {
                joint.parts.iter().try_for_each(|part| self.check_push(part, sender).map(drop))?;
                self.push_jointly(joint, sender.clone()).await.map(Answer::JointPushed)
            }
            message::Request::Hello(_) | message::Request::Pull(_) => {
                unreachable!("hellos and pulls have turns of their own")
            }
        }
    }

    async fn answer_pull(
        &self,
        pull: &mut Pull,
        with: &RequestAdditions,
        sender: &Principal,
        seat: &Seat<'_>,
    ) -> Result<Reply, Problem> {
        if with.rights.is_some_and(|known| known != sender.rights.digest()) {
            let refusal =
                Refusal { kind: RIGHTS_CHANGED.to_owned(), detail: format!("the rights of {sender} have changed") };
            return Ok(AnswerEnvelope::from(Answer::Refused(refusal)).into());
        }
        self.admit(&pull.replica)?;
        let missing = match &with.selection {
            Some(selection) => {
                pull.subscription = selection.keys();
                sender.rights.missing_in(selection)
            }
            None => sender.rights.missing_for(&pull.subscription).map(|right| right.to_string()),
        };
        if let Some(missing) = missing {
            return Err(sender.lacks(&missing));
        }
        let catalog = if sender.rights.concern(None) { CatalogDelivery::IfNewer } else { CatalogDelivery::Withheld };
        self.note_contact(pull, with, sender.user());
        let mut reply = self.pull(pull, with, catalog, seat).await?;
        // The pull may have waited for changes since before a block.
        self.check_unblocked(&pull.replica)?;
        if with.shows.is_some() {
            self.add_to_catalog(&mut reply.outline, &pull.replica, sender);
        }
        Ok(reply)
    }

    /// Adds the write rules and the nodes to an answer that has a catalog. They are at least as new as that.
    fn add_to_catalog(&self, answer: &mut AnswerEnvelope, edge: &Origin, sender: &Principal) {
        let has_catalog =
            matches!(answer.message, Answer::Welcome(_) | Answer::Pulled(Pulled { catalog: Some(_), .. }));
        if has_catalog && sender.rights.concern(None) {
            answer.with.rules = self.newest_local_catalog().rules_for_edge(|| sender.signature());
            // Rendezvous hashing: a new node takes an equal part of the edges of each other node, and no further edge moves.
            let mut nodes = Vec::from_iter(self.node.members_now());
            nodes.sort_by_cached_key(|(node, _)| *blake3::hash(format!("{node} {edge}").as_bytes()).as_bytes());
            answer.with.nodes = nodes.into_iter().map(|(_, address)| address.http).take(NAMED_NODES_MAX).collect();
        }
    }

    /// Checks that an edge sends requests only under its own name. A copy of its folder may use the name with four digits
    /// behind it.
    fn check_name(&self, replica: &Origin, sender: &Principal) -> Result<(), Problem> {
        let signer = match &sender.proof {
            Proof::Edge(proof) if proof.name == *replica => return Ok(()),
            Proof::Edge(proof) => Some(&proof.name),
            Proof::Token(_) | Proof::User(_) | Proof::Cluster(_) | Proof::Session { token: Some(_), .. } => None,
            Proof::Operator | Proof::Session { token: None, .. } | Proof::Nothing => return Ok(()),
        };
        let is_enrolled = |name: &Origin| {
            let row = self.node.catalog_shard().state.store().get_hot(&edge::key(name)).map_err(read::Error::from);
            row.map(|row| row.is_some()).map_err(|error| storage_problem(&error))
        };
        let may_use = match (signer, replica.copied_from()) {
            (Some(signer), _) => replica.is_copy_of(signer),
            // The copies of an enrolled edge need its key too.
            (None, Some(original)) => !is_enrolled(&original)?,
            (None, None) => true,
        };
        if may_use && !is_enrolled(replica)? {
            return Ok(());
        }
        let detail = format!("{sender} cannot send requests for {replica}: enrol the edge as {replica}");
        Err(Problem::new(ProblemKind::WrongReplica, detail))
    }

    async fn welcome_edge(
        &self,
        hello: &Hello,
        with: &RequestAdditions,
        sender: &Principal,
    ) -> Result<Answer, Problem> {
        if hello.protocol < OLDEST_PROTOCOL {
            let detail = format!("the core speaks sync protocol {OLDEST_PROTOCOL}, the edge only {}", hello.protocol);
            return Ok(Answer::Refused(Refusal { kind: ProblemKind::Refused.name().to_owned(), detail }));
        }
        let rights = &*sender.rights;
        let may = match hello.protocol {
            ..envelope::PROTOCOL => rights.for_older_releases(),
            envelope::PROTOCOL => (!rights.have_typed_selectors()).then(|| rights.for_edges()),
            _ => Some(rights.for_edges()),
        };
        let Some(may) = may else {
            let detail =
                format!("this edge is too old for the rights of {sender}: upgrade it, which keeps its unsent changes");
            return Ok(Answer::Refused(Refusal { kind: ProblemKind::Refused.name().to_owned(), detail }));
        };
        let (founding, is_move) = match self.await_move(hello, with, sender).await? {
            Arrival::Stays(home) => {
                let detail = format!("this is a linked cluster, and the edge stays with {home} unless that is removed");
                return Ok(Answer::Refused(Refusal { kind: STAYS_AT_HOME.to_owned(), detail }));
            }
            Arrival::Waits(reason) if hello.protocol >= envelope::PROTOCOL => {
                return Ok(Answer::Refused(Refusal { kind: MOVE_WAITS.to_owned(), detail: reason.to_string() }));
            }
            Arrival::Waits(reason) => return Err(reason.into()),
            arrival => (self.node.peers().founding(), arrival == Arrival::Moves),
        };
        let is_name_removed =
            if is_move { self.admit_moving(&hello.replica)? } else { self.admit(&hello.replica).map(|()| false)? };
        let name_taken = self.belongs_to_another(&hello.replica, hello.secret.as_ref())?;
        // An edge that moves needs its name until it has found out which of its changes are here.
        if let Some(detail) = name_taken.clone().filter(|_| !is_move) {
            return Ok(Answer::Refused(Refusal { kind: NAME_TAKEN.to_owned(), detail }));
        }
        let restored = match hello.timeline {
            Some(known) if known != founding.timeline => {
                let confirmed = if name_taken.is_some() { Vec::new() } else { self.taken(&hello.replica).await? };
                // This node may only now have applied the steps of the restore.
                self.check_restored()?;
                let (links, replay) = (&self.node.catalog_shard().state.catalog().links, founding.replay_edges);
                let needs_lookup = links.own.is_some() && (is_move || !Mistake::WatermarksAlone.is_made());
                let has_lineages = self.node.catalog_shard().state.catalog().links_transactions();
                let linked = needs_lookup.then_some(LinkedRestore {
                    replay: replay || is_move,
                    is_move,
                    is_name_removed,
                    has_lineages,
                    cancels_originals: may_get_originals(&self.node),
                });
                Some(Restored { replay: replay && linked.is_none(), confirmed, linked })
            }
            Some(_) | None => None,
        };
        let is_upgraded = self.node.catalog_shard().state.catalog().compares_answers();
        Ok(Answer::Welcome(Welcome {
            protocol: hello.protocol.min(if is_upgraded { newest_protocol() } else { envelope::PROTOCOL }),
            cluster: founding.cluster,
            timeline: founding.timeline,
            shards: founding.shards,
            now_ms: self.node.clock().now_ms(),
            catalog: match rights.concern(None) {
                true => self.newest_local_catalog().for_edges(),
                // The edge keeps its own, because this one is older.
                false => Catalog { version: CatalogVersion::default(), collections: Vec::new() },
            },
            restored,
            may,
        }))
    }

    /// Returns, for each shard, how many of the edge's changes the cluster has taken. A recent state of this node is
    /// enough, because the edge has not sent anything on this timeline yet.
    async fn taken(&self, replica: &Origin) -> Result<Vec<Option<ChainProgress>>, Problem> {
        self.node.be_in_touch().await?;
        for shard in self.node.shards() {
            // The restore may have cut the logs between the commit of a transaction and its settlement.
            shard.await_chain(replica).await?;
        }
        let taken = |known: Watermark| ChainProgress {
            confirmed: Confirmed { incarnation: known.incarnation, mark: known.mark },
            batch_first: known.batch_first,
            verdicts: known.verdicts,
        };
        let known = self.node.shards().iter().map(|shard| {
            let known = read::watermark(&shard.state.store(), replica).map_err(|error| storage_problem(&error))?;
            Ok(known.map(taken))
        });
        known.collect()
    }

    async fn push(&self, push: Push, sender: &Principal) -> Result<Answer, Problem> {
        let shard = self.check_push(&push, sender)?;
        let rights = &*sender.rights;
        let authority = self.documents.forwarded(sender.authority());
        let writer = authority.encoded_writer();
        let here = || self.push_here_within(shard, &push, &sender.rights, writer);
        let asked = || match writer {
            Some(user) => Request::PushAs(user.clone(), push.clone(), rights.clone()),
            None => Request::Push(push.clone(), rights.clone()),
        };
        let answer = |response| match response {
            Response::Pushed(pushed) => Some(*pushed),
            _ => None,
        };
        self.node.at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, asked, answer).await.map(Answer::Pushed)
    }

    /// Checks a batch and its sender. Returns its shard.
    fn check_push(&self, push: &Push, sender: &Principal) -> Result<&Arc<Shard>, Problem> {
        match self.admit(&push.replica) {
            // A probe changes nothing. It may come from an edge that was enrolled with a copy of the paused one's folder.
            Err(problem) if problem.kind == ProblemKind::Paused && is_probe(push) => self.check_restored()?,
            admitted => admitted?,
        }
        let count = push.changes.len();
        if count == 0 || count > PUSH_CHANGES_MAX {
            let detail = format!("the push has {count} changes, but must have from 1 to {PUSH_CHANGES_MAX}");
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        if push.first == 0 || push.first.checked_add(count as u64).is_none() {
            let detail = format!("first is {}, but sequence numbers go from 1 to 2^64 - 1", push.first);
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        let bytes: usize = push.changes.iter().map(Bytes::len).sum();
        let max = PUSH_BYTES_MAX;
        if bytes > max {
            return Err(Problem::new(
                ProblemKind::TooLarge,
                format!("the push has {bytes} bytes of changes, the limit is {max}"),
            ));
        }
        let Some(shard) = self.node.shard(push.shard) else {
            let detail = format!("no shard {}, the cluster has {} shards", push.shard, self.node.shards().len());
            return Err(Problem::new(ProblemKind::Malformed, detail));
        };
        // Even refused changes leave a watermark.
        if !may_leave_rows(sender) {
            let known =
                read::watermark(&shard.state.store(), &push.replica).map_err(|error| storage_problem(&error))?;
            if known.is_none()
                && !sender.user().is_some_and(|user| self.demoted.admit(user, self.node.clock().now_ms()))
            {
                return Err(sender.lacks(&"write"));
            }
        }
        Ok(shard)
    }
}

/// Whether a sender may make the cluster store rows about an edge. A token that may only read must not, because it could
/// create rows for any number of names.
pub(super) fn may_leave_rows(sender: &Principal) -> bool {
    matches!(sender.proof, Proof::Edge(_)) || sender.rights.allow_some_writes()
}

fn is_probe(push: &Push) -> bool {
    *push == Push { secret: push.secret, ..Push::probe(push.replica.clone(), push.timeline, push.shard) }
}

/// The edge that sends a call.
fn caller(call: &SyncCall) -> Result<&Origin, Problem> {
    let request = match call {
        SyncCall::Base(envelope) => &envelope.message,
        SyncCall::Offer { replica, .. } | SyncCall::Inquire { replica, .. } => return Ok(replica),
    };
    match request {
        message::Request::Hello(Hello { replica, .. })
        | message::Request::Push(Push { replica, .. })
        | message::Request::Pull(Pull { replica, .. })
        | message::Request::Lookup(Lookup { replica, .. }) => Ok(replica),
        message::Request::JointPush(joint) => joint.check().map(|()| &joint.parts[0].replica),
    }
}
