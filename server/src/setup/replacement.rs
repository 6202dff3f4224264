//! Makes a restored database the successor of its original: `blockdb restore --replace`. The folder of the
//! server keeps what it still has, and gets the rest from the backup and from the protections that
//! the database requires. A protection is a safeguard such as backups or witnesses.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use blockdb::unstable::access::AccessRegistry;
use blockdb::{Code, Db, Error, MasterKey, Options, Result, Timestamp};
use blockdb_storage::runtime::block_on;

use super::outdated_folder::check_not_outdated;
use super::server_folder::has_database;
use super::{
    DATA_FOLDER, KEYS_FOLDER, RecoveryFolder, RestoreSources, SETTINGS_FILE, ServerFolder,
    default_secure_config, files, settings_text,
};
use crate::config::Config;
use crate::config::paths::server_folder_from_config;
use crate::config::protection::Protection;
use crate::jobs::backups::destination::BackupDestination;
use crate::jobs::backups::recovery_key::PUBLIC_KEY_FILE;
use crate::jobs::backups::server_files::{
    AUTHORITIES_FILE, SIGNING_KEYS_FOLDER, ServerFiles, named_file,
};
use crate::jobs::backups::state_file::{DestinationState, Replacement};
use crate::jobs::protections::{read_required_protections, rebase_paths};
use crate::transport::tls::authority::{CertificateSubject, with_localhost_names};
use crate::transport::tls::subject_alt_names;

/// The folder of a server whose database is being restored.
#[derive(Debug)]
pub struct ServerReplacement {
    root: PathBuf,
    sources: RestoreSources,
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
    /// Prepares the restore of the backup at `address` into the server's folder `root`, which may be missing.
    pub fn begin(
        root: &Path,
        recovery: RecoveryFolder,
        address: &Path,
        at: Option<Timestamp>,
    ) -> Result<ServerReplacement> {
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
        let own_settings =
            has_settings.then(|| ServerFolder::open(&root)?.settings()).transpose()?;
        let sources = RestoreSources::read(recovery, own_settings.as_ref(), address, at)?;
        let copied_settings = settings_for_folder(&sources.files, &root)?;
        if let Some(own) = &own_settings {
            check_not_outdated(&root, own, &sources.files, &copied_settings)?;
        }
        let config = own_settings.unwrap_or(copied_settings);
        Ok(ServerReplacement {
            root,
            sources,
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

    /// The master keys, and the way to the bucket.
    pub fn sources(&self) -> &RestoreSources {
        &self.sources
    }

    /// Creates the folder for the new database, and returns it. Also puts back the files that the settings name, because the
    /// restore needs those of the archive.
    pub fn create_database_folder(&mut self) -> Result<PathBuf> {
        let dir = self.root.join(DATA_FOLDER);
        files::create_folder(&self.root).and_then(|()| files::create_folder(&dir))?;
        self.add_named_files()?;
        Ok(dir)
    }

    /// Records that the whole database was restored to `time`, so that a later restore can name this state.
    pub fn set_restored_time(&mut self, time: &str) {
        self.restored_time = Some(time.to_owned());
    }

    /// Completes the folder around the restored database, which `options` open with `master_key`. `full_backup` is its
    /// backup, if all of that was restored. Returns the steps that the operator still has to take.
    pub fn finish(
        mut self,
        options: &Options,
        master_key: &MasterKey,
        full_backup: Option<&Path>,
    ) -> Result<Vec<String>> {
        for (name, key) in self.sources.files.in_folder(SIGNING_KEYS_FOLDER) {
            files::write_missing(&self.root.join(KEYS_FOLDER).join(name), key)?;
        }
        if let Some(key) = self.sources.files.get(PUBLIC_KEY_FILE) {
            files::write_missing(&self.root.join(PUBLIC_KEY_FILE), key)?;
        }
        let db = options.clone().create(false).open(self.root.join(DATA_FOLDER));
        let db = db
            .map_err(|error| error.note("check that the recovery folder belongs to this backup"))?;
        let mut complete = || {
            self.adopt_protections(&db)?;
            self.add_master_key(master_key)?;
            self.add_certificates()?;
            self.add_tokens(&db)?;
            self.add_named_files()?;
            self.prepare_backups(&db, full_backup)
        };
        complete().and(db.close())?;

        // The settings come last, so that no server starts from an incomplete folder.
        if self.has_settings {
            ServerFolder::open(&self.root)?.append_settings(&self.config)?
        } else {
            files::write(&self.root.join(SETTINGS_FILE), &settings_text(&self.config))?
        }
        Ok(self.manual_steps)
    }

    /// Gives the settings all protections of the original.
    fn adopt_protections(&mut self, db: &Db) -> Result<()> {
        let required = read_required_protections(db.database())?;
        for protection in Protection::ALL {
            let Some((section, requirement)) = protection.section().zip(required.get(protection))
            else {
                continue;
            };
            let is_configured =
                self.has_settings && section.values_if_enabled(&self.config).is_some();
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

        if let Some(id) = db.database().keys().reload_missing_key()? {
            self.manual_steps.push(format!(
                "Nothing is signed yet, because the backup lacks the signing key {id:08x}. Put its files into {}; \
                 the recovery folder has the first key in `keys`. If it is lost, and an earlier key is not revoked, \
                 run `blockdb --db {} key rotate --lost` before the server starts.",
                self.root.join(KEYS_FOLDER).display(),
                self.root.display()
            ));
        }
        if let Some(pair) = db.key_pairs()?.first() {
            let copy_generation = db.database().copy_generation();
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
        if required.protections.values().any(|requirement| requirement.site.is_cluster) {
            let step = "This is a single server. Stop the other nodes of the original, and move their folders away. Then add them again with `blockdb cluster invite`.";
            self.manual_steps.push(step.to_owned());
        }
        Ok(())
    }

    /// Lets the server take the destination of its original when it starts. Until then, the destination stays as it is, so the
    /// restore can be repeated. It may be lost too, and must not keep the server from starting.
    fn prepare_backups(&mut self, db: &Db, full_backup: Option<&Path>) -> Result<()> {
        let place = &self.config.backup.place;
        if place.is_empty() {
            return Ok(());
        }
        let options = self.config.backup.store_options_for(Path::new(place));
        // The server has another working directory.
        let full_backup = full_backup.map(|it| it.canonicalize().unwrap_or_else(|_| it.to_owned()));
        let mut replacement = Replacement {
            generation: db.database().restore_generation(),
            full_backup,
            restored_time: self.restored_time.clone(),
            newest_backup_us: None,
            last_increment: None,
        };
        // Backups into the empty folder of a missing mount would report success, and no restore would find them.
        let had_backups = !Path::new(place).starts_with(&self.root);
        let first = BackupDestination::open(place, options);
        let destination = first.as_ref().map_or_else(|_| place.clone(), ToString::to_string);
        let step = first.and_then(|first| match had_backups && block_on(|| first.is_empty())? {
            true => Ok(format!(
                "No backups are made yet, because {first} lacks those of the original. Mount it, or set backup.place."
            )),
            false => replacement.inspect(&first),
        });
        self.manual_steps.push(step.unwrap_or_else(|error| {
            format!("The server takes over {place} when it can write there, and raises an alert until then. Now this has failed: {error}")
        }));
        let replacement = Some(replacement);
        DestinationState { destination, had_backups, replacement, ..Default::default() }
            .store(db.database())
    }

    /// Installs the key that has opened the backup, unless a program supplies it.
    fn add_master_key(&mut self, master_key: &MasterKey) -> Result<()> {
        let encryption = &self.config.encryption;
        if !encryption.master_key.is_empty() {
            return files::add_master_keys(Path::new(&encryption.master_key), master_key);
        }
        if !encryption.master_key_command.is_empty() {
            let program = &encryption.master_key_command;
            self.manual_steps.push(format!(
                "The server gets its master key from `{program}`. Install this program."
            ));
        }
        Ok(())
    }

    /// Puts back the files that the settings name. Those from outside of the server's folder get a path within it.
    fn add_named_files(&mut self) -> Result<()> {
        let ServerReplacement { root, sources, config, manual_steps, .. } = self;
        for file in config.named_files() {
            if file.path.is_empty() || Path::new(file.path).exists() {
                continue;
            }
            let name = named_file(file.setting);
            let Some(content) = sources.files.get(&name) else {
                let step = missing_file_step(file.setting, file.path);
                if !manual_steps.contains(&step) {
                    manual_steps.push(step);
                }
                continue;
            };
            if Path::new(file.path).parent() != Some(root) {
                *file.path = files::path_to_setting(root.join(name))?;
            }
            files::write_missing(Path::new(file.path), content)?;
        }
        Ok(())
    }

    /// Puts back the missing certificates. The backup of a cluster has that of any node, and the recovery folder has none with
    /// a key. Then the authority issues new ones.
    fn add_certificates(&mut self) -> Result<()> {
        let ServerReplacement { root, sources, config, manual_steps, .. } = self;
        let RestoreSources { recovery, files: copies, .. } = sources;
        let is_missing = |path: &str| !path.is_empty() && !Path::new(path).exists();
        let tls = &config.tls;
        if is_missing(&tls.authority) {
            match copies.get(AUTHORITIES_FILE) {
                Some(authorities) => files::write_missing(Path::new(&tls.authority), authorities)?,
                None => manual_steps.push(missing_file_step("tls.authority", &tls.authority)),
            }
        }
        let can_issue = recovery.check_authority(config).is_ok();
        let original = copies.get("server.crt");
        // Clients would refuse another issuer.
        let can_add_hosts = can_issue
            && !copies.hosts.is_empty()
            && original.map_or(Ok(true), |it| recovery.has_issued(it))?;
        let mut hosts = if can_add_hosts { copies.hosts.clone() } else { Vec::new() };
        hosts.extend(
            original.map(|it| subject_alt_names("server.crt", it)).transpose()?.unwrap_or_default(),
        );
        let mut seen = BTreeSet::new();
        hosts.retain(|host| seen.insert(host.clone()));
        let hosts = with_localhost_names(&hosts);

        let mut restore = |name: &str, subject, certificate: &str, key: &str, prefers_new: bool| {
            let copy = |extension: &str| copies.get(&format!("{name}.{extension}"));
            match copy("crt").zip(copy("key")).filter(|_| !prefers_new) {
                Some((certificate_copy, key_copy)) => {
                    files::write_bytes(Path::new(key), key_copy)?;
                    files::write_bytes(Path::new(certificate), certificate_copy)
                }
                None if can_issue => recovery.write_certificate(subject, certificate, key),
                None => {
                    manual_steps.push(missing_file_step("its certificate", certificate));
                    Ok(())
                }
            }
        };
        if is_missing(&tls.node_certificate) {
            restore("node", CertificateSubject::Node, &tls.node_certificate, &tls.node_key, false)?;
        }
        if is_missing(&tls.certificate) && !config.has_foreign_certificate() {
            restore(
                "server",
                CertificateSubject::Server(&hosts),
                &tls.certificate,
                &tls.key,
                can_add_hosts,
            )?;
            manual_steps.push(format!(
                "The certificate is for {}. If clients use another name, run `blockdb certs {} --renew --authority {} --host NAME`.",
                hosts[0],
                root.display(),
                if can_issue { recovery.path() } else { Path::new("FOLDER-WITH-CA-KEY") }.display()
            ));
        }
        Ok(())
    }

    /// Puts back the files of the tokens that `db` accepts, and names the others.
    fn add_tokens(&mut self, db: &Db) -> Result<()> {
        let ServerReplacement { root, sources, config, manual_steps, has_settings, .. } = self;
        let registry = AccessRegistry::new(db.database());
        let is_valid =
            |token: &[u8]| match registry.authenticate(String::from_utf8_lossy(token).trim()) {
                Err(error) if error.code() == Code::Unauthenticated => Ok(false),
                result => result.map(|_| true),
            };
        let mut invalid_files = Vec::new();
        for folder in ["tokens", "auditor"].into_iter().filter(|_| !*has_settings) {
            for (name, content) in sources.files.in_folder(folder) {
                let path = root.join(folder).join(name);
                if name.extension().is_some_and(|it| it == "token") && !is_valid(content)? {
                    invalid_files.push(path);
                } else {
                    files::write_missing(&path, content)?;
                }
            }
        }
        let authority = Path::new(&config.tls.authority);
        if !*has_settings && root.join("auditor").exists() && authority.exists() {
            files::copy("tls.authority", authority, &root.join("auditor/ca.crt"))?;
        }
        let admin_file = sources.recovery.path().join("admin.token");
        if admin_file.exists() && !is_valid(files::read("admin.token", &admin_file)?.as_bytes())? {
            invalid_files.push(admin_file);
        }
        if !invalid_files.is_empty() {
            let names: Vec<_> = invalid_files.iter().map(|path| path.to_string_lossy()).collect();
            manual_steps.push(format!(
                "This database does not accept the tokens of {}. Before the server starts, `blockdb --db {} token create NAME --role ROLE` \
                 makes new ones without a token.",
                names.join(", "),
                root.display()
            ));
        }
        Ok(())
    }
}

fn missing_file_step(purpose: &str, path: &str) -> String {
    format!(
        "The server needs the file of {purpose}, which the backup lacks. Create {path} before you start it."
    )
}

/// The settings in `copies`, for a server in `root`.
fn settings_for_folder(copies: &ServerFiles, root: &Path) -> Result<Config> {
    let Some(config) = copies.settings()? else { return default_secure_config(root) };
    let Some(original_root) = server_folder_from_config(&config) else { return Ok(config) };
    let mut table = toml::Table::try_from(&config).expect("every setting has a form in TOML");
    rebase_paths(&mut table, original_root, root);
    Ok(table.try_into().expect("only texts have changed"))
}
