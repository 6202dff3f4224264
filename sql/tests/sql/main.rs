//! Tests of the program, against a real server with TLS and tokens. `cargo xtask sql` runs them. To run them by hand, set
//! `BLOCKDB_TEST_COMMAND` to the path of the command `blockdb`.
#![allow(clippy::unwrap_used, reason = "tests")]

mod clients;
mod command;
mod history;
mod limits;
mod oracle;
mod protocol;
mod pushdown;
mod rights;
mod site;
mod statements;
mod tables;
