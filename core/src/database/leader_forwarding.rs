//! Operations that a node of a cluster forwards to the leader: its audit events, and the common end
//! of a backup.

use std::fmt::Debug;
use std::sync::Arc;

use crate::database::Database;
use crate::document::Document;
use crate::error::Result;
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::log_generation::SealedSnapshot;

pub use crate::shard::log_generation::SealPoint;

/// A connection to the leader of the cluster. Its calls block until the leader has responded.
pub trait LeaderClient: Debug + Send + Sync {
    /// Stores an event of `user` in the audit log.
    fn log_audit_event(&self, event: Document, user: Option<&str>) -> Result<()>;

    /// Seals the current blocks of all collections.
    fn seal_all(&self) -> Result<SealPoint>;
}

/// The connection to the leader, which all handles of a database share.
#[derive(Clone, Debug, Default)]
pub struct SharedLeaderClient(Arc<Mutex<Option<Arc<dyn LeaderClient>>>>);

impl SharedLeaderClient {
    /// Sets the connection.
    pub fn set(&self, leader: Arc<dyn LeaderClient>) {
        *self.0.lock() = Some(leader);
    }

    /// The connection; `None` if `shard` leads.
    pub(crate) fn remote_leader(&self, shard: &Shard) -> Option<Arc<dyn LeaderClient>> {
        if shard.is_leader() { None } else { self.0.lock().clone() }
    }
}

impl Database {
    /// Seals the current blocks of all collections at one log entry. Only the leader can do this.
    pub fn seal_all_collections(&self) -> Result<SealPoint> {
        let snapshot = SealedSnapshot::seal_all(&self.shard)?;
        let applied_index = self.shard.snapshot().applied_index;
        Ok(SealPoint { applied_index, time_us: snapshot.time_us, end_seqs: snapshot.end_seqs })
    }
}
