//! Background work of a linked cluster, apart from its connections.

use std::sync::Arc;

use skerry_model::problem::Problem;
use tokio::time::sleep;

use super::LinkService;
use crate::access::clusters::public_key;
use crate::membership::limits::STEER_PAUSE;
use crate::node::Shard;
use crate::shard::catalog::Catalog;
use crate::shard::catalog::links::{self, Error, LinkStep};
use crate::shard::catalog::shared::{Description, Member};
use crate::shard::format::Release;
use crate::shard::keys::automerge;
use crate::shard::limits::{LINK_URL_BYTES_MAX, LINK_URLS_MAX};
use crate::shard::read;
use crate::shard::record::Effect;

impl LinkService {
    /// Keeps the description of this cluster true, while this node leads shard 0. Runs until the node stops.
    pub async fn keep_described(self) {
        self.until_linked().await;
        loop {
            sleep(STEER_PAUSE).await;
            self.note_current_links();
            let is_linked = self.catalog().links.own.is_some_and(|own| own.timeline == self.node.timeline());
            if is_linked
                && self.node.catalog_shard().raft.is_leader()
                && let Err(problem) = self.describe().await
            {
                tracing::debug!(%problem, "the description of this cluster was not logged; trying again");
            }
        }
    }

    /// Logs the description of this cluster if it has changed. Returns this cluster as a member.
    pub(super) async fn describe(&self) -> Result<Member, Problem> {
        let catalog = self.catalog();
        let member = self.own_member(&catalog)?;
        if catalog.links.members.get(&self.own_id()) != Some(&member) {
            self.step(LinkStep::Member(self.own_id(), Box::new(member.clone()))).await?;
        }
        Ok(member)
    }

    /// This cluster as it is now. Its revision is higher than that in the catalog if anything differs.
    pub(super) fn own_member(&self, catalog: &Catalog) -> Result<Member, Problem> {
        let (links, now_ms) = (&catalog.links, self.node.clock().now_ms());
        let own = links.own.ok_or(Error::Restoring)?;
        let known = links.members.get(&own.cluster);
        let urls = self.node.members_now().into_values().map(|address| address.http);
        // If the file cannot be read at the moment, the authority stays as it is.
        let authority = self.options.authority.as_ref().and_then(|path| match std::fs::read_to_string(path) {
            Ok(pem) if links::fits(&[], Some(&pem)) => Some(certificates_in(&pem)),
            Ok(_) | Err(_) => known?.description.authority.clone(),
        });
        let mut description = Description {
            revision: known.map_or(now_ms, |known| known.description.revision),
            name: links.name_of(own.cluster),
            release: Release::own().announced(catalog.format),
            shards: self.node.peers().founding().shards,
            key: public_key(&own),
            urls: urls.filter(|url| url.len() <= LINK_URL_BYTES_MAX).take(LINK_URLS_MAX).collect(),
            authority,
            linked_ms: known.map_or(now_ms, |known| known.description.linked_ms),
            routes: links.others().filter_map(|(id, _, link)| Some((id, link.route.as_ref()?.given_ms))).collect(),
        };
        if known.is_some_and(|known| known.description != description) {
            // By the time, it is also higher than the revisions that a restore has lost.
            description.revision = description.revision.saturating_add(1).max(now_ms);
        }
        Ok(Member { generation: known.map_or(1, |known| known.generation), description })
    }

    /// Adds the rows for new Automerge ids while this node leads the shard. Runs until the node stops.
    pub async fn index_automerge_ids(self, shard: Arc<Shard>) {
        self.until_linked().await;
        loop {
            while shard.raft.is_leader()
                && matches!(automerge::first_unindexed::<read::Error>(&shard.state.store()), Ok(Some(_)))
            {
                if let Err(refused) = self.node.propose(&shard, Effect::IndexAutomergeIds).await {
                    tracing::debug!(shard = %shard.id, ?refused, "not all Automerge ids are indexed; trying again");
                    break;
                }
            }
            sleep(STEER_PAUSE).await;
        }
    }
}

/// The certificates in PEM text. The file of an authority may also contain its private key, which must stay here.
fn certificates_in(pem: &str) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let certificate = |part: &str| Some(format!("{}{END}\n", &part[part.find("-----BEGIN CERTIFICATE-----")?..]));
    pem.rsplit_once(END).into_iter().flat_map(|(all, _)| all.split(END)).filter_map(certificate).collect()
}
