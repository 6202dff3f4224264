//! Lets commands that name the folder of `init` reach the server that runs in it.

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::{Db, Result};
use blockdb_command::health::folder_server_url;
use blockdb_server::setup::ServerFolder;

use crate::args::{Cli, Command};
use crate::files::read_text;

impl Cli {
    /// Finds the folder of `init` that the command line names, and takes the defaults for connections from it.
    pub fn find_server_folder(&mut self) -> Result<()> {
        match &self.command {
            Command::Serve(serve) => serve.prepare_folder(&mut self.global)?,
            // These make databases of their own.
            Command::Init(_) | Command::Dev(_) => {}
            _ => self.global.detect_server_folder(None)?,
        }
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
        let has_writer_token = self.has_token() || folder.writer_token_file().is_some();
        if self.needs_only_writer_role() && has_writer_token
            || self.names_reserved && self.has_token()
        {
            return self.connect_to_node();
        }
        Ok(None)
    }

    /// Whether the command is one for the role `writer`, which cannot read reserved collections.
    fn needs_only_writer_role(&self) -> bool {
        use Command::{
            Aggregate, Checkpoint, Collections, Count, Create, Describe, Diff, Evidence, Export,
            Find, Follow, Get, History, Import, Index, Insert, Prove, Put, Scan, Seal, Search, Txn,
            Watch,
        };
        match self.command {
            _ if self.names_reserved => false,
            Create(_) | Collections(_) | Describe(_) | Index(_) => true,
            Insert(_) | Put(_) | Txn(_) | Import(_) | Follow(_) => true,
            Get(_) | History(_) | Diff(_) | Scan(_) | Export(_) | Watch(_) => true,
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
}
