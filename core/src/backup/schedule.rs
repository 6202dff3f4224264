//! Scheduled backups. The crate `blockdb-server` makes them. The engine only reports their state in the statistics.

use std::fmt::Debug;
use std::sync::{Arc, Weak};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::BackupManager;

/// The scheduled backups of a server.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, JsonSchema)]
#[schemars(inline)]
pub struct ScheduledBackups {
    /// The time of the last good backup, RFC 3339. Null if there is none yet.
    #[schemars(extend("format" = "date-time"))]
    pub last_at: Option<String>,
    /// When the next one is due, RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub next_at: String,
    /// Whether one is being made.
    pub is_running: bool,
    /// Why the last attempt failed. Null after a good backup.
    pub failure: Option<String>,
    /// The folder or bucket, as in the setting `backup.place`.
    #[serde(default)]
    pub place: Option<String>,
    /// A warning if the backups are on the disk of the database.
    #[serde(default)]
    pub warning: Option<String>,
}

/// The schedule of a server.
pub trait BackupSchedule: Debug + Send + Sync {
    /// Its state; `None` if no backups are configured.
    fn status(&self) -> Option<ScheduledBackups>;
}

impl BackupManager<'_> {
    /// Reports the backups of `schedule` in the statistics until it is dropped.
    pub fn set_schedule(&self, schedule: &Arc<dyn BackupSchedule>) {
        *self.activity.schedule.lock() = Some(Arc::downgrade(schedule));
    }

    /// The state of the scheduled backups; `None` without a server that makes them.
    pub(crate) fn schedule_status(&self) -> Option<ScheduledBackups> {
        let schedule = self.activity.schedule.lock().as_ref().and_then(Weak::upgrade);
        schedule?.status()
    }
}
