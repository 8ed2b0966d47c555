//! `GET /v1/sync/events`: server-sent events for clients that do not want to poll. An event says how far each shard has
//! come, but has no content. The client pulls the changes.

use std::convert::Infallible;

use axum::Extension;
use axum::Router;
use axum::extract::State;
use axum::response::sse::{Event, Sse};
use axum::routing::get;
use futures::FutureExt;
use futures::stream::{self, Stream};
use serde::Serialize;
use skerry_api::access::SYNC_EVENTS;
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::reconnect::EVENTS;
use skerry_api::serve::Endless;
use skerry_model::{CatalogVersion, ShardId, Timeline};
use skerry_pool::{Claim, Pool, PoolName, Size};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::tickets::TicketParameter;
use crate::api::limits::{EVENT_INTERVAL, EVENT_SILENCE_MAX, EVENT_STREAMS_MAX};
use crate::consensus::state_machine::Progress;
use crate::node::Node;

/// The content of an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct News {
    timeline: Timeline,
    /// The newest version of the catalog that a shard of this node has.
    catalog: CatalogVersion,
    shards: Vec<ShardPosition>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct ShardPosition {
    shard: ShardId,
    /// As text, because it has more digits than a JavaScript number can hold.
    scn: String,
}

pub(super) fn routes(node: Node) -> Router {
    let streams = Pool::new(PoolName::Feeds, Size::of(EVENT_STREAMS_MAX));
    Router::new().route(SYNC_EVENTS, get(events)).with_state((node, streams))
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    api.get(SYNC_EVENTS, "Streams the newest position of each shard")
        .query::<TicketParameter>()
        .answers_as(200, EVENTS);
}

async fn events(
    State((node, streams)): State<(Node, Pool)>,
) -> Result<(Extension<Endless>, Sse<impl Stream<Item = Result<Event, Infallible>>>), ProblemResponse> {
    let permit = streams.try_take(1).ok_or_else(|| {
        let detail = format!("{EVENT_STREAMS_MAX} event streams are open at this node, the limit: ask another node");
        streams.refusal(detail)
    })?;
    node.be_in_touch().await?;
    let progress = node.shards().iter().map(|shard| shard.state.watch()).collect();
    let listener = Listener { node, progress, said: None, next: Instant::now(), _permit: permit };
    let events =
        stream::unfold(listener, |listener| async { listener.next().await.map(|(event, on)| (Ok(event), on)) });
    Ok((Extension(Endless), Sse::new(events)))
}

/// The event stream of one client.
struct Listener {
    node: Node,
    progress: Vec<watch::Receiver<Progress>>,
    said: Option<News>,
    /// The earliest moment of the next event.
    next: Instant,
    _permit: Claim,
}

impl Listener {
    /// Waits for the next event. Returns `None`, which ends the stream, if this node has lost contact with the cluster:
    /// the client then asks another node.
    async fn next(mut self) -> Option<(Event, Self)> {
        sleep_until(self.next).await;
        // Records that bring no news must not delay the comment, or a proxy would close the stream.
        let latest = Instant::now() + EVENT_SILENCE_MAX;
        loop {
            let news = self.news();
            if self.said.as_ref() != Some(&news) {
                self.next = Instant::now() + EVENT_INTERVAL;
                let event = Event::default().event("news").data(serde_json::to_string(&news).ok()?);
                self.said = Some(news);
                return Some((event, self));
            }
            let changed = self.progress.iter_mut().map(|progress| progress.changed().boxed());
            if timeout_at(latest, futures::future::select_all(changed)).await.is_err() {
                self.node.be_in_touch().await.ok()?;
                return Some((Event::default().comment("nothing new"), self));
            }
        }
    }

    fn news(&mut self) -> News {
        let shards = self.node.shards().iter().zip(&mut self.progress);
        let (mut reached, mut catalog) = (Vec::new(), CatalogVersion::default());
        for (shard, progress) in shards {
            let progress = *progress.borrow_and_update();
            catalog = catalog.max(progress.catalog);
            reached.push(ShardPosition { shard: shard.id, scn: progress.resolved.to_string() });
        }
        News { timeline: self.node.timeline(), catalog, shards: reached }
    }
}
