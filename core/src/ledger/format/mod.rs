//! The bytes of a segment: blocks, their frames and leaves, and the footer. `docs/internals/format/ledger.md`
//! describes them.

pub(super) mod block;
pub(super) mod footer;
pub(super) mod frame;
pub(super) mod leaf;
