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

use super::answer::JSON;
use super::call::{Call, NAME_BYTES_MAX};
use super::formats::{Format, Variant};
use crate::requests::problem::Problem;

/// A route below a collection.
macro_rules! on {
    ($method:expr, $rest:literal, $name:literal, $summary:literal, $act:expr) => {
        Route::new($method, concat!("/v1/collections/{collection}", $rest), $name, $summary, $act)
    };
}
pub(super) use on;

/// A constant, or a text that is built from the specification of an operation.
pub type Text = Cow<'static, str>;

/// The result of a handler.
pub type Answer = Result<Response, Problem>;

/// A handler.
pub type Act = Arc<dyn Fn(Call) -> Pin<Box<dyn Future<Output = Answer> + Send>> + Send + Sync>;

/// A method on a path.
#[derive(Clone)]
pub struct Route {
    /// The method.
    pub method: Method,
    /// The path in the syntax of the router: `{name}`, or `{*name}` for a parameter that may contain slashes.
    pub path: Text,
    /// Its name in generated clients.
    pub name: Text,
    /// A one-sentence description.
    pub summary: Text,
    /// Query parameters and headers.
    pub params: Vec<Param>,
    /// The request body.
    pub body: Option<Body>,
    /// The successful responses.
    pub replies: Vec<Reply>,
    /// Operations that can use the created resource.
    pub links: Vec<Link>,
    /// The error codes that it may return.
    pub errors: Vec<Code>,
    /// Other formats of the response, each with its own route.
    pub variants: Vec<Variant>,
    /// The media type that the extension of the path asks for.
    pub format: Option<&'static str>,
    /// Whether successful responses have an `ETag`.
    pub has_tag: bool,
    /// The advice for a request with an `Idempotency-Key`, unless the route declares this header. `None` if a repeated
    /// request does no harm, so that the header needs no effect.
    pub instead_of_key: Option<&'static str>,
    /// The handler.
    pub act: Act,
}

/// The location of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In the query.
    Query,
    /// In a header.
    Header,
}

/// A parameter that is not part of the path.
#[derive(Clone)]
pub struct Param {
    /// The location.
    pub place: Place,
    /// Its name.
    pub name: Text,
    /// Its JSON Schema. An array may be given several times.
    pub schema: Value,
    /// Whether it must be given.
    pub required: bool,
    /// Whether it belongs to a form of the request that has its own operation.
    pub is_deprecated: bool,
    /// A one-sentence description.
    pub about: Text,
}

/// A request's body.
#[derive(Clone)]
pub struct Body {
    /// Whether it may be left out.
    pub optional: bool,
    /// Media types, each with its JSON Schema.
    pub media: Vec<(&'static str, Value)>,
}

/// Another operation, which takes a field of the response as its parameter.
#[derive(Clone)]
pub struct Link {
    /// Its name.
    pub operation: &'static str,
    /// The parameter of its path.
    pub param: &'static str,
    /// The field.
    pub field: &'static str,
}

/// A successful response.
#[derive(Clone)]
pub struct Reply {
    /// Its status.
    pub status: u16,
    /// A one-sentence description.
    pub about: Text,
    /// Media types, each with its JSON Schema; none if there is no body.
    pub media: Vec<(&'static str, Value)>,
}

impl Route {
    /// A route without parameters, with the error codes that every route may return.
    pub fn new<F>(
        method: Method,
        path: &'static str,
        name: &'static str,
        summary: &'static str,
        act: fn(Call) -> F,
    ) -> Route
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        Route::of(method, path.into(), name.into(), summary.into(), act)
    }

    /// [`Route::new`] with texts that are not constant, and with any function as handler.
    pub fn of<F>(
        method: Method,
        path: Text,
        name: Text,
        summary: Text,
        act: impl Fn(Call) -> F + Send + Sync + 'static,
    ) -> Route
    where
        F: Future<Output = Answer> + Send + 'static,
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
            replies: Vec::new(),
            links: Vec::new(),
            errors,
            variants: Vec::new(),
            format: None,
            has_tag: false,
            instead_of_key: None,
            act: Arc::new(move |call| Box::pin(act(call))),
        }
    }

    /// Adds an optional query parameter.
    pub fn query(self, name: &'static str, schema: Value, about: &'static str) -> Route {
        self.param(Place::Query, name.into(), schema, about.into())
    }

    /// Adds an optional header.
    pub fn header(self, name: &'static str, schema: Value, about: &'static str) -> Route {
        self.param(Place::Header, name.into(), schema, about.into())
    }

    fn param(mut self, place: Place, name: Text, schema: Value, about: Text) -> Route {
        self.params.push(Param {
            place,
            name,
            schema,
            required: false,
            is_deprecated: false,
            about,
        });
        self
    }

    /// Adds the header `Idempotency-Key`, with which a repeated request has no second effect.
    pub fn once(self) -> Route {
        self.header(
            "Idempotency-Key",
            json!({ "type": "string", "minLength": 1, "maxLength": NAME_BYTES_MAX }),
            "A name that you choose for this request. If you send it again within 24 hours, it \
             has no second effect and returns the first response.",
        )
        // The first request is still running.
        .fails(&[Code::Conflict])
    }

    /// Refuses the header `Idempotency-Key` with this advice.
    pub fn without_key(self, advice: &'static str) -> Route {
        Route { instead_of_key: Some(advice), ..self }
    }

    /// States that a repeated write has no second effect, so that it may have an `Idempotency-Key`.
    pub fn repeatable(self) -> Route {
        Route { instead_of_key: None, ..self }
    }

    /// Marks parameters that only apply to a form of the request that has its own operation.
    pub fn deprecates(mut self, names: &[&str]) -> Route {
        for param in &mut self.params {
            param.is_deprecated |= names.contains(&&*param.name);
        }
        self
    }

    /// States that successful responses have an `ETag`.
    pub fn tagged(self) -> Route {
        Route { has_tag: true, ..self }
    }

    /// Adds a JSON body.
    pub fn takes(self, schema: Value) -> Route {
        self.takes_as(JSON, schema)
    }

    /// Adds a media type for the body.
    pub fn takes_as(mut self, media: &'static str, schema: Value) -> Route {
        let body = self.body.get_or_insert(Body { optional: false, media: Vec::new() });
        body.media.push((media, schema));
        self
    }

    /// Makes the body optional.
    pub fn or_nothing(mut self) -> Route {
        if let Some(body) = &mut self.body {
            body.optional = true;
        }
        self
    }

    /// Adds a response in JSON.
    pub fn gives(self, status: u16, about: &'static str, schema: Value) -> Route {
        self.gives_as(status, about, JSON, schema)
    }

    /// Adds a response of another media type.
    pub fn gives_as(
        mut self,
        status: u16,
        about: &'static str,
        media: &'static str,
        schema: Value,
    ) -> Route {
        self.replies.push(Reply { status, about: about.into(), media: vec![(media, schema)] });
        self
    }

    /// Adds the operation `name`, which returns the response in another format.
    pub fn or_as(mut self, format: Format, name: &'static str) -> Route {
        self.variants.push(Variant { format, name });
        self
    }

    /// Adds the operation `name`, which returns the response as a stream of lines.
    pub fn or_lines(self, name: &'static str) -> Route {
        self.or_as(Format::Lines, name)
    }

    /// Adds a response without a body.
    pub fn gives_nothing(mut self, status: u16, about: &'static str) -> Route {
        self.replies.push(Reply { status, about: about.into(), media: Vec::new() });
        self
    }

    /// States that `field` of the created resource is the parameter `param` of other operations.
    pub fn leads(
        mut self,
        field: &'static str,
        param: &'static str,
        operations: &[&'static str],
    ) -> Route {
        let links = operations.iter().map(|operation| Link { operation, param, field });
        self.links.extend(links);
        self
    }

    /// Adds error codes.
    pub fn fails(mut self, codes: &[Code]) -> Route {
        self.errors.extend_from_slice(codes);
        self
    }

    /// Adds the error codes of writes, for example to a database that is read-only or full. POST and DELETE then
    /// refuse an `Idempotency-Key` that they do not declare. PUT and PATCH set values, so their repetition changes
    /// nothing.
    pub fn writes(mut self) -> Route {
        if matches!(self.method, Method::POST | Method::DELETE) {
            self.instead_of_key =
                Some("if it gets no response, read whether it took effect before you repeat it");
        }
        self.fails(&[Code::ReadOnly, Code::PermissionDenied, Code::StorageFull])
    }

    /// The query parameter `name`.
    pub fn query_param(&self, name: &str) -> Option<&Param> {
        self.params.iter().find(|param| param.place == Place::Query && param.name == name)
    }
    /// The names of all query parameters.
    pub fn query_names(&self) -> impl Iterator<Item = &str> {
        self.params.iter().filter(|param| param.place == Place::Query).map(|param| &*param.name)
    }

    /// The names of all required parameters.
    pub fn needed_names(&self) -> impl Iterator<Item = &str> {
        self.params.iter().filter(|param| param.required).map(|param| &*param.name)
    }
}
