//! Opens the database that `--db` names: a folder for reading, or a server.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::hosting::access::AUDIT_NAME;
use blockdb::hosting::guests::ProcessKind;
use blockdb::{Code, ConnectOptions, Db, Error, Options};

use crate::args::{Args, Format};
use crate::failure::Outcome;

/// How long to wait for a process that shares the folder, but does not answer yet. The command `blockdb` waits as long.
const WAIT_MS: u64 = 5000;

/// The place of the database.
#[derive(Clone, Debug)]
pub enum Source {
    Folder { path: PathBuf, format: Format },
    Server { url: String, options: Box<ConnectOptions> },
}

/// An open database.
#[derive(Clone, Debug)]
pub struct Database {
    pub db: Db,
    /// `None` for a server.
    folder: Option<Arc<Folder>>,
}

/// A folder, for one command or one connection.
#[derive(Debug)]
struct Folder {
    path: PathBuf,
    /// The format of the note that records can be missing.
    format: Format,
    has_noted: AtomicBool,
}

impl Source {
    pub fn new(args: &Args) -> Outcome<Source> {
        let Some(url) = args.db.to_str().filter(|db| db.contains("://")) else {
            return Ok(Source::Folder { path: args.db.clone(), format: args.output });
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
            options = options.ca(&read(path)?);
        }
        if let Some(reads) = &args.reads {
            options = options.reads(reads.parse()?);
        }
        Ok(Source::Server { url: url.to_owned(), options: Box::new(options) })
    }

    /// Opens the folder, or connects to the server. Blocks. `token` replaces that of the command line.
    pub fn open(&self, token: Option<&str>) -> Outcome<Database> {
        match self {
            Source::Folder { path, format } => {
                let folder =
                    Folder { path: path.clone(), format: *format, has_noted: false.into() };
                Ok(Database { db: folder.open(None)?, folder: Some(Arc::new(folder)) })
            }
            Source::Server { url, options } => {
                let options = ConnectOptions::clone(options);
                let options = match token {
                    Some(token) => options.token(token),
                    None => options,
                };
                Ok(Database { db: options.connect(url)?, folder: None })
            }
        }
    }
}

impl Database {
    /// A handle with the current state. Blocks.
    pub fn current(&self) -> Outcome<Db> {
        match &self.folder {
            Some(folder) => folder.open(Some(&self.db)),
            None => Ok(self.db.clone()),
        }
    }

    /// Fails if the server no longer accepts the token. Blocks.
    pub fn check_token(&self) -> Outcome<()> {
        // Every token may list collections, and this prefix selects at most one.
        if self.folder.is_none() {
            self.db.collections(AUDIT_NAME)?;
        }
        Ok(())
    }
}

impl Folder {
    /// Connects to the process that shares the folder, because only it has all acknowledged writes. Without one, this reads
    /// the files, and shows their state at this moment.
    fn open(&self, earlier: Option<&Db>) -> Outcome<Db> {
        let guest = Options::new().participant(ProcessKind::Command).wait_ms(WAIT_MS);
        let refusal = match guest.join(&self.path) {
            Ok(Some(db)) => return Ok(db),
            Ok(None) => None,
            // The owner does not answer, or this user may only read the files.
            Err(error) if [Code::Locked, Code::StorageFailed].contains(&error.code()) => {
                Some(error)
            }
            Err(error) => return Err(error.into()),
        };
        let db = match earlier.filter(|db| db.is_embedded()) {
            Some(db) => db.refreshed()?,
            None => self.open_files()?,
        };
        if db.is_beside_writer() && !self.has_noted.swap(true, Ordering::Relaxed) {
            let unshared = "another process has the folder open, and does not share it";
            let why = refusal.as_ref().map_or(unshared, |error| error.detail());
            self.note(&format!("{why}; only records in closed blocks are read"));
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

    fn note(&self, text: &str) {
        let line = match self.format {
            Format::Json => serde_json::json!({ "note": text }).to_string(),
            Format::Table => format!("note: {}", crate::output::printable(text)),
        };
        // The statement must continue if standard error is closed.
        let _ = writeln!(std::io::stderr(), "{line}");
    }
}

/// Reads a file that the command line names.
pub fn read(path: &Path) -> blockdb::Result<String> {
    read_text(path)
        .map_err(|error| Error::invalid(format!("{} cannot be read: {error}", path.display())))
}

/// Reads and decodes a text file. Errors do not contain its name.
fn read_text(path: &Path) -> std::io::Result<String> {
    let bytes = std::fs::read(path)?;
    let text = blockdb::hosting::text::decode(&bytes).map(String::from);
    text.map_err(|error| std::io::Error::other(error.detail().to_owned()))
}
