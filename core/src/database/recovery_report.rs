//! The report about opening a database: the log entries replayed, the bytes removed from the log,
//! the difference between the machine's clock and the last commit, and warnings. All interfaces
//! pass the warnings on unchanged.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::disk::damage::DamagedFile;
use crate::document::Timestamp;
use crate::limits::{CLOCK_IDLE_MS_MAX, CLOCK_SKEW_MS_MAX};
use crate::wal::WalPosition;

/// The result of opening a database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[serde(default)]
pub struct RecoveryReport {
    /// Whether this call created the database.
    pub created: bool,
    /// Whether the database was closed properly the last time.
    pub clean: bool,
    /// Log entries replayed.
    pub entries_replayed: u64,
    /// Records restored from these entries. They were not in a sealed block yet.
    pub records_replayed: u64,
    /// Bytes of an unfinished write at the end of the log. They are removed; a read-only open
    /// ignores them.
    pub log_bytes_cut: u64,
    /// The log file that contains these bytes.
    pub log_file: Option<String>,
    /// The offset of these bytes in the file.
    pub log_offset: Option<u64>,
    /// Whether the first of these writes has its full length but a wrong checksum. Either a crash
    /// interrupted it before it was acknowledged, or the disk damaged it later.
    pub damaged_write: bool,
    /// How far the machine's clock is ahead of the last commit, in milliseconds. Negative if the
    /// last commit is dated in the future.
    pub clock_ahead_ms: i64,
    /// Warnings as readable sentences; usually empty.
    pub warnings: Vec<String>,
}

impl RecoveryReport {
    /// Records the removed end of the log.
    pub(super) fn record_torn_tail(
        &mut self,
        bytes: u64,
        location: Option<(PathBuf, WalPosition)>,
        has_full_length: bool,
    ) {
        self.log_bytes_cut = bytes;
        self.damaged_write = has_full_length;
        if let Some((file, position)) = location {
            self.log_file = Some(file.display().to_string());
            self.log_offset = Some(position.offset);
        }
    }

    /// Compares the clock with the last commit, if there is one.
    pub(super) fn record_clock_skew(&mut self, clock_us: i64, last_commit_us: i64) {
        if last_commit_us > 0 {
            self.clock_ahead_ms = clock_us.saturating_sub(last_commit_us) / 1_000;
        }
    }

    /// Whether the clock is so far ahead of the last commit that it may be wrong.
    fn is_clock_suspect(&self) -> bool {
        self.clock_ahead_ms > CLOCK_IDLE_MS_MAX
    }

    /// Adds the warnings. A read-only handle assigns no times, so it gets no warning about the
    /// clock.
    pub(super) fn add_torn_tail_and_clock_warnings(
        &mut self,
        read_only: bool,
        last_commit_us: i64,
    ) {
        self.warnings.extend(self.torn_tail_warning(read_only));
        if !read_only {
            self.warnings.extend(self.clock_warning(last_commit_us));
        }
    }

    /// Adds a warning for each damaged file.
    pub(super) fn add_damage_warnings(&mut self, damages: &[DamagedFile]) {
        self.warnings.extend(damages.iter().map(|DamagedFile { file, what: description, is_repaired, .. }| {
            let file = file.display();
            match is_repaired {
                true => format!("{file} was damaged ({description}) and has been repaired; check the disk and the memory"),
                false => format!(
                    "{file} is damaged: {description}. Its collection is read-only, or in part unreadable. See \"Damaged \
                     files\" in docs/operate/troubleshooting.md"
                ),
            }
        }));
    }

    /// The warning about the removed end of the log, if anything was removed.
    pub(crate) fn torn_tail_warning(&self, read_only: bool) -> Option<String> {
        let file = self.log_file.as_ref()?;
        let offset = self.log_offset?;
        let location = format!("{file} at byte {offset}");
        let action = if read_only { "left out" } else { "cut off" };
        let bytes = self.log_bytes_cut;
        Some(match self.damaged_write {
            true => format!(
                "the last write in the log does not match its checksum and was {action}: {bytes} bytes, {location}. \
                 Either a crash interrupted it before it was acknowledged, or the disk has damaged it since. \
                 If you hold a receipt or an acknowledgement of the last records, check that they \
                 exist"
            ),
            false => format!(
                "an unfinished write at the end of the log was {action}: {bytes} bytes, {location}. It was never \
                 acknowledged"
            ),
        })
    }

    fn clock_warning(&self, last_commit_us: i64) -> Option<String> {
        let last_commit = Timestamp::from_micros(last_commit_us);
        if let Some(skew_warning) =
            clock_skew_warning(-self.clock_ahead_ms).filter(|_| self.clock_ahead_ms < 0)
        {
            return Some(format!("{skew_warning}. The last commit is dated {last_commit}"));
        }
        self.is_clock_suspect().then(|| {
            format!(
                "this machine's clock is {} later than the last commit ({last_commit}). If the clock is wrong, close \
                 the database and correct it first: commit times never go back",
                format_duration(self.clock_ahead_ms)
            )
        })
    }
}

/// A warning if commit times differ from the machine's clock by more than [`CLOCK_SKEW_MS_MAX`].
/// `ahead_ms` is positive if commit times are ahead.
pub fn clock_skew_warning(ahead_ms: i64) -> Option<String> {
    if ahead_ms.abs() <= CLOCK_SKEW_MS_MAX {
        return None;
    }
    let duration = format_duration(ahead_ms.abs());
    Some(match ahead_ms > 0 {
        true => format!(
            "commit times are {duration} ahead of this machine's clock: new records are dated one microsecond \
             apart until the clock has caught up. Their age counts from that date. If the clock is behind, correct it \
             before you write, or their retain_min_days ends early. If it is right, they expire {duration} late. See \"A \
             wrong clock\" in docs/operate/troubleshooting.md"
        ),
        false => format!(
            "this machine's clock is {duration} ahead of commit times, which follow its jump slowly. Correct the \
             clock; if it is right, open the database again"
        ),
    })
}

/// A warning if the date has changed since the last opening, so that commit times are `ahead_ms` ahead of the clock.
pub(super) fn clock_change_warning(ahead_ms: i64) -> Option<String> {
    (ahead_ms.abs() > CLOCK_SKEW_MS_MAX).then(|| {
        format!(
            "the clock was changed by {} since an earlier opening, and commit times follow only slowly. If the clock is \
             right, confirm it with `expire`",
            format_duration(ahead_ms.abs())
        )
    })
}

/// A warning if records expire `untrusted_ms` late, because a jump of the clock is not trusted.
pub fn clock_jump_warning(untrusted_ms: u64) -> Option<String> {
    let untrusted_ms = i64::try_from(untrusted_ms).unwrap_or(i64::MAX);
    (untrusted_ms > CLOCK_IDLE_MS_MAX).then(|| {
        format!(
            "the clock has advanced by {} that the database has not seen, so expiry and purges do not count this time \
             yet. If the clock is right, `blockdb expire` shows what is due, and `blockdb expire --yes` erases it",
            format_duration(untrusted_ms)
        )
    })
}

/// A duration in the largest unit of which it has at least two.
pub fn format_duration(ms: i64) -> String {
    let units = [("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000)];
    let unit = units.into_iter().find(|(_, unit_ms)| ms >= 2 * unit_ms);
    let (name, unit_ms) = unit.unwrap_or(("seconds", 1_000));
    format!("{} {name}", ms / unit_ms)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
