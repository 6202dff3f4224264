//! Tests of the program, against a real server with TLS and tokens. `cargo xtask sql` runs them. To run them by hand, set
//! `BLOCKDB_TEST_COMMAND` to the path of the command `blockdb`.
#![allow(clippy::unwrap_used, reason = "tests")]

mod clients;
mod command;
mod fixture;
mod history;
mod limits;
mod one_answer;
mod oracle;
mod permissions;
mod protocol;
mod pushdown;
mod statements;
mod tables;
// The whole crate of shared test code would add the features of the main workspace to this build.
#[allow(dead_code, clippy::disallowed_methods, reason = "other tests share this file")]
#[path = "../../../../tests/support/src/wait.rs"]
mod wait;
