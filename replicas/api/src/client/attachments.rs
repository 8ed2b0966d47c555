//! Requests about attachments.

use std::path::Path;

use backon::{ExponentialBuilder, Retryable as _};
use futures::future::BoxFuture;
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
    Answer, FileCall, FileEnd, FileId, FileReply, FileRequest, Naming, TRANSFERS, copy, unavailable,
};
use crate::limits::FILE_PART_TIMEOUT;
use crate::wire::media;

struct RemoteFile<'a> {
    client: &'a Client,
    file: FileId,
    as_of: Option<&'a str>,
}

impl FileEnd for RemoteFile<'_> {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>> {
        let frame = FileCall::File { file: self.file.clone(), as_of: self.as_of.map(str::to_owned), request }.encode();
        let request = move || Request::new(Method::POST, TRANSFERS.to_owned()).body(media::CBOR, frame.clone());
        Box::pin(async move {
            let send = || self.client.send(request().only_reading().timeout(FILE_PART_TIMEOUT));
            let pauses = ExponentialBuilder::default().with_max_times(self.client.retries);
            match send.retry(pauses).when(|error| matches!(error, Error::Interrupted { .. })).await {
                Ok(answer) => FileReply::decode(&answer.body),
                Err(Error::Problem { problem }) if problem.kind == ProblemKind::RouteNotFound => {
                    Err(Problem::new(problem.kind, "the server runs a release without attachments: upgrade it"))
                }
                Err(Error::Problem { problem }) => Err(problem),
                Err(error) => Err(unavailable(error)),
            }
        })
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
        RemoteFile { client: self, file: FileId { at: at.clone(), name }, as_of }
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
