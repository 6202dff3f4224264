//! The operator who moves collections, and the check that a move leaves nothing behind.

use std::sync::Arc;

use blockdb::internals::shard::background::move_cleanup::is_fully_deleted;
use blockdb::internals::shard::state::directory::Placement;
use blockdb::internals::sharding::GroupRouter;
use blockdb::{Code, Result};

use crate::network::broken;
use crate::tasks::Checked;
use crate::world::World;

/// How long replicas may keep their files after the end of a move.
const CLEANING_SECONDS_MAX: u64 = 5;

impl World {
    /// Gives an order to the leader of group 0.
    pub fn order<T>(&self, order: impl Fn(&Arc<GroupRouter>) -> Result<T>) -> Checked<T> {
        self.persist(|| {
            let leader = self.log(0).leader.ok_or_else(broken)?;
            self.ask_node(leader, |node| order(&node.hub))
        })
    }

    pub fn await_place(&self, name: &str, is_reached: impl Fn(&Placement) -> bool) -> Placement {
        loop {
            let directory = self.leader(0).and_then(|it| it.shard().snapshot().directory.clone());
            let place = directory.and_then(|directory| directory.placements.get(name).cloned());
            if let Some(place) = place.filter(&is_reached) {
                return place;
            }
            self.tasks.sleep(50_000);
        }
    }

    pub fn begin_move(&self, name: &str, to: u32) -> Checked {
        self.note(format!("{name} is to move to group {to}"));
        self.order(|hub| hub.begin_move(name, to))
    }

    /// Waits until the group `to` has the collection.
    pub fn await_move(&self, name: &str, to: u32) -> Checked {
        let place = self.await_place(name, Placement::is_stable);
        self.count("moved");
        if place.group == to { Ok(()) } else { Err(format!("the move has failed: {place:?}")) }
    }

    pub fn move_to(&self, name: &str, to: u32) -> Checked {
        self.begin_move(name, to)?;
        self.await_move(name, to)
    }

    /// Cancels a move as soon as its target has begun to copy, and waits for its end. The order can come too late.
    pub fn cancel_move(&self, name: &str, from: u32, to: u32) -> Checked {
        let place = self.await_place(name, |_| true);
        let has_begun =
            || self.leader(to).is_some_and(|it| !is_fully_deleted(it.shard(), place.id));
        while !has_begun() {
            self.tasks.sleep(1_000);
        }
        let is_cancelled = self.order(|hub| match hub.cancel_move(name) {
            Err(error) if error.code() == Code::PreconditionFailed => Ok(false),
            cancelled => cancelled.map(|()| true),
        })?;
        let place = self.await_place(name, Placement::is_stable);
        self.count(if is_cancelled { "move cancelled" } else { "cancelled too late" });
        match is_cancelled && place.group != from {
            true => Err(format!("a cancelled move has ended in {place:?}")),
            false => Ok(()),
        }
    }

    /// Waits for the end of all moves. Then only the group that the directory names may have files of a collection.
    pub fn await_cleaning(&self) -> Checked {
        let directory = self.order(|hub| hub.newest_directory())?;
        let ended = |name: &String| self.await_place(name, |place| place.moving.is_none());
        let places: Vec<Placement> = directory.placements.keys().map(ended).collect();
        let contradiction = || {
            self.replicas().into_iter().find_map(|((node, group), replica)| {
                let has_files = |place: &Placement| !is_fully_deleted(replica.shard(), place.id);
                let place = places.iter().find(|it| has_files(it) != (it.group == group))?;
                Some(format!("group {group} on node {node} contradicts {place:?}"))
            })
        };
        // A follower deletes its files after the leader has ended its blocks.
        for _ in 0..CLEANING_SECONDS_MAX {
            self.work()?;
            if contradiction().is_none() {
                break;
            }
            self.tasks.sleep(1_000_000);
        }
        contradiction().map_or(Ok(()), Err)
    }
}
