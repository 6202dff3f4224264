//! The keys, the settings and the other small files from which a restore rebuilds a server. Each backup has them,
//! encrypted to the recovery key. The recovery folder has their first version under the same names.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::unstable::Database;
use blockdb::unstable::system::{RealVfs, list_if_exists};
use blockdb::{Error, MasterKey, Result};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::recovery_key::{PUBLIC_KEY_FILE, PublicRecoveryKey};
use super::recovery_needs::server_folder;
use crate::config::paths::{SETTINGS_FILE, server_folder_from_config};
use crate::config::{Config, ConfigSources, read_file};
use crate::jobs::protections::with_recorded_settings;

pub const MASTER_KEY_FILE: &str = "master.key";
/// The folder of the signing keys.
pub const SIGNING_KEYS_FOLDER: &str = "keys";
/// The folder of the files that settings name. Each has the name of its setting.
pub const NAMED_FILES_FOLDER: &str = "files";
/// All authorities that the server trusts.
pub const AUTHORITIES_FILE: &str = "files/tls.authority";

/// The files of one server.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ServerFiles {
    /// When they were read, in microseconds since 1970.
    pub time_us: i64,
    /// The host names of all nodes of its cluster.
    pub hosts: Vec<String>,
    /// By their names.
    files: BTreeMap<String, Content>,
}

/// Bytes, which JSON has in base64.
#[derive(Clone)]
pub struct Content(pub Vec<u8>);

impl fmt::Debug for ServerFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.files.keys()).finish()
    }
}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Content, D::Error> {
        STANDARD
            .decode(String::deserialize(deserializer)?)
            .map(Content)
            .map_err(serde::de::Error::custom)
    }
}

impl ServerFiles {
    /// Reads the files of the server of `database` in the folder `root`. The environment and the flags of this process do not
    /// count, and no program is asked for a key. So the keys of a secret manager stay there.
    pub fn of_server(
        database: &Database,
        root: &Path,
        key: &PublicRecoveryKey,
        time_us: i64,
    ) -> Result<ServerFiles> {
        let own_settings = read_settings(root)?;
        let root = server_folder_from_config(&own_settings).unwrap_or(root);
        let mut config = with_recorded_settings(&own_settings, database, root)?;
        config.backup.take_over.clear();
        let members = database.member_client_addresses()?;
        take_place_of_first_node(&mut config, &members);

        let hosts = members.iter().filter_map(|address| Some(split_address(address)?.0.to_owned()));
        let mut files = ServerFiles { time_us, hosts: hosts.collect(), files: BTreeMap::new() };
        files.add_settings(&config);
        files.insert(PUBLIC_KEY_FILE, key.to_text().into());
        files.add_master_keys(Path::new(&config.encryption.master_key))?;
        files.add_folder(
            SIGNING_KEYS_FOLDER,
            &database.dir().join("global_metadata/keys"),
            ".key",
        )?;

        let tls = &config.tls;
        let mut others = vec![(AUTHORITIES_FILE.to_owned(), tls.authority.clone())];
        let own_certificates =
            [("node.crt", &tls.node_certificate), ("node.key", &tls.node_key)].into_iter().chain(
                [("server.crt", &tls.certificate), ("server.key", &tls.key)]
                    .into_iter()
                    .filter(|_| !config.has_foreign_certificate()),
            );
        others.extend(own_certificates.map(|(name, path)| (name.to_owned(), path.clone())));
        others.extend(
            config
                .named_files()
                .into_iter()
                .map(|file| (named_file(file.setting), file.path.clone())),
        );
        for folder in ["tokens", "auditor"] {
            for entry in list_if_exists(&RealVfs, &root.join(folder))? {
                if entry.name.ends_with(".token") || entry.name == "auditor.key" {
                    let name = format!("{folder}/{}", entry.name);
                    let path = root.join(&name).to_string_lossy().into_owned();
                    others.push((name, path));
                }
            }
        }
        for (name, path) in others.iter().filter(|(_, path)| !path.is_empty()) {
            // The keys must reach the backup without it. The drill names a missing file that a replacement needs.
            if let Err(error) = files.add_file(name, Path::new(path)) {
                tracing::warn!(%error, "the backup lacks a file of the server");
            }
        }
        Ok(files)
    }

    /// Reads the copies in the recovery folder `root`.
    pub fn of_recovery_folder(root: &Path) -> Result<ServerFiles> {
        let mut files = ServerFiles::default();
        if root.join(SETTINGS_FILE).exists() {
            files.add_settings(&read_settings(root)?);
        }
        files.add_master_keys(&root.join(MASTER_KEY_FILE))?;
        for (name, source) in [
            (PUBLIC_KEY_FILE, PUBLIC_KEY_FILE),
            ("server.crt", "server.crt"),
            (AUTHORITIES_FILE, "ca.crt"),
        ] {
            if root.join(source).exists() {
                files.add_file(name, &root.join(source))?;
            }
        }
        for folder in [SIGNING_KEYS_FOLDER, NAMED_FILES_FOLDER, "tokens", "auditor"] {
            files.add_folder(folder, &root.join(folder), "")?;
        }
        Ok(files)
    }

    /// The content of the file `name`.
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.files.get(name).map(|content| content.0.as_slice())
    }

    /// The names and the content of the files directly in `folder`.
    pub fn in_folder<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a Path, &'a [u8])> {
        self.files.iter().filter_map(move |(name, content)| {
            let path = Path::new(name);
            let name = path.file_name().filter(|_| path.parent() == Some(Path::new(folder)))?;
            Some((Path::new(name), content.0.as_slice()))
        })
    }

    /// The settings of the server. The first releases have put none into the recovery folder.
    pub fn settings(&self) -> Result<Option<Config>> {
        let parse = |bytes| {
            toml::from_slice(bytes).map_err(|error| {
                Error::invalid(format!(
                    "this version cannot use the settings of the backup: {}",
                    error.message()
                ))
            })
        };
        self.get(SETTINGS_FILE).map(parse).transpose()
    }

    /// The master keys, unless the server has got them from elsewhere.
    pub fn master_key(&self) -> Option<MasterKey> {
        self.get(MASTER_KEY_FILE).map(|text| MasterKey::new(&String::from_utf8_lossy(text)))
    }

    /// Whether its settings name a file of master keys that it lacks.
    pub fn has_lost_master_key(&self) -> Result<bool> {
        let names_file = self.settings()?.is_some_and(|it| !it.encryption.master_key.is_empty());
        Ok(names_file && self.get(MASTER_KEY_FILE).is_none())
    }

    /// Adds the master keys of `earlier` files, which the backup needs until a run has replaced them.
    pub fn keep_master_keys_of(&mut self, earlier: &ServerFiles) {
        if let Some(earlier_keys) = earlier.get(MASTER_KEY_FILE) {
            let keys = [earlier_keys, self.get(MASTER_KEY_FILE).unwrap_or_default()].concat();
            self.insert(MASTER_KEY_FILE, keys);
        }
    }

    /// The settings whose files are missing here.
    pub fn missing_files(&self) -> Result<Vec<&'static str>> {
        let mut config = self.settings()?.unwrap_or_default();
        let authority = (!config.tls.authority.is_empty()).then_some("tls.authority");
        let named = config.named_files().into_iter().filter(|file| !file.path.is_empty());
        let settings = named.map(|file| file.setting).chain(authority);
        Ok(settings.filter(|setting| self.get(&named_file(setting)).is_none()).collect())
    }

    fn insert(&mut self, name: &str, bytes: Vec<u8>) {
        self.files.insert(name.to_owned(), Content(bytes));
    }

    fn add_settings(&mut self, config: &Config) {
        self.insert(
            SETTINGS_FILE,
            config.to_toml(Config::default().changed_settings(config)).into(),
        );
    }

    fn add_master_keys(&mut self, path: &Path) -> Result<()> {
        if path.exists() {
            let keys = MasterKey::file(path).export(&RealVfs)?;
            let lines: String = keys.iter().flat_map(|(_, text)| [text.as_str(), "\n"]).collect();
            self.insert(MASTER_KEY_FILE, lines.into());
        }
        Ok(())
    }

    fn add_file(&mut self, name: &str, path: &Path) -> Result<()> {
        self.insert(name, read_file(name, &path.to_string_lossy())?);
        Ok(())
    }

    /// Adds the files in `path` whose names end with `suffix`.
    fn add_folder(&mut self, folder: &str, path: &Path, suffix: &str) -> Result<()> {
        let entries = list_if_exists(&RealVfs, path)?.into_iter();
        let mut wanted = entries.filter(|entry| !entry.is_dir && entry.name.ends_with(suffix));
        wanted.try_for_each(|it| {
            self.add_file(&format!("{folder}/{}", it.name), &path.join(&it.name))
        })
    }
}

/// When the settings, the recovery key, a certificate or a token of the server of `database` was last saved. `None` if it has no
/// such folder.
pub(super) fn last_change(database: &Database) -> Result<Option<SystemTime>> {
    let Some(root) = server_folder(database) else { return Ok(None) };
    let mut paths = vec![root.join(SETTINGS_FILE), root.join(PUBLIC_KEY_FILE)];
    for folder in ["certs", "tokens", "auditor"].map(|name| root.join(name)) {
        paths.extend(
            list_if_exists(&RealVfs, &folder)?.iter().map(|entry| folder.join(&entry.name)),
        );
    }
    // The run reports a file that cannot be read.
    Ok(paths.iter().filter_map(|path| path.metadata().ok()?.modified().ok()).max())
}

/// The name of the copy of the file that `setting` names.
pub fn named_file(setting: &str) -> String {
    format!("{NAMED_FILES_FOLDER}/{setting}")
}

fn read_settings(root: &Path) -> Result<Config> {
    ConfigSources { file: Some(root.join(SETTINGS_FILE)), ..ConfigSources::default() }
        .load_without_validation()
}

/// An invited node listens on its own name, which a replacement on another machine cannot do. So it gets the port of the
/// first of the `members`, whichever node has made the backup.
fn take_place_of_first_node(config: &mut Config, members: &[String]) {
    let first = members.first().filter(|_| members.contains(&config.server.listen));
    let Some((host, port)) = first.and_then(|address| split_address(address)) else { return };
    config.server.listen = match host.parse::<IpAddr>() {
        Ok(IpAddr::V6(ip)) => format!("[{}]:{port}", if ip.is_loopback() { host } else { "::" }),
        Ok(ip) if ip.is_loopback() => format!("{host}:{port}"),
        _ if host == "localhost" => format!("127.0.0.1:{port}"),
        _ => format!("0.0.0.0:{port}"),
    };
    config.cluster.region.clear();
}

/// The host and the port.
fn split_address(address: &str) -> Option<(&str, &str)> {
    address.rsplit_once(':').map(|(host, port)| (host.trim_matches(['[', ']']), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replacement_of_an_invited_node_listens_like_the_first_member() {
        for (own, first, expected) in [
            ("db3.example.com:7420", "db2.example.com:8000", "0.0.0.0:8000"),
            ("db3.example.com:7420", "[fd00::2]:7420", "[::]:7420"),
            ("db3.example.com:7420", "localhost:7430", "127.0.0.1:7430"),
            ("10.0.0.1:7420", "db1.example.com:7420", "10.0.0.1:7420"),
        ] {
            let mut config = Config::default();
            config.server.listen = own.to_owned();
            take_place_of_first_node(
                &mut config,
                &[first, "db3.example.com:7420"].map(str::to_owned),
            );
            assert_eq!(config.server.listen, expected);
        }
    }
}
