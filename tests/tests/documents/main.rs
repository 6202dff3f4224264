//! The suites about finding documents and removing them. `tests/lib.rs` lists their claims.

mod columns;
mod erasure;
mod fuzz;
mod packages;
mod queries;
mod removal;
mod retention;
mod words;
