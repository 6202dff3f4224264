//! How far a file was read.

use serde::{Deserialize, Serialize};

/// Number of documents at the beginning of a file whose positions the state file keeps. They identify the file.
pub const IDENTIFYING_DOCUMENT_COUNT: usize = 8;

/// A position in a file, after one of its documents. It does not depend on the layout and the compression of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentPosition {
    /// Number of documents before it.
    pub documents: u64,
    /// Hash of these documents (XXH3), which shows whether the file still begins with them.
    pub hash: u64,
    /// Whether the file had no more documents.
    #[serde(default)]
    pub has_ended: bool,
}

impl DocumentPosition {
    /// Whether the same documents are before both positions.
    pub fn has_same_prefix(self, other: DocumentPosition) -> bool {
        (self.documents, self.hash) == (other.documents, other.hash)
    }
}

/// How far a batch has read a file.
#[derive(Clone, Debug)]
pub struct FileProgress {
    /// Position of the file among the inputs.
    pub file_index: usize,
    /// The id of its content.
    pub content_id: String,
    pub position: DocumentPosition,
    /// The hashes of the first positions of the content.
    pub head_hashes: Vec<u64>,
}
