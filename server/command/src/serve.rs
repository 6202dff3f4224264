//! `serve`: starts a server. This file loads the configuration and opens the database; the server itself is the crate
//! `blockdb-server`.

use std::path::PathBuf;

use blockdb::api::remote::Credentials;
use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::text::shell_quote;
use blockdb::{Code, Error, MasterKey, Result};
use blockdb_server::node::cluster::{
    JoinRequest, PEER_ADDRESS_DEFAULT, check_advertised_address, check_peer_address,
};
use blockdb_server::setup::Invitation;
use blockdb_server::{Config, ConfigSources, NodeFolder};
use clap::Args;

use crate::options::GlobalOptions;
use crate::output::print_note;
use crate::server_folder::{check_folder_owner, has_master_key};

/// Start a server for the database, with HTTP and gRPC
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db ./data serve
  blockdb serve --print-config > blockdb.toml
  blockdb --db ./data serve --config blockdb.toml --listen 127.0.0.1:8000
  blockdb --db :memory: serve

For access from other machines, with TLS and tokens:
  blockdb init ./shop --host db.example.com
  blockdb serve ./shop

--db must name the folder of a new database; the default folder is used only if it has a database.

Every setting can also be given as an environment variable: calls_max in [limits] is
BLOCKDB_LIMITS_CALLS_MAX. SIGTERM shuts the server down cleanly. SIGHUP reloads the configuration.
On Windows, Ctrl-C shuts it down, and so does the service manager.")]
pub struct ServeCommand {
    /// Folder from `blockdb init`, with the settings and the database. Unlike --db, it never gets a new database
    #[arg(value_name = "FOLDER")]
    folder: Option<PathBuf>,

    /// Address and port to listen on; 127.0.0.1:7420 by default. Addresses reachable from other machines need --certs
    /// and --auth
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,

    /// Folder with certificates created by `blockdb certs`
    #[arg(long, value_name = "FOLDER")]
    certs: Option<PathBuf>,

    /// Require a token from every client, also at later starts; the first start creates an administrator token. Without
    /// tokens, only processes of the server's user are served
    #[arg(long)]
    auth: bool,

    /// End a protection that the database requires, such as `tokens`
    #[arg(long, value_name = "PROTECTION")]
    give_up: Vec<String>,

    /// On a node of a cluster whose administrator token is lost: create another one at this start
    #[arg(long)]
    new_admin: bool,

    /// Encrypt the files of the database while it is in use; needs a master key, see `blockdb help encrypt`
    #[arg(long)]
    encrypt: bool,

    /// Allow any address and any user without TLS and tokens
    #[arg(long, conflicts_with = "auth")]
    insecure: bool,

    /// Configuration file in TOML
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Print the resulting configuration with a description of each setting, and exit
    #[arg(long)]
    print_config: bool,

    /// Join a cluster, and copy its data: with a file from `blockdb cluster invite`, or at the peer addresses of its nodes
    #[arg(long, value_name = "INVITATION|ADDR,...", value_delimiter = ',')]
    join: Vec<String>,

    /// With --join: address at which the other nodes reach this node
    #[arg(long, value_name = "ADDR", default_value = PEER_ADDRESS_DEFAULT)]
    peer_listen: String,

    /// Join as a learner, which has a copy of the data but no vote
    #[arg(long, requires = "join")]
    learner: bool,

    /// Region of the node; the replicas of a group are spread over the regions
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
}

impl ServeCommand {
    /// Reads the invitation that `--join` names, if it names one.
    fn invitation(&self) -> Result<Option<Invitation>> {
        let value = self.join.join(",");
        if !Invitation::is_invitation_path(&value) {
            return Ok(None);
        }
        if self.folder.is_none() {
            return Err(Error::invalid(
                "an invitation makes the folder of a server; use `blockdb serve FOLDER --join FILE` without --db",
            ));
        }
        if self.peer_listen != PEER_ADDRESS_DEFAULT {
            return Err(Error::invalid(
                "the invitation has the addresses of this node; leave out --peer-listen",
            ));
        }
        Invitation::read(value.as_ref()).map(Some)
    }

    /// Finds the folder of `init` that the command line names. An invitation first creates it. Call this before [`Self::run`].
    pub fn prepare_folder(&self, global: &mut GlobalOptions) -> Result<()> {
        let root = self.folder.as_deref();
        if let Some((invitation, root)) =
            self.invitation()?.zip(root).filter(|_| !global.has_db_argument)
        {
            root.exists().then(|| check_folder_owner(root)).transpose()?;
            invitation.unpack(root)?;
        }
        global.detect_server_folder(root)
    }

    /// Serves until a signal or a failure ends the server.
    pub fn run(&self, global: &GlobalOptions) -> Result<String> {
        // Load the configuration.
        let mut sources = ConfigSources {
            file: self.config.clone(),
            environment: environment_variables(),
            listen: self.listen.clone(),
            certs: self.certs.clone(),
            auth: self.auth,
            insecure: self.insecure,
        };
        if !self.give_up.is_empty() {
            sources.environment.push(("BLOCKDB_SERVER_GIVE_UP".to_owned(), self.give_up.join(",")));
        }
        if sources.file.is_none() {
            sources.file = folder_settings_file(global, &sources)?;
        } else if global.names_server_folder {
            let detail = "--config would replace all settings of this folder, with its tokens and backups; leave it \
                          out, and put your settings into its blockdb.toml";
            return Err(Error::invalid(detail));
        }
        let mut config = sources.load()?;
        if let Some(region) = &self.region {
            config.cluster.region.clone_from(region);
        }
        if self.print_config {
            return Ok(config.to_documented_toml());
        }
        // The service manager of Windows does not wait until a large database is open.
        #[cfg(windows)]
        let _service = blockdb_server::begin_windows_service();
        // Refuse a wrong folder or user before anything is created.
        if global.uses_default_db_path && !global.has_database() {
            let dir_name = global.db.display();
            let program = &global.program_name;
            let detail = format!(
                "there is no database in {dir_name}, and no other folder is named; use `{program} --db FOLDER serve` with the \
                 folder of your database, or `{program} --db {dir_name} serve` to create a new one here"
            );
            return Err(Error::new(Code::NotFound, detail));
        }
        if global.is_in_memory() && config.auth.required {
            let detail = "a server with tokens needs a folder, where it stores the token of the administrator; name one \
                          with --db";
            return Err(Error::new(Code::Unsupported, detail));
        }
        if self.join.is_empty() {
            global.check_server_folder_has_database()?;
        }
        // A server that names only its database may always have run as root.
        if global.names_server_folder {
            global.check_os_user()?;
        }
        let options = global.server_options(&config)?.encrypts(self.encrypt);
        let has_files = global.url().is_none() && !global.is_in_memory();
        let is_cluster_member =
            has_files && cluster_bootstrap::is_cluster_folder(&options, global.folder()?)?;
        if self.new_admin && !is_cluster_member {
            let detail = "--new-admin is for the nodes of a cluster; for a single server, run `blockdb --db FOLDER token create NAME \
                          --role admin`";
            return Err(Error::invalid(detail));
        }
        #[cfg(unix)]
        raise_file_limit();
        // Run as a node of a cluster, if the folder belongs to one or joins one.
        if is_cluster_member || !self.join.is_empty() {
            let dir = global.folder()?.to_owned();
            if self.listen.is_none() {
                global.set_node_listen_address(&mut config, &options)?;
            }
            if is_cluster_member && config.server.listen == Config::default().server.listen {
                // Use the client address that the node announced to the cluster.
                config.server.listen = cluster_bootstrap::client_address(&options, &dir)?;
            }
            let mut seeds = self.join.clone();
            let mut request = JoinRequest {
                peer_address: self.peer_listen.clone(),
                client_address: config.server.listen.clone(),
                learner: self.learner,
                ..JoinRequest::default()
            };
            if let Some(invitation) = self.invitation()? {
                if is_cluster_member {
                    invitation.check_same_cluster(&options, &dir)?;
                }
                seeds = invitation.seeds;
                request.peer_address = invitation.addresses.peer;
                request.client_address = invitation.addresses.client;
            }
            let allows_remote_peers = config.insecure || !config.tls.node_certificate.is_empty();
            check_peer_address(&request.peer_address, allows_remote_peers)?;
            if !is_cluster_member {
                check_advertised_address(&request.peer_address)?;
                check_advertised_address(&request.client_address)?;
            }
            let credentials = if is_cluster_member || !config.tls.node_certificate.is_empty() {
                // The certificate proves that the node may join.
                Credentials::default()
            } else {
                self.join_credentials(global, config.insecure)?
            };
            let should_create_admin_token = self.new_admin;
            let folder = NodeFolder {
                dir,
                options,
                seeds,
                request,
                credentials,
                should_create_administrator: should_create_admin_token,
            };
            blockdb_server::run_node(&folder, &sources, config)?;
            return Ok(String::new());
        }
        let db = global.open_for_server(options.clone(), &config)?;
        blockdb_server::run(db, options, &sources, config)?;
        Ok(String::new())
    }

    /// Returns the token with which the new node joins. It is sent unencrypted, so only to this machine, unless the node is
    /// insecure anyway.
    fn join_credentials(&self, global: &GlobalOptions, is_insecure: bool) -> Result<Credentials> {
        let security = global.connect_options()?.security()?;
        for address in self.join.iter().filter(|_| !is_insecure) {
            security.endpoint(&format!("http://{address}")).map_err(|error| {
                error.note(
                    "or give the nodes certificates: `blockdb certs ./certs --host NAME` creates them, and `blockdb serve \
                     --certs ./certs` uses them",
                )
            })?;
        }
        Ok(security.credentials())
    }
}

/// The variables of this process. Those that are not valid UTF-8 cannot be settings.
pub fn environment_variables() -> Vec<(String, String)> {
    let variables = std::env::vars_os();
    variables
        .filter_map(|(name, text)| Some((name.into_string().ok()?, text.into_string().ok()?)))
        .collect()
}

/// Returns the file of settings in the server's folder. A command line that names only the database, and has a master key of its
/// own, is complete without this file. Its clients may use neither TLS nor tokens, so it runs as it is written.
fn folder_settings_file(
    global: &GlobalOptions,
    sources: &ConfigSources,
) -> Result<Option<PathBuf>> {
    let Some(folder) = &global.server_folder else { return Ok(None) };
    // The key can come from `BLOCKDB_MASTER_KEY`, from `BLOCKDB_MASTER_KEY_COMMAND`, or from the settings.
    let has_own_key = MasterKey::of_environment().is_some()
        || has_master_key(&sources.load_without_validation()?);
    if global.names_server_folder || !has_own_key {
        // This refuses the settings of another folder.
        folder.settings()?;
        return Ok(Some(folder.settings_file()));
    }
    let warning = format!(
        "warning: this start ignores {}, with its settings for TLS and tokens; use `{} serve {}`",
        folder.settings_file().display(),
        global.program_name,
        shell_quote(&folder.root().to_string_lossy())
    );
    print_note(global.output, &warning);
    Ok(None)
}

/// Raises the soft limit of open files. It is often 1,024, which is less than the default limit of connections.
#[cfg(unix)]
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    /// The highest soft limit that macOS always accepts.
    const OPEN_FILES_TARGET: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let target = maximum.map_or(OPEN_FILES_TARGET, |maximum| maximum.min(OPEN_FILES_TARGET));
    if current.is_some_and(|current| current < target) {
        // If the old limit stays, the server logs each connection that it cannot accept.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(target), maximum });
    }
}
