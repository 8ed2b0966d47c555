//! The routes of the console. If the API refuses a request, the answer is still 200, with HTML that explains the problem.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, FromRequest, RawQuery, Request, State};
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use axum::middleware::map_response;
use axum::response::{Html, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use maud::Markup;
use skerry_api::access::{Access, Principal};
use skerry_api::extract::Parameters;
use skerry_api::limits::LARGE_REQUEST_BYTES_MIN;
use skerry_api::memory::ANSWERS;
use skerry_api::payload::RawBody;
use skerry_api::problem::ProblemResponse;
use skerry_model::problem::{Outcome, Problem};
use skerry_pool::{Claim, Pool, PoolName, Size, Tenant};
use tokio::time::timeout;

use crate::api::{Api, internal};
use crate::limits::{FORM_BYTES_MAX, LONG_FORMS_MAX, THREAD_TIMEOUT, THREADS_MAX, UPLOAD_BYTES_MAX};
use crate::links::Action;
use crate::{Console, assets, events, pages};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'none'; base-uri 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types skerry";

static THREADS: LazyLock<Pool> = LazyLock::new(|| Pool::new(PoolName::Console, Size::of(THREADS_MAX)));
/// Administrators have threads of their own, so that other visitors cannot keep them waiting.
static ADMIN_THREADS: LazyLock<Pool> =
    LazyLock::new(|| Pool::new(PoolName::Console, Size::without_reserve(THREADS_MAX)));
/// For long forms of visitors who are not administrators.
static LONG_FORMS: LazyLock<Pool> =
    LazyLock::new(|| Pool::new(PoolName::Console, Size::without_reserve(LONG_FORMS_MAX)));

impl Console {
    /// The routes of the API together with those of the console. Put the guard around them.
    pub fn routes(self, access: &Access) -> Router {
        let (api, files) = (self.api.clone(), assets::routes(&self.server, access));
        let pages = Router::new()
            .route("/console/page", get(page))
            .route("/console/action", post(action))
            .route("/console/events", get(events::stream))
            .with_state(Arc::new(self));
        api.merge(pages.merge(files).route_layer(map_response(protect)))
    }
}

async fn page(
    State(console): State<Arc<Console>>,
    Extension(visitor): Extension<Principal>,
    RawQuery(query): RawQuery,
) -> Result<Html<Bytes>, ProblemResponse> {
    let api = Api { console, visitor, client: None };
    Ok(render(api, move |api| pages::show(api, &query.unwrap_or_default())).await?)
}

async fn action(
    State(console): State<Arc<Console>>,
    Extension(visitor): Extension<Principal>,
    Parameters(action): Parameters<Action>,
    mut request: Request,
) -> Result<Html<Bytes>, ProblemResponse> {
    DefaultBodyLimit::max(if visitor.rights.are_all() { UPLOAD_BYTES_MAX } else { FORM_BYTES_MAX }).apply(&mut request);
    let api = Api { console, visitor, client: request.extensions().get().cloned() };
    let RawBody(form) = RawBody::from_request(request, &()).await?;
    let is_limited = form.len() >= LARGE_REQUEST_BYTES_MIN && !api.visitor.rights.are_all();
    let turn = if is_limited { Some(take_turn(&LONG_FORMS).await?) } else { None };
    let job = move |api: &Api| {
        // The job continues if the visitor leaves, so it keeps the turn itself.
        let _turn = turn;
        pages::carry_out(api, action, &form)
    };
    Ok(render(api, job).await?)
}

async fn take_turn(turns: &Pool) -> Result<Claim, Problem> {
    let busy = |_elapsed| turns.refusal("the console has too many visitors: try again");
    timeout(THREAD_TIMEOUT, turns.take(1)).await.map_err(busy)
}

/// Runs `job` outside the tokio workers, because it may parse and compare large documents.
async fn render(api: Api, job: impl FnOnce(&Api) -> Markup + Send + 'static) -> Result<Html<Bytes>, Problem> {
    let threads = if api.visitor.rights.are_all() { &ADMIN_THREADS } else { &THREADS };
    let turn = take_turn(threads).await?;
    // From here on, the job may have written.
    let unknown = |problem| Problem { outcome: Some(Outcome::Unknown), ..problem };
    let tenant = Tenant::current();
    let rendering = tokio::task::spawn_blocking(move || (tenant.sync_scope(|| job(&api)).into_string(), turn));
    let (html, _turn) = rendering.await.map_err(internal).map_err(unknown)?;
    Ok(Html(ANSWERS.reserve(html.len()).await.map_err(unknown)?.hold(html)))
}

async fn protect(mut response: Response) -> Response {
    let headers = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
