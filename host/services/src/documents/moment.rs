//! Chooses the moment at which a scan or a query reads all shards.

use futures::future::try_join_all;
use skerry_model::Scn;
use skerry_model::problem::Problem;
use skerry_model::request::Consistency;

use super::DocumentService;
use super::requests::NOW;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadMoment {
    /// Each shard shows its newest versions.
    Newest,
    /// A cut of the present. If its versions are deleted meanwhile, the read may take a later one.
    Present(Scn),
    /// The request has fixed the moment.
    Fixed(Scn),
}

impl ReadMoment {
    pub(crate) const fn scn(self) -> Option<Scn> {
        if let Self::Present(scn) | Self::Fixed(scn) = self { Some(scn) } else { None }
    }

    pub(crate) const fn fixed(self) -> Option<Scn> {
        if let Self::Fixed(scn) = self { Some(scn) } else { None }
    }
}

impl DocumentService {
    /// The moment of a first page. All shards have reached it.
    pub(crate) async fn first_moment(&self, consistency: &Consistency) -> Result<ReadMoment, Problem> {
        match consistency {
            Consistency::Linearizable => Ok(ReadMoment::Present(self.node.present_cut().await?)),
            Consistency::AsOf(moment) if moment.0 == NOW => {
                self.await_moment(Box::pin(self.node.present_scn()).await?).await
            }
            _ => self.be_all_as_fresh_as(consistency).await,
        }
    }

    pub(crate) async fn await_moment(&self, scn: Scn) -> Result<ReadMoment, Problem> {
        let waits = Vec::from_iter(self.node.shards().iter().map(|shard| self.node.await_scn(shard, scn)));
        try_join_all(waits).await.map(|_| ReadMoment::Fixed(scn))
    }

    pub(super) async fn be_all_as_fresh_as(&self, consistency: &Consistency) -> Result<ReadMoment, Problem> {
        let waits = self.node.shards().iter().map(|shard| self.be_as_fresh_as(shard, consistency, None));
        let as_of = try_join_all(Vec::from_iter(waits)).await?.pop().flatten();
        Ok(as_of.map_or(ReadMoment::Newest, |version| ReadMoment::Fixed(version.scn)))
    }
}
