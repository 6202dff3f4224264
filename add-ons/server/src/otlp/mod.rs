//! Accepts the logs and spans of OpenTelemetry. `routes` stores them, and `exporters` adapts refusals to their senders.

mod exporters;
mod routes;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use blockdb_server::App;
use blockdb_server::add_ons::{AddOn, AddOnKind, ResponseConverter};

use self::exporters::OtlpExport;
#[cfg(test)]
pub use self::exporters::SIGNAL_PATHS;

/// The add-on.
#[derive(Debug)]
pub struct OtlpReceiver;

impl AddOn for OtlpReceiver {
    fn kind(&self) -> AddOnKind {
        AddOnKind::OpenTelemetry
    }

    fn protocol_routes(&self, app: &Arc<App>) -> Router {
        routes::router(app)
    }

    fn response_converter(&self, request: &Request<Body>) -> Option<ResponseConverter> {
        let export = OtlpExport::from_request(request)?;
        Some(Box::new(move |response| Box::pin(export.convert_refusal(response))))
    }

    fn destination_collection(&self, app: &App, request: &Request<Body>) -> Option<String> {
        exporters::destination_collection(&app.authenticator, request)
    }
}
