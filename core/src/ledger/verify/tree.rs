//! The Merkle tree of a verified ledger. It is computed again from the leaves, and compared with the
//! stored hashes and with the roots in the block headers.
//!
//! If leaves and stored hashes disagree, the root in the block's header decides which of them is wrong.
//! Lost leaves are replaced by stored hashes, so that local damage stays local (`tree_edge.rs`). If these
//! are missing too, later roots cannot be checked.
//!
//! A *group* is 16 consecutive leaves (`HALF_TILE_WIDTH`), whose root is stored on level 1. The *head* of a block has
//! its header fields and the directory of its frames.

use std::ops::Range;
use std::path::PathBuf;

use super::tree_edge::{TreeEdge, TreeExtension};
use super::walk::{BlockJob, none_if_damaged, report_damage};
use super::{FaultSink, LedgerFault, LedgerFaultKind};
use crate::error::Result;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::FrameKind;
use crate::ledger::read::buffered_file::{FileWindow, STREAM_READ_BYTES};
use crate::ledger::tree::tiles::{HALF_TILE_WIDTH, LEVELS_MAX, hash_count, hash_offset};
use crate::proof::tile::perfect_root;
use crate::proof::{Frontier, Hash};

/// Lost leaves that are skipped at a time.
const LOST_BATCH_LEAVES: u64 = 4096;

/// After this many wrong roots in sequence that no leaf explains, later ones are not checked. They
/// would all be wrong.
const WRONG_ROOTS_MAX: u32 = 2;

/// The stored hashes of one level, read sequentially.
struct LevelReader {
    window: Option<FileWindow>,
    path: PathBuf,
}

impl LevelReader {
    fn open(
        files: &LedgerFiles,
        level: u8,
        size: u64,
        on_fault: FaultSink<'_>,
    ) -> Result<LevelReader> {
        let path = files.tile_path(level);
        if hash_count(level, size) == 0
            || none_if_damaged(files.tree().has_level(level))? == Some(false)
        {
            return Ok(LevelReader { window: None, path });
        }
        let file = none_if_damaged(files.open_existing(&path))?;
        let window = match file {
            None => None,
            Some(file) => {
                if let Err(error) = files.file_headers.check_tile_header(level, &*file, &path) {
                    report_damage(&error, &path, on_fault)?;
                }
                Some(FileWindow::new(file, path.clone(), STREAM_READ_BYTES)?)
            }
        };
        Ok(LevelReader { window, path })
    }

    fn hash(&mut self, index: u64) -> Result<Option<Hash>> {
        let Some(window) = &mut self.window else { return Ok(None) };
        let bytes = window.get_if_intact(hash_offset(index), 32)?;
        Ok(bytes.and_then(|bytes| bytes.try_into().ok()))
    }

    fn fault(&self, index: u64, seq: Option<u64>, detail: &str) -> LedgerFault {
        let kind = LedgerFaultKind::Damaged;
        let offset = hash_offset(index);
        LedgerFault {
            kind,
            path: self.path.clone(),
            offset,
            block: None,
            seq,
            detail: detail.to_owned(),
        }
    }
}

/// The tree of all leaves that were verified so far.
pub(super) struct TreeChecker<'a> {
    level_readers: Vec<LevelReader>,
    /// `None` after a leaf hash was lost and no stored hash replaced it.
    edge: Option<TreeEdge>,
    /// Sizes whose roots are still needed, ascending.
    root_sizes: &'a [u64],
    roots: Vec<(u64, Hash)>,
    /// The number of wrong roots since the last right one, without those that leaves explain.
    consecutive_wrong_roots: u32,
}

impl<'a> TreeChecker<'a> {
    /// The tree of the leaves before `start_seq`, in a ledger of `size` leaves. `root_sizes` are the sizes
    /// whose roots are needed.
    pub fn new(
        files: &LedgerFiles,
        size: u64,
        (start_seq, frontier): (u64, Option<Frontier>),
        root_sizes: &'a [u64],
        on_fault: FaultSink<'_>,
    ) -> Result<Self> {
        let levels = (0..LEVELS_MAX).map(|level| LevelReader::open(files, level, size, on_fault));
        let levels = levels.collect::<Result<_>>()?;
        let reached_size_count = root_sizes.partition_point(|size| *size <= start_seq);
        let root = frontier.as_ref().map(Frontier::root);
        let is_requested = root_sizes[..reached_size_count].last() == Some(&start_seq);
        let roots = root.filter(|_| is_requested).map(|root| (start_seq, root));
        Ok(TreeChecker {
            level_readers: levels,
            edge: frontier.map(TreeEdge::new),
            root_sizes: &root_sizes[reached_size_count..],
            roots: roots.into_iter().collect(),
            consecutive_wrong_roots: 0,
        })
    }

    /// The frontier of all leaves, if none of them is lost, and the computed roots.
    pub fn finish(self) -> (Option<Frontier>, Vec<(u64, Hash)>) {
        let frontier = self.edge.as_ref().and_then(TreeEdge::frontier).cloned();
        (frontier, self.roots)
    }

    /// Adds the leaves of a block, which have these hashes, and then its header leaf.
    pub fn add_block(
        &mut self,
        job: &BlockJob,
        hashes: &[Option<Hash>],
        on_fault: FaultSink<'_>,
    ) -> Result<()> {
        self.add_leaves(job, hashes, on_fault)?;
        let seq = job.head.end_seq() - 1;
        let hash = job.head.hash();
        let extension = self.compute_extension(&[Some(hash)])?;
        self.commit_extension(extension, on_fault)?;
        if self.level_readers[0].hash(seq)?.is_some_and(|stored_hash| stored_hash != hash) {
            let detail = "the tile differs from the block's hash";
            on_fault(self.level_readers[0].fault(seq, Some(seq), detail));
        }
        Ok(())
    }

    /// Adds leaves that are in no readable block.
    pub fn add_lost_leaves(&mut self, lost: Range<u64>, on_fault: FaultSink<'_>) -> Result<()> {
        let mut seq = lost.start;
        while seq < lost.end && self.edge.is_some() {
            let end = lost.end.min(seq + LOST_BATCH_LEAVES);
            let hashes = self.stored_leaf_hashes(seq..end)?;
            let extension = self.compute_extension(&hashes)?;
            self.commit_extension(extension, on_fault)?;
            seq = end;
        }
        Ok(())
    }

    /// The stored hashes of leaves; `None` if the ledger does not store this level.
    fn stored_leaf_hashes(&mut self, seqs: Range<u64>) -> Result<Vec<Option<Hash>>> {
        seqs.map(|seq| self.level_readers[0].hash(seq)).collect()
    }

    fn add_leaves(
        &mut self,
        job: &BlockJob,
        hashes: &[Option<Hash>],
        on_fault: FaultSink<'_>,
    ) -> Result<()> {
        let first_seq = job.head.first_seq();
        // Prefer the computed hashes, and fill their gaps with stored ones.
        let stored = self.stored_leaf_hashes(first_seq..first_seq + job.head.leaf_count())?;
        let computed_hashes = stored.iter().enumerate();
        let computed_hashes = computed_hashes
            .map(|(index, stored_hash)| hashes.get(index).copied().flatten().or(*stored_hash));
        let computed_hashes: Vec<_> = computed_hashes.collect();
        let is_mismatch =
            |index: &usize| stored[*index].is_some() && stored[*index] != computed_hashes[*index];
        let mismatches: Vec<usize> = (0..stored.len()).filter(is_mismatch).collect();
        let extension = self.compute_extension(&computed_hashes)?;
        let root_matches = self.matches_header_root(extension.as_ref(), job);
        // If only the stored hashes give the header's root, the leaves are damaged and the tiles are intact.
        if root_matches == Some(false) && !mismatches.is_empty() {
            let stored_extension = stored
                .iter()
                .zip(&computed_hashes)
                .map(|(stored_hash, computed_hash)| stored_hash.or(*computed_hash));
            let stored_extension = self.compute_extension(&stored_extension.collect::<Vec<_>>())?;
            if self.matches_header_root(stored_extension.as_ref(), job) == Some(true) {
                for leaf_index in mismatches {
                    let detail = "the leaf differs from the one in the tree".to_owned();
                    on_fault(leaf_fault(job, leaf_index as u64, detail));
                }
                return self.commit_extension(stored_extension, on_fault);
            }
        }
        for leaf_index in mismatches {
            let seq = first_seq + leaf_index as u64;
            on_fault(match root_matches {
                Some(true) => self.level_readers[0].fault(
                    seq,
                    Some(seq),
                    "the tile differs from the leaf's hash",
                ),
                _ => leaf_fault(job, leaf_index as u64, "leaf and tile differ".to_owned()),
            });
        }
        match root_matches {
            Some(false) => self.add_wrong_leaves(job, &computed_hashes, extension, on_fault),
            _ => self.commit_extension(extension, on_fault),
        }
    }

    /// Adds the leaves of a block whose root is wrong. Compares groups of leaves with their stored
    /// roots to find the wrong ones.
    fn add_wrong_leaves(
        &mut self,
        job: &BlockJob,
        hashes: &[Option<Hash>],
        extension: Option<TreeExtension>,
        on_fault: FaultSink<'_>,
    ) -> Result<()> {
        let wrong_groups = self.differing_groups(extension.as_ref())?;
        for group in &wrong_groups {
            let start = (group * HALF_TILE_WIDTH).max(job.head.first_seq());
            let end = ((group + 1) * HALF_TILE_WIDTH).min(job.head.end_seq() - 1);
            let detail = format!("one of the leaves {start} to {} differs from the tree", end - 1);
            on_fault(leaf_fault(job, start - job.head.first_seq(), detail));
        }
        let masked_extension =
            self.compute_extension(&hashes_without_groups(job, hashes, &wrong_groups))?;
        if !wrong_groups.is_empty()
            && self.matches_header_root(masked_extension.as_ref(), job) == Some(true)
        {
            return self.commit_extension(masked_extension, on_fault);
        }
        self.consecutive_wrong_roots += 1;
        let detail = match self.consecutive_wrong_roots {
            WRONG_ROOTS_MAX => {
                "the root of the leaves differs from the block's Merkle root; later roots are not \
                 checked"
            }
            _ => "the root of the leaves differs from the block's Merkle root",
        };
        // 96 is the offset of the Merkle root in the head.
        on_fault(block_fault(job, 96, detail));
        // A wrong leaf can also be in the last group, whose root the header does not cover yet. The
        // stored root of this group shows whether the tree is right again after it.
        let last_group = (job.head.end_seq() - 1) / HALF_TILE_WIDTH;
        let extension = self.compute_extension(&hashes_without_groups(
            job,
            hashes,
            &[&wrong_groups[..], &[last_group]].concat(),
        ))?;
        self.commit_extension(extension, on_fault)
    }

    /// The whole groups whose stored roots differ from those in `extension`.
    fn differing_groups(&mut self, extension: Option<&TreeExtension>) -> Result<Vec<u64>> {
        let Some((edge, extension)) = self.edge.as_ref().zip(extension) else {
            return Ok(Vec::new());
        };
        let mut mismatches = Vec::new();
        for (group, root) in (hash_count(1, edge.size())..).zip(&extension.levels[1]) {
            if self.level_readers[1].hash(group)?.is_some_and(|stored| stored != *root) {
                mismatches.push(group);
            }
        }
        Ok(mismatches)
    }

    /// Whether the tree before the block's header leaf has the root in the header; `None` if this
    /// cannot be checked.
    fn matches_header_root(
        &mut self,
        extension: Option<&TreeExtension>,
        job: &BlockJob,
    ) -> Option<bool> {
        if self.consecutive_wrong_roots >= WRONG_ROOTS_MAX {
            return None;
        }
        let frontier = extension?.edge.as_ref()?.frontier()?;
        let root_matches = frontier.root() == job.head.header().merkle_root;
        if root_matches {
            self.consecutive_wrong_roots = 0;
        }
        Some(root_matches)
    }

    /// The tree with additional leaf hashes; `None` if it can no longer be computed.
    fn compute_extension(&mut self, hashes: &[Option<Hash>]) -> Result<Option<TreeExtension>> {
        let Some(edge) = &self.edge else { return Ok(None) };
        let levels = &mut self.level_readers;
        edge.compute_extension(hashes, self.root_sizes, &mut |group| group_root(levels, group))
            .map(Some)
    }

    /// Makes `extension` the current tree, and compares the stored hashes above its new leaves.
    fn commit_extension(
        &mut self,
        extension: Option<TreeExtension>,
        on_fault: FaultSink<'_>,
    ) -> Result<()> {
        let Some((edge, extension)) = self.edge.take().zip(extension) else { return Ok(()) };
        for (level, hashes) in (0u8..).zip(&extension.levels).skip(1) {
            let level_reader = &mut self.level_readers[usize::from(level)];
            for (index, hash) in (hash_count(level, edge.size())..).zip(hashes) {
                if level_reader.hash(index)?.is_some_and(|stored_hash| stored_hash != *hash) {
                    let detail = match level {
                        1 => "the tile differs from the hash of its leaves",
                        _ => "the tile differs from the hash of the tiles below",
                    };
                    on_fault(level_reader.fault(index, None, detail));
                }
            }
        }
        self.edge = extension.edge;
        let size = self.edge.as_ref().map_or(u64::MAX, TreeEdge::size);
        self.root_sizes =
            &self.root_sizes[self.root_sizes.partition_point(|root_size| *root_size <= size)..];
        self.roots.extend(extension.roots);
        Ok(())
    }
}

/// The stored root of a group of leaves. If that cannot be read, the stored hashes of the leaves give it.
fn group_root(levels: &mut [LevelReader], group: u64) -> Result<Option<Hash>> {
    if let Some(root) = levels[1].hash(group)? {
        return Ok(Some(root));
    }
    let leaves = group * HALF_TILE_WIDTH..(group + 1) * HALF_TILE_WIDTH;
    let leaves = leaves.map(|seq| levels[0].hash(seq)).collect::<Result<Option<Vec<_>>>>()?;
    leaves.map(|leaves| perfect_root(&leaves)).transpose()
}

/// The hashes of a block's leaves without those in `groups`.
fn hashes_without_groups(
    job: &BlockJob,
    hashes: &[Option<Hash>],
    groups: &[u64],
) -> Vec<Option<Hash>> {
    let mask_hash = |(seq, hash): (u64, &Option<Hash>)| {
        hash.filter(|_| !groups.contains(&(seq / HALF_TILE_WIDTH)))
    };
    (job.head.first_seq()..).zip(hashes).map(mask_hash).collect()
}

/// A fault of the leaf at `leaf_index` in the job's block. Its offset is that of the document.
fn leaf_fault(job: &BlockJob, leaf_index: u64, detail: String) -> LedgerFault {
    let frame = job.head.frame_containing(FrameKind::Bodies, leaf_index);
    let offset = job.offset + frame.offset;
    let seq = Some(job.head.first_seq() + leaf_index);
    LedgerFault { offset, seq, ..block_fault(job, 0, &detail) }
}

/// A fault in the head of the job's block, at offset `field_offset`.
pub(super) fn block_fault(job: &BlockJob, field_offset: u64, detail: &str) -> LedgerFault {
    LedgerFault {
        kind: LedgerFaultKind::Damaged,
        path: job.path.clone(),
        offset: job.offset + field_offset,
        block: Some(job.head.id()),
        seq: None,
        detail: detail.to_owned(),
    }
}
