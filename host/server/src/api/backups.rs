//! `/v1/backups` and `/v1/restore-points`.

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{delete, get, post, put};
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::bodies::{ArchiveSpec, Backup, Backups, NewBackup, NewRestorePoint, RestorePoint, RestorePoints};
use skerry_api::custody::{KnownPlace, MadeBackup, PLACES, Places, ROLL_CALL, RollCall};
use skerry_api::extract::{Named, Parameters};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{RestorePointName, Scn, Timeline};

use super::milliseconds;
use crate::archive::backups::SingleBackup;
use crate::archive::base::Manifest;
use crate::archive::inventory::Restorable;
use crate::archive::{self, ArchiveService};
use crate::shard::catalog::custody::Place;

pub(super) fn routes(archive: ArchiveService) -> Router {
    Router::new()
        .route("/v1/backups", get(list).post(create_backup))
        .route("/v1/backups/archive", put(begin).delete(end))
        .route(PLACES, get(places).delete(forget))
        .route(ROLL_CALL, post(roll_call))
        .route("/v1/restore-points", get(points).post(create))
        .route("/v1/restore-points/{name}", delete(delete_point))
        .with_state(archive)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    // If there is no archive.
    const REFUSED: &[ProblemKind] = &[ProblemKind::Refused];
    api.get("/v1/backups", "Describes the archive and its backups").answers::<Backups>(200).problems(REFUSED);
    api.post("/v1/backups", "Makes a backup in another store").takes::<NewBackup>().answers::<MadeBackup>(201);
    api.get(PLACES, "Lists the single backups and former stores that erasures must reach").answers::<Places>(200);
    api.delete(PLACES, "Forgets a place that no longer exists")
        .query::<PlaceParameters>()
        .answers_empty(204)
        .problems(REFUSED);
    api.post(ROLL_CALL, "Asks whether another timeline uses the archive").answers::<RollCall>(200);
    api.put("/v1/backups/archive", "Starts archiving").takes::<ArchiveSpec>().answers_empty(202);
    api.delete("/v1/backups/archive", "Stops archiving").answers_empty(204);
    api.get("/v1/restore-points", "Lists restore points").answers::<RestorePoints>(200).problems(REFUSED);
    let mut create = api.post("/v1/restore-points", "Creates a restore point for the present moment");
    create.takes::<NewRestorePoint>().answers::<RestorePoint>(201);
    api.delete("/v1/restore-points/{name}", "Deletes a restore point").answers_empty(204);
}

async fn list(State(archive): State<ArchiveService>) -> Result<Json<Backups>, ProblemResponse> {
    let url = archive.url().await?;
    let Restorable { bases, since, .. } =
        if url.is_some() { archive.restorable().await? } else { Restorable::default() };
    let since = since.map(|since| milliseconds(since.millis()));
    let archived_to = archive.archived_to()?.map(|scn| position(archive.line().timeline, scn));
    let proof = if url.is_some() { archive.proof().await? } else { None };
    let proven = proof.map(|proof| milliseconds(proof.made_ms));
    Ok(Json(Backups { archive: url, since, proven, archived_to, backups: bases.iter().map(backup).collect() }))
}

fn backup(base: &Manifest) -> Backup {
    Backup { scn: position(base.timeline, base.scn), time: milliseconds(base.scn.millis()), bytes: base.bytes() }
}

async fn create_backup(
    State(archive): State<ArchiveService>,
    JsonBody(NewBackup { url }): JsonBody<NewBackup>,
) -> Result<(StatusCode, Json<MadeBackup>), ProblemResponse> {
    let SingleBackup { manifest, lacking, lacking_count } = archive.back_up(&url).await?;
    Ok((StatusCode::CREATED, Json(MadeBackup { backup: backup(&manifest), lacking, lacking_count })))
}

async fn places(State(archive): State<ArchiveService>) -> Result<Json<Places>, ProblemResponse> {
    let describe = |place: Place| {
        let kind = if let Place::Backups(_) = place { "backups" } else { "store" };
        KnownPlace { url: place.url().to_owned(), kind: kind.to_owned() }
    };
    Ok(Json(Places { places: archive.places().await?.into_iter().map(describe).collect() }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PlaceParameters {
    url: String,
}

async fn forget(
    State(archive): State<ArchiveService>,
    Parameters(PlaceParameters { url }): Parameters<PlaceParameters>,
) -> Result<StatusCode, ProblemResponse> {
    archive.forget_place(url).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn roll_call(State(archive): State<ArchiveService>) -> Result<Json<RollCall>, ProblemResponse> {
    Ok(Json(RollCall { rival: archive.rival_in_archive().await? }))
}

async fn begin(
    State(archive): State<ArchiveService>,
    JsonBody(spec): JsonBody<ArchiveSpec>,
) -> Result<StatusCode, ProblemResponse> {
    archive.begin(spec.url, spec.when_full).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn end(State(archive): State<ArchiveService>) -> Result<StatusCode, ProblemResponse> {
    archive.end().await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn points(State(archive): State<ArchiveService>) -> Result<Json<RestorePoints>, ProblemResponse> {
    let points = archive.restore_points().await?;
    let restore_points = points.into_iter().map(|point| describe(&archive, point)).collect();
    Ok(Json(RestorePoints { restore_points }))
}

async fn create(
    State(archive): State<ArchiveService>,
    JsonBody(body): JsonBody<NewRestorePoint>,
) -> Result<(StatusCode, Json<RestorePoint>), ProblemResponse> {
    let point = archive.create_restore_point(body.name).await?;
    Ok((StatusCode::CREATED, Json(describe(&archive, point))))
}

async fn delete_point(
    State(archive): State<ArchiveService>,
    Named(name): Named<RestorePointName>,
) -> Result<StatusCode, ProblemResponse> {
    if archive.delete_restore_point(&name).await? {
        return Ok(StatusCode::NO_CONTENT);
    }
    Err(Problem::new(ProblemKind::Refused, format!("there is no restore point {name}")).into())
}

fn describe(archive: &ArchiveService, point: archive::RestorePoint) -> RestorePoint {
    let archive::RestorePoint { name, scn, made_ms } = point;
    RestorePoint { name, scn: position(archive.line().timeline, scn), time: milliseconds(made_ms) }
}

fn position(timeline: Timeline, scn: Scn) -> String {
    format!("{timeline}.{scn}")
}
