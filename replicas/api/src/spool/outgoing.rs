//! Sends a long or endless response. It is produced for its tenant, and a large chunk that the client does not take quickly moves to
//! the spool. The connection gets copies of one block each, because it would keep the whole chunk for a slice.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use skerry_model::problem::Problem;
use skerry_pool::Tenant;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{Spool, is_in_use};
use crate::limits::{SLOW_CLIENT_AFTER, SPOOL_BLOCK_BYTES};

pub(crate) fn send_for(tenant: Tenant, mut response: Response) -> Response {
    if response.body().size_hint().exact().is_some_and(|bytes| bytes <= SPOOL_BLOCK_BYTES as u64) {
        return response;
    }
    // A full server closes streams by their tenant.
    response.extensions_mut().insert(tenant.clone());
    response.map(|body| Body::new(OutgoingBody { body, tenant, chunk: None }))
}

struct OutgoingBody {
    body: Body,
    tenant: Tenant,
    chunk: Option<LargeChunk>,
}

struct LargeChunk {
    content: Arc<Mutex<Content>>,
    length: usize,
    sent: usize,
    /// A task, because nobody polls the body while the connection has no room.
    _spooling: AbortOnDropHandle<()>,
}

enum Content {
    InMemory(Bytes),
    Spooled(Spool),
}

impl LargeChunk {
    fn new(bytes: Bytes, tenant: Tenant) -> Self {
        let length = bytes.len();
        let content = Arc::new(Mutex::new(Content::InMemory(bytes)));
        let shared = Arc::downgrade(&content);
        let spooling = tokio::spawn(tenant.scope(async move {
            sleep(SLOW_CLIENT_AFTER).await;
            if let Some(content) = shared.upgrade() {
                move_to_spool(&content);
            }
        }));
        Self { content, length, sent: 0, _spooling: AbortOnDropHandle::new(spooling) }
    }

    fn next_block(&mut self) -> Result<Bytes, Problem> {
        let range = self.sent..self.length.min(self.sent + SPOOL_BLOCK_BYTES);
        self.sent = range.end;
        match &*self.content.lock() {
            Content::InMemory(bytes) => Ok(Bytes::copy_from_slice(&bytes[range])),
            Content::Spooled(spool) => spool.read(range).map(Bytes::from),
        }
    }
}

/// The sender does not wait for the disk meanwhile.
fn move_to_spool(content: &Mutex<Content>) {
    let bytes = match &*content.lock() {
        Content::InMemory(bytes) => bytes.clone(),
        Content::Spooled(_) => return,
    };
    if let Some(spool) = Spool::beginning_with(&bytes, bytes.len()) {
        *content.lock() = Content::Spooled(spool);
    }
}

impl HttpBody for OutgoingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, tenant, chunk } = self.get_mut();
        let mut large = match chunk.take() {
            Some(large) => large,
            None => match ready!(tenant.clone().sync_scope(|| Pin::new(body).poll_frame(context))) {
                Some(Ok(frame)) if is_large(&frame) => {
                    LargeChunk::new(frame.into_data().expect("it has data"), tenant.clone())
                }
                other => return Poll::Ready(other),
            },
        };
        let block = large.next_block();
        *chunk = (large.sent < large.length).then_some(large);
        Poll::Ready(Some(block.map(Frame::data).map_err(axum::Error::new)))
    }

    fn is_end_stream(&self) -> bool {
        self.chunk.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let unsent = self.chunk.as_ref().map_or(0, |chunk| chunk.length - chunk.sent) as u64;
        self.body.size_hint().exact().map_or_else(SizeHint::new, |rest| SizeHint::with_exact(rest + unsent))
    }
}

fn is_large(frame: &Frame<Bytes>) -> bool {
    is_in_use() && frame.data_ref().is_some_and(|data| data.len() > SPOOL_BLOCK_BYTES)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use skerry_pool::PoolName;

    use super::super::tests::{content, enable};
    use super::*;
    use crate::memory::Memory;

    #[tokio::test(start_paused = true)]
    async fn a_response_that_is_read_slowly_frees_its_memory() {
        static MEMORY: Memory = Memory::new(PoolName::Responses, || 1 << 20, "busy");
        enable();
        let held = MEMORY.reserve(1_000_000).await.unwrap().hold(content(1_000_000));
        let mut body = send_for(Tenant::current(), Response::new(held.into())).into_body();
        let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!((MEMORY.pool().used(), body.size_hint().exact()), (977, Some(1_000_000 - 65_536)));
        sleep(2 * SLOW_CLIENT_AFTER).await;
        assert_eq!(MEMORY.pool().used(), 0);
        assert!([first, body.collect().await.unwrap().to_bytes()].concat() == content(1_000_000));
    }
}
