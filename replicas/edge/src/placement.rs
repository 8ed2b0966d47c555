//! Decides which node of the core an edge uses. The edge stays where it is, until that node is crowded or full. From a crowded node it
//! goes to its *assigned* one, which the core names first. From a full one it goes to the next, and pauses if all are full.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits::{REBALANCE_PAUSE_MAX, REBALANCE_PAUSE_MIN, RETURN_PAUSE_MAX};

/// Base URLs of the core.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownNodes {
    /// From the options of the edge.
    pub(crate) given: Vec<String>,
    /// From the core, the assigned node first.
    pub(crate) named: Vec<String>,
    /// The given URL at which the edge's own cluster has last welcomed it. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) home: Option<String>,
}

impl KnownNodes {
    pub(crate) const fn new(given: Vec<String>) -> Self {
        Self { given, named: Vec::new(), home: None }
    }

    /// Takes what an earlier run has known. With other options, the edge may be meant for another cluster.
    pub(crate) fn recall(&mut self, earlier: Self) {
        if earlier.given == self.given {
            self.named = earlier.named;
        }
        self.home = earlier.home.filter(|home| self.given.contains(home));
    }

    /// Notes that the edge's own cluster answers at this URL. Returns whether anything has changed.
    pub(crate) fn note_home(&mut self, url: &str) -> bool {
        let home = self.given.iter().find(|given| *given == url).cloned();
        home.is_some() && std::mem::replace(&mut self.home, home) != self.home
    }

    /// Whether the edge asks this URL only because others have failed. Then it does not move to a linked cluster there. The first
    /// URL says where the edge belongs, and so does any URL while the edge has none of its own cluster.
    pub(crate) fn is_spare(&self, url: &str) -> bool {
        let has_home = self.home.is_some() || self.given.iter().any(|given| self.named.contains(given));
        has_home && self.given.first().is_none_or(|first| first != url)
    }

    /// Takes the nodes that the core names. Returns whether anything has changed.
    pub(crate) fn learn(&mut self, mut named: Vec<String>) -> bool {
        // The credential must not leave TLS.
        let is_secure = |url: &String| url.starts_with("https:");
        named.retain(|url| is_secure(url) || !self.given.iter().any(is_secure));
        // Otherwise the edge is behind a proxy, and the addresses mean nothing here.
        let is_direct = self.all().any(|known| named.contains(known));
        is_direct && std::mem::replace(&mut self.named, named) != self.named
    }

    /// The order in which the nodes are asked.
    pub(crate) fn beginning_with(&self, first: &str) -> Vec<String> {
        let mut urls = Vec::new();
        for url in self.all().filter(|url| *url == first).chain(self.all()) {
            urls.extend((!urls.contains(url)).then(|| url.clone()));
        }
        urls
    }

    fn all(&self) -> impl Iterator<Item = &String> {
        self.named.iter().chain(&self.given)
    }
}

/// What a node has said in its answer to a pull.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NodeLoad {
    pub(crate) is_crowded: bool,
    /// Only from a full node.
    pub(crate) return_ms: Option<u32>,
}

#[derive(Clone, Copy)]
pub(crate) struct Choices<'a> {
    pub(crate) nodes: usize,
    pub(crate) next: &'a str,
    /// `None` if the edge is there, or has no assigned node.
    pub(crate) assigned: Option<&'a str>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PlacementStep {
    Stay,
    /// Go to this node if it answers. Otherwise take the next step.
    Try(String),
    Pause(Duration),
}

#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// The full nodes since the last pause.
    full: usize,
    /// When the edge may go to its assigned node again. That one may be down or full, so the pause grows.
    rebalance_at: Duration,
    pause: Duration,
}

impl Placement {
    pub(crate) fn step(
        &mut self,
        load: NodeLoad,
        Choices { nodes, next, assigned }: Choices<'_>,
        now: Duration,
    ) -> PlacementStep {
        if let Some(return_ms) = load.return_ms {
            self.full = (self.full + 1) % nodes;
            let pause = Duration::from_millis(return_ms.into()).min(RETURN_PAUSE_MAX);
            return if self.full == 0 { PlacementStep::Pause(pause) } else { PlacementStep::Try(next.to_owned()) };
        }
        self.full = 0;
        let Some(assigned) = assigned else {
            *self = Self::default();
            return PlacementStep::Stay;
        };
        if load.is_crowded && now >= self.rebalance_at {
            self.pause = (2 * self.pause).clamp(REBALANCE_PAUSE_MIN, REBALANCE_PAUSE_MAX);
            self.rebalance_at = now + self.pause;
            return PlacementStep::Try(assigned.to_owned());
        }
        PlacementStep::Stay
    }
}

#[cfg(test)]
mod tests {
    use super::PlacementStep::{Pause, Stay, Try};
    use super::*;

    const ELSEWHERE: Choices<'_> = Choices { nodes: 3, next: "next", assigned: Some("assigned") };

    fn urls(list: &str) -> Vec<String> {
        list.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn nodes_are_learnt_only_on_a_direct_line_and_never_without_tls() {
        let mut nodes = KnownNodes::new(urls("https://b"));
        assert!(!nodes.learn(urls("https://10.0.0.1 https://10.0.0.2")));
        assert!(nodes.learn(urls("https://c http://d https://b https://a")));
        assert_eq!(nodes.beginning_with("https://a"), urls("https://a https://c https://b"));
        assert!(nodes.learn(urls("https://e https://c")));
        assert!(!nodes.learn(urls("https://e https://c")));
        assert_eq!(nodes.beginning_with("https://a"), urls("https://e https://c https://b"));
    }

    #[test]
    fn further_urls_are_spare_while_the_edge_has_one_of_its_own_cluster() {
        let mut earlier = KnownNodes::new(urls("box cloud"));
        assert!(!earlier.is_spare("cloud"));
        assert!(earlier.note_home("box") && !earlier.note_home("box") && !earlier.note_home("unknown"));
        for (given, spare) in
            [("box cloud", "cloud"), ("box other cloud", "other cloud"), ("cloud box", "box"), ("cloud other", "")]
        {
            let mut nodes = KnownNodes::new(urls(given));
            nodes.recall(earlier.clone());
            assert_eq!(
                Vec::from_iter(urls(given).into_iter().filter(|url| nodes.is_spare(url))),
                urls(spare),
                "{given}"
            );
        }
    }

    #[test]
    fn an_assigned_node_that_is_down_is_tried_less_and_less() {
        let (mut placement, crowded) = (Placement::default(), NodeLoad { is_crowded: true, return_ms: None });
        assert_eq!(placement.step(NodeLoad::default(), ELSEWHERE, Duration::ZERO), Stay);
        assert_eq!(placement.step(crowded, Choices { assigned: None, ..ELSEWHERE }, Duration::ZERO), Stay);
        let tries = (0..2_500)
            .filter(|now| placement.step(crowded, ELSEWHERE, Duration::from_secs(*now)) == Try("assigned".into()));
        assert_eq!(Vec::from_iter(tries), [0, 30, 90, 210, 450, 930, 1_530, 2_130]);
    }

    #[test]
    fn an_edge_pauses_only_when_all_nodes_are_full() {
        let (mut placement, full) = (Placement::default(), NodeLoad { is_crowded: true, return_ms: Some(u32::MAX) });
        let next = || Try("next".into());
        let steps = [(); 4].map(|()| placement.step(full, ELSEWHERE, Duration::ZERO));
        assert_eq!(steps, [next(), next(), Pause(RETURN_PAUSE_MAX), next()]);
    }
}
