//! The form of calls on the wire. [`Request`] and [`Response`] are released, and cannot get further variants or fields. So a
//! [`PeerCall`] travels as a released request, its *carrier*, with *additions* in the field `with`.
//!
//! | call | carrier | response |
//! |---|---|---|
//! | `Log`, `Erase` | [`Request::ReadIndex`] | [`Response::Token`] |
//! | `Undelete` | [`Request::ReadIndex`] | [`Response::Written`] |
//! | `ProbeStore` | [`Request::ReadIndex`] | [`Response::Audited`] |
//! | `StalledJobs` | [`Request::Health`] | [`Response::Failed`] with an addition. An older node responds with its health |
//! | `Frame` | [`Request::ReadIndex`] | [`Response::Failed`] with an addition |

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::authority::{Authority, Scope, Signature};
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_model::problem::Problem;
use skerry_model::{NodeId, Nonce, ShardId};
use skerry_pool::Tenant;

use super::call::{PeerCall, PeerReply, TransactionSender, Undelete};
use super::hello::refusal_of_removed;
use super::message::{Request, Response};
use super::wire;
use crate::messages::maintenance::StalledJob;
use crate::messages::sync::{FrameCall, FrameSlice};
use crate::shard::DocumentId;
use crate::shard::catalog::attachments::FileStore;
use crate::shard::catalog::change::SettingStep;
use crate::shard::compat::log::{EffectAddition, StoredChange};
use crate::shard::keys::decided::Decider;
use crate::shard::keys::erasure::ErasureScope;

/// Without additions, it has the bytes of a [`Call`](super::message::Call).
#[derive(Serialize, Deserialize)]
pub(super) struct CallFrame {
    pub(super) id: u64,
    pub(super) shard: ShardId,
    pub(super) request: Request,
    #[serde(default, skip_serializing_if = "Additions::are_none")]
    with: Additions,
    /// The tenant for which the caller works. An older node ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<Arc<str>>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Additions {
    /// Missing if the sender's node has checked the rights by the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rights: Option<Arc<Rights>>,
    /// The signature for an undelete, and for a request in an open transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    writer: Option<User>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    step: Option<SettingStep>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    consumes: Option<Nonce>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    effect: Option<EffectAddition>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    erase: Option<(ErasureScope, Vec<DocumentId>)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    store: Option<Box<FileStore>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stalled_jobs: bool,
    /// The restore to which a write belongs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restore: Option<Nonce>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    undelete: Option<Box<Undelete>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    decider: Option<Decider>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    frame: Option<Box<FrameCall>>,
}

/// Without an addition, it has the bytes of a [`Reply`](super::message::Reply).
#[derive(Serialize, Deserialize)]
pub(super) struct ReplyFrame {
    pub(super) id: u64,
    response: Response,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    with: Option<ReplyAddition>,
}

#[derive(Serialize, Deserialize)]
enum ReplyAddition {
    StalledJobs(Vec<StalledJob>),
    Frame(Option<FrameSlice>),
}

impl Additions {
    fn are_none(&self) -> bool {
        *self == Self::default()
    }

    fn put_scope(&mut self, scope: &Scope) {
        self.rights = match scope {
            Scope::KeyChecked | Scope::Core => None,
            Scope::ByContent(rights) => Some(Arc::clone(rights)),
        };
    }

    fn take_scope(&mut self) -> Scope {
        self.rights.take().map_or(Scope::KeyChecked, Scope::ByContent)
    }

    /// Takes the additions that a carrier can have. The others stay.
    fn take_call(&mut self, carrier: Request) -> PeerCall {
        match carrier {
            Request::Write(at, request) => {
                PeerCall::Write { authority: Authority::decode(None, self.take_scope()), at, request }
            }
            Request::WriteAs(user, at, request) => {
                let authority = match self.restore.and_then(|id| Some((Signature::decode(&user)?, id))) {
                    Some((signature, id)) => {
                        self.restore = None;
                        Authority::Restore { signature, id }
                    }
                    None => Authority::decode(Some(user), self.take_scope()),
                };
                PeerCall::Write { authority, at, request }
            }
            Request::Transaction(request) => {
                let sender = TransactionSender {
                    scope: self.take_scope(),
                    consumes: self.consumes.take(),
                    decider: self.decider.take(),
                };
                PeerCall::Transaction { sender, request }
            }
            Request::Open(owner, id, request) => {
                // An older node names a user only as the owner.
                let writer = self.writer.take().or_else(|| User::of_owner(&owner));
                PeerCall::Open { authority: Authority::decode(writer, self.take_scope()), owner, id, request }
            }
            Request::Catalog(step) => {
                let change = StoredChange { step, addition: self.step.take() }.into();
                PeerCall::ChangeCatalog { change, conditions: None }
            }
            Request::CatalogIf(step, conditions) => {
                let change = StoredChange { step, addition: self.step.take() }.into();
                PeerCall::ChangeCatalog { change, conditions: Some(conditions) }
            }
            Request::ReadIndex => {
                let addition = self.effect.take_if(|addition| !matches!(addition, EffectAddition::Step(_)));
                if let Some(effect) = addition.and_then(EffectAddition::into_repeatable) {
                    PeerCall::Log(effect)
                } else if let Some((scope, documents)) = self.erase.take() {
                    PeerCall::Erase { scope, documents }
                } else if let Some(request) = self.undelete.take() {
                    PeerCall::Undelete { authority: Authority::decode(self.writer.take(), self.take_scope()), request }
                } else if let Some(store) = self.store.take() {
                    PeerCall::ProbeStore(store)
                } else if let Some(frame) = self.frame.take() {
                    PeerCall::Frame(frame)
                } else {
                    PeerCall::Base(Request::ReadIndex)
                }
            }
            Request::Health if self.stalled_jobs => {
                self.stalled_jobs = false;
                PeerCall::StalledJobs
            }
            request => PeerCall::Base(request),
        }
    }

    /// Adds what the carrier of a call lacks, and returns the carrier.
    fn put_call(&mut self, call: PeerCall) -> Request {
        match call {
            PeerCall::Base(request) => request,
            PeerCall::Write { authority, at, request } => {
                self.put_scope(authority.scope());
                self.restore = authority.checks().restore;
                match authority.encoded_writer() {
                    Some(user) => Request::WriteAs(user.clone(), at, request),
                    None => Request::Write(at, request),
                }
            }
            PeerCall::Undelete { authority, request } => {
                self.put_scope(authority.scope());
                self.writer = authority.signature().map(|signature| signature.encoded().clone());
                self.undelete = Some(request);
                Request::ReadIndex
            }
            PeerCall::Transaction { sender: TransactionSender { scope, consumes, decider }, request } => {
                self.put_scope(&scope);
                self.consumes = consumes;
                self.decider = decider;
                Request::Transaction(request)
            }
            PeerCall::Open { owner, authority, id, request } => {
                self.put_scope(authority.scope());
                self.writer = authority.signature().map(|signature| signature.encoded().clone());
                Request::Open(owner, id, request)
            }
            PeerCall::ChangeCatalog { change, conditions } => {
                let StoredChange { step, addition } = change.into();
                self.step = addition;
                match conditions {
                    Some(conditions) => Request::CatalogIf(step, conditions),
                    None => Request::Catalog(step),
                }
            }
            PeerCall::Log(effect) => {
                self.effect = Some(effect.into());
                Request::ReadIndex
            }
            PeerCall::Erase { scope, documents } => {
                self.erase = Some((scope, documents));
                Request::ReadIndex
            }
            PeerCall::ProbeStore(store) => {
                self.store = Some(store);
                Request::ReadIndex
            }
            PeerCall::StalledJobs => {
                self.stalled_jobs = true;
                Request::Health
            }
            PeerCall::Frame(frame) => {
                self.frame = Some(frame);
                Request::ReadIndex
            }
        }
    }
}

// `encode` and `decode` are not generic, async or inlined, so only this crate compiles the codecs of all messages.
impl CallFrame {
    pub(super) fn new(id: u64, shard: ShardId, call: PeerCall) -> Self {
        let mut with = Additions::default();
        let request = with.put_call(call);
        let tenant = Tenant::of_request().map(|tenant| Arc::clone(tenant.name()));
        Self { id, shard, request, with, tenant }
    }

    /// Whose share of this node's pools the call takes.
    pub(super) fn tenant(&self) -> Tenant {
        self.tenant.clone().map_or_else(Tenant::current, Tenant::named)
    }

    #[inline(never)]
    pub(super) fn encode(&self) -> Bytes {
        wire::encode(self)
    }

    #[inline(never)]
    pub(super) fn decode(frame: &[u8]) -> io::Result<Self> {
        wire::decode(frame)
    }

    /// Fails if the carrier cannot have one of the additions.
    pub(super) fn into_call(mut self) -> Result<PeerCall, String> {
        let call = self.with.take_call(self.request);
        if self.with.are_none() { Ok(call) } else { Err("the request has an addition that does not fit it".to_owned()) }
    }
}

impl ReplyFrame {
    pub(super) fn new(id: u64, reply: PeerReply) -> Self {
        match reply {
            PeerReply::Base(response) => Self { id, response, with: None },
            PeerReply::StalledJobs(jobs) => {
                Self { id, response: carrier(), with: Some(ReplyAddition::StalledJobs(jobs)) }
            }
            PeerReply::Frame(slice) => Self { id, response: carrier(), with: Some(ReplyAddition::Frame(slice)) },
        }
    }

    #[inline(never)]
    pub(super) fn encode(&self) -> Bytes {
        wire::encode(self)
    }

    #[inline(never)]
    pub(super) fn decode(frame: &[u8]) -> io::Result<Self> {
        wire::decode(frame)
    }

    pub(super) fn into_reply(self) -> PeerReply {
        match self.with {
            Some(ReplyAddition::StalledJobs(jobs)) => PeerReply::StalledJobs(jobs),
            Some(ReplyAddition::Frame(slice)) => PeerReply::Frame(slice),
            None => PeerReply::Base(self.response),
        }
    }
}

fn carrier() -> Response {
    Response::Failed("the response is in an addition".to_owned())
}

impl PeerReply {
    /// The response for a caller that expects a released one.
    #[must_use]
    pub fn into_released(self) -> Response {
        match self {
            Self::Base(response) => response,
            Self::StalledJobs(_) | Self::Frame(_) => carrier(),
        }
    }
}

impl From<Response> for PeerReply {
    fn from(response: Response) -> Self {
        Self::Base(response)
    }
}

impl From<Request> for PeerCall {
    fn from(request: Request) -> Self {
        Additions::default().take_call(request)
    }
}

impl PeerCall {
    /// The released request that means the same. `None` if the call needs an addition.
    pub(super) fn into_released(self) -> Option<Request> {
        let mut with = Additions::default();
        let request = with.put_call(self);
        with.are_none().then_some(request)
    }
}

#[doc(hidden)]
impl Response {
    /// The response to [`PeerCall::Log`] and [`PeerCall::Erase`].
    #[must_use]
    pub fn logged(index: Result<u64, Problem>) -> Self {
        Self::Token(Box::new(index))
    }

    #[must_use]
    pub fn into_logged(self) -> Option<Result<u64, Problem>> {
        if let Self::Token(index) = self { Some(*index) } else { None }
    }

    /// The response to [`PeerCall::ProbeStore`].
    #[must_use]
    pub fn probed(outcome: Result<(), Problem>) -> Self {
        Self::Audited(Box::new(outcome))
    }

    #[must_use]
    pub fn into_probed(self) -> Option<Result<(), Problem>> {
        if let Self::Audited(outcome) = self { Some(*outcome) } else { None }
    }
}

/// Whether a peer has refused a connection because the caller was removed. A refusal has only a sentence.
pub(super) fn is_refusal_of_removed(refusal: &str, caller: NodeId) -> bool {
    refusal == refusal_of_removed(caller)
}

#[cfg(test)]
mod tests {
    use skerry_model::engine::Write;

    use super::*;
    use crate::consensus::network::message::{Call, Reply};

    const SHARD: ShardId = ShardId::new(1);

    #[test]
    fn without_additions_a_frame_has_the_released_bytes() {
        let frame = CallFrame::new(7, SHARD, Request::Health.into());
        assert_eq!(frame.encode(), wire::encode(&Call { id: 7, shard: SHARD, request: Request::Health }));
        let frame = ReplyFrame::new(7, Response::HandedOver.into());
        assert_eq!(frame.encode(), wire::encode(&Reply { id: 7, response: Response::HandedOver }));
    }

    #[test]
    fn a_call_carries_its_tenant_past_older_nodes() {
        let tenant = Tenant::named("the token north".into());
        let frame = tenant.clone().sync_scope(|| CallFrame::new(7, SHARD, Request::Health.into())).encode();
        assert_eq!(CallFrame::decode(&frame).unwrap().tenant(), tenant);
        assert!(matches!(wire::decode(&frame), Ok(Call { id: 7, request: Request::Health, .. })));
    }

    #[test]
    fn an_addition_beside_the_wrong_carrier_is_refused() {
        let erase = || Additions { erase: Some((ErasureScope::Document, Vec::new())), ..Additions::default() };
        let call = |request, with| CallFrame { id: 7, shard: SHARD, request, with, tenant: None }.into_call();
        assert!(matches!(call(Request::ReadIndex, erase()), Ok(PeerCall::Erase { .. })));
        assert!(call(Request::Write("orders/1".parse().unwrap(), Write::Delete.into()), erase()).is_err());
        assert!(call(Request::Health, erase()).is_err());
        let effect = Some(EffectAddition::DiscardWork(Vec::new()));
        assert!(call(Request::ReadIndex, Additions { effect, ..erase() }).is_err());
    }
}
