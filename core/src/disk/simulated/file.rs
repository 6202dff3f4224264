//! A simulated file: the content that processes see, the content on the medium, and the ordered
//! changes between them. Recent syncs are kept too, to simulate disks that acknowledge syncs
//! without doing them.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::disk::content::Content;

/// Number of recent syncs that such a disk may have skipped.
const LIES_MAX: usize = 8;

/// A change of a file, with its number among all changes of the disk.
#[derive(Clone)]
pub(super) struct FileOp {
    pub seq: u64,
    pub change: Change,
}

#[derive(Clone)]
pub(super) enum Change {
    Write { offset: u64, bytes: Arc<[u8]> },
    Resize { len: u64 },
}

impl Change {
    pub fn apply(&self, content: &mut Content) {
        match self {
            Change::Write { offset, bytes } => content.write(*offset, bytes),
            Change::Resize { len } => content.cut(*len),
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct FileNode {
    /// The page cache, which contains all writes.
    pub now: Content,
    /// The medium, which contains all synced writes.
    pub durable: Content,
    /// Changes since the last sync, in order.
    pub pending: Vec<FileOp>,
    /// The medium before `recent_syncs`.
    older: Content,
    /// The changes that each of the last syncs has made durable, oldest first.
    synced: VecDeque<Vec<FileOp>>,
    /// Number of open handles. An unlinked file exists until all are closed.
    pub handles: u32,
}

impl FileNode {
    /// Creates a file whose content is all on the medium.
    pub fn settled(content: Content) -> Self {
        FileNode {
            now: content.clone(),
            durable: content.clone(),
            older: content,
            ..FileNode::default()
        }
    }

    pub fn change(&mut self, seq: u64, change: Change) {
        change.apply(&mut self.now);
        self.pending.push(FileOp { seq, change });
    }

    pub fn sync(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let group = std::mem::take(&mut self.pending);
        group.iter().for_each(|op| op.change.apply(&mut self.durable));
        self.synced.push_back(group);
        if self.synced.len() > LIES_MAX
            && let Some(group) = self.synced.pop_front()
        {
            group.iter().for_each(|op| op.change.apply(&mut self.older));
        }
    }

    /// Simulates a failed sync after which the system marks the pages as clean, so that they are
    /// never written.
    pub fn lose_pending(&mut self) {
        self.pending.clear();
    }

    /// Flips bits of one byte in all states of the file.
    pub fn corrupt(&mut self, offset: u64, mask: u8) {
        for content in [&mut self.now, &mut self.durable, &mut self.older] {
            let mut byte = [0];
            content.peek(offset, &mut byte);
            if offset < content.len() {
                content.put(offset, &[byte[0] ^ mask]);
            }
        }
    }

    pub fn lies_possible(&self) -> usize {
        self.synced.len()
    }

    /// Returns the medium as if the last `count` syncs had done nothing, and all changes since
    /// then.
    pub fn before_lies(&self, count: usize) -> (Content, Vec<&FileOp>) {
        let honest = self.synced.len().saturating_sub(count);
        let mut content = self.older.clone();
        for op in self.synced.iter().take(honest).flatten() {
            op.change.apply(&mut content);
        }
        let ops = self.synced.iter().skip(honest).flatten().chain(&self.pending).collect();
        (content, ops)
    }
}
