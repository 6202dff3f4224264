//! Opens the database of a command. Commands take part in a shared folder like any program: they use the process that shares
//! it, and a command that writes for a while shares the folder itself. Otherwise, commands that only read change no byte, and
//! work while another process writes. If `--db` is a URL, the same commands use the server.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use blockdb::unstable::is_in_memory;
use blockdb::unstable::local_clients::ProcessKind;
use blockdb::unstable::system::SigningCommand;
use blockdb::{Code, Db, Error, KeySource, Options, Result};

use crate::args::Cli;
use crate::exit::{CommandFailure, CommandResult};
use crate::output::{OutputFormat, print_note};
#[cfg(feature = "server")]
use crate::server_folder;

/// How long commands wait for the lock of the folder by default. Hooks often run several commands at once, and each holds
/// the lock for less than a second.
const LOCK_WAIT_SECONDS_DEFAULT: u32 = 5;
/// How long commands wait by default for a server that is starting. A person who has mistyped its address waits as long.
#[cfg(feature = "server")]
const SERVER_START_WAIT_SECONDS_DEFAULT: u32 = 2;
/// How long a command has the folder open before it serves other processes. Until then they wait, and short commands do not
/// pay for starting a server.
const SHARING_DELAY: Duration = Duration::from_millis(250);
const NOT_SHARED_NOTE: &str = "other processes cannot use the folder until this command ends";

/// The default options of a database. With the feature `server`, they can open its archive.
pub fn options() -> Options {
    #[cfg(feature = "server")]
    return blockdb_storage::options();
    #[cfg(not(feature = "server"))]
    Options::new()
}

impl Cli {
    /// The URL of the server, if `--db` is a URL.
    pub fn url(&self) -> Option<&str> {
        self.db.to_str().filter(|db| db.contains("://"))
    }

    /// Whether `--db` is `:memory:`.
    pub fn is_in_memory(&self) -> bool {
        is_in_memory(&self.db)
    }

    /// The database folder. Returns `unsupported` for a URL, because the files are on the server's machine, and for a
    /// database in memory.
    pub fn folder(&self) -> Result<&Path> {
        match self.url() {
            None if self.is_in_memory() => Err(Error::new(
                Code::Unsupported,
                "this command needs the files of a database, and a database in memory has none; name a folder with --db",
            )),
            None => Ok(&self.db),
            Some(url) => Err(Error::new(
                Code::Unsupported,
                format!(
                    "this command needs the files of the database, but {url} is a server; run it on the server's machine"
                ),
            )),
        }
    }

    /// Whether the database exists. For a URL this is always true.
    pub fn has_database(&self) -> bool {
        self.url().is_some() || self.db.join("global_metadata").exists()
    }

    /// Opens the existing database for reading. If another process shares the folder, the result is its client, and has all
    /// acknowledged writes.
    pub fn open_for_reading(&self) -> Result<Db> {
        #[cfg(feature = "server")]
        if let Some(node) = self.connect_to_node_for_read()? {
            return Ok(node);
        }
        #[cfg(feature = "server")]
        if self.stored_signing_keys_dir().is_some() {
            match self.with_sharing(self.with_command_options(self.options()?)?)?.join(&self.db) {
                Ok(Some(db)) => return Ok(db),
                Ok(None) => {}
                // A user who may only read cannot connect.
                Err(error) if error.code() == Code::StorageFailed && is_write_denied(&error) => {}
                Err(error) if [Code::Locked, Code::StorageFailed].contains(&error.code()) => {
                    let reason = error.detail_with_place();
                    print_note(
                        self.output,
                        &format!("{reason}; only records in closed blocks are read"),
                    );
                }
                Err(error) => return Err(error),
            }
        }
        self.open_read_only_or_connect()
    }

    /// Like [`Cli::open_for_reading`], but reads the files of a shared folder too. So the result does not depend on another process,
    /// and has [`Db::database`] unless `--db` is a URL.
    pub fn open_read_only_or_connect(&self) -> Result<Db> {
        let db = self.open(self.options()?.create(false).read_only(true))?;
        for warning in db.recovery().into_iter().flat_map(|report| &report.warnings) {
            print_note(self.output, warning);
        }
        Ok(db)
    }

    /// Opens the existing database for writing, runs `action` and closes it. If another process shares the folder,
    /// `action` runs as a client of that process.
    pub fn run_with_write_access<T>(
        &self,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        self.run_write_with_options(self.write_options()?.create(false), action)
    }

    /// Like [`Cli::run_with_write_access`], with options that are built from [`Cli::write_options`]. They can create the database.
    pub fn run_write_with_options<T>(
        &self,
        options: Options,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        let options = self.with_sharing(options)?;
        self.run_on_node_or_open(options.clone(), |db| self.while_sharing(&options, db, action))
    }

    /// Like [`Cli::run_with_write_access`], but waits until no other process has the folder open. So `action` can use [`Db::database`]
    /// unless `--db` is a URL.
    pub fn run_with_exclusive_access<T>(
        &self,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        self.open_and_run(self.write_options()?.create(false), action)
    }

    /// Like [`Cli::run_with_write_access`], for a single call that writes. This needs fewer syncs, and never serves other processes.
    pub fn run_single_write<T>(
        &self,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        self.run_on_node_or_open(
            self.with_sharing(self.write_options()?.create(false).for_one_write())?,
            action,
        )
    }

    /// Opens the database with the options of a server, and creates it if it does not exist. The server itself logs
    /// the recovery report.
    #[cfg(feature = "server")]
    pub fn open_for_server(&self, options: Options, has_tokens: bool) -> Result<Db> {
        if self.folder().is_err() {
            return self.open(options);
        }
        let options = blockdb_server::shared(options)?;
        let options = options.process_kind(ProcessKind::Server { has_tokens });
        let db = self.open(options.clone())?;
        self.serve_local_clients(&options, &db);
        Ok(db)
    }

    /// Options for opening the database with the settings of a server.
    #[cfg(feature = "server")]
    pub fn server_options(&self, config: &blockdb_server::Config) -> Result<Options> {
        let server = &config.server;
        let options =
            server_folder::with_master_key(config.archive.add_credentials(options()), config)?;
        let options = self.with_command_options(options)?.memory_mb(server.memory_mb.into());
        let options = options.durability(blockdb::Durability::parse(&server.durability)?);
        Ok(match config.archive.to_engine_settings() {
            Some(archive) => options.archive(archive),
            None => options,
        })
    }

    /// Returns a result that needs signatures. `try_read_only` tries to produce it with read access, and returns
    /// `None` if a block or a signature is still missing. In this case `sign` runs with write access. If the database
    /// cannot be opened for writing, because another process has it open or it is read-only, `sign` runs with read
    /// access and returns the last signed state.
    pub fn read_or_sign_if_needed<T>(
        &self,
        try_read_only: impl FnOnce(&Db) -> Result<Option<T>>,
        sign: impl FnOnce(&Db) -> Result<T>,
    ) -> CommandResult<T> {
        let reader = self.open_for_reading()?;
        if !reader.is_embedded() {
            return Ok(sign(&reader)?);
        }
        if let Some(proof) = try_read_only(&reader)? {
            return Ok(proof);
        }
        let print_unsigned_note = |error: &Error| {
            let consequence = "nothing can be signed now, so this is the last signed state";
            print_note(self.output, &format!("{}; {consequence}", error.detail_with_place()));
        };
        if let Err(error) = self.check_os_user() {
            print_unsigned_note(&error);
            return Ok(sign(&reader)?);
        }
        // By default this does not wait for the lock. If a program holds it, the result is the last signed state.
        let wait_ms = u64::from(self.wait.unwrap_or(0)) * 1000;
        let options = self.with_sharing(self.write_options()?.create(false).wait_ms(wait_ms))?;
        match self.open(options.clone()) {
            Ok(db) => {
                drop(reader);
                self.run_and_close(&db, |db| self.while_sharing(&options, db, |db| Ok(sign(db)?)))
            }
            Err(error) if is_write_denied(&error) => {
                print_unsigned_note(&error);
                Ok(sign(&reader)?)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// [`Cli::read_or_sign_if_needed`] for a proof that is complete up to a time. If read access gives a proof that `is_stale`,
    /// `sign` makes a newer one. If that fails, the stale proof is returned.
    pub fn read_fresh_or_sign<T>(
        &self,
        try_read_only: impl FnOnce(&Db) -> Result<Option<T>>,
        is_stale: impl FnOnce(&T) -> bool,
        sign: impl FnOnce(&Db) -> Result<T>,
    ) -> CommandResult<T> {
        let mut stale_proof = None;
        let read_if_fresh = |db: &Db| {
            stale_proof = try_read_only(db)?;
            Ok(stale_proof.take_if(|proof| !is_stale(proof)))
        };
        match (self.read_or_sign_if_needed(read_if_fresh, sign), stale_proof) {
            (Err(CommandFailure::Error(error)), Some(stale_proof)) => {
                let consequence = "so the proof is complete only up to the last leaf of the log";
                print_note(self.output, &format!("{}; {consequence}", error.detail_with_place()));
                Ok(stale_proof)
            }
            (result, _) => result,
        }
    }

    /// The folder of the signing keys, if the database stores them itself.
    pub fn stored_signing_keys_dir(&self) -> Option<PathBuf> {
        let has_external_keys = self.signing_key.is_some() || self.signing_command.is_some();
        let folder = self.folder().ok().filter(|_| !has_external_keys)?;
        Some(folder.join("global_metadata").join("keys"))
    }

    /// The default options, with the master key of the server's folder.
    pub fn options(&self) -> Result<Options> {
        #[cfg(feature = "server")]
        if let Some(config) = self.server_settings_for_master_key()? {
            return server_folder::with_master_key(
                config.archive.add_credentials(options()),
                &config,
            );
        }
        Ok(options())
    }

    /// Refuses a user whose files the server of the database could not use.
    pub fn check_os_user(&self) -> Result<()> {
        #[cfg(feature = "server")]
        self.server_folder.iter().try_for_each(server_folder::refuse_root_for_foreign_folder)?;
        Ok(())
    }

    /// Refuses the folder of a server whose database is missing.
    pub fn check_server_folder_has_database(&self) -> Result<()> {
        #[cfg(feature = "server")]
        self.server_folder.iter().try_for_each(|folder| folder.check_database_exists())?;
        Ok(())
    }

    /// Options for opening the database for writing, with the signing keys given on the command line.
    pub fn write_options(&self) -> Result<Options> {
        self.check_os_user()?;
        self.with_command_options(self.options()?)
    }

    /// Adds the signing keys and the waiting time of the command line to `options`.
    fn with_command_options(&self, options: Options) -> Result<Options> {
        let keys = key_source(
            self.signing_key.as_deref(),
            self.cose_key.as_deref(),
            self.signing_command.as_deref(),
        )?;
        let options = options.process_kind(ProcessKind::Command);
        Ok(options.keys(keys.unwrap_or_default()).wait_ms(self.wait_ms()))
    }

    /// How long to wait for a folder that another process has locked.
    pub fn wait_ms(&self) -> u64 {
        u64::from(self.wait.unwrap_or(LOCK_WAIT_SECONDS_DEFAULT)) * 1000
    }

    /// Options for connecting to a server, with the token and the CA certificate given on the command line.
    #[cfg(feature = "server")]
    pub fn connect_options(&self) -> Result<blockdb::ConnectOptions> {
        // The engine takes a path as text, or the content of the file. The name of a file may have any encoding.
        let path_or_content = |path: &Path| match path.to_str() {
            Some(path) => Ok(path.to_owned()),
            None => crate::files::read_text(path).map(|content| content.trim().to_owned()),
        };
        let mut options = blockdb::ConnectOptions::new();
        if let Some(path) = &self.token_file {
            if !path.exists() {
                // The argument may be the token itself, so it must not appear in the message.
                return Err(Error::invalid(
                    "the file given by --token-file does not exist; do not pass the token itself, because other users can see arguments",
                ));
            }
            options = options.token(&path_or_content(path)?);
        }
        if let Some(path) = &self.ca {
            options = options.ca(&path_or_content(path)?);
        }
        if let Some(reads) = self.reads {
            options = options.reads(reads);
        }
        Ok(options)
    }

    #[cfg(feature = "server")]
    fn connect(&self, url: &str) -> Result<Db> {
        self.connect_with(self.connect_options()?, url)
    }

    /// Connects to a server, and waits for it if it is starting.
    #[cfg(feature = "server")]
    pub fn connect_with(&self, options: blockdb::ConnectOptions, url: &str) -> Result<Db> {
        let wait =
            Duration::from_secs(self.wait.unwrap_or(SERVER_START_WAIT_SECONDS_DEFAULT).into());
        options.starts_within(wait).connect(url)
    }

    #[cfg(not(feature = "server"))]
    fn connect(&self, url: &str) -> Result<Db> {
        let detail =
            format!("cannot connect to {url}: this program was built without the feature `server`");
        Err(Error::new(Code::Unsupported, detail))
    }

    /// Enables sharing of the folder in `options`, unless the command line names signing keys. Another process would
    /// not use these keys.
    fn with_sharing(&self, options: Options) -> Result<Options> {
        #[cfg(feature = "server")]
        if self.stored_signing_keys_dir().is_some() {
            return blockdb_server::shared(options);
        }
        Ok(options)
    }

    /// Runs `action`. If it takes longer than `SHARING_DELAY`, other processes can use `db` meanwhile.
    fn while_sharing<T>(
        &self,
        options: &Options,
        db: &Db,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        if !db.is_embedded() {
            return action(db);
        }
        std::thread::scope(|scope| {
            // Nothing is sent. The channel closes when `action` has ended.
            let (_done_sender, done_receiver) = channel::<()>();
            let serve_after_delay = move || {
                if done_receiver.recv_timeout(SHARING_DELAY) == Err(RecvTimeoutError::Timeout) {
                    self.serve_local_clients(options, db);
                }
            };
            if let Err(error) = std::thread::Builder::new().spawn_scoped(scope, serve_after_delay) {
                print_note(
                    self.output,
                    &format!("{NOT_SHARED_NOTE}: cannot start a thread: {error}"),
                );
            }
            action(db)
        })
    }

    /// Lets other processes use `db`. Some file systems have no sockets, and the command must work there too.
    fn serve_local_clients(&self, options: &Options, db: &Db) {
        if let Err(error) = options.serve_guests(db, &self.db) {
            print_note(self.output, &format!("{NOT_SHARED_NOTE}: {}", error.detail_with_place()));
        }
    }

    fn open_and_run<T>(
        &self,
        options: Options,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        self.run_and_close(&self.open(options)?, action)
    }

    /// Like `open_and_run`, but connects to the cluster node that runs in the folder, if there is one.
    fn run_on_node_or_open<T>(
        &self,
        options: Options,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        #[cfg(feature = "server")]
        if let Some(node) = self.connect_to_node()? {
            return self.run_and_close(&node, action).map_err(|failure| match failure {
                CommandFailure::Error(error) if error.code() == Code::PermissionDenied => {
                    error.note("a running node needs a token with this permission; name one with --token-file").into()
                }
                other => other,
            });
        }
        self.open_and_run(options, action)
    }

    fn run_and_close<T>(
        &self,
        db: &Db,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        report_recovery(db, self.output);
        if !db.can_sign() {
            print_note(
                self.output,
                "the signing key is missing: nothing is signed until the database is opened with \
                 --signing-key or --signing-command",
            );
        }
        let result = action(db)?;
        db.close()?;
        Ok(result)
    }

    fn open(&self, options: Options) -> Result<Db> {
        if let Some(url) = self.url() {
            return self.connect(url);
        }
        check_is_folder_path(&self.db)?;
        self.check_server_folder_has_database()?;
        let dir_name = self.db.display();
        options.open(&self.db).map_err(|error| match error.code() {
            Code::NotFound if self.is_in_memory() => Error::invalid(
                "a database in memory ends with its command; start one with `blockdb --db :memory: serve`, and use \
                 --db http://localhost:7420 for other commands",
            ),
            Code::NotFound => Error::new(
                Code::NotFound,
                format!(
                    "there is no database in {dir_name}; create one with {0} create NAME or {0} import, or name another \
                     folder with --db or BLOCKDB_DB",
                    self.program
                ),
            ),
            _ => error,
        })
    }
}

/// Refuses a file, and the address of a server without `http://`. Otherwise the error would be about a file inside the
/// path, or a folder with the name of the server would be created.
pub fn check_is_folder_path(db: &Path) -> Result<()> {
    let dir_name = db.display();
    if db.is_file() {
        return Err(Error::invalid(format!(
            "--db must be a database folder or the URL of a server, but {dir_name} is a file"
        )));
    }
    if !db.exists() && db.to_str().is_some_and(is_address) {
        return Err(Error::invalid(format!(
            "{dir_name} looks like the address of a server; write --db http://{dir_name}, or --db ./{dir_name} for a folder"
        )));
    }
    Ok(())
}

/// Whether `text` is a host and a port.
fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && !host.contains(['/', '\\']) && port.parse::<u16>().is_ok()
    })
}

/// Builds the source of signing keys from command-line options. Returns `None` if no option was given.
pub fn key_source(
    log_key_file: Option<&Path>,
    cose_key_file: Option<&Path>,
    command: Option<&str>,
) -> Result<Option<KeySource>> {
    let is_private_key =
        |path: &Path| path.as_os_str().as_encoded_bytes().starts_with(b"PRIVATE+KEY+");
    if log_key_file.into_iter().chain(cose_key_file).any(is_private_key) {
        return Err(Error::invalid(
            "pass a file that contains the signing key, not the key itself",
        ));
    }
    match (log_key_file, cose_key_file, command) {
        (None, None, None) => Ok(None),
        (None, None, Some(line)) => Ok(Some(KeySource::Command(SigningCommand::parse(line)?))),
        (Some(log_key_file), cose_key_file, None) => Ok(Some(KeySource::Files {
            log: log_key_file.to_owned(),
            cose: cose_key_file.map(Path::to_owned),
        })),
        (None, Some(_), None) => {
            Err(Error::invalid("a key for COSE receipts requires a signing key for checkpoints"))
        }
        _ => Err(Error::invalid("use either files or a command for the signing keys, not both")),
    }
}

/// Whether the database cannot be opened for writing because another process has it open, or because it is read-only.
fn is_write_denied(error: &Error) -> bool {
    let source = std::error::Error::source(error);
    let kind = source.and_then(|source| source.downcast_ref::<std::io::Error>());
    let kind = kind.map(std::io::Error::kind);
    let denied_kinds = [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem];
    error.code() == Code::Locked || kind.is_some_and(|kind| denied_kinds.contains(&kind))
}

/// Reports recovery after an unclean shutdown, and warnings.
fn report_recovery(db: &Db, format: OutputFormat) {
    let Some(report) = db.recovery() else { return };
    if !report.created && !report.clean {
        print_note(
            format,
            &format!(
                "the database was not closed properly; {} log entries were replayed, with {} records \
                 that were not in a block yet",
                report.entries_replayed, report.records_replayed
            ),
        );
    }
    for warning in &report.warnings {
        print_note(format, warning);
    }
}
