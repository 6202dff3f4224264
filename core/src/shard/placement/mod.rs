//! Which group has each collection, and the log entries that move a collection to another group. `groups/` decides and
//! orders the moves.

pub mod carried;
pub mod departed;
pub mod directory;
pub mod moving;
