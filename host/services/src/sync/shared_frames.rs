//! Lets the requests for one frame reach different nodes, as they do behind a load balancer without affinity.
//!
//! Each node holds frames in its own memory ([`Frames`]). A node that lacks the bytes before a part, or lacks an answer, copies
//! them from the first other node that has them. So no node owns a frame, and a client that stays with one node causes no message.

use std::pin::pin;

use bytes::{Bytes, BytesMut};
use futures::stream::{FuturesUnordered, Stream, StreamExt as _};
use skerry_api::attachments::TRANSFERS;
use skerry_api::memory::Memory;
use skerry_channel::frame;
use skerry_model::ShardId;
use skerry_model::problem::Problem;

use super::SyncService;
use super::frames::Frames;
use super::limits::FRAME_SLICE_TIMEOUT;
use crate::consensus::network::call::{PeerCall, PeerReply};
use crate::consensus::network::message::Lane;
use crate::messages::sync::{FrameAction, FrameCall, FrameSlice};
use crate::node::Node;
use crate::shard::format::Format;

/// The frames of all routes. Files have memory of their own, so that they do not displace the sync.
#[derive(Default)]
pub(super) struct FramePools {
    messages: Frames,
    files: Frames,
}

impl FramePools {
    fn of(&self, route: &str) -> &Frames {
        if route == TRANSFERS { &self.files } else { &self.messages }
    }
}

/// The frames of one route, at all nodes.
#[derive(Clone)]
pub struct SharedFrames {
    node: Node,
    route: &'static str,
    answers: &'static Memory,
    pub local: Frames,
}

impl SyncService {
    #[doc(hidden)]
    #[must_use]
    pub fn frames(&self, route: &'static str) -> SharedFrames {
        let local = self.frames.of(route).of_route(route);
        SharedFrames { node: self.node.clone(), route, answers: self.answers, local }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn answer_frame_call(&self, call: &FrameCall) -> Option<FrameSlice> {
        self.frames.of(&call.route).answer_call(call)
    }
}

impl SharedFrames {
    /// Copies the bytes of a client's frame before the offset `at` to this node, as far as another node has them.
    pub async fn catch_up(&self, digest: &str, length: usize, at: usize) {
        let part = self.local.arriving(digest, length);
        while part.received() < at.min(length) {
            let from = part.received();
            let Some(slice) = self.first_slice(digest, FrameAction::ReadRequest { length, from }).await else { return };
            part.add(from, &slice.bytes);
        }
    }

    /// Drops a client's frame at all nodes. Otherwise they would copy its damaged bytes from each other again.
    pub async fn forget(&self, digest: &str) {
        self.local.forget(digest);
        self.ask_others(digest, FrameAction::ForgetRequest).count().await;
    }

    /// A recent answer of any node. `None` if no node has it any more.
    ///
    /// # Errors
    /// A problem if this node has no memory for a copy.
    pub async fn answer(&self, digest: &str) -> Result<Option<Bytes>, Problem> {
        if let Some(answer) = self.local.answer(digest) {
            return Ok(Some(answer));
        }
        let read = |from| self.first_slice(digest, FrameAction::ReadAnswer { from });
        let Some(FrameSlice { length, bytes }) = read(0).await else { return Ok(None) };
        let reserved = self.answers.reserve(length).await?;
        let mut answer = BytesMut::with_capacity(length);
        answer.extend_from_slice(&bytes);
        while answer.len() < length {
            let Some(next) = read(answer.len()).await else { return Ok(None) };
            answer.extend_from_slice(&next.bytes);
        }
        debug_assert_eq!(frame::digest(&answer), digest, "an answer is kept under its digest");
        let answer = answer.freeze();
        self.local.keep_encoded(digest, &answer);
        Ok(Some(reserved.hold(answer)))
    }

    /// A node that hangs delays this only if no other node has the bytes.
    async fn first_slice(&self, digest: &str, action: FrameAction) -> Option<FrameSlice> {
        pin!(self.ask_others(digest, action)).next().await
    }

    /// The slices with which the other nodes respond, in the order of their arrival.
    fn ask_others(&self, digest: &str, action: FrameAction) -> impl Stream<Item = FrameSlice> {
        let call = FrameCall { route: self.route.to_owned(), digest: digest.to_owned(), action };
        let may_ask = self.node.catalog_shard().state.catalog().format >= Format::CUSTODY;
        let others = self.node.members_now().into_keys().filter(|node| may_ask && *node != self.node.id());
        let ask = |node| {
            let call = PeerCall::Frame(Box::new(call.clone()));
            self.node.peers().ask(node, Lane::Bulk, ShardId::new(0), call, FRAME_SLICE_TIMEOUT)
        };
        FuturesUnordered::from_iter(others.map(ask)).filter_map(async |reply| match reply {
            Ok(PeerReply::Frame(slice)) => slice,
            Ok(PeerReply::Base(_) | PeerReply::StalledJobs(_)) | Err(_) => None,
        })
    }
}
