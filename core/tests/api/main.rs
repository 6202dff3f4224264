//! Tests the engine through its public API.

mod aio;
// What mobile apps do: they cancel, close and open all the time.
mod app;
mod conversions;
mod declaration_rule;
mod declarations;
mod engine;
mod feeds;
mod insert_paths;
mod memory;
// The Rust names that programs for version 0.1 rely on.
mod promised;
mod subjects;
