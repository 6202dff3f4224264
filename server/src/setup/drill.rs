//! Compares a recovery folder with what the server of a backup has needed. `backup --verify`, trial restores and
//! `restore --replace` all do this.

use std::collections::BTreeSet;
use std::path::Path;

use blockdb::unstable::system::RealVfs;
use blockdb::{Code, Db, Error, Result, Timestamp};
use blockdb_storage::ObjectStoreOptions;

use super::recovery::now;
use super::{RecoveryFolder, SETTINGS_FILE, default_secure_config, files};
use crate::config::read_file;
use crate::jobs::backups::recovery_needs::{
    RecoveryNeeds, file_fingerprint, fingerprint, setting_fingerprints,
};
use crate::transport::tls::authority::with_localhost_names;
use crate::transport::tls::subject_alt_names;

/// The beginnings of the names of the settings that decide who has access, and which data a server has. Without the
/// others, a replacement still works.
const ESSENTIAL_SETTINGS: [&str; 8] = [
    "auth.",
    "tls.",
    "encryption.",
    "archive.",
    "follow.",
    "server.hosts",
    "server.origins",
    "server.proxies",
];
/// A backup is stale if the next one is later than this.
const BACKUP_DELAY_US_MAX: i64 = 3600 * 1_000_000;
/// A backup by hand has no schedule, so the next one counts as due after a day.
const MANUAL_INTERVAL_US: i64 = 24 * 3600 * 1_000_000;

/// The result of the comparison.
#[derive(Debug, Default)]
pub struct DrillFindings {
    /// What the recovery folder lacks for a working replacement.
    pub missing: Vec<String>,
    /// The address to which the server has moved its backups since this one.
    pub moved_to: Option<String>,
    /// Why it is not known that a replacement works and has the recent writes. A restore continues, but a drill fails.
    pub doubts: Vec<String>,
    /// Differences with which a replacement works.
    pub warnings: Vec<String>,
}

impl RecoveryFolder {
    /// Compares this folder with the backup at `address`. `newest_state` is the time of its newest state, if the caller
    /// knows it.
    pub fn compare_with_backup(
        &self,
        address: &str,
        options: &ObjectStoreOptions,
        newest_state: Option<Timestamp>,
    ) -> Result<DrillFindings> {
        let mut findings = DrillFindings::default();
        let Some(needs) = RecoveryNeeds::read(address, options)? else {
            findings.doubts.push(
                "the signing keys, the authority and the settings in the recovery folder were not checked, because this backup \
                 does not describe its server. Run `blockdb backup --now`, and repeat this command"
                    .to_owned(),
            );
            return Ok(findings);
        };
        if newest_state.is_some_and(|time| time.micros() > needs.backup_us) {
            // A server describes itself a moment after its backup. The description must still be fresh.
            findings.warnings.push(format!(
                "the recovery folder was checked against the backup of {}, because the newest one does not describe its server",
                Timestamp::from_micros(needs.backup_us)
            ));
        }
        let due_us =
            needs.next_backup_us.unwrap_or(needs.time_us.saturating_add(MANUAL_INTERVAL_US));
        if now().micros() > due_us.saturating_add(BACKUP_DELAY_US_MAX) {
            findings.doubts.push(format!(
                "the next backup was due at {}. If the server ran since then, its backups have failed, or have another address",
                Timestamp::from_micros(due_us)
            ));
        }
        if needs.time_us > now().micros().saturating_add(BACKUP_DELAY_US_MAX) {
            findings.doubts.push(format!(
                "the backup has the time {}, which is in the future. Correct the clock of this machine or of the server",
                Timestamp::from_micros(needs.time_us)
            ));
        }
        findings.moved_to.clone_from(&needs.moved_to);
        self.compare_keys(&needs, &mut findings)?;
        // After a renewal, the rest of the folder can be newer than the backup.
        if self.was_renewed_after(&needs)? {
            self.check_own_files(&mut findings)?;
        } else {
            self.compare_certificates(&needs, &mut findings)?;
            self.compare_settings(&needs, &mut findings)?;
            self.compare_files(&needs, &mut findings)?;
        }
        Ok(findings)
    }

    fn compare_keys(&self, needs: &RecoveryNeeds, findings: &mut DrillFindings) -> Result<()> {
        if let Some(needed_id) = &needs.master_key {
            let has_file = self.path("master.key").exists();
            let keys = if has_file { self.master_key().export(&RealVfs)? } else { Vec::new() };
            if keys.iter().all(|(id, _)| id != needed_id) {
                findings.missing.push(format!("the master key {needed_id}"));
            }
        }
        for (name, needed) in &needs.signing_keys {
            if fingerprint_of(&self.path("keys").join(name))?.as_ref() != Some(needed) {
                findings.missing.push(format!("the signing key {name}"));
            }
        }
        Ok(())
    }

    fn compare_certificates(
        &self,
        needs: &RecoveryNeeds,
        findings: &mut DrillFindings,
    ) -> Result<()> {
        if needs.authorities.is_empty() {
            return Ok(());
        }
        if self.check_can_issue().is_err()
            || !self.is_trusted_by("the backup", &needs.authorities)?
        {
            let advice = "the current certificate authority (add --authority with its folder)";
            findings.missing.push(advice.to_owned());
        }
        if needs.is_node {
            return Ok(());
        }
        let known_hosts = self.host_names()?;
        let hosts = subject_alt_names("the backup", needs.certificate.as_bytes())?;
        let new_hosts = hosts.iter().filter(|host| !known_hosts.contains(host));
        findings.missing.extend(new_hosts.map(|host| format!("the host name {host}")));
        Ok(())
    }

    fn compare_settings(&self, needs: &RecoveryNeeds, findings: &mut DrillFindings) -> Result<()> {
        // Without a copy of the settings, a replacement gets those of `init`.
        let settings = self.settings()?.map_or_else(|| default_secure_config(Path::new("")), Ok)?;
        let own = setting_fingerprints(&settings);
        let names: BTreeSet<&String> = own.keys().chain(needs.settings.keys()).collect();
        let changed = names.into_iter().filter(|name| own.get(*name) != needs.settings.get(*name));
        let (essential, mut other): (Vec<&str>, Vec<&str>) = changed
            .map(String::as_str)
            .partition(|name| ESSENTIAL_SETTINGS.iter().any(|start| name.starts_with(start)));
        findings.missing.extend(essential.iter().map(|name| format!("the current {name}")));
        for (name, needed) in &needs.tokens {
            if fingerprint_of(&self.path("tokens").join(name))?.as_ref() != Some(needed) {
                other.push(name);
            }
        }
        if !other.is_empty() && !needs.is_node {
            findings.warnings.push(format!(
                "a replacement would get earlier values of {}; `blockdb renew-recovery` copies the current ones",
                other.join(", ")
            ));
        }
        Ok(())
    }

    fn compare_files(&self, needs: &RecoveryNeeds, findings: &mut DrillFindings) -> Result<()> {
        for (setting, needed) in &needs.files {
            // Each node has its own certificate.
            if needs.is_node && setting.starts_with("tls.") {
                continue;
            }
            let own = read_if_present(&self.named_file(setting))?;
            let own = own.map(|content| file_fingerprint(setting, &content));
            if own.is_none() || (needed.is_some() && own != *needed) {
                findings.missing.push(format!("the current file of {setting}"));
            }
        }
        Ok(())
    }

    /// Checks that this folder has its authority, its settings and the files that these name.
    fn check_own_files(&self, findings: &mut DrillFindings) -> Result<()> {
        let mut settings = self.settings()?.unwrap_or_default();
        if let Err(error) = self.check_can_issue() {
            findings.missing.push(format!("a usable certificate authority ({})", error.detail()));
        }
        if !self.path(SETTINGS_FILE).exists() {
            findings.missing.push("the settings".to_owned());
        }
        let named = settings.named_files().into_iter().filter(|file| !file.path.is_empty());
        let missing = named.filter(|file| !self.named_file(file.setting).exists());
        findings.missing.extend(missing.map(|file| format!("the file of {}", file.setting)));
        Ok(())
    }

    /// The names for which a replacement gets its certificate.
    pub(super) fn host_names(&self) -> Result<Vec<String>> {
        let mut hosts = Vec::new();
        if self.path("server.crt").exists() {
            hosts = subject_alt_names("server.crt", self.read("server.crt")?.as_bytes())?;
        }
        Ok(with_localhost_names(&hosts))
    }
}

impl DrillFindings {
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

    /// The verdict of the drill. Fails with `precondition_failed` unless the backup is fresh, and can rebuild the server together
    /// with `recovery`.
    pub fn check_drill(&self, recovery: &Path) -> Result<()> {
        self.check_is_newest()?;
        self.check(recovery)?;
        if self.doubts.is_empty() {
            return Ok(());
        }
        let detail = format!("the drill has not passed: {}", self.doubts.join(". Also, "));
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Fails with `precondition_failed` unless `recovery` is enough for a working replacement.
    pub fn check(&self, recovery: &Path) -> Result<()> {
        if self.missing.is_empty() {
            return Ok(());
        }
        let detail = format!(
            "the recovery folder cannot rebuild the server, because it lacks {}. On the server, run `blockdb --db FOLDER \
             renew-recovery {}`",
            self.missing.join(", "),
            recovery.display()
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}

/// Must be called after a command has backed up `db` into `dir` itself, so that drills can check this backup too.
pub fn record_recovery_needs(db: &Db, dir: &Path) -> Result<()> {
    RecoveryNeeds::record_in_folder(db.database(), &files::absolute(dir)?)
}

fn fingerprint_of(path: &Path) -> Result<Option<String>> {
    Ok(read_if_present(path)?.map(|content| fingerprint(&content)))
}

fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>> {
    path.exists().then(|| read_file("--recovery", &path.to_string_lossy())).transpose()
}
