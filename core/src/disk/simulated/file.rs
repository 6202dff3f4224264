//! A simulated file: the content that processes see, the content on the medium, and the ordered
//! changes between them. Recent syncs are kept too, to simulate disks that acknowledge syncs
//! without doing them.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::disk::paged_content::PagedContent;

/// Number of recent syncs that such a disk may have skipped.
const SKIPPED_SYNCS_MAX: usize = 8;

/// A change of a file, with its number among all changes of the disk.
#[derive(Clone)]
pub(super) struct FileOp {
    pub seq: u64,
    pub change: FileChange,
}

#[derive(Clone)]
pub(super) enum FileChange {
    Write { offset: u64, bytes: Arc<[u8]> },
    Resize { len: u64 },
}

impl FileChange {
    pub fn apply(&self, content: &mut PagedContent) {
        match self {
            FileChange::Write { offset, bytes } => content.write(*offset, bytes),
            FileChange::Resize { len } => content.set_len(*len),
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct SimFileNode {
    /// The page cache, which contains all writes.
    pub page_cache: PagedContent,
    /// The medium, which contains all synced writes.
    pub durable_content: PagedContent,
    /// Changes since the last sync, in order.
    pub pending_ops: Vec<FileOp>,
    /// The medium before `recent_syncs`.
    before_recent_syncs: PagedContent,
    /// The changes that each of the last syncs has made durable, oldest first.
    recent_syncs: VecDeque<Vec<FileOp>>,
    /// Number of open handles. An unlinked file exists until all are closed.
    pub handle_count: u32,
}

impl SimFileNode {
    /// Creates a file whose content is all on the medium.
    pub fn from_durable(content: PagedContent) -> Self {
        SimFileNode {
            page_cache: content.clone(),
            durable_content: content.clone(),
            before_recent_syncs: content,
            ..SimFileNode::default()
        }
    }

    pub fn apply_change(&mut self, seq: u64, change: FileChange) {
        change.apply(&mut self.page_cache);
        self.pending_ops.push(FileOp { seq, change });
    }

    pub fn sync(&mut self) {
        if self.pending_ops.is_empty() {
            return;
        }
        let synced_ops = std::mem::take(&mut self.pending_ops);
        synced_ops.iter().for_each(|op| op.change.apply(&mut self.durable_content));
        self.recent_syncs.push_back(synced_ops);
        if self.recent_syncs.len() > SKIPPED_SYNCS_MAX
            && let Some(synced_ops) = self.recent_syncs.pop_front()
        {
            synced_ops.iter().for_each(|op| op.change.apply(&mut self.before_recent_syncs));
        }
    }

    /// Simulates a failed sync after which the system marks the pages as clean, so that they are
    /// never written.
    pub fn lose_pending_ops(&mut self) {
        self.pending_ops.clear();
    }

    /// Flips bits of one byte in all states of the file.
    pub fn flip_bits(&mut self, offset: u64, mask: u8) {
        for content in
            [&mut self.page_cache, &mut self.durable_content, &mut self.before_recent_syncs]
        {
            let mut byte = [0];
            content.read_pages(offset, &mut byte);
            if offset < content.len() {
                content.write_pages(offset, &[byte[0] ^ mask]);
            }
        }
    }

    pub fn skippable_sync_count(&self) -> usize {
        self.recent_syncs.len()
    }

    /// Returns the medium as if the last `count` syncs had done nothing, and all changes since
    /// then.
    pub fn content_without_last_syncs(&self, count: usize) -> (PagedContent, Vec<&FileOp>) {
        let effective_syncs = self.recent_syncs.len().saturating_sub(count);
        let mut content = self.before_recent_syncs.clone();
        for op in self.recent_syncs.iter().take(effective_syncs).flatten() {
            op.change.apply(&mut content);
        }
        let ops = self
            .recent_syncs
            .iter()
            .skip(effective_syncs)
            .flatten()
            .chain(&self.pending_ops)
            .collect();
        (content, ops)
    }
}
