//! Which group has each collection, and the log entries that move a collection to another group. `multi_raft/` decides and
//! orders the moves.

pub mod move_steps;
pub mod registration;
pub mod transfer;
