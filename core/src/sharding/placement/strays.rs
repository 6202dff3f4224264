//! Deletes the partial copy of a collection whose move was cancelled while its target did not answer
//! (`collection_mover.rs`).

use std::sync::Arc;

use crate::collection::{Descriptor, Status};
use crate::error::Result;
use crate::shard::Shard;
use crate::shard::placement::moving::{MoveTarget, Order};
use crate::shard::state::directory::{Directory, Placement};
use crate::sharding::messages::hub::Hub;

impl Hub {
    /// Deletes such copies in the further groups that this node leads. Must be called every few seconds. After an
    /// error, the next call tries again.
    pub fn delete_stray_copies(self: &Arc<Self>) -> Result<()> {
        let replicas = self.replicas();
        let shards = replicas.range(1..).map(|(_, replica)| &replica.database.shard);
        let led = shards.filter(|shard| shard.leads());
        led.map(|shard| self.delete_strays_of(shard)).fold(Ok(()), Result::and)
    }

    fn delete_strays_of(self: &Arc<Self>, shard: &Shard) -> Result<()> {
        let state = shard.snapshot();
        let group = shard.env.group;
        let known = self.directory();
        let descriptors = state.collections.values().map(|view| &*view.descriptor);
        for descriptor in descriptors.filter(|it| is_stray(it, group, &known)) {
            // The state is older than this directory. A later move has a higher stamp, so this step cannot undo it.
            let directory = self.newest_directory()?;
            if is_stray(descriptor, group, &directory) {
                let stamp = self.stamp_of(directory.places.get(&descriptor.name));
                MoveTarget(shard).withdraw(Order { id: descriptor.id, stamp })?;
            }
        }
        Ok(())
    }
}

/// Whether a collection is arriving in `group`, although the directory does not send it there.
fn is_stray(descriptor: &Descriptor, group: u32, directory: &Directory) -> bool {
    let is_sent = |place: &Placement| {
        place.id == descriptor.id && place.moving.map_or(place.group, |it| it.to) == group
    };
    descriptor.status == Status::Arriving
        && !directory.places.get(&descriptor.name).is_some_and(is_sent)
}
