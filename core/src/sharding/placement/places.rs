//! Finds the group of a collection.
//!
//! A node first trusts its own copy of the directory, so calls work while group 0 has no leader. If the copy is
//! outdated, the group does not have the collection and refuses the call. Only then the node asks the leader of group
//! 0.

use std::sync::Arc;
use std::time::Duration;

use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::shard::commit::acts::Act;
use crate::shard::state::directory::{Directory, Listing, Placement};
use crate::sharding::messages::calls::{BRIEF, Call, CallContext, messages};
use crate::sharding::messages::hub::{Hub, LEADER_WITHIN};

/// How often a call follows a collection, or begins again because one has moved.
const ATTEMPTS_MAX: usize = 50;

messages! {
    /// Returns the newest entry of the group.
    struct Version {}
    /// Like [`Version`]. Before that, frees the name if its collection was dropped in another group.
    struct Locate { name: String, }
    /// Waits a moment until the replica of group 0 on a node has applied the entry `index`.
    struct Reach { index: u64, }
    /// Whether a collection was dropped in this group.
    struct IsDropped { id: CollectionId, }
}

impl Call for Version {
    type Reply = u64;

    fn answer(&self, at: &CallContext<'_>) -> Result<u64> {
        at.newest(|| Ok(at.shard().current().applied))
    }
}

impl Call for Locate {
    type Reply = u64;

    fn answer(&self, at: &CallContext<'_>) -> Result<u64> {
        let place = at.hub.directory().places.get(&self.name).cloned();
        if let Some(place) = place.filter(|place| place.group != 0 && place.is_settled())
            && at.hub.call(place.group, &IsDropped { id: place.id })?
        {
            at.hub.replace_place(
                &self.name,
                Some(&place),
                Placement { group: 0, ..place.clone() },
            )?;
        }
        Version {}.answer(at)
    }
}

impl Call for Reach {
    type Reply = ();
    const NEEDS_LEAD: bool = false;
    const WITHIN: Duration = BRIEF;

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        at.hub.wait(BRIEF, || (at.shard().current().applied >= self.index).then_some(()));
        Ok(())
    }
}

impl Call for IsDropped {
    type Reply = bool;

    fn answer(&self, at: &CallContext<'_>) -> Result<bool> {
        let state = at.shard().snapshot();
        Ok(state.collections.get(&self.id).is_some_and(|view| view.descriptor.tombstone.is_some()))
    }
}

impl Hub {
    /// Returns the directory with all changes that were made before this call.
    pub fn newest_directory(self: &Arc<Self>) -> Result<Arc<Directory>> {
        self.directory_at(self.call(0, &Version {})?)
    }

    /// Waits up to a second until all nodes have the newest changes of group 0. Nodes that are slower, or cannot be
    /// reached, get them later.
    pub(in crate::sharding) fn await_all_nodes(self: &Arc<Self>) -> Result<()> {
        let index = self.call(0, &Version {})?;
        let calls: Vec<_> =
            self.links.nodes()?.into_keys().map(|node| (node, 0, Reach { index })).collect();
        drop(self.call_each_at(&calls));
        Ok(())
    }

    /// Returns the node that leads a group, after it has confirmed this.
    pub fn find_leader(self: &Arc<Self>, group: u32) -> Result<u64> {
        let (node, confirmed) = self.call_leader(group, &Version {}, LEADER_WITHIN);
        confirmed.map(|_| node.unwrap_or(self.node))
    }

    fn directory_at(&self, index: u64) -> Result<Arc<Directory>> {
        let look = || (self.root.shard.current().applied >= index).then(|| self.directory());
        self.wait(LEADER_WITHIN, look).ok_or_else(|| {
            Error::new(Code::Unavailable, "this node lacks the newest entries of group 0")
        })
    }

    /// Returns the group of the collection `name`, or 0 if there is none. Waits while the collection switches between
    /// two groups.
    pub fn locate(self: &Arc<Self>, name: &str) -> Result<u32> {
        self.directory_at(self.call(0, &Locate { name: name.to_owned() })?)?;
        let look = || {
            let directory = self.directory();
            let is_switching = directory.places.get(name).is_some_and(Placement::is_switching);
            (!is_switching).then(|| directory.group_of(name))
        };
        self.wait(LEADER_WITHIN, look).ok_or_else(|| unfinished(name))
    }

    /// Calls `action` with the group of the collection `name`, and again with another group if the collection is not
    /// there.
    pub(in crate::sharding) fn in_group_of<T>(
        self: &Arc<Self>,
        name: &str,
        mut act: impl FnMut(u32) -> Result<T>,
    ) -> Result<T> {
        let mut directory = self.directory();
        for _ in 0..ATTEMPTS_MAX {
            let group = directory.group_of(name);
            let place = directory.places.get(name).cloned();
            let error = match act(group) {
                Err(error) if error.code() == Code::CollectionNotFound => error,
                done => return done,
            };
            self.locate(name)?;
            directory = self.directory();
            // The collection may have been on its way to this group, or away and back.
            if group == 0 && directory.places.get(name) == place.as_ref() {
                return Err(error);
            }
        }
        Err(unfinished(name))
    }

    /// Runs `action` while no collection switches between groups. Each one is then live in exactly the group that the
    /// directory names. Runs it again if a switch has begun meanwhile.
    pub(in crate::sharding) fn without_switches<T>(
        self: &Arc<Self>,
        mut act: impl FnMut(&Arc<Directory>) -> Result<T>,
    ) -> Result<T> {
        for _ in 0..ATTEMPTS_MAX {
            let (done, is_valid) = self.try_without_switches(&mut act)?;
            if is_valid {
                return done;
            }
        }
        Err(Error::new(Code::Unavailable, "too many collections move between groups; try again"))
    }

    /// Runs `action` once. Also returns whether no switch has begun meanwhile.
    pub(in crate::sharding) fn try_without_switches<T>(
        self: &Arc<Self>,
        act: impl FnOnce(&Arc<Directory>) -> Result<T>,
    ) -> Result<(Result<T>, bool)> {
        self.newest_directory()?;
        let look = || Some(self.directory()).filter(|directory| !directory.is_switching());
        let directory = self.wait(LEADER_WITHIN, look).ok_or_else(|| {
            unfinished(self.directory().moving.first().map_or("", String::as_str))
        })?;
        let done = act(&directory);
        Ok((done, self.newest_directory()?.switches == directory.switches))
    }

    /// Records the next state of a placement, unless it is not `expected` any more. Returns whether it was recorded.
    /// This node must lead group 0.
    pub(in crate::sharding) fn replace_place(
        &self,
        name: &str,
        before: Option<&Placement>,
        next: Placement,
    ) -> Result<bool> {
        let act = Act::begin(&self.root.shard)?;
        if self.directory().places.get(name) != before {
            return Ok(false);
        }
        let next = Placement { stamp: self.stamp_of(before) + 1, ..next };
        Listing::Place(name.to_owned(), next).record(&act).map(|()| true)
    }

    /// The highest stamp, which is the version of a placement, that a group can know for this collection name. After a
    /// recovery of group 0, the groups can know the stamps of lost records. The new generation of group 0 is far
    /// higher than these.
    pub(in crate::sharding) fn stamp_of(&self, place: Option<&Placement>) -> u64 {
        place.map_or(0, |place| place.stamp).max(self.root.incarnation() - 1)
    }
}

fn unfinished(name: &str) -> Error {
    let detail = format!(
        "collection {name:?} moves between two groups, and one of them does not respond; see `blockdb cluster groups`"
    );
    Error::new(Code::Unavailable, detail)
}
