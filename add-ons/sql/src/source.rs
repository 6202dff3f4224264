//! Opens the database that `--db` names: a folder for reading, or a server.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::unstable::access::AUDIT_COLLECTION_NAME;
use blockdb::unstable::local_clients::ProcessKind;
use blockdb::{Code, ConnectOptions, Db, Error, Options};

use crate::args::Args;
use crate::failure::SqlResult;

/// How long to wait for a process that shares the folder, but does not answer yet. The command `blockdb` waits as long.
const OWNER_WAIT_MS: u64 = 5000;

/// The location of the database.
#[derive(Clone, Debug)]
pub enum DatabaseSource {
    Folder { path: PathBuf },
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
}

impl DatabaseSource {
    pub fn new(args: &Args) -> SqlResult<DatabaseSource> {
        let Some(url) = args.db.to_str().filter(|db| db.contains("://")) else {
            return Ok(DatabaseSource::Folder { path: args.db.clone() });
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
            DatabaseSource::Folder { path } => {
                let folder = DatabaseFolder { path: path.clone() };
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
        match local_client_options.join(&self.path) {
            Ok(Some(db)) => return Ok(db),
            Ok(None) => {}
            // The owner does not answer, or this user may only read the files. These have the same records.
            Err(error) if [Code::Locked, Code::StorageFailed].contains(&error.code()) => {}
            Err(error) => return Err(error.into()),
        }
        match previous_db.filter(|db| db.is_embedded()) {
            Some(db) => Ok(db.clone()),
            None => Ok(self.open_files()?),
        }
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
