//! The inputs of an import. The reading thread opens one after the other, so there can be any number of them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use blockdb::Result;
use blockdb::hosting::system::Host;

use super::rejected::InputLine;
use super::sources::{Source, is_on_disk};
use super::state::contents::Contents;
use crate::input::{self, Documents, Encoding, Place, Structure, TableOptions, WholeFile};
use crate::{ImportOptions, Observer, Progress, files};

/// A file that has not changed for an hour counts as complete. A program that buffers its output can leave half a row for
/// many minutes.
const SETTLED_US: u64 = 3_600_000_000;

/// All inputs of an import.
pub struct Inputs {
    pub sources: Vec<Source>,
    /// Whether the user has named several files. Then messages name the file.
    pub are_several: bool,
    encoding: Option<Encoding>,
    pub place: Place,
    /// Each input has a clone, and all clones share the types that are known.
    pub tables: TableOptions,
    observer: Arc<dyn Observer>,
    /// Number of bytes that were read, and of all inputs.
    bytes: Arc<AtomicU64>,
    bytes_total: u64,
    /// The only input. It is opened first, so that an unreadable one is reported before anything else happens.
    only: Option<Documents>,
    /// What earlier imports have stored, if there is a state file.
    pub contents: Option<Contents>,
}

impl Inputs {
    /// Prepares `sources`.
    pub fn new(
        sources: Vec<Source>,
        are_several: bool,
        options: &ImportOptions,
        tables: TableOptions,
        observer: Arc<dyn Observer>,
    ) -> Result<Self> {
        let bytes_total = sources.iter().map(|source| source.stamp.length).sum();
        let mut inputs = Inputs {
            sources,
            are_several,
            encoding: options.encoding,
            place: options.place(),
            tables,
            observer,
            bytes: Arc::default(),
            bytes_total,
            only: None,
            contents: None,
        };
        if !are_several && !inputs.sources.is_empty() {
            inputs.only = Some(inputs.open_raw(0)?);
        }
        Ok(inputs)
    }

    /// An input for tests.
    #[cfg(test)]
    pub fn of(documents: Documents) -> Self {
        let source = Source {
            path: "test".into(),
            stamp: Default::default(),
            name: "test".into(),
            table: None,
        };
        Inputs {
            sources: vec![source],
            are_several: false,
            encoding: None,
            place: Place::Values,
            tables: TableOptions::default(),
            observer: Arc::new(AtomicBool::new(false)),
            bytes: Arc::default(),
            bytes_total: 0,
            only: Some(documents),
            contents: None,
        }
    }

    /// Number of inputs.
    pub fn len(&self) -> usize {
        self.sources.len()
    }

    /// The source at this position.
    pub fn source(&self, file: usize) -> &Source {
        &self.sources[file]
    }

    /// Whether a read waits for input. `None` if there are several inputs: those are files, which never wait.
    pub fn is_waiting(&self) -> Option<Arc<AtomicBool>> {
        self.only.as_ref().map(Documents::is_waiting)
    }

    /// The input at this position as a whole, for messages.
    pub fn line(&self, file: usize) -> InputLine {
        let name = || self.sources[file].path.display().to_string().into();
        InputLine { file, name: self.are_several.then(name), number: 0 }
    }

    fn open_raw(&mut self, file: usize) -> Result<Documents> {
        if let Some(documents) = self.only.take() {
            return Ok(documents);
        }
        let observer = self.observer.clone();
        let read = self.bytes.clone();
        let bytes_total = self.bytes_total;
        let files = self.len();
        let on_read = move |count: usize| {
            let bytes = read.fetch_add(count as u64, Ordering::Relaxed) + count as u64;
            observer.reading(Progress { bytes, bytes_total, file: file + 1, files });
        };
        input::open(&self.sources[file].path, self.encoding, on_read)
    }

    /// Opens the input at this position.
    pub fn open(&mut self, file: usize) -> Result<Documents> {
        let documents = self.open_raw(file)?;
        let tables = TableOptions {
            may_grow: self.tables.tables.is_some() && may_grow(&self.sources[file].path)?,
            earlier: self.sources[file].table.clone().map(Box::new),
            ..self.tables_of(&self.sources[file].path)
        };
        Ok(documents.at(self.place.clone()).tables(tables))
    }

    /// Opens a file that an earlier import has read, to compare it with an input.
    pub fn open_other(&self, path: &Path) -> Result<Documents> {
        let documents = input::open(path, self.encoding, |_| {})?;
        Ok(documents.at(self.place.clone()).tables(self.tables_of(path)))
    }

    fn tables_of(&self, path: &Path) -> TableOptions {
        let whole = is_on_disk(path).then(|| WholeFile {
            path: path.to_owned(),
            encoding: self.encoding,
            sheet: None,
        });
        TableOptions { whole, ..self.tables.clone() }
    }

    /// Notes how a table is read, so that a copy of it is read in the same way.
    pub fn add_table(&self, structure: &Structure) {
        self.tables.tables.iter().for_each(|tables| tables.add(structure));
    }
}

/// Whether another program may still write a file.
fn may_grow(path: &Path) -> Result<bool> {
    let now_us = u64::try_from(Host::real().clock.wall_us()).unwrap_or_default();
    Ok(path.is_file() && now_us.abs_diff(files::stamp(path)?.modified_us) < SETTLED_US)
}
