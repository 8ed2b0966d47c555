//! The upload of a segment on behalf of a shard's leader. On a slow line it outlasts the leader's request, so the next
//! request for the same segment joins it.

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::Error;
use crate::archive::limits::DELEGATED_UPLOAD_WAIT;
use crate::shard::keys::archived::ArchivedLog;

type Stored = Result<Option<ArchivedLog>, String>;

#[derive(Default)]
pub(super) struct DelegatedUpload(Mutex<Option<Running>>);

struct Running {
    url: String,
    from: ArchivedLog,
    result: Shared<BoxFuture<'static, Stored>>,
}

impl DelegatedUpload {
    /// Waits a while for the upload of the segment after `from`. Starts `upload` unless that one is running already.
    /// `None` while the upload goes on.
    pub(super) async fn join(
        &self,
        url: String,
        from: ArchivedLog,
        upload: BoxFuture<'static, Stored>,
    ) -> Option<Stored> {
        let result = {
            let mut running = self.0.lock();
            running.take_if(|running| running.url != url || running.from != from);
            let start = || {
                let task = AbortOnDropHandle::new(tokio::spawn(upload));
                let result = task.map(|ended| ended.unwrap_or_else(|_| Err(Error::Aborted.to_string())));
                Running { url, from, result: result.boxed().shared() }
            };
            running.get_or_insert_with(start).result.clone()
        };
        let stored = timeout(DELEGATED_UPLOAD_WAIT, result.clone()).await.ok()?;
        self.0.lock().take_if(|running| running.result.ptr_eq(&result));
        Some(stored)
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::Scn;

    use super::*;
    use crate::shard::keys::archived::EntryChain;

    #[tokio::test(start_paused = true)]
    async fn only_requests_for_the_same_segment_share_an_upload() {
        let at = |index| ArchivedLog { since: 0, index, scn: Scn::ZERO, chain: EntryChain::default(), bytes: 0 };
        let uploads = DelegatedUpload::default();
        let ask = |from, to| {
            let stored = Ok(Some(at(to)));
            let upload = tokio::time::sleep(DELEGATED_UPLOAD_WAIT * 3 / 2).map(|()| stored);
            uploads.join("s3://backups".to_owned(), at(from), upload.boxed())
        };
        assert_eq!(ask(1, 5).await, None);
        assert_eq!(ask(1, 6).await, Some(Ok(Some(at(5)))));
        assert_eq!(ask(1, 7).await, None, "a result is given once, so that a failed upload is repeated");
        assert_eq!(ask(5, 8).await, None);
        assert_eq!(ask(5, 9).await, Some(Ok(Some(at(8)))));
    }
}
