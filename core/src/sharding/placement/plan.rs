//! Decides where replicas and leaders should be. This is a pure function of the nodes and groups.
//!
//! The aims, in this order:
//! 1. No replica is on a node that leaves, is gone or was removed, and each group has as many replicas as it should.
//! 2. A group that should be led in a region has a replica there.
//! 3. Only while the cluster is being balanced: the replicas of each group are in as many regions as possible. Then
//!    the nodes have equal shares of the replicas and of their bytes.
//! 4. No group is led by a node with a wrong clock. Each group is led in its region, and the nodes lead equally many
//!    groups, including group 0.
//!
//! Each step improves one aim and harms no earlier one, so every plan ends.

use std::collections::BTreeMap;
use std::fmt;

/// The most replicas of other groups than 0 that a node gets. Each has timers and heartbeats of its own.
pub const REPLICAS_OF_NODE_MAX: usize = 64;
/// What a replica counts for in addition to its bytes, so that empty groups are spread too.
const REPLICA_BYTES: u64 = 256 << 20;

/// A node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Its region, or an empty text.
    pub region: String,
    /// Whether it should have replicas.
    pub keeps_replicas: bool,
    /// Whether it answers.
    pub answers: bool,
    /// Whether it was prepared for maintenance.
    pub is_drained: bool,
    /// Whether its clock differs from those of most nodes.
    pub has_wrong_clock: bool,
    /// Whether it leads group 0.
    pub leads_root: bool,
}

/// A group other than 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// How many replicas it should have.
    pub wanted: usize,
    /// The nodes of its replicas. They need not be in the cluster any more.
    pub nodes: Vec<u64>,
    /// The node that leads it.
    pub leader: Option<u64>,
    /// The region in which it should be led.
    pub lead_in: Option<String>,
    /// The size of its documents.
    pub bytes: u64,
}

/// The nodes and groups of a cluster, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The nodes.
    pub nodes: BTreeMap<u64, Node>,
    /// The groups.
    pub groups: BTreeMap<u32, Group>,
}

/// One step of a plan for a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Add a replica on this node.
    Add(u64),
    /// Add a replica on the second node, then remove the one on the first.
    Move(u64, u64),
    /// Remove the replica on this node.
    Remove(u64),
    /// Let this node lead.
    Lead(u64),
}

impl Step {
    /// The node that gets a replica.
    pub fn target(self) -> Option<u64> {
        match self {
            Step::Add(to) | Step::Move(_, to) => Some(to),
            Step::Remove(_) | Step::Lead(_) => None,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Add(to) => write!(f, "add a replica on node {to}"),
            Step::Move(from, to) => write!(f, "move the replica on node {from} to node {to}"),
            Step::Remove(from) => write!(f, "remove the replica on node {from}"),
            Step::Lead(to) => write!(f, "let node {to} lead"),
        }
    }
}

/// The replicas and leaders on one node.
#[derive(Clone, Copy, Debug, Default)]
struct Share {
    replicas: usize,
    weight: u64,
    leads: usize,
}

type Shares = BTreeMap<u64, Share>;

impl Group {
    fn weight(&self) -> u64 {
        REPLICA_BYTES + self.bytes
    }
}

impl Layout {
    /// The nodes that keep replicas and answer, with their numbers.
    pub(in crate::sharding) fn usable_nodes(&self) -> impl Iterator<Item = (u64, &Node)> {
        let nodes = self.nodes.iter().map(|(number, node)| (*number, node));
        nodes.filter(|(_, node)| node.keeps_replicas && node.answers)
    }

    /// Returns the steps that reach all aims, each with its group. Aim 3 only counts with `rebalance`.
    pub fn plan(mut self, balances: bool) -> impl Iterator<Item = (u32, Step)> {
        std::iter::from_fn(move || {
            let (group, step) = self.next(balances)?;
            self.apply(group, step);
            Some((group, step))
        })
    }

    /// Changes the layout as if the step was taken.
    pub fn apply(&mut self, number: u32, step: Step) {
        let Some(group) = self.groups.get_mut(&number) else { return };
        group.nodes.extend(step.target());
        if let Step::Remove(from) | Step::Move(from, _) = step {
            group.nodes.retain(|node| *node != from);
            group.leader = group.leader.and_then(|leader| {
                if leader == from { group.nodes.first().copied() } else { Some(leader) }
            });
        }
        if let Step::Lead(to) = step {
            group.leader = Some(to);
        }
    }

    fn next(&self, balances: bool) -> Option<(u32, Step)> {
        let shares = self.shares();
        let first = |find: &dyn Fn(&Group) -> Option<Step>| {
            self.groups.iter().find_map(|(number, group)| Some((*number, find(group)?)))
        };
        // The region of a node that does not answer is unknown.
        let is_known = self.nodes.values().all(|node| node.answers || !node.keeps_replicas);
        let if_known = |is_wanted: bool, find: &dyn Fn(&Group) -> Option<Step>| {
            (is_known && is_wanted).then(|| first(find))?
        };
        first(&|group| self.repair(group, &shares))
            .or_else(|| if_known(true, &|group| self.reach_region(group, &shares)))
            .or_else(|| if_known(balances, &|group| self.spread(group, &shares)))
            .or_else(|| first(&|group| self.lead(group, &shares)))
    }

    fn shares(&self) -> Shares {
        let mut shares: Shares = self
            .nodes
            .iter()
            .map(|(number, node)| {
                (*number, Share { leads: node.leads_root.into(), ..Share::default() })
            })
            .collect();
        for group in self.groups.values() {
            for node in &group.nodes {
                let share = shares.entry(*node).or_default();
                share.replicas += 1;
                share.weight += group.weight();
                share.leads += usize::from(group.leader == Some(*node));
            }
        }
        shares
    }

    fn region(&self, node: u64) -> Option<&str> {
        self.nodes.get(&node).map(|node| node.region.as_str())
    }

    fn is_in_wanted_region(&self, group: &Group, node: u64) -> bool {
        group.lead_in.is_some() && group.lead_in.as_deref() == self.region(node)
    }

    /// The number of replicas of a group in the region of `node`, without the one on `except`.
    fn neighbours(&self, group: &Group, node: u64, except: Option<u64>) -> usize {
        let others = group.nodes.iter().filter(|other| Some(**other) != except);
        others.filter(|other| self.region(**other) == self.region(node)).count()
    }

    /// The best node for a further replica of a group, or for the one that is on `from`.
    fn target(
        &self,
        group: &Group,
        shares: &Shares,
        from: Option<u64>,
        accepts: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        let usable = self.usable_nodes().map(|(number, _)| number);
        let free = usable.filter(|node| {
            !group.nodes.contains(node) && shares[node].replicas < REPLICAS_OF_NODE_MAX
        });
        free.filter(|node| accepts(*node))
            .min_by_key(|node| (self.neighbours(group, *node, from), shares[node].weight))
    }

    /// Aim 1: moves a replica off a node that should have none, or adds a missing one.
    fn repair(&self, group: &Group, shares: &Shares) -> Option<Step> {
        let is_misplaced =
            |node: &&u64| self.nodes.get(node).is_none_or(|node| !node.keeps_replicas);
        let replaced = group.nodes.iter().filter(is_misplaced).find_map(|&from| {
            match self.target(group, shares, Some(from), |_| true) {
                Some(to) => Some(Step::Move(from, to)),
                // A node that still runs keeps its replica until there is another place.
                None => (!self.nodes.contains_key(&from) && group.nodes.len() > 1)
                    .then_some(Step::Remove(from)),
            }
        });
        let added = || self.target(group, shares, None, |_| true).map(Step::Add);
        replaced.or_else(|| (group.nodes.len() < group.wanted).then(added)?)
    }

    /// Aim 2: moves a replica into the region in which the group should be led.
    fn reach_region(&self, group: &Group, shares: &Shares) -> Option<Step> {
        if group.lead_in.is_none()
            || group.nodes.iter().any(|node| self.is_in_wanted_region(group, *node))
        {
            return None;
        }
        let from = *group
            .nodes
            .iter()
            .max_by_key(|node| (self.neighbours(group, **node, None), shares[node].weight))?;
        let to =
            self.target(group, shares, Some(from), |node| self.is_in_wanted_region(group, node))?;
        Some(Step::Move(from, to))
    }

    /// Aim 3: moves a replica to a region with fewer replicas of the group, or to a node with less load.
    fn spread(&self, group: &Group, shares: &Shares) -> Option<Step> {
        group.nodes.iter().find_map(|&from| {
            let here = self.neighbours(group, from, Some(from));
            let is_needed_here = here == 0 && self.is_in_wanted_region(group, from);
            let is_better = |to: u64| {
                let there =
                    (self.neighbours(group, to, Some(from)), shares[&to].weight + group.weight());
                there < (here, shares[&from].weight)
                    && (!is_needed_here || self.region(to) == self.region(from))
            };
            self.target(group, shares, Some(from), is_better).map(|to| Step::Move(from, to))
        })
    }

    /// Aim 4: transfers the leadership to a better node.
    fn lead(&self, group: &Group, shares: &Shares) -> Option<Step> {
        let leader = group.leader.filter(|leader| group.nodes.contains(leader))?;
        let may_lead = |node: &&u64| {
            self.nodes.get(node).is_some_and(|it| it.answers && it.keeps_replicas && !it.is_drained)
        };
        let cost = |node: u64| {
            (
                self.nodes.get(&node).is_some_and(|node| node.has_wrong_clock),
                !self.is_in_wanted_region(group, node),
                shares[&node].leads + usize::from(node != leader),
            )
        };
        let best = *group.nodes.iter().filter(may_lead).min_by_key(|node| cost(**node))?;
        (cost(best) < cost(leader)).then_some(Step::Lead(best))
    }
}

#[cfg(test)]
mod tests;
