//! A file at the core, as one end of a transfer.

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use skerry_api::attachments::{Answer, FileCall, FileEnd, FileId, FileReply, FileRequest, unavailable};
use skerry_api::tasks::Instant;
use skerry_model::causes::with_causes;
use skerry_model::compat::reason::NEEDS_CORE;
use skerry_model::problem::{Problem, ProblemKind};

use super::Files;

pub(super) struct CoreFile<'a>(pub(super) &'a Files, pub(super) &'a FileId);

impl Files {
    pub(super) async fn call_core(&self, call: FileCall) -> Answer<FileReply> {
        let edge = &self.edge;
        let mut online = edge.online.clone();
        let reply = tokio::select! {
            biased;
            _ = online.wait_for(|online| !*online) => return Err(unavailable(format!("{NEEDS_CORE}, but this edge is set offline"))),
            reply = edge.core.exchange_file(call.encode()) => reply.map_err(|error| unavailable(format!("{NEEDS_CORE}: {}", with_causes(&error))))?,
        };
        // Another node may still reach the store.
        FileReply::decode(&reply).inspect_err(|problem| {
            if problem.kind == ProblemKind::Unavailable {
                edge.core.turn_away()
            }
        })
    }
}

impl FileEnd for CoreFile<'_> {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>> {
        Box::pin(self.0.call_core(request.about(self.1)))
    }

    /// The line of an edge breaks often, and documents must pass between the parts.
    fn parts_at_once(&self) -> usize {
        1
    }
}

impl CoreFile<'_> {
    /// Reads a part in pieces that are short enough for documents to pass between them. It is not verified.
    pub(super) async fn part(&self, part: usize) -> Answer<Bytes> {
        let (pace, length, mut content) = (&self.0.downloads, self.1.name.span(part).len(), BytesMut::new());
        loop {
            let (bytes, began) = (pace.bytes(), Instant::now());
            let reply = self.ask(FileRequest::Read { part, from: content.len(), bytes }).await;
            let piece = reply.inspect_err(|_: &Problem| pace.slow_down(bytes))?.bytes()?;
            pace.went(bytes, piece.len(), began.elapsed());
            if piece.len() == length || piece.is_empty() {
                return Ok(piece);
            }
            content.extend_from_slice(&piece);
            if content.len() >= length {
                return Ok(content.freeze());
            }
        }
    }
}
