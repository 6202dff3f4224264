//! Tests authentication and authorization on a server, over HTTP and over gRPC.
#![allow(clippy::unwrap_used, reason = "a test")]

mod administration;
mod audit;
mod audit_service;
mod auth_fixture;
mod callers;
mod console;
mod declarations;
mod encryption;
mod holds;
mod names;
mod operations;
mod retention;
mod revoked;
#[path = "../serving/mod.rs"]
mod serving;
mod subjects;
mod tenants;
mod token_files;
mod tokens;
mod web_tokens;
