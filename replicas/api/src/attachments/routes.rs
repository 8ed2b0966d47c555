//! The routes for attachments, the same on core nodes and edges.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::{Body, HttpBody as _};
use axum::extract::rejection::PathRejection;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::header::{self, CONTENT_RANGE, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_model::attachment::{Attachment, PART_BYTES, check_size};
use skerry_model::compat::reason::Reason;
use skerry_model::engine::Write;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, ETag};
use skerry_pool::Tenant;

use super::bodies::Attached;
use super::upload::Upload;
use super::{Answer, FILE_FRAME_BYTES_MAX, FileCall, FileEnd, FileId, FileReply, FileRequest, Parts, TRANSFERS, read};
use super::{Naming, unavailable};
use crate::access::Principal;
use crate::extract::{AtDocument, NoParameters, Parameters};
use crate::limits::FILE_NAME_BYTES_MAX;
use crate::memory;
use crate::openapi::OpenApi;
use crate::payload::{RawBody, refuse_encoded};
use crate::problem::ProblemResponse;
use crate::respond::Json;
use crate::wire::media;

const FILES: &str = "/v1/collections/{collection}/documents/{key}/attachments";
const FILE: &str = "/v1/collections/{collection}/documents/{key}/attachments/{file}";
const BYTES: &str = "application/octet-stream";
/// The console has the same origin, so no file may run as a page. No cache may keep a file, because an erasure would miss it.
const DOWNLOAD: [(HeaderName, &str); 5] = [
    (CONTENT_TYPE, BYTES),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
    (header::ACCEPT_RANGES, "bytes"),
    (header::CACHE_CONTROL, "no-store, no-transform"),
];

/// The files of a server. It checks the rights of the sender.
pub trait FileService: Send + Sync + 'static {
    fn call<'a>(&'a self, sender: &'a Principal, call: FileCall) -> BoxFuture<'a, Answer<FileReply>>;

    /// Refuses writes that name these files, if the sender's quota has no room for all copies that they need.
    fn check_copies<'a>(&'a self, _sender: &'a Principal, _named: &'a [NamedFiles]) -> BoxFuture<'a, Answer<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Stores a file that the document is about to name. The client has announced `bytes_min`. Callers wait for the result, so
    /// that a failed upload is cleaned up.
    fn attach<'a>(
        &'a self,
        sender: &'a Principal,
        at: Address,
        parts: Parts<'a>,
        bytes_min: u64,
    ) -> BoxFuture<'a, Answer<Attachment>>;
}

/// A document, and the files that a write to it names.
pub type NamedFiles = (Address, Vec<Attachment>);

type Service = Arc<dyn FileService>;

/// `None` at an edge, whose replica requests copies itself.
#[derive(Clone, Default)]
pub(crate) struct MaybeFiles(pub(crate) Option<Service>);

impl MaybeFiles {
    /// Requests copies of the files whose names these writes copy from other documents. The writes succeed or fail together.
    pub(crate) async fn request_copies(&self, sender: Option<&Principal>, writes: &[(&Address, &Write)]) -> Answer<()> {
        let Some((files, sender)) = self.0.as_ref().zip(sender) else { return Ok(()) };
        let named = writes.iter().map(|(at, write)| (*at, Attachment::named_in_write(write)));
        let named = Vec::from_iter(named.filter(|(_, names)| !names.is_empty()).map(|(at, names)| (at.clone(), names)));
        if named.iter().map(|(_, names)| names.len()).sum::<usize>() > 1 {
            files.check_copies(sender, &named).await.or_else(for_writer)?;
        }
        for (at, names) in named {
            files
                .call(sender, FileCall::Copy { at, names, naming: Naming::Later })
                .await
                .map(drop)
                .or_else(for_writer)?;
        }
        Ok(())
    }
}

/// Keeps the problems of a copy that stop its write. The write reports a missing right or collection in its own words.
fn for_writer(problem: Problem) -> Answer<()> {
    match problem.kind {
        ProblemKind::Unavailable => Err(unavailable(problem.detail)),
        _ if Reason::of(&problem) == Some(Reason::OverQuota) => Err(problem),
        _ => Ok(()),
    }
}

pub fn routes(service: Service) -> Router {
    Router::new()
        .route(FILES, post(attach))
        .route(FILE, get(download))
        .route(TRANSFERS, post(transfer).layer(DefaultBodyLimit::max(FILE_FRAME_BYTES_MAX)))
        .with_state(service)
}

pub fn describe_routes(api: &mut OpenApi) {
    use ProblemKind::{
        Changed, CollectionNotFound, DocumentNotFound, NotWritableHere, PastHorizon, PreconditionFailed, Refused,
    };
    let mut attach = api.post(FILES, "Stores a file, and returns the name that the document must then contain");
    attach.takes_as(BYTES).answers::<Attached>(201).problems(&[CollectionNotFound, NotWritableHere]);
    let mut file = api.get(FILE, "Reads a file that the document names");
    file.query::<DownloadParameters>()
        .answers_as(200, BYTES)
        .answers_as(206, BYTES)
        .answers_empty(304)
        .answers_empty(416);
    file.problems(&[CollectionNotFound, DocumentNotFound, Changed, PastHorizon, PreconditionFailed, Refused]);
    api.post(TRANSFERS, "Carries out one step of a transfer that can be resumed")
        .takes_as(media::CBOR)
        .answers_as(200, media::CBOR);
}

/// Whether `GET` for this path reads a file.
pub(crate) fn is_download(path: &str) -> bool {
    matches!(Vec::from_iter(path.split('/'))[..], ["", "v1", "collections", _, "documents", _, "attachments", _])
}

pub async fn transfer(
    State(service): State<Service>,
    Extension(sender): Extension<Principal>,
    RawBody(frame): RawBody,
) -> Result<Response, ProblemResponse> {
    let call = FileCall::decode(&frame)?;
    let bytes = match &call {
        FileCall::File { file, request: FileRequest::Read { .. }, .. } => part_bytes_max(&file.name),
        FileCall::File { .. } | FileCall::Linked { .. } | FileCall::Copy { .. } => frame.len(),
    };
    let reserved = memory::FILES.reserve(bytes).await?;
    drop(frame);
    let reply = FileReply::encode(&service.call(&sender, call).await);
    Ok(([(CONTENT_TYPE, media::CBOR)], reserved.hold(reply)).into_response())
}

async fn attach(
    State(service): State<Service>,
    Extension(sender): Extension<Principal>,
    AtDocument(at): AtDocument,
    _: Parameters<NoParameters>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<Attached>), ProblemResponse> {
    refuse_encoded(&headers)?;
    if headers.get(CONTENT_TYPE).is_some_and(|named| named.as_bytes().starts_with(b"multipart/form-data")) {
        return Err(
            Problem::new(ProblemKind::UnsupportedMediaType, "send the file itself as the body, not a form").into()
        );
    }
    let bytes_min = body.size_hint().lower();
    check_size(bytes_min)?;
    // The task goes on if the client leaves.
    let storing = async move { service.attach(&sender, at, Upload::parts(body), bytes_min).await };
    let name =
        tokio::spawn(Tenant::carry(storing)).await.map_err(|_| unavailable("the upload has failed: try again"))??;
    Ok((StatusCode::CREATED, Json(Attached { attachment: name.into() })))
}

fn part_bytes_max(name: &Attachment) -> usize {
    name.whole().len().min(PART_BYTES)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DownloadParameters {
    /// The moment at which the document named the file.
    as_of: Option<String>,
    /// The name under which a browser saves the file.
    filename: Option<String>,
    /// Takes the place of a token.
    #[serde(rename = "ticket")]
    _ticket: Option<String>,
}

struct Download {
    service: Service,
    sender: Principal,
    file: FileId,
    as_of: Option<String>,
    /// From the second request on, the response has begun and cannot be refused any more.
    has_begun: AtomicBool,
}

impl FileEnd for Download {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>> {
        Box::pin(async move {
            let Self { service, sender, file, as_of, has_begun } = self;
            let reserved = match has_begun.swap(true, Ordering::Relaxed) {
                true => memory::FILES.reserve_patiently(part_bytes_max(&file.name)).await,
                false => memory::FILES.reserve(part_bytes_max(&file.name)).await?,
            };
            let reply =
                service.call(sender, FileCall::File { file: file.clone(), as_of: as_of.clone(), request }).await?;
            Ok(FileReply::Bytes(reserved.hold(reply.bytes()?)))
        })
    }
}

async fn download(
    State(service): State<Service>,
    Extension(sender): Extension<Principal>,
    path: Result<Path<(String, String, String)>, PathRejection>,
    Parameters(DownloadParameters { as_of, filename, .. }): Parameters<DownloadParameters>,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    let Path((collection, key, name)) =
        path.map_err(|error| Problem::new(ProblemKind::Malformed, error.body_text()))?;
    let name: Attachment = name.parse()?;
    let (size, tag) = (name.whole().end, format!("\"{}\"", name.hash()));
    let file = FileId { at: Address::new(&collection, &key)?, name };
    let source = Download { service, sender, file, as_of, has_begun: AtomicBool::new(false) };
    let disposition = (header::CONTENT_DISPOSITION, disposition(filename.as_deref())?);
    let conditions = crate::conditions::parse(&headers)?;
    let version = ETag(name.hash());
    if !conditions.hold(Some(&version)) {
        // A missing file or right comes first (RFC 9110, section 13.2.1).
        source.ask(FileRequest::List).await?;
        if !(Conditions { if_none_match: None, ..conditions }).hold(Some(&version)) {
            let detail = format!("the file has the tag {tag}, which If-Match does not name");
            return Err(Problem::new(ProblemKind::PreconditionFailed, detail).into());
        }
        return Ok((StatusCode::NOT_MODIFIED, DOWNLOAD, [(header::ETAG, tag), disposition]).into_response());
    }
    let is_same_file = headers.get(header::IF_RANGE).is_none_or(|known| known == &tag);
    let wanted =
        headers.get(header::RANGE).filter(|_| is_same_file).and_then(|text| byte_range(text.to_str().ok()?, size));
    if wanted.as_ref().is_some_and(Range::is_empty) {
        return Ok((StatusCode::RANGE_NOT_SATISFIABLE, [(CONTENT_RANGE, format!("bytes */{size}"))]).into_response());
    }
    let partial =
        wanted.as_ref().map(|range| [(CONTENT_RANGE, format!("bytes {}-{}/{size}", range.start, range.end - 1))]);
    let (status, range) = wanted.map_or((StatusCode::OK, name.whole()), |range| (StatusCode::PARTIAL_CONTENT, range));
    let described = [(header::ETAG, tag), (header::CONTENT_LENGTH, range.len().to_string()), disposition];
    // The first part decides the status. After a later error, the body is shorter than its stated length.
    let mut parts = read(source, range);
    let first = parts.try_next().await?;
    Ok((status, DOWNLOAD, described, partial, Body::from_stream(stream::iter(first.map(Ok)).chain(parts)))
        .into_response())
}

/// The header `Content-Disposition` (RFC 6266). Browsers ignore the attribute `download` of a link to another origin.
fn disposition(filename: Option<&str>) -> Answer<String> {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    let Some(filename) = filename else { return Ok("attachment".to_owned()) };
    if !(1..=FILE_NAME_BYTES_MAX).contains(&filename.len()) || filename.contains(char::is_control) {
        let detail = format!("filename must have 1 to {FILE_NAME_BYTES_MAX} bytes, without control characters");
        return Err(Problem::new(ProblemKind::Malformed, detail));
    }
    Ok(format!("attachment; filename*=UTF-8''{}", utf8_percent_encode(filename, ESCAPED)))
}

/// One range (RFC 9110, section 14.1.2). `None` if the header is to be ignored.
#[must_use]
pub fn byte_range(header: &str, size: usize) -> Option<Range<usize>> {
    let number = |text: &str| text.parse::<usize>().ok();
    Some(match header.strip_prefix("bytes=")?.trim().split_once('-')? {
        ("", length) => size.saturating_sub(number(length)?)..size,
        (first, "") => number(first)?..size,
        (first, last) => number(first)?..size.min(number(last)?.saturating_add(1)),
    })
}
