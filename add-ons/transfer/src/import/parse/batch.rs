//! The parsed documents that are committed together.

use blockdb::Document;

use crate::collection_setup::CollectionSetup;
use crate::import::identity::{RowComparison, RowHash};
use crate::import::rejected::{InputLine, Rejection};
use crate::import::row::TableRow;
use crate::import::state_file::position::{DocumentPosition, FileProgress};
use crate::input::TableStructure;

/// A document and its position in the input.
#[derive(Debug)]
pub struct ImportItem {
    /// The line in which the document begins.
    pub line: InputLine,
    /// Its number among the documents of the file, from 1.
    pub document_number: u64,
    /// A place in the file that does not depend on options: the line of a row, and otherwise `number`.
    pub stable_position: u64,
    /// The key, if the input contains it.
    pub key: Option<String>,
    /// The revision number, if the input contains records; otherwise 1.
    pub revision: u64,
    /// Whether the input numbers its revisions, as an export does.
    pub has_revision_number: bool,
    /// Whether the export may have left out earlier revisions.
    pub is_from_partial_export: bool,
    pub document: Document,
    /// The fields by which the document is compared with records that have other keys.
    pub comparison: RowComparison,
    /// The source of the key, if that is a hash of values.
    pub row_hash: Option<RowHash>,
    /// The cells, if the input is a table that is compared with stored records.
    pub row: Option<Box<TableRow>>,
}

impl ImportItem {
    /// The key, unless it is missing or invalid.
    pub fn valid_key(&self) -> Option<&str> {
        self.key.as_deref().filter(|key| blockdb::document::validate_key(key).is_ok())
    }

    /// Whether the item comes from an export with all revisions, so that it keeps its number.
    pub fn is_from_full_export(&self) -> bool {
        self.has_revision_number && !self.is_from_partial_export
    }

    /// Whether the item is a row of a table with the column `$key`.
    pub fn is_exported_row(&self) -> bool {
        self.row.as_ref().is_some_and(|row| row.is_export())
    }
}

/// Documents to be committed together.
#[derive(Debug, Default)]
pub struct ImportBatch {
    pub items: Vec<ImportItem>,
    /// Rejected documents.
    pub rejected: Vec<Rejection>,
    /// The line in which the last document of the batch begins.
    pub last_line: u64,
    /// Number of rounded decimals.
    pub rounded_count: u64,
    /// The field that contains the key.
    pub key_field: Option<String>,
    /// Whether keys are hashes of several fields, or of whole documents.
    pub has_content_keys: bool,
    /// The first table that begins in this batch.
    pub first_table: Option<Box<TableStructure>>,
    /// Notes for the user about the inputs.
    pub notes: Vec<String>,
    /// Names of the formats of the inputs.
    pub formats: Vec<&'static str>,
    /// The position in each file after its last document in the batch, if positions are stored.
    pub file_progress: Vec<FileProgress>,
    /// How the tables are read that begin in this batch, by the id of their content, if positions are stored.
    pub tables_by_content_id: Vec<(String, TableStructure)>,
    /// The setup of the exported collection, if the batch has the first record of an export.
    pub setup: Option<Box<CollectionSetup>>,
    /// Size of the encoded documents.
    pub bytes: usize,
}

/// The content of a batch at one moment.
#[derive(Debug)]
pub struct BatchSavepoint {
    item_count: usize,
    rejected_count: usize,
    rounded_count: u64,
    file_progress_count: usize,
    bytes: usize,
}

impl ImportBatch {
    /// Number of documents, including the rejected ones.
    pub fn len(&self) -> usize {
        self.items.len() + self.rejected.len()
    }

    /// Whether there is nothing to store or to report.
    pub fn is_empty(&self) -> bool {
        self.len() == 0 && self.file_progress.is_empty()
    }

    /// Adds a note, unless it is there.
    pub fn add_note(&mut self, sentence: String) {
        if !self.notes.contains(&sentence) {
            self.notes.push(sentence);
        }
    }

    /// Adds the name of a format, unless it is there.
    pub fn add_format(&mut self, name: &'static str) {
        if !self.formats.contains(&name) {
            self.formats.push(name);
        }
    }

    /// Sets the position after the last document of a file. `content_id` is the id of its content. `head_hashes`
    /// are the hashes at its first documents, by which a state file recognises the input.
    pub fn set_file_progress(
        &mut self,
        file_index: usize,
        content_id: &str,
        position: DocumentPosition,
        head_hashes: &[u64],
    ) {
        match self.file_progress.last_mut() {
            Some(last) if last.file_index == file_index => {
                last.position = position;
                head_hashes.clone_into(&mut last.head_hashes);
            }
            _ => {
                let content_id = content_id.to_owned();
                let head_hashes = head_hashes.to_vec();
                self.file_progress.push(FileProgress {
                    file_index,
                    content_id,
                    position,
                    head_hashes,
                });
            }
        }
    }

    /// Marks the present end of the batch.
    pub fn savepoint(&self) -> BatchSavepoint {
        BatchSavepoint {
            item_count: self.items.len(),
            rejected_count: self.rejected.len(),
            rounded_count: self.rounded_count,
            file_progress_count: self.file_progress.len(),
            bytes: self.bytes,
        }
    }

    /// Removes everything after `savepoint`.
    pub fn rollback_to(&mut self, savepoint: &BatchSavepoint) {
        self.items.truncate(savepoint.item_count);
        self.rejected.truncate(savepoint.rejected_count);
        self.file_progress.truncate(savepoint.file_progress_count);
        self.rounded_count = savepoint.rounded_count;
        self.bytes = savepoint.bytes;
    }
}
