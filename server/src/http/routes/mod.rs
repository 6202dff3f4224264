//! The routes under `/v1` with their handlers, one module for each kind of resource.

pub mod access;
mod changes;
mod collections;
mod database;
pub mod feed;
mod import;
mod keys;
pub mod operations;
mod proofs;
mod queries;
mod records;
mod steps;
pub mod tags;
mod tlog;
mod transactions;

use super::route::Route;

/// All routes of the OpenAPI document.
pub fn all() -> Vec<Route> {
    let mut routes: Vec<Route> = [
        collections::routes(),
        records::routes(),
        queries::routes(),
        changes::routes(),
        transactions::routes(),
        proofs::routes(),
        tlog::routes(),
        database::routes(),
        access::routes(),
    ]
    .into_iter()
    .flatten()
    .collect();
    routes.extend(operations::routes(&routes));
    routes
}
