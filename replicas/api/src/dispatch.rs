//! Takes a request from the server through the guard to its handler.
//!
//! Most requests read or write one document, or run a query. For these, axum's router, extractors and layers would cost
//! more than a read itself. So their valid paths lead directly to the functions that the router has for them. The router
//! gets all other requests, and explains what is wrong with a path or a method.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::future::{BoxFuture, FutureExt as _};
use percent_encoding::percent_decode_str;
use skerry_model::CollectionName;
use skerry_model::request::Address;
use tokio::time::Instant;
use tower::{Service, service_fn};

use crate::access::{Admission, Principal};
use crate::guard::Guard;
use crate::openapi::assert_shared_status;
use crate::priority::PRIORITIES;
use crate::problem::ProblemResponse;
use crate::rounding;
use crate::routes::{DOCUMENT, DocumentRoutes, QUERY, QueryHandler, queried_collection};
use crate::serve::Client;
use crate::spool::outgoing::send_for;

/// Responds to `GET`, `PUT`, `PATCH` and `DELETE` for [`DOCUMENT`].
pub(crate) trait DocumentHandler: Send + Sync {
    fn respond(
        &self,
        at: Address,
        sender: Principal,
        request: Request,
    ) -> BoxFuture<'_, Result<Response, ProblemResponse>>;
}

type Observer = Arc<dyn Fn(&Method, &str, StatusCode, Duration) + Send + Sync>;

/// All routes of a server, with their guard. A [`Router`] converts to a dispatcher without a guard.
#[derive(Clone)]
pub struct Dispatcher {
    router: Router,
    guard: Option<Guard>,
    documents: Option<Arc<dyn DocumentHandler>>,
    queries: Option<QueryHandler>,
    observer: Option<Observer>,
}

impl From<Router> for Dispatcher {
    fn from(router: Router) -> Self {
        // Without a state, axum builds the service of a handler again for each request.
        Self { router: router.with_state(()), guard: None, documents: None, queries: None, observer: None }
    }
}

impl Dispatcher {
    /// Puts the guard before every route.
    #[must_use]
    pub fn new(router: Router, guard: Guard) -> Self {
        Self { guard: Some(guard), ..router.into() }
    }

    /// Passes queries and requests for single documents from the guard directly to their handlers. The router must have
    /// the same routes. Its layers no longer see these requests.
    #[must_use]
    pub fn with_documents(self, routes: &DocumentRoutes) -> Self {
        Self { documents: Some(routes.handler()), queries: routes.queries.clone(), ..self }
    }

    /// Reports the method, route, status and duration of each request that bypasses the router.
    #[must_use]
    pub fn with_observer(self, observer: impl Fn(&Method, &str, StatusCode, Duration) + Send + Sync + 'static) -> Self {
        Self { observer: Some(Arc::new(observer)), ..self }
    }

    /// The same routes and guard, for a caller that needs a router.
    pub fn into_router(self) -> Router {
        let dispatcher = Arc::new(self);
        Router::new().fallback_service(service_fn(move |request: Request| {
            let (dispatcher, client) = (Arc::clone(&dispatcher), request.extensions().get::<Client>().cloned());
            async move { Ok::<_, Infallible>(dispatcher.respond(request, client.as_ref()).await) }
        }))
    }

    pub(crate) async fn respond(&self, request: Request, client: Option<&Client>) -> Response {
        match &self.guard {
            Some(guard) => {
                guard
                    .check(request, client, |request, admission| {
                        let tenant = admission.principal.tenant();
                        let responding = rounding::telling(self.dispatch(request, client, admission));
                        tenant.clone().scope(responding).map(|response| send_for(tenant, response))
                    })
                    .await
            }
            None => self.route(request, client).await,
        }
    }

    async fn dispatch(&self, mut request: Request, client: Option<&Client>, admission: Admission) -> Response {
        let Admission { principal, tenure } = admission;
        let (method, began) = (request.method().clone(), Instant::now());
        let is_background = PRIORITIES.classify(request.headers());
        let (route, responding): (_, BoxFuture<'_, _>) = if let Some(documents) = &self.documents
            && let Some(at) = document_of(&request)
        {
            (DOCUMENT, documents.respond(at, principal, request))
        } else if let Some(queries) = &self.queries
            && let Some(collection) = query_of(&request)
        {
            (QUERY, Box::pin(queries.respond(collection, Some(principal), request)))
        } else {
            request.extensions_mut().insert(principal);
            if let Some(tenure) = tenure {
                request.extensions_mut().insert(tenure);
            }
            let routing = self.route(request, client);
            return if is_background { Box::pin(PRIORITIES.in_background(routing)).await } else { routing.await };
        };
        let response = responding.await.unwrap_or_else(IntoResponse::into_response);
        if cfg!(debug_assertions) {
            assert_shared_status(&method, route, response.status());
        }
        if let Some(observer) = &self.observer {
            observer(&method, route, response.status(), began.elapsed());
        }
        response
    }

    async fn route(&self, mut request: Request, client: Option<&Client>) -> Response {
        if let Some(client) = client {
            request.extensions_mut().insert(client.clone());
        }
        // A router is always ready.
        let Ok(response) = self.router.clone().call(request).await;
        response
    }
}

/// The collection of a request that a [`QueryHandler`] takes.
fn query_of(request: &Request) -> Option<CollectionName> {
    let is_taken = matches!(*request.method(), Method::GET | Method::POST);
    queried_collection(request.uri().path()).filter(|_| is_taken)?.parse().ok()
}

/// The document of a request that a [`DocumentHandler`] takes.
fn document_of(request: &Request) -> Option<Address> {
    let (collection, rest) = request.uri().path().strip_prefix("/v1/collections/")?.split_once('/')?;
    let key = rest.strip_prefix("documents/")?;
    if key.contains('/') || !matches!(*request.method(), Method::GET | Method::PUT | Method::PATCH | Method::DELETE) {
        return None;
    }
    Some(Address {
        collection: collection.parse().ok()?,
        key: percent_decode_str(key).decode_utf8().ok()?.parse().ok()?,
    })
}
