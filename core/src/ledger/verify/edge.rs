//! The right edge of a verified tree. It is computed with additional leaves first, then checked by
//! `tree.rs`, and only then adopted.
//!
//! A *group* is the sixteen leaves of a half tile. A lost leaf makes its group *unresolved*: without its hash, no
//! root in the group can be computed. The root of a whole group is stored, so the tree continues after the group.

use crate::error::Result;
use crate::ledger::tree::tiles::{self, HALF_WIDTH, Levels};
use crate::proof::{Frontier, Hash};

/// Returns the stored root of a group, by its number; `None` if it cannot be read.
pub(super) type GroupRoot<'a> = &'a mut dyn FnMut(u64) -> Result<Option<Hash>>;

/// The right edge of the tree of all leaves so far.
#[derive(Clone)]
pub(super) struct Edge {
    frontier: Frontier,
    /// The number of leaves after the frontier. They are in an unresolved group.
    hidden: u64,
}

/// A tree with additional leaves.
pub(super) struct Grown {
    /// `None` if a leaf was lost and the root of its group cannot be read.
    pub edge: Option<Edge>,
    /// The stored hashes above the leaves that the new leaves complete.
    pub levels: Levels,
    /// The requested roots. Those inside an unresolved group are missing.
    pub roots: Vec<(u64, Hash)>,
}

impl Edge {
    /// The edge of a tree without lost leaves.
    pub fn new(frontier: Frontier) -> Edge {
        Edge { frontier, hidden: 0 }
    }

    /// The number of leaves.
    pub fn size(&self) -> u64 {
        self.frontier.size() + self.hidden
    }

    /// The frontier of all leaves; `None` in an unresolved group.
    pub fn frontier(&self) -> Option<&Frontier> {
        (self.hidden == 0).then_some(&self.frontier)
    }

    /// Adds leaf hashes, `None` for lost leaves. `root_sizes` lists the sizes whose roots are requested,
    /// ascending. The tree must be smaller than all of them.
    pub fn grown(
        &self,
        mut hashes: &[Option<Hash>],
        wanted: &[u64],
        group_root: GroupRoot<'_>,
    ) -> Result<Grown> {
        let mut grown = Grown { edge: None, levels: Levels::default(), roots: Vec::new() };
        let mut edge = self.clone();
        while !hashes.is_empty() {
            if edge.hidden == 0 {
                let known: Vec<Hash> = hashes.iter().map_while(|hash| *hash).collect();
                edge.add(&known, wanted, &mut grown);
                hashes = &hashes[known.len()..];
                if hashes.is_empty() {
                    break;
                }
                edge.hide_group()?;
            }
            let count = (HALF_WIDTH - edge.hidden).min(hashes.len() as u64);
            hashes = &hashes[count as usize..];
            edge.hidden += count;
            if edge.hidden == HALF_WIDTH {
                let group = edge.frontier.size() / HALF_WIDTH;
                let Some(root) = group_root(group)? else { return Ok(grown) };
                tiles::extend_by_root(&mut edge.frontier, root, &mut grown.levels)?;
                edge.hidden = 0;
                if wanted.binary_search(&edge.size()).is_ok() {
                    grown.roots.push((edge.size(), edge.frontier.root()));
                }
            }
        }
        grown.edge = Some(edge);
        Ok(grown)
    }

    /// Adds known leaf hashes to the frontier.
    fn add(&mut self, known: &[Hash], wanted: &[u64], grown: &mut Grown) {
        let start = self.frontier.size();
        let mut added = 0;
        let end = start + known.len() as u64;
        let sizes = wanted.iter().filter(|size| (start + 1..=end).contains(*size));
        for size in sizes {
            let until = (size - start) as usize;
            tiles::extend(&mut self.frontier, &known[added..until], &mut grown.levels);
            added = until;
            grown.roots.push((*size, self.frontier.root()));
        }
        tiles::extend(&mut self.frontier, &known[added..], &mut grown.levels);
    }

    /// Removes the leaves of the last, incomplete group from the frontier.
    fn hide_group(&mut self) -> Result<()> {
        self.hidden = self.frontier.size() % HALF_WIDTH;
        let before = self.frontier.size() - self.hidden;
        // The first peaks are the largest ones. The others are inside the group.
        let peaks = &self.frontier.peaks()[..before.count_ones() as usize];
        self.frontier = Frontier::from_peaks(before, peaks.to_vec())?;
        Ok(())
    }
}
