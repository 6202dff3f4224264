//! The inputs of an import. The reading thread opens one after the other, so there can be any number of them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use blockdb::Result;
use blockdb::unstable::system::Host;

use super::rejected::InputLine;
use super::sources::{InputFile, is_on_disk};
use super::state_file::contents::ContentIndex;
use crate::input::{
    self, DocumentReader, Encoding, RecordsLocation, RereadableFile, TableOptions, TableStructure,
};
use crate::{ImportOptions, Observer, Progress, files};

/// A file that has not changed for an hour counts as complete. A program that buffers its output can leave half a row for
/// many minutes.
const FILE_IDLE_THRESHOLD_US: u64 = 3_600_000_000;

/// All inputs of an import.
pub struct ImportInputs {
    pub sources: Vec<InputFile>,
    /// Whether the user has named several files. Then messages name the file.
    pub has_multiple_files: bool,
    encoding: Option<Encoding>,
    pub records_location: RecordsLocation,
    /// Each input has a clone, and all clones share the types that are known.
    pub table_options: TableOptions,
    observer: Arc<dyn Observer>,
    /// Number of bytes that were read, and of all inputs.
    bytes_read: Arc<AtomicU64>,
    bytes_total: u64,
    /// The only input. It is opened first, so that an unreadable one is reported before anything else happens.
    single_input: Option<DocumentReader>,
    /// What earlier imports have stored, if there is a state file.
    pub tracked_contents: Option<ContentIndex>,
}

impl ImportInputs {
    /// Prepares `sources`.
    pub fn new(
        sources: Vec<InputFile>,
        has_multiple_files: bool,
        options: &ImportOptions,
        table_options: TableOptions,
        observer: Arc<dyn Observer>,
    ) -> Result<Self> {
        let bytes_total = sources.iter().map(|source| source.size_and_mtime.length).sum();
        let mut inputs = ImportInputs {
            sources,
            has_multiple_files,
            encoding: options.encoding,
            records_location: options.records_location(),
            table_options,
            observer,
            bytes_read: Arc::default(),
            bytes_total,
            single_input: None,
            tracked_contents: None,
        };
        if !has_multiple_files && !inputs.sources.is_empty() {
            inputs.single_input = Some(inputs.open_without_options(0)?);
        }
        Ok(inputs)
    }

    /// An input for tests.
    #[cfg(test)]
    pub fn from_documents(documents: DocumentReader) -> Self {
        let source = InputFile {
            path: "test".into(),
            size_and_mtime: Default::default(),
            canonical_path: "test".into(),
            earlier_table: None,
        };
        ImportInputs {
            sources: vec![source],
            has_multiple_files: false,
            encoding: None,
            records_location: RecordsLocation::TopLevel,
            table_options: TableOptions::default(),
            // A stop flag is an observer that ignores all progress.
            observer: Arc::new(AtomicBool::new(false)),
            bytes_read: Arc::default(),
            bytes_total: 0,
            single_input: Some(documents),
            tracked_contents: None,
        }
    }

    /// Number of inputs.
    pub fn len(&self) -> usize {
        self.sources.len()
    }

    /// The source at this position.
    pub fn source(&self, file_index: usize) -> &InputFile {
        &self.sources[file_index]
    }

    /// Whether a read waits for input. `None` if there are several inputs: those are files, which never wait.
    pub fn waiting_flag(&self) -> Option<Arc<AtomicBool>> {
        self.single_input.as_ref().map(DocumentReader::waiting_flag)
    }

    /// The input at this position as a whole, for messages.
    pub fn input_location(&self, file_index: usize) -> InputLine {
        let name = || self.sources[file_index].path.display().to_string().into();
        InputLine { file_index, name: self.has_multiple_files.then(name), number: 0 }
    }

    fn open_without_options(&mut self, file_index: usize) -> Result<DocumentReader> {
        if let Some(documents) = self.single_input.take() {
            return Ok(documents);
        }
        let observer = self.observer.clone();
        let bytes_read = self.bytes_read.clone();
        let bytes_total = self.bytes_total;
        let file_count = self.len();
        let on_read = move |count: usize| {
            let bytes = bytes_read.fetch_add(count as u64, Ordering::Relaxed) + count as u64;
            observer.reading(Progress {
                bytes,
                bytes_total,
                file: file_index + 1,
                files: file_count,
            });
        };
        input::open(&self.sources[file_index].path, self.encoding, on_read)
    }

    /// Opens the input at this position.
    pub fn open(&mut self, file_index: usize) -> Result<DocumentReader> {
        let documents = self.open_without_options(file_index)?;
        let table_options = TableOptions {
            may_grow: self.table_options.tables.is_some()
                && may_grow(&self.sources[file_index].path)?,
            earlier: self.sources[file_index].earlier_table.clone().map(Box::new),
            ..self.table_options_for(&self.sources[file_index].path)
        };
        Ok(documents
            .with_records_location(self.records_location.clone())
            .with_table_options(table_options))
    }

    /// Opens a file that an earlier import has read, to compare it with an input.
    pub fn open_for_comparison(&self, path: &Path) -> Result<DocumentReader> {
        let documents = input::open(path, self.encoding, |_| {})?;
        Ok(documents
            .with_records_location(self.records_location.clone())
            .with_table_options(self.table_options_for(path)))
    }

    fn table_options_for(&self, path: &Path) -> TableOptions {
        let rereadable_file = is_on_disk(path).then(|| RereadableFile {
            path: path.to_owned(),
            encoding: self.encoding,
            sheet: None,
        });
        TableOptions { whole: rereadable_file, ..self.table_options.clone() }
    }

    /// Notes how a table is read, so that a copy of it is read in the same way.
    pub fn add_table(&self, structure: &TableStructure) {
        self.table_options.tables.iter().for_each(|tables| tables.add(structure));
    }
}

/// Whether another program may still write a file.
fn may_grow(path: &Path) -> Result<bool> {
    let now_us = u64::try_from(Host::real().clock.wall_us()).unwrap_or_default();
    Ok(path.is_file()
        && now_us.abs_diff(files::file_stamp(path)?.modified_us) < FILE_IDLE_THRESHOLD_US)
}
