//! The console: its pages, and the public routes that it needs in addition to the others. `caller` has the permissions of
//! the caller, and `trust` the report of how well a collection is protected. `viewer` serves the console for a folder.

mod caller;
mod evidence;
mod fields;
mod pages;
mod trust;
pub mod viewer;

use axum::Router;
use blockdb::VerifyReport;
use blockdb::unstable::{CollectionId, Database};
use blockdb_console::trust::{CoveredPrefix, Verifications};
use blockdb_server::add_ons::{AddOn, AddOnKind};
use blockdb_server::http::route::Route;

/// The add-on.
#[derive(Debug, Default)]
pub struct Console {
    /// The last complete verification of each collection on this node.
    verifications: Verifications,
}

impl AddOn for Console {
    fn kind(&self) -> AddOnKind {
        AddOnKind::Console
    }

    fn routes(&self) -> Vec<Route> {
        [evidence::routes(), caller::routes(), fields::routes(), trust::routes()].concat()
    }

    fn pages(&self) -> Router {
        pages::router()
    }

    fn on_verified_prefix(&self, database: &Database, collection: CollectionId, leaf_count: u64) {
        let prefix = CoveredPrefix { at_us: database.wall_us(), leaf_count };
        self.verifications.record(collection, prefix);
    }

    fn on_verify_report(&self, database: &Database, report: &VerifyReport) {
        self.verifications.record_report(database, report);
    }
}
