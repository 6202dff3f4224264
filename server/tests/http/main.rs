//! Tests the HTTP interface over real loopback connections. Every response is also checked against `/openapi.json`. An
//! undocumented status, media type or field fails the test that received it.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

mod client;
mod collections;
mod console;
mod contract;
mod conversions;
mod feeds;
mod formats;
mod import;
mod inputs;
mod limits;
mod lists;
mod memory;
mod pages;
mod proofs;
mod records;
mod refusals;
#[path = "../serving/mod.rs"]
mod serving;
mod transactions;
