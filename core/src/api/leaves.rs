//! Verified leaves of a log, for programs that follow or copy it.

use bytes::Bytes;

use crate::error::Result;
use crate::proof::Leaf;

/// A leaf that is in a signed log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedLeaf {
    /// The leaf.
    pub leaf: Leaf,
    /// The salt and the body, to which the leaf commits. `None` for block headers, and for records that a
    /// verified erasure leaf names.
    pub opening: Option<([u8; 16], Bytes)>,
}

/// An iterator over the leaves of a range, in batches. It ends after the first error.
pub type VerifiedLeaves = Box<dyn Iterator<Item = Result<Vec<VerifiedLeaf>>> + Send>;
