//! Opens the database that `--db` names: a folder for reading, or a server.

use std::path::{Path, PathBuf};

use blockdb::{Code, ConnectOptions, Db, Error, Options};

use crate::args::Args;
use crate::failure::Outcome;

/// The place of the database.
#[derive(Clone, Debug)]
pub enum Source {
    Folder(PathBuf),
    Server { url: String, options: Box<ConnectOptions> },
}

/// An open database.
#[derive(Clone, Debug)]
pub struct Database {
    pub db: Db,
    pub is_remote: bool,
}

impl Source {
    pub fn new(args: &Args) -> Outcome<Source> {
        let Some(url) = args.db.to_str().filter(|db| db.contains("://")) else {
            return Ok(Source::Folder(args.db.clone()));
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
            Source::Folder(path) => {
                let opened = Options::new().create(false).read_only(true).open(path);
                let db = opened.map_err(|error| match error.code() {
                    Code::NotFound => Error::new(
                        Code::NotFound,
                        format!(
                            "there is no database in {}; name a folder or a server with --db",
                            path.display()
                        ),
                    ),
                    _ => error,
                })?;
                Ok(Database { db, is_remote: false })
            }
            Source::Server { url, options } => {
                let options = ConnectOptions::clone(options);
                let options = match token {
                    Some(token) => options.token(token),
                    None => options,
                };
                Ok(Database { db: options.connect(url)?, is_remote: true })
            }
        }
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
    let text = blockdb::text::decode(&bytes).map(String::from);
    text.map_err(|error| std::io::Error::other(error.detail().to_owned()))
}
