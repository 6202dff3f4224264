//! Tests the engine through its public API.

mod aio;
mod app;
mod conversions;
mod declarations;
mod engine;
mod feeds;
mod memory;
mod promised;
mod subjects;
