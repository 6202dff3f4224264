//! Judges whether a backup and a recovery key can rebuild the server. `backup --verify`, trial restores and
//! `restore --replace` all use these findings.

use blockdb::{Code, Error, Result, Timestamp};
use blockdb_storage::ObjectStoreOptions;

use super::RecoveryFolder;
use super::recovery::now;
use crate::jobs::backups::recovery_needs::RecoveryNeeds;
use crate::jobs::backups::server_files::ServerFiles;

/// A backup is stale if the next one is later than this.
const BACKUP_DELAY_US_MAX: i64 = 3600 * 1_000_000;
/// A backup by hand has no schedule, so the next one counts as due after a day.
const MANUAL_INTERVAL_US: i64 = 24 * 3600 * 1_000_000;

/// What may keep a replacement from working.
#[derive(Clone, Debug, Default)]
pub struct DrillFindings {
    /// The settings whose files the backup lacks.
    missing_files: Vec<&'static str>,
    /// The address to which the server has moved its backups since this one.
    moved_to: Option<String>,
    /// The time of the state to which the server has added its keys and settings.
    backup_us: Option<i64>,
    /// Why it is not known that a replacement works and has the recent writes. A restore continues, but a drill fails.
    pub doubts: Vec<String>,
}

impl DrillFindings {
    /// The findings for a backup with the file `needs`, in which the key of `recovery` has opened `files`.
    pub(super) fn new(
        recovery: &RecoveryFolder,
        has_key: bool,
        needs: Option<&RecoveryNeeds>,
        files: Option<&ServerFiles>,
    ) -> Result<DrillFindings> {
        let folder = recovery.path().display();
        let mut doubts = Vec::new();
        match files {
            None if has_key => doubts.push(
                "this backup has no keys and settings, so a replacement gets only those in the recovery folder, which may be old. \
                 Run `blockdb backup --now` on the server"
                    .to_owned(),
            ),
            None => doubts.push(format!(
                "{folder} has no recovery key, so a replacement gets its copies of the keys and settings, which may be old. On the \
                 server, run `blockdb --db FOLDER key recovery {folder}`, and make a backup"
            )),
            Some(files) if needs.is_some_and(|needs| files.time_us < needs.time_us) => doubts.push(format!(
                "the keys and settings in this backup are from {}, and the server has failed to add later ones. Its log has the cause",
                Timestamp::from_micros(files.time_us)
            )),
            Some(_) => {}
        }
        doubts.extend(needs.and_then(doubt_about_time));
        Ok(DrillFindings {
            missing_files: files.map(ServerFiles::missing_files).transpose()?.unwrap_or_default(),
            moved_to: needs.and_then(|needs| needs.moved_to.clone()),
            backup_us: needs.map(|needs| needs.backup_us),
            doubts,
        })
    }

    /// What a restore without a recovery folder can find out: whether the server has left the backup at `address`.
    pub fn without_recovery_folder(
        address: &str,
        options: &ObjectStoreOptions,
    ) -> Result<DrillFindings> {
        let moved_to = RecoveryNeeds::read(address, options)?.and_then(|needs| needs.moved_to);
        Ok(DrillFindings { moved_to, ..DrillFindings::default() })
    }

    /// Fails with `precondition_failed` if the server has made later backups at another address.
    pub fn check_is_newest(&self) -> Result<()> {
        let Some(address) = &self.moved_to else { return Ok(()) };
        let detail = format!(
            "this is not the newest backup, because a server of this database has made later ones in {address}; use that address, \
             unless that server was a copy for tests. To restore this one all the same, give its time with `restore --at`"
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Fails with `precondition_failed` if a replacement would lack a file.
    pub fn check_has_all_files(&self) -> Result<()> {
        if self.missing_files.is_empty() {
            return Ok(());
        }
        let detail = format!(
            "this backup cannot rebuild the server, because it lacks the file of {}. Let the server read it, and make a backup",
            self.missing_files.join(" and of ")
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Adds a doubt if the keys and settings are not from the backup that has stored `newest_state`, a time in RFC 3339.
    pub fn compare_with_newest_state(&mut self, newest_state: &str) -> Result<()> {
        let state_us = Timestamp::parse(newest_state)?.micros();
        if self.backup_us.is_some_and(|backup_us| backup_us < state_us) {
            let doubt = "the keys and settings are from an earlier backup than the newest one. If a backup is just ending, try \
                         again. Otherwise run `blockdb backup --now` on the server";
            self.doubts.push(doubt.to_owned());
        }
        Ok(())
    }

    /// The verdict of the drill. Fails with `precondition_failed` unless the backup is fresh, and can rebuild the server.
    pub fn check_drill(&self) -> Result<()> {
        self.check_is_newest()?;
        self.check_has_all_files()?;
        if self.doubts.is_empty() {
            return Ok(());
        }
        let detail = format!("the drill has not passed: {}", self.doubts.join(". Also, "));
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}

/// Why the backup may lack recent writes.
fn doubt_about_time(needs: &RecoveryNeeds) -> Option<String> {
    let now_us = now().micros();
    let due_us = needs.next_backup_us.unwrap_or(needs.time_us.saturating_add(MANUAL_INTERVAL_US));
    if now_us > due_us.saturating_add(BACKUP_DELAY_US_MAX) {
        return Some(format!(
            "the next backup was due at {}. If the server ran since then, its backups have failed, or have another address",
            Timestamp::from_micros(due_us)
        ));
    }
    (needs.time_us > now_us.saturating_add(BACKUP_DELAY_US_MAX)).then(|| {
        format!(
            "the backup has the time {}, which is in the future. Correct the clock of this machine or of the server",
            Timestamp::from_micros(needs.time_us)
        )
    })
}
