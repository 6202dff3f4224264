//! Lets commands take the folder of `init`: `--db` then means its database, and its settings name the master key.

use std::path::Path;

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::{Db, Error, MasterKey, Options, Result};
use blockdb_server::Config;
use blockdb_server::setup::{DATA_FOLDER, ServerFolder};

use crate::args::{Cli, Command};
use crate::commands::servers::health::folder_server_url;
use crate::files::read_text;
use crate::output::print_note;

impl Cli {
    /// Sets [`Cli::server_folder`] if the command line names such a folder, or the database in it.
    pub fn find_server_folder(&mut self) -> Result<()> {
        let serve_root = match &self.command {
            Command::Serve(serve) => {
                let root = serve.folder.as_deref();
                if let Some((invitation, root)) =
                    serve.invitation()?.zip(root).filter(|_| !self.has_db_argument)
                {
                    root.exists().then(|| check_folder_owner(root)).transpose()?;
                    invitation.unpack(root)?;
                }
                root
            }
            // These make databases of their own.
            Command::Init(_) | Command::Dev(_) => return Ok(()),
            _ => None,
        };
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

        match self.server_folder.clone().filter(|_| self.names_server_folder) {
            Some(folder) => self.set_connection_defaults(&folder),
            None => Ok(()),
        }
    }

    /// Sets the URL, the CA and the operator's token for the commands that connect to the server of `folder`.
    fn set_connection_defaults(&mut self, folder: &ServerFolder) -> Result<()> {
        let needs_url = match &self.command {
            // It finds the address itself, because some of its actions need the files.
            Command::Cluster(_) => false,
            Command::Backup(backup) if backup.now => true,
            Command::Key(key) if key.can_run_on_server() && folder.is_in_use() => true,
            Command::Encrypt(encrypt) if !encrypt.status && folder.is_in_use() => true,
            Command::Stats(_) if self.is_running_node(folder)? => true,
            _ => return Ok(()),
        };
        if !self.has_ca() {
            let ca_path = folder.settings()?.tls.authority;
            self.ca = (!ca_path.is_empty()).then(|| ca_path.into());
        }
        if !self.has_token() {
            self.token_file = folder.operator_token_file();
        }
        if needs_url {
            self.db = folder_server_url(self)?.into();
            self.server_folder = None;
            self.names_server_folder = false;
        }
        Ok(())
    }

    /// Connects to the node that runs in the named folder, if there is one. Unless the user gives a token, this takes the one
    /// in the folder that suits the command.
    pub fn connect_to_node(&self) -> Result<Option<Db>> {
        let folder = match &self.server_folder {
            Some(folder) if self.names_server_folder && self.is_running_node(folder)? => folder,
            _ => return Ok(None),
        };
        let mut options = self.connect_options()?;
        let ca_path = folder.settings()?.tls.authority;
        if !self.has_ca() && !ca_path.is_empty() {
            options = options.ca(&ca_path);
        }
        let writer_token = folder.writer_token_file().filter(|_| self.needs_only_writer_role());
        if let Some(path) =
            writer_token.or_else(|| folder.operator_token_file()).filter(|_| !self.has_token())
        {
            options = options.token(read_text(&path)?.trim());
        }
        self.connect_with(options, &folder_server_url(self)?).map(Some)
    }

    /// [`Cli::connect_to_node`] for a read. Without a token for it, this returns `None`, and the caller reads the files.
    pub fn connect_to_node_for_read(&self) -> Result<Option<Db>> {
        let Some(folder) = self.server_folder.as_ref().filter(|_| self.names_server_folder) else {
            return Ok(None);
        };
        if self.needs_only_writer_role()
            && (self.has_token() || folder.writer_token_file().is_some())
        {
            return self.connect_to_node();
        }
        if self.is_running_node(folder)? {
            print_note(
                self.output,
                "this reads the files of a running node, which lack its newest records; for these, name its URL and a token",
            );
        }
        Ok(None)
    }

    /// Whether the command is one for the role `writer`, which cannot read reserved collections.
    fn needs_only_writer_role(&self) -> bool {
        use Command::{
            Aggregate, Checkpoint, Collections, Count, Create, Describe, Diff, Evidence, Export,
            Find, Follow, Get, History, Import, Index, Insert, Prove, Put, Scan, Seal, Search, Txn,
        };
        match self.command {
            _ if self.names_reserved => false,
            Create(_) | Collections(_) | Describe(_) | Index(_) => true,
            Insert(_) | Put(_) | Txn(_) | Import(_) | Follow(_) => true,
            Get(_) | History(_) | Diff(_) | Scan(_) | Export(_) => true,
            Find(_) | Search(_) | Count(_) | Aggregate(_) => true,
            Seal(_) | Checkpoint(_) | Prove(_) | Evidence(_) => true,
            _ => false,
        }
    }

    /// Whether a cluster node runs in `folder`. Unlike a single server, a node serves no local clients through its
    /// folder.
    fn is_running_node(&self, folder: &ServerFolder) -> Result<bool> {
        Ok(folder.is_in_use() && self.is_node_folder()?)
    }

    /// Whether `--db` is the folder of a cluster's node. This needs no master key.
    pub fn is_node_folder(&self) -> Result<bool> {
        match self.folder() {
            Err(_) => Ok(false),
            Ok(dir) if self.lacks_master_key()? => Ok(dir.join("raft").is_dir()),
            Ok(dir) => cluster_bootstrap::is_cluster_folder(&self.options()?, dir),
        }
    }

    /// Whether only the server can get the master key, from the program in its settings.
    pub fn lacks_master_key(&self) -> Result<bool> {
        let folder = self.server_folder.as_ref().filter(|_| MasterKey::of_environment().is_none());
        let config = folder.map(ServerFolder::settings).transpose()?;
        Ok(config.is_some_and(|config| !config.encryption.master_key_command.is_empty()))
    }

    fn has_token(&self) -> bool {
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
