//! What earlier imports with a state file have stored. A *content* is the sequence of documents of one file. It keeps its
//! identity when the file grows, or is renamed, copied or compressed. A file is compared with all contents while it is read:
//!
//! | the file | result |
//! |---|---|
//! | begins with all documents of a content | it continues the longest such content |
//! | ends within a content | it is an older copy, and has nothing new |
//! | begins like the content that its name had, but differs later | it was changed |
//! | any other | it is a new content |
//!
//! A few equal documents prove little. Then `sibling_files.rs` looks at the other files.

use std::collections::{HashMap, HashSet};

// The *head* of a content is its first `IDENTIFYING_DOCUMENT_COUNT` documents. Their hashes identify it.
use super::position::{DocumentPosition, IDENTIFYING_DOCUMENT_COUNT};
use crate::files::FileStamp;

/// The documents of one file, as far as they were imported.
#[derive(Clone, Debug, Default)]
pub struct FileContent {
    /// Identifies the content in the state file.
    pub id: String,
    /// Everything before this position is stored.
    pub stored_position: DocumentPosition,
    /// The end of the last batch, which an interrupted import may not have committed.
    pub sent_position: DocumentPosition,
    /// The hashes of the positions after its first documents. Empty in the state files of earlier builds.
    pub head_hashes: Vec<u64>,
    /// Length and time of the file that was read last.
    pub stamp: FileStamp,
    /// The complete paths of the files that had this content.
    pub paths: Vec<String>,
}

/// All contents of a state file, and those that the present import has added.
#[derive(Debug, Default)]
pub struct ContentIndex {
    entries: Vec<FileContent>,
    /// The contents by the number of documents and the hash at their ends.
    by_end_position: HashMap<(u64, u64), Vec<usize>>,
    /// The longest content for each hash of a head.
    longest_by_head_hash: HashMap<u64, usize>,
    /// Number of documents in the longest content without a head. Any file could be this content.
    headless_document_count: u64,
    /// The content that each path had when the import began.
    by_path: HashMap<String, usize>,
    /// The contents whose files have changed since the last import.
    replaced: HashSet<usize>,
    /// The number in the last id.
    last_id: u64,
}

/// The comparison of one file with all contents.
#[derive(Debug)]
pub struct ContentSearch {
    /// No content that agrees with the file so far has more documents.
    documents_max: u64,
    /// The contents with which the file begins. The longest one is last.
    prefix_matches: Vec<usize>,
    /// The position after the last document that was not rejected, if all documents so far can be part of a content.
    pub matched_position: DocumentPosition,
}

impl ContentIndex {
    /// `changed` has the paths of the files that are read, because they are not as the last import has left them.
    pub fn new(entries: Vec<FileContent>, changed: &HashSet<&str>) -> Self {
        let mut contents = ContentIndex { entries, ..ContentIndex::default() };
        for content_index in 0..contents.entries.len() {
            contents.add_to_lookups(content_index);
            let content = &contents.entries[content_index];
            let number = content.id.strip_prefix('#').and_then(|number| number.parse().ok());
            contents.last_id = contents.last_id.max(number.unwrap_or_default());
            if content.head_hashes.is_empty() {
                contents.headless_document_count =
                    contents.headless_document_count.max(content.sent_position.documents);
            }
            for path in &content.paths {
                contents.by_path.insert(path.clone(), content_index);
                if changed.contains(path.as_str()) {
                    contents.replaced.insert(content_index);
                }
            }
        }
        contents
    }

    fn add_to_lookups(&mut self, content_index: usize) {
        let content = &self.entries[content_index];
        for end in
            [content.stored_position, content.sent_position].iter().filter(|end| end.documents > 0)
        {
            let content_indices =
                self.by_end_position.entry((end.documents, end.hash)).or_default();
            if !content_indices.contains(&content_index) {
                content_indices.push(content_index);
            }
        }
        for hash in &content.head_hashes {
            let longest = self.longest_by_head_hash.entry(*hash).or_insert(content_index);
            if self.entries[*longest].sent_position.documents < content.sent_position.documents {
                *longest = content_index;
            }
        }
    }

    pub fn get(&self, content_index: usize) -> &FileContent {
        &self.entries[content_index]
    }

    /// Adds a content without documents.
    pub fn add(&mut self) -> usize {
        self.last_id += 1;
        self.entries
            .push(FileContent { id: format!("#{}", self.last_id), ..FileContent::default() });
        self.entries.len() - 1
    }

    /// Notes that the file at `path` was read up to `position`. Batches are committed in order, so for all later files these
    /// documents are stored.
    pub fn advance(
        &mut self,
        content_index: usize,
        position: DocumentPosition,
        head_hashes: Vec<u64>,
        path: &str,
    ) {
        let content = &mut self.entries[content_index];
        content.stored_position = position;
        content.sent_position = position;
        content.head_hashes = head_hashes;
        content.paths.push(path.to_owned());
        self.add_to_lookups(content_index);
    }

    /// The content that the file at `path` had when the import began.
    pub fn find_by_path(&self, path: &str) -> Option<usize> {
        self.by_path.get(path).copied()
    }

    /// Begins the comparison of a file.
    pub fn begin_search(&self) -> ContentSearch {
        ContentSearch {
            documents_max: 0,
            prefix_matches: Vec::new(),
            matched_position: DocumentPosition::default(),
        }
    }

    /// Compares the next document of a file, which ends at `position`. Returns false if it is not part of any content.
    pub fn match_next_document(
        &self,
        search: &mut ContentSearch,
        position: DocumentPosition,
        is_rejected: bool,
    ) -> bool {
        // A rejected document may be the incomplete end of a copy.
        let may_be_truncated = is_rejected && position.documents <= search.documents_max;
        if position.documents <= IDENTIFYING_DOCUMENT_COUNT as u64 {
            let longest = self
                .longest_by_head_hash
                .get(&position.hash)
                .map(|content_index| &self.entries[*content_index]);
            search.documents_max = longest.map_or(0, |content| content.sent_position.documents);
        }
        let is_end = |content_index: &&usize| {
            let content = &self.entries[**content_index];
            content.stored_position.has_same_prefix(position)
                || content.sent_position.has_same_prefix(position)
        };
        let content_indices = self.by_end_position.get(&(position.documents, position.hash));
        search.prefix_matches.extend(content_indices.into_iter().flatten().filter(is_end));
        let is_known = position.documents <= search.documents_max.max(self.headless_document_count);
        if is_known && !is_rejected {
            search.matched_position = position;
        }
        is_known || may_be_truncated
    }

    /// The longest content with this head.
    pub fn longest_with_head(&self, head_hashes: &[u64]) -> Option<usize> {
        let content_index = *self.longest_by_head_hash.get(head_hashes.last()?)?;
        self.entries[content_index].head_hashes.starts_with(head_hashes).then_some(content_index)
    }

    /// Whether the file at `path` is the one that had this content, or was made from it by a rotation. Otherwise it is a later
    /// export that returns to earlier values.
    pub fn is_same_file(&self, content_index: usize, path: &str, stamp: FileStamp) -> bool {
        let content = &self.entries[content_index];
        let has_same_time = content.stamp.modified_us == stamp.modified_us;
        self.find_by_path(path) == Some(content_index)
            || self.replaced.contains(&content_index)
            || (has_same_time && !content.paths.is_empty())
    }
}

impl ContentSearch {
    /// The contents with which the file begins, from the longest to the shortest.
    pub fn prefix_matches(&self) -> impl Iterator<Item = usize> {
        self.prefix_matches.iter().rev().copied()
    }
}

impl FileContent {
    /// Whether a file with this head has the same beginning: all of the head, or most documents of a shorter content. Many logs
    /// begin with the same line, so a few equal documents are not enough.
    pub fn begins_like(&self, head_hashes: &[u64]) -> bool {
        let equal_count = self.common_prefix_len(head_hashes);
        equal_count == IDENTIFYING_DOCUMENT_COUNT
            || equal_count as u64 * 2 > self.sent_position.documents
    }

    /// Number of documents at the beginning of this head that the content has, too.
    pub fn common_prefix_len(&self, head_hashes: &[u64]) -> usize {
        self.head_hashes.iter().zip(head_hashes).take_while(|(own, other)| own == other).count()
    }
}
