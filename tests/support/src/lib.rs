//! What the tests of all crates share, so that they give the same result on a fast machine and on a busy one.
//!
//! | module | a test uses it to |
//! |---|---|
//! | [`wait`] | wait for a condition, instead of sleeping |
//! | [`threads`] | end its threads, also if it fails |
//! | [`ports`] | get a port that no other test can take |
//! | [`clusters`] | run the only cluster of processes on the machine |
//! | [`server`], [`process`] | start the command `blockdb`, read its log and send signals to it |
//! | `postgres` | start a private PostgreSQL, on Unix |
//!
//! The crate does not depend on the engine, so the engine's own unit tests can use it.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests use real processes, files and time, and a panic fails the test"
)]

pub mod clusters;
pub mod ports;
#[cfg(unix)]
pub mod postgres;
pub mod process;
pub mod server;
pub mod threads;
pub mod wait;
