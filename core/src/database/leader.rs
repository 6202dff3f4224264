//! Operations that a node of a cluster forwards to the leader: its audit events, and the common end
//! of a backup.

use std::fmt::Debug;
use std::sync::Arc;

use crate::database::Database;
use crate::document::Document;
use crate::error::Result;
use crate::shard::incarnation::Cut;

pub use crate::shard::incarnation::CommonEnd;

/// A connection to the leader of the cluster. Its calls block until the leader has answered.
pub trait Leader: Debug + Send + Sync {
    /// Stores an event of `user` in the audit log.
    fn note(&self, event: Document, user: Option<&str>) -> Result<()>;

    /// Seals the current blocks of all collections.
    fn end_blocks(&self) -> Result<CommonEnd>;
}

impl Database {
    /// Sets the connection to the leader.
    pub fn set_leader(&self, leader: Arc<dyn Leader>) {
        *self.leader.lock() = Some(leader);
    }

    /// The connection to the leader; `None` if this node leads.
    pub(crate) fn other_leader(&self) -> Option<Arc<dyn Leader>> {
        if self.shard.leads() { None } else { self.leader.lock().clone() }
    }

    /// Seals the current blocks of all collections at one log entry. Only the leader can do this.
    pub fn end_blocks(&self) -> Result<CommonEnd> {
        let cut = Cut::everywhere(&self.shard)?;
        let applied = self.shard.snapshot().applied;
        Ok(CommonEnd { applied, time_us: cut.time_us, ends: cut.ends })
    }
}
