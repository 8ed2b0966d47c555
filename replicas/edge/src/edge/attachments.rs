//! Attachments at a running edge.

use std::io;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use skerry_api::attachments::bodies::AttachmentStatus;
use skerry_api::attachments::{FileId, Parts, disk_problem, parts_of, read};
use skerry_model::attachment::Attachment;
use skerry_model::request::Address;

use super::Edge;
use crate::attachments::EdgeFile;
use crate::replica::Answer;

impl Edge {
    /// Stores a file for a document, also offline. Write the returned name into that document within a day. The edge then uploads
    /// the file.
    ///
    /// # Errors
    /// A problem, for example if the file has more than 1 GiB, or the disk is full.
    pub async fn attach(
        &self,
        at: Address,
        content: impl Stream<Item = io::Result<impl Into<Bytes>>> + Send,
    ) -> Answer<Attachment> {
        let chunks = content.map(|chunk| chunk.map(Into::into).map_err(|error| disk_problem("the file", &error)));
        self.attach_parts(at, parts_of(chunks)).await
    }

    pub(crate) async fn attach_parts(&self, at: Address, parts: Parts<'_>) -> Answer<Attachment> {
        self.look_for(&at.collection).await;
        self.files.attach(at, parts).await
    }

    /// Reads a file that a document names, in verified parts. Those that this edge lacks come from the core.
    pub fn attachment(&self, at: Address, name: Attachment) -> BoxStream<'static, Answer<Bytes>> {
        read(self.file(FileId { at, name }), name.whole())
    }

    #[doc(hidden)]
    #[must_use]
    pub fn file(&self, file: FileId) -> EdgeFile {
        self.files.file(file)
    }

    /// The progress of uploads and of eager downloads.
    #[must_use]
    pub fn attachment_status(&self) -> AttachmentStatus {
        self.files.status()
    }

    /// Yields that status at once, and again whenever it has changed. Ends when the edge stops.
    pub fn watch_attachments(&self) -> BoxStream<'static, AttachmentStatus> {
        let statuses =
            stream::unfold((self.clone(), self.files.watch(), None), |(edge, mut changes, last)| async move {
                loop {
                    let status = edge.attachment_status();
                    if last.as_ref() != Some(&status) {
                        return Some((status.clone(), (edge, changes, Some(status))));
                    }
                    edge.owner.stopped().run_until_cancelled(changes.changed()).await?.ok()?;
                }
            });
        statuses.boxed()
    }
}
