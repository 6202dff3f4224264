//! The routes under `/v1` with their handlers, one module for each kind of resource.

pub mod access;
mod changes;
mod collections;
#[cfg(feature = "console")]
mod console;
mod database;
pub mod etags;
pub mod event_stream;
#[cfg(feature = "console")]
mod evidence;
mod field_list;
#[cfg(feature = "console")]
mod file_download;
mod get_many;
mod import;
pub mod operations;
mod period;
mod proofs;
pub mod queries;
mod records;
mod tlog;
mod transaction_ops;
pub mod transactions;
pub mod warning_header;

use super::formats::route_and_variants;
use super::route::Route;

/// All routes of the OpenAPI document.
pub fn all() -> Vec<Route> {
    let mut routes: Vec<Route> = [
        collections::routes(),
        records::routes(),
        import::routes(),
        queries::routes(),
        changes::routes(),
        transactions::routes(),
        proofs::routes(),
        #[cfg(feature = "console")]
        evidence::routes(),
        tlog::routes(),
        database::routes(),
        access::routes(),
        #[cfg(feature = "console")]
        console::routes(),
    ]
    .into_iter()
    .flatten()
    .flat_map(route_and_variants)
    .collect();
    routes.extend(operations::routes(&routes));
    routes
}
