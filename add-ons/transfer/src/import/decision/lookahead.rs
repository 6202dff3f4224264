//! Reads files next to the import, to decide something about them. It ignores errors, because the import itself reports them.

use std::path::{Path, PathBuf};

use crate::ambiguity::{Ambiguity, AmbiguityRecorder};
use crate::import::batches::OpenBatch;
use crate::import::input_pass::InputReader;
use crate::import::parse::{ImportItem, ParseOptions};
use crate::import::rejected::InputLine;
use crate::input::{self, Encoding, RecordsLocation, RereadableFile, TableOptions, TableStructure};

/// The documents, and their bytes, that count as the beginning of a file.
const DOCUMENTS_MAX: usize = 1000;
const BYTES_MAX: usize = 8 << 20;

/// Files on disk, and how the import reads them.
#[derive(Clone)]
pub struct FileLookahead {
    pub paths: Vec<PathBuf>,
    pub encoding: Option<Encoding>,
    pub records_location: RecordsLocation,
    pub table_options: TableOptions,
    pub parse_options: ParseOptions,
}

impl FileLookahead {
    /// The path of the list with the documents, unless their format implies it.
    pub fn records_path(&self) -> Option<String> {
        match &self.records_location {
            RecordsLocation::List(path) | RecordsLocation::ListOrAutoDetect(path) => {
                Some(path.join("."))
            }
            RecordsLocation::TopLevel | RecordsLocation::AutoDetect => None,
        }
    }

    /// Opens a file. With `is_glance`, only its beginning determines the types of a table.
    fn open(&self, path: &Path, is_glance: bool, doubts: AmbiguityRecorder) -> Option<InputReader> {
        let table_options = TableOptions {
            whole: Some(RereadableFile {
                path: path.to_owned(),
                encoding: self.encoding,
                sheet: None,
            }),
            is_glance,
            known: self.table_options.known.snapshot(),
            doubts,
            ..self.table_options.clone()
        };
        let parse_options = ParseOptions {
            key_field: None,
            key_hasher: None,
            tracks_position: false,
            reimports_changed_files: false,
            ..self.parse_options.clone()
        };
        let reader = input::open(path, self.encoding, |_| {});
        reader
            .and_then(|it| {
                InputReader::new(
                    it.with_records_location(self.records_location.clone())
                        .with_table_options(table_options),
                    &parse_options,
                )
            })
            .ok()
    }

    /// How the table in a file will be read. Returns the question instead, if there is one.
    pub fn table(&self, path: &Path) -> Result<Option<TableStructure>, Ambiguity> {
        let read = |is_glance| {
            let doubts = AmbiguityRecorder::default();
            let table = self
                .open(path, is_glance, doubts.clone())
                .and_then(|mut it| it.reader.take_table_structure());
            doubts.first().map_or(Ok(table), Err)
        };
        // Later rows can answer a question of the first ones.
        read(true).or_else(|_| read(false))
    }

    /// The documents of a file.
    pub fn items(&self, path: &Path) -> impl Iterator<Item = ImportItem> + use<> {
        let mut pass = self.open(path, true, AmbiguityRecorder::default());
        let next = move || {
            let pass = pass.as_mut()?;
            let (line_number, parsed) = pass.read().ok()??;
            pass.reader.take_user_messages();
            let mut open_batch = OpenBatch::default();
            pass.parser
                .add(
                    &mut open_batch,
                    InputLine { number: line_number, ..InputLine::default() },
                    parsed,
                )
                .ok()?;
            Some(open_batch.batch.items.pop())
        };
        std::iter::from_fn(next).flatten()
    }

    /// The first documents of a file.
    pub fn first_items(&self, path: &Path) -> Vec<ImportItem> {
        let mut bytes = 0;
        let has_room = |item: &ImportItem| {
            let is_wanted = bytes < BYTES_MAX;
            bytes += item.document.len_bytes();
            is_wanted
        };
        self.items(path).take(DOCUMENTS_MAX).take_while(has_room).collect()
    }
}
