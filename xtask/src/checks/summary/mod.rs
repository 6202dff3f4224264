//! What a run prints at its end: the slowest tests, the table of its parts (the checks that can run alone),
//! the checks that did not run, and the failed tests.

pub mod failures;
pub mod skipped;
pub mod slowest_tests;
pub mod table;
