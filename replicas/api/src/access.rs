//! Who may use a server, and for what. An *open* server does what every user of its machine asks. A *guarded* one asks
//! for a token, and checks what the token allows before any part of the request is decoded.

use std::borrow::Cow;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{Query, Request};
use axum::http::header::{AUTHORIZATION, FORWARDED, VIA};
use axum::http::{HeaderMap, HeaderName, Method, Uri, Version};
use axum::response::Response;
use bytes::Bytes;
use futures::future::{self, BoxFuture, FutureExt};
use futures::stream::{self, StreamExt};
use hyper::body::{Frame, SizeHint};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use skerry_channel::authority::{Authority, Scope, Signature};
use skerry_channel::rights::{Right, Rights};
use skerry_channel::subscription::Entry;
use skerry_channel::token::{TokenHash, TokenId};
use skerry_channel::user::User;
use skerry_model::env::{Clock as _, SystemClock};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{ClusterId, CollectionName, Nonce, Origin, PublicKey};
use skerry_pool::Tenant;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::attachments::routes::is_download;
use crate::limits::{TENURE_CHECKED_EVERY, TENURE_PAUSE_MIN};
use crate::routes::queried_collection;
use crate::serve::{Client, set_anonymous};

/// The WebSocket of Automerge clients.
pub const AUTOMERGE: &str = "/v1/sync/automerge";
/// The change feed.
pub const CHANGES: &str = "/v1/changes";
/// The events that announce changes.
pub const SYNC_EVENTS: &str = "/v1/sync/events";

/// Whether `GET` for this path can open an event stream.
pub(crate) fn has_events(path: &str) -> bool {
    matches!(path, CHANGES | SYNC_EVENTS) || queried_collection(path).is_some()
}

/// Whether a request changes nothing. A query does not, although its method is `POST`.
#[must_use]
pub fn only_reads(method: &Method, uri: &Uri) -> bool {
    method.is_safe() || queried_collection(uri.path()).is_some()
}

/// The parameters of reads that a node may answer without its cluster.
const STALE_READS: [&str; 4] = ["consistency=local", "as_of=", "min_scn=", "max_staleness="];

/// Headers that a proxy adds.
static PROXIED: [HeaderName; 6] = [
    FORWARDED,
    VIA,
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-proto"),
    HeaderName::from_static("x-real-ip"),
];

/// How somebody has proved who they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// Not at all. The route is for everybody.
    Nothing,
    /// They reach the server on its own machine, or know the secret in `--admin-token-file`.
    Operator,
    /// With a token.
    Token(TokenId),
    /// With the key of an edge.
    Edge(EdgeProof),
    /// With a token of an identity provider.
    User(Arc<UserProof>),
    /// With the key of a linked cluster.
    Cluster(ClusterId),
    /// With a session of the console.
    Session {
        /// The token whose rights the session has. `None` for the operator.
        token: Option<TokenId>,
        /// When the session ends, in milliseconds since 1970.
        expires_ms: u64,
    },
}

/// A JWT that an identity provider has signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserProof {
    /// The user.
    pub user: User,
    /// Identifies the settings of the issuer that gave the rights.
    pub issuer: Nonce,
    /// The fingerprint of the signing key.
    pub key: [u8; 32],
    /// When the JWT expires, in milliseconds since 1970.
    pub expires_ms: u64,
}

/// A JWT that an edge has signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EdgeProof {
    /// The name of the edge.
    pub name: Origin,
    /// Its key.
    pub key: PublicKey,
    /// When the JWT expires, in milliseconds since 1970.
    pub expires_ms: u64,
}

/// Who sends a request, and what they may do. Handlers find it in the extensions of the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The name, for logs.
    pub name: Arc<str>,
    /// How it was proved.
    pub proof: Proof,
    /// The rights.
    pub rights: Arc<Rights>,
}

impl Principal {
    /// The user, if the sender has signed in at an identity provider.
    #[must_use]
    pub fn user(&self) -> Option<&User> {
        if let Proof::User(proof) = &self.proof { Some(&proof.user) } else { None }
    }

    /// The name under which transactions and idempotency keys belong to this sender. It is stored, so it never changes.
    #[must_use]
    pub fn owner_name(&self) -> Arc<str> {
        match &self.proof {
            Proof::Nothing => "nobody".into(),
            Proof::Operator | Proof::Session { token: None, .. } => "operator".into(),
            Proof::Token(id) | Proof::Session { token: Some(id), .. } => {
                format!("token {}", hex::encode(id.as_bytes())).into()
            }
            Proof::User(proof) => proof.user.owner_name(),
            Proof::Edge(edge) => format!("edge {}", edge.name).into(),
            Proof::Cluster(cluster) => format!("cluster {cluster}").into(),
        }
    }

    /// Whose share of the server's pools the request takes.
    #[doc(hidden)]
    #[must_use]
    pub fn tenant(&self) -> Tenant {
        Tenant::named(Arc::clone(self.rights.terms().tenant.as_ref().unwrap_or(&self.name)))
    }

    /// The name and the roles that a write rule sees.
    #[doc(hidden)]
    #[must_use]
    pub fn signature(&self) -> Signature {
        match &self.proof {
            Proof::Operator | Proof::Session { token: None, .. } => Signature::operator(),
            Proof::User(proof) => Signature::new(proof.user.as_str(), &self.rights),
            // Rules name tokens, whereas their ids change with each new secret.
            Proof::Token(_) | Proof::Session { .. } => {
                Signature::new(self.name.trim_start_matches("the ").trim_end_matches(" in the console"), &self.rights)
            }
            Proof::Nothing | Proof::Edge(_) | Proof::Cluster(_) => Signature::new(&self.owner_name(), &self.rights),
        }
    }

    /// For a request whose route has checked the keys.
    #[doc(hidden)]
    #[must_use]
    pub fn scope(&self) -> Scope {
        Scope::of(&self.rights)
    }

    /// For a read of the documents with this prefix. One right may cover them all, whatever selectors the others have.
    #[doc(hidden)]
    #[must_use]
    pub fn scope_in(&self, collection: Option<&CollectionName>, prefix: &str) -> Scope {
        let part = || collection.map(|collection| Entry { collection: collection.clone(), prefix: prefix.to_owned() });
        match self.scope() {
            Scope::ByContent(rights) if rights.include(&Right::Read(part())) => Scope::KeyChecked,
            scope => scope,
        }
    }

    /// For a write whose route has checked the keys.
    #[doc(hidden)]
    #[must_use]
    pub fn authority(&self) -> Authority {
        Authority::Client { signature: self.signature(), scope: self.scope() }
    }

    /// For a write that names an open restore. Only an administrator's restore is exempt from the rule and the schema.
    pub(crate) fn authority_in_restore(&self, id: Nonce) -> Authority {
        match self.rights.include(&Right::Admin) {
            true => Authority::Restore { signature: self.signature(), id },
            false => self.authority(),
        }
    }

    /// A user of this machine, who may do everything.
    #[must_use]
    pub fn local_operator() -> Self {
        static OPERATOR: LazyLock<Principal> = LazyLock::new(|| Principal {
            name: "the local operator".into(),
            proof: Proof::Operator,
            rights: Arc::new(Rights::all()),
        });
        OPERATOR.clone()
    }

    /// Somebody without a token, on a route that needs none.
    fn unknown() -> Self {
        Self { name: "somebody without a token".into(), proof: Proof::Nothing, rights: Arc::new(Rights::none()) }
    }

    /// The problem for a request that needs another right.
    #[must_use]
    pub fn lacks(&self, right: &dyn fmt::Display) -> Problem {
        let detail = match self.rights.list() {
            [] => format!("this needs the right {right}, but {self} has no rights: see `skerry token explain`"),
            _ => format!("this needs the right {right}, but {self} has only: {}", self.rights),
        };
        Problem::new(ProblemKind::NotAllowed, detail)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// What a request needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Needed {
    /// Nothing, not even a token.
    Nothing,
    /// Valid credentials, with any rights.
    Credentials,
    /// The right to read at least some documents: of this collection, or of any one. The route checks the rest.
    Some(Option<CollectionName>),
    /// The right to write at least some documents of this collection. The route checks the rest.
    SomeWrite(CollectionName),
    /// This right.
    Right(Right),
}

/// How recent a server's knowledge of revocations must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// A node that is cut off from its cluster still answers local reads, and shows its status and its metrics.
    Any,
    /// A node that was cut off must not forward the writes of a sender who has lost access meanwhile, nor catch up and then show
    /// that sender new documents. A forwarded request does not name its sender, so the leader cannot check it again.
    Recent,
}

/// The principals that a guarded server knows.
pub trait Principals: Send + Sync + 'static {
    /// Finds out who sends a request with this token. `None` if it is unknown, revoked or expired.
    ///
    /// # Errors
    /// A problem if that cannot be said at the moment.
    fn find<'a>(&'a self, token: &'a str, freshness: Freshness) -> BoxFuture<'a, Result<Option<Principal>, Problem>>;

    /// Finds out for whom a ticket is. `None` if it is not valid.
    ///
    /// # Errors
    /// A problem if that cannot be said at the moment.
    fn redeem(&self, ticket: &str) -> Result<Option<Principal>, Problem>;

    /// Makes the server's knowledge of revocations [recent](Freshness::Recent).
    ///
    /// # Errors
    /// A problem if the server is cut off from its cluster.
    #[doc(hidden)]
    fn be_recent(&self) -> BoxFuture<'_, Result<(), Problem>> {
        future::ready(Ok(())).boxed()
    }

    /// Checks whether a principal [is revoked](Self::is_revoked) because its user is blocked, so that the response can say so.
    ///
    /// # Errors
    /// A problem if the user of this principal is blocked.
    #[doc(hidden)]
    fn check_unblocked(&self, _principal: &Principal) -> Result<(), Problem> {
        Ok(())
    }

    /// Whether the token of somebody who was found before has been revoked, has expired, or has other rights now.
    ///
    /// # Errors
    /// A problem if that cannot be said at the moment.
    fn is_revoked(&self, principal: &Principal) -> Result<bool, Problem>;

    /// Changes whenever somebody may have lost rights.
    fn changes(&self) -> watch::Receiver<u64>;
}

/// One secret with all rights, besides other principals.
pub(crate) struct WithAdmin {
    pub(crate) admin: TokenHash,
    pub(crate) others: Arc<dyn Principals>,
}

impl Principals for WithAdmin {
    fn find<'a>(&'a self, token: &'a str, freshness: Freshness) -> BoxFuture<'a, Result<Option<Principal>, Problem>> {
        if TokenHash::of(token) == self.admin {
            let (name, rights) = ("the token in --admin-token-file".into(), Arc::new(Rights::all()));
            return future::ready(Ok(Some(Principal { name, proof: Proof::Operator, rights }))).boxed();
        }
        self.others.find(token, freshness)
    }

    fn redeem(&self, ticket: &str) -> Result<Option<Principal>, Problem> {
        self.others.redeem(ticket)
    }

    fn be_recent(&self) -> BoxFuture<'_, Result<(), Problem>> {
        self.others.be_recent()
    }

    fn check_unblocked(&self, principal: &Principal) -> Result<(), Problem> {
        self.others.check_unblocked(principal)
    }

    fn is_revoked(&self, principal: &Principal) -> Result<bool, Problem> {
        if principal.proof == Proof::Operator { Ok(false) } else { self.others.is_revoked(principal) }
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.others.changes()
    }
}

/// Whom a server trusts.
#[derive(Clone)]
pub enum Access {
    /// Everybody who reaches it: it listens on loopback, or on a socket that only its own user can open.
    Open,
    /// Only these principals.
    Guarded(Arc<dyn Principals>),
}

/// Says what a request needs. It must not allow more than the route behind the same path and method does.
pub type Rule = fn(&Method, &Uri) -> Result<Needed, Problem>;

/// The sender of a request that may pass.
pub(crate) struct Admission {
    pub(crate) principal: Principal,
    /// `None` if the sender has shown nothing that could be revoked.
    pub(crate) tenure: Option<Tenure>,
}

/// Checks that the sender of a request may make it. From then on, its body fails if the sender's token is revoked.
pub(crate) async fn admit(
    access: &Access,
    rule: Rule,
    request: &mut Request,
    client: Option<&Client>,
) -> Result<Admission, Problem> {
    let Access::Guarded(principals) = access else {
        refuse_proxied(request)?;
        return Ok(Admission { principal: Principal::local_operator(), tenure: None });
    };
    let needed = rule(request.method(), request.uri());
    if let Ok(Needed::Nothing) = needed {
        set_anonymous(client, true);
        return Ok(Admission { principal: Principal::unknown(), tenure: None });
    }
    // Watched from before the check, so that no change is missed.
    let changes = principals.changes();
    let freshness = freshness_for(request.method(), request.uri(), needed.as_ref().ok());
    let sender = identify(&**principals, request.method(), request.uri(), request.headers(), freshness).await;
    set_anonymous(client, sender.is_err());
    let principal = authorize_route(sender?, needed?, request.uri())?;
    let tenure =
        Tenure(Arc::new(Admitted { principals: Arc::clone(principals), principal: principal.clone(), changes }));
    if !request.body().is_end_stream() {
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = Body::new(UntilRevoked { body, tenure: tenure.clone(), began: Instant::now() });
    }
    Ok(Admission { principal, tenure: Some(tenure) })
}

/// Writes and linearizable reads of documents ask the cluster anyway.
fn freshness_for(method: &Method, uri: &Uri, needed: Option<&Needed>) -> Freshness {
    let reads_documents = matches!(needed, Some(Needed::Right(Right::Read(_)) | Needed::Some(_)));
    let mut parameters = uri.query().unwrap_or_default().split('&');
    let may_be_stale = parameters.any(|parameter| STALE_READS.iter().any(|start| parameter.starts_with(start)));
    if only_reads(method, uri) && (may_be_stale || !reads_documents) { Freshness::Any } else { Freshness::Recent }
}

/// Breaks off the response to a read once the sender's token is revoked.
pub(crate) fn until_revoked(response: Response, tenure: Option<Tenure>) -> Response {
    // An answer of known length is complete already.
    let Some(tenure) = tenure.filter(|_| response.body().size_hint().exact().is_none()) else { return response };
    let revoked = Box::pin(tenure.revoked());
    response.map(|body| {
        let parts = stream::unfold((body.into_data_stream(), revoked), |(mut body, mut revoked)| async {
            let part = tokio::select! {
                biased;
                problem = &mut revoked => Err(axum::Error::new(problem)),
                part = body.next() => part?,
            };
            Some((part, (body, revoked)))
        });
        Body::from_stream(parts)
    })
}

/// Tells when the sender's token is revoked. Handlers of long connections find it in the extensions of the request.
#[derive(Clone)]
pub struct Tenure(Arc<Admitted>);

struct Admitted {
    principals: Arc<dyn Principals>,
    principal: Principal,
    changes: watch::Receiver<u64>,
}

impl Tenure {
    /// Waits until the token is revoked.
    pub async fn revoked(self) -> Problem {
        let mut changes = self.0.changes.clone();
        loop {
            // Also looks from time to time, because a token can expire.
            if let Ok(Err(_)) = timeout(self.next_check(), changes.changed()).await {
                return std::future::pending().await;
            }
            if let Err(problem) = self.check() {
                return problem;
            }
        }
    }

    fn next_check(&self) -> Duration {
        let Proof::User(proof) = &self.0.principal.proof else { return TENURE_CHECKED_EVERY };
        let left = Duration::from_millis(proof.expires_ms.saturating_sub(SystemClock.now_ms()));
        left.clamp(TENURE_PAUSE_MIN, TENURE_CHECKED_EVERY)
    }

    fn check(&self) -> Result<(), Problem> {
        if !self.0.principals.is_revoked(&self.0.principal)? {
            return Ok(());
        }
        self.0.principals.check_unblocked(&self.0.principal)?;
        let detail = "the token has expired, or its issuer or key has changed: get a new one from the provider";
        Err(self.0.principal.user().map_or_else(unknown_token, |_| Problem::new(ProblemKind::Unauthenticated, detail)))
    }
}

/// The body of a request, which fails once the sender's token is revoked. Otherwise a thief could begin a request, and
/// finish it days after the revocation.
struct UntilRevoked {
    body: Body,
    tenure: Tenure,
    began: Instant,
}

impl HttpBody for UntilRevoked {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if self.tenure.0.changes.has_changed().unwrap_or(true) || self.began.elapsed() > self.tenure.next_check() {
            self.tenure.check().map_err(axum::Error::new)?;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn unknown_token() -> Problem {
    let detail = "the token is unknown, revoked or expired: an administrator can create another one";
    Problem::new(ProblemKind::Unauthenticated, detail)
}

/// The problem for a ticket that is not accepted.
#[must_use]
pub fn invalid_ticket() -> Problem {
    let detail =
        "the ticket is not valid, has expired, or its token is revoked: get a new one with POST /v1/sync/ticket";
    Problem::new(ProblemKind::Unauthenticated, detail)
}

pub(crate) fn ticket_in(uri: &Uri) -> Option<&str> {
    uri.query()?.split('&').find_map(|parameter| parameter.strip_prefix("ticket="))
}

/// Returns the sender of a request, if they have the rights for it.
///
/// # Errors
/// A problem that names the missing right.
pub fn authorize(principal: Principal, needed: Needed) -> Result<Principal, Problem> {
    match needed {
        Needed::Right(right) if !principal.rights.include(&right) => Err(principal.lacks(&right)),
        Needed::Some(collection) if !principal.rights.concern(collection.as_ref()) => {
            let part = collection.map(|collection| Entry { collection, prefix: String::new() });
            Err(principal.lacks(&Right::Read(part)))
        }
        Needed::SomeWrite(collection) if !principal.rights.allow_writes_in(&collection) => {
            Err(principal.lacks(&Right::Write(Some(Entry { collection, prefix: String::new() }))))
        }
        Needed::Nothing | Needed::Credentials | Needed::Right(_) | Needed::Some(_) | Needed::SomeWrite(_) => {
            Ok(principal)
        }
    }
}

/// Like [`authorize`]. A right with a selector is enough on the routes that check each document, and only there.
///
/// # Errors
/// The errors of [`authorize`].
#[doc(hidden)]
pub fn authorize_route(principal: Principal, needed: Needed, uri: &Uri) -> Result<Principal, Problem> {
    let path = || uri.path().split('/').skip(1).collect::<Vec<_>>();
    let passes = match &needed {
        Needed::Right(right) if principal.rights.have_selectors() && principal.rights.may_select(right) => matches!(
            path()[..],
            ["v1", "changes" | "conflicts"]
                | ["v1", "collections", _, "documents" | "query"]
                | ["v1", "collections", _, "documents", _]
                | ["v1", "collections", _, "documents", _, "conflicts" | "operations" | "history" | "undelete"]
        ),
        // The edge of a user who has lost all rights must hear of that.
        Needed::Some(None) if principal.user().is_some() => {
            matches!(path()[..], ["v1", "sync"] | ["v1", "sync", "frames", _])
        }
        _ => false,
    };
    if passes { Ok(principal) } else { authorize(principal, needed) }
}

/// Finds the sender of a request: by the token in the `Authorization` header (RFC 6750), or by the ticket with which a web
/// page opens a stream.
async fn identify(
    principals: &dyn Principals,
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
    freshness: Freshness,
) -> Result<Principal, Problem> {
    let unauthenticated = |detail: &str| Problem::new(ProblemKind::Unauthenticated, detail);
    let mut headers = headers.get_all(AUTHORIZATION).iter();
    let Some(header) = headers.next() else {
        let detail = "this server needs a token: send it as `Authorization: Bearer …`, or set SKERRY_TOKEN";
        let ticket = ticket_in(uri).filter(|_| takes_ticket(method, uri)).ok_or_else(|| unauthenticated(detail))?;
        // Strangers must not make the node ask its leader.
        principals.redeem(ticket)?.ok_or_else(invalid_ticket)?;
        principals.be_recent().await?;
        return principals.redeem(ticket)?.ok_or_else(invalid_ticket);
    };
    let (scheme, token) = header.to_str().ok().and_then(|header| header.split_once(' ')).unwrap_or_default();
    if headers.next().is_some() || !scheme.eq_ignore_ascii_case("bearer") {
        return Err(unauthenticated("the Authorization header must appear once and have the form `Bearer TOKEN`"));
    }
    principals.find(token.trim_start(), freshness).await?.ok_or_else(unknown_token)
}

fn takes_ticket(method: &Method, uri: &Uri) -> bool {
    match *method {
        Method::GET => uri.path() == AUTOMERGE || has_events(uri.path()) || is_download(uri.path()),
        Method::HEAD => is_download(uri.path()),
        _ => false,
    }
}

/// Through a proxy on the same machine, every visitor would be a local one.
fn refuse_proxied(request: &Request) -> Result<(), Problem> {
    let header = request.headers().keys().find(|name| PROXIED.contains(name));
    let sign = match header {
        Some(name) => format!("the header {name}"),
        // nginx speaks HTTP/1.0 to its upstreams by default.
        None if request.version() == Version::HTTP_10 => "HTTP/1.0".to_owned(),
        None => return Ok(()),
    };
    let detail = format!(
        "the request came through a proxy ({sign}), but this server trusts everybody who reaches it: start it with \
         --http-plain, so that it asks for tokens"
    );
    Err(Problem::new(ProblemKind::Proxied, detail))
}

/// The decoded segments of a path, as the router sees them.
///
/// # Errors
/// A problem if a segment is not UTF-8.
pub fn segments(uri: &Uri) -> Result<Vec<Cow<'_, str>>, Problem> {
    let path = uri.path().strip_prefix('/').unwrap_or_default();
    let decoded = path.split('/').map(|segment| percent_decode_str(segment).decode_utf8());
    decoded.collect::<Result<_, _>>().map_err(|_| Problem::new(ProblemKind::Malformed, "the path is not UTF-8"))
}

#[derive(Deserialize)]
struct RangeParameters {
    collection: Option<CollectionName>,
    #[serde(default)]
    prefix: String,
}

/// The part of a collection that the query names. `None` if it names no collection.
///
/// # Errors
/// A problem if the query is not valid.
pub fn part_in_query(uri: &Uri, collection: Option<CollectionName>) -> Result<Option<Entry>, Problem> {
    let Query(RangeParameters { collection: named, prefix }) = Query::try_from_uri(uri).map_err(|error| {
        Problem::new(ProblemKind::Malformed, format!("the query is not valid: {}", error.body_text()))
    })?;
    Ok(collection.or(named).map(|collection| Entry { collection, prefix }))
}

/// What the routes need that core nodes and edges share. `None` for all other routes.
///
/// # Errors
/// A problem if the path or the query is not valid.
pub fn of_shared_routes(method: &Method, uri: &Uri, segments: &[&str]) -> Result<Option<Needed>, Problem> {
    let is_read = method.is_safe();
    Ok(Some(match segments {
        ["healthz" | "readyz" | "openapi.json"] if is_read => Needed::Nothing,
        [""] | ["console", "assets", _] if is_read => Needed::Nothing,
        // The console checks each request that it makes for its visitor.
        ["console", "page" | "action" | "events"] => Needed::Credentials,
        ["metrics"] if is_read => Needed::Right(Right::Monitor),
        // The route checks the documents that its body names.
        ["v1", "transactions"] | ["v1", "transactions", _] | ["v1", "transactions", _, "commit"] => Needed::Some(None),
        // The route lists only the collections that the sender's rights concern.
        ["v1", "collections"] if is_read => Needed::Some(None),
        ["v1", "collections", collection] | ["v1", "collections", collection, "schema" | "rule"] if is_read => {
            Needed::Some(Some(collection.parse()?))
        }
        ["v1", "collections", collection, "documents"] if is_read => {
            Needed::Right(Right::Read(part_in_query(uri, Some(collection.parse()?))?))
        }
        // The route checks each document that its body names.
        ["v1", "collections", collection, "documents"] if method == Method::POST => {
            Needed::SomeWrite(collection.parse()?)
        }
        ["v1", "collections", collection, "query"] => {
            Needed::Right(Right::Read(part_in_query(uri, Some(collection.parse()?))?))
        }
        // The list counts documents of the whole collection.
        ["v1", "collections", collection, "indexes"] if is_read => {
            Needed::Right(Right::Read(Some(Entry { collection: collection.parse()?, prefix: String::new() })))
        }
        // The service checks the document of a file.
        ["v1", "attachments", "transfers", ..] => Needed::Credentials,
        ["v1", "collections", collection, "documents", _, "attachments"] => Needed::SomeWrite(collection.parse()?),
        ["v1", "collections", collection, "documents", _, "attachments", _] => Needed::Some(Some(collection.parse()?)),
        ["v1", "sync", "ticket"] if !is_read => Needed::Some(None),
        ["v1", "collections", collection, "documents", key]
        | ["v1", "collections", collection, "documents", key, "conflicts" | "operations" | "history" | "undelete"] => {
            let part = Some(Entry { collection: collection.parse()?, prefix: (*key).to_owned() });
            Needed::Right(if is_read { Right::Read(part) } else { Right::Write(part) })
        }
        _ => return Ok(None),
    }))
}
