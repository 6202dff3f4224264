//! Special behaviour for an app on a phone. No operator watches an app. Its user can fill the disk, change the date,
//! and move to a new phone without access to files.

use crate::database::Options;
use crate::database::full_disk::DISK_FULL_MESSAGE;
use crate::database::recovery_report::clock_change_warning;
use crate::error::Result;
use crate::shard::environment::ShardEnv;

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
}
