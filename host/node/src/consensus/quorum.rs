//! Quorums. A quorum is a majority of the voters in every active configuration. There are two configurations while the
//! membership changes (joint consensus; Ongaro 2014, section 4.3). Voters that do not answer count too.

use std::collections::BTreeSet;

use skerry_model::NodeId;

/// The smallest number of nodes that is a majority of `voters`.
#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether `nodes` contain a majority of the voters in each configuration. Without voters there is no quorum.
#[must_use]
pub fn is_quorum(configurations: &[BTreeSet<NodeId>], nodes: &BTreeSet<NodeId>) -> bool {
    !configurations.is_empty()
        && configurations.iter().all(|voters| voters.intersection(nodes).count() >= majority(voters.len()))
}

/// The latest time by which a quorum has answered, if `answered` tells when each node last did. `None` if too few nodes
/// ever did.
#[must_use]
pub fn answered_by_quorum<T: Ord>(
    configurations: &[BTreeSet<NodeId>],
    answered: impl Fn(NodeId) -> Option<T>,
) -> Option<T> {
    let of_majority = |voters: &BTreeSet<NodeId>| {
        let mut times: Vec<T> = voters.iter().filter_map(|node| answered(*node)).collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.into_iter().nth(majority(voters.len()) - 1)
    };
    // `None` is the lowest value.
    configurations.iter().map(of_majority).min().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_quorum_is_that_of_its_slowest_node() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect::<BTreeSet<_>>();
        // Node n answered at time 10 n; node 5 never did.
        let answered = |node: NodeId| (node.get() < 5).then_some(node.get() * 10);
        for (configurations, expected) in [
            (vec![nodes(&[1])], Some(10)),
            (vec![nodes(&[1, 2, 3])], Some(20)),
            (vec![nodes(&[2, 3, 4, 5])], Some(20)),
            (vec![nodes(&[1, 2, 3]), nodes(&[3, 4, 5])], Some(20)),
            (vec![nodes(&[3, 4]), nodes(&[4, 5])], None),
            (vec![], None),
        ] {
            assert_eq!(answered_by_quorum(&configurations, answered), expected, "{configurations:?}");
        }
    }

    #[test]
    fn a_majority_is_more_than_half() {
        let expected = [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)];
        for (voters, of_them) in expected {
            assert_eq!(majority(voters), of_them, "{voters}");
        }
    }

    #[test]
    fn without_voters_there_is_no_quorum() {
        assert!(!is_quorum(&[], &BTreeSet::new()));
        assert!(!is_quorum(&[BTreeSet::new()], &BTreeSet::new()));
    }
}
