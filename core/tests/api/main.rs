//! Tests the engine through its public API.

mod engine;
mod memory;
mod subjects;
