//! Extractors for the path, the query and the body of document requests. A request that is rejected is answered with a
//! [`Problem`], never with a text of axum.

use std::str::FromStr;
use std::sync::LazyLock;

use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Uri};
use bytes::Bytes;
use http_body_util::Limited;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use skerry_model::limits::DOCUMENT_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{CollectionName, IndexName, document};
use skerry_pool::{Pool, PoolName, Size};

use crate::cbor;
use crate::limits::{DOCUMENT_BODY_BYTES_MAX, LARGE_REQUEST_BYTES_MIN, PARSERS, UNRESERVED_VALUE_BYTES_MAX};
use crate::memory::{Reserved, VALUES};
use crate::payload::{self, Unread};
use crate::problem::ProblemResponse;
use crate::wire::media;

/// The document that the path names. Path segments are percent-decoded, so a key may contain any character.
pub struct AtDocument(
    /// The address of the document.
    pub Address,
);

impl<S: Send + Sync> FromRequestParts<S> for AtDocument {
    type Rejection = ProblemResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ProblemResponse> {
        let path: Result<Path<(String, String)>, PathRejection> = Path::from_request_parts(parts, state).await;
        let Path((collection, key)) = path.map_err(|error| malformed("the path", &error.body_text()))?;
        Ok(Self(Address { collection: collection.parse()?, key: key.parse()? }))
    }
}

/// The index that the path names.
pub struct AtIndex {
    /// The collection of the index.
    pub collection: CollectionName,
    /// The name within that collection.
    pub name: IndexName,
}

impl<S: Send + Sync> FromRequestParts<S> for AtIndex {
    type Rejection = ProblemResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ProblemResponse> {
        let path: Result<Path<(String, String)>, PathRejection> = Path::from_request_parts(parts, state).await;
        let Path((collection, name)) = path.map_err(|error| malformed("the path", &error.body_text()))?;
        Ok(Self { collection: collection.parse()?, name: name.parse()? })
    }
}

/// The only name or id in the path.
pub struct Named<T>(
    /// The name.
    pub T,
);

impl<T: FromStr<Err: Into<Problem>>, S: Send + Sync> FromRequestParts<S> for Named<T> {
    type Rejection = ProblemResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ProblemResponse> {
        let path: Result<Path<String>, PathRejection> = Path::from_request_parts(parts, state).await;
        let Path(name) = path.map_err(|error| malformed("the path", &error.body_text()))?;
        Ok(Self(name.parse().map_err(Into::into)?))
    }
}

/// The parameters of the query. `T` must deny unknown fields, so that a misspelt parameter is rejected by name.
pub struct Parameters<T>(
    /// The parameters.
    pub T,
);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Parameters<T> {
    type Rejection = ProblemResponse;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ProblemResponse> {
        Ok(Self(parse_query(&parts.uri)?))
    }
}

/// Like [`Parameters`], where all parameters are optional.
pub(crate) fn optional_parameters<T: DeserializeOwned + Default>(uri: &Uri) -> Result<T, Problem> {
    uri.query().map_or_else(|| Ok(T::default()), |_| parse_query(uri))
}

fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T, Problem> {
    let Query(parameters) = Query::try_from_uri(uri).map_err(|error| malformed("the query", &error.body_text()))?;
    Ok(parameters)
}

/// The query of a route that takes no parameters.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoParameters {}

fn malformed(place: &str, reason: &str) -> Problem {
    let reason = reason.strip_prefix("Failed to deserialize query string: ").unwrap_or(reason);
    Problem::new(ProblemKind::Malformed, format!("{place} is not valid: {reason}"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Cbor,
    /// One JSON value per line.
    Lines,
}

impl Format {
    const fn media_type(self) -> &'static str {
        match self {
            Self::Json => media::JSON,
            Self::Cbor => media::CBOR,
            Self::Lines => media::LINES,
        }
    }

    /// The offered format that the client prefers (RFC 9110, section 12.5.1). On a tie, a format that the client names
    /// exactly wins, then the first one offered. A client that accepts none of them also gets the first one offered.
    pub(crate) fn wanted(headers: &HeaderMap, offered: &[Self]) -> Self {
        let ranges: Vec<_> = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
        let mut best = (0, 0, offered[0]);
        for &format in offered {
            let (quality, precision) = preference(&ranges, format.media_type());
            if quality > 0 && (quality, precision) > (best.0, best.1) {
                best = (quality, precision, format);
            }
        }
        best.2
    }
}

/// The quality that a client gives a media type, in thousandths, and how exactly the client named the type (0: not at
/// all).
fn preference(accept: &[&str], media_type: &str) -> (u16, u8) {
    let mut found = (0, 0);
    for range in accept.iter().flat_map(|line| line.split(',')) {
        let mut parts = range.split(';').map(str::trim);
        let range = parts.next().unwrap_or_default();
        let precision = match range {
            _ if range.eq_ignore_ascii_case(media_type) => 3,
            "application/*" => 2,
            "*/*" => 1,
            _ => continue,
        };
        if precision > found.1 {
            let quality = parts.find_map(|part| part.strip_prefix("q=")).map_or(1000, thousandths);
            found = (quality, precision);
        }
    }
    found
}

/// Converts a quality value. Malformed values count as 1.
fn thousandths(quality: &str) -> u16 {
    let digits = match quality.split_once('.') {
        Some(("0", digits)) if digits.len() <= 3 => digits,
        None if quality == "0" => "",
        _ => return 1000,
    };
    format!("{digits:0<3}").parse().unwrap_or(1000)
}

/// The whole body of a request. As an extractor, it is the body of a request for one document.
pub(crate) struct Body {
    bytes: Bytes,
    media_type: Option<HeaderValue>,
    check_json: JsonCheck,
}

/// A further check of a body that is valid JSON.
type JsonCheck = fn(&[u8]) -> Result<(), Problem>;

impl<S: Send + Sync> FromRequest<S> for Body {
    type Rejection = ProblemResponse;

    async fn from_request(request: Request, _state: &S) -> Result<Self, ProblemResponse> {
        let (head, body) = request.into_parts();
        Ok(Self::of_document(&head.headers, body).await?)
    }
}

pub(crate) struct Parsed<T = Value> {
    pub(crate) value: T,
    /// The memory reserved for `value`, to be kept until the request is answered. `None` for a small value.
    pub(crate) memory: Option<Reserved>,
}

/// Limits how many large bodies are parsed at the same time.
pub(crate) static PARSING: LazyLock<Pool> = LazyLock::new(|| Pool::new(PoolName::Requests, Size::of(PARSERS)));

/// A body may be longer than its document, because of spaces and escapes.
static DOCUMENT_REQUEST: LazyLock<String> =
    LazyLock::new(|| format!("a request with one document; the document itself may have {DOCUMENT_BYTES_MAX} bytes"));

impl Body {
    pub(crate) fn of_document(
        headers: &HeaderMap,
        body: axum::body::Body,
    ) -> impl Future<Output = Result<Self, Problem>> {
        Self::read(headers, body, DOCUMENT_BODY_BYTES_MAX, &DOCUMENT_REQUEST)
    }

    /// Reads a body of at most `bytes_max`. The error for a longer body names that as the limit for `subject`.
    pub(crate) async fn read(
        headers: &HeaderMap,
        body: axum::body::Body,
        bytes_max: usize,
        subject: &str,
    ) -> Result<Self, Problem> {
        payload::refuse_encoded(headers)?;
        let media_type = headers.get(CONTENT_TYPE).cloned();
        let limited = axum::body::Body::new(Limited::new(body, bytes_max));
        let bytes = payload::read(limited).await.map_err(|error| match error {
            Unread::TooLong => {
                let detail = format!("the body is longer than {bytes_max} bytes, the limit for {subject}");
                Problem::new(ProblemKind::TooLarge, detail)
            }
            Unread::Problem(problem) => problem,
        })?;
        Ok(Self { bytes, media_type, check_json: |_| Ok(()) })
    }

    pub(crate) fn checking_json(self, check_json: JsonCheck) -> Self {
        Self { check_json, ..self }
    }

    /// Parses the body as CBOR, or as JSON when its Content-Type is one of `json_types` or missing. A large body is
    /// parsed on a thread for blocking work.
    pub(crate) fn value(self, json_types: &'static [&'static str]) -> impl Future<Output = Result<Parsed, Problem>> {
        self.converted(json_types, Ok)
    }

    /// Like [`Self::value`], and converts the value on the same thread.
    pub(crate) async fn converted<T: Send + 'static>(
        self,
        json_types: &'static [&'static str],
        convert: fn(Value) -> Result<T, Problem>,
    ) -> Result<Parsed<T>, Problem> {
        if self.named_type() != media::CBOR {
            crate::rounding::note(&self.bytes);
        }
        if self.bytes.len() < LARGE_REQUEST_BYTES_MIN {
            let value = self.parse(json_types)?;
            // A larger value is dropped and parsed again, so that it takes no memory while it waits.
            if memory_of(&value) <= UNRESERVED_VALUE_BYTES_MAX {
                return Ok(Parsed { value: convert(value)?, memory: None });
            }
        }
        let _turn = PARSING.take(1).await;
        let parsing = tokio::task::spawn_blocking(move || {
            let value = self.parse(json_types)?;
            let bytes = memory_of(&value);
            Ok::<_, Problem>((convert(value)?, bytes))
        });
        let (value, bytes) = parsing.await.map_err(|_panic| malformed("the body", "it cannot be parsed"))??;
        Ok(Parsed { value, memory: Some(VALUES.reserve(bytes).await?) })
    }

    /// The bytes of a body that is empty or sent as JSON.
    pub(crate) fn json_text(self) -> Result<Bytes, Problem> {
        let named = self.named_type();
        if self.bytes.is_empty() || named == media::JSON {
            return Ok(self.bytes);
        }
        let detail = format!("the Content-Type is {named:?}, this route accepts {}", media::JSON);
        Err(Problem::new(ProblemKind::UnsupportedMediaType, detail))
    }

    fn named_type(&self) -> String {
        let named = self.media_type.as_ref().map_or(Ok(media::JSON), |value| value.to_str());
        named.unwrap_or_default().split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
    }

    fn parse(&self, json_types: &[&str]) -> Result<Value, Problem> {
        let named = self.named_type();
        if named == media::CBOR {
            return cbor::decode(&self.bytes).map_err(|error| Problem::new(ProblemKind::Malformed, error.to_string()));
        }
        if !json_types.contains(&named.as_str()) {
            let taken = json_types.join(", ");
            let detail = format!("the Content-Type is {named:?}, this route accepts {taken} and {}", media::CBOR);
            return Err(Problem::new(ProblemKind::UnsupportedMediaType, detail));
        }
        // A file from Windows may begin with a byte order mark, which RFC 8259 lets a parser ignore.
        let text = self.bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.bytes);
        let value = document::parse_value(text).map_err(|error| match error {
            document::Error::Syntax(error) => malformed_json(&error),
            error => error.into(),
        })?;
        (self.check_json)(text)?;
        Ok(value)
    }
}

/// Estimates the memory that a value has allocated, in bytes.
#[must_use]
pub fn memory_of(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len(),
        Value::Array(items) => items.capacity() * size_of::<Value>() + items.iter().map(memory_of).sum::<usize>(),
        Value::Object(fields) => memory_of_fields(fields),
    }
}

/// Like [`memory_of`], for an object.
#[must_use]
pub fn memory_of_fields(fields: &Map<String, Value>) -> usize {
    /// A node of a `BTreeMap` has room for this many fields, even if the map has only one. Nodes may be half empty.
    const NODE_FIELDS: usize = 11;
    let room = (2 * fields.len()).next_multiple_of(NODE_FIELDS) * size_of::<(String, Value)>();
    room + fields.iter().map(|(name, field)| name.len() + memory_of(field)).sum::<usize>()
}

fn malformed_json(error: &serde_json::Error) -> Problem {
    Problem::new(ProblemKind::Malformed, format!("the body is not valid JSON: {}", document::syntax(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_wanted(accept: &[&str], expected: Format) {
        let headers = accept.iter().map(|line| (ACCEPT, line.parse().unwrap())).collect();
        assert_eq!(Format::wanted(&headers, &[Format::Json, Format::Cbor, Format::Lines]), expected, "{accept:?}");
    }

    #[tokio::test]
    async fn a_short_body_of_many_objects_reserves_memory() {
        let reserves = async |item: &str| {
            let body = Body {
                bytes: format!("[{}]", [item; 5_000].join(",")).into(),
                media_type: None,
                check_json: |_| Ok(()),
            };
            body.value(&[media::JSON]).await.unwrap().memory.is_some()
        };
        assert!(reserves(r#"{"":0}"#).await);
        assert!(!reserves("123456").await);
    }

    #[test]
    fn formats_are_negotiated() {
        check_wanted(&[], Format::Json);
        check_wanted(&["*/*"], Format::Json);
        check_wanted(&["text/html"], Format::Json);
        check_wanted(&["application/cbor"], Format::Cbor);
        check_wanted(&["application/cbor, */*"], Format::Cbor);
        check_wanted(&["application/cbor;q=0.5, application/json"], Format::Json);
        check_wanted(&["application/cbor;q=0.5", "application/json;q=0.25"], Format::Cbor);
        check_wanted(&["application/x-ndjson"], Format::Lines);
        check_wanted(&["Application/X-NDJSON; charset=utf-8"], Format::Lines);
        check_wanted(&["application/json;q=0, */*;q=0.1"], Format::Cbor);
        check_wanted(&["application/cbor;q=0"], Format::Json);
    }
}
