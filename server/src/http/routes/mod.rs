//! The routes under `/v1` with their handlers, one module for each kind of resource.

pub mod access;
mod changes;
mod collections;
mod database;
pub mod etags;
pub mod event_stream;
pub mod field_list;
pub mod file_download;
mod get_many;
mod import;
pub mod operations;
pub mod period;
mod proofs;
pub mod queries;
mod records;
mod tlog;
mod transaction_ops;
pub mod transactions;
pub mod warning_header;

use super::formats::route_and_variants;
use super::route::Route;
use crate::add_ons::AddOns;

/// All routes of the OpenAPI document.
pub fn all(add_ons: &AddOns) -> Vec<Route> {
    let mut routes: Vec<Route> = [
        collections::routes(),
        records::routes(),
        import::routes(),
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
    .chain(add_ons.iter().flat_map(|add_on| add_on.routes()))
    .flat_map(route_and_variants)
    .collect();
    routes.extend(operations::routes(&routes));
    routes
}
