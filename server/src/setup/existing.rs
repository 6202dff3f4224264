//! Finds the parts of a server's folder, so that commands need no options for them.

use std::path::{Path, PathBuf};

use blockdb::{Code, Error, Result};

use super::{DATABASE, SETTINGS_FILE};
use crate::config::{Config, Sources};

/// Entries that show that `init` has made a folder. Operators move some of them away, so one is enough.
const MARKS: [&str; 3] = ["auditor/auditor.token", "tokens/operator.token", "recovery/ca.key"];

/// A folder with the settings of a server in `blockdb.toml`, and its database in `data`.
#[derive(Clone, Debug)]
pub struct ServerFolder {
    root: PathBuf,
}

impl ServerFolder {
    /// The folder `root`. Returns `not_found` if it has no settings.
    pub fn at(root: &Path) -> Result<ServerFolder> {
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
    pub fn named_by(path: &Path) -> Option<ServerFolder> {
        let folder = ServerFolder { root: path.to_owned() };
        let has_both = folder.settings_file().is_file() && has_database(&folder.database());
        (!has_database(path) && (has_both || folder.is_from_init())).then_some(folder)
    }

    /// The folder of `init` whose entry `name` is `path`. Settings that only happen to be next to `path` do not count.
    pub fn around(path: &Path, name: &str) -> Option<ServerFolder> {
        let parent = path.parent().filter(|_| path.ends_with(name))?;
        let root = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        Some(ServerFolder { root: root.to_owned() }).filter(ServerFolder::is_from_init)
    }

    /// The folder itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The folder of its database.
    pub fn database(&self) -> PathBuf {
        self.root.join(DATABASE)
    }

    /// The file of its settings.
    pub fn settings_file(&self) -> PathBuf {
        self.root.join(SETTINGS_FILE)
    }

    /// Reads its settings.
    pub fn settings(&self) -> Result<Config> {
        Sources { file: Some(self.settings_file()), ..Sources::default() }.read()
    }

    /// Returns `not_found` if the database is missing. A new one in its place would have other keys and no tokens.
    pub fn check_database(&self) -> Result<()> {
        if has_database(&self.database()) {
            return Ok(());
        }
        let detail = format!(
            "the database of this server is missing in {}; mount its volume, or restore a backup",
            self.database().display()
        );
        Err(Error::new(Code::NotFound, detail))
    }

    fn is_from_init(&self) -> bool {
        let has = |name: &&str| self.root.join(name).exists();
        let has_own_files = ["logs.txt", "certs/ca.crt"].iter().all(has);
        self.settings_file().is_file() && (has_own_files || MARKS.iter().any(has))
    }
}

/// A folder that this user cannot read counts too, so that opening it reports the real cause.
fn has_database(dir: &Path) -> bool {
    dir.join("global_metadata").try_exists().unwrap_or(true)
}
