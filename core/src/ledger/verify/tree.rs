//! The Merkle tree of a verified ledger. It is computed again from the leaves, and compared with the
//! stored hashes and with the roots in the block headers.
//!
//! If leaves and stored hashes disagree, the root in the block's header decides which of them is wrong.
//! Lost leaves are replaced by stored hashes, so that local damage stays local (`edge.rs`). If these
//! are missing too, later roots cannot be checked.

use std::ops::Range;
use std::path::PathBuf;

use super::edge::{Edge, Grown};
use super::walk::{Job, missing_is_none, report};
use super::{Fault, FaultKind, Report};
use crate::error::Result;
use crate::ledger::format::block::FrameKind;
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::ledger::tree::tiles::{HALF_WIDTH, LEVELS_MAX, hash_offset, hashes_at};
use crate::proof::tile::perfect_root;
use crate::proof::{Frontier, Hash};

/// Lost leaves that are skipped at a time.
const LOST_AT_ONCE: u64 = 4096;

/// After this many wrong roots in sequence that no leaf explains, later ones are not checked. They
/// would all be wrong.
const WRONG_ROOTS_MAX: u32 = 2;

/// The stored hashes of one level, read sequentially.
struct Tiles {
    window: Option<Window>,
    path: PathBuf,
}

impl Tiles {
    fn open(store: &Store, level: u8, size: u64, fault: Report<'_>) -> Result<Tiles> {
        let path = store.tile_path(level);
        if hashes_at(level, size) == 0
            || missing_is_none(store.tree().has_level(level))? == Some(false)
        {
            return Ok(Tiles { window: None, path });
        }
        let file = missing_is_none(store.existing(&path))?;
        let window = match file {
            None => None,
            Some(file) => {
                if let Err(error) = store.headers.check_tile_header(level, &*file, &path) {
                    report(&error, &path, fault)?;
                }
                Some(Window::new(file, path.clone(), STREAM_BYTES)?)
            }
        };
        Ok(Tiles { window, path })
    }

    fn hash(&mut self, index: u64) -> Result<Option<Hash>> {
        let Some(window) = &mut self.window else { return Ok(None) };
        let bytes = window.readable(hash_offset(index), 32)?;
        Ok(bytes.and_then(|bytes| bytes.try_into().ok()))
    }

    fn fault(&self, index: u64, seq: Option<u64>, what: &str) -> Fault {
        let kind = FaultKind::Damaged;
        let offset = hash_offset(index);
        Fault { kind, path: self.path.clone(), offset, block: None, seq, what: what.to_owned() }
    }
}

/// The tree of all leaves that were verified so far.
pub(super) struct Tree<'a> {
    levels: Vec<Tiles>,
    /// `None` after a leaf hash was lost and no stored hash replaced it.
    edge: Option<Edge>,
    /// Sizes whose roots are still needed, ascending.
    wanted: &'a [u64],
    roots: Vec<(u64, Hash)>,
    /// The number of wrong roots since the last right one, without those that leaves explain.
    wrong_roots: u32,
}

impl<'a> Tree<'a> {
    /// The tree of the leaves before `start_seq`, in a ledger of `size` leaves. `root_sizes` are the sizes
    /// whose roots are needed.
    pub fn new(
        store: &Store,
        size: u64,
        (start_seq, frontier): (u64, Option<Frontier>),
        wanted: &'a [u64],
        fault: Report<'_>,
    ) -> Result<Self> {
        let levels = (0..LEVELS_MAX).map(|level| Tiles::open(store, level, size, fault));
        let levels = levels.collect::<Result<_>>()?;
        let before = wanted.partition_point(|size| *size <= start_seq);
        let root = frontier.as_ref().map(Frontier::root);
        let is_wanted = wanted[..before].last() == Some(&start_seq);
        let roots = root.filter(|_| is_wanted).map(|root| (start_seq, root));
        Ok(Tree {
            levels,
            edge: frontier.map(Edge::new),
            wanted: &wanted[before..],
            roots: roots.into_iter().collect(),
            wrong_roots: 0,
        })
    }

    /// The frontier of all leaves, if none of them is lost, and the computed roots.
    pub fn finish(self) -> (Option<Frontier>, Vec<(u64, Hash)>) {
        let frontier = self.edge.as_ref().and_then(Edge::frontier).cloned();
        (frontier, self.roots)
    }

    /// Adds the leaves of a block, which have these hashes, and then its header leaf.
    pub fn add_block(
        &mut self,
        job: &Job,
        hashes: &[Option<Hash>],
        fault: Report<'_>,
    ) -> Result<()> {
        self.add_leaves(job, hashes, fault)?;
        let seq = job.head.end_seq() - 1;
        let hash = job.head.hash();
        let grown = self.grown(&[Some(hash)])?;
        self.adopt(grown, fault)?;
        if self.levels[0].hash(seq)?.is_some_and(|tile| tile != hash) {
            let what = "the tile differs from the block's hash";
            fault(self.levels[0].fault(seq, Some(seq), what));
        }
        Ok(())
    }

    /// Adds leaves that are in no readable block.
    pub fn add_lost(&mut self, lost: Range<u64>, fault: Report<'_>) -> Result<()> {
        let mut seq = lost.start;
        while seq < lost.end && self.edge.is_some() {
            let end = lost.end.min(seq + LOST_AT_ONCE);
            let hashes = self.stored_leaves(seq..end)?;
            let grown = self.grown(&hashes)?;
            self.adopt(grown, fault)?;
            seq = end;
        }
        Ok(())
    }

    /// The stored hashes of leaves; `None` if the ledger does not store this level.
    fn stored_leaves(&mut self, seqs: Range<u64>) -> Result<Vec<Option<Hash>>> {
        seqs.map(|seq| self.levels[0].hash(seq)).collect()
    }

    fn add_leaves(&mut self, job: &Job, hashes: &[Option<Hash>], fault: Report<'_>) -> Result<()> {
        let first_seq = job.head.first_seq();
        // Prefer the computed hashes, and fill their gaps with stored ones.
        let stored = self.stored_leaves(first_seq..first_seq + job.head.count())?;
        let by_leaves = stored.iter().enumerate();
        let by_leaves = by_leaves.map(|(at, tile)| hashes.get(at).copied().flatten().or(*tile));
        let by_leaves: Vec<_> = by_leaves.collect();
        let differs = |at: &usize| stored[*at].is_some() && stored[*at] != by_leaves[*at];
        let differing: Vec<usize> = (0..stored.len()).filter(differs).collect();
        let grown = self.grown(&by_leaves)?;
        let is_right = self.has_right_root(grown.as_ref(), job);
        // If only the stored hashes give the header's root, the leaves are damaged and the tiles are intact.
        if is_right == Some(false) && !differing.is_empty() {
            let by_tiles = stored.iter().zip(&by_leaves).map(|(tile, leaf)| tile.or(*leaf));
            let by_tiles = self.grown(&by_tiles.collect::<Vec<_>>())?;
            if self.has_right_root(by_tiles.as_ref(), job) == Some(true) {
                for place in differing {
                    let what = "the leaf differs from the one in the tree".to_owned();
                    fault(leaf_fault(job, place as u64, what));
                }
                return self.adopt(by_tiles, fault);
            }
        }
        for place in differing {
            let seq = first_seq + place as u64;
            fault(match is_right {
                Some(true) => {
                    self.levels[0].fault(seq, Some(seq), "the tile differs from the leaf's hash")
                }
                _ => leaf_fault(job, place as u64, "leaf and tile differ".to_owned()),
            });
        }
        match is_right {
            Some(false) => self.add_wrong_leaves(job, &by_leaves, grown, fault),
            _ => self.adopt(grown, fault),
        }
    }

    /// Adds the leaves of a block whose root is wrong. Compares groups of leaves with their stored
    /// roots to find the wrong ones.
    fn add_wrong_leaves(
        &mut self,
        job: &Job,
        hashes: &[Option<Hash>],
        grown: Option<Grown>,
        fault: Report<'_>,
    ) -> Result<()> {
        let wrong = self.differing_groups(grown.as_ref())?;
        for group in &wrong {
            let start = (group * HALF_WIDTH).max(job.head.first_seq());
            let end = ((group + 1) * HALF_WIDTH).min(job.head.end_seq() - 1);
            let what = format!("one of the leaves {start} to {} differs from the tree", end - 1);
            fault(leaf_fault(job, start - job.head.first_seq(), what));
        }
        let repaired = self.grown(&without(job, hashes, &wrong))?;
        if !wrong.is_empty() && self.has_right_root(repaired.as_ref(), job) == Some(true) {
            return self.adopt(repaired, fault);
        }
        self.wrong_roots += 1;
        let what = match self.wrong_roots {
            WRONG_ROOTS_MAX => {
                "the root of the leaves differs from the block's Merkle root; later roots are not \
                 checked"
            }
            _ => "the root of the leaves differs from the block's Merkle root",
        };
        fault(block_fault(job, 96, what));
        // A wrong leaf can also be in the last group, whose root the header does not cover yet. The
        // stored root of this group shows whether the tree is right again after it.
        let last = (job.head.end_seq() - 1) / HALF_WIDTH;
        let grown = self.grown(&without(job, hashes, &[&wrong[..], &[last]].concat()))?;
        self.adopt(grown, fault)
    }

    /// The whole groups whose stored roots differ from those in `extension`.
    fn differing_groups(&mut self, grown: Option<&Grown>) -> Result<Vec<u64>> {
        let Some((edge, grown)) = self.edge.as_ref().zip(grown) else { return Ok(Vec::new()) };
        let mut differing = Vec::new();
        for (group, root) in (hashes_at(1, edge.size())..).zip(&grown.levels[1]) {
            if self.levels[1].hash(group)?.is_some_and(|stored| stored != *root) {
                differing.push(group);
            }
        }
        Ok(differing)
    }

    /// Whether the tree before the block's header leaf has the root in the header; `None` if this
    /// cannot be checked.
    fn has_right_root(&mut self, grown: Option<&Grown>, job: &Job) -> Option<bool> {
        if self.wrong_roots >= WRONG_ROOTS_MAX {
            return None;
        }
        let frontier = grown?.edge.as_ref()?.frontier()?;
        let is_right = frontier.root() == job.head.header().merkle_root;
        if is_right {
            self.wrong_roots = 0;
        }
        Some(is_right)
    }

    /// The tree with additional leaf hashes; `None` if it can no longer be computed.
    fn grown(&mut self, hashes: &[Option<Hash>]) -> Result<Option<Grown>> {
        let Some(edge) = &self.edge else { return Ok(None) };
        let levels = &mut self.levels;
        edge.grown(hashes, self.wanted, &mut |group| group_root(levels, group)).map(Some)
    }

    /// Makes `extension` the current tree, and compares the stored hashes above its new leaves.
    fn adopt(&mut self, grown: Option<Grown>, fault: Report<'_>) -> Result<()> {
        let Some((edge, grown)) = self.edge.take().zip(grown) else { return Ok(()) };
        for (level, hashes) in (0u8..).zip(&grown.levels).skip(1) {
            let tiles = &mut self.levels[usize::from(level)];
            for (index, hash) in (hashes_at(level, edge.size())..).zip(hashes) {
                if tiles.hash(index)?.is_some_and(|tile| tile != *hash) {
                    let what = match level {
                        1 => "the tile differs from the hash of its leaves",
                        _ => "the tile differs from the hash of the tiles below",
                    };
                    fault(tiles.fault(index, None, what));
                }
            }
        }
        self.edge = grown.edge;
        let size = self.edge.as_ref().map_or(u64::MAX, Edge::size);
        self.wanted = &self.wanted[self.wanted.partition_point(|wanted| *wanted <= size)..];
        self.roots.extend(grown.roots);
        Ok(())
    }
}

/// The stored root of a group of leaves. A ledger without half levels stores only its leaves.
fn group_root(levels: &mut [Tiles], group: u64) -> Result<Option<Hash>> {
    if let Some(root) = levels[1].hash(group)? {
        return Ok(Some(root));
    }
    let leaves = group * HALF_WIDTH..(group + 1) * HALF_WIDTH;
    let leaves = leaves.map(|leaf| levels[0].hash(leaf)).collect::<Result<Option<Vec<_>>>>()?;
    leaves.map(|leaves| perfect_root(&leaves)).transpose()
}

/// The hashes of a block's leaves without those in `groups`.
fn without(job: &Job, hashes: &[Option<Hash>], groups: &[u64]) -> Vec<Option<Hash>> {
    let keep =
        |(seq, hash): (u64, &Option<Hash>)| hash.filter(|_| !groups.contains(&(seq / HALF_WIDTH)));
    (job.head.first_seq()..).zip(hashes).map(keep).collect()
}

/// A fault of the leaf at `leaf_index` in the job's block. Its offset is that of the document.
fn leaf_fault(job: &Job, place: u64, what: String) -> Fault {
    let frame = job.head.frame_of(FrameKind::Bodies, place);
    let offset = job.offset + frame.offset;
    let seq = Some(job.head.first_seq() + place);
    Fault { offset, seq, ..block_fault(job, 0, &what) }
}

/// A fault in the head of the job's block, at offset `field_offset`.
pub(super) fn block_fault(job: &Job, at: u64, what: &str) -> Fault {
    Fault {
        kind: FaultKind::Damaged,
        path: job.path.clone(),
        offset: job.offset + at,
        block: Some(job.head.id()),
        seq: None,
        what: what.to_owned(),
    }
}
