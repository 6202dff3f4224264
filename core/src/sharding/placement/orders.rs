//! The requests of operators to add groups and to move collections. The leader of group 0 records each in the
//! directory, and `allocator.rs` and `collection_mover.rs` carry it out.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::mover::Describe;
use super::plan::{self, REPLICAS_OF_NODE_MAX, Step};
use crate::collection::name::{is_reserved, validate_name};
use crate::error::{Code, Error, Result};
use crate::shard::environment::level::Level;
use crate::shard::placement::moving::check_indexes;
use crate::shard::state::directory::{Group, Move, Phase, Placement};
use crate::sharding::messages::hub::{Hub, if_lost};

/// The number of replicas of a group, unless the operator names another one.
pub(in crate::sharding) const REPLICAS_DEFAULT: u32 = 3;
/// The most replicas of one group.
const REPLICAS_MAX: u32 = 7;
/// The shortest and the longest time without a heartbeat until an election, in milliseconds.
const ELECTION_MS: std::ops::RangeInclusive<u32> = 100..=60_000;

/// The groups that an operator adds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewGroups {
    /// How many.
    pub count: u32,
    /// The number of replicas of each. By default 3, or as many as there are nodes.
    pub replicas: Option<u32>,
    /// See [`Group::lead_in`].
    pub lead_in: Option<String>,
    /// See [`Group::election_ms`].
    pub election_ms: Option<u32>,
}

impl Hub {
    /// Records new groups, and returns their numbers. They can be used as soon as they are bootstrapped.
    pub fn add_groups(self: &Arc<Self>, new: &NewGroups) -> Result<Vec<u32>> {
        self.root.shard.env.levels.check_all_read(Level::Archives, "a new group")?;
        let survey = self.survey()?;
        // If there are groups, all nodes know them.
        let is_needed = |node: u64| survey.directory.groups.is_empty() || !survey.is_given_up(node);
        for (node, report) in survey.reports.iter().filter(|(node, _)| is_needed(**node)) {
            // An earlier version would show only the collections of group 0.
            if let Err(error) = report {
                let detail = format!(
                    "all nodes must run, with a version that knows groups; node {node}: {}",
                    error.detail()
                );
                return Err(Error::new(Code::PreconditionFailed, detail));
            }
        }
        let mut layout = survey.layout();
        let wanted = check_new(new, &layout)?;
        let first = survey.directory.last_number + 1;
        let numbers: Vec<u32> = (first..first + new.count).collect();
        let planned = plan::Group {
            wanted: wanted as usize,
            lead_in: new.lead_in.clone(),
            ..plan::Group::default()
        };
        layout.groups.extend(numbers.iter().map(|number| (*number, planned.clone())));
        let mut replicas = BTreeMap::<u32, Vec<u64>>::new();
        for (number, step) in layout.plan(false) {
            if let Step::Add(node) = step {
                replicas.entry(number).or_default().push(node);
            }
        }
        for (at, number) in numbers.iter().enumerate() {
            let nodes = replicas
                .get(number)
                .ok_or_else(|| Error::invalid("no node has room for another replica"))?;
            let mut group = Group {
                wanted,
                lead_in: new.lead_in.clone(),
                election_ms: new.election_ms,
                ..Group::default()
            };
            // The first replica becomes the leader, so the nodes take turns. This one leads group 0 already.
            let first = nodes.iter().position(|node| *node == self.node).map_or(0, |own| own + 1);
            let turns = nodes.iter().cycle().skip(first + at).take(nodes.len());
            let founder = turns.min_by_key(|node| survey.wrong_clocks.contains(node));
            group.add_replica(*founder.expect("the plan has given the group a node"));
            self.replace_group(*number, None, group)?;
        }
        Ok(numbers)
    }

    /// Records that the collection `name` moves to the group `to`. Does nothing if it is there, or on its way.
    pub fn begin_move(self: &Arc<Self>, name: &str, to: u32) -> Result<()> {
        // Check that the collection may move, and that the target group exists.
        validate_name(name)?;
        if is_reserved(name) {
            return Err(Error::invalid(format!(
                "collection {name:?} belongs to the database, and cannot move"
            )));
        }
        if !self.directory().founded().contains(&to) {
            return Err(Error::new(
                Code::NotFound,
                format!("the cluster has no group {to}; see `blockdb cluster groups`"),
            ));
        }
        // Complete an earlier move that has settled. One that is still running excludes a different
        // move.
        let from = self.locate(name)?;
        let mut before = self.directory().places.get(name).cloned();
        if before.as_ref().is_some_and(|place| place.moving.is_some() && place.is_settled())
            && from != to
        {
            before = self.advance_move(name)?;
        }
        match before.as_ref().filter(|place| !place.is_settled()).and_then(|place| place.moving) {
            Some(moving)
                if moving.to == to && matches!(moving.phase, Phase::Copying | Phase::Switching) =>
            {
                return Ok(());
            }
            Some(moving) => return Err(busy(name, moving.to)),
            None => {}
        }
        // Check that both groups and the indexes of the collection are ready.
        let descriptor = match before.as_ref().filter(|_| from != 0) {
            Some(place) => self.call(from, &Describe { id: place.id })?,
            None => (*self.root.shard.snapshot().by_name(name)?.descriptor).clone(),
        };
        if from == to {
            return Ok(());
        }
        let is_recovering =
            |group: &u32| self.directory().groups.get(group).is_some_and(|it| it.is_recovering());
        if let Some(group) = [from, to].into_iter().find(is_recovering) {
            let detail = format!("group {group} is being recovered; try again in a moment");
            return Err(Error::new(Code::Conflict, detail));
        }
        self.find_leader(to).map_err(|error| error.note("the collection stays where it is"))?;
        check_indexes(&descriptor, &descriptor)
            .map_err(|error| error.note("move it when the index is ready"))?;
        // Record the move in the directory, unless the entry has changed meanwhile.
        let place = Placement {
            id: descriptor.id,
            incarnation: descriptor.incarnation(),
            has_personal_keys: descriptor.settings.personal_keys,
            group: from,
            stamp: 0,
            moving: Some(Move { from, to, phase: Phase::Copying }),
            failure: None,
        };
        let is_free =
            before.as_ref().is_none_or(|place| place.moving.is_none() && place.group == from);
        match is_free && self.replace_place(name, before.as_ref(), place)? {
            true => Ok(()),
            false => Err(busy(name, to)),
        }
    }

    /// Fails with `collection_not_found` if group 0 lacks the collection `name`, and the directory names no other
    /// group.
    pub fn check_exists(&self, name: &str) -> Result<()> {
        match self.root.shard.current().by_name(name) {
            Err(error) if error.code() == Code::CollectionNotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Cancels the move of the collection `name`, if its target is still copying it.
    pub fn cancel_move(&self, name: &str) -> Result<()> {
        let place = self.directory().places.get(name).cloned();
        let copying = place
            .as_ref()
            .and_then(|place| Some((place, place.moving.filter(|it| it.phase == Phase::Copying)?)));
        let is_late = || {
            Error::new(
                Code::PreconditionFailed,
                format!("collection {name:?} is not being copied to another group"),
            )
        };
        let switching = place.as_ref().filter(|it| it.is_switching()).and_then(|it| it.moving);
        if let Some(Move { to, .. }) = switching.filter(|it| it.to != 0) {
            let reason = format!("only group {to} knows whether it has taken over");
            return Err(is_late().note(format!("{reason}. {}", if_lost(to))));
        }
        let (place, moving) = copying.ok_or_else(is_late)?;
        let moving = Some(Move { phase: Phase::Withdrawing, ..moving });
        let next =
            Placement { moving, failure: Some("it was cancelled".to_owned()), ..place.clone() };
        if self.replace_place(name, Some(place), next)? { Ok(()) } else { Err(is_late()) }
    }

    /// Moves a new collection to the working group with the fewest collections.
    pub(in crate::sharding) fn spread(self: &Arc<Self>, name: &str) -> Result<()> {
        let survey = self.survey()?;
        let directory = self.directory();
        let works = |it: &u32| survey.works(*it) && !directory.groups[it].is_recovering();
        let working = directory.founded().into_iter().skip(1).filter(works);
        let mut counts: BTreeMap<u32, usize> = working.map(|group| (group, 0)).collect();
        for place in directory.places.values() {
            counts
                .entry(place.moving.map_or(place.group, |moving| moving.to))
                .and_modify(|count| *count += 1);
        }
        let Some((to, _)) = counts.into_iter().min_by_key(|(_, count)| *count) else {
            return Ok(());
        };
        self.begin_move(name, to)?;
        // The caller is about to write. After a failed step the mover continues, and reports what is in the way.
        while self
            .advance_move(name)
            .is_ok_and(|place| place.is_some_and(|place| !place.is_settled()))
        {}
        Ok(())
    }
}

fn busy(name: &str, to: u32) -> Error {
    Error::new(
        Code::Conflict,
        format!("collection {name:?} is moving to group {to}; wait for the end of this move"),
    )
}

/// Checks that the nodes can have new groups. Returns the number of replicas of each.
fn check_new(new: &NewGroups, layout: &plan::Layout) -> Result<u32> {
    let nodes: Vec<&plan::Node> =
        layout.nodes.values().filter(|node| node.keeps_replicas).collect();
    let wanted = new.replicas.unwrap_or(REPLICAS_DEFAULT);
    let replicas_max = REPLICAS_MAX.min(nodes.len() as u32);
    if new.replicas.is_some_and(|replicas| !(1..=replicas_max).contains(&replicas)) {
        return Err(Error::invalid(format!(
            "a group of this cluster can have 1 to {replicas_max} replicas, not {wanted}"
        )));
    }
    let used: usize = layout.groups.values().map(|group| group.wanted.min(nodes.len())).sum();
    let room = (nodes.len() * REPLICAS_OF_NODE_MAX).saturating_sub(used)
        / (wanted as usize).min(nodes.len()).max(1);
    if !(1..=room).contains(&(new.count as usize)) {
        return Err(Error::invalid(format!(
            "the nodes have room for {room} more groups, not {}: each node has at most {REPLICAS_OF_NODE_MAX} replicas",
            new.count
        )));
    }
    if let Some(region) =
        new.lead_in.as_ref().filter(|region| nodes.iter().all(|node| node.region != **region))
    {
        return Err(Error::invalid(format!(
            "no node is in the region {region:?}; start one with `serve --region {region}`"
        )));
    }
    match new.election_ms.filter(|election_ms| !ELECTION_MS.contains(election_ms)) {
        Some(found) => {
            Err(Error::invalid(format!("election_ms must be between 100 and 60000, not {found}")))
        }
        None => Ok(wanted),
    }
}
