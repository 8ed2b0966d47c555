//! Follows the change feed of a running edge.

use tokio::sync::watch;

use super::Edge;
use crate::replica::{Answer, FeedPage, FeedRequest, Since};

/// The changed documents of an edge with their content, and cursors at which a reader can continue after a restart.
pub struct Feed {
    edge: Edge,
    request: FeedRequest,
    commits: watch::Receiver<u64>,
    /// The count of commits at which nothing was left to read.
    idle_at: Option<u64>,
    /// `caught_up` and `complete` of the last page that was returned.
    reported: Option<(bool, bool)>,
}

impl Edge {
    /// Opens the change feed. From the first call on, the folder logs the keys of changed documents, up to
    /// [`crate::limits::CHANGE_LOG_BYTES_MAX`].
    ///
    /// # Errors
    /// A [`crate::Problem`]; its kind is `cursor-gone` when the reader must begin again with [`Since::Start`].
    pub async fn feed(&self, request: FeedRequest) -> Answer<Feed> {
        if let Some(collection) = &request.collection {
            self.look_for(collection).await;
        }
        let beginning = self.owner.answer(|replica| {
            replica.begin_change_log();
            Ok(())
        });
        beginning.await?;
        let commits = self.owner.commits();
        let request =
            self.read(move |reader| Ok(FeedRequest { since: Since::Cursor(reader.feed_cursor(&request)?), ..request }));
        Ok(Feed { edge: self.clone(), request: request.await?, commits, idle_at: None, reported: None })
    }
}

impl Feed {
    /// Waits for the next page. The first one comes at once, and may be empty. Cancelling the call loses nothing.
    ///
    /// # Errors
    /// A [`crate::Problem`] when the edge has stopped, or as for [`Edge::feed`].
    pub async fn next(&mut self) -> Answer<FeedPage> {
        loop {
            self.wait().await?;
            if let Some(page) = self.read().await? {
                return Ok(page);
            }
        }
    }

    /// Waits until there may be something to read.
    pub(crate) async fn wait(&mut self) -> Answer<()> {
        let (owner, idle_at) = (&self.edge.owner, self.idle_at);
        let news = owner.stopped().run_until_cancelled(self.commits.wait_for(|commits| Some(*commits) != idle_at));
        news.await.map(drop).ok_or_else(|| owner.not_queued())
    }

    /// Reads one page. `None` if it would tell the reader nothing new.
    pub(crate) async fn read(&mut self) -> Answer<Option<FeedPage>> {
        let (commits, request) = (*self.commits.borrow(), self.request.clone());
        let page = self.edge.read(move |reader| reader.feed(&request)).await?;
        let since = Since::Cursor(page.cursor.clone());
        self.idle_at = (page.caught_up || since == self.request.since).then_some(commits);
        self.request.since = since;
        let state = (page.caught_up, page.complete);
        let is_news = !page.changes.is_empty() || self.reported.is_none_or(|last| page.caught_up && state != last);
        Ok(is_news.then(|| {
            self.reported = Some(state);
            page
        }))
    }

    /// Makes the next page come at once, even if it is empty. The cursor of a quiet feed would otherwise become too old.
    pub fn request_cursor(&mut self) {
        (self.idle_at, self.reported) = (None, None);
    }
}
