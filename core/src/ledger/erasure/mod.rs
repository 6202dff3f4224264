//! The only changes of stored blocks: documents are hidden from readers and then removed from the segments,
//! while their leaves stay. `rewrite` removes the documents of erased records, `purge` those of a dropped
//! collection, and `segment_rewrite` has the steps that both share.

pub(super) mod block;
pub(super) mod hidden;
mod purge;
mod rewrite;
mod segment_rewrite;
