//! Ways to read a ledger: one record through the cache, neighbouring records, or all blocks in order.

pub(super) mod ahead;
mod checked;
pub(super) mod iter;
pub(super) mod locate;
pub(super) mod reader;
pub(super) mod row;
pub(super) mod window;
