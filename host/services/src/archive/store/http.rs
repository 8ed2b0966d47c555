//! Sends requests to S3 servers. A request may take any time, but fails once it makes no progress.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, Limited};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Body, Response};
use skerry_model::causes::{causes, with_causes};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::time_for;
use crate::archive::limits::{ARCHIVE_OBJECT_BYTES_MAX, UPLOAD_BUFFERED_BYTES_MAX, UPLOAD_PIECE_BYTES};
use crate::proxy::HttpClients;

#[derive(Debug)]
pub(super) struct Service {
    pub(super) clients: HttpClients,
    pub(super) allows_http: bool,
    /// How long a request may make no progress.
    pub(super) silence: Duration,
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !self.allows_http && request.uri().scheme_str() == Some("http") {
            let detail = "this URL has no TLS: use https://, or set AWS_ALLOW_HTTP=true";
            return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(detail)));
        }
        let response = self.send(request).await?;
        let (status, headers) = (response.status(), response.headers().clone());
        // Listings and error pages are read whole too, and a server can send more than it has announced.
        let body = Limited::new(download(response, self.silence), ARCHIVE_OBJECT_BYTES_MAX);
        let mut response = HttpResponse::new(HttpResponseBody::new(body.map_err(|error| failed(&*error))));
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

impl Service {
    /// Sends a request, and waits for the head of its response.
    async fn send(&self, request: HttpRequest) -> Result<Response, HttpError> {
        let (mut head, body) = request.into_parts();
        let (url, content) = (head.uri.to_string(), body.collect().await?.to_bytes());
        let mut request = self.clients.for_url(&url).request(head.method, &url);
        let (progress, mut sent) = watch::channel(0);
        if !content.is_empty() {
            head.headers.insert(CONTENT_LENGTH, content.len().into());
            request = request.body(upload(content, progress));
        }
        let mut response = pin!(request.headers(head.headers).send());
        loop {
            // Sockets and proxies accept megabytes at once. These bytes then cross a slow line unseen.
            let buffered = UPLOAD_BUFFERED_BYTES_MAX.min(*sent.borrow_and_update());
            let limit = time_for(buffered, self.silence);
            tokio::select! {
                biased;
                response = &mut response => return response.map_err(|error| failed(&error.without_url())),
                Ok(()) = sent.changed() => {}
                () = sleep(limit) => return Err(failed(&stalled(limit))),
            }
        }
    }
}

/// A body that counts the bytes which the connection has taken.
fn upload(mut content: Bytes, sent: watch::Sender<u64>) -> Body {
    Body::wrap_stream(stream::iter(std::iter::from_fn(move || {
        let piece = content.split_to(content.len().min(UPLOAD_PIECE_BYTES));
        sent.send_modify(|sent| *sent += piece.len() as u64);
        (!piece.is_empty()).then_some(Ok::<_, Infallible>(piece))
    })))
}

/// A body that fails after a pause of `silence`.
fn download(response: Response, silence: Duration) -> Body {
    Body::wrap_stream(stream::try_unfold(response, move |mut response| async move {
        let piece = timeout(silence, response.chunk()).await.map_err(|_| stalled(silence))?;
        Ok::<_, Box<dyn Error + Send + Sync>>(piece?.map(|piece| (piece, response)))
    }))
}

fn stalled(limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the store did not answer for {limit:.0?}"))
}

/// Puts all causes into the message, because `object_store` shows only the first.
fn failed(error: &(dyn Error + 'static)) -> HttpError {
    let is_timeout = causes(error).any(|cause| {
        cause.downcast_ref().is_some_and(reqwest::Error::is_timeout)
            || cause.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::TimedOut)
    });
    let kind = if is_timeout { HttpErrorKind::Timeout } else { HttpErrorKind::Interrupted };
    HttpError::new(kind, io::Error::other(with_causes(error)))
}

pub(super) fn is_timeout(error: &object_store::Error) -> bool {
    causes(error).any(|cause| cause.downcast_ref().map(HttpError::kind) == Some(HttpErrorKind::Timeout))
}
