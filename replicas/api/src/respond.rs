//! Builds the responses of the document routes. A document is sent as its stored bytes, and its version in headers.

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, ETAG, VARY};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Serialize;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{ConflictReport, DocumentChange, ETag, Listed, Page, Read, Stamp, VersionState, Written};

use crate::bodies::push_json;
use crate::cbor;
use crate::conditions::quoted;
use crate::extract::Format;
use crate::limits::{FALLBACK_BYTES_MAX, LARGE_REQUEST_BYTES_MIN};
use crate::memory::ANSWERS;
use crate::problem::ProblemResponse;
use crate::wire::{ListedBody, PageBody, WrittenBody, headers, media};

/// The media type of `/metrics`.
pub const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A response with a JSON body. It replaces `axum::Json`, whose feature is switched off: see the workspace's Cargo.toml.
pub struct Json<T>(
    /// The body.
    pub T,
);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        plain(&self.0, Format::Json)
    }
}

/// 200 with the document. Its version, open conflicts and fallback are in the headers.
pub(crate) fn document(read: &Read, format: Format) -> Result<Response, ProblemResponse> {
    let mut headers = version_headers(&read.stamp)?;
    if read.conflicts > 0 {
        headers.insert(headers::CONFLICTS, read.conflicts.into());
    }
    if let Some(reason) = &read.fallback {
        headers.insert(headers::FALLBACK, fallback_value(reason));
    }
    headers.insert(VARY, HeaderValue::from_static("accept"));
    headers.insert(CONTENT_TYPE, content_type(format));
    Ok(response(StatusCode::OK, headers, view_body(&read.view, format)?))
}

/// 304: the client already has this version.
pub(crate) fn not_modified(stamp: &Stamp) -> Result<Response, ProblemResponse> {
    Ok((StatusCode::NOT_MODIFIED, [(VARY, "accept")], version_headers(stamp)?).into_response())
}

/// 201 when the write created the document, else 200.
pub(crate) fn written(written: &Written, format: Format) -> Result<Response, ProblemResponse> {
    let status = match written.change {
        DocumentChange::Created => StatusCode::CREATED,
        DocumentChange::Updated | DocumentChange::Unchanged | DocumentChange::Deleted => StatusCode::OK,
    };
    let mut headers = written.stamp.as_ref().map_or_else(|| Ok(HeaderMap::new()), version_headers)?;
    if let Some(scn) = &written.deleted_at {
        headers.insert(headers::SCN, header_value(&headers::SCN, scn)?);
    }
    headers.insert(CONTENT_TYPE, content_type(format));
    Ok(response(status, headers, encoded(&WrittenBody::from(written), format).into()))
}

/// Reserves the memory for a large response. It has no time limit, because 429 would say that nothing was written.
pub(crate) async fn after_write(body: Vec<u8>) -> Bytes {
    match body.len() {
        ..LARGE_REQUEST_BYTES_MIN => body.into(),
        bytes => ANSWERS.reserve_patiently(bytes).await.hold(body),
    }
}

/// A tuple as a response would copy the headers into a second map.
fn response(status: StatusCode, headers: HeaderMap, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}

pub(crate) fn conflicts(conflicts: &ConflictReport, format: Format) -> Result<Response, ProblemResponse> {
    Ok((etag_headers(&conflicts.etag)?, plain(conflicts, format)).into_response())
}

/// The body of a page of documents. In JSON the stored bytes of each document are copied without parsing them.
pub(crate) fn page(page: &Page, format: Format) -> Result<Bytes, Problem> {
    if format == Format::Cbor {
        let listed = |listed: &Listed| {
            let Listed { key, etag, conflicts, view } = listed.clone();
            Ok(ListedBody { key, etag, conflicts, value: view.object()? })
        };
        let documents = page.documents.iter().map(listed).collect::<Result<_, Problem>>()?;
        return Ok(cbor::encode(&PageBody { documents, cursor: page.cursor.clone() }).into());
    }
    let mut body = b"{\"documents\":[".to_vec();
    for (at, listed) in page.documents.iter().enumerate() {
        body.extend_from_slice(if at == 0 { b"{\"key\":" } else { b",{\"key\":" });
        push_json(&mut body, &listed.key);
        body.extend_from_slice(b",\"etag\":");
        push_json(&mut body, &listed.etag);
        body.extend_from_slice(b",\"conflicts\":");
        push_json(&mut body, &listed.conflicts);
        body.extend_from_slice(b",\"value\":");
        body.extend_from_slice(listed.view.bytes());
        body.push(b'}');
    }
    body.extend_from_slice(b"],\"cursor\":");
    push_json(&mut body, &page.cursor);
    body.push(b'}');
    Ok(body.into())
}

/// The documents of a page as lines, each `{"key":…,"value":{…}}`.
pub(crate) fn lines(documents: &[Listed]) -> Bytes {
    let mut body = Vec::new();
    for listed in documents {
        body.extend_from_slice(b"{\"key\":");
        push_json(&mut body, &listed.key);
        body.extend_from_slice(b",\"value\":");
        body.extend_from_slice(listed.view.bytes());
        body.extend_from_slice(b"}\n");
    }
    body.into()
}

pub(crate) async fn route_not_found(uri: axum::http::Uri) -> ProblemResponse {
    let detail = format!("this server has no route {}; core nodes and edges have different routes", uri.path());
    Problem::new(ProblemKind::RouteNotFound, detail).into()
}

pub(crate) async fn method_not_allowed(method: axum::http::Method, uri: axum::http::Uri) -> ProblemResponse {
    Problem::new(ProblemKind::MethodNotAllowed, format!("{} does not support {method}", uri.path())).into()
}

pub(crate) fn content_type(format: Format) -> HeaderValue {
    HeaderValue::from_static(match format {
        Format::Json => media::JSON,
        Format::Cbor => media::CBOR,
        Format::Lines => media::LINES,
    })
}

fn plain(value: &impl Serialize, format: Format) -> Response {
    ([(CONTENT_TYPE, content_type(format))], encoded(value, format)).into_response()
}

pub(crate) fn encoded(value: &impl Serialize, format: Format) -> Vec<u8> {
    match format {
        Format::Cbor => cbor::encode(value),
        Format::Json | Format::Lines => serde_json::to_vec(value).expect("plain data serializes"),
    }
}

fn view_body(view: &View, format: Format) -> Result<Body, Problem> {
    match format {
        Format::Cbor => Ok(Body::from(cbor::encode(&view.object()?))),
        Format::Json | Format::Lines => Ok(Body::from(view.bytes().clone())),
    }
}

fn version_headers(stamp: &Stamp) -> Result<HeaderMap, Problem> {
    let mut headers = HeaderMap::with_capacity(8);
    headers.extend(etag_headers(&stamp.etag)?);
    if let Some(scn) = &stamp.scn {
        headers.insert(headers::SCN, header_value(&headers::SCN, scn)?);
    }
    if let Some(id) = &stamp.automerge {
        headers.insert(headers::AUTOMERGE_URL, header_value(&headers::AUTOMERGE_URL, &id.url())?);
    }
    headers.insert(headers::POLICY, header_value(&headers::POLICY, &stamp.policy)?);
    headers.insert(
        headers::STATE,
        HeaderValue::from_static(match stamp.state {
            VersionState::Committed => "committed",
            VersionState::Provisional => "provisional",
        }),
    );
    Ok(headers)
}

/// The headers `ETag` and `Skerry-ETag`.
///
/// # Errors
/// A problem if a header cannot carry the tag.
pub fn etag_headers(etag: &ETag) -> Result<[(HeaderName, HeaderValue); 2], Problem> {
    let value = header_value(&ETAG, &quoted(etag))?;
    Ok([(ETAG, value.clone()), (headers::ETAG, value)])
}

pub(crate) fn header_value(name: &HeaderName, text: &str) -> Result<HeaderValue, Problem> {
    HeaderValue::from_str(text).map_err(|_| Problem::new(ProblemKind::Internal, format!("{name} would be {text:?}")))
}

/// The reason comes from a plugin and can be any text. It is cut to [`FALLBACK_BYTES_MAX`], and percent-encoded where a
/// header cannot carry it.
fn fallback_value(reason: &str) -> HeaderValue {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    let end = (0..=reason.len().min(FALLBACK_BYTES_MAX)).rev().find(|&at| reason.is_char_boundary(at)).unwrap_or(0);
    let text = utf8_percent_encode(&reason[..end], ESCAPED).to_string();
    HeaderValue::from_str(&text).expect("only visible ASCII and spaces are left")
}
