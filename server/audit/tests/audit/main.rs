//! Witnesses and time stamps without a server. `openssl ts` plays the authority. The tests of the monitor need a server, so they
//! are with those of the command.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests use real files and processes"
)]

mod authority;
mod receipts;
mod timestamp_forms;
mod timestamps;
#[cfg(feature = "witness")]
mod witness;
