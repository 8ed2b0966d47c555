//! `GET /console/events`: `changed` at most once a second while documents change, and otherwise `idle`. Events name no
//! document, so every visitor may get them.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use axum::extract::{Extension, State};
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use futures::{FutureExt as _, future, stream};
use skerry_api::access::Principal;
use skerry_api::problem::ProblemResponse;
use skerry_api::serve::Endless;
use skerry_pool::{Pool, PoolName, Size};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::Console;
use crate::limits::{EVENT_INTERVAL, EVENT_STREAMS_MAX};

static STREAMS: LazyLock<Pool> = LazyLock::new(|| Pool::new(PoolName::Console, Size::of(EVENT_STREAMS_MAX)));
/// Administrators have streams of their own, so that other visitors cannot take them all.
static ADMIN_STREAMS: LazyLock<Pool> = LazyLock::new(|| Pool::new(PoolName::Console, Size::of(EVENT_STREAMS_MAX)));

pub(crate) async fn stream(
    State(console): State<Arc<Console>>,
    Extension(visitor): Extension<Principal>,
) -> Result<impl IntoResponse, ProblemResponse> {
    let streams = if visitor.rights.are_all() { &ADMIN_STREAMS } else { &STREAMS };
    let permit = streams.try_take(1).ok_or_else(|| {
        let detail = format!("{EVENT_STREAMS_MAX} pages of the console are open at this server, the limit: close one");
        streams.refusal(detail)
    })?;
    // The first event is `changed`, because the page may have missed changes before it connected.
    let first = (console, permit, future::ready(()).boxed(), Instant::now());
    let events = stream::unfold(first, |(console, permit, mut change, mut earliest)| async move {
        let latest = Instant::now() + EVENT_INTERVAL;
        sleep_until(earliest).await;
        let has_changed = timeout_at(latest, &mut change).await.is_ok();
        if has_changed {
            (change, earliest) = ((console.next_change)(), Instant::now() + EVENT_INTERVAL);
        }
        let event = Event::default().data(if has_changed { "changed" } else { "idle" });
        Some((Ok::<_, Infallible>(event), (console, permit, change, earliest)))
    });
    Ok((Extension(Endless), Sse::new(events)))
}
