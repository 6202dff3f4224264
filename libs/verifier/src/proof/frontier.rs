//! The right edge of a growing tree: the roots of the perfect subtrees that contain its leaves, one
//! for every set bit in its size. Appending needs only these, a few hundred bytes for any size.

use super::batch::hash_nodes;
use super::{Hash, empty_root, hash_node};
use crate::error::{Code, Error, Result};

/// A compact range that starts at leaf 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontier {
    size: u64,
    /// Roots of perfect subtrees, largest (leftmost) first.
    peaks: Vec<Hash>,
}

impl Frontier {
    /// The frontier of the empty tree.
    pub fn new() -> Self {
        Frontier::default()
    }

    /// The frontier of a tree of `size` leaves, restored from its stored peaks. Returns `corrupt`
    /// if their number does not match `size`.
    pub fn from_peaks(size: u64, peaks: Vec<Hash>) -> Result<Self> {
        if peaks.len() != size.count_ones() as usize {
            let detail = format!("a tree of {size} leaves does not have {} peaks", peaks.len());
            return Err(Error::new(Code::Corrupt, detail));
        }
        Ok(Frontier { size, peaks })
    }

    /// Appends a leaf by its hash. Computes one node hash on average.
    pub fn push(&mut self, leaf_hash: Hash) {
        self.push_with(leaf_hash, |_, _, _| ());
    }

    /// Like [`Frontier::push`]. Also passes every completed inner node to `on_node`, lowest
    /// first, as (level, index, hash). Tiles are built from these hashes.
    pub fn push_with(&mut self, leaf_hash: Hash, mut on_node: impl FnMut(u8, u64, &Hash)) {
        let mut hash = leaf_hash;
        for level in 1..=self.size.trailing_ones() {
            let Some(left) = self.peaks.pop() else { break };
            hash = hash_node(&left, &hash);
            on_node(level as u8, self.size >> level, &hash);
        }
        self.peaks.push(hash);
        self.size += 1;
    }

    /// Appends many leaves by their hashes. The nodes of each level are hashed in parallel, which
    /// is several times as fast as appending single leaves.
    pub fn extend(&mut self, leaf_hashes: &[Hash]) {
        self.extend_with(leaf_hashes, |_, _, _| ());
    }

    /// Like [`Frontier::extend`]. Also passes all completed inner nodes to `on_level_nodes`, lowest
    /// level first, as (level, index of the first, hashes).
    pub fn extend_with(
        &mut self,
        leaf_hashes: &[Hash],
        mut on_level_nodes: impl FnMut(u8, u64, &[Hash]),
    ) {
        let mut nodes = self.take_peak(0, leaf_hashes.len());
        nodes.extend_from_slice(leaf_hashes);
        // The unpaired last node of each level, lowest first.
        let mut new_peaks = Vec::new();
        for level in 1.. {
            if !nodes.len().is_multiple_of(2) {
                new_peaks.extend(nodes.pop());
            }
            if nodes.is_empty() {
                break;
            }
            let mut parents = self.take_peak(level, nodes.len() / 2);
            let first_new = parents.len();
            parents.resize(first_new + nodes.len() / 2, [0; 32]);
            hash_nodes(&nodes, &mut parents[first_new..]);
            on_level_nodes(level, self.size >> level, &parents[first_new..]);
            nodes = parents;
        }
        self.peaks.extend(new_peaks.into_iter().rev());
        self.size += leaf_hashes.len() as u64;
    }

    /// Starts the list of nodes of a level to which `count` nodes are added. If the level has a
    /// peak, it becomes their left neighbour. All lower peaks were removed before.
    fn take_peak(&mut self, level: u8, count: usize) -> Vec<Hash> {
        let mut nodes = Vec::with_capacity(count + 1);
        if self.size >> level & 1 == 1 {
            nodes.extend(self.peaks.pop());
        }
        nodes
    }

    /// The number of leaves.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The root of all leaves.
    pub fn root(&self) -> Hash {
        let mut peaks = self.peaks.iter().rev();
        let Some(smallest) = peaks.next() else { return empty_root() };
        peaks.fold(*smallest, |right, left| hash_node(left, &right))
    }

    /// The roots of the perfect subtrees, largest first. With [`Frontier::size`], they are
    /// sufficient to restore the frontier.
    pub fn peaks(&self) -> &[Hash] {
        &self.peaks
    }
}
