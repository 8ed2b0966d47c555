//! The routes for attachments at an edge.

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use futures::future::BoxFuture;
use skerry_api::access::{Needed, Principal, authorize};
use skerry_api::attachments::bodies::{AttachmentStatus, EDGE_STATUS};
use skerry_api::attachments::routes::{self, FileService};
use skerry_api::attachments::{Answer, FileCall, FileEnd as _, FileReply, FileRequest, Parts};
use skerry_api::openapi::OpenApi;
use skerry_api::respond::Json;
use skerry_channel::rights::Right;
use skerry_model::attachment::Attachment;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;

use crate::edge::Edge;

pub(super) fn routes(edge: Edge) -> Router {
    routes::routes(Arc::new(Served(edge.clone()))).route(EDGE_STATUS, get(async move || Json(edge.attachment_status())))
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    routes::describe_routes(api);
    api.get(EDGE_STATUS, "Tells the progress of uploads and eager downloads").answers::<AttachmentStatus>(200);
}

struct Served(Edge);

impl FileService for Served {
    fn call<'a>(&'a self, sender: &'a Principal, call: FileCall) -> BoxFuture<'a, Answer<FileReply>> {
        Box::pin(async move {
            let FileCall::File { file, as_of: None, request } = call else {
                return Err(Problem::new(
                    ProblemKind::PastHorizon,
                    "edges keep only the newest versions: ask a core node",
                ));
            };
            let right = if matches!(request, FileRequest::List | FileRequest::Read { .. }) {
                Right::to_read
            } else {
                Right::to_write
            };
            authorize(sender.clone(), Needed::Right(right(file.at.collection.clone(), &file.at.key)))?;
            self.0.file(file).ask(request).await
        })
    }

    fn attach<'a>(
        &'a self,
        sender: &'a Principal,
        at: Address,
        parts: Parts<'a>,
        _: u64,
    ) -> BoxFuture<'a, Answer<Attachment>> {
        Box::pin(async move {
            authorize(sender.clone(), Needed::Right(Right::to_write(at.collection.clone(), &at.key)))?;
            self.0.attach_parts(at, parts).await
        })
    }
}
