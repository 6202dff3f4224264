//! Turns the global options into the options of the engine, and opens the folder or the URL of `--db`.

use std::fs::File;
use std::io::Read;
use std::path::Path;
#[cfg(feature = "server")]
use std::time::Duration;

use blockdb::unstable::is_in_memory;
use blockdb::unstable::local_clients::ProcessKind;
use blockdb::unstable::system::SigningCommand;
use blockdb::{Code, Db, Error, KeySource, Options, Result};

use crate::options::GlobalOptions;
use crate::output::print_note;
#[cfg(feature = "server")]
use crate::server_folder;

/// How long commands wait for the lock of the folder by default. Hooks often run several commands at once, and each holds
/// the lock for less than a second.
const LOCK_WAIT_SECONDS_DEFAULT: u32 = 5;
/// How long commands wait by default for a server that is starting. A person who has mistyped its address waits as long.
#[cfg(feature = "server")]
const SERVER_START_WAIT_SECONDS_DEFAULT: u32 = 2;
/// The beginning of the note that a folder cannot be shared.
pub const NOT_SHARED_NOTE: &str = "other processes cannot use the folder until this command ends";

/// Maximum length read from a text file. Tokens, certificates and keys have only a few kilobytes.
const TEXT_BYTES_MAX: u64 = 1 << 20;

/// The default options of a database. With the feature `server`, they can open its archive.
pub fn options() -> Options {
    #[cfg(feature = "server")]
    return blockdb_storage::options();
    #[cfg(not(feature = "server"))]
    Options::new()
}

impl GlobalOptions {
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

    /// Opens the database with the options of a server, and creates it if it does not exist. The server itself logs
    /// the recovery report.
    #[cfg(feature = "server")]
    pub fn open_for_server(&self, options: Options, config: &blockdb_server::Config) -> Result<Db> {
        if self.folder().is_err() {
            return self.open(options);
        }
        // `shared` lets this process serve the folder to local clients.
        let options = blockdb_server::shared(options)?;
        let server_options =
            |has_tokens| options.clone().process_kind(ProcessKind::Server { has_tokens });
        let db = self.open(server_options(config.auth.required))?;
        let has_tokens = blockdb_server::requires_tokens(db.database(), config)?;
        self.serve_local_clients(&server_options(has_tokens), &db);
        Ok(db)
    }

    /// Options for opening the database with the settings of a server.
    #[cfg(feature = "server")]
    pub fn server_options(&self, config: &blockdb_server::Config) -> Result<Options> {
        let server = &config.server;
        let options = server_folder::with_master_key(config.archive.database_options(), config)?;
        let options = self.with_command_options(options)?.memory_mb(server.memory_mb.into());
        let options = options.durability(blockdb::Durability::parse(&server.durability)?);
        Ok(match config.archive.to_engine_settings() {
            Some(archive) => options.archive(archive),
            None => options,
        })
    }

    /// The default options, with the master key of the server's folder.
    pub fn options(&self) -> Result<Options> {
        #[cfg(feature = "server")]
        if let Some(config) = self.server_settings_for_master_key()? {
            return server_folder::with_master_key(config.archive.database_options(), &config);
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
    pub fn with_command_options(&self, options: Options) -> Result<Options> {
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
            None => read_text(path).map(|content| content.trim().to_owned()),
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

    /// Lets other processes use `db`. Some file systems have no sockets, and the command must work there too.
    pub fn serve_local_clients(&self, options: &Options, db: &Db) {
        if let Err(error) = options.serve_guests(db, &self.db) {
            print_note(self.output, &format!("{NOT_SHARED_NOTE}: {}", error.detail_with_place()));
        }
    }

    /// Opens the folder with `options`, or connects to the URL.
    pub fn open(&self, options: Options) -> Result<Db> {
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

/// Reads a short text file.
#[allow(clippy::disallowed_methods, reason = "a file of the user, not of the database")]
pub fn read_text(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)).map_err(
        |error| Error::invalid(format!("the file {} cannot be read: {error}", path.display())),
    )?;
    blockdb::unstable::text::decode_text(&bytes).map(String::from).map_err(|error| {
        Error::invalid(format!("the file {} is {}", path.display(), error.detail()))
    })
}
