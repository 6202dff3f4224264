//! Makes a restored database the successor of its original: `blockdb restore --replace`. The folder of the
//! server keeps what it still has, and gets the rest from the recovery folder and from the protections that
//! the database requires. The recovery folder is made by `init`, and has keys and a copy of the settings. A
//! protection is a safeguard such as backups or witnesses.

use std::path::{Path, PathBuf};

use blockdb::{Code, Db, Error, Options, Result, Timestamp};
use blockdb_storage::backup_successor;

use super::server_folder::has_database;
use super::{
    DATA_FOLDER, KEYS_FOLDER, RecoveryFolder, SETTINGS_FILE, ServerFolder, default_secure_config,
    files, settings_text,
};
use crate::config::Config;
use crate::config::paths::{is_on_same_device, server_folder_from_config};
use crate::config::protection::Protection;
use crate::jobs::protections::{read_required_protections, rebase_paths};
use crate::transport::tls::authority::{CertificateSubject, with_localhost_names};
use crate::transport::tls::subject_alt_names;

/// The folder of a server whose database is being restored.
#[derive(Debug)]
pub struct ServerReplacement {
    root: PathBuf,
    recovery: RecoveryFolder,
    config: Config,
    /// Whether the folder still has its settings. Otherwise `config` is from a copy, which can be older than the
    /// database.
    has_settings: bool,
    /// The time of the restored state, if `--at` with this time gives the same state.
    restored_time: Option<String>,
    /// The instructions for the steps that the operator still has to take.
    manual_steps: Vec<String>,
}

impl ServerReplacement {
    /// Prepares the restore into the server's folder `root`, which may be missing.
    pub fn begin(root: &Path, recovery: RecoveryFolder) -> Result<ServerReplacement> {
        if let Some(existing) =
            [root.to_owned(), root.join(DATA_FOLDER)].iter().find(|dir| has_database(dir))
        {
            let detail = format!(
                "{} still has a database; stop its server, and move this folder away",
                existing.display()
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let root = files::absolute(root)?;
        let has_settings = root.join(SETTINGS_FILE).exists();
        let config = match has_settings {
            true => ServerFolder::open(&root)?.settings()?,
            false => settings_from_recovery(&recovery, &root)?,
        };
        Ok(ServerReplacement {
            root,
            recovery,
            config,
            has_settings,
            restored_time: None,
            manual_steps: Vec::new(),
        })
    }

    /// The settings of the server.
    pub fn settings(&self) -> &Config {
        &self.config
    }

    /// Creates the folder for the new database, and returns it.
    pub fn create_database_folder(&self) -> Result<PathBuf> {
        let dir = self.root.join(DATA_FOLDER);
        files::create_folder(&self.root).and_then(|()| files::create_folder(&dir))?;
        Ok(dir)
    }

    /// Records that the whole database was restored to `time`, so that a later restore can name this state.
    pub fn set_restored_time(&mut self, time: &str) {
        self.restored_time = Some(time.to_owned());
    }

    /// Completes the folder around the restored database, which `options` open. `full_backup` is its backup, if all of
    /// that was restored. Returns the steps that the operator still has to take.
    pub fn finish(mut self, options: &Options, full_backup: Option<&Path>) -> Result<Vec<String>> {
        files::copy_missing(&self.recovery.path("keys"), &self.root.join(KEYS_FOLDER))?;
        let db = options.clone().create(false).open(self.root.join(DATA_FOLDER));
        let db = db
            .map_err(|error| error.note("check that the recovery folder belongs to this backup"))?;
        let adopt_result = self.adopt_protections(&db, full_backup);
        adopt_result.and(db.close())?;
        self.add_missing_files()?;

        // The settings come last, so that no server starts from an incomplete folder.
        match self.has_settings {
            true => ServerFolder::open(&self.root)?.append_settings(&self.config)?,
            false => files::write(&self.root.join(SETTINGS_FILE), &settings_text(&self.config))?,
        }
        Ok(self.manual_steps)
    }

    /// Gives the settings all protections of the original.
    fn adopt_protections(&mut self, db: &Db, full_backup: Option<&Path>) -> Result<()> {
        let required = read_required_protections(db.database())?;
        for protection in Protection::ALL {
            let Some((section, requirement)) = protection.section().zip(required.get(protection))
            else {
                continue;
            };
            let is_configured =
                self.has_settings && section.values_if_enabled(&self.config).is_some();
            // `give_up` lists the protections that the operator waives.
            if is_configured
                || requirement.settings.is_empty()
                || self.config.server.give_up.contains(&protection)
            {
                continue;
            }
            if !self.has_settings {
                self.config = section.reset_to_defaults(&self.config);
            }
            self.config = section
                .fill_defaults_from(&self.config, &requirement.settings_for(self.root.to_str()))?;
        }

        // This number identifies the restored copy of the database. Each restore changes it.
        let copy_generation = db.database().copy_generation();
        let now = Timestamp::from_micros(db.database().wall_us());
        // The destination may be lost too, and must not keep the server from starting.
        if let Err(error) =
            self.continue_backups(&format!("restore-{copy_generation}"), full_backup, now)
        {
            self.manual_steps.push(format!(
                "The destination of the backups cannot be used, so set a new backup.place: {error}"
            ));
        }
        if let Some(id) = db.database().keys().reload_missing_key()? {
            self.manual_steps.push(format!(
                "Nothing is signed yet, because the recovery folder lacks the signing key {id:08x}. Put its files into {}. If it \
                 is lost, and an earlier key is not revoked, run `blockdb --db {} key rotate --lost` before the server starts.",
                self.root.join(KEYS_FOLDER).display(),
                self.root.display()
            ));
        }
        if let Some(pair) = db.key_pairs()?.first() {
            self.manual_steps.push(format!(
                "Witnesses, monitors and auditors who have seen later records refuse the restored logs. Tell their owners what was \
                 lost. An owner who accepts the loss adds this line to the witness's logs.txt, or to the file of verifier keys:\n  accept {}/*~{copy_generation}",
                pair.log.name()
            ));
            let logs = self.root.join("logs.txt");
            if !logs.exists() {
                files::write(&logs, &format!("{}\n", db.verifier_key()?.trim_end()))?;
            }
        }
        // `site` describes the deployment that has recorded the requirement.
        if required.protections.values().any(|requirement| requirement.site.is_cluster) {
            let step = "This is a single server. Stop the other nodes of the original, and move their folders away. Then add them again with `blockdb cluster invite`.";
            self.manual_steps.push(step.to_owned());
        }
        Ok(())
    }

    /// A backup has one history. Unless all of it was restored, it stays as it is, and gets a link to a new one.
    fn continue_backups(
        &mut self,
        restore_name: &str,
        full_backup: Option<&Path>,
        now: Timestamp,
    ) -> Result<()> {
        let backup = &mut self.config.backup;
        if backup.place.is_empty() {
            return Ok(());
        }
        let store_options = backup.place_options();
        backup.place = backup_successor::last_destination(&backup.place, &store_options)?;
        let old_destination = backup.place.trim_end_matches('/').to_owned();
        let canonical = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        if full_backup
            .is_some_and(|restored| canonical(restored) == canonical(Path::new(&old_destination)))
        {
            // This setting lets the restored database continue the backups of its original.
            backup.take_over = restore_name.to_owned();
            return Ok(());
        }
        if !backup_successor::has_backup(&old_destination, &store_options)? {
            self.manual_steps.push(format!("New backups go to {old_destination}."));
            return Ok(());
        }

        let new_destination = next_destination(&old_destination, restore_name);
        if Path::new(&new_destination).is_absolute() {
            files::create_folder(Path::new(&new_destination))?;
        }
        backup_successor::write_link(
            &old_destination,
            &new_destination,
            now,
            self.restored_time.clone(),
            &store_options,
        )?;
        self.manual_steps.push(format!(
            "New backups go to {new_destination}, because {old_destination} may have records that were not restored. A later restore finds the new backup \
             from the old address. Erasures reach only the new one, so empty the earlier ones when you no longer need them, \
             except for their file `continued`."
        ));
        backup.place = new_destination;
        // `backup.copy` is the local folder from which a backup in a bucket is uploaded.
        if !backup.copy.is_empty() {
            backup.copy = next_destination(&backup.copy, restore_name);
        }
        Ok(())
    }

    fn add_missing_files(&mut self) -> Result<()> {
        let ServerReplacement { root, recovery, config, manual_steps, .. } = self;
        let is_missing = |path: &str| !path.is_empty() && !Path::new(path).exists();
        let tls = &config.tls;
        for (name, path) in
            [("master.key", &config.encryption.master_key), ("ca.crt", &tls.authority)]
        {
            if is_missing(path) {
                files::write(Path::new(path), &recovery.read(name)?)?;
            }
        }
        if is_missing(&tls.certificate) {
            let mut hosts = Vec::new();
            if recovery.path("server.crt").exists() {
                hosts = subject_alt_names("server.crt", recovery.read("server.crt")?.as_bytes())?;
            }
            let hosts = with_localhost_names(&hosts);
            recovery.write_certificate(
                CertificateSubject::Server(&hosts),
                &tls.certificate,
                &tls.key,
            )?;
            manual_steps.push(format!(
                "The new certificate is for {}. If clients use another name, run `blockdb certs {} --renew --authority {} --host NAME`.",
                hosts[0],
                root.display(),
                recovery.path("").display()
            ));
        }
        if is_missing(&tls.node_certificate) {
            recovery.write_certificate(
                CertificateSubject::Node,
                &tls.node_certificate,
                &tls.node_key,
            )?;
        }
        if !self.has_settings {
            for name in ["tokens", "auditor"] {
                files::copy_missing(&recovery.path(name), &root.join(name))?;
            }
        }
        Ok(())
    }
}

/// The settings in the `recovery` folder, for a server in `root`.
fn settings_from_recovery(recovery: &RecoveryFolder, root: &Path) -> Result<Config> {
    let Some(config) = recovery.settings()? else { return default_secure_config(root) };
    let Some(original_root) = server_folder_from_config(&config) else { return Ok(config) };
    let mut table = toml::Table::try_from(&config).expect("every setting has a form in TOML");
    rebase_paths(&mut table, original_root, root);
    Ok(table.try_into().expect("only texts have changed"))
}

/// The destination for the backups of the restore `restore_name`: next to `old_destination`, or within it if that is
/// a whole bucket or volume.
fn next_destination(old_destination: &str, restore_name: &str) -> String {
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some((prefix, _)) =
        old_destination.rsplit_once("restore-").filter(|(_, number)| is_number(number))
    {
        return format!("{prefix}{restore_name}");
    }
    let has_siblings = match old_destination.strip_prefix("s3://") {
        Some(bucket) => bucket.contains('/'),
        None => Path::new(old_destination)
            .parent()
            .is_some_and(|parent| is_on_same_device(old_destination, parent)),
    };
    format!("{old_destination}{}{restore_name}", if has_siblings { "-" } else { "/" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_destination_stays_in_the_bucket_of_the_old_one() {
        for (old, new) in [
            ("s3://backups/shop", "s3://backups/shop-restore-7"),
            ("s3://backups", "s3://backups/restore-7"),
            ("s3://backups/shop-restore-5", "s3://backups/shop-restore-7"),
        ] {
            assert_eq!(next_destination(old, "restore-7"), new);
        }
    }
}
