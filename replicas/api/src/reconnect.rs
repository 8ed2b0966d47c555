//! Problems for clients that reconnect by themselves, but not after an HTTP error. An `EventSource` ends for good at any
//! status but 200 (HTML standard), and the WebSocket adapter of automerge-repo throws an exception in Node.js. So the
//! server opens their stream, sends the problem in it, and closes it.

use axum::extract::Request;
use axum::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse, Response};
use skerry_channel::automerge::FromCore;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::sync::Semaphore;

use crate::access::{AUTOMERGE, has_events, ticket_in};
use crate::limits::{RECONNECT_PAUSE, REFUSED_WEBSOCKETS_MAX, SILENCE_MAX};
use crate::problem::ProblemBody;
use crate::problem::status;
use crate::websocket::{Handshake, SocketLimits};

/// The media type of server-sent events.
pub const EVENTS: &str = "text/event-stream";

/// WebSockets do not count as connections of the server, and these need no credentials.
static REFUSED_WEBSOCKETS: Semaphore = Semaphore::const_new(REFUSED_WEBSOCKETS_MAX);

/// Whether a request asks for server-sent events.
#[must_use]
pub fn wants_events(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).and_then(|value| value.to_str().ok()).is_some_and(|accepted| accepted.contains(EVENTS))
}

/// The id of the last event that a client got before it reconnected.
#[must_use]
pub fn last_event_id(headers: &HeaderMap) -> Option<&str> {
    headers.get("last-event-id")?.to_str().ok()
}

/// A client that reconnects by itself.
pub struct Reconnecting(Transport);

enum Transport {
    Events { last_id: Option<String> },
    Automerge { handshake: Box<Handshake>, has_ticket: bool },
}

impl Reconnecting {
    /// `None` if the request is of another kind of client.
    #[must_use]
    pub fn of(request: &Request) -> Option<Self> {
        let headers = request.headers();
        Some(Self(match request.uri().path() {
            path if request.method() == Method::GET && has_events(path) && wants_events(headers) => {
                Transport::Events { last_id: last_event_id(headers).map(str::to_owned) }
            }
            AUTOMERGE => Transport::Automerge {
                handshake: Box::new(Handshake::of(request).ok()?),
                has_ticket: ticket_in(request.uri()).is_some() && !headers.contains_key(AUTHORIZATION),
            },
            _ => return None,
        }))
    }

    /// Turns an error into a stream with the problem, if the client should try again. Other responses stay as they are.
    #[must_use]
    pub fn adapt(self, response: Response) -> Response {
        let Some(problem) = response.extensions().get::<Problem>().cloned() else { return response };
        let is_passing = matches!(status(problem.kind), 429 | 503);
        let mut adapted = match self.0 {
            Transport::Events { last_id } if is_passing => {
                ([(CONTENT_TYPE, EVENTS)], problem_event(&problem, last_id)).into_response()
            }
            // The application can give its adapter a new ticket.
            Transport::Automerge { handshake, has_ticket }
                if is_passing || (has_ticket && problem.kind == ProblemKind::Unauthenticated) =>
            {
                as_message(&problem, *handshake)
            }
            Transport::Events { .. } | Transport::Automerge { .. } => return response,
        };
        adapted.extensions_mut().insert(problem);
        adapted
    }
}

/// The last event of a stream that cannot go on.
pub(crate) fn problem_event(problem: &Problem, last_id: Option<String>) -> String {
    // A client may forget its position at an event in a stream without ids.
    let id = last_id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    let data = serde_json::to_string(&ProblemBody::from(problem)).expect("plain data serializes");
    format!("retry: {}\n{id}event: problem\ndata: {data}\n\n", RECONNECT_PAUSE.as_millis())
}

fn as_message(problem: &Problem, handshake: Handshake) -> Response {
    let error = FromCore::Error { sender_id: "skerry", target_id: "", message: &problem.detail }.encode();
    let limits = SocketLimits { message_bytes_max: 0, read_timeout: SILENCE_MAX, write_timeout: SILENCE_MAX };
    handshake.accept(limits, |socket| async move {
        if let Ok(_permit) = REFUSED_WEBSOCKETS.try_acquire() {
            socket.close_with(error).await;
        }
    })
}
