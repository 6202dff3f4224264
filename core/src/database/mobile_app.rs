//! Special behaviour for an app on a phone. No operator watches an app. Its user can fill the disk, change the date,
//! and move to a new phone without access to files.

use std::path::Path;
use std::sync::Arc;

use crate::database::recovery_report::clock_change_warning;
use crate::database::{Database, Options};
use crate::error::{Code, Result};
use crate::shard::environment::ShardEnv;

/// The warning and the error of a database that was opened on a full disk.
pub(super) const DISK_FULL_MESSAGE: &str = "the disk was full when the database was opened, so it only serves reads; \
                               free some space, then close it and open it again";

impl Options {
    /// For apps. On a full disk, the database opens for reading. Commit times ignore changes of the date between two
    /// openings (`shard/clock.rs`).
    #[doc(hidden)]
    pub fn for_app(mut self) -> Self {
        self.is_mobile_app = true;
        self
    }

    /// Lets the commit times of an app continue. Returns a warning about its clock or its disk.
    pub(super) fn resume_mobile_app_clock(&self, env: &ShardEnv) -> Result<Option<String>> {
        match self.is_mobile_app && !self.read_only && !self.is_in_memory {
            true => env.resume_clock().map(clock_change_warning),
            false => Ok(self.is_disk_full.then(|| DISK_FULL_MESSAGE.to_owned())),
        }
    }

    pub(super) fn open_or_read_only_if_full(&self, dir: &Path) -> Result<Arc<Database>> {
        match Database::open(dir, self) {
            // The owner of a shared folder has to write for its local clients.
            Err(full_error)
                if full_error.code() == Code::StorageFull && self.local_client_server.is_none() =>
            {
                let read_only_options =
                    Options { read_only: true, is_disk_full: true, ..self.clone() };
                Database::open(dir, &read_only_options).map_err(|error| match error.code() {
                    Code::NotFound => full_error,
                    _ => error,
                })
            }
            result => result,
        }
    }
}
