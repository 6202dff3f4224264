//! Gives each further format of a response its own route, whose path has an extension: `…/changes.ndjson`. Generated
//! clients have one type of result for each operation, and they accept all media types that it lists.
//!
//! The route without the extension still negotiates the format with `Accept`, but the OpenAPI document does not say
//! so.

use super::response::{CSV, EVENT_STREAM, JSON, NDJSON};
use super::route::{ResponseSpec, Route};
use super::schema::{binary_schema, schema_ref, size_schema};

/// A further format of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFormat {
    /// One JSON text per line, without pages.
    Ndjson,
    /// Server-sent events, without an end.
    EventStream,
    /// A table for spreadsheets.
    Csv,
    /// JSON with the schema of this name, instead of bytes.
    Json(&'static str),
}

/// The operation that returns a response in another format.
#[derive(Clone, Copy, Debug)]
pub struct RouteVariant {
    /// The format of its response.
    pub format: ResponseFormat,
    /// Its name in generated clients.
    pub name: &'static str,
}

/// Returns `route` and the routes of its variants.
pub fn route_and_variants(route: Route) -> Vec<Route> {
    let mut routes: Vec<Route> =
        route.variants.iter().map(|variant| variant.derive_route(route.clone())).collect();
    routes.insert(0, route);
    routes
}

impl RouteVariant {
    fn derive_route(self, mut route: Route) -> Route {
        let (extension, media_type, schema, description) = match self.format {
            ResponseFormat::Ndjson => {
                remove_params(&mut route, &["cursor", "receipt", "Last-Event-ID"]);
                ("ndjson", NDJSON, binary_schema(), "The response is a stream of JSON lines.")
            }
            ResponseFormat::EventStream => {
                remove_params(&mut route, &["cursor", "limit", "until"]);
                (
                    "sse",
                    EVENT_STREAM,
                    binary_schema(),
                    "The response is an endless stream of server-sent events.",
                )
            }
            ResponseFormat::Csv => ("csv", CSV, binary_schema(), "The response is a table in CSV."),
            ResponseFormat::Json(name) => ("json", JSON, schema_ref(name), "The response is JSON."),
        };
        for param in &mut route.params {
            if param.name == "limit" {
                param.schema = size_schema();
                param.description = "Maximum number of lines. There is no default.".into();
            }
        }
        Route {
            path: format!("{}.{extension}", route.path).into(),
            name: self.name.into(),
            summary: format!("{} {description}", route.summary).into(),
            responses: vec![ResponseSpec {
                status: 200,
                description: description.into(),
                media_types: vec![(media_type, schema)],
            }],
            forced_media_type: Some(media_type),
            variants: Vec::new(),
            ..route
        }
    }
}

/// Removes parameters that belong to other formats.
fn remove_params(route: &mut Route, names: &[&str]) {
    route.params.retain(|param| !names.contains(&&*param.name));
}
