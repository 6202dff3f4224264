//! Corrects a recovered directory by what the further groups have. The node that has continued group 0 may have missed
//! that groups were added, and that collections were created, moved or dropped. `copy_choice.rs` decides which copies
//! continue.
//!
//! This happens before a waiting group is recovered. So the directory is right when this group follows it
//! (`reconcile.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::copies::{Candidate, CollectionCopy, CopyChoice, DeletedCopy};
use super::loss::RecoveryPlan;
use crate::collection::CollectionId;
use crate::database::GROUPS;
use crate::database::recovery::SHARD;
use crate::disk::found::list_found;
use crate::error::{Code, Error, Result};
use crate::shard::commit::acts::Act;
use crate::shard::placement::moving::{MoveSource, Order};
use crate::shard::restart_point::{PartOf, RestartPoint};
use crate::shard::state::directory::{Group, Listing, Placement};
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::Hub;
use crate::sharding::placement::mover::Resume;
use crate::sharding::placement::orders::REPLICAS_DEFAULT;
use crate::sharding::placement::survey::Survey;

messages! {
    /// Lists a group as waiting for its recovery, unless the directory has a record of it.
    struct Enlist { group: u32, }
    /// Returns the copies that a running group has.
    struct Copies {}
    /// Deletes a copy, unless it has more than `records_max` records.
    struct Abandon { order: Order, records_max: u64, }
}

impl Call for Enlist {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        let act = Act::begin(at.shard())?;
        let state = at.shard().snapshot();
        let key = Listing::group_key(self.group);
        if state.collections[&state.system].get(key.as_bytes(), None)?.is_some() {
            return Ok(());
        }
        let wanted = REPLICAS_DEFAULT;
        let group = Group { wanted, is_founded: true, is_waiting: true, ..Group::default() };
        Listing::Group(self.group, group).record(&act)
    }
}

impl Call for Copies {
    type Reply = Vec<CollectionCopy>;

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        at.newest(|| Ok(CollectionCopy::all(at.shard().env.group, &at.shard().snapshot())))
    }
}

impl Call for Abandon {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        MoveSource(at.shard()).abandon(self.order, self.records_max)
    }
}

impl Hub {
    /// Reports the groups of which this node has kept a replica, and which the recovered group 0 lacks. Must succeed
    /// once after each start.
    pub fn enlist_unknown_groups(self: &Arc<Self>) -> Result<()> {
        let env = &self.root.shard.env;
        let state = self.root.shard.snapshot();
        if state.collections[&state.system].descriptor.recovered_seq.is_none() {
            return Ok(());
        }
        let vfs = &*env.host.vfs;
        let directory = self.directory();
        let folders = list_found(vfs, &env.dir.join(GROUPS))?;
        let groups = folders.iter().filter_map(|it| it.name.parse::<u32>().ok());
        for group in groups.filter(|group| !directory.groups.contains_key(group)) {
            // The folder may have an incomplete copy, or a group of another database.
            let part = Some(PartOf { database_id: env.database_id, group });
            let found = RestartPoint::load(vfs, &self.root.group_dir(group), SHARD)?;
            if found.is_some_and(|(_, restart)| restart.member.is_some() && restart.part_of == part)
            {
                self.call(0, &Enlist { group })?;
            }
        }
        Ok(())
    }
}

impl RecoveryPlan {
    /// Compares the copies `group_copies` of this waiting group, and the placements that name this group, with all
    /// other copies.
    pub(super) fn choose_copies(
        &self,
        hub: &Arc<Hub>,
        survey: &Survey,
        own: &[CollectionCopy],
    ) -> Result<Vec<CopyChoice>> {
        let group = self.group;
        let directory = &survey.directory;
        let incarnation = hub.root.incarnation();
        let placed = directory.places.iter().filter(|(_, place)| place.group == group);
        let names = own.iter().map(|it| &it.name).chain(placed.map(|(name, _)| name));
        let mut candidates: BTreeMap<String, Vec<Candidate>> =
            names.map(|name| (name.clone(), Vec::new())).collect();
        let mut add = |copies: Vec<CollectionCopy>, runs: bool| -> Vec<CopyChoice> {
            for copy in copies {
                if let Some(known) = candidates.get_mut(&copy.name) {
                    known.push(Candidate::new(copy, runs, incarnation));
                }
            }
            let choices = candidates.iter();
            choices
                .map(|(name, all)| CopyChoice::new(name, directory.places.get(name), all))
                .collect()
        };

        let mut waiting = own.to_vec();
        let mut running = Vec::new();
        for other in directory.founded().into_iter().skip(1).filter(|other| *other != group) {
            if directory.groups[&other].is_waiting {
                let plan = Self::ask_nodes(hub, survey, other)?;
                waiting.extend(plan.best().into_iter().flat_map(|(_, it)| it.copies.clone()));
            } else {
                running.push(other);
            }
        }
        add(waiting, false);
        let choices = add(hub.call(0, &Copies {})?, true);
        // The groups that were just recovered may still be starting, so they are only asked if their copies can
        // matter.
        if choices.iter().all(CopyChoice::changes_nothing) {
            return Ok(choices);
        }
        let reason = "its collections must be compared with those of the waiting groups";
        let copies = hub.call_all(&running, &Copies {}).map_err(|error| error.note(reason))?;
        Ok(add(copies.concat(), true))
    }
}

impl CopyChoice {
    /// Carries out this choice. The waiting groups delete their copies when they are recovered. Without `accept_loss`,
    /// this fails if a copy has got some since the choice. It can be repeated after a crash, with a new choice.
    pub(super) fn adopt(&self, hub: &Arc<Hub>, gives_up: bool) -> Result<()> {
        let CopyChoice { name, place: before, .. } = self;
        let changed =
            || format!("the group of collection {name:?} has changed meanwhile; try again");
        let correct_place = |before: Option<&Placement>, next| {
            let is_replaced = hub.replace_place(name, before, next)?;
            is_replaced.then_some(()).ok_or_else(|| Error::new(Code::Conflict, changed()))
        };
        // The placement comes first, so that no client finds the name free in between.
        if let Some(next) = self.next_place() {
            correct_place(before.as_ref(), next)?;
        }
        let place = hub.directory().places.get(name).cloned();
        let order = |id: CollectionId| Order { id, stamp: hub.stamp_of(place.as_ref()) };
        for DeletedCopy { candidate, .. } in self.deleted.iter().filter(|it| it.candidate.runs) {
            let copy = &candidate.copy;
            let records_max = if gives_up { u64::MAX } else { copy.records };
            let deleted = hub.call(copy.group, &Abandon { order: order(copy.id), records_max });
            let has_grown = deleted.as_ref().is_err_and(|it| it.code() == Code::PreconditionFailed);
            if let Some(place) = place.as_ref().filter(|_| has_grown) {
                // The operator must be able to export the new records.
                let earlier = before.clone().unwrap_or(Placement { group: 0, ..place.clone() });
                correct_place(Some(place), earlier)?;
            }
            deleted?;
        }
        if place.as_ref().is_some_and(|place| place.moving.is_some()) {
            return Ok(());
        }
        // No mover ends a move that the new placement has replaced. Further groups delete their stray copies by
        // themselves.
        let unfinished = before.as_ref().filter(|it| it.moving.is_some_and(|it| it.to == 0));
        let kept: BTreeSet<_> = self.kept.iter().map(|it| (it.copy.group, it.copy.id)).collect();
        if let Some(arriving) = unfinished.filter(|it| !kept.contains(&(0, it.id))) {
            hub.call(0, &Abandon { order: order(arriving.id), records_max: u64::MAX })?;
        }
        match self.kept.as_ref().filter(|it| it.runs && it.copy.is_leaving) {
            Some(kept) => hub.call(kept.copy.group, &Resume { order: order(kept.copy.id) }),
            None => Ok(()),
        }
    }
}
