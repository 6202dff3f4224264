//! The files of a node as a whole: copying them to a node that the log cannot bring up to date, and comparing them
//! between nodes.

pub mod comparing;
pub mod copying;
mod derived;
pub(super) mod missing;
pub mod receiving;
