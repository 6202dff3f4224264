//! The routes under `/v1` with their handlers, one module for each kind of resource.

pub mod access;
#[cfg(feature = "console")]
mod attachment;
mod changes;
mod collections;
#[cfg(feature = "console")]
mod console;
mod database;
pub mod etags;
#[cfg(feature = "console")]
mod evidence;
pub mod feed;
mod get_many;
mod import;
pub mod operations;
mod proofs;
pub mod queries;
mod records;
mod tlog;
mod transaction_ops;
pub mod transactions;
pub mod warnings;

use super::formats::with_variants;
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
    .flat_map(with_variants)
    .collect();
    routes.extend(operations::routes(&routes));
    routes
}
