//! Which versions of a resolver a document builds on. After a rollback, the core decides open conflicts and automatic settlements
//! again. But an edit contains the decision that its writer saw, and a new epoch contains all earlier ones. Only a person can
//! repair those, so each names the version that has decided.

use automerge::ChangeHash;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;

use super::JsonDocument;
use super::graph::Graph;
use super::limits::DECIDERS_MAX;
use super::marks::ChangeMark;
use super::provenance::is_default;
use super::questions::saw_decided_merge;
use super::replay::annotation::WriteKind;
use super::replay::plan::{Link, Role};
use crate::ids::PluginDigest;
use crate::policy::Chooser;

/// The first bytes of a digest.
type VersionTag = ByteArray<8>;

fn tag(version: PluginDigest) -> VersionTag {
    ByteArray::new(*version.as_bytes().first_chunk().expect("a digest has 32 bytes"))
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Deciders {
    #[serde(rename = "v", skip_serializing_if = "is_default")]
    named: Vec<VersionTag>,
    /// The time of the last decision whose version is not known, in milliseconds since 1970.
    #[serde(rename = "u", skip_serializing_if = "is_default")]
    unnamed_ms: Option<i64>,
}

impl From<Option<PluginDigest>> for Deciders {
    fn from(version: Option<PluginDigest>) -> Self {
        Self { named: version.map(tag).into_iter().collect(), unnamed_ms: None }
    }
}

impl Deciders {
    pub(super) fn add(&mut self, version: Option<PluginDigest>) {
        self.named.extend(version.map(tag).filter(|tag| !self.named.contains(tag)));
    }

    pub(in crate::engine) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn join(&mut self, other: &Self, time_ms: i64) {
        self.unnamed_ms = self.unnamed_ms.max(other.unnamed_ms);
        for tag in &other.named {
            match self.named.contains(tag) {
                true => {}
                false if self.named.len() < DECIDERS_MAX => self.named.push(*tag),
                false => self.unnamed_ms = self.unnamed_ms.max(Some(time_ms)),
            }
        }
    }
}

/// How a document depends on one version of its resolver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reliance {
    /// A replica of an earlier release has built on a decision, and does not say on whose.
    Possible,
    /// A write or an epoch has built on a decision of the version.
    Certain,
}

impl JsonDocument {
    /// `None` if nothing builds on a decision of a version that was deployed at `since_ms`. `chooser` is the collection's.
    #[doc(hidden)]
    #[must_use]
    pub fn reliance_on(&self, version: PluginDigest, since_ms: i64, chooser: Chooser<'_>) -> Option<Reliance> {
        let deciders = self.lasting_deciders(chooser, false);
        if deciders.named.contains(&tag(version)) {
            return Some(Reliance::Certain);
        }
        deciders.unnamed_ms.is_some_and(|time| time >= since_ms).then_some(Reliance::Possible)
    }

    /// The decisions that cannot be made again. A new epoch also makes the standing settlements last.
    pub(super) fn lasting_deciders(&self, chooser: Chooser<'_>, with_standing: bool) -> Deciders {
        let mut all = Deciders::default();
        let Some(graph) = chooser.version().and_then(|_| self.graph_for(chooser.into())) else { return all };
        let lineages = lineages(&graph, chooser);
        for (change, node) in graph.changes.iter().enumerate() {
            let own = node.annotation.as_ref().map(|annotation| &annotation.deciders).filter(|own| !own.is_empty());
            let is_automatic = node.mark == ChangeMark::Settles;
            if is_automatic {
                let is_kept = |links: &Vec<Link>| match successor(&graph, links, change) {
                    Some(Successor::None) => with_standing || own.is_none(),
                    Some(Successor::Edit) => true,
                    Some(Successor::Settlement) | None => false,
                };
                if !lineages.iter().any(is_kept) {
                    continue;
                }
            }
            let saw_decision = || match chooser {
                Chooser::Document(..) => graph.writes.get(&change).is_some_and(|link| saw_decided_merge(&graph, link)),
                _ => node.annotation.as_ref().is_some_and(|it| it.kind == WriteKind::Edit && !it.fields.is_empty()),
            };
            match own {
                Some(own) => all.join(own, node.time),
                None if is_automatic || (node.record().is_none() && saw_decision()) => {
                    all.unnamed_ms = all.unnamed_ms.max(Some(node.time));
                }
                None => {}
            }
        }
        all.named.sort_unstable();
        all
    }

    /// The decisions that one change builds on. Its copy in another epoch builds on them too.
    pub(super) fn deciders_of(&self, change: ChangeHash, chooser: Chooser<'_>) -> Deciders {
        let graph = chooser.version().and_then(|_| self.graph_for(chooser.into()));
        let named = |graph: &Graph| {
            Some(graph.changes[*graph.numbers(&[change]).first()?].annotation.as_ref()?.deciders.clone())
        };
        graph.and_then(|graph| named(&graph)).unwrap_or_default()
    }

    /// Whether readers see an automatic settlement of one of these versions.
    pub(super) fn is_settled_by(&self, versions: &[PluginDigest], chooser: Chooser<'_>) -> bool {
        let graph = versions.first().and(chooser.version()).and_then(|_| self.graph_for(chooser.into()));
        graph.filter(|graph| graph.has_settlements).is_some_and(|graph| {
            let is_theirs = |change: &usize| {
                let node = &graph.changes[*change];
                let named = node.annotation.iter().flat_map(|annotation| &annotation.deciders.named);
                node.mark == ChangeMark::Settles
                    && named.into_iter().any(|it| versions.iter().any(|one| tag(*one) == *it))
            };
            let settlements: Vec<_> = (0..graph.changes.len()).filter(is_theirs).collect();
            let stands =
                |links: &Vec<Link>| settlements.iter().any(|it| successor(&graph, links, *it) == Some(Successor::None));
            !settlements.is_empty() && lineages(&graph, chooser).iter().any(stands)
        })
    }
}

/// The writes to each unit that the resolver decides: the document, or each field that has a settlement.
fn lineages(graph: &Graph, chooser: Chooser<'_>) -> Vec<Vec<Link>> {
    if let Chooser::Document(..) = chooser {
        return vec![graph.writes.values().copied().collect()];
    }
    let settled = graph.registers.iter().filter(|register| register.is_irregular);
    let links = settled.map(|register| register.writes().map(|write| write.link).collect::<Vec<_>>());
    // A note has no edits.
    links.filter(|links| links.iter().any(|link| link.role.is_edit())).collect()
}

/// What has followed a settlement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Successor {
    None,
    /// Another automatic settlement has replaced it.
    Settlement,
    /// A writer has taken it as the base. So does a replay with a checkpoint.
    Edit,
}

/// `None` if the settlement is not among the links.
fn successor(graph: &Graph, links: &[Link], settlement: usize) -> Option<Successor> {
    let at = links.binary_search_by_key(&settlement, |link| link.change).ok()?;
    let later = links[at + 1..].iter().map(|link| link.change).filter(|change| graph.saw(*change, settlement));
    let (automatic, edits): (Vec<_>, Vec<_>) =
        later.partition(|change| graph.changes[*change].mark == ChangeMark::Settles);
    let is_direct = |edit: &usize| !automatic.iter().any(|between| graph.saw(*edit, *between));
    Some(match automatic.is_empty() {
        _ if links[at].role == Role::Checkpoint || edits.iter().any(is_direct) => Successor::Edit,
        true => Successor::None,
        false => Successor::Settlement,
    })
}
