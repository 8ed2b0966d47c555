//! What a core of one shard does and tells about the decisions of a resolver.

use skerry_host::evaluate::{SuspectVersion, WorkingDocument, report_conflicts, review};
use skerry_host::shard::read;
use skerry_host::shard::record::{Documents, Effect};
use skerry_model::PluginDigest;
use skerry_model::request::{Address, ConflictReport};

use super::Core;

const WORKS: &str = "the storage and the resolver work";

impl Core {
    /// Computes a view again, as the leader does after a change of the plugin.
    pub fn review(&mut self, at: &Address) {
        let (context, shard) = (self.context(), &mut self.shards[0]);
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        let (working, _) = WorkingDocument::load(&*shard.rows, &context, collection, &at.key, None).expect(WORKS);
        if let Some(effect) = review(&context, collection, working).expect(WORKS) {
            let documents =
                Documents { catalog: context.catalog.version, documents: vec![effect], push: None, notes: Vec::new() };
            shard.propose(self.now_ms, Effect::Documents(vec![documents]));
        }
    }

    /// The open conflicts and questions of a document that exists or is deleted.
    #[must_use]
    pub fn conflict_report(&self, at: &Address) -> ConflictReport {
        let (context, rows) = (self.context(), &*self.shards[0].rows);
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        let (head, seen) = read::newest(rows, collection.id, &at.key).expect(WORKS).expect("it was written");
        report_conflicts(rows, &context, (collection, &at.key), (&head, &seen)).expect(WORKS)
    }

    /// Whether `skerry plugin affected` lists the document for a version.
    #[must_use]
    pub fn is_affected(&self, at: &Address, digest: PluginDigest) -> bool {
        let (context, head) = (self.context(), self.head(at).expect("it was written"));
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        let suspect = SuspectVersion { digest, deployed_ms: Some(0) };
        suspect.reliance_of(&*self.shards[0].rows, &context, (collection, &at.key), &head).expect(WORKS).is_some()
    }
}
