//! Copies the current keys, settings and files of a server into its recovery folder: `blockdb renew-recovery`. No key
//! in the folder is lost, because an earlier backup may need it.

use std::path::Path;

use blockdb::unstable::system::{RealVfs, list_if_exists};
use blockdb::{Db, Error, MasterKey, Result};

use super::recovery::now;
use super::{KEYS_FOLDER, RecoveryFolder, SETTINGS_FILE, ServerFolder, files, settings_text};
use crate::config::paths::server_folder_from_config;
use crate::config::{Config, read_file};
use crate::jobs::backups::recovery_needs::{RecoveryNeeds, fingerprint};
use crate::jobs::protections::with_recorded_settings;

/// The file with the time of the last renewal, in microseconds since 1970, and the generation of its database.
const RENEWED_FILE: &str = "renewed";
/// The id that a server gets when it invites its first node.
const FIRST_NODE_ID: u64 = 1;
/// The folder for keys whose names other keys have taken.
const EARLIER_KEYS_FOLDER: &str = "earlier";
/// The copy of the file with all authorities that the server trusts.
pub(super) const TRUSTED_AUTHORITIES: &str = "tls.authority";

impl RecoveryFolder {
    /// Renews this folder from the server in `folder`, whose database `master_key` has opened as `db`. `authority` is
    /// the folder of a new certificate authority.
    pub fn renew(
        &self,
        folder: &ServerFolder,
        db: &Db,
        master_key: Option<&MasterKey>,
        authority: Option<&Path>,
    ) -> Result<()> {
        let began_us = now().micros();
        let own_settings = folder.settings()?;
        let root =
            files::absolute(server_folder_from_config(&own_settings).unwrap_or(folder.root()))?;
        let mut config = with_recorded_settings(&own_settings, db.database(), &root)?;
        config.backup.take_over.clear();
        // A replacement has the address of the first server, and not that of the node which renews the folder.
        let member = db.database().restart_point_member_state();
        let is_later_node = member.is_some_and(|it| it.identity.node_id != FIRST_NODE_ID);
        let first_settings = self.settings()?.filter(|_| is_later_node);
        if let Some(first) = &first_settings {
            config.server.listen.clone_from(&first.server.listen);
            config.cluster.region.clone_from(&first.cluster.region);
        }
        let keys = folder.root().join(KEYS_FOLDER);
        self.check_belongs_to(&keys, master_key)?;
        let authority = authority.map_or_else(|| Ok(self.clone()), RecoveryFolder::open)?;

        // The keys come first, so that they are safe also if the rest fails.
        master_key
            .iter()
            .try_for_each(|key| files::add_master_keys(&self.path("master.key"), key))?;
        for entry in list_if_exists(&RealVfs, &keys)?.iter().filter(|entry| !entry.is_dir) {
            self.replace_key(&keys.join(&entry.name), &format!("keys/{}", entry.name))?;
        }
        if !config.tls.authority.is_empty() {
            authority.check_authority(&config)?;
            for name in ["ca.key", "ca.crt"] {
                self.replace_key(&authority.path(name), name)?;
            }
            let trusted = Path::new(&config.tls.authority);
            files::copy(TRUSTED_AUTHORITIES, trusted, &self.named_file(TRUSTED_AUTHORITIES))?;
        }
        if !config.tls.certificate.is_empty() && first_settings.is_none() {
            let certificate = Path::new(&config.tls.certificate);
            files::copy("tls.certificate", certificate, &self.path("server.crt"))?;
        }
        for name in ["tokens", "auditor"] {
            let from = folder.root().join(name);
            for entry in list_if_exists(&RealVfs, &from)?.iter().filter(|entry| !entry.is_dir) {
                files::copy(name, &from.join(&entry.name), &self.path(name).join(&entry.name))?;
            }
        }
        if !config.tls.authority.is_empty() && self.path("auditor/ca.crt").exists() {
            let trusted = self.named_file(TRUSTED_AUTHORITIES);
            files::copy(TRUSTED_AUTHORITIES, &trusted, &self.path("auditor/ca.crt"))?;
        }
        self.store_settings(&config)?;
        let text = format!("{began_us} {}\n", db.database().restore_generation());
        files::write(&files::absolute(&self.path(RENEWED_FILE))?, &text)
    }

    /// Writes the settings `config`, and copies the files that they name.
    pub(super) fn store_settings(&self, config: &Config) -> Result<()> {
        for file in config.clone().named_files().into_iter().filter(|file| !file.path.is_empty()) {
            files::copy(file.setting, Path::new(file.path), &self.named_file(file.setting))?;
        }
        files::write(&files::absolute(&self.path(SETTINGS_FILE))?, &settings_text(config))
    }

    /// Whether the server that `needs` describes has renewed this folder since then.
    pub(super) fn was_renewed_after(&self, needs: &RecoveryNeeds) -> Result<bool> {
        let text = self.path(RENEWED_FILE).exists().then(|| self.read(RENEWED_FILE)).transpose()?;
        let Some((time_us, generation)) = text.as_deref().and_then(|it| it.trim().split_once(' '))
        else {
            return Ok(false);
        };
        Ok(generation.parse() == Ok(needs.generation)
            && time_us.parse().is_ok_and(|time_us: i64| time_us >= needs.time_us))
    }

    /// Refuses the folder of another server: one that shares no signing key in `keys` and no master key with this one.
    fn check_belongs_to(&self, keys: &Path, master_key: Option<&MasterKey>) -> Result<()> {
        for entry in list_if_exists(&RealVfs, keys)?.iter().filter(|entry| !entry.is_dir) {
            let copy = self.path("keys").join(&entry.name);
            if copy.exists() && read_bytes(&copy)? == read_bytes(&keys.join(&entry.name))? {
                return Ok(());
            }
        }
        if let Some(master_key) = master_key.filter(|_| self.path("master.key").exists()) {
            let copies = self.master_key().export(&RealVfs)?;
            if master_key.export(&RealVfs)?.iter().any(|key| copies.contains(key)) {
                return Ok(());
            }
        }
        Err(Error::invalid(format!(
            "{} belongs to another server, because it has none of the keys of this one; nothing was changed",
            self.path("").display()
        )))
    }

    /// Copies the file `from` to `name`. A different file with this name is kept in another folder.
    fn replace_key(&self, from: &Path, name: &str) -> Result<()> {
        let target = self.path(name);
        if target.exists() {
            let old = read_bytes(&target)?;
            if old == read_bytes(from)? {
                return Ok(());
            }
            let kept_name = format!("{}-{}", &fingerprint(&old)[..8], name.replace('/', "-"));
            files::copy("a key", &target, &self.path(EARLIER_KEYS_FOLDER).join(kept_name))?;
        }
        files::copy("a key", from, &target)
    }
}

fn read_bytes(path: &Path) -> Result<Vec<u8>> {
    read_file("a key", &path.to_string_lossy())
}
