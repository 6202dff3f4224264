//! Scheduled backups. The crate `blockdb-server` makes them. The engine reports their state in the statistics,
//! and lets a call that takes something away wait for them.

use std::fmt::{self, Debug};
use std::sync::{Arc, Weak};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::BackupManager;
use crate::backup::direct::removals::removal_time_us;
use crate::database::{Database, Options};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::supervision;

/// The scheduled backups of a server.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, JsonSchema)]
#[schemars(inline)]
pub struct ScheduledBackups {
    /// The time of the last state that the backup keeps, RFC 3339. Null if there is none yet.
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
    /// The backup has all writes that are older than this number of milliseconds. Null on a node that does not lead.
    #[serde(default)]
    pub lag_ms: Option<u64>,
    /// Why the backup does not get new writes now. Null if it does.
    #[serde(default)]
    pub lag_cause: Option<String>,
}

/// What the backup of a server has of an erasure.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq, JsonSchema)]
#[schemars(inline)]
pub struct BackupDelivery {
    /// Why the backup does not have the erasure yet, so that a restore would bring the documents back. Null if it has it.
    pub pending: Option<String>,
    /// When the documents leave the backup, RFC 3339. Null while the erasure is pending.
    #[schemars(extend("format" = "date-time"))]
    pub removed_at: Option<String>,
    /// Whether the bucket may keep them for longer, in earlier versions of its objects.
    pub may_keep_versions: bool,
}

/// Sentences for a report.
impl fmt::Display for BackupDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(cause) = &self.pending {
            write!(
                f,
                "the backup does not have this erasure yet, so a restore would undo it: {cause}"
            )?;
        }
        if let Some(time) = &self.removed_at {
            write!(f, "the backup has this erasure, and the documents leave it at {time}")?;
        }
        if self.may_keep_versions {
            write!(
                f,
                ". The bucket keeps earlier versions of its objects, or does not list them, so copies may remain there"
            )?;
        }
        Ok(())
    }
}

/// The schedule of a server.
pub trait BackupSchedule: Debug + Send + Sync {
    /// Its state; `None` if no backups are configured.
    fn status(&self) -> Option<ScheduledBackups>;

    /// Waits some seconds at most until the backup has all writes so far. The result has no time. `None` if no backups are
    /// configured.
    fn wait_for_delivery(&self) -> Option<BackupDelivery>;
}

/// Starts the scheduled backups of a program that has opened a folder itself.
pub trait BackupStarter: Debug + Send + Sync {
    /// Fails if `database` must not use the destination.
    fn start(&self, database: Arc<Database>) -> Result<Box<dyn RunningBackups>>;
}

/// The result of [`BackupStarter::start`].
pub trait RunningBackups: Debug + Send {
    /// Sends the last writes, and ends. Fails if the backup lacks some.
    fn finish(self: Box<Self>) -> Result<()>;
}

impl Options {
    /// Lets `starter` back up the database until it is closed. Use `blockdb_server::with_backup`.
    #[doc(hidden)]
    pub fn backed_up_by(mut self, starter: Arc<dyn BackupStarter>) -> Self {
        self.backup_starter = Some(starter);
        self
    }
}

impl Database {
    /// Starts the backups of `options`, unless another handle has done so.
    pub(crate) fn start_own_backups(&self, options: &Options) -> Result<()> {
        let Some(starter) = &options.backup_starter else { return Ok(()) };
        if options.read_only {
            return Err(Error::invalid(
                "a database that is open for reading makes no backups; leave out the option `backup`",
            ));
        }
        let settings = format!("{starter:?}");
        let mut own_backups = self.backup_activity.own_backups.lock();
        match &*own_backups {
            // A full disk has made it read-only, and the next opening sends what is missing.
            None if self.shard.env.read_only => {}
            None => *own_backups = Some((settings, starter.start(self.new_handle(true))?)),
            Some((running_settings, _)) if *running_settings == settings => {}
            Some(_) => {
                let detail = "the database is open in this process with another backup: use the same options, or close it first";
                return Err(Error::new(Code::Locked, detail));
            }
        }
        Ok(())
    }

    /// Must be called before the last handle is closed.
    pub(crate) fn finish_own_backups(&self) -> Result<()> {
        let own_backups = self.backup_activity.own_backups.lock().take();
        own_backups.map_or(Ok(()), |(_, running)| running.finish())
    }
}

impl BackupManager<'_> {
    /// Reports the backups of `schedule` in the statistics until it is dropped.
    pub fn set_schedule(&self, schedule: &Arc<dyn BackupSchedule>) {
        *self.activity.schedule.lock() = Some(Arc::downgrade(schedule));
    }

    /// The state of the scheduled backups; `None` without a server that makes them.
    pub(crate) fn schedule_status(&self) -> Option<ScheduledBackups> {
        self.schedule()?.status()
    }

    /// Must be called after an erasure, a purge, a revocation or a hold, so that no restore undoes it. The caller must hold no
    /// lock. Returns `None` without a server that makes backups.
    pub(crate) fn wait_for_delivery(&self) -> Option<BackupDelivery> {
        let schedule = self.schedule()?;
        supervision::release_cpu_permit();
        let delivery = schedule.wait_for_delivery()?;
        let removal_time =
            Timestamp::from_micros(removal_time_us(self.shard.env.host.clock.wall_us()));
        let removed_at = delivery.pending.is_none().then(|| removal_time.to_string());
        Some(BackupDelivery { removed_at, ..delivery })
    }

    fn schedule(&self) -> Option<Arc<dyn BackupSchedule>> {
        self.activity.schedule.lock().as_ref().and_then(Weak::upgrade)
    }
}
