//! Opens the database that `--db` names: a folder for reading, or a server.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::unstable::access::AUDIT_COLLECTION_NAME;
use blockdb::unstable::local_clients::ProcessKind;
use blockdb::{Code, ConnectOptions, Db, Error, Options};

use crate::args::{Args, Format};
use crate::failure::SqlResult;

/// How long to wait for a process that shares the folder, but does not answer yet. The command `blockdb` waits as long.
const OWNER_WAIT_MS: u64 = 5000;

/// The location of the database.
#[derive(Clone, Debug)]
pub enum DatabaseSource {
    Folder { path: PathBuf, format: Format },
    Server { url: String, options: Box<ConnectOptions> },
}

/// An open database.
#[derive(Clone, Debug)]
pub struct OpenDatabase {
    pub db: Db,
    /// `None` for a server.
    folder: Option<Arc<DatabaseFolder>>,
}

/// A folder, for one command or one connection.
#[derive(Debug)]
struct DatabaseFolder {
    path: PathBuf,
    /// The format of the note that records can be missing.
    format: Format,
    has_printed_note: AtomicBool,
}

impl DatabaseSource {
    pub fn new(args: &Args) -> SqlResult<DatabaseSource> {
        let Some(url) = args.db.to_str().filter(|db| db.contains("://")) else {
            return Ok(DatabaseSource::Folder { path: args.db.clone(), format: args.output });
        };
        let mut options = ConnectOptions::new().impatient();
        if let Some(path) = &args.token_file {
            // The argument may be the token itself, so it must not appear in the message.
            let token = read_text(path).map_err(|error| {
                Error::invalid(format!("the file given by --token-file cannot be read: {error}"))
            })?;
            options = options.token(token.trim());
        }
        if let Some(path) = &args.ca {
            options = options.ca(&read_argument_file(path)?);
        }
        if let Some(reads) = &args.reads {
            options = options.reads(reads.parse()?);
        }
        Ok(DatabaseSource::Server { url: url.to_owned(), options: Box::new(options) })
    }

    /// Opens the folder, or connects to the server. Blocks. `token` replaces that of the command line.
    pub fn open(&self, token: Option<&str>) -> SqlResult<OpenDatabase> {
        match self {
            DatabaseSource::Folder { path, format } => {
                let folder = DatabaseFolder {
                    path: path.clone(),
                    format: *format,
                    has_printed_note: false.into(),
                };
                Ok(OpenDatabase { db: folder.open(None)?, folder: Some(Arc::new(folder)) })
            }
            DatabaseSource::Server { url, options } => {
                let options = ConnectOptions::clone(options);
                let options = match token {
                    Some(token) => options.token(token),
                    None => options,
                };
                Ok(OpenDatabase { db: options.connect(url)?, folder: None })
            }
        }
    }
}

impl OpenDatabase {
    /// A handle with the current state. Blocks.
    pub fn current_db(&self) -> SqlResult<Db> {
        match &self.folder {
            Some(folder) => folder.open(Some(&self.db)),
            None => Ok(self.db.clone()),
        }
    }

    /// Fails if the server no longer accepts the token. Blocks.
    pub fn check_token(&self) -> SqlResult<()> {
        // Every token may list collections, and this prefix selects at most one.
        if self.folder.is_none() {
            self.db.collections(AUDIT_COLLECTION_NAME)?;
        }
        Ok(())
    }
}

impl DatabaseFolder {
    /// Connects to the process that shares the folder, because only it has all acknowledged writes. Without one, this reads
    /// the files, and shows their state at this moment.
    fn open(&self, previous_db: Option<&Db>) -> SqlResult<Db> {
        let local_client_options =
            Options::new().process_kind(ProcessKind::Command).wait_ms(OWNER_WAIT_MS);
        let join_error = match local_client_options.join(&self.path) {
            Ok(Some(db)) => return Ok(db),
            Ok(None) => None,
            // The owner does not answer, or this user may only read the files.
            Err(error) if [Code::Locked, Code::StorageFailed].contains(&error.code()) => {
                Some(error)
            }
            Err(error) => return Err(error.into()),
        };
        let db = match previous_db.filter(|db| db.is_embedded()) {
            Some(db) => db.refreshed()?,
            None => self.open_files()?,
        };
        if db.is_beside_writer() && !self.has_printed_note.swap(true, Ordering::Relaxed) {
            let default_reason = "another process has the folder open, and does not share it";
            let reason = join_error.as_ref().map_or(default_reason, |error| error.detail());
            self.print_note(&format!("{reason}; only records in closed blocks are read"));
        }
        Ok(db)
    }

    fn open_files(&self) -> blockdb::Result<Db> {
        let opened = Options::new().create(false).read_only(true).open(&self.path);
        opened.map_err(|error| match error.code() {
            Code::NotFound => Error::new(
                Code::NotFound,
                format!(
                    "there is no database in {}; name a folder or a server with --db",
                    self.path.display()
                ),
            ),
            _ => error,
        })
    }

    fn print_note(&self, text: &str) {
        let line = match self.format {
            Format::Json => serde_json::json!({ "note": text }).to_string(),
            Format::Table => format!("note: {}", crate::output::escape_control_chars(text)),
        };
        // The statement must continue if standard error is closed.
        let _ = writeln!(std::io::stderr(), "{line}");
    }
}

/// Reads a file that the command line names.
pub fn read_argument_file(path: &Path) -> blockdb::Result<String> {
    read_text(path)
        .map_err(|error| Error::invalid(format!("{} cannot be read: {error}", path.display())))
}

/// Reads and decodes a text file. Errors do not contain its name.
fn read_text(path: &Path) -> std::io::Result<String> {
    let bytes = std::fs::read(path)?;
    let text = blockdb::unstable::text::decode_text(&bytes).map(String::from);
    text.map_err(|error| std::io::Error::other(error.detail().to_owned()))
}
