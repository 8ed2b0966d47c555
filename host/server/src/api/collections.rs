//! `/v1/collections` and `/v1/collections/{c}`.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use skerry_api::access::Principal;
use skerry_api::bodies::{Collection, CollectionSpec, Collections, NewHome};
use skerry_api::conditions;
use skerry_api::extract::{Named, Parameters};
use skerry_api::openapi::{OpenApi, Operation};
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::{Json, etag_headers};
use skerry_api::routes::{CONDITION, ETAGS};
use skerry_model::document::{self, View};
use skerry_model::limits::{TEMPLATE_BYTES_MAX, TEXT_FIELDS_MAX};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, Moment};
use skerry_model::{CollectionName, document::pointer};

use super::Services;
use crate::documents::DocumentService;
use crate::documents::requests::NOW;
use crate::links::LinkService;
use crate::node::Node;
use crate::node::conditions::{check_conditions, collection_etag};
use crate::plugins::PluginService;
use crate::shard::catalog::settings::CollectionOptions;
use crate::shard::catalog::{self, Catalog, CatalogStep};

/// The largest request body: a template and the other settings of a collection.
pub(super) const BODY_BYTES_MAX: usize = 2 * TEMPLATE_BYTES_MAX;

pub(super) fn routes(services: &Services) -> Router {
    let Services { node, documents, links, plugins, .. } = services.clone();
    Router::new()
        .route("/v1/collections", get(list))
        .route("/v1/collections/{collection}", get(show).put(put).delete(delete))
        .route("/v1/collections/{collection}/home", axum::routing::put(set_home))
        .layer(Extension(links))
        .layer(Extension(plugins))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(Extension(documents))
        .with_state(node)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::CollectionNotFound];
    const NOT_HOME: &[ProblemKind] = &[ProblemKind::NotWritableHere];
    const ONE: &str = "/v1/collections/{collection}";
    let conditional = |operation: &mut Operation<'_>| {
        operation.header("If-Match", CONDITION).header("If-None-Match", CONDITION);
        operation.problems(&[ProblemKind::PreconditionFailed]);
    };
    api.get("/v1/collections", "Lists the collections of which the sender may read documents")
        .answers::<Collections>(200);
    let mut show = api.get(ONE, "Describes a collection");
    show.query::<ShowParameters>().answers::<Collection>(200).problems(NOT_FOUND).problems(&[ProblemKind::PastHorizon]);
    conditional(show.answers_headers(200, &ETAGS).answers_empty(304));
    let mut put = api.put(ONE, "Creates a collection, or changes its policy");
    put.takes::<CollectionSpec>().answers::<Collection>(200).answers::<Collection>(201);
    put.problems(&[ProblemKind::CollectionExists, ProblemKind::PluginNotFound]).problems(NOT_HOME);
    // 404 if another request deletes the collection meanwhile.
    conditional(put.answers_headers(200, &ETAGS).answers_headers(201, &ETAGS).problems(NOT_FOUND));
    let mut delete = api.delete(ONE, "Deletes a collection with all its documents");
    conditional(delete.answers_empty(204).problems(NOT_FOUND).problems(NOT_HOME));
    let mut home = api.put("/v1/collections/{collection}/home", "Hands a collection over to a linked cluster");
    home.takes::<NewHome>().answers::<Collection>(200).problems(NOT_FOUND).problems(NOT_HOME);
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowParameters {
    pub(super) as_of: Option<String>,
}

async fn list(
    State(node): State<Node>,
    Extension(sender): Extension<Principal>,
) -> Result<Json<Collections>, ProblemResponse> {
    let catalog = node.newest_catalog().await?;
    let readable = catalog.collections().filter(|(name, _)| sender.rights.concern(Some(name)));
    let collections = readable.map(|(name, known)| describe(&catalog, name, known)).collect();
    Ok(Json(Collections { collections }))
}

async fn show(
    State(node): State<Node>,
    Extension(documents): Extension<DocumentService>,
    Named(name): Named<CollectionName>,
    Parameters(ShowParameters { as_of }): Parameters<ShowParameters>,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    let conditions = conditions::parse(&headers)?;
    let catalog = node.newest_catalog().await?;
    if let Some(moment) = as_of.filter(|moment| moment != NOW) {
        let past = documents.collection_as_of(&name, &Moment(moment)).await?;
        return Ok(Json(describe(&catalog, &name, &past)).into_response());
    }
    let known = crate::node::steps::known(&catalog, &name)?;
    check_conditions(node.timeline(), &catalog, &name, &Conditions { if_none_match: None, ..conditions.clone() })?;
    let etag = collection_etag(node.timeline(), &catalog, known);
    if !conditions.hold(Some(&etag)) {
        return Ok((StatusCode::NOT_MODIFIED, etag_headers(&etag)?).into_response());
    }
    Ok((etag_headers(&etag)?, Json(describe(&catalog, &name, known))).into_response())
}

async fn put(
    State(node): State<Node>,
    Extension(plugins): Extension<PluginService>,
    Named(name): Named<CollectionName>,
    headers: HeaderMap,
    JsonBody(spec): JsonBody<CollectionSpec>,
) -> Result<Response, ProblemResponse> {
    let conditions = conditions::parse(&headers)?;
    let options = checked_options(spec)?;
    let catalog = node.newest_catalog().await?;
    // The step follows from this catalog, so the conditions must hold here as well as at the leader.
    check_conditions(node.timeline(), &catalog, &name, &conditions)?;
    plugins.check_policy(&catalog, &options.policy).await?;
    let known = catalog.collection(&name);
    let has_form = |known: &catalog::Collection| {
        (&known.template, &known.text, &known.inbox) == (&options.template, &options.text, &options.inbox)
            && catalog.fits_local(known, options.is_local)
    };
    let step = match known {
        Some(known) if has_form(known) => {
            CatalogStep::SetPolicy { name: name.clone(), policy: options.policy, settle: options.settle }
        }
        _ => options.creation(name.clone()),
    };
    let status = if known.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    // Afterwards every shard of this node has the change.
    node.change_catalog_if(step, &conditions).await?;
    let catalog = node.catalog_shard().state.catalog();
    let known = crate::node::steps::known(&catalog, &name)?;
    let etag = etag_headers(&collection_etag(node.timeline(), &catalog, known))?;
    Ok((status, etag, Json(describe(&catalog, &name, known))).into_response())
}

async fn set_home(
    State(node): State<Node>,
    Extension(links): Extension<LinkService>,
    Named(name): Named<CollectionName>,
    JsonBody(NewHome { home }): JsonBody<NewHome>,
) -> Result<Json<Collection>, ProblemResponse> {
    links.set_home(name.clone(), &home).await?;
    let catalog = node.catalog_shard().state.catalog();
    Ok(Json(describe(&catalog, &name, crate::node::steps::known(&catalog, &name)?)))
}

async fn delete(
    Extension(links): Extension<LinkService>,
    Named(name): Named<CollectionName>,
    headers: HeaderMap,
) -> Result<StatusCode, ProblemResponse> {
    links.delete_collection_if(name, &conditions::parse(&headers)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) fn checked_options(spec: CollectionSpec) -> Result<CollectionOptions, Problem> {
    let CollectionSpec { policy, template, text, settle, inbox, local } = spec;
    let template = template.map(checked_template).transpose()?;
    if text.len() > TEXT_FIELDS_MAX {
        let detail = format!("text names {} fields, the limit is {TEXT_FIELDS_MAX}", text.len());
        return Err(Problem::new(ProblemKind::TooLarge, detail));
    }
    Ok(CollectionOptions { policy, template, text, settle, inbox, is_local: local })
}

pub(super) fn spec_of(options: CollectionOptions) -> CollectionSpec {
    let CollectionOptions { policy, template, text, settle, inbox, is_local } = options;
    let template = template.and_then(|template| template.object().ok());
    CollectionSpec { policy, template, text, settle, inbox, local: is_local }
}

fn checked_template(template: Map<String, Value>) -> Result<View, Problem> {
    let view = View::of(&document::check(Value::Object(template))?)?;
    let size = view.bytes().len();
    if size > TEMPLATE_BYTES_MAX {
        let at = pointer(&["template"]);
        return Err(Problem::new(
            ProblemKind::TooLarge,
            format!("{at} has {size} bytes, the limit is {TEMPLATE_BYTES_MAX}"),
        ));
    }
    Ok(view)
}

fn describe(catalog: &Catalog, name: &CollectionName, known: &catalog::Collection) -> Collection {
    Collection {
        name: name.clone(),
        spec: spec_of(CollectionOptions::of(known)),
        plugin: catalog.digest(&known.policy),
        world: catalog.world(&known.policy),
        home: known.shared().map(|shared| catalog.links.name_of(shared.home)),
    }
}
