//! Hashes of many leaves, nodes or documents, computed in parallel by `blockdb_sha256`. The results
//! equal those of single calls of [`hash_leaf`](super::hash_leaf), [`hash_node`](super::hash_node)
//! and [`commitment`](super::commitment).

use super::{BODY_DOMAIN, Hash, LEAF_PREFIX, LeafRef, NODE_PREFIX, encode_leaf};

/// The commitments to documents, each with its salt.
#[doc(hidden)]
pub fn commitments<'a>(bodies: impl Iterator<Item = (&'a [u8; 16], &'a [u8])>) -> Vec<Hash> {
    let messages: Vec<_> = bodies.map(|(salt, body)| [BODY_DOMAIN, salt, body]).collect();
    let mut hashes = vec![[0; 32]; messages.len()];
    blockdb_sha256::hash_each(&messages, &mut hashes);
    hashes
}

/// The hashes of encoded leaves, as received from a server.
#[doc(hidden)]
pub fn hash_leaves<'a>(leaves: impl Iterator<Item = &'a [u8]>) -> Vec<Hash> {
    let messages: Vec<_> = leaves.map(|leaf| [&[LEAF_PREFIX][..], leaf]).collect();
    let mut hashes = vec![[0; 32]; messages.len()];
    blockdb_sha256::hash_each(&messages, &mut hashes);
    hashes
}

/// The parents of pairs of neighbouring nodes. A last node without a sibling is ignored.
#[doc(hidden)]
pub fn parents(nodes: &[Hash]) -> Vec<Hash> {
    let mut parents = vec![[0; 32]; nodes.len() / 2];
    hash_nodes(nodes, &mut parents);
    parents
}

/// Writes the parent of each pair of neighbouring nodes.
pub(super) fn hash_nodes(nodes: &[Hash], parents: &mut [Hash]) {
    blockdb_sha256::hash_pairs(NODE_PREFIX, nodes.as_chunks().0, parents);
}

/// Encoded leaves to be hashed together.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct LeafBatch {
    /// The leaves. Each is preceded by its hash prefix.
    bytes: Vec<u8>,
    /// The end of each leaf in `bytes`.
    end_offsets: Vec<usize>,
}

#[allow(clippy::len_without_is_empty, reason = "only the engine uses it")]
impl LeafBatch {
    /// Adds a leaf. Returns the length of its encoding.
    pub fn push(&mut self, leaf: &LeafRef<'_>) -> usize {
        self.bytes.push(LEAF_PREFIX);
        let start = self.bytes.len();
        encode_leaf(leaf, &mut self.bytes);
        self.end_offsets.push(self.bytes.len());
        self.bytes.len() - start
    }

    /// Leaves in the batch.
    pub fn len(&self) -> usize {
        self.end_offsets.len()
    }

    /// The encoded leaves, without prefixes.
    pub fn leaves(&self) -> impl Iterator<Item = &[u8]> {
        self.prefixed_leaves().map(|prefixed| &prefixed[1..])
    }

    /// Each leaf with its prefix.
    fn prefixed_leaves(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(&0).chain(&self.end_offsets);
        starts.zip(&self.end_offsets).map(|(start, end)| &self.bytes[*start..*end])
    }

    /// Appends the hashes of all leaves to `hashes` and empties the batch.
    pub fn hash_into(&mut self, hashes: &mut Vec<Hash>) {
        let messages: Vec<_> = self.prefixed_leaves().map(|leaf| [leaf]).collect();
        let start_index = hashes.len();
        hashes.resize(start_index + messages.len(), [0; 32]);
        blockdb_sha256::hash_each(&messages, &mut hashes[start_index..]);
        self.clear();
    }

    /// Removes all leaves.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.end_offsets.clear();
    }
}
