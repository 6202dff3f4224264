//! Deletes the partial copy of a collection whose move was cancelled while its target did not answer
//! (`collection_mover.rs`).

use std::sync::Arc;

use crate::collection::{CollectionDescriptor, CollectionStatus};
use crate::error::Result;
use crate::multi_raft::rpc::router::GroupRouter;
use crate::shard::Shard;
use crate::shard::placement::move_steps::{MoveTarget, MoveToken};
use crate::shard::state::directory::{Placement, ShardDirectory};

impl GroupRouter {
    /// Deletes such copies in the groups other than 0 that this node leads. Must be called every few seconds.
    /// After an error, the next call tries again.
    pub fn delete_stray_collection_copies(self: &Arc<Self>) -> Result<()> {
        let replicas = self.replicas();
        let shards = replicas.range(1..).map(|(_, replica)| &replica.database.shard);
        let led_shards = shards.filter(|shard| shard.is_leader());
        led_shards.map(|shard| self.delete_strays_of(shard)).fold(Ok(()), Result::and)
    }

    fn delete_strays_of(self: &Arc<Self>, shard: &Shard) -> Result<()> {
        let state = shard.snapshot();
        let group = shard.env.group_id;
        let local_directory = self.directory();
        let descriptors = state.collections.values().map(|view| &*view.descriptor);
        for descriptor in descriptors.filter(|it| is_stray(it, group, &local_directory)) {
            // The state is older than this directory. A later move has a higher fencing token, so this step cannot undo
            // it.
            let directory = self.newest_directory()?;
            if is_stray(descriptor, group, &directory) {
                let fencing_token =
                    self.highest_fencing_token(directory.placements.get(&descriptor.name));
                MoveTarget(shard).cancel(MoveToken { id: descriptor.id, fencing_token })?;
            }
        }
        Ok(())
    }
}

/// Whether a collection is arriving in `group`, although the directory does not send it there.
fn is_stray(descriptor: &CollectionDescriptor, group: u32, directory: &ShardDirectory) -> bool {
    let targets_group = |placement: &Placement| {
        placement.id == descriptor.id
            && placement.active_move.map_or(placement.group, |it| it.to) == group
    };
    descriptor.status == CollectionStatus::MovingIn
        && !directory.placements.get(&descriptor.name).is_some_and(targets_group)
}
