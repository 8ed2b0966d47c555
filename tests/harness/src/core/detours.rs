//! What sends the writes to a core of one shard on a detour, and what ends one.

use skerry_channel::refused::RefusedWork;
use skerry_host::evaluate::WorkingDocument;
use skerry_host::evaluate::refused::{deleted_content, restate};
use skerry_host::evaluate::removal::cut_off_past;
use skerry_host::shard::record::{Documents, Effect};
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use super::Core;

const WORKS: &str = "simulated storage works";

impl Core {
    /// Gives an existing document a new epoch.
    ///
    /// # Errors
    /// Why it cannot have one.
    pub fn begin_epoch(&mut self, at: &Address) -> Result<(), Problem> {
        let context = self.context();
        let shard = &mut self.shards[0];
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        let (working, _) = WorkingDocument::load(&*shard.rows, &context, collection, &at.key, None)?;
        let documents = Vec::from_iter(cut_off_past(&context, collection, working)?);
        let documents = Documents { catalog: context.catalog.version, documents, push: None, notes: Vec::new() };
        shard.propose(self.now_ms, Effect::Documents(vec![documents]));
        Ok(())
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
            if let Some(write) =
                restate(&context, collection, (refused, &replica), (present.as_ref(), deleted.as_ref()))?
            {
                self.write(at, write)?;
            }
        }
        Ok(())
    }
}
