//! Requests about attachments.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable as _};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use reqwest::Method;
use skerry_model::attachment::Attachment;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;

use super::exchange::Request;
use super::{Client, Error, escaped};
use crate::attachments::bodies::{
    AttachmentStatus, EDGE_STATUS, STORE, StoreChange, StoreStatus, VERIFICATION, Verified,
};
use crate::attachments::local::LocalFile;
use crate::attachments::{
    Answer, FILE_FRAME_BYTES_MAX, FileCall, FileEnd, FileId, FileReply, FileRequest, Naming, TRANSFERS, copy,
    unavailable,
};
use crate::limits::FILE_PART_TIMEOUT;
use crate::transport::{self, Endpoint, FrameRoute, HttpRequest, Response, Transport};
use crate::wire::media;

struct RemoteFile<'a> {
    client: &'a Client,
    file: FileId,
    as_of: Option<&'a str>,
    /// Set once a proxy has refused a whole part. Only a core takes pieces.
    pieces: OnceLock<Transport>,
}

impl RemoteFile<'_> {
    async fn send_whole(&self, frame: &Bytes) -> Result<Bytes, Error> {
        let request = || Request::new(Method::POST, TRANSFERS.to_owned()).body(media::CBOR, frame.clone());
        let send = || self.client.send(request().only_reading().timeout(FILE_PART_TIMEOUT));
        let pauses = ExponentialBuilder::default().with_max_times(self.client.retries);
        Ok(send.retry(pauses).when(|error| matches!(error, Error::Interrupted { .. })).await?.body)
    }

    async fn send_in_pieces(&self, frame: &Bytes) -> Answer<Bytes> {
        let pieces = self.pieces.get_or_init(|| {
            Transport::new(FrameRoute {
                path: TRANSFERS,
                bytes_max: FILE_FRAME_BYTES_MAX,
                silence: FILE_PART_TIMEOUT,
                resumes_max: self.client.retries,
            })
        });
        let reply = async { pieces.receive(self, pieces.send(self, frame, FILE_PART_TIMEOUT).await?).await };
        reply.await.map_err(|error| match error {
            transport::Error::Refused(error) if is_of_kind(&error, ProblemKind::RouteNotFound) => Problem::new(
                ProblemKind::TooLarge,
                "a proxy refuses a body of 1 MiB, and an edge takes no smaller pieces: raise the limit of the proxy",
            ),
            transport::Error::Refused(error) | transport::Error::BodyRefused(error) => into_problem(error),
            transport::Error::Broken(error) => unavailable(error),
            transport::Error::TooLarge { max } => unavailable(format!("the reply is longer than {max} bytes")),
            transport::Error::PartsLost => unavailable("the server loses pieces of the file"),
        })
    }

    async fn send_frame(&self, frame: Bytes) -> Answer<Bytes> {
        if self.pieces.get().is_none() {
            match self.send_whole(&frame).await {
                Err(error) if is_of_kind(&error, ProblemKind::TooLarge) => {}
                Err(error) if is_of_kind(&error, ProblemKind::RouteNotFound) => {
                    let detail = "the server runs a release without attachments: upgrade it";
                    return Err(Problem::new(ProblemKind::RouteNotFound, detail));
                }
                sent => return sent.map_err(into_problem),
            }
        }
        self.send_in_pieces(&frame).await
    }
}

fn is_of_kind(error: &Error, kind: ProblemKind) -> bool {
    matches!(error, Error::Problem { problem } if problem.kind == kind)
}

fn into_problem(error: Error) -> Problem {
    if let Error::Problem { problem } = error { problem } else { unavailable(error) }
}

impl Endpoint for RemoteFile<'_> {
    type Refusal = Error;

    async fn send(&self, request: &HttpRequest, silence: Duration) -> Result<Response, transport::Error<Error>> {
        let method = request.method.parse().expect("the transport names a valid method");
        let body = request.body.clone().unwrap_or_default();
        let request = Request::new(method, request.path.clone()).body(media::CBOR, body);
        match self.client.send(request.only_reading().timeout(silence)).await {
            Ok(answer) => Ok(Response {
                status: answer.status.as_u16(),
                etag: None,
                body: stream::iter([Ok(answer.body)]).boxed(),
            }),
            Err(error @ Error::Interrupted { .. }) => Err(transport::Error::Broken(error.into())),
            Err(error) if is_of_kind(&error, ProblemKind::TooLarge) => Err(transport::Error::BodyRefused(error)),
            Err(error) => Err(transport::Error::Refused(error)),
        }
    }
}

impl FileEnd for RemoteFile<'_> {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>> {
        let frame = FileCall::File { file: self.file.clone(), as_of: self.as_of.map(str::to_owned), request }.encode();
        Box::pin(async move { FileReply::decode(&self.send_frame(frame).await?) })
    }
}

impl Client {
    /// Uploads a file for a document. Then write the returned name into that document. `progress` gets the number of bytes that
    /// the server has.
    ///
    /// # Errors
    /// The same call continues an interrupted upload.
    pub async fn attach(
        &self,
        at: &Address,
        path: &Path,
        progress: impl Fn(u64) + Sync,
    ) -> Result<Attachment, Problem> {
        let source = LocalFile::source(path).await?;
        copy(&source.name, (&source, &self.file(at, source.name, None)), Naming::Later, &progress).await?;
        Ok(source.name)
    }

    /// Downloads a file that a document names, and verifies it.
    ///
    /// # Errors
    /// The same call continues an interrupted download.
    pub async fn attachment(
        &self,
        at: &Address,
        name: Attachment,
        path: &Path,
        progress: impl Fn(u64) + Sync,
    ) -> Result<(), Problem> {
        copy(&name, (&self.file(at, name, None), &LocalFile::target(path, name)), Naming::Later, &progress).await
    }
}

#[doc(hidden)]
impl Client {
    #[must_use]
    pub fn file<'a>(&'a self, at: &Address, name: Attachment, as_of: Option<&'a str>) -> impl FileEnd + use<'a> {
        RemoteFile { client: self, file: FileId { at: at.clone(), name }, as_of, pieces: OnceLock::new() }
    }

    pub async fn attachment_store(&self) -> Result<StoreStatus, Error> {
        self.send(Request::get(STORE.to_owned()).timeout(FILE_PART_TIMEOUT)).await?.json()
    }

    pub async fn change_attachment_store(&self, change: &StoreChange) -> Result<(), Error> {
        self.send(Request::new(Method::PUT, STORE.to_owned()).json(change).timeout(FILE_PART_TIMEOUT)).await.map(drop)
    }

    pub async fn verify_attachments(&self, after: Option<&str>) -> Result<Verified, Error> {
        let query = after.map(|after| format!("?after={}", escaped(after))).unwrap_or_default();
        self.send(Request::get(format!("{VERIFICATION}{query}")).timeout(FILE_PART_TIMEOUT)).await?.json()
    }

    pub async fn attachment_status(&self) -> Result<AttachmentStatus, Error> {
        self.send(Request::get(EDGE_STATUS.to_owned())).await?.json()
    }
}
