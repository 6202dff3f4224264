//! Reads files next to the import, to decide something about them. It ignores errors, because the import itself reports them.

use std::path::{Path, PathBuf};

use crate::import::batches::Open;
use crate::import::parse::{Item, Parse};
use crate::import::pass::Pass;
use crate::import::rejected::InputLine;
use crate::input::{self, Encoding, Place, TableOptions, WholeFile};

/// The documents, and their bytes, that count as the beginning of a file.
const DOCUMENTS_MAX: usize = 1000;
const BYTES_MAX: usize = 8 << 20;

/// Files on disk, and how the import reads them.
pub struct Glance {
    pub paths: Vec<PathBuf>,
    pub encoding: Option<Encoding>,
    pub place: Place,
    pub tables: TableOptions,
    pub parse: Parse,
}

impl Glance {
    /// The path of the list with the documents, unless their format implies it.
    pub fn list(&self) -> Option<String> {
        match &self.place {
            Place::List(path) | Place::Likely(path) => Some(path.join(".")),
            Place::Values | Place::Detected => None,
        }
    }

    /// The documents of a file.
    pub fn items(&self, path: &Path) -> impl Iterator<Item = Item> + use<> {
        let tables = TableOptions {
            whole: Some(WholeFile { path: path.to_owned(), encoding: self.encoding, sheet: None }),
            is_glance: true,
            known: self.tables.known.detached(),
            doubts: Default::default(),
            ..self.tables.clone()
        };
        let parse = Parse {
            key_field: None,
            hasher: None,
            is_tracked: false,
            repeats: false,
            ..self.parse.clone()
        };
        let documents = input::open(path, self.encoding, |_| {});
        let mut pass = documents
            .and_then(|it| Pass::new(it.at(self.place.clone()).tables(tables), &parse))
            .ok();
        let next = move || {
            let pass = pass.as_mut()?;
            let (number, parsed) = pass.read().ok()??;
            pass.documents.take_notes();
            let mut open = Open::default();
            pass.reading
                .add(&mut open, InputLine { number, ..InputLine::default() }, parsed)
                .ok()?;
            Some(open.batch.items.pop())
        };
        std::iter::from_fn(next).flatten()
    }

    /// The first documents of a file.
    pub fn beginning(&self, path: &Path) -> Vec<Item> {
        let mut bytes = 0;
        let has_room = |item: &Item| {
            let is_wanted = bytes < BYTES_MAX;
            bytes += item.document.len_bytes();
            is_wanted
        };
        self.items(path).take(DOCUMENTS_MAX).take_while(has_room).collect()
    }
}
