//! Ways to read a ledger: one record through the cache, neighbouring records, or all blocks in order.
//! `locate` finds the position of a block in its segment.

pub(super) mod buffered_file;
pub(super) mod iter;
pub(super) mod locate;
pub(super) mod readahead;
pub(super) mod reader;
pub(super) mod row_cache;
mod verified_blocks;
