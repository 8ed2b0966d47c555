//! Answers an edge's [`Inquiry`] about single documents.

use std::sync::Arc;

use skerry_channel::envelope::{AnswerAdditions, Inquiry};
use skerry_channel::limits::{DOCUMENT_CONTENT_BYTES_MAX, PULL_BYTES_MIN};
use skerry_channel::rights::{Right, Rights};
use skerry_model::engine::Delta;
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_model::{Origin, VersionId};

use super::SyncService;
use crate::shard::keys::head::Head;
use crate::shard::read;

impl SyncService {
    pub(super) async fn answer_inquiry(
        &self,
        inquiry: Arc<Inquiry>,
        replica: &Origin,
        rights: Arc<Rights>,
    ) -> Result<AnswerAdditions, Problem> {
        self.admit(replica)?;
        // The edge may have its stubs from a node that is ahead of this one.
        for (at, version) in &inquiry.stubs {
            let shard = self.node.shard_of(&at.collection, &at.key);
            if shard.state.progress().resolved < version.scn {
                self.node.read_index(shard).await?;
                shard.await_writers_of([at]).await?;
            }
        }
        let service = self.clone();
        self.read_aside(move || {
            let (mut answer, mut bytes) = (AnswerAdditions::default(), 0);
            let right = |at: &Address| Right::to_read(at.collection.clone(), &at.key);
            // The work may have stranded because the edge has lost its right to this key.
            for at in inquiry.stranded.iter().filter(|at| rights.concern(Some(&at.collection))) {
                answer.erased.extend(service.documents.is_any_erased([at])?.then(|| at.clone()));
            }
            for (at, version) in &inquiry.stubs {
                let deltas = if rights.include(&right(at)) { service.history_up_to(at, *version)? } else { Vec::new() };
                bytes += deltas.iter().map(|delta| delta.0.len()).sum::<usize>();
                answer.histories.push(deltas);
                if bytes >= PULL_BYTES_MIN {
                    break;
                }
            }
            Ok(answer)
        })
        .await
    }

    /// Empty unless the version belongs to the present epoch.
    fn history_up_to(&self, at: &Address, version: VersionId) -> Result<Vec<Delta>, read::Error> {
        let state = &self.node.shard_of(&at.collection, &at.key).state;
        let (Some(id), rows) = (state.catalog().collection(&at.collection).map(|known| known.id), state.store()) else {
            return Ok(Vec::new());
        };
        let Some(head) = read::head(&rows, id, &at.key)? else { return Ok(Vec::new()) };
        let past = Head { version, ..head };
        Ok(read::deltas_within(&rows, id, &at.key, &past, VersionId::ZERO, DOCUMENT_CONTENT_BYTES_MAX)?
            .unwrap_or_default())
    }
}
