//! Links two clusters, and the commands that change a link.
//!
//! The cluster that gets the command first asks the other one for its [`Introduction`], and checks that the two fit together.
//! Until then nothing has changed. Then the other cluster logs the link, and at last this one. Each logs all members of the other
//! side in one step, so that they count for a majority at once. If the command fails half-way, it can be repeated. All further
//! clusters hear of the new members through the shared catalog.

use skerry_api::bodies::NewLink;
use skerry_api::client::base_url;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{ClusterId, CollectionName, Nonce, Origin, Secret};

use super::connect::check_clocks;
use super::message::{Call, PROTOCOL, ReplyBody, Request};
use super::wire::{Connection, Target};
use super::{LinkService, malformed};
use crate::shard::catalog::deletions::DeletionReceipt;
use crate::shard::catalog::links::{self, Error, LinkStep, OwnCluster, Route};
use crate::shard::catalog::shared::{Description, End, Introduction, Member, Members, Sharing};
use crate::shard::catalog::{Catalog, CatalogStep};
use crate::shard::format::{Format, Release};
use crate::shard::limits::{AUTHORITY_BYTES_MAX, LINK_URL_BYTES_MAX, LINK_URLS_MAX};

impl LinkService {
    /// Links this cluster with another one, or gives it other URLs for one that is linked. Returns the other one's id.
    ///
    /// # Errors
    /// A problem that says what stands in the way.
    pub async fn link(&self, NewLink { urls, token, authority, again }: NewLink) -> Result<ClusterId, Problem> {
        let urls = check_urls(&urls, authority.as_deref())?;
        let mut connection =
            Connection::new(&*self.options.dialer, Target { urls: urls.clone(), authority: authority.clone(), token })?;
        let mut theirs = self.ask_introduction(&connection, Call::Introduce).await;
        for _ in 1..urls.len() {
            if theirs.as_ref().is_err_and(|problem| problem.kind == ProblemKind::Unavailable) {
                connection.turn_away();
                theirs = self.ask_introduction(&connection, Call::Introduce).await;
            }
        }
        let (theirs, (catalog, own)) = (theirs?, self.introduce().await?);
        let route = Route { urls, authority, given_ms: self.node.clock().now_ms() };
        check_new(&catalog, (&own, &theirs), &route, again)?;
        if again {
            check_deletions(&own, &theirs).and(check_deletions(&theirs, &own))?;
        }
        let replaced = catalog.check_link(&own, &theirs)?;
        catalog.check_rules_for(
            [&linked(theirs.catalog.members[&theirs.cluster].clone(), None)]
                .into_iter()
                .chain(theirs.catalog.members.values()),
        )?;
        check_retirements_hold(
            &catalog,
            &self.joining(&catalog, theirs.cluster, theirs.catalog.members.clone(), again),
        )?;
        let mut members = own.catalog.members;
        members.retain(|_, member| member.is_linked());
        members.insert(own.cluster, linked(self.begin().await?, theirs.catalog.members.get(&own.cluster)));
        let joined = self.ask_introduction(&connection, Call::Join { to: theirs.cluster, members }).await;
        let theirs = joined.map_err(|problem| match problem.kind {
            ProblemKind::Unavailable => {
                let detail =
                    format!("{} may have stored the link, but has not answered: repeat the command", route.urls[0]);
                Problem::unavailable(Outcome::Unknown, detail)
            }
            _ => problem,
        })?;
        self.step(LinkStep::Ended(replaced)).await?;
        let routes = &theirs.catalog.members[&theirs.cluster].description.routes;
        let given_ms = routes.get(&own.cluster).map_or(0, |theirs| theirs.saturating_add(1)).max(route.given_ms);
        let members = self.joining(&catalog, theirs.cluster, theirs.catalog.members, again);
        self.step(LinkStep::Join { members, route: Some((theirs.cluster, Route { given_ms, ..route })) }).await?;
        self.describe().await?;
        Ok(theirs.cluster)
    }

    async fn ask_introduction(&self, connection: &Connection, call: Call) -> Result<Introduction, Problem> {
        let asked_ms = self.node.clock().now_ms();
        let reply =
            connection.call(self.node.readers(), Request { protocol: PROTOCOL, from: self.own_id(), call }).await;
        // The status of the other cluster's answer would be taken for a statement about the operator's own request.
        let reply = reply.map_err(|problem| match problem.kind {
            ProblemKind::Unavailable => Problem::unavailable(Outcome::NotProposed, problem.detail),
            ProblemKind::Unauthenticated | ProblemKind::NotAllowed => {
                let detail = format!(
                    "{} needs one of its tokens with the right peer: name it with --peer-token",
                    connection.url()
                );
                Problem::new(ProblemKind::Refused, detail)
            }
            _ => Problem::new(ProblemKind::Refused, problem.detail),
        })?;
        check_clocks(reply.clock_ahead_ms(asked_ms, self.node.clock().now_ms()))?;
        match reply.body {
            ReplyBody::Introduction(theirs) if theirs.catalog.members.contains_key(&theirs.cluster) => Ok(*theirs),
            _ => Err(connection.not_understood(&"it does not introduce itself")),
        }
    }

    /// The introduction of this cluster, and the catalog that it would have once it is linked. Changes nothing.
    pub(super) async fn introduce(&self) -> Result<(Catalog, Introduction), Problem> {
        self.node.await_format(Format::LINKS, "linked clusters").await?;
        let begun = self.node.newest_catalog().await?.after(&CatalogStep::Links(LinkStep::Begin(self.new_identity())));
        let member = self.own_member(&begun)?;
        let catalog = begun.after(&CatalogStep::Links(LinkStep::Member(self.own_id(), Box::new(member))));
        let local =
            catalog.collections().filter(|(_, known)| known.sharing == Sharing::Local).map(|(name, _)| name.clone());
        let mut introduction = Introduction {
            cluster: self.own_id(),
            catalog: catalog.for_clusters(),
            local: local.collect(),
            filled: std::collections::BTreeSet::new(),
        };
        for name in introduction.catalog.collections.keys() {
            if self.is_filled_strict(&catalog, name)? {
                introduction.filled.insert(name.clone());
            }
        }
        Ok((catalog, introduction))
    }

    fn new_identity(&self) -> OwnCluster {
        let secret = Secret::new(Nonce::from_bytes(self.random.id()));
        OwnCluster { cluster: self.own_id(), timeline: self.node.timeline(), secret }
    }

    /// Prepares this cluster for its first link. Returns it as a member.
    async fn begin(&self) -> Result<Member, Problem> {
        self.step(LinkStep::Begin(self.new_identity())).await?;
        self.describe().await
    }

    /// The members that this cluster logs when it is linked with `other`: that one, and the linked ones that it does not know.
    /// With `again`, also those that it has removed while it was cut off. That removal must not reach them.
    fn joining(&self, catalog: &Catalog, other: ClusterId, theirs: Members, again: bool) -> Members {
        let joins = |(id, member): (ClusterId, Member)| {
            let known = catalog.links.members.get(&id);
            let is_new = member.is_linked() && known.is_none_or(|known| again && !known.is_linked());
            let may_join = id != self.own_id() && !known.is_some_and(Member::is_retired);
            (may_join && (id == other || is_new)).then(|| (id, linked(member, known)))
        };
        theirs.into_iter().filter_map(joins).collect()
    }

    /// Links a cluster that has asked for it, and the clusters that are linked with that one.
    pub(super) async fn admit(&self, cluster: ClusterId, members: Members) -> Result<Introduction, Problem> {
        let (catalog, _) = self.introduce().await?;
        check_not_retired(catalog.links.members.get(&cluster))?;
        let members = self.joining(&catalog, cluster, members, false);
        if !members.contains_key(&cluster) {
            return Err(malformed("the cluster that wants to join has this cluster's id, or does not describe itself"));
        }
        catalog.check_rules_for(members.values())?;
        check_retirements_hold(&catalog, &members)?;
        let step = LinkStep::Join { members, route: None };
        catalog.check_link_step(&step)?;
        self.begin().await?;
        self.step(step).await?;
        Ok(self.introduce().await?.1)
    }

    /// Gives up the removed clusters with this name for good.
    #[doc(hidden)]
    pub async fn retire(&self, name: &Origin) -> Result<(), Problem> {
        self.node.await_format(Format::SELECTORS, "retirements of clusters").await?;
        let catalog = self.node.newest_catalog().await?;
        let removed = catalog.links.members.iter().filter(|(_, it)| it.description.name == *name && !it.is_linked());
        let removed: Vec<_> = removed.filter(|(id, _)| **id != self.own_id()).collect();
        if removed.is_empty() {
            let candidates = catalog.links.members.values().filter(|it| !it.is_linked() && !it.is_retired());
            let names = Vec::from_iter(candidates.map(|it| it.description.name.as_str())).join(", ");
            let names = if names.is_empty() { "none" } else { &names };
            let detail = format!(
                "{name} is no removed cluster: only a cluster is retired, after `skerry replica remove`. Removed, and not retired: {names}"
            );
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        catalog.links.others().try_for_each(|(_, other, _)| check_knows_retirement(other, name))?;
        for (cluster, member) in removed {
            self.step(LinkStep::Member(*cluster, Box::new(member.retired()))).await?;
        }
        Ok(())
    }

    pub async fn step(&self, step: LinkStep) -> Result<(), Problem> {
        self.node.change_catalog(CatalogStep::Links(step)).await
    }

    /// The cluster with this name, which may be this one.
    pub async fn named(&self, name: &Origin) -> Result<ClusterId, Problem> {
        let found = self.node.newest_catalog().await?.links.named(name);
        Ok(found.ok_or_else(|| Error::NotLinked(name.to_string()))?)
    }

    /// Hands a collection over to another cluster.
    ///
    /// # Errors
    /// A problem unless this cluster is the home and the other one is in contact.
    pub async fn set_home(&self, name: CollectionName, home: &Origin) -> Result<(), Problem> {
        let cluster = self.named(home).await?;
        let step = LinkStep::SetHome { name, home: cluster };
        // Until the new home has heard of the move, no cluster can change the collection.
        if self.catalog().check_link_step(&step)? && cluster != self.own_id() && !self.is_in_contact(cluster) {
            let detail =
                format!("{home} is not in contact: try again once `skerry replica show {home}` finds nothing wrong");
            return Err(Problem::unavailable(Outcome::NotProposed, detail));
        }
        self.step(step).await
    }
}

fn check_urls(urls: &[String], authority: Option<&str>) -> Result<Vec<String>, Problem> {
    if urls.is_empty() || !links::fits(urls, authority) {
        return Err(malformed(format!(
            "a link needs 1 to {LINK_URLS_MAX} urls of at most {LINK_URL_BYTES_MAX} bytes, and an authority of at most \
             {AUTHORITY_BYTES_MAX}"
        )));
    }
    let not_one = |url| malformed(format!("{url:?} is not the URL of a node, such as https://berlin.example:7400"));
    urls.iter().map(|url| base_url(url).map_err(|_| not_one(url))).collect()
}

/// Checks that a link would change something, and undoes no removal by accident.
fn check_new(
    catalog: &Catalog,
    (own, theirs): (&Introduction, &Introduction),
    route: &Route,
    again: bool,
) -> Result<(), Problem> {
    let refused = |detail: String| Err(Problem::new(ProblemKind::Refused, detail));
    let (url, name) = (&route.urls[0], &theirs.catalog.members[&theirs.cluster].description.name);
    if own.cluster == theirs.cluster {
        return refused(format!(
            "{url} is this cluster, or a restore of it with the same id: name another one, or restore it with --copy"
        ));
    }
    let known = [own.catalog.members.get(&theirs.cluster), theirs.catalog.members.get(&own.cluster)];
    known.into_iter().try_for_each(check_not_retired)?;
    if !known.iter().all(|member| member.is_some_and(Member::is_linked)) {
        check_no_retired_writes(own, theirs).and(check_no_retired_writes(theirs, own))?;
    }
    if known.iter().flatten().any(|member| !member.is_linked()) && !again {
        return refused(format!(
            "the link with {name} was removed: use --again to merge what both sides have written since, and \
             then look at `skerry stranded list` in both"
        ));
    }
    let has_key = |member: Option<&Member>, of: &Introduction| {
        member.is_some_and(|it| it.is_linked() && it.description.key == of.catalog.members[&of.cluster].description.key)
    };
    let given = catalog.links.other(theirs.cluster).ok().and_then(|(_, link)| link.route.as_ref());
    let is_same = given.is_some_and(|given| (&given.urls, &given.authority) == (&route.urls, &route.authority));
    if has_key(known[0], theirs) && has_key(known[1], own) && is_same && catalog.links.connects_to(theirs.cluster) {
        return refused(format!("{name} is linked already: `skerry replica show {name}` says how it is doing"));
    }
    Ok(())
}

fn check_not_retired(member: Option<&Member>) -> Result<(), Problem> {
    let Some(retired) = member.filter(|member| member.is_retired()) else { return Ok(()) };
    let name = &retired.description.name;
    let detail = format!("{name} was retired, and others may have used its rights since: export its documents instead");
    Err(Problem::new(ProblemKind::Refused, detail))
}

/// Checks that no `joining` cluster would undo a retirement.
fn check_retirements_hold(catalog: &Catalog, joining: &Members) -> Result<(), Problem> {
    let Some(retired) = catalog.links.members.values().find(|member| member.is_retired()) else { return Ok(()) };
    joining.values().try_for_each(|member| check_knows_retirement(&member.description, &retired.description.name))
}

/// Before format 16, a cluster takes a retired cluster for a removed one, and `link --again` brings it back.
fn check_knows_retirement(cluster: &Description, retired: &Origin) -> Result<(), Problem> {
    if Release::read_announced(&cluster.release).reads >= Format::SELECTORS {
        return Ok(());
    }
    let name = &cluster.name;
    let detail = format!(
        "cluster {name} could link {retired} again, because its release knows no retired clusters: upgrade it first"
    );
    Err(Problem::new(ProblemKind::Refused, detail))
}

/// Checks that `other` cannot relay the writes of a cluster that `keeper` has retired.
fn check_no_retired_writes(keeper: &Introduction, other: &Introduction) -> Result<(), Problem> {
    let is_known = |id| other.catalog.members.get(id).is_some_and(|member| !member.is_retired());
    let Some((_, retired)) = keeper.catalog.members.iter().find(|(id, it)| it.is_retired() && is_known(*id)) else {
        return Ok(());
    };
    let (retired, other) = (&retired.description.name, &other.catalog.members[&other.cluster].description.name);
    let detail = format!(
        "{other} may have writes of the retired cluster {retired}, which could take bounded counters below zero: export its \
         documents instead, or accept that by removing and retiring {retired} there too"
    );
    Err(Problem::new(ProblemKind::Refused, detail))
}

/// Checks that `other` has not deleted a collection that `keeper` has meanwhile kept under a new home.
fn check_deletions(keeper: &Introduction, other: &Introduction) -> Result<(), Problem> {
    for (name, known) in &keeper.catalog.collections {
        let receipt = DeletionReceipt::latest(other.catalog.receipts.iter(), &known.shared);
        if other.catalog.ended.get(&known.shared.birth) == Some(&End::Deleted)
            && receipt.is_some_and(|receipt| receipt.is_of_former_home(&known.shared))
        {
            let detail = format!(
                "the link would delete collection {name}, because its former home has deleted it: at its new home, export \
                 what you need and delete it, then link again"
            );
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
    }
    Ok(())
}

/// A member in a generation in which it is linked, and which replaces the `known` one.
fn linked(member: Member, known: Option<&Member>) -> Member {
    Member { generation: member.generation.max(known.map_or(0, |known| known.generation)) | 1, ..member }
}
