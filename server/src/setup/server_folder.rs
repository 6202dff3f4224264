//! Finds the parts of a server's folder, so that commands need no options for them.

use std::path::{Path, PathBuf};

use blockdb::unstable::system::{RealVfs, Vfs};
use blockdb::{Code, Error, Result};

use super::{
    DATA_FOLDER, DEFAULT_PORT, OPERATOR_TOKEN_FILE, SETTINGS_FILE, WRITER_TOKEN_FILE, files,
};
use crate::config::paths::server_folder_from_config;
use crate::config::{Config, ConfigSources, wildcard_address};
use crate::jobs::backups::recovery_key::PUBLIC_KEY_FILE;

/// Entries that show that `init` has made a folder. Operators move some of them away, so one is enough.
const INIT_MARKERS: [&str; 3] = ["auditor/auditor.token", OPERATOR_TOKEN_FILE, "recovery/ca.key"];

/// A folder with the settings of a server in `blockdb.toml`, and its database in `data`.
#[derive(Clone, Debug)]
pub struct ServerFolder {
    root: PathBuf,
}

impl ServerFolder {
    /// The folder `root`. Returns `not_found` if it has no settings.
    pub fn open(root: &Path) -> Result<ServerFolder> {
        let folder = ServerFolder { root: root.to_owned() };
        let settings = folder.settings_file();
        if settings.try_exists().map_err(|error| Error::storage("read", &settings, error))? {
            return Ok(folder);
        }
        let advice = match has_database(root) {
            true => "this is the folder of a database alone, so name it with --db",
            false => "mount its volume, or create a new server with `blockdb init FOLDER`",
        };
        let detail = format!("{} has no {SETTINGS_FILE}; {advice}", root.display());
        Err(Error::new(Code::NotFound, detail))
    }

    /// The folder `path`, if it belongs to a server. A database with a file of settings in its own folder does not.
    pub fn detect(path: &Path) -> Option<ServerFolder> {
        let folder = ServerFolder { root: path.to_owned() };
        let has_both = folder.settings_file().is_file() && has_database(&folder.database_dir());
        (!has_database(path) && (has_both || folder.is_from_init())).then_some(folder)
    }

    /// The folder of `init` whose entry `name` is `path`. Settings that only happen to be next to `path` do not count.
    pub fn from_child_path(path: &Path, name: &str) -> Option<ServerFolder> {
        let parent = path.parent().filter(|_| path.ends_with(name))?;
        let root = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        Some(ServerFolder { root: root.to_owned() }).filter(ServerFolder::is_from_init)
    }

    /// The folder itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The folder of its database.
    pub fn database_dir(&self) -> PathBuf {
        self.root.join(DATA_FOLDER)
    }

    /// The file of its settings.
    pub fn settings_file(&self) -> PathBuf {
        self.root.join(SETTINGS_FILE)
    }

    /// The file with the token of its operator, unless this was moved away.
    pub fn operator_token_file(&self) -> Option<PathBuf> {
        Some(self.root.join(OPERATOR_TOKEN_FILE)).filter(|path| path.is_file())
    }

    /// The file with the token `app`, unless this was moved away. An invited node has none.
    pub fn writer_token_file(&self) -> Option<PathBuf> {
        Some(self.root.join(WRITER_TOKEN_FILE)).filter(|path| path.is_file())
    }

    /// Whether it has the public half of a recovery key. An invited node has none, and takes it from the database.
    pub fn has_recovery_key(&self) -> bool {
        self.root.join(PUBLIC_KEY_FILE).is_file()
    }

    /// Whether a process has its database open for writing.
    pub fn is_in_use(&self) -> bool {
        // Opening the database reports why its lock cannot be read.
        RealVfs.is_locked(&self.database_dir().join("LOCK")).unwrap_or(false)
    }

    /// Reads its settings. Their paths are absolute, so a folder that was copied or moved is refused until they are
    /// changed. A copy would otherwise write into the backup of the original.
    pub fn settings(&self) -> Result<Config> {
        let config = ConfigSources { file: Some(self.settings_file()), ..ConfigSources::default() }
            .load_without_validation()?;
        match self.foreign_root_in(&config) {
            None => Ok(config),
            Some(other) => Err(Error::invalid(format!(
                "{} has the paths of the folder {}; replace them by those of this folder. If this is a copy, also give it its \
                 own backup.place and publish.place, and no witnesses",
                self.settings_file().display(),
                other.display()
            ))),
        }
    }

    /// Appends those of the settings `config` that differ from the file. Its comments and its order stay.
    pub(super) fn append_settings(&self, config: &Config) -> Result<()> {
        let path = files::absolute(&self.settings_file())?;
        let added_settings = config.to_toml(self.settings()?.changed_settings(config));
        files::write(&path, &format!("{}\n{added_settings}", files::read("the settings", &path)?))
    }

    /// The folder for which `init` has written `config`, unless it is this one.
    fn foreign_root_in<'c>(&self, config: &'c Config) -> Option<&'c Path> {
        let configured_root = server_folder_from_config(config)?;
        // An operator may also keep only the certificates elsewhere.
        let is_moved = matches!(configured_root.try_exists(), Ok(false));
        let is_copied = configured_root.join(DATA_FOLDER).is_dir()
            && configured_root.canonicalize().ok() != self.root.canonicalize().ok();
        (is_moved || is_copied).then_some(configured_root)
    }

    /// Returns `not_found` if the database is missing. A new one in its place would have other keys and no tokens.
    pub fn check_database_exists(&self) -> Result<()> {
        if has_database(&self.database_dir()) {
            return Ok(());
        }
        let detail = format!(
            "the database of this server is missing in {}; mount its volume. If it is lost, use `blockdb restore --replace`, or let a node \
             join its cluster again",
            self.database_dir().display()
        );
        Err(Error::new(Code::NotFound, detail))
    }

    /// The address on which its node listens, if it has announced another one to its cluster than `init` could know.
    /// The wildcard address of `init` gets the port and the IP version of `announced_address`.
    pub fn node_listen_address(config: &Config, announced_address: &str) -> Result<String> {
        let listen = &config.server.listen;
        if *listen == Config::default().server.listen {
            return Ok(announced_address.to_owned());
        }
        match *listen == format!("0.0.0.0:{DEFAULT_PORT}") {
            true => {
                Ok(wildcard_address::unspecified_socket_addr_for_host(announced_address)?
                    .to_string())
            }
            false => Ok(listen.clone()),
        }
    }

    fn is_from_init(&self) -> bool {
        let exists = |name: &&str| self.root.join(name).exists();
        let has_generated_files = ["logs.txt", "certs/ca.crt"].iter().all(exists);
        let is_server = self.settings_file().is_file() || has_database(&self.database_dir());
        is_server && (has_generated_files || INIT_MARKERS.iter().any(exists))
    }
}

/// A folder that this user cannot read counts too, so that opening it reports the real cause.
pub(super) fn has_database(dir: &Path) -> bool {
    dir.join("global_metadata").try_exists().unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_listens_where_it_has_announced_unless_its_operator_has_chosen_an_address() {
        for (setting, announced, expected) in [
            ("0.0.0.0:7420", "[fd00::5]:7420", "[::]:7420"),
            ("0.0.0.0:7420", "10.0.0.5:7000", "0.0.0.0:7000"),
            ("127.0.0.1:7420", "127.0.0.1:7000", "127.0.0.1:7000"),
            ("10.0.0.6:8000", "10.0.0.5:7000", "10.0.0.6:8000"),
        ] {
            let mut config = Config::default();
            config.server.listen = setting.to_owned();
            assert_eq!(ServerFolder::node_listen_address(&config, announced).unwrap(), expected);
        }
    }
}
