//! Tests the engine through its public API.

mod aio;
// What mobile apps do: they cancel, close and open all the time.
mod app;
mod conversions;
mod dead_history;
mod declaration_rule;
mod declarations;
mod engine;
mod feeds;
mod followed;
mod insert_paths;
mod memory;
mod short_calls;
mod subjects;
