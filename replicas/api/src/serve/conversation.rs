//! Answers the requests of one connection with hyper.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{CACHE_CONTROL, EXPECT};
use axum::http::{HeaderValue, StatusCode, Version};
use axum::response::Response;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::rt::{Sleep, Timer};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio_io_timeout::TimeoutStream;

use super::bodies::{RequestBody, ResponseBody, discard};
use super::connections::{Connection, Opened};
use super::hibernation::{Exchange, Line, Resumption};
use super::{Client, Endless};
use crate::dispatch::Dispatcher;
use crate::limits::{AWAKE_CONNECTIONS_MAX, HEAD_BYTES_MAX, SILENCE_MAX};
use crate::listen::Connected;

/// The state that all requests of a connection share.
struct Conversation {
    dispatcher: Arc<Dispatcher>,
    client: Client,
    opened: Opened,
}

/// The box makes this crate compile hyper's server, once and for speed.
#[inline(never)]
pub(super) fn converse(
    stream: Pin<Box<dyn Connected>>,
    (dispatcher, address): (Arc<Dispatcher>, Arc<str>),
    opened: Opened,
) -> BoxFuture<'static, ()> {
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(SILENCE_MAX));
    let mut line = Line::new(Box::pin(stream), Arc::clone(&opened.connection));
    let client = Client { address, is_anonymous: Arc::clone(&opened.connection.is_anonymous) };
    let conversation = Arc::new(Conversation { dispatcher, client, opened });
    Box::pin(async move {
        let exchange = Mutex::default();
        while let Some(quiet) = Box::pin(until_quiet(line, &conversation, &exchange)).await {
            line = quiet;
            if line.hibernate(&exchange).await.is_break() {
                return;
            }
        }
    })
}

/// Runs hyper until the connection can hibernate. `None` if it has ended.
async fn until_quiet(line: Line, conversation: &Arc<Conversation>, exchange: &Mutex<Exchange>) -> Option<Line> {
    let service = service_fn(|request| {
        // After a hibernation, the request only stands for the one that is being answered.
        if exchange.lock().answer.is_none() {
            *exchange.lock() = begin(conversation, request);
        }
        poll_fn(|context| {
            let answer = &mut exchange.lock().answer;
            let response = ready!(answer.as_mut().expect("it has begun").as_mut().poll(context));
            *answer = None;
            Poll::Ready(Ok::<_, Infallible>(response))
        })
    });
    let mut served = http1::Builder::new()
        .timer(HeadTimer(Arc::clone(&conversation.opened.connection)))
        .header_read_timeout(SILENCE_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(line), service)
        .with_upgrades();
    let connection = &*conversation.opened.connection;
    let mut closed = pin!(connection.close.cancelled());
    let paused = poll_fn(|context| match Pin::new(&mut served).poll(context) {
        Poll::Ready(ended) => Poll::Ready(Some(ended)),
        Poll::Pending if exchange.lock().is_quiet(connection) => Poll::Ready(None),
        Poll::Pending => closed.as_mut().poll(context).map(|()| None),
    });
    let ended = match paused.await {
        Some(ended) => ended,
        None if !connection.close.is_cancelled() => {
            let parts = served.into_parts()?;
            let mut line = parts.io.into_inner();
            line.unread(&parts.read_buf);
            return Some(line);
        }
        None if connection.is_cut_at_once() => return None,
        None => {
            Pin::new(&mut served).graceful_shutdown();
            (&mut served).await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection failed");
    }
    None
}

/// hyper has one fixed timeout for the heads of all requests, and uses its timer for nothing else. This timer takes the present
/// timeout of the connection instead.
struct HeadTimer(Arc<Connection>);

impl Timer for HeadTimer {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        TokioTimer::new().sleep(self.0.head_timeout())
    }

    fn sleep_until(&self, _: Instant) -> Pin<Box<dyn Sleep>> {
        TokioTimer::new().sleep(self.0.head_timeout())
    }
}

/// Marks a connection as busy until its answer is sent.
pub(super) struct Busy(Arc<Conversation>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.opened.note_answer();
    }
}

fn begin(conversation: &Arc<Conversation>, request: Request<Incoming>) -> Exchange {
    let Opened { connection, connections, .. } = &conversation.opened;
    connection.is_busy.store(true, Relaxed);
    let resumption = if connections.count() > AWAKE_CONNECTIONS_MAX { Resumption::of(&request) } else { None };
    let (is_held_back, mut shared) = (request.headers().contains_key(EXPECT), None);
    let is_read = resumption.as_ref().map(|it| Arc::clone(&it.is_read));
    let request = request.map(|incoming| match incoming.is_end_stream() {
        true => Body::empty(),
        false => Body::new(shared.insert(RequestBody::new(incoming, is_held_back, is_read)).clone()),
    });
    Exchange { answer: Some(Box::pin(answer(Busy(Arc::clone(conversation)), request, shared))), resumption }
}

async fn answer(busy: Busy, request: Request, shared: Option<RequestBody>) -> Response<ResponseBody> {
    let Conversation { dispatcher, client, opened } = &*busy.0;
    let (connection, version) = (&opened.connection, request.version());
    let mut response = dispatcher.respond(request, Some(client)).await;
    if let Some(unread) = shared.and_then(RequestBody::into_unread) {
        drop(tokio::spawn(connection.close.clone().run_until_cancelled_owned(discard(unread))));
    }
    let is_endless = response.extensions().get::<Endless>().is_some();
    if is_endless {
        *connection.streams_to.lock() = response.extensions_mut().remove();
        // Without this header, nginx collects events until its buffer is full.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
        // So does a proxy that compresses.
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, no-transform"));
    }
    if let Some(tcp) = &connection.tcp {
        if is_endless || response.status() == StatusCode::SWITCHING_PROTOCOLS {
            tcp.limit_unsent_bytes();
        }
        // HTTP/1.0, the default of nginx, ends a stream by closing the connection. Only a reset shows that a part is missing.
        if version == Version::HTTP_10 && response.body().size_hint().exact().is_none() {
            tcp.reset_unless_shut_down();
        }
    }
    let closed = is_endless.then(|| Box::pin(connection.close.clone().cancelled_owned()));
    response.map(|body| ResponseBody { body, closed, _busy: busy })
}
