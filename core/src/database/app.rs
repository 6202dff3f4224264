//! Special behaviour for an app on a phone. No operator watches an app. Its user can fill the disk, change the date,
//! and move to a new phone without access to files.

use std::path::Path;
use std::sync::Arc;

use crate::database::opening::clock_changed;
use crate::database::{Database, Options};
use crate::error::{Code, Result};
use crate::shard::environment::Environment;

/// The warning and the error of a database that was opened on a full disk.
pub(super) const FULL: &str = "the disk was full when the database was opened, so it only serves reads; \
                               free some space, then close it and open it again";

impl Options {
    /// For apps. On a full disk, the database opens for reading. Commit times ignore changes of the date between two
    /// openings (`shard/clock.rs`).
    #[doc(hidden)]
    pub fn for_app(mut self) -> Self {
        self.is_of_app = true;
        self
    }

    /// Lets the commit times of an app continue. Returns a warning about its clock or its disk.
    pub(super) fn begin_app(&self, env: &Environment) -> Result<Option<String>> {
        match self.is_of_app && !self.read_only && !self.is_in_memory {
            true => env.continue_clock().map(clock_changed),
            false => Ok(self.is_full.then(|| FULL.to_owned())),
        }
    }

    pub(super) fn open_even_if_full(&self, dir: &Path) -> Result<Arc<Database>> {
        match Database::open(dir, self) {
            // The owner of a shared folder has to write for its local clients.
            Err(full) if full.code() == Code::StorageFull && self.guest_server.is_none() => {
                let reading = Options { read_only: true, is_full: true, ..self.clone() };
                Database::open(dir, &reading).map_err(|error| match error.code() {
                    Code::NotFound => full,
                    _ => error,
                })
            }
            opened => opened,
        }
    }
}
