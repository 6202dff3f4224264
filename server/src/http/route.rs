//! A route: its handler and its description. The router, the OpenAPI document and the HTML page are generated from the
//! routes.

use std::borrow::Cow;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use axum::http::Method;
use axum::response::Response;
use blockdb::Code;
use serde_json::{Value, json};

use super::call::{HttpCall, IDEMPOTENCY_KEY_BYTES_MAX};
use super::formats::{ResponseFormat, RouteVariant};
use super::response::JSON;
use crate::requests::problem::HttpProblem;

/// A route below a collection.
#[macro_export]
macro_rules! collection_route {
    ($method:expr, $path_suffix:literal, $name:literal, $summary:literal, $handler:expr) => {
        Route::new(
            $method,
            concat!("/v1/collections/{collection}", $path_suffix),
            $name,
            $summary,
            $handler,
        )
    };
}
pub use collection_route;

/// A constant, or a text that is built from the specification of an operation.
pub type RouteText = Cow<'static, str>;

/// The result of a handler.
pub type HttpResult = Result<Response, HttpProblem>;

/// A handler.
pub type Handler =
    Arc<dyn Fn(HttpCall) -> Pin<Box<dyn Future<Output = HttpResult> + Send>> + Send + Sync>;

/// A method on a path.
#[derive(Clone)]
pub struct Route {
    /// The method.
    pub method: Method,
    /// The path in the syntax of the router: `{name}`, or `{*name}` for a parameter that may contain slashes.
    pub path: RouteText,
    /// Its name in generated clients.
    pub name: RouteText,
    /// A one-sentence description.
    pub summary: RouteText,
    /// Query parameters and headers.
    pub params: Vec<RouteParam>,
    /// The request body.
    pub body: Option<BodySpec>,
    /// The successful responses.
    pub responses: Vec<ResponseSpec>,
    /// Operations that can use the created resource.
    pub links: Vec<RouteLink>,
    /// The error codes that it may return.
    pub errors: Vec<Code>,
    /// Other formats of the response, each with its own route.
    pub variants: Vec<RouteVariant>,
    /// The media type that the extension of the path asks for.
    pub forced_media_type: Option<&'static str>,
    /// Whether successful responses have an `ETag`.
    pub has_etag: bool,
    /// The advice for a request with an `Idempotency-Key`, unless the route declares this header. `None` if a repeated
    /// request does no harm, so that the header needs no effect.
    pub idempotency_advice: Option<&'static str>,
    /// The handler.
    pub handler: Handler,
}

/// The location of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamLocation {
    /// In the query.
    Query,
    /// In a header.
    Header,
}

/// The console sends this parameter. The OpenAPI document leaves it out, because it would change the signatures of generated clients.
pub(super) const LOCAL_PARAM: &str = "local";

/// A parameter that is not part of the path.
#[derive(Clone)]
pub struct RouteParam {
    /// The location.
    pub location: ParamLocation,
    /// Its name.
    pub name: RouteText,
    /// Its JSON Schema. An array may be given several times.
    pub schema: Value,
    /// Whether it must be given.
    pub required: bool,
    /// A one-sentence description.
    pub description: RouteText,
}

/// A request's body.
#[derive(Clone)]
pub struct BodySpec {
    /// Whether it may be left out.
    pub is_optional: bool,
    /// Media types, each with its JSON Schema.
    pub media_types: Vec<(&'static str, Value)>,
}

/// Another operation, which takes a field of the response as its parameter.
#[derive(Clone)]
pub struct RouteLink {
    /// Its name.
    pub operation: &'static str,
    /// The parameter of its path.
    pub param: &'static str,
    /// The field.
    pub field: &'static str,
}

/// A successful response.
#[derive(Clone)]
pub struct ResponseSpec {
    /// Its status.
    pub status: u16,
    /// A one-sentence description.
    pub description: RouteText,
    /// Media types, each with its JSON Schema; none if there is no body.
    pub media_types: Vec<(&'static str, Value)>,
}

impl Route {
    /// A route without parameters, with the error codes that every route may return.
    pub fn new<F>(
        method: Method,
        path: &'static str,
        name: &'static str,
        summary: &'static str,
        handler: fn(HttpCall) -> F,
    ) -> Route
    where
        F: Future<Output = HttpResult> + Send + 'static,
    {
        Route::from_runtime_parts(method, path.into(), name.into(), summary.into(), handler)
    }

    /// [`Route::new`] with texts that are not constant, and with any function as handler.
    pub fn from_runtime_parts<F>(
        method: Method,
        path: RouteText,
        name: RouteText,
        summary: RouteText,
        handler: impl Fn(HttpCall) -> F + Send + Sync + 'static,
    ) -> Route
    where
        F: Future<Output = HttpResult> + Send + 'static,
    {
        let mut errors = vec![
            Code::InvalidArgument,
            Code::Unauthenticated,
            Code::PermissionDenied,
            Code::TooLarge,
            Code::RateLimited,
            Code::Internal,
            Code::Corrupt,
            Code::StorageFailed,
            Code::Unavailable,
        ];
        if path.contains("{collection}") {
            errors.push(Code::CollectionNotFound);
        }
        Route {
            method,
            path,
            name,
            summary,
            params: Vec::new(),
            body: None,
            responses: Vec::new(),
            links: Vec::new(),
            errors,
            variants: Vec::new(),
            forced_media_type: None,
            has_etag: false,
            idempotency_advice: None,
            handler: Arc::new(move |call| Box::pin(handler(call))),
        }
    }

    /// Adds an optional query parameter.
    pub fn with_query_param(
        self,
        name: &'static str,
        schema: Value,
        description: &'static str,
    ) -> Route {
        self.with_param(ParamLocation::Query, name.into(), schema, description.into())
    }

    /// Adds the parameter `local`, which `node/groups/local_requests.rs` applies. The handler only checks its value.
    pub fn with_local_param(self) -> Route {
        let description = "A node of a cluster answers for its own files, and not for the leader's. The response header \
                           `BlockDB-Node` names the node that has answered.";
        self.with_query_param(LOCAL_PARAM, json!({ "type": "boolean" }), description)
    }

    /// Adds an optional header.
    pub fn with_header_param(
        self,
        name: &'static str,
        schema: Value,
        description: &'static str,
    ) -> Route {
        self.with_param(ParamLocation::Header, name.into(), schema, description.into())
    }

    fn with_param(
        mut self,
        location: ParamLocation,
        name: RouteText,
        schema: Value,
        description: RouteText,
    ) -> Route {
        self.params.push(RouteParam { location, name, schema, required: false, description });
        self
    }

    /// Adds the header `Idempotency-Key`, with which a repeated request has no second effect.
    pub fn with_idempotency_key_header(self) -> Route {
        self.with_header_param(
            "Idempotency-Key",
            json!({ "type": "string", "minLength": 1, "maxLength": IDEMPOTENCY_KEY_BYTES_MAX }),
            "A name that you choose for this request. If you send it again, it \
             has no second effect and returns the first response.",
        )
        // The first request is still running.
        .with_error_codes(&[Code::Conflict])
    }

    /// Refuses the header `Idempotency-Key` with this advice.
    pub fn with_idempotency_key_refused(self, advice: &'static str) -> Route {
        Route { idempotency_advice: Some(advice), ..self }
    }

    /// States that a repeated write has no second effect, so that it may have an `Idempotency-Key`.
    pub fn idempotent(self) -> Route {
        Route { idempotency_advice: None, ..self }
    }

    /// States that successful responses have an `ETag`.
    pub fn with_etag(self) -> Route {
        Route { has_etag: true, ..self }
    }

    /// Adds a JSON body.
    pub fn json_body(self, schema: Value) -> Route {
        self.with_body_media_type(JSON, schema)
    }

    /// Adds a media type for the body.
    pub fn with_body_media_type(mut self, media: &'static str, schema: Value) -> Route {
        let body =
            self.body.get_or_insert(BodySpec { is_optional: false, media_types: Vec::new() });
        body.media_types.push((media, schema));
        self
    }

    /// Makes the body optional.
    pub fn optional_body(mut self) -> Route {
        if let Some(body) = &mut self.body {
            body.is_optional = true;
        }
        self
    }

    /// Adds a response in JSON.
    pub fn with_json_response(
        self,
        status: u16,
        description: &'static str,
        schema: Value,
    ) -> Route {
        self.responds_as(status, description, JSON, schema)
    }

    /// Adds a response of another media type.
    pub fn responds_as(
        mut self,
        status: u16,
        description: &'static str,
        media: &'static str,
        schema: Value,
    ) -> Route {
        self.responses.push(ResponseSpec {
            status,
            description: description.into(),
            media_types: vec![(media, schema)],
        });
        self
    }

    /// Adds the operation `name`, which returns the response in another format.
    pub fn with_format_variant(mut self, format: ResponseFormat, name: &'static str) -> Route {
        self.variants.push(RouteVariant { format, name });
        self
    }

    /// Adds the operation `name`, which returns the response as a stream of lines.
    pub fn with_ndjson_variant(self, name: &'static str) -> Route {
        self.with_format_variant(ResponseFormat::Ndjson, name)
    }

    /// Adds a response without a body.
    pub fn responds_empty(mut self, status: u16, description: &'static str) -> Route {
        self.responses.push(ResponseSpec {
            status,
            description: description.into(),
            media_types: Vec::new(),
        });
        self
    }

    /// States that `field` of the created resource is the parameter `param` of other operations.
    pub fn links_to(
        mut self,
        field: &'static str,
        param: &'static str,
        operations: &[&'static str],
    ) -> Route {
        let links = operations.iter().map(|operation| RouteLink { operation, param, field });
        self.links.extend(links);
        self
    }

    /// Adds error codes.
    pub fn with_error_codes(mut self, codes: &[Code]) -> Route {
        self.errors.extend_from_slice(codes);
        self
    }

    /// Adds the error codes of writes, for example to a database that is read-only or full. POST and DELETE then
    /// refuse an `Idempotency-Key` that they do not declare. PUT and PATCH set values, so their repetition changes
    /// nothing.
    pub fn with_write_errors(mut self) -> Route {
        if matches!(self.method, Method::POST | Method::DELETE) {
            self.idempotency_advice =
                Some("if it gets no response, read whether it took effect before you repeat it");
        }
        self.with_error_codes(&[Code::ReadOnly, Code::PermissionDenied, Code::StorageFull])
    }

    /// The query parameter `name`.
    pub fn query_param(&self, name: &str) -> Option<&RouteParam> {
        self.params
            .iter()
            .find(|param| param.location == ParamLocation::Query && param.name == name)
    }
    /// The names of all query parameters.
    pub fn query_param_names(&self) -> impl Iterator<Item = &str> {
        self.params
            .iter()
            .filter(|param| param.location == ParamLocation::Query)
            .map(|param| &*param.name)
    }

    /// The names of all required parameters.
    pub fn required_param_names(&self) -> impl Iterator<Item = &str> {
        self.params.iter().filter(|param| param.required).map(|param| &*param.name)
    }
}
