//! The leader of group 0 records where the replicas of all groups should be, as `plan.rs` decides it. The nodes and
//! the leaders of the groups follow these records (`local_replicas.rs`). So a new leader of group 0 needs nothing but
//! the directory to continue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::plan::Step;
use super::survey::{HandOver, ReplicaReport, Survey};
use crate::error::{Code, Error, Result};
use crate::shard::commit::acts::Act;
use crate::shard::state::directory::{Group, Listing, Wishes, node_of};
use crate::sharding::messages::hub::{Hub, if_lost};
use crate::sharding::messages::links::Members;

/// Only one group of at least this size gets new replicas at a time, so that copies do not use all of the network.
const LARGE_BYTES: u64 = 16 << 20;
/// Number of steps that one round looks at.
const STEPS_MAX: usize = 256;

/// Decides which nodes get and lose replicas, from one survey. Its node must lead group 0.
#[derive(Debug)]
pub struct ReplicaAllocator<'a> {
    hub: &'a Arc<Hub>,
    /// The state on which it decides.
    pub survey: Survey,
}

impl<'a> ReplicaAllocator<'a> {
    /// Asks all nodes for their state.
    pub fn new(hub: &'a Arc<Hub>) -> Result<Self> {
        Ok(Self { hub, survey: hub.survey()? })
    }

    /// Takes the steps that are possible now. Returns whether further ones are waiting.
    pub fn arrange(&self) -> Result<bool> {
        let Self { hub, survey } = self;
        // Bring the record of each group up to date, and find the groups that are still changing.
        let mut groups: BTreeMap<u32, Group> = BTreeMap::new();
        let mut changing = BTreeSet::new();
        for (number, group) in &survey.directory.groups {
            let next = noted(survey, *number, group);
            if !next.is_founded || next.is_recovering() || !survey.is_complete(*number) {
                changing.insert(*number);
            }
            groups.insert(*number, next);
        }
        // Take each step of the plan that its group can take now.
        let is_large =
            |number: &u32| survey.leader(*number).is_some_and(|leader| leader.bytes >= LARGE_BYTES);
        let mut copies = changing.iter().any(is_large);
        let mut has_steps = false;
        let mut handed_over = Ok(());
        let mut touched = BTreeSet::new();
        for (number, step) in survey.plan(false).take(STEPS_MAX) {
            has_steps = true;
            let group = groups.get_mut(&number).expect("the plan has the groups of the directory");
            // A group without a majority keeps its replicas, because their nodes may return.
            let works = survey.works(number);
            let is_lost = |node: u64| {
                !survey.members.contains_key(&node) || (works && survey.is_given_up(node))
            };
            // A change that waits for a lost node would never end.
            let is_urgent =
                matches!(step, Step::Move(from, _) | Step::Remove(from) if is_lost(from));
            let is_free = works
                && !changing.contains(&number)
                && (!touched.contains(&number) || matches!(step, Step::Add(_)));
            let may_copy = !copies || !is_large(&number) || touched.contains(&number);
            match step {
                Step::Lead(to) if is_free => {
                    let to = group.replica_on(to).unwrap_or_default();
                    handed_over = handed_over.and(hub.try_call(number, &HandOver { to }));
                }
                Step::Lead(_) => continue,
                // `assign_restores` chooses its only replica.
                _ if group.awaited().is_some() => continue,
                _ if group.is_founded && (is_urgent || (is_free && may_copy)) => {
                    take(group, step);
                    copies |= is_large(&number);
                }
                _ => continue,
            }
            touched.insert(number);
        }
        // Store the changed groups, and end the balancing if nothing is left to do.
        for (number, next) in groups {
            let before = survey.directory.groups.get(&number).map(|group| &**group);
            hub.replace_group(number, before, next)?;
        }
        let is_busy = has_steps || !changing.is_empty();
        let is_known =
            survey.reports.iter().all(|(node, report)| report.is_ok() || survey.is_given_up(*node));
        hub.change_wishes(|wishes| {
            wishes.leaving.retain(|node| survey.members.contains_key(node));
            // An operator may have asked for it after the survey.
            wishes.is_balancing &= is_busy || !is_known || !survey.directory.wishes.is_balancing;
        })?;
        handed_over.map(|()| is_busy)
    }

    /// Begins to balance the replicas if a node has none, and would get some. It is new, or has returned.
    pub fn share_with_empty_nodes(&self) -> Result<()> {
        let Self { hub, survey } = self;
        let layout = survey.layout();
        let is_empty = |node: &u64| layout.groups.values().all(|group| !group.nodes.contains(node));
        let mut targets = survey.plan(true).filter_map(|(_, step)| step.target());
        match layout.nodes.keys().any(is_empty) && targets.any(|node| is_empty(&node)) {
            true => hub.change_wishes(|wishes| wishes.is_balancing = true),
            false => Ok(()),
        }
    }

    /// Chooses a node for each group that waits for its restore and has none, or whose node is gone.
    pub fn assign_restores(&self) -> Result<()> {
        let Self { hub, survey } = self;
        let usable: Vec<u64> = survey.layout().usable_nodes().map(|(node, _)| node).collect();
        for (number, group) in &survey.directory.groups {
            let Some(awaited) = group.awaited() else { continue };
            let is_due = match group.replicas.first() {
                Some(id) => survey.is_given_up(node_of(*id)),
                None => usable.len() >= awaited.nodes as usize,
            };
            // The newest directory has the groups that this round has assigned. The leader has group 0 for certain.
            let directory = hub.directory();
            let load = |node: &u64| {
                let groups = directory.groups.values().filter(|it| it.replica_on(*node).is_some());
                (groups.count(), *node == hub.node)
            };
            if let Some(node) = usable.iter().copied().min_by_key(load).filter(|_| is_due) {
                let mut next = Group { replicas: Vec::new(), ..Group::clone(group) };
                next.add_replica(node);
                hub.replace_group(*number, Some(group), next)?;
            }
        }
        Ok(())
    }

    /// Prepares the removal of a node. Returns the groups whose replicas have to move away from it first. A node that
    /// does not answer has none, unless a group needs it for its majority.
    pub fn vacate(&self, node: u64) -> Result<Vec<u32>> {
        let Self { hub, survey } = self;
        let own =
            || survey.directory.groups.iter().filter(|(_, group)| group.replica_on(node).is_some());
        if survey.reports.get(&node).is_none_or(Result::is_err) {
            let has_majority = |leader: &ReplicaReport| {
                let Members { voters, caught_up, .. } = &leader.members;
                let others = voters.intersection(caught_up).filter(|id| node_of(**id) != node);
                2 * others.count() > voters.len()
            };
            let is_needed = |(number, group): &(&u32, &Arc<Group>)| {
                let has_data = group.is_founded && group.awaited().is_none();
                has_data && !survey.leader(**number).is_some_and(has_majority)
            };
            return match own().find(is_needed) {
                None => Ok(Vec::new()),
                Some((number, _)) => Err(Error::new(
                    Code::PreconditionFailed,
                    format!(
                        "node {node} has a replica of group {number}, which has no majority without it: start its nodes first. {}",
                        if_lost(*number)
                    ),
                )),
            };
        }
        let layout = survey.layout();
        let others = layout
            .nodes
            .iter()
            .filter(|(number, other)| **number != node && other.keeps_replicas)
            .count();
        let stays = |group: &Group| group.replicas.iter().any(|id| node_of(*id) == node);
        if let Some((number, group)) =
            own().find(|(_, group)| stays(group) && group.replicas.len() > others)
        {
            return Err(Error::new(
                Code::PreconditionFailed,
                format!(
                    "group {number} has {} replicas, and only {others} nodes would be left for them: add a node first",
                    group.replicas.len()
                ),
            ));
        }
        hub.change_wishes(|wishes| wishes.leaving.extend([node]))?;
        Ok(own().map(|(number, _)| *number).collect())
    }
}

impl Hub {
    /// Records the next state of a group, if it differs. Fails with `conflict` if the group is not `expected` any
    /// more.
    pub(in crate::sharding) fn replace_group(
        &self,
        number: u32,
        before: Option<&Group>,
        next: Group,
    ) -> Result<()> {
        if before == Some(&next) {
            return Ok(());
        }
        let act = Act::begin(&self.root.shard)?;
        let directory = self.directory();
        let is_used = before.is_none() && number <= directory.last_number;
        if is_used || directory.groups.get(&number).map(|group| &**group) != before {
            return Err(Error::new(
                Code::Conflict,
                format!("group {number} was changed meanwhile; try again"),
            ));
        }
        Listing::Group(number, next).record(&act)
    }

    /// Changes the placement goals that operators have set. This node must lead group 0.
    pub fn change_wishes(&self, change: impl Fn(&mut Wishes)) -> Result<()> {
        let changed = || {
            let before = self.directory().wishes.clone();
            let mut next = before.clone();
            change(&mut next);
            (next != before).then_some(next)
        };
        // Most calls change nothing, and must not wait for other administrative operations.
        if changed().is_none() {
            return Ok(());
        }
        let act = Act::begin(&self.root.shard)?;
        changed().map_or(Ok(()), |next| Listing::Wishes(next).record(&act))
    }
}

/// Returns the record of a group, updated with the progress that the survey shows.
fn noted(survey: &Survey, number: u32, group: &Group) -> Group {
    let mut next = group.clone();
    let leader = survey.leader(number);
    next.is_founded |= leader.is_some();
    let is_member = |id: &u64| survey.members.contains_key(&node_of(*id));
    if survey.is_complete(number) {
        next.leaving.clear();
    } else if !next.is_founded && !next.replicas.iter().any(is_member) {
        // It has no data yet, so another node can begin it.
        next.replicas.clear();
        if let Some((node, _)) = survey.layout().usable_nodes().next() {
            next.add_replica(node);
        }
    } else if let Some(leader) = leader.filter(|_| !next.replicas.iter().any(is_member)) {
        // A node has recovered the cluster alone while its replica was leaving.
        next.leaving.retain(|id| *id != leader.id);
        next.replicas.push(leader.id);
    }
    next
}

/// Changes the replicas of a group. A node whose earlier replica is still leaving gets a new one in a later round.
fn take(group: &mut Group, step: Step) {
    if let Some(to) = step.target()
        && group.replica_on(to).is_none()
    {
        group.add_replica(to);
    }
    if let Step::Remove(from) | Step::Move(from, _) = step
        && group.replicas.len() > 1
    {
        group.remove_replica(from);
    }
}
