//! What sends the writes to a core of one shard on a detour, and what ends one.

use skerry_channel::authority::{Authority, Signature};
use skerry_channel::refused::RefusedWork;
use skerry_host::evaluate::refused::{Applied, deleted_content, restate};
use skerry_host::evaluate::removal::cut_off_past;
use skerry_host::evaluate::undelete::undelete;
use skerry_host::evaluate::{Context, WorkingDocument, renew_shared};
use skerry_host::shard::catalog::restores::RestoreStep;
use skerry_host::shard::catalog::{CatalogStep, Collection};
use skerry_host::shard::record::{DocumentEffect, Documents, Effect};
use skerry_model::Nonce;
use skerry_model::engine::Write;
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use super::Core;

const WORKS: &str = "simulated storage works";

impl Core {
    /// Deletes an existing document, and takes that back.
    ///
    /// # Errors
    /// The refusal of either write.
    pub fn delete_and_undelete(&mut self, at: &Address) -> Result<(), Problem> {
        let deleted = self.etag(at).expect("the document exists");
        self.write(at, Write::Delete)?;
        let context = self.context();
        let rows = &*self.shards[0].rows;
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        let (working, _) = WorkingDocument::load(rows, &context, collection, &at.key, None)?;
        let effect = undelete((rows, &context), collection, working, (&Authority::operator(), &deleted))?;
        self.log(&context, effect);
        Ok(())
    }

    /// Writes a document as an administrator's restore of its collection does.
    ///
    /// # Errors
    /// The refusal of the write.
    pub fn restore_document(&mut self, at: &Address, write: Write) -> Result<(), Problem> {
        let id = Nonce::from_bytes([1; 16]);
        let fence = |step| CatalogStep::Restore { name: at.collection.clone(), step };
        self.step(&fence(RestoreStep::Begin(id)));
        self.write_as(&Authority::Restore { signature: Signature::operator(), id }, at, &write.into())?;
        self.step(&fence(RestoreStep::Finish(id)));
        Ok(())
    }

    /// Gives an existing document a new epoch.
    ///
    /// # Errors
    /// Why it cannot have one.
    pub fn begin_epoch(&mut self, at: &Address) -> Result<(), Problem> {
        self.renew(at, cut_off_past)
    }

    /// Gives a shared document a new epoch, even if it is deleted.
    ///
    /// # Errors
    /// Why it cannot have one.
    pub fn begin_shared_epoch(&mut self, at: &Address) -> Result<(), Problem> {
        self.renew(at, renew_shared)
    }

    fn renew(
        &mut self,
        at: &Address,
        evaluate: fn(&Context, &Collection, WorkingDocument) -> Result<Option<DocumentEffect>, Problem>,
    ) -> Result<(), Problem> {
        let context = self.context();
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        let (working, _) = WorkingDocument::load(&*self.shards[0].rows, &context, collection, &at.key, None)?;
        self.log(&context, evaluate(&context, collection, working)?);
        Ok(())
    }

    fn log(&mut self, context: &Context, effect: Option<DocumentEffect>) {
        let documents = Vec::from_iter(effect);
        let documents = Documents { catalog: context.catalog.version, documents, push: None, notes: Vec::new() };
        self.shards[0].propose(self.now_ms, Effect::Documents(vec![documents]));
    }

    /// Applies the refused work of an edge, one write after the other.
    ///
    /// # Errors
    /// The refusal that the applier would get.
    pub fn apply(&mut self, replica: &str, work: &RefusedWork) -> Result<(), Problem> {
        let replica = replica.parse().expect("test names are valid");
        for refused in &work.writes {
            let at = &refused.at;
            let context = self.context();
            let collection = context.catalog.collection(&at.collection).expect("the collection exists");
            let present = self.view(at).map(|(view, _)| view);
            let deleted = deleted_content(&*self.shards[0].rows, collection.id, &at.key).expect(WORKS);
            if let Some(write) = restate(
                (&*self.shards[0].rows, &context),
                collection,
                Applied { refused, replica: &replica, fields: None },
                (present.as_ref(), deleted.as_ref()),
            )? {
                self.write(at, write)?;
            }
        }
        Ok(())
    }
}
