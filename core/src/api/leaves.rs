//! Verified leaves of a log, for programs that follow or copy it.

use bytes::Bytes;

use crate::error::Result;
use crate::proof::{Leaf, LeafRef};

/// A leaf that is in a signed log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedLeaf {
    /// The leaf.
    pub leaf: Leaf,
    /// The salt and the body, to which the leaf commits. `None` for block headers, and for records that a
    /// verified erasure leaf names.
    pub opening: Option<([u8; 16], Bytes)>,
}

/// A borrowed [`VerifiedLeaf`].
pub(crate) type VerifiedLeafRef<'m> = (LeafRef<'m>, Option<(&'m [u8; 16], &'m Bytes)>);

/// Limit of the later leaves that are searched for an erasure before an empty batch is returned.
pub const ERASURE_SEARCH_LEAVES_MAX: u64 = 16_384;

/// An iterator over the leaves of a range, in batches. It ends after the first error. An empty batch shows that the
/// search for the erasure of a missing document has made progress.
pub type VerifiedLeaves = Box<dyn Iterator<Item = Result<Vec<VerifiedLeaf>>> + Send>;
