//! The right edge of a verified tree. It is computed with additional leaves first, then checked by
//! `tree.rs`, and only then adopted.
//!
//! A *group* is the sixteen leaves of a half tile. A lost leaf makes its group *unresolved*: without its hash, no
//! root in the group can be computed. The root of a whole group is stored, so the tree continues after the group.

use crate::error::Result;
use crate::ledger::tree::tiles::{self, HALF_TILE_WIDTH, LevelHashes};
use crate::proof::{Frontier, Hash};

/// Returns the stored root of a group, by its number; `None` if it cannot be read.
pub(super) type GroupRootFn<'a> = &'a mut dyn FnMut(u64) -> Result<Option<Hash>>;

/// The right edge of the tree of all leaves so far.
#[derive(Clone)]
pub(super) struct TreeEdge {
    frontier: Frontier,
    /// The number of leaves after the frontier. They are in an unresolved group.
    unresolved_leaves: u64,
}

/// A tree with additional leaves.
pub(super) struct TreeExtension {
    /// `None` if a leaf was lost and the root of its group cannot be read.
    pub edge: Option<TreeEdge>,
    /// The stored hashes above the leaves that the new leaves complete.
    pub levels: LevelHashes,
    /// The requested roots. Those inside an unresolved group are missing.
    pub roots: Vec<(u64, Hash)>,
}

impl TreeEdge {
    /// The edge of a tree without lost leaves.
    pub fn new(frontier: Frontier) -> TreeEdge {
        TreeEdge { frontier, unresolved_leaves: 0 }
    }

    /// The number of leaves.
    pub fn size(&self) -> u64 {
        self.frontier.size() + self.unresolved_leaves
    }

    /// The frontier of all leaves; `None` in an unresolved group.
    pub fn frontier(&self) -> Option<&Frontier> {
        (self.unresolved_leaves == 0).then_some(&self.frontier)
    }

    /// Adds leaf hashes, `None` for lost leaves. `root_sizes` lists the sizes whose roots are requested,
    /// ascending. The tree must be smaller than all of them.
    pub fn compute_extension(
        &self,
        mut hashes: &[Option<Hash>],
        root_sizes: &[u64],
        group_root: GroupRootFn<'_>,
    ) -> Result<TreeExtension> {
        let mut extension =
            TreeExtension { edge: None, levels: LevelHashes::default(), roots: Vec::new() };
        let mut edge = self.clone();
        while !hashes.is_empty() {
            if edge.unresolved_leaves == 0 {
                let known_hashes: Vec<Hash> = hashes.iter().map_while(|hash| *hash).collect();
                edge.add(&known_hashes, root_sizes, &mut extension);
                hashes = &hashes[known_hashes.len()..];
                if hashes.is_empty() {
                    break;
                }
                edge.rewind_to_group_start()?;
            }
            let count = (HALF_TILE_WIDTH - edge.unresolved_leaves).min(hashes.len() as u64);
            hashes = &hashes[count as usize..];
            edge.unresolved_leaves += count;
            if edge.unresolved_leaves == HALF_TILE_WIDTH {
                let group = edge.frontier.size() / HALF_TILE_WIDTH;
                let Some(root) = group_root(group)? else { return Ok(extension) };
                tiles::extend_frontier_by_subtree_root(
                    &mut edge.frontier,
                    root,
                    &mut extension.levels,
                )?;
                edge.unresolved_leaves = 0;
                if root_sizes.binary_search(&edge.size()).is_ok() {
                    extension.roots.push((edge.size(), edge.frontier.root()));
                }
            }
        }
        extension.edge = Some(edge);
        Ok(extension)
    }

    /// Adds known leaf hashes to the frontier.
    fn add(&mut self, known_hashes: &[Hash], root_sizes: &[u64], extension: &mut TreeExtension) {
        let start = self.frontier.size();
        let mut added_count = 0;
        let end = start + known_hashes.len() as u64;
        let sizes = root_sizes.iter().filter(|size| (start + 1..=end).contains(*size));
        for size in sizes {
            let end_index = (size - start) as usize;
            tiles::extend_frontier(
                &mut self.frontier,
                &known_hashes[added_count..end_index],
                &mut extension.levels,
            );
            added_count = end_index;
            extension.roots.push((*size, self.frontier.root()));
        }
        tiles::extend_frontier(
            &mut self.frontier,
            &known_hashes[added_count..],
            &mut extension.levels,
        );
    }

    /// Removes the leaves of the last, incomplete group from the frontier.
    fn rewind_to_group_start(&mut self) -> Result<()> {
        self.unresolved_leaves = self.frontier.size() % HALF_TILE_WIDTH;
        let group_start = self.frontier.size() - self.unresolved_leaves;
        // The first peaks are the largest ones. The others are inside the group.
        let peaks = &self.frontier.peaks()[..group_start.count_ones() as usize];
        self.frontier = Frontier::from_peaks(group_start, peaks.to_vec())?;
        Ok(())
    }
}
