//! The parsed documents that are committed together.

use blockdb::Document;

use crate::import::rejected::{InputLine, Rejection};
use crate::import::row::Row;
use crate::import::state::position::{Position, Reached};
use crate::input::Structure;
use crate::setup::Setup;

/// A document and its position in the input.
#[derive(Debug)]
pub struct Item {
    /// The line in which the document begins.
    pub line: InputLine,
    /// Its number among the documents of the file, from 1.
    pub number: u64,
    /// A place in the file that does not depend on options: the line of a row, and otherwise `number`.
    pub position: u64,
    /// The key, if the input contains it.
    pub key: Option<String>,
    /// The revision number, if the input contains records; otherwise 1.
    pub revision: u64,
    /// Whether the input numbers its revisions, as an export does.
    pub is_numbered: bool,
    /// Whether the export may have left out earlier revisions.
    pub is_partial: bool,
    pub document: Document,
    /// The cells, if the input is a table that is compared with stored records.
    pub row: Option<Box<Row>>,
}

impl Item {
    /// The key, unless it is missing or invalid.
    pub fn valid_key(&self) -> Option<&str> {
        self.key.as_deref().filter(|key| blockdb::document::validate_key(key).is_ok())
    }

    /// Whether the item comes from an export with all revisions, so that it keeps its number.
    pub fn is_whole(&self) -> bool {
        self.is_numbered && !self.is_partial
    }

    /// Whether the item is a row of a table with the column `$key`.
    pub fn is_exported_row(&self) -> bool {
        self.row.as_ref().is_some_and(|row| row.is_export())
    }
}

/// Documents to be committed together.
#[derive(Debug, Default)]
pub struct Batch {
    pub items: Vec<Item>,
    /// Rejected documents.
    pub rejected: Vec<Rejection>,
    /// The line in which the last document of the batch begins.
    pub last_line: u64,
    /// Number of rounded decimals.
    pub rounded: u64,
    /// The field that contains the key.
    pub key_field: Option<String>,
    /// Whether keys are hashes of several fields, or of whole documents.
    pub has_content_keys: bool,
    /// The first table that begins in this batch.
    pub table: Option<Box<Structure>>,
    /// Notes for the user about the inputs.
    pub notes: Vec<String>,
    /// Names of the formats of the inputs.
    pub formats: Vec<&'static str>,
    /// The position in each file after its last document in the batch, if positions are stored.
    pub reached: Vec<Reached>,
    /// How the tables are read that begin in this batch, by the id of their content, if positions are stored.
    pub tables: Vec<(String, Structure)>,
    /// The setup of the exported collection, if the batch has the first record of an export.
    pub setup: Option<Box<Setup>>,
    /// Size of the encoded documents.
    pub bytes: usize,
}

/// The content of a batch at one moment.
#[derive(Debug)]
pub struct Mark {
    items: usize,
    rejected: usize,
    rounded: u64,
    reached: usize,
    bytes: usize,
}

impl Batch {
    /// Number of documents, including the rejected ones.
    pub fn len(&self) -> usize {
        self.items.len() + self.rejected.len()
    }

    /// Whether there is nothing to store or to report.
    pub fn is_empty(&self) -> bool {
        self.len() == 0 && self.reached.is_empty()
    }

    /// Adds a note, unless it is there.
    pub fn note(&mut self, sentence: String) {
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

    /// Sets the position after the last document of a file. `content` is the id of its content.
    pub fn reach(&mut self, file: usize, content: &str, position: Position, head: &[u64]) {
        match self.reached.last_mut() {
            Some(last) if last.file == file => {
                last.position = position;
                head.clone_into(&mut last.head);
            }
            _ => {
                let content = content.to_owned();
                let head = head.to_vec();
                self.reached.push(Reached { file, content, position, head });
            }
        }
    }

    /// Marks the present end of the batch.
    pub fn mark(&self) -> Mark {
        Mark {
            items: self.items.len(),
            rejected: self.rejected.len(),
            rounded: self.rounded,
            reached: self.reached.len(),
            bytes: self.bytes,
        }
    }

    /// Removes everything after `mark`.
    pub fn cut(&mut self, mark: &Mark) {
        self.items.truncate(mark.items);
        self.rejected.truncate(mark.rejected);
        self.reached.truncate(mark.reached);
        self.rounded = mark.rounded;
        self.bytes = mark.bytes;
    }
}
