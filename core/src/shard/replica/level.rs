//! What the nodes of a cluster can read. A node writes something new only when all nodes can read it, so a rolling upgrade stops
//! none of them.

use crate::shard::Shard;

/// The entries, leaves and shared files that a program can read. Each level includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Records of removals from the archive, objects with a new key, and backups with copies of objects.
    OwnedArchives,
}

impl Shard {
    /// Whether all nodes can read what belongs to `level`. This sends no request.
    pub fn all_read(&self, _level: Level) -> bool {
        !self.is_replica()
    }
}
