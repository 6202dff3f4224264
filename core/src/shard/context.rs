//! The restricted access to a shard that background work gets.

use std::sync::Arc;

use crate::host::sync::{ArcSwap, Guard};
use crate::shard::commit::committer::Committer;
use crate::shard::environment::ShardEnv;
use crate::shard::state::ShardState;

/// The resources, the newest state and the log of a shard, for work that adds no entries. Such work cannot commit by
/// mistake while it holds the lock on the restart point, which would break the lock order (see `shard/mod.rs`).
#[derive(Clone, Copy)]
pub struct ShardContext<'a> {
    /// The resources of the shard.
    pub env: &'a ShardEnv,
    /// The published state of the shard. It is only read through this reference.
    pub(super) state: &'a ArcSwap<ShardState>,
    /// Gives access to the log and the write epoch.
    pub(super) committer: &'a Committer,
}

impl ShardContext<'_> {
    /// Returns the newest published state. The returned reference is a snapshot.
    pub fn snapshot(&self) -> Arc<ShardState> {
        self.state.load_full()
    }

    /// Returns the newest published state for use within one call.
    pub fn current_state(&self) -> Guard<Arc<ShardState>> {
        self.state.load()
    }

    /// Whether this shard is one of several replicas.
    pub fn is_replica(&self) -> bool {
        self.committer.epoch.is_replicated()
    }
}
