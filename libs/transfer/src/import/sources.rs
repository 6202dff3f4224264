//! Finds the files that an import reads: single files, folders with everything in them, and patterns. Their order is that
//! of the arguments, and within a folder or a pattern that of the paths. So a repeated import reads them in the same order.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use blockdb::{Error, Result};
use glob::MatchOptions;

use crate::files::{self, Stamp};
use crate::input::Structure;

/// Patterns match like those of a shell.
const MATCHING: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// A file to import, or standard input.
#[derive(Clone, Debug)]
pub struct Source {
    pub path: PathBuf,
    /// The complete path, by which a state file knows it.
    pub name: String,
    /// Length and time before the file is read.
    pub stamp: Stamp,
    /// How earlier imports have read the file of this name, if it was a table.
    pub table: Option<Structure>,
}

/// Whether an input can be read twice. Opening a descriptor again can continue the same stream.
pub fn is_on_disk(path: &Path) -> bool {
    path != Path::new("-")
        && !path.starts_with("/dev/fd")
        && path != Path::new("/dev/stdin")
        && path.is_file()
}

impl Source {
    fn new(path: &Path, stamp: Stamp) -> Self {
        let name = whole(path).to_string_lossy().into_owned();
        Source { path: path.to_owned(), name, stamp, table: None }
    }
}

/// Finds the files that `arguments` name, each of them once. Folders do not include hidden files, the state file, and the
/// folder `database`. If this is unknown, they do not include any database.
pub fn find(
    arguments: &[PathBuf],
    database: Option<&Path>,
    state: Option<&Path>,
) -> Result<Vec<Source>> {
    if arguments.is_empty() {
        return Err(Error::invalid(
            "the list of files is empty; name a file, a folder or a pattern",
        ));
    }
    if arguments == [Path::new("-")] {
        return Ok(vec![Source::new(Path::new("-"), Stamp::default())]);
    }
    let seen = database.into_iter().chain(state).map(whole).collect();
    let mut search = Search { seen, skips_databases: database.is_none(), found: Vec::new() };
    for argument in arguments {
        search.argument(argument)?;
    }
    if search.found.is_empty() {
        let names: Vec<String> = arguments.iter().map(|path| path.display().to_string()).collect();
        return Err(Error::invalid(format!("there are no files in {}", names.join(", "))));
    }
    Ok(search.found)
}

struct Search {
    /// Complete paths of the files and folders that are not searched again.
    seen: HashSet<PathBuf>,
    skips_databases: bool,
    found: Vec<Source>,
}

impl Search {
    fn argument(&mut self, argument: &Path) -> Result<()> {
        if argument == Path::new("-") {
            return Err(Error::invalid("standard input (-) cannot be combined with files"));
        }
        // A file can have a name that looks like a pattern.
        match argument.to_str().filter(|text| text.contains(['*', '?', '['])) {
            Some(pattern) if !argument.exists() => self.pattern(pattern),
            _ => self.path(argument),
        }
    }

    fn pattern(&mut self, pattern: &str) -> Result<()> {
        let paths = glob::glob_with(pattern, MATCHING)
            .map_err(|error| Error::invalid(format!("invalid pattern {pattern:?}: {error}")))?;
        let mut is_empty = true;
        for path in paths {
            let path = path.map_err(|error| Error::invalid(error.to_string()))?;
            self.path(&path)?;
            is_empty = false;
        }
        match is_empty {
            true => Err(Error::invalid(format!("no file matches {pattern:?}"))),
            false => Ok(()),
        }
    }

    fn path(&mut self, path: &Path) -> Result<()> {
        if !self.seen.insert(whole(path)) {
            return Ok(());
        }
        if !path.is_dir() {
            self.found.push(Source::new(path, files::stamp(path)?));
            return Ok(());
        }
        if self.skips_databases && files::is_database(path) {
            return Ok(());
        }
        for path in files::list(path)? {
            let name = path.file_name().unwrap_or_default();
            let is_hidden = name.as_encoded_bytes().starts_with(b".");
            // Reading a pipe or a socket could wait for ever.
            if !is_hidden && (path.is_dir() || path.is_file()) {
                self.path(&path)?;
            }
        }
        Ok(())
    }
}

/// The complete path without links. Pipes of a shell have none.
fn whole(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
