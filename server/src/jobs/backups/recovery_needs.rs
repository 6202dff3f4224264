//! What a replacement of the server needs besides the backup. The server writes this into the file `needs` after each
//! backup, and the drill compares the recovery folder with it. The file has no secrets, so it is not encrypted.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::unstable::Database;
use blockdb::unstable::system::{RealVfs, list_if_exists};
use blockdb::unstable::text::hex;
use blockdb::{Error, Result};
use blockdb_storage::runtime::block_on;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, backup_successor};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::config::paths::{SETTINGS_FILE, server_folder_from_config, server_folder_of};
use crate::config::protection::Protection;
use crate::config::{Config, ConfigSources, read_file};
use crate::jobs::protections::with_recorded_settings;

/// The name of the file in the destination.
pub const NEEDS_FILE: &str = "needs";

/// The content of the file. Times are microseconds since 1970.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoveryNeeds {
    /// When the server has looked at its folder, by the clock of its machine.
    pub time_us: i64,
    /// The time of the newest state of the backup.
    pub backup_us: i64,
    /// When the next scheduled backup is due.
    pub next_backup_us: Option<i64>,
    /// The next value of `backup.place`, if the server has made later backups there.
    pub moved_to: Option<String>,
    /// The generation of the database.
    pub generation: u64,
    /// Whether the server is a node of a cluster. The nodes differ in their names and in some settings.
    pub is_node: bool,
    /// The id of the master key.
    pub master_key: Option<String>,
    /// The fingerprint of each file of the newest signing keys, by its name.
    pub signing_keys: BTreeMap<String, String>,
    /// The certificates of the trusted authorities, in PEM.
    pub authorities: String,
    /// The certificate of the server, in PEM.
    pub certificate: String,
    /// See [`setting_fingerprints`].
    pub settings: BTreeMap<String, String>,
    /// The fingerprints of the files in the folder `tokens`.
    pub tokens: BTreeMap<String, String>,
    /// The files that settings name. Each has its [`file_fingerprint`], unless this node lacks it.
    pub files: BTreeMap<String, Option<String>>,
}

impl RecoveryNeeds {
    /// Describes the server of `database` in its backup in the folder `dir`, if it has a server.
    pub fn record_in_folder(database: &Database, dir: &Path) -> Result<()> {
        let Some(mut needs) = RecoveryNeeds::of_server_if_readable(database, 0) else {
            return Ok(());
        };
        needs.backup_us = database.backups().backup_times(dir)?.last().map_or(0, |it| it.micros());
        needs.write(&dir.to_string_lossy(), &ObjectStoreOptions::default())
    }

    /// Like [`RecoveryNeeds::of_server`], but only logs an error. An invalid file of settings has its own alert, and the
    /// drill says that it could not check everything.
    pub fn of_server_if_readable(database: &Database, backup_us: i64) -> Option<RecoveryNeeds> {
        RecoveryNeeds::of_server(database, backup_us).unwrap_or_else(|error| {
            tracing::warn!(%error, "the backup does not describe what a replacement needs");
            None
        })
    }

    /// Describes the server of `database`. Returns `None` if its folder is not from `init` or from an invitation.
    fn of_server(database: &Database, backup_us: i64) -> Result<Option<RecoveryNeeds>> {
        let Some(root) = server_folder_of(database.dir(), &Config::default()) else {
            return Ok(None);
        };
        let time_us = database.host().clock.wall_us();
        // A replacement gets the file, and not the environment or the flags of this process.
        let sources = ConfigSources { file: Some(root.join(SETTINGS_FILE)), ..Default::default() };
        let config = sources.load_without_validation()?;
        let Some(root) = server_folder_from_config(&config).map(Path::to_owned) else {
            return Ok(None);
        };
        let mut config = with_recorded_settings(&config, database, &root)?;
        let text = |setting: &str, path: &str| match path {
            "" => Ok(String::new()),
            _ => read_file(setting, path).map(|bytes| public_pem(&bytes)),
        };
        let mut needs = RecoveryNeeds {
            time_us,
            backup_us,
            next_backup_us: None,
            moved_to: None,
            generation: database.restore_generation(),
            is_node: database.restart_point_member_state().is_some(),
            master_key: database.master_key_id()?,
            signing_keys: newest_signing_keys(&database.dir().join("global_metadata/keys"))?,
            authorities: text("tls.authority", &config.tls.authority)?,
            certificate: text("tls.certificate", &config.tls.certificate)?,
            settings: setting_fingerprints(&config),
            tokens: fingerprints_in(&root.join("tokens"), |_| true)?,
            files: BTreeMap::new(),
        };
        for file in config.named_files().into_iter().filter(|file| !file.path.is_empty()) {
            // A node can lack a file that another node's settings name. That has its own alert.
            let content = read_file(file.setting, file.path).ok();
            let fingerprint = content.map(|it| file_fingerprint(file.setting, &it));
            needs.files.insert(file.setting.to_owned(), fingerprint);
        }
        Ok(Some(needs))
    }

    /// Reads the file in the destination at `address`.
    pub fn read(address: &str, options: &ObjectStoreOptions) -> Result<Option<RecoveryNeeds>> {
        let parse = |bytes: bytes::Bytes| {
            serde_json::from_slice(&bytes).map_err(|error| {
                let detail = format!("{error}; the next scheduled backup replaces this file");
                Error::corrupt(&Path::new(address).join(NEEDS_FILE), 0, detail)
            })
        };
        backup_successor::read_file(address, NEEDS_FILE, options)?.map(parse).transpose()
    }

    /// Replaces the file in the destination at `address`. This blocks.
    pub fn write(&self, address: &str, options: &ObjectStoreOptions) -> Result<()> {
        let text = serde_json::to_vec(self).expect("texts and numbers have a form in JSON");
        let storage = ObjectStorage::open(address, options)?;
        block_on(|| storage.put(NEEDS_FILE, text.into()))
    }
}

/// The SHA-256 hash of `bytes`, in hexadecimal digits.
pub fn fingerprint(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

/// The fingerprint of the file of `setting`. Of credentials it covers only the id of the access key, because somebody could
/// guess a weak secret from it.
pub fn file_fingerprint(setting: &str, content: &[u8]) -> String {
    if !setting.ends_with(".credentials") {
        return fingerprint(content);
    }
    let text = blockdb::unstable::text::decode_text(content).unwrap_or_default();
    let is_id = |line: &&str| line.to_ascii_uppercase().contains("ACCESS_KEY_ID");
    fingerprint(text.lines().filter(is_id).map(str::trim).collect::<String>().as_bytes())
}

/// The fingerprint of each setting that differs from its default, by its name. It leaves out the protections, because
/// the database records them. Of a path it says only that it is set, because each machine has other paths.
pub fn setting_fingerprints(config: &Config) -> BTreeMap<String, String> {
    let sections = Protection::ALL.into_iter().filter_map(Protection::section);
    let mut config =
        sections.fold(config.clone(), |config, section| section.reset_to_defaults(&config));
    // A replacement works without its traces.
    config.log.traces.clear();
    let Config { tls, encryption, .. } = &mut config;
    // A replacement always gets new certificates.
    for path in [&mut tls.certificate, &mut tls.key, &mut tls.node_certificate, &mut tls.node_key] {
        path.clear();
    }
    tls.authority.clear();
    encryption.master_key.clear();
    for file in config.named_files().into_iter().filter(|file| !file.path.is_empty()) {
        file.setting.clone_into(file.path);
    }
    let changed = Config::default().changed_settings(&config).into_iter();
    changed
        .map(|setting| {
            let value = config.setting_value(setting).to_string();
            (format!("{}.{}", setting.section, setting.name), fingerprint(value.as_bytes()))
        })
        .collect()
}

/// The certificates in a PEM file. The file may also have a private key, which must not reach the backup.
fn public_pem(bytes: &[u8]) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let text = blockdb::unstable::text::decode_text(bytes).unwrap_or_default();
    let certificates = text.split_inclusive(END).filter(|part| part.ends_with(END));
    let certificates =
        certificates.filter_map(|part| Some(&part[part.rfind("-----BEGIN CERTIFICATE-----")?..]));
    certificates.map(|pem| format!("{pem}\n")).collect()
}

/// The fingerprints of the key files with the highest number in `folder`.
fn newest_signing_keys(folder: &Path) -> Result<BTreeMap<String, String>> {
    let number_of = |name: &str| name.strip_suffix(".key")?.rsplit_once('-')?.1.parse::<u32>().ok();
    let entries = list_if_exists(&RealVfs, folder)?;
    let newest = entries.iter().filter_map(|entry| number_of(&entry.name)).max();
    fingerprints_in(folder, |name| newest.is_some() && number_of(name) == newest)
}

/// The fingerprints of the files in `folder` whose names `is_wanted` accepts.
fn fingerprints_in(
    folder: &Path,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, String>> {
    let entries = list_if_exists(&RealVfs, folder)?.into_iter();
    let wanted = entries.filter(|entry| !entry.is_dir && is_wanted(&entry.name));
    wanted
        .map(|entry| {
            let content =
                read_file("a key or a token", &folder.join(&entry.name).to_string_lossy())?;
            Ok((entry.name, fingerprint(&content)))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_key_next_to_certificates_is_left_out() {
        let block = |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        let [certificate, key] = ["CERTIFICATE", "PRIVATE KEY"].map(block);
        let file = format!("{key}{certificate}{key}{certificate}{key}");
        assert_eq!(public_pem(file.as_bytes()), certificate.repeat(2));
    }
}
