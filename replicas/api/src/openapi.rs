//! Describes the routes of a server in an OpenAPI 3.1 document. Each module with routes describes them next to them. The
//! schemas come from the types of bodies and queries, and the rights from the rule that guards the routes. In debug
//! builds, the status of every answer is compared with the description.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::get;
use bytes::Bytes;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};
use skerry_channel::rights::Right;
use skerry_model::problem::ProblemKind;

use crate::access::{Access, Needed, Rule};
use crate::problem::ProblemBody;
use crate::problem::{status, title};
use crate::routes;
use crate::wire::media;

/// Problems that every route can answer with.
const OF_ALL_ROUTES: [ProblemKind; 8] = [
    ProblemKind::Malformed,
    ProblemKind::Unauthenticated,
    ProblemKind::Forbidden,
    ProblemKind::NotAllowed,
    ProblemKind::Proxied,
    ProblemKind::Overloaded,
    ProblemKind::Internal,
    ProblemKind::Unavailable,
];

/// Problems that every route can answer with that changes something.
const OF_CHANGES: [ProblemKind; 4] =
    [ProblemKind::TooLarge, ProblemKind::UnsupportedMediaType, ProblemKind::Refused, ProblemKind::DiskFull];

/// The description of a server's routes.
pub struct OpenApi {
    schemas: SchemaGenerator,
    /// The schema for each `{name}` in a path.
    segments: BTreeMap<&'static str, Value>,
    rule: Rule,
    is_open: bool,
    paths: Map<String, Value>,
}

impl OpenApi {
    /// Describes a server that trusts `access`, and whose routes need what `rule` says.
    #[must_use]
    pub fn new(access: &Access, rule: Rule) -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = "/components/schemas".into();
            settings.meta_schema = None;
        });
        let (is_open, segments, paths) = (matches!(access, Access::Open), BTreeMap::new(), Map::new());
        Self { schemas: settings.into_generator(), segments, rule, is_open, paths }
    }

    /// Sets the schema of the path parameter `name`, for the routes that are described after this call.
    pub fn segment<T: JsonSchema>(&mut self, name: &'static str) -> &mut Self {
        self.segments.insert(name, self.schemas.subschema_for::<T>().to_value());
        self
    }

    /// Describes `GET` for a path.
    pub fn get(&mut self, path: &str, summary: &str) -> Operation<'_> {
        self.operation(&Method::GET, path, summary, &[])
    }

    /// Describes `PUT` for a path.
    pub fn put(&mut self, path: &str, summary: &str) -> Operation<'_> {
        self.operation(&Method::PUT, path, summary, &OF_CHANGES)
    }

    /// Describes `PATCH` for a path.
    pub fn patch(&mut self, path: &str, summary: &str) -> Operation<'_> {
        self.operation(&Method::PATCH, path, summary, &OF_CHANGES)
    }

    /// Describes `POST` for a path.
    pub fn post(&mut self, path: &str, summary: &str) -> Operation<'_> {
        self.operation(&Method::POST, path, summary, &OF_CHANGES)
    }

    /// Describes `DELETE` for a path.
    pub fn delete(&mut self, path: &str, summary: &str) -> Operation<'_> {
        self.operation(&Method::DELETE, path, summary, &OF_CHANGES)
    }

    fn operation(&mut self, method: &Method, path: &str, summary: &str, problems: &[ProblemKind]) -> Operation<'_> {
        let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let parameters = names.map(|name| {
            let schema = self.segments.get(name).cloned().unwrap_or_else(|| json!({ "type": "string" }));
            json!({ "name": name, "in": "path", "required": true, "schema": schema })
        });
        let parameters: Vec<_> = parameters.collect();
        let security = self.security(method, path);
        let described = &mut self.paths.entry(path).or_insert_with(|| json!({}))[method.as_str().to_ascii_lowercase()];
        *described = json!({ "summary": summary, "parameters": parameters, "security": security, "responses": {} });
        let mut operation = Operation { schemas: &mut self.schemas, described };
        operation.problems(&OF_ALL_ROUTES).problems(problems);
        operation
    }

    /// The right that a request needs, as the name of a role. An open server asks for no token, but takes one.
    fn security(&self, method: &Method, path: &str) -> Value {
        let example: Uri = path.replace(['{', '}'], "").parse().expect("the paths of routes are valid URIs");
        let roles: &[&str] = match (self.rule)(method, &example) {
            Ok(Needed::Nothing) => return json!([]),
            Ok(Needed::Credentials) => &[],
            Ok(Needed::Some(_) | Needed::Right(Right::Read(_))) => &["read"],
            Ok(Needed::SomeWrite(_) | Needed::Right(Right::Write(_))) => &["write"],
            Ok(Needed::Right(Right::Monitor)) => &["monitor"],
            Ok(Needed::Right(Right::Peer)) => &["peer"],
            Ok(Needed::Right(Right::Admin)) | Err(_) => &["admin"],
        };
        if self.is_open { json!([{}, { "token": roles }]) } else { json!([{ "token": roles }]) }
    }

    /// Serves the document at `/openapi.json`, beside the routes that it describes.
    pub fn serve(mut self, title: &str, router: Router) -> Router {
        self.get("/openapi.json", "This document").answers::<Map<String, Value>>(200);
        let document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": title,
                "version": env!("CARGO_PKG_VERSION"),
                "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
            },
            "paths": self.paths,
            "components": {
                "schemas": self.schemas.take_definitions(true),
                "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            },
        });
        let body = Bytes::from(document.to_string());
        let router = router.route("/openapi.json", get(async move || ([(CONTENT_TYPE, media::JSON)], body.clone())));
        if cfg!(debug_assertions) {
            router.layer(middleware::from_fn_with_state(Arc::new(document), check_status))
        } else {
            router
        }
    }
}

/// The description of one route and method.
pub struct Operation<'a> {
    schemas: &'a mut SchemaGenerator,
    described: &'a mut Value,
}

impl Operation<'_> {
    /// The parameters of the query are the fields of `T`.
    pub fn query<T: JsonSchema>(&mut self) -> &mut Self {
        let schema = T::json_schema(self.schemas).to_value();
        let is_required = |name: &String| schema["required"].as_array().is_some_and(|all| all.contains(&json!(name)));
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let (required, field) = (is_required(name), without_null(field));
            self.parameter(json!({ "name": name, "in": "query", "required": required, "schema": field }));
        }
        self
    }

    /// A header that a request may have, and the regular expression that it matches.
    pub fn header(&mut self, name: &str, pattern: &str) -> &mut Self {
        let schema = json!({ "type": "string", "pattern": pattern });
        self.parameter(json!({ "name": name, "in": "header", "required": false, "schema": schema }))
    }

    fn parameter(&mut self, parameter: Value) -> &mut Self {
        self.described["parameters"].as_array_mut().expect("an operation begins with a list").push(parameter);
        self
    }

    /// The body is `T` as JSON.
    pub fn takes<T: JsonSchema>(&mut self) -> &mut Self {
        let schema = self.schemas.subschema_for::<T>();
        self.body(media::JSON, json!({ "schema": schema }))
    }

    /// The body can have this media type.
    pub fn takes_as(&mut self, media_type: &str) -> &mut Self {
        self.body(media_type, json!({}))
    }

    fn body(&mut self, media_type: &str, content: Value) -> &mut Self {
        let body = &mut self.described["requestBody"];
        body["required"] = json!(true);
        body["content"][media_type] = content;
        self
    }

    /// The body can be missing.
    pub fn without_body(&mut self) -> &mut Self {
        self.described["requestBody"]["required"] = json!(false);
        self
    }

    /// An answer with `T` as JSON.
    pub fn answers<T: JsonSchema>(&mut self, status: u16) -> &mut Self {
        let schema = self.schemas.subschema_for::<T>();
        self.answer(status)["content"][media::JSON]["schema"] = schema.to_value();
        self
    }

    /// An answer with this media type.
    pub fn answers_as(&mut self, status: u16, media_type: &str) -> &mut Self {
        self.answer(status)["content"][media_type] = json!({});
        self
    }

    /// An answer without a body.
    pub fn answers_empty(&mut self, status: u16) -> &mut Self {
        self.answer(status);
        self
    }

    /// Headers of an answer, each with its description.
    pub fn answers_headers(&mut self, status: u16, headers: &[(&str, &str)]) -> &mut Self {
        for (name, description) in headers {
            self.answer(status)["headers"][name] =
                json!({ "description": description, "schema": { "type": "string" } });
        }
        self
    }

    /// Problems that the route can answer with.
    pub fn problems(&mut self, kinds: &[ProblemKind]) -> &mut Self {
        let schema = self.schemas.subschema_for::<ProblemBody>().to_value();
        for &kind in kinds {
            let answer = &mut self.described["responses"][status(kind).to_string()];
            let before = answer["description"].as_str().map(|before| format!("{before}; ")).unwrap_or_default();
            answer["description"] = json!(format!("{before}{}", title(kind)));
            answer["content"][media::PROBLEM]["schema"] = schema.clone();
        }
        self
    }

    fn answer(&mut self, status: u16) -> &mut Value {
        let answer = &mut self.described["responses"][status.to_string()];
        if answer.is_null() {
            let reason = StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
            answer["description"] = json!(reason.unwrap_or_default());
        }
        answer
    }
}

/// Removes null from the schema of an optional field. A query has no null: it leaves the parameter out.
fn without_null(schema: &Value) -> Value {
    let mut schema = schema.clone();
    if let Some(types) = schema["type"].as_array() {
        schema["type"] = types.iter().find(|name| *name != "null").cloned().unwrap_or_default();
    }
    let others =
        schema["anyOf"].as_array().map(|all| all.iter().filter(|one| one["type"] != "null").cloned().collect());
    if let Some(others) = others {
        schema["anyOf"] = Value::Array(others);
    }
    schema.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, field| !field.is_null()));
    schema
}

/// Panics if the description lacks the status of an answer.
async fn check_status(State(document): State<Arc<Value>>, request: Request, next: Next) -> Response {
    let path = request.extensions().get::<MatchedPath>().map(|path| path.as_str().to_owned());
    let method = request.method().clone();
    let response = next.run(request).await;
    let status = response.status();
    if let Some(path) = path.filter(|_| status != StatusCode::METHOD_NOT_ALLOWED) {
        assert_status(&document["paths"], &method, &path, status);
    }
    response
}

/// Like [`check_status`], for a request that bypasses the router.
pub(crate) fn assert_shared_status(method: &Method, path: &str, status: StatusCode) {
    static PATHS: LazyLock<Value> = LazyLock::new(|| {
        let mut api = OpenApi::new(&Access::Open, |_, _| Ok(Needed::Nothing));
        routes::describe_routes(&mut api);
        Value::Object(api.paths)
    });
    assert_status(&PATHS, method, path, status);
}

fn assert_status(paths: &Value, method: &Method, path: &str, status: StatusCode) {
    let named = if method == Method::HEAD { &Method::GET } else { method };
    let is_described = paths[path][named.as_str().to_ascii_lowercase()]["responses"].get(status.as_str()).is_some();
    assert!(is_described, "{method} {path} answers {status}, which its description lacks");
}
