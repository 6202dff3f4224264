//! Operations that a node of a cluster forwards to the leader: its audit events, and the common end
//! of a backup.

use std::fmt::Debug;
use std::sync::Arc;

use crate::database::Database;
use crate::document::Document;
use crate::error::Result;
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::incarnation::Cut;

pub use crate::shard::incarnation::CommonEnd;

/// A connection to the leader of the cluster. Its calls block until the leader has responded.
pub trait Leader: Debug + Send + Sync {
    /// Stores an event of `user` in the audit log.
    fn note(&self, event: Document, user: Option<&str>) -> Result<()>;

    /// Seals the current blocks of all collections.
    fn end_blocks(&self) -> Result<CommonEnd>;
}

/// The connection to the leader, which all handles of a database share.
#[derive(Clone, Debug, Default)]
pub struct LeaderLink(Arc<Mutex<Option<Arc<dyn Leader>>>>);

impl LeaderLink {
    /// Sets the connection.
    pub fn set(&self, leader: Arc<dyn Leader>) {
        *self.0.lock() = Some(leader);
    }

    /// The connection; `None` if `shard` leads.
    pub(crate) fn other(&self, shard: &Shard) -> Option<Arc<dyn Leader>> {
        if shard.leads() { None } else { self.0.lock().clone() }
    }
}

impl Database {
    /// Seals the current blocks of all collections at one log entry. Only the leader can do this.
    pub fn end_blocks(&self) -> Result<CommonEnd> {
        let cut = Cut::everywhere(&self.shard)?;
        let applied = self.shard.snapshot().applied;
        Ok(CommonEnd { applied, time_us: cut.time_us, ends: cut.ends })
    }
}
