//! The add-ons of the server. Each is a feature of this crate, and connects one library to the server: it implements
//! [`AddOn`] with its routes and its job. The program `blockdb` has all of them, and `blockdb-server` has none.

#[cfg(feature = "unusual")]
mod anomalies;
#[cfg(feature = "console")]
mod console;
#[cfg(feature = "export")]
mod export;
#[cfg(feature = "forward")]
mod forward;
#[cfg(feature = "otlp")]
mod otlp;
#[cfg(feature = "postgres")]
mod postgres;

use std::sync::Arc;

use blockdb_server::add_ons::{self, AddOn};

#[cfg(feature = "console")]
pub use console::viewer::serve_read_only_console;

/// Gives the add-ons of this build to all servers of this process. Call it before a configuration is loaded.
pub fn register() {
    add_ons::register(create_all);
}

fn create_all() -> Vec<Arc<dyn AddOn>> {
    vec![
        #[cfg(feature = "unusual")]
        Arc::new(anomalies::AnomalyJob::default()),
        #[cfg(feature = "console")]
        Arc::new(console::Console::default()),
        #[cfg(feature = "export")]
        Arc::new(export::ExportRoutes),
        #[cfg(feature = "forward")]
        Arc::new(forward::ForwardJob::default()),
        #[cfg(feature = "otlp")]
        Arc::new(otlp::OtlpReceiver),
        #[cfg(feature = "postgres")]
        Arc::new(postgres::PostgresSource),
    ]
}

#[cfg(test)]
mod tests {
    use blockdb_server::add_ons::AddOnKind;
    use blockdb_server::http::formats::route_and_variants;

    use super::*;

    #[test]
    fn the_server_knows_each_add_on_and_its_paths() {
        let add_ons = create_all();
        assert_eq!(add_ons.len(), AddOnKind::ALL.len());
        for add_on in add_ons {
            for route in add_on.routes().into_iter().flat_map(route_and_variants) {
                assert!(add_on.kind().paths().contains(&&*route.path), "{}", route.path);
            }
        }
        assert_eq!(otlp::SIGNAL_PATHS.map(|(path, _)| path), AddOnKind::OpenTelemetry.paths());
        assert_eq!(
            blockdb_server::jobs::forward::STATE_COLLECTION,
            blockdb_forward::STATE_COLLECTION
        );
        assert_eq!(
            blockdb_server::requests::traffic::TOKENS_MAX,
            2 * blockdb_unusual::SUBJECTS_MAX
        );
        assert_eq!(
            blockdb_server::requests::console::CONSOLE_PATH,
            blockdb_console::pages::BASE_PATH
        );
    }
}
