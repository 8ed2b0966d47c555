//! What the HTTP client of a platform must do for an [`HttpWire`](super::HttpWire).

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use skerry_api::transport::{HttpRequest, NetworkError, Response, within};

use crate::core_client::Error;
use crate::limits;

/// The length to which the text of an error response is cut, in characters.
const DETAIL_CHARS_MAX: usize = 300;

/// Sends single HTTP requests with the credential of the edge.
pub trait HttpClient: Debug + Send + Sync + 'static {
    /// Replaces the token for later requests.
    ///
    /// # Errors
    /// The token cannot be used.
    fn set_token(&self, token: &str) -> Result<(), Error>;

    /// Sends a request to the node at `url`. The result is that of [`HttpResponse::success`].
    fn send<'a>(
        &'a self,
        url: &'a str,
        request: &'a HttpRequest,
        silence: Duration,
    ) -> BoxFuture<'a, Result<HttpResponse, Error>>;
}

/// A response whose headers have arrived. Dropping it cancels the request.
pub struct HttpResponse {
    /// The HTTP status.
    pub status: u16,
    /// The header `ETag`.
    pub etag: Option<String>,
    /// The chunks of the body.
    pub body: BoxStream<'static, Result<Bytes, NetworkError>>,
}

impl HttpResponse {
    /// Waits for the response of the node at `url`.
    ///
    /// # Errors
    /// [`Error::Unreachable`], also after `silence`. [`Error::Status`] for a response without success.
    pub async fn success(
        url: &str,
        silence: Duration,
        response: impl Future<Output = Result<Self, NetworkError>>,
    ) -> Result<Self, Error> {
        let broken = |source| unreachable(url, source);
        let response = within(silence, response).await.map_err(broken)?;
        match response.status {
            200..300 => Ok(response),
            status => {
                let body = response.into_transport().beginning(limits::EXCHANGE_TIMEOUT).await.map_err(broken)?;
                Err(Error::Status { url: url.to_owned(), status, detail: detail(&body) })
            }
        }
    }

    pub(super) fn into_transport(self) -> Response {
        Response { status: self.status, etag: self.etag, body: self.body }
    }
}

pub(super) fn unreachable(url: &str, source: NetworkError) -> Error {
    Error::Unreachable { url: url.to_owned(), source }
}

/// The `detail` of a problem document, or the beginning of any other text.
fn detail(body: &[u8]) -> String {
    let problem: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    let sentence = problem.as_ref().and_then(|problem| problem.get("detail")).and_then(|detail| detail.as_str());
    let text = sentence.map_or_else(|| String::from_utf8_lossy(body).into_owned(), str::to_owned);
    text.chars().take(DETAIL_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_sentences() {
        assert_eq!(detail(br#"{"detail":"No quorum.","status":503}"#), "No quorum.");
        assert_eq!(detail(&[b'x'; 400]).len(), DETAIL_CHARS_MAX);
    }
}
