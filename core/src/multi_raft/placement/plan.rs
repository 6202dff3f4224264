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
pub const REPLICAS_PER_NODE_MAX: usize = 64;
/// What a replica counts for in addition to its bytes, so that empty groups are spread too.
const REPLICA_BASE_WEIGHT_BYTES: u64 = 256 << 20;

/// A node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayoutNode {
    /// Its region, or an empty text.
    pub region: String,
    /// Whether it should have replicas.
    pub should_host_replicas: bool,
    /// Whether it answers.
    pub is_responsive: bool,
    /// Whether it was prepared for maintenance.
    pub is_drained: bool,
    /// Whether its clock differs from those of most nodes.
    pub has_wrong_clock: bool,
    /// Whether it leads group 0.
    pub leads_group_zero: bool,
}

/// A group other than 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayoutGroup {
    /// How many replicas it should have.
    pub replica_count: usize,
    /// The nodes of its replicas. They need not be in the cluster any more.
    pub nodes: Vec<u64>,
    /// The node that leads it.
    pub leader: Option<u64>,
    /// The region in which it should be led.
    pub leader_region: Option<String>,
    /// The size of its documents.
    pub bytes: u64,
}

/// The nodes and groups of a cluster, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterLayout {
    /// The nodes.
    pub nodes: BTreeMap<u64, LayoutNode>,
    /// The groups.
    pub groups: BTreeMap<u32, LayoutGroup>,
}

/// One step of a plan for a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementStep {
    /// Add a replica on this node.
    Add(u64),
    /// Add a replica on the second node, then remove the one on the first.
    Move(u64, u64),
    /// Remove the replica on this node.
    Remove(u64),
    /// Let this node lead.
    TransferLeadership(u64),
}

impl PlacementStep {
    /// The node that gets a replica.
    pub fn receiving_node(self) -> Option<u64> {
        match self {
            PlacementStep::Add(to) | PlacementStep::Move(_, to) => Some(to),
            PlacementStep::Remove(_) | PlacementStep::TransferLeadership(_) => None,
        }
    }
}

impl fmt::Display for PlacementStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlacementStep::Add(to) => write!(f, "add a replica on node {to}"),
            PlacementStep::Move(from, to) => {
                write!(f, "move the replica on node {from} to node {to}")
            }
            PlacementStep::Remove(from) => write!(f, "remove the replica on node {from}"),
            PlacementStep::TransferLeadership(to) => write!(f, "let node {to} lead"),
        }
    }
}

/// The replicas and leaders on one node.
#[derive(Clone, Copy, Debug, Default)]
struct NodeLoad {
    replica_count: usize,
    weight: u64,
    led_group_count: usize,
}

type NodeLoads = BTreeMap<u64, NodeLoad>;

impl LayoutGroup {
    fn weight(&self) -> u64 {
        REPLICA_BASE_WEIGHT_BYTES + self.bytes
    }
}

impl ClusterLayout {
    /// The nodes that keep replicas and answer, with their numbers.
    pub(in crate::multi_raft) fn usable_nodes(&self) -> impl Iterator<Item = (u64, &LayoutNode)> {
        let nodes = self.nodes.iter().map(|(id, node)| (*id, node));
        nodes.filter(|(_, node)| node.should_host_replicas && node.is_responsive)
    }

    /// Returns the steps that reach all aims, each with its group. Aim 3 only counts with `should_rebalance`.
    pub fn plan(mut self, should_rebalance: bool) -> impl Iterator<Item = (u32, PlacementStep)> {
        std::iter::from_fn(move || {
            let (group, step) = self.next_step(should_rebalance)?;
            self.apply(group, step);
            Some((group, step))
        })
    }

    /// Changes the layout as if the step was taken.
    pub fn apply(&mut self, group_id: u32, step: PlacementStep) {
        let Some(group) = self.groups.get_mut(&group_id) else { return };
        group.nodes.extend(step.receiving_node());
        if let PlacementStep::Remove(from) | PlacementStep::Move(from, _) = step {
            group.nodes.retain(|node| *node != from);
            group.leader = group.leader.and_then(|leader| {
                if leader == from { group.nodes.first().copied() } else { Some(leader) }
            });
        }
        if let PlacementStep::TransferLeadership(to) = step {
            group.leader = Some(to);
        }
    }

    fn next_step(&self, should_rebalance: bool) -> Option<(u32, PlacementStep)> {
        let loads = self.node_loads();
        let first_step = |find: &dyn Fn(&LayoutGroup) -> Option<PlacementStep>| {
            self.groups.iter().find_map(|(id, group)| Some((*id, find(group)?)))
        };
        // The region of a node that does not answer is unknown.
        let are_regions_known =
            self.nodes.values().all(|node| node.is_responsive || !node.should_host_replicas);
        let if_regions_known =
            |is_enabled: bool, find: &dyn Fn(&LayoutGroup) -> Option<PlacementStep>| {
                (are_regions_known && is_enabled).then(|| first_step(find))?
            };
        first_step(&|group| self.repair_replicas(group, &loads))
            .or_else(|| {
                if_regions_known(true, &|group| self.move_into_leader_region(group, &loads))
            })
            .or_else(|| {
                if_regions_known(should_rebalance, &|group| self.balance_replicas(group, &loads))
            })
            .or_else(|| first_step(&|group| self.balance_leaders(group, &loads)))
    }

    fn node_loads(&self) -> NodeLoads {
        let mut loads: NodeLoads = self
            .nodes
            .iter()
            .map(|(id, node)| {
                (
                    *id,
                    NodeLoad {
                        led_group_count: node.leads_group_zero.into(),
                        ..NodeLoad::default()
                    },
                )
            })
            .collect();
        for group in self.groups.values() {
            for node in &group.nodes {
                let load = loads.entry(*node).or_default();
                load.replica_count += 1;
                load.weight += group.weight();
                load.led_group_count += usize::from(group.leader == Some(*node));
            }
        }
        loads
    }

    fn region(&self, node: u64) -> Option<&str> {
        self.nodes.get(&node).map(|node| node.region.as_str())
    }

    fn is_in_leader_region(&self, group: &LayoutGroup, node: u64) -> bool {
        group.leader_region.is_some() && group.leader_region.as_deref() == self.region(node)
    }

    /// The number of replicas of a group in the region of `node`, without the one on `except`.
    fn replicas_in_region(&self, group: &LayoutGroup, node: u64, except: Option<u64>) -> usize {
        let others = group.nodes.iter().filter(|other| Some(**other) != except);
        others.filter(|other| self.region(**other) == self.region(node)).count()
    }

    /// The best node for a further replica of a group, or for the one that is on `from`.
    fn best_target(
        &self,
        group: &LayoutGroup,
        loads: &NodeLoads,
        from: Option<u64>,
        is_acceptable_node: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        let usable = self.usable_nodes().map(|(id, _)| id);
        let candidates = usable.filter(|node| {
            !group.nodes.contains(node) && loads[node].replica_count < REPLICAS_PER_NODE_MAX
        });
        candidates
            .filter(|node| is_acceptable_node(*node))
            .min_by_key(|node| (self.replicas_in_region(group, *node, from), loads[node].weight))
    }

    /// Aim 1: moves a replica off a node that should have none, or adds a missing one.
    fn repair_replicas(&self, group: &LayoutGroup, loads: &NodeLoads) -> Option<PlacementStep> {
        let is_misplaced =
            |node: &&u64| self.nodes.get(node).is_none_or(|node| !node.should_host_replicas);
        let replace_step = group.nodes.iter().filter(is_misplaced).find_map(|&from| {
            match self.best_target(group, loads, Some(from), |_| true) {
                Some(to) => Some(PlacementStep::Move(from, to)),
                // A node that still runs keeps its replica until there is another place.
                None => (!self.nodes.contains_key(&from) && group.nodes.len() > 1)
                    .then_some(PlacementStep::Remove(from)),
            }
        });
        let add_step = || self.best_target(group, loads, None, |_| true).map(PlacementStep::Add);
        replace_step.or_else(|| (group.nodes.len() < group.replica_count).then(add_step)?)
    }

    /// Aim 2: moves a replica into the region in which the group should be led.
    fn move_into_leader_region(
        &self,
        group: &LayoutGroup,
        loads: &NodeLoads,
    ) -> Option<PlacementStep> {
        if group.leader_region.is_none()
            || group.nodes.iter().any(|node| self.is_in_leader_region(group, *node))
        {
            return None;
        }
        let from = *group.nodes.iter().max_by_key(|node| {
            (self.replicas_in_region(group, **node, None), loads[node].weight)
        })?;
        let to = self
            .best_target(group, loads, Some(from), |node| self.is_in_leader_region(group, node))?;
        Some(PlacementStep::Move(from, to))
    }

    /// Aim 3: moves a replica to a region with fewer replicas of the group, or to a node with less load.
    fn balance_replicas(&self, group: &LayoutGroup, loads: &NodeLoads) -> Option<PlacementStep> {
        group.nodes.iter().find_map(|&from| {
            let in_source_region = self.replicas_in_region(group, from, Some(from));
            let must_stay_in_region =
                in_source_region == 0 && self.is_in_leader_region(group, from);
            let is_better = |to: u64| {
                let target_cost = (
                    self.replicas_in_region(group, to, Some(from)),
                    loads[&to].weight + group.weight(),
                );
                target_cost < (in_source_region, loads[&from].weight)
                    && (!must_stay_in_region || self.region(to) == self.region(from))
            };
            self.best_target(group, loads, Some(from), is_better)
                .map(|to| PlacementStep::Move(from, to))
        })
    }

    /// Aim 4: transfers the leadership to a better node.
    fn balance_leaders(&self, group: &LayoutGroup, loads: &NodeLoads) -> Option<PlacementStep> {
        let leader = group.leader.filter(|leader| group.nodes.contains(leader))?;
        let may_lead = |node: &&u64| {
            self.nodes
                .get(node)
                .is_some_and(|it| it.is_responsive && it.should_host_replicas && !it.is_drained)
        };
        let cost = |node: u64| {
            (
                self.nodes.get(&node).is_some_and(|node| node.has_wrong_clock),
                !self.is_in_leader_region(group, node),
                loads[&node].led_group_count + usize::from(node != leader),
            )
        };
        let best = *group.nodes.iter().filter(may_lead).min_by_key(|node| cost(**node))?;
        (cost(best) < cost(leader)).then_some(PlacementStep::TransferLeadership(best))
    }
}

#[cfg(test)]
mod tests;
