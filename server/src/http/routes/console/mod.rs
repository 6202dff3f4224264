//! Public routes that the console needs in addition to the others. `caller` has the permissions of the
//! caller, and `trust` the report of how well a collection is protected.

mod anomalies;
mod caller;
mod export;
mod fields;
mod trust;

use crate::http::route::Route;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    [caller::routes(), export::routes(), fields::routes(), trust::routes(), anomalies::routes()]
        .into_iter()
        .flatten()
        .collect()
}
