//! A server as its clients and operators see it. One test program for all of this compiles and links much faster than
//! several.
#![allow(clippy::unwrap_used, reason = "a test")]
#![allow(clippy::disallowed_methods, reason = "tests look at real time, files and processes")]

mod client;
mod grpc;
mod jobs;
mod operating;
#[path = "../serving/mod.rs"]
mod serving;
