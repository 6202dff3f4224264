//! How far a file was read.

use serde::{Deserialize, Serialize};

/// Number of documents at the beginning of a file whose positions the state file keeps. They identify the file.
pub const HEAD_DOCUMENTS: usize = 8;

/// A position in a file, after one of its documents. It does not depend on the layout and the compression of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Number of documents before it.
    pub documents: u64,
    /// Hash of these documents (XXH3), which shows whether the file still begins with them.
    pub hash: u64,
    /// Whether the file had no more documents.
    #[serde(default)]
    pub has_ended: bool,
}

impl Position {
    /// Whether the same documents are before both positions.
    pub fn is_at(self, other: Position) -> bool {
        (self.documents, self.hash) == (other.documents, other.hash)
    }
}

/// How far a batch has read a file.
#[derive(Clone, Debug)]
pub struct Reached {
    /// Position of the file among the inputs.
    pub file: usize,
    /// The id of its content.
    pub content: String,
    pub position: Position,
    /// The hashes of the first positions of the content.
    pub head: Vec<u64>,
}
