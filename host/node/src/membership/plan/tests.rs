//! Runs the golden scripts in `scripts/`, one file for each behaviour of the plan. To accept new output, run the tests with
//! `UPDATE_GOLDENFILES=1`.

use std::error::Error;
use std::fmt::Write as _;

use goldenscript::{Command, Context, Runner};

use super::*;

/// A plan that is longer than this has no end.
const STEPS_MAX: usize = 20;

/// The wanted nodes, and the group that the plan changes. All nodes have all entries unless a script says otherwise.
#[derive(Default)]
struct World {
    wanted: BTreeMap<NodeId, WantedNode>,
    group: Group,
}

fn text(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn described(step: &GroupStep) -> String {
    match step {
        GroupStep::AddLearner(node, _) => format!("node {node} becomes a learner"),
        GroupStep::SetVoters(voters) => format!("voters: {}", text(voters)),
        GroupStep::Remove(node) => format!("node {node} is removed"),
        GroupStep::HandOver(node) => format!("node {node} leads"),
    }
}

impl World {
    /// Changes the group as the leader would. A new learner catches up at once.
    fn carry_out(&mut self, step: &GroupStep) {
        let group = &mut self.group;
        match step {
            GroupStep::AddLearner(node, _) => {
                group.nodes.insert(*node);
                group.matched.insert(*node, group.last);
            }
            GroupStep::SetVoters(voters) => group.configurations = vec![voters.clone()],
            GroupStep::Remove(node) => drop(group.nodes.remove(node)),
            GroupStep::HandOver(node) => group.leader = *node,
        }
    }

    fn wanted(&mut self, node: NodeId) -> Result<&mut WantedNode, Box<dyn Error>> {
        self.wanted.get_mut(&node).ok_or_else(|| format!("node {node} is not wanted").into())
    }
}

fn node(id: &str) -> Result<NodeId, Box<dyn Error>> {
    Ok(NodeId::new(id.parse()?))
}

impl Runner for World {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let mut nodes = BTreeSet::new();
        while let Some(argument) = arguments.next_pos() {
            nodes.insert(node(argument)?);
        }
        let leader = arguments.take_key("leader").map(node).transpose()?;
        let by = arguments.take_key("by").map(node).transpose()?;
        arguments.reject_next()?;
        let one = || nodes.first().copied().ok_or("name a node");
        let mut output = String::new();
        match command.name.as_str() {
            // The voters. The first one leads unless `leader=` names another.
            "voters" => {
                let leader = leader.map_or_else(one, Ok)?;
                let matched = nodes.iter().map(|node| (*node, 1_000)).collect();
                self.group = Group {
                    leader,
                    configurations: vec![nodes.clone()],
                    nodes,
                    matched,
                    last: 1_000,
                    ..Group::default()
                };
            }
            // The second set of voters in a change that was interrupted.
            "new-voters" => {
                self.group.nodes.extend(&nodes);
                self.group.configurations.push(nodes);
            }
            "want" => {
                let address = |node: &NodeId| NodeAddress { node: format!("n{node}"), http: String::new() };
                let wanted =
                    |node: &NodeId| WantedNode { address: address(node), drained: false, until: None, leaves: false };
                self.wanted = nodes.iter().map(|node| (*node, wanted(node))).collect();
            }
            "replace" => self.wanted(one()?)?.until = by,
            "drain" => self.wanted(one()?)?.drained = true,
            "leave" => self.wanted(one()?)?.leaves = true,
            // A node that lacks entries.
            "behind" => drop(self.group.matched.insert(one()?, 0)),
            "caught-up" => drop(self.group.matched.insert(one()?, 900)),
            "unfit" => self.group.unfit = nodes,
            "prefer" => self.group.preferred = nodes.first().copied(),
            "next" => {
                let step = next(&self.wanted, &self.group);
                writeln!(output, "{}", step.as_ref().map_or_else(|| "nothing".to_owned(), described))?;
            }
            // Carries out the next step; the learner that it adds has no entries yet.
            "step" => {
                let step = next(&self.wanted, &self.group).ok_or("there is no next step")?;
                self.carry_out(&step);
                if let GroupStep::AddLearner(node, _) = &step {
                    self.group.matched.insert(*node, 0);
                }
                writeln!(output, "{}", described(&step))?;
            }
            "run" => {
                for _ in 0..STEPS_MAX {
                    let Some(step) = next(&self.wanted, &self.group) else {
                        return Ok(output);
                    };
                    self.carry_out(&step);
                    writeln!(output, "{}", described(&step))?;
                }
                return Err("the plan has no end".into());
            }
            other => return Err(format!("no command {other}").into()),
        }
        Ok(output)
    }
}

#[track_caller]
fn check(name: &str) {
    let script = std::path::Path::new("src/membership/plan/scripts").join(name);
    goldenscript::run(&mut World::default(), script).expect("the script exists");
}

#[test]
fn a_node_learns_before_it_votes() {
    check("new-nodes");
}

#[test]
fn a_replaced_node_stays_until_its_successor_votes() {
    check("replacements");
}

#[test]
fn a_leaving_leader_hands_over_first() {
    check("departures");
}

#[test]
fn unfit_and_drained_nodes_do_not_lead() {
    check("leaders");
}
