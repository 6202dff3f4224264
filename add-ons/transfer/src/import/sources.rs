//! Finds the files that an import reads: single files, folders with everything in them, and patterns. Their order is that
//! of the arguments, and within a folder or a pattern that of the paths. So a repeated import reads them in the same order.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use blockdb::{Error, Result};
use glob::MatchOptions;

use crate::files::{self, FileStamp};
use crate::input::TableStructure;

/// Patterns match like those of a shell.
const GLOB_OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// A file to import, or standard input.
#[derive(Clone, Debug)]
pub struct InputFile {
    pub path: PathBuf,
    /// The complete path, by which a state file knows it.
    pub canonical_path: String,
    /// Length and time before the file is read.
    pub size_and_mtime: FileStamp,
    /// How earlier imports have read the file of this name, if it was a table.
    pub earlier_table: Option<TableStructure>,
}

/// Whether an input can be read twice. Opening a descriptor again can continue the same stream.
pub fn is_on_disk(path: &Path) -> bool {
    path != Path::new("-")
        && !path.starts_with("/dev/fd")
        && path != Path::new("/dev/stdin")
        && path.is_file()
}

impl InputFile {
    fn new(path: &Path, stamp: FileStamp) -> Self {
        let name = canonicalize_or_keep(path).to_string_lossy().into_owned();
        InputFile {
            path: path.to_owned(),
            canonical_path: name,
            size_and_mtime: stamp,
            earlier_table: None,
        }
    }
}

/// Finds the files that `arguments` name, each of them once. Folders do not include hidden files, the state file, and the
/// folder `database_dir`. If this is unknown, they do not include any database.
pub fn find_input_files(
    arguments: &[PathBuf],
    database_dir: Option<&Path>,
    state_file: Option<&Path>,
) -> Result<Vec<InputFile>> {
    if arguments.is_empty() {
        return Err(Error::invalid(
            "the list of files is empty; name a file, a folder or a pattern",
        ));
    }
    if arguments == [Path::new("-")] {
        return Ok(vec![InputFile::new(Path::new("-"), FileStamp::default())]);
    }
    let seen = database_dir.into_iter().chain(state_file).map(canonicalize_or_keep).collect();
    let mut search =
        FileSearch { seen, skips_databases: database_dir.is_none(), found: Vec::new() };
    for argument in arguments {
        search.add_argument(argument)?;
    }
    if search.found.is_empty() {
        let names: Vec<String> = arguments.iter().map(|path| path.display().to_string()).collect();
        return Err(Error::invalid(format!("there are no files in {}", names.join(", "))));
    }
    Ok(search.found)
}

struct FileSearch {
    /// Complete paths of the files and folders that are not searched again.
    seen: HashSet<PathBuf>,
    skips_databases: bool,
    found: Vec<InputFile>,
}

impl FileSearch {
    fn add_argument(&mut self, argument: &Path) -> Result<()> {
        if argument == Path::new("-") {
            return Err(Error::invalid("standard input (-) cannot be combined with files"));
        }
        // A file can have a name that looks like a pattern.
        match argument.to_str().filter(|text| text.contains(['*', '?', '['])) {
            Some(pattern) if !argument.exists() => self.add_pattern(pattern),
            _ => self.add_path(argument),
        }
    }

    fn add_pattern(&mut self, pattern: &str) -> Result<()> {
        let paths = glob::glob_with(pattern, GLOB_OPTIONS)
            .map_err(|error| Error::invalid(format!("invalid pattern {pattern:?}: {error}")))?;
        let mut has_no_match = true;
        for path in paths {
            let path = path.map_err(|error| Error::invalid(error.to_string()))?;
            self.add_path(&path)?;
            has_no_match = false;
        }
        match has_no_match {
            true => Err(Error::invalid(format!("no file matches {pattern:?}"))),
            false => Ok(()),
        }
    }

    fn add_path(&mut self, path: &Path) -> Result<()> {
        if !self.seen.insert(canonicalize_or_keep(path)) {
            return Ok(());
        }
        if !path.is_dir() {
            self.found.push(InputFile::new(path, files::file_stamp(path)?));
            return Ok(());
        }
        if self.skips_databases && files::is_database(path) {
            return Ok(());
        }
        for child_path in files::list_dir_sorted(path)? {
            let name = child_path.file_name().unwrap_or_default();
            let is_hidden = name.as_encoded_bytes().starts_with(b".");
            // Reading a pipe or a socket could wait for ever.
            if !is_hidden && (child_path.is_dir() || child_path.is_file()) {
                self.add_path(&child_path)?;
            }
        }
        Ok(())
    }
}

/// The complete path without links. Pipes of a shell have none.
fn canonicalize_or_keep(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
