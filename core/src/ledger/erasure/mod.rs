//! The only changes of stored blocks: documents are hidden from readers and then removed from the segments, while
//! their leaves stay.

pub(super) mod block;
pub(super) mod hidden;
mod purge;
mod rewrite;
mod segment_rewrite;
