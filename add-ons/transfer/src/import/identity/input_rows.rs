//! Reads the rows of an import a second time, in the form in which they are stored.

use crate::import::Conversions;
use crate::import::decision::FileLookahead;
use crate::import::parse::{ImportBatch, ImportItem};

/// The files of an import, and what it does to their documents.
#[derive(Clone)]
pub struct InputRows {
    pub lookahead: FileLookahead,
    pub conversions: Conversions,
}

impl InputRows {
    pub fn file_count(&self) -> usize {
        self.lookahead.paths.len()
    }

    pub fn file_name(&self, file_index: usize) -> String {
        self.lookahead.paths[file_index].display().to_string()
    }

    /// The rows of one file, without their keys.
    pub fn of_file(&self, file_index: usize) -> impl Iterator<Item = ImportItem> {
        self.lookahead.items(&self.lookahead.paths[file_index]).filter_map(move |mut item| {
            item.line.file_index = file_index;
            let mut batch = ImportBatch { items: vec![item], ..Default::default() };
            self.conversions.apply(&mut batch);
            batch.items.pop()
        })
    }
}
