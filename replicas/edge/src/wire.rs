//! Sends one request to one node of the core. Real edges use HTTP; simulations have a network of their own.

mod client;
mod http;
#[cfg(not(target_family = "wasm"))]
mod native;

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
pub use skerry_api::transport::{HttpRequest, NetworkError};
use skerry_channel::envelope::AnswerEnvelope;
use skerry_channel::message::Answer;
use skerry_model::{PluginDigest, PluginName};

pub use self::client::{HttpClient, HttpResponse};
pub use self::http::HttpWire;
#[doc(hidden)]
pub use self::http::READY;
#[cfg(not(target_family = "wasm"))]
pub(crate) use self::native::NativeClient;
use crate::core_client::Error;

/// Sends requests to core nodes. It may lose, delay and repeat them.
pub trait Wire: Debug + Send + Sync + 'static {
    /// Replaces the token for later requests.
    ///
    /// # Errors
    /// The token cannot be used.
    fn set_token(&self, _token: &str) -> Result<(), Error> {
        Err(Error::Credential("this edge's connection takes no token".to_owned()))
    }

    /// Sends a frame to the node at `url` and returns its answer. Fails when the node is silent for as long as
    /// `silence`.
    fn exchange<'a>(&'a self, url: &'a str, frame: Bytes, silence: Duration) -> BoxFuture<'a, Result<Answer, Error>>;

    /// `None` if this wire drops the additions of answers. The edge then asks for none.
    #[doc(hidden)]
    fn envelopes(&self) -> Option<&dyn EnvelopeWire> {
        None
    }

    /// Downloads the component of a plugin from the node at `url`. The caller has to check its digest.
    fn component<'a>(
        &'a self,
        url: &'a str,
        name: &'a PluginName,
        digest: &'a PluginDigest,
    ) -> BoxFuture<'a, Result<Bytes, Error>>;
}

/// A [`Wire`] that carries the additions of protocol 3.
#[doc(hidden)]
pub trait EnvelopeWire: Send + Sync {
    /// Carries one step in the transfer of a file.
    fn exchange_file<'a>(&'a self, url: &'a str, frame: Bytes) -> BoxFuture<'a, Result<Bytes, Error>>;

    /// Like [`Wire::exchange`].
    fn exchange_envelope<'a>(
        &'a self,
        url: &'a str,
        frame: Bytes,
        silence: Duration,
    ) -> BoxFuture<'a, Result<AnswerEnvelope, Error>>;

    /// Asks whether the node can serve requests. A wire that cannot ask leaves a node only after a timeout.
    fn is_ready<'a>(&'a self, _url: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(std::future::ready(true))
    }

    /// How long ago the last bytes of a successful response have arrived from the node.
    fn silence(&self, _url: &str) -> Duration {
        Duration::MAX
    }
}
