//! The bodies of requests and responses, as the server wraps them.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use axum::BoxError;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::conversation::Busy;
use crate::limits::{SILENCE_MAX, UNREAD_BYTES_MAX};

/// The body of a request. It fails after [`SILENCE_MAX`] without data. The server shares it with the handler, to see
/// what was not read.
#[derive(Clone)]
pub(super) struct RequestBody(Arc<Mutex<SharedBody>>);

struct SharedBody {
    incoming: Incoming,
    /// Whether the client sends the body only after the server has asked for it.
    is_held_back: bool,
    /// Runs only while the handler waits. Most bodies arrive with their head, and need no timer.
    silence: Option<Pin<Box<Sleep>>>,
    /// Set at the end of the body, if the connection may hibernate then.
    is_read: Option<Arc<AtomicBool>>,
}

impl RequestBody {
    pub(super) fn new(incoming: Incoming, is_held_back: bool, is_read: Option<Arc<AtomicBool>>) -> Self {
        Self(Arc::new(Mutex::new(SharedBody { incoming, is_held_back, silence: None, is_read })))
    }

    /// The part of the body that nobody has read. `None` if the handler still has the body, if all of it was read, or if the
    /// client waits for permission to send it.
    pub(super) fn into_unread(self) -> Option<Incoming> {
        let SharedBody { incoming, is_held_back, .. } = Arc::into_inner(self.0)?.into_inner();
        (!is_held_back && !incoming.is_end_stream()).then_some(incoming)
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let mut body = self.0.lock();
        body.is_held_back = false;
        if let Poll::Ready(frame) = Pin::new(&mut body.incoming).poll_frame(context) {
            body.silence = None;
            if !matches!(frame, Some(Ok(_)))
                && let Some(is_read) = body.is_read.take()
            {
                is_read.store(frame.is_none(), Ordering::Relaxed);
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        ready!(body.silence.get_or_insert_with(|| Box::pin(sleep(SILENCE_MAX))).as_mut().poll(context));
        Poll::Ready(Some(Err("it did not arrive in time".into())))
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().incoming.size_hint()
    }
}

/// Reads the rest of a body that nobody needs. If the server closed the connection instead, a client that still sends
/// would get an error and not see the answer.
pub(super) async fn discard(mut body: Incoming) {
    let mut bytes = 0;
    while bytes < UNREAD_BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout(SILENCE_MAX, body.frame()).await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}

pub(super) struct ResponseBody {
    pub(super) body: Body,
    /// Breaks off an [endless](super::Endless) body when the server closes the connection.
    pub(super) closed: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    pub(super) _busy: Busy,
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.closed.as_mut().is_some_and(|closed| closed.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Some(Err(axum::Error::new("the server is stopping"))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
