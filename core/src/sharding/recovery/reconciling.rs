//! Makes a recovered group and the directory agree. The successor may have missed that a collection has arrived or
//! left, and a collection must never be in two groups. The directory is right, because `directory_repair.rs` has
//! corrected a recovered one:
//! - The group deletes the collections that the directory places elsewhere.
//! - The directory frees the names of those that the group lacks.

use std::sync::Arc;

use super::loss::is_moving_with;
use crate::collection::name::is_reserved;
use crate::collection::{CollectionId, Status};
use crate::error::{Code, Error, Result};
use crate::shard::placement::moving::{MoveSource, Order};
use crate::shard::state::directory::{Group, Move, Phase, Placement, Recovery};
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::Hub;

messages! {
    /// Lets the group follow the directory. Returns its collections.
    struct Reconcile {}
}

impl Call for Reconcile {
    type Reply = Vec<CollectionId>;

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        // The state is older than the directory. So a late call cannot touch a collection that has arrived after the
        // recovery.
        let state = at.newest(|| Ok(at.shard().snapshot()))?;
        let directory = at.hub.newest_directory()?;
        let group = at.shard().env.group;
        if !directory.groups.get(&group).is_some_and(|it| it.is_recovering()) {
            return Err(Error::new(
                Code::Conflict,
                format!("group {group} is not being recovered"),
            ));
        }
        let source = MoveSource(at.shard());
        for (id, view) in state.collections.iter() {
            let name = &view.descriptor.name;
            let status = view.descriptor.status;
            let is_usable = matches!(status, Status::Live | Status::Leaving | Status::Arriving);
            if !is_usable || is_reserved(name) {
                continue;
            }
            let place = directory.places.get(name);
            let order = Order { id: *id, stamp: at.hub.stamp_of(place) };
            match (place.is_some_and(|place| (place.id, place.group) == (*id, group)), status) {
                (true, Status::Live) => {}
                (true, Status::Leaving) => source.resume(order)?,
                _ => source.abandon(order, u64::MAX)?,
            }
        }
        let state = at.newest(|| Ok(at.shard().snapshot()))?;
        let own = state.collections.iter().filter(|(_, view)| view.descriptor.status.is_own());
        Ok(own.map(|(id, _)| *id).collect())
    }
}

impl Hub {
    /// Takes the next steps of all recoveries. This node must lead group 0. After an error, the next call tries again.
    pub fn finish_recoveries(self: &Arc<Self>) -> Result<()> {
        let directory = self.directory();
        let recovering =
            directory.groups.iter().filter(|(_, it)| it.is_recovering() && it.is_founded);
        recovering.map(|(number, group)| self.reconcile(*number, group)).fold(Ok(()), Result::and)
    }

    fn reconcile(self: &Arc<Self>, number: u32, group: &Group) -> Result<()> {
        self.cancel_moves_of(number)?;
        let directory = self.directory();
        let is_due = |place: &Placement| {
            is_moving_with(place, number) || place.moving.is_some_and(|it| it.to == number)
        };
        if group.is_waiting || directory.moving.iter().any(|name| is_due(&directory.places[name])) {
            return Ok(());
        }
        let own: std::collections::BTreeSet<_> =
            self.try_call(number, &Reconcile {})?.into_iter().collect();
        for (name, place) in &directory.places {
            let is_lost = place.group == number && !own.contains(&place.id);
            let freed = || Placement { group: 0, ..place.clone() };
            if is_lost && !self.replace_place(name, Some(place), freed())? {
                return Ok(());
            }
        }
        let recovery = group.recovery.clone().map(|it| Recovery { is_done: true, ..it });
        self.replace_group(number, Some(group), Group { recovery, ..group.clone() })
    }

    /// Cancels the moves from and to a group. The mover ends them when the group answers.
    pub(super) fn cancel_moves_of(&self, group: u32) -> Result<()> {
        let directory = self.directory();
        for (name, place) in directory.moving.iter().map(|name| (name, &directory.places[name])) {
            let moving = place.moving.filter(|_| is_moving_with(place, group));
            let cancelled = moving.and_then(|moving| match moving.phase {
                Phase::Copying => Some(Move { phase: Phase::Withdrawing, ..moving }),
                Phase::Switching => Some(Move { phase: Phase::Cancelling, ..moving }),
                _ => None,
            });
            let failure = Some(format!("group {group} was recovered"));
            let next = Placement { moving: cancelled, failure, ..place.clone() };
            if cancelled.is_some() && !self.replace_place(name, Some(place), next)? {
                let detail = format!("the move of {name:?} has advanced meanwhile; try again");
                return Err(Error::new(Code::Conflict, detail));
            }
        }
        Ok(())
    }
}
