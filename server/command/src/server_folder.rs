//! Lets commands take the folder of `init`: `--db` then means its database, and its settings name the master key.

use std::path::Path;

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::{Error, MasterKey, Options, Result};
use blockdb_server::Config;
use blockdb_server::setup::{DATA_FOLDER, ServerFolder};

use crate::options::GlobalOptions;
use crate::output::print_note;

impl GlobalOptions {
    /// Sets [`GlobalOptions::server_folder`] if the command line names such a folder, or the database in it. `serve_root` is
    /// the argument of `serve`.
    pub fn detect_server_folder(&mut self, serve_root: Option<&Path>) -> Result<()> {
        let named_folder = match serve_root {
            Some(_) if self.has_db_argument => {
                return Err(Error::invalid("`serve FOLDER` takes no --db: it serves FOLDER/data"));
            }
            Some(root) => Some(ServerFolder::open(root)?),
            None if self.folder().is_err() => return Ok(()),
            None => ServerFolder::detect(&self.db),
        };
        if let Some(folder) = &named_folder {
            self.db = folder.database_dir();
            self.uses_default_db_path = false;
            self.names_server_folder = true;
        } else if ServerFolder::from_child_path(&self.db.join(DATA_FOLDER), DATA_FOLDER).is_some() {
            // Earlier versions have created such a database when a command named the folder of a server.
            let dir_name = self.db.display();
            let warning = format!(
                "warning: this uses a second database in {dir_name}; that of the server is {dir_name}/{DATA_FOLDER}"
            );
            print_note(self.output, &warning);
        }
        self.server_folder =
            named_folder.or_else(|| ServerFolder::from_child_path(&self.db, DATA_FOLDER));
        Ok(())
    }

    /// Whether only the server can get the master key, from the program in its settings.
    pub fn lacks_master_key(&self) -> Result<bool> {
        let folder = self.server_folder.as_ref().filter(|_| MasterKey::of_environment().is_none());
        let config = folder.map(ServerFolder::settings).transpose()?;
        Ok(config.is_some_and(|config| !config.encryption.master_key_command.is_empty()))
    }

    /// Whether the command line or the environment has a token.
    pub fn has_token(&self) -> bool {
        self.token_file.is_some() || has_env_variable("BLOCKDB_TOKEN")
    }

    /// Whether the command line or the environment names the CA of a server.
    pub fn has_ca(&self) -> bool {
        self.ca.is_some() || has_env_variable("BLOCKDB_CA")
    }

    /// If the user has named the folder of a node, sets the address on which this node listens for clients.
    pub fn set_node_listen_address(&self, config: &mut Config, options: &Options) -> Result<()> {
        if self.names_server_folder && cluster_bootstrap::is_cluster_folder(options, &self.db)? {
            let advertised_address = cluster_bootstrap::client_address(options, &self.db)?;
            config.server.listen = ServerFolder::node_listen_address(config, &advertised_address)?;
        }
        Ok(())
    }

    /// The settings that name the master key. Returns `None` if the environment has a key, because that one applies.
    pub fn server_settings_for_master_key(&self) -> Result<Option<Config>> {
        // Otherwise the author of a folder could run any program as root, or as an auditor who only reads it.
        if self.lacks_master_key()? {
            return Err(Error::invalid(
                "only `serve` runs the program in encryption.master_key_command; if you trust it, name it in \
                 BLOCKDB_MASTER_KEY_COMMAND",
            ));
        }
        let folder = self.server_folder.as_ref().filter(|_| MasterKey::of_environment().is_none());
        folder.map(ServerFolder::settings).transpose()
    }
}

fn has_env_variable(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| !value.is_empty())
}

/// Adds the master key that `config` names, if it names one.
pub fn with_master_key(options: Options, config: &Config) -> Result<Options> {
    Ok(match (&*config.encryption.master_key, &*config.encryption.master_key_command) {
        ("", "") => options,
        ("", command) => options.master_key(MasterKey::command(command)?),
        (file, _) => options.master_key(MasterKey::file(file)),
    })
}

/// Whether `config` names a master key.
pub fn has_master_key(config: &Config) -> bool {
    !config.encryption.master_key.is_empty() || !config.encryption.master_key_command.is_empty()
}

/// Refuses to let root write to the folder of another user's server, which could not use root's files. The permissions of the
/// folder stop all other users.
pub fn refuse_root_for_foreign_folder(folder: &ServerFolder) -> Result<()> {
    // Before a restore, the folder of the database is missing, or is a new volume of root.
    match folder.check_database_exists() {
        Ok(()) => check_folder_owner(&folder.database_dir()),
        Err(_) => check_folder_owner(folder.root()),
    }
}

/// [`refuse_root_for_foreign_folder`] for an existing folder that is to become that of a server.
#[cfg(unix)]
pub fn check_folder_owner(path: &Path) -> Result<()> {
    use std::os::unix::fs::MetadataExt;

    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    match path.metadata().map_err(|error| Error::storage("read", path, error))?.uid() {
        0 => Ok(()),
        owner => Err(Error::invalid(format!(
            "{} belongs to the user {owner}, whose server could not use files that root writes; run this command with \
             `sudo -u '#{owner}'`",
            path.display()
        ))),
    }
}

/// New files inherit the permissions of their folder.
#[cfg(not(unix))]
pub fn check_folder_owner(_path: &Path) -> Result<()> {
    Ok(())
}
