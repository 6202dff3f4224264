//! Builds the content of a disk after a power loss: the last synced state, plus a part of the
//! pending changes that the seed selects. Each mode adds another kind of loss to the previous one.
//!
//! The medium writes whole sectors of 512 bytes. A byte without an unsynced change is never
//! damaged, even if its neighbours are (SQLite calls this powersafe overwrite). The only exception
//! is a disk that acknowledged a sync without doing it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::directory_tree::{DirOp, DirectoryTree, Folders, InodeId};
use super::file::{FileChange, FileOp, SimFileNode};
use crate::disk::paged_content::PagedContent;
use crate::host::simulated::SeededRng;

/// The unit that a medium writes as a whole, unless the write is torn.
pub const SECTOR_BYTES: u64 = 512;

/// Which data a power loss may destroy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashMode {
    /// Changes of files and folders reach the medium in order. A prefix of them survives.
    OrderedPrefix,
    /// Any subset of unsynced sectors survives, each in any of its states, and the file has any of
    /// its lengths. All directory entries survive.
    LostSectors,
    /// Like `LostSectors`, but one sector is torn. It is partly old and partly new, or ends with zeros,
    /// random or old bytes, which may extend to the end of its write.
    TornSector,
    /// Like `TornSector`, but unsynced directory entries can be lost. New files disappear, unlinked files
    /// return, and renames are undone, which restores the files they replaced.
    LostDirEntries,
    /// Like `LostDirEntries`, but for some files the last syncs had no effect. Data can be lost then, and the
    /// only requirement is that the damage is detected.
    LostSyncs,
}

impl CrashMode {
    /// The modes in which every sync is effective. Acknowledged data survives all of them.
    pub const WITH_RELIABLE_SYNC: [CrashMode; 4] = [
        CrashMode::OrderedPrefix,
        CrashMode::LostSectors,
        CrashMode::TornSector,
        CrashMode::LostDirEntries,
    ];
}

/// Builds a disk as it may look after a power loss.
pub(super) fn build_crash_image(tree: &DirectoryTree, mode: CrashMode, seed: u64) -> DirectoryTree {
    let mut rng = SeededRng::new(seed);
    if mode == CrashMode::OrderedPrefix {
        return ordered_prefix_image(tree, &mut rng);
    }
    let folders = match mode {
        CrashMode::LostDirEntries | CrashMode::LostSyncs => {
            folders_with_random_changes(tree, &mut rng)
        }
        _ => folders_up_to_seq(tree, u64::MAX),
    };
    let files = tree.reachable_files(&folders);
    let skipped_syncs = if mode == CrashMode::LostSyncs {
        choose_skipped_syncs(tree, &files, &mut rng)
    } else {
        BTreeMap::new()
    };
    let torn_file = if mode == CrashMode::LostSectors {
        None
    } else {
        choose_torn_file(tree, &files, &skipped_syncs, &mut rng)
    };
    tree.after_crash(folders, |inode| {
        let file = &tree.files[&inode];
        let (base, ops) = match skipped_syncs.get(&inode) {
            Some(&count) => file.content_without_last_syncs(count),
            None => (file.durable_content.clone(), file.pending_ops.iter().collect()),
        };
        if ops.is_empty() {
            return base;
        }
        let unsynced = UnsyncedFile::new(base, &ops);
        let mut content = unsynced.surviving_content(&mut rng);
        if torn_file == Some(inode) {
            unsynced.tear(&mut content, &mut rng);
        }
        content
    })
}

fn ordered_prefix_image(tree: &DirectoryTree, rng: &mut SeededRng) -> DirectoryTree {
    let file_seqs = tree.files.values().flat_map(|file| &file.pending_ops).map(|op| op.seq);
    let mut seqs: Vec<u64> = file_seqs.chain(tree.pending_ops.iter().map(|op| op.seq)).collect();
    seqs.sort_unstable();
    let surviving_count = rng.next_below(seqs.len() as u64 + 1) as usize;
    let last_seq = surviving_count.checked_sub(1).map_or(0, |index| seqs[index]);
    tree.after_crash(folders_up_to_seq(tree, last_seq), |inode| {
        let file = &tree.files[&inode];
        let mut content = file.durable_content.clone();
        let surviving_ops = file.pending_ops.iter().take_while(|op| op.seq <= last_seq);
        surviving_ops.for_each(|op| op.change.apply(&mut content));
        content
    })
}

/// The folders with all changes up to number `last_seq`.
fn folders_up_to_seq(tree: &DirectoryTree, last_seq: u64) -> Folders {
    let mut folders = tree.durable_folders.clone();
    tree.pending_ops.iter().take_while(|op| op.seq <= last_seq).for_each(|op| folders.apply(op));
    folders
}

/// The folders with a random subset of their changes. A change is included only with all earlier
/// changes it depends on.
fn folders_with_random_changes(tree: &DirectoryTree, rng: &mut SeededRng) -> Folders {
    let mut folders = tree.durable_folders.clone();
    let survival_eighths = [0, 2, 4, 6, 8][rng.next_below(5) as usize];
    let mut lost_ops: Vec<&DirOp> = Vec::new();
    for op in &tree.pending_ops {
        if rng.chance(survival_eighths, 8) && !lost_ops.iter().any(|earlier| op.depends_on(earlier))
        {
            folders.apply(op);
        } else {
            lost_ops.push(op);
        }
    }
    folders
}

/// Selects files and the number of their last syncs that had no effect. Selects at least one file
/// if any file was synced.
fn choose_skipped_syncs(
    tree: &DirectoryTree,
    files: &[InodeId],
    rng: &mut SeededRng,
) -> BTreeMap<InodeId, usize> {
    let was_synced = |inode: &&InodeId| tree.files[inode].skippable_sync_count() > 0;
    let synced: Vec<InodeId> = files.iter().filter(was_synced).copied().collect();
    let forced_index = rng.next_below(synced.len() as u64) as usize;
    let mut skipped_syncs = BTreeMap::new();
    for (index, inode) in synced.into_iter().enumerate() {
        if index == forced_index || rng.chance(1, 2) {
            let skippable_count = tree.files[&inode].skippable_sync_count() as u64;
            skipped_syncs.insert(inode, 1 + rng.next_below(skippable_count) as usize);
        }
    }
    skipped_syncs
}

/// Selects the file that gets a torn sector, among those with unsynced changes.
fn choose_torn_file(
    tree: &DirectoryTree,
    files: &[InodeId],
    skipped_syncs: &BTreeMap<InodeId, usize>,
    rng: &mut SeededRng,
) -> Option<InodeId> {
    let is_unsynced = |inode: &&InodeId| {
        let file: &SimFileNode = &tree.files[inode];
        !file.pending_ops.is_empty() || skipped_syncs.contains_key(inode)
    };
    let candidates: Vec<InodeId> = files.iter().filter(is_unsynced).copied().collect();
    candidates.get(rng.next_below(candidates.len() as u64) as usize).copied()
}

/// A change as bytes that cover a range of the file. `None` means zeros, after the file was truncated there.
struct Overlay<'a> {
    range: Range<u64>,
    bytes: Option<&'a [u8]>,
}

impl Overlay<'_> {
    /// Applies the part of this change that is inside `within` to `content`.
    fn apply(&self, content: &mut PagedContent, within: &Range<u64>) {
        let start = self.range.start.max(within.start);
        let end = self.range.end.min(within.end);
        if start >= end {
            return;
        }
        match self.bytes {
            Some(bytes) => {
                let source_offset = (start - self.range.start) as usize;
                content.write_pages(
                    start,
                    &bytes[source_offset..source_offset + (end - start) as usize],
                );
            }
            None => content.zero_range(start, end),
        }
    }

    fn sectors(&self) -> Range<u64> {
        if self.range.is_empty() {
            return 0..0;
        }
        self.range.start / SECTOR_BYTES..self.range.end.div_ceil(SECTOR_BYTES)
    }
}

/// The unsynced changes of a file, and the content that is certainly on the medium.
struct UnsyncedFile<'a> {
    durable_content: PagedContent,
    overlays: Vec<Overlay<'a>>,
    /// The length before all changes and after each of them.
    lengths: Vec<u64>,
}

impl<'a> UnsyncedFile<'a> {
    fn new(base: PagedContent, ops: &[&'a FileOp]) -> Self {
        let mut len = base.len();
        let mut lengths = vec![len];
        let mut overlays = Vec::with_capacity(ops.len());
        for op in ops {
            let overlay = match &op.change {
                FileChange::Write { offset, bytes } => {
                    Overlay { range: *offset..*offset + bytes.len() as u64, bytes: Some(bytes) }
                }
                FileChange::Resize { len: new_len } => {
                    Overlay { range: *new_len..len.max(*new_len), bytes: None }
                }
            };
            len = match &op.change {
                FileChange::Write { bytes, .. } if bytes.is_empty() => len,
                FileChange::Write { .. } => len.max(overlay.range.end),
                FileChange::Resize { len } => *len,
            };
            overlays.push(overlay);
            lengths.push(len);
        }
        UnsyncedFile { durable_content: base, overlays, lengths }
    }

    fn last_len(&self) -> u64 {
        self.lengths.last().copied().unwrap_or(self.durable_content.len())
    }

    /// Returns the file with some of its changes. All changes, none, and a prefix are chosen often,
    /// because most recovery errors occur in these cases.
    fn surviving_content(&self, rng: &mut SeededRng) -> PagedContent {
        let changed_sector_eighths = match rng.next_below(8) {
            0 => return self.content_after_changes(0),
            1 => return self.content_after_changes(self.overlays.len()),
            2 => {
                return self
                    .content_after_changes(rng.next_below(self.overlays.len() as u64 + 1) as usize);
            }
            draw => [1, 4, 7][draw as usize % 3],
        };
        let (change_count, len) = self.random_len(rng);
        let mut content = self.durable_content.clone();
        self.apply_random_sectors(&mut content, change_count, changed_sector_eighths, rng);
        content.set_len(len);
        content
    }

    fn content_after_changes(&self, count: usize) -> PagedContent {
        let mut content = self.durable_content.clone();
        self.overlays[..count]
            .iter()
            .for_each(|overlay| overlay.apply(&mut content, &overlay.range));
        content.set_len(self.lengths[count]);
        content
    }

    /// Applies to each sector some, all or none of its changes. Zeros from a truncation are applied only if it is
    /// among the first `change_count` changes, which give the length. `changed_sector_eighths` of 8 sectors get changes.
    fn apply_random_sectors(
        &self,
        content: &mut PagedContent,
        change_count: usize,
        changed_sector_eighths: u64,
        rng: &mut SeededRng,
    ) {
        let mut overlays: Vec<&Overlay> = self.overlays[..change_count].iter().collect();
        overlays
            .extend(self.overlays[change_count..].iter().filter(|overlay| overlay.bytes.is_some()));
        let mut changes_by_sector: BTreeMap<u64, u32> = BTreeMap::new();
        for sector in overlays.iter().flat_map(|overlay| overlay.sectors()) {
            *changes_by_sector.entry(sector).or_default() += 1;
        }
        for surviving_change_count in changes_by_sector.values_mut() {
            if !rng.chance(changed_sector_eighths, 8) {
                *surviving_change_count = 0;
            } else if *surviving_change_count > 1 && rng.chance(1, 4) {
                *surviving_change_count = rng.next_below(u64::from(*surviving_change_count)) as u32;
            }
        }
        for overlay in overlays {
            for sector in overlay.sectors() {
                if let Some(remaining) =
                    changes_by_sector.get_mut(&sector).filter(|remaining| **remaining > 0)
                {
                    *remaining -= 1;
                    overlay.apply(content, &sector_range(sector));
                }
            }
        }
    }

    /// Selects one of the lengths that the file had, or one between two of them, because data
    /// reaches the medium in pieces. A lost write then leaves zeros or a shorter file. Also returns
    /// the number of changes that this length includes.
    fn random_len(&self, rng: &mut SeededRng) -> (usize, u64) {
        let index = match rng.next_below(4) {
            0 => 0,
            1 => rng.next_below(self.lengths.len() as u64) as usize,
            _ => self.lengths.len() - 1,
        };
        let len = self.lengths[index];
        let Some(&previous_len) = index.checked_sub(1).and_then(|i| self.lengths.get(i)) else {
            return (index, len);
        };
        let first_boundary = (previous_len / SECTOR_BYTES + 1) * SECTOR_BYTES;
        if first_boundary >= len || !rng.chance(1, 4) {
            return (index, len);
        }
        (
            index,
            first_boundary
                + rng.next_below((len - first_boundary).div_ceil(SECTOR_BYTES)) * SECTOR_BYTES,
        )
    }

    /// Tears one sector of one write. Changes only bytes that unsynced writes cover.
    fn tear(&self, content: &mut PagedContent, rng: &mut SeededRng) {
        // Select a write, one of its sectors, and the position of the tear.
        let is_nonempty_write =
            |overlay: &&Overlay| overlay.bytes.is_some_and(|bytes| !bytes.is_empty());
        let overlays: Vec<&Overlay> = self.overlays.iter().filter(is_nonempty_write).collect();
        let Some(overlay) = overlays.get(rng.next_below(overlays.len() as u64) as usize) else {
            return;
        };
        let sectors = overlay.sectors();
        let sector = sector_range(sectors.start + rng.next_below(sectors.end - sectors.start));
        let start = sector.start.max(overlay.range.start);
        let end = sector.end.min(overlay.range.end);
        let tear_offset = start + rng.next_below(end - start);
        let mut new_content = self.durable_content.clone();
        self.overlays.iter().for_each(|overlay| overlay.apply(&mut new_content, &sector));
        let mut copy = |source: &PagedContent, range: Range<u64>| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            source.read_pages(range.start, &mut bytes);
            content.write_pages(range.start, &bytes);
        };
        // 0: old, then new data. 1: new, then old data. Others: new data, then filler bytes.
        let filler_kind = rng.next_below(5);
        match filler_kind {
            0 => {
                copy(&self.durable_content, start..tear_offset);
                copy(&new_content, tear_offset..end);
            }
            _ => copy(&new_content, start..tear_offset),
        }
        if filler_kind == 1 {
            copy(&self.durable_content, tear_offset..end);
        }
        let mut torn_end = end;
        if filler_kind > 1 {
            if rng.chance(1, 2) {
                torn_end = overlay.range.end;
            }
            let tail = self.filler_bytes(filler_kind, (torn_end - tear_offset) as usize, rng);
            content.write_pages(tear_offset, &tail);
        }
        // Usually extend the file, so that the torn bytes are visible.
        let visible_len = content.len().max(torn_end.min(self.last_len()));
        let len = if rng.chance(3, 4) { visible_len } else { content.len() };
        content.set_len(len);
    }

    /// Bytes after the tear: zeros, random bytes, or bytes from elsewhere in the file.
    fn filler_bytes(&self, kind: u64, count: usize, rng: &mut SeededRng) -> Vec<u8> {
        let mut bytes = vec![0; count];
        match kind {
            2 => {}
            3 => rng.fill(&mut bytes),
            _ => self
                .durable_content
                .read_pages(rng.next_below(self.durable_content.len() + 1), &mut bytes),
        }
        bytes
    }
}

fn sector_range(sector: u64) -> Range<u64> {
    sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES
}
