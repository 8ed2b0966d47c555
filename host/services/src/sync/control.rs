//! Follows an operator's decisions about an edge: pause, block, recopy and remove.

use std::collections::BTreeMap;

use skerry_channel::call::SyncCall;
use skerry_channel::message::Request;
use skerry_channel::pull::{Cursor, Position};
use skerry_model::Origin;
use skerry_model::problem::{Problem, ProblemKind};

use super::SyncService;
use crate::documents::blocked::is_blocked;
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::shard::keys::block::Subject;
use crate::shard::keys::edge_control::{self, EdgeControl};
use crate::shard::mistake::Mistake;

impl SyncService {
    /// Checks that an edge may sync now.
    pub(super) fn admit(&self, edge: &Origin) -> Result<(), Problem> {
        let EdgeControl { is_paused, is_removed, .. } = control(self.node.catalog_shard(), edge)?;
        if is_removed {
            let detail =
                format!("the edge {edge} was removed from the cluster: start with a new folder and another name");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        if is_paused {
            let detail =
                format!("the edge works offline until somebody runs `skerry replica resume {edge}` at the core");
            return Err(Problem::new(ProblemKind::Paused, detail));
        }
        self.check_restored()
    }

    /// Refuses each call under a blocked name, except the hello that makes another edge of that name take a new one.
    pub(super) fn check_call_unblocked(&self, call: &SyncCall, edge: &Origin) -> Result<(), Problem> {
        let Err(blocked) = self.check_unblocked(edge) else { return Ok(()) };
        match call.base() {
            Some(Request::Hello(hello)) if self.belongs_to_another(edge, hello.secret.as_ref())?.is_some() => Ok(()),
            _ => Err(blocked),
        }
    }

    pub(super) fn check_unblocked(&self, edge: &Origin) -> Result<(), Problem> {
        if !is_blocked(&self.node, &Subject::Edge(edge.clone()))? {
            return Ok(());
        }
        let detail = format!("the edge {edge} is blocked: an administrator can admit it with `skerry replica unblock`");
        Err(Problem::new(ProblemKind::NotAllowed, detail))
    }

    /// Checks that this cluster does not wait for the writes that a restore has lost.
    pub(super) fn check_restored(&self) -> Result<(), Problem> {
        if Mistake::EdgesFirst.is_made() {
            return Ok(());
        }
        Ok(self.node.catalog_shard().state.catalog().links.check_restored(self.node.timeline())?)
    }

    /// Like [`Self::admit`], for an edge that moves here. If this cluster has removed another edge of that name, the moving
    /// one must take a new name, and this returns `true`.
    pub(super) fn admit_moving(&self, edge: &Origin) -> Result<bool, Problem> {
        let is_name_removed = control(self.node.catalog_shard(), edge)?.is_removed;
        if is_name_removed { self.check_restored() } else { self.admit(edge) }.map(|()| is_name_removed)
    }

    /// The cursors of an edge that are older than its last `skerry replica recopy`. There is one cursor for each shard.
    pub(super) fn before_recopy(&self, edge: &Origin, cursors: &[Cursor]) -> Result<Vec<Cursor>, Problem> {
        let mut older = Vec::new();
        for (shard, cursor) in self.node.shards().iter().zip(cursors) {
            if let Position::Feed { after } | Position::Copy { feed_after: after, .. } = &cursor.position
                && after.scn < control(shard, edge)?.recopy_before
            {
                older.push(cursor.clone());
            }
        }
        Ok(older)
    }

    /// All edges about which an operator has decided something.
    pub fn controls(&self) -> Result<BTreeMap<Origin, EdgeControl>, Problem> {
        edge_control::all(&self.node.catalog_shard().state.store()).map_err(|error| storage_problem(&error))
    }
}

pub(super) fn control(shard: &Shard, edge: &Origin) -> Result<EdgeControl, Problem> {
    edge_control::read(&shard.state.store(), edge).map_err(|error| storage_problem(&error))
}
