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
//! A few equal documents prove little. Then `neighbours.rs` looks at the other files.

use std::collections::{HashMap, HashSet};

use super::position::{HEAD_DOCUMENTS, Position};
use crate::files::Stamp;

/// The documents of one file, as far as they were imported.
#[derive(Clone, Debug, Default)]
pub struct Content {
    /// Identifies the content in the state file.
    pub id: String,
    /// Everything before this position is stored.
    pub stored: Position,
    /// The end of the last batch, which an interrupted import may not have committed.
    pub sent: Position,
    /// The hashes of the positions after its first documents. Empty in the state files of earlier builds.
    pub head: Vec<u64>,
    /// Length and time of the file that was read last.
    pub stamp: Stamp,
    /// The complete paths of the files that had this content.
    pub paths: Vec<String>,
}

/// All contents of a state file, and those that the present import has added.
#[derive(Debug, Default)]
pub struct Contents {
    all: Vec<Content>,
    /// The contents by the number of documents and the hash at their ends.
    ends: HashMap<(u64, u64), Vec<usize>>,
    /// The longest content for each hash of a head.
    longest: HashMap<u64, usize>,
    /// Number of documents in the longest content without a head. Any file could be this content.
    headless_documents: u64,
    /// The content that each path had when the import began.
    names: HashMap<String, usize>,
    /// The contents whose files have changed since the last import.
    replaced: HashSet<usize>,
    /// The number in the last id.
    last_id: u64,
}

/// The comparison of one file with all contents.
#[derive(Debug)]
pub struct Search {
    /// No content that agrees with the file so far has more documents.
    documents_max: u64,
    /// The contents with which the file begins. The longest one is last.
    found: Vec<usize>,
    /// The position after the last document that was not rejected, if all documents so far can be part of a content.
    pub agreed: Position,
}

impl Contents {
    /// `changed` has the paths of the files that are read, because they are not as the last import has left them.
    pub fn new(all: Vec<Content>, changed: &HashSet<&str>) -> Self {
        let mut contents = Contents { all, ..Contents::default() };
        for place in 0..contents.all.len() {
            contents.index(place);
            let content = &contents.all[place];
            let number = content.id.strip_prefix('#').and_then(|number| number.parse().ok());
            contents.last_id = contents.last_id.max(number.unwrap_or_default());
            if content.head.is_empty() {
                contents.headless_documents =
                    contents.headless_documents.max(content.sent.documents);
            }
            for path in &content.paths {
                contents.names.insert(path.clone(), place);
                if changed.contains(path.as_str()) {
                    contents.replaced.insert(place);
                }
            }
        }
        contents
    }

    fn index(&mut self, place: usize) {
        let content = &self.all[place];
        for end in [content.stored, content.sent].iter().filter(|end| end.documents > 0) {
            let places = self.ends.entry((end.documents, end.hash)).or_default();
            if !places.contains(&place) {
                places.push(place);
            }
        }
        for hash in &content.head {
            let longest = self.longest.entry(*hash).or_insert(place);
            if self.all[*longest].sent.documents < content.sent.documents {
                *longest = place;
            }
        }
    }

    pub fn get(&self, place: usize) -> &Content {
        &self.all[place]
    }

    /// Adds a content without documents.
    pub fn add(&mut self) -> usize {
        self.last_id += 1;
        self.all.push(Content { id: format!("#{}", self.last_id), ..Content::default() });
        self.all.len() - 1
    }

    /// Notes that the file at `path` was read up to `position`. Batches are committed in order, so for all later files these
    /// documents are stored.
    pub fn advance(&mut self, place: usize, position: Position, head: Vec<u64>, path: &str) {
        let content = &mut self.all[place];
        content.stored = position;
        content.sent = position;
        content.head = head;
        content.paths.push(path.to_owned());
        self.index(place);
    }

    /// The content that the file at `path` had when the import began.
    pub fn named(&self, path: &str) -> Option<usize> {
        self.names.get(path).copied()
    }

    /// Begins the comparison of a file.
    pub fn search(&self) -> Search {
        Search { documents_max: 0, found: Vec::new(), agreed: Position::default() }
    }

    /// Compares the next document of a file, which ends at `position`. Returns false if it is not part of any content.
    pub fn compare(&self, search: &mut Search, position: Position, is_rejected: bool) -> bool {
        // A rejected document may be the incomplete end of a copy.
        let may_be_cut = is_rejected && position.documents <= search.documents_max;
        if position.documents <= HEAD_DOCUMENTS as u64 {
            let longest = self.longest.get(&position.hash).map(|place| &self.all[*place]);
            search.documents_max = longest.map_or(0, |content| content.sent.documents);
        }
        let is_end = |place: &&usize| {
            let content = &self.all[**place];
            content.stored.is_at(position) || content.sent.is_at(position)
        };
        let places = self.ends.get(&(position.documents, position.hash));
        search.found.extend(places.into_iter().flatten().filter(is_end));
        let is_known = position.documents <= search.documents_max.max(self.headless_documents);
        if is_known && !is_rejected {
            search.agreed = position;
        }
        is_known || may_be_cut
    }

    /// The longest content with this head.
    pub fn longest(&self, head: &[u64]) -> Option<usize> {
        let place = *self.longest.get(head.last()?)?;
        self.all[place].head.starts_with(head).then_some(place)
    }

    /// Whether the file at `path` is the one that had this content, or was made from it by a rotation. Otherwise it is a later
    /// export that returns to earlier values.
    pub fn is_same_file(&self, place: usize, path: &str, stamp: Stamp) -> bool {
        let content = &self.all[place];
        let has_same_time = content.stamp.modified_us == stamp.modified_us;
        self.named(path) == Some(place)
            || self.replaced.contains(&place)
            || (has_same_time && !content.paths.is_empty())
    }
}

impl Search {
    /// The contents with which the file begins, from the longest to the shortest.
    pub fn found(&self) -> impl Iterator<Item = usize> {
        self.found.iter().rev().copied()
    }
}

impl Content {
    /// Whether a file with this head has the same beginning: all of the head, or most documents of a shorter content. Many logs
    /// begin with the same line, so a few equal documents are not enough.
    pub fn begins_like(&self, head: &[u64]) -> bool {
        let equal = self.shared(head);
        equal == HEAD_DOCUMENTS || equal as u64 * 2 > self.sent.documents
    }

    /// Number of documents at the beginning of this head that the content has, too.
    pub fn shared(&self, head: &[u64]) -> usize {
        self.head.iter().zip(head).take_while(|(own, other)| own == other).count()
    }
}
