//! Chooses the author of a change. Release 0.1.0 wrote under a replica's plain name, without its cluster.
//!
//! The unsent changes of a migrated edge still have that name. The core takes them as they are, so its watermark
//! recognizes those that it has. [Some collections](crate::shard::catalog::Catalog::has_plain_writers) keep plain names
//! for good.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::IgnoredAny;
use skerry_channel::change::Change;
use skerry_channel::message::Push;
use skerry_model::engine::{Author, Delta};
use skerry_model::policy::EngineKind;
use skerry_model::{Origin, Writer, cbor};

use super::Context;
use super::rights::WriteRights;
use crate::shard::catalog::Collection;

impl Context {
    /// The core, as the author of writes to a collection.
    pub(super) fn core_in(&self, collection: &Collection) -> Cow<'_, Author> {
        match self.catalog.has_plain_writers(collection) {
            true => Cow::Owned(Author { origin: Origin::core().into(), ..self.core }),
            false => Cow::Borrowed(&self.core),
        }
    }
}

impl<'a> WriteRights<'a> {
    /// The core, as the author of a write with these rights. While the collection is being restored, each write gets the actor of a
    /// restore, because the restore of a writer who is no administrator looks like ordinary writes.
    pub(super) fn author(self) -> Cow<'a, Author> {
        let core = self.context.core_in(self.collection);
        let catalog = &self.context.catalog;
        let is_open = |name| catalog.collection(name).is_some_and(|restored| restored.id == self.collection.id);
        if catalog.restores.open().keys().any(is_open) { Cow::Owned(core.into_owned().restoring()) } else { core }
    }
}

/// The two authors that the sender of a push may be.
pub(super) struct PushAuthors {
    with_cluster: Author,
    plain: Author,
}

impl PushAuthors {
    pub(super) fn new(context: &Context, push: &Push) -> Self {
        let author = |writer| Author::new(writer, &push.incarnation);
        Self {
            with_cluster: author(Writer::edge(&push.replica, context.cluster)),
            plain: author(push.replica.clone().into()),
        }
    }

    /// The author that the changes to one document claim. The engine checks the claim.
    pub(super) fn of(&self, context: &Context, collection: &Collection, changes: &[(usize, Change)]) -> &Author {
        let (Author { origin, actor, .. }, mut deltas) = (&self.plain, changes.iter().map(|(_, change)| &change.delta));
        let is_plain = match context.catalog.engine(&collection.policy) {
            // Actors are stored uncompressed, and this one exists only if the incarnation wrote under the plain name.
            EngineKind::Json => deltas.any(|delta| memchr::memmem::find(&delta.0, actor).is_some()),
            // Other collections may be shared with a cluster that has an edge of the same name.
            EngineKind::State | EngineKind::Strict => {
                context.catalog.is_migrated(collection)
                    && deltas.next().and_then(state_author).is_some_and(|author| author == origin.as_str())
            }
        };
        if is_plain { &self.plain } else { &self.with_cluster }
    }
}

/// The author in a delta of the state engine. Both of its forms begin with the operation that made it.
fn state_author(delta: &Delta) -> Option<String> {
    #[derive(Deserialize)]
    struct Operation {
        author: String,
    }
    #[derive(Deserialize)]
    struct WholeState {
        made: Operation,
    }
    let of_state = cbor::decode(&delta.0).map(|state: WholeState| state.made);
    let of_operation =
        |_| cbor::decode(&delta.0).map(|(made, ..): (Operation, IgnoredAny, IgnoredAny, IgnoredAny)| made);
    of_state.or_else(of_operation).ok().map(|made| made.author)
}
