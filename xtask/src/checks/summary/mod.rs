//! What a run prints at its end: the slowest tests, the table of its parts, the checks that did not run, and the failed tests.

pub mod failed;
pub mod skipped;
pub mod slowest;
pub mod table;
