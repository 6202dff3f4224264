//! Routes of operations that are described in `blockdb::api::operation`. Path, parameters, body and response follow
//! from this description.

use std::sync::Arc;

use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use blockdb::api::operation::{
    ALL_OPERATIONS, DynamicDispatch, OperationControl, OperationRegistration, OperationSpec,
};
use blockdb::{BackupReport, Document, Error, Object, Result, Value};
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::Value as Json;

use crate::app::App;
use crate::http::call::{HttpCall, parse_arguments};
use crate::http::openapi::path_params;
use crate::http::portable_schema::allows_type;
use crate::http::response::{JSON, created_response, json_response as json_text};
use crate::http::route::{BodySpec, HttpResult, ParamLocation, ResponseSpec, Route, RouteParam};
use crate::http::schema;
use crate::requests::problem::HttpProblem;

/// The routes of all operations that `existing_routes` do not serve.
pub fn routes(existing_routes: &[Route]) -> Vec<Route> {
    let is_served = |method: &str, path: &str| {
        existing_routes.iter().any(|route| route.method == method && *route.path == *path)
    };
    let generated = ALL_OPERATIONS.iter().filter_map(|registration| {
        let dispatch = registration.generic?;
        let http = registration.facts.http?;
        let (method, path) = http.split_once(' ')?;
        let path = format!("/v1{path}");
        (!is_served(method, &path)).then(|| build_route(registration, dispatch, method, path))
    });
    generated.collect()
}

/// The schemas to which the schemas of the operations refer.
pub fn components() -> Json {
    let (mut request_generator, mut response_generator) = generators();
    for dispatch in ALL_OPERATIONS.iter().filter_map(|registration| registration.generic) {
        (dispatch.arguments)(&mut request_generator);
        (dispatch.answer)(&mut response_generator);
    }
    response_generator.subschema_for::<BackupReport>();
    let definitions = request_generator
        .take_definitions(true)
        .into_iter()
        .chain(response_generator.take_definitions(true));
    Json::Object(
        definitions.map(|(name, schema)| (name, schema::simplified_schema(schema))).collect(),
    )
}

/// The generators of schemas for requests and for responses. In a response, a field with a default is always present.
fn generators() -> (SchemaGenerator, SchemaGenerator) {
    let settings = || {
        SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into())
    };
    let request_generator = settings().for_deserialize().into_generator();
    (request_generator, settings().for_serialize().into_generator())
}

/// The arguments of an operation, and where its route takes them from.
#[derive(Clone, Debug)]
struct ArgumentLayout {
    spec: OperationSpec,
    /// The arguments in the path, with their schemas.
    path_arguments: Vec<(String, Json)>,
    /// The arguments in the query.
    query_arguments: Vec<(String, Json)>,
    /// Whether the body contains arguments.
    has_body: bool,
    /// Whether one of them must be given.
    needs_body: bool,
}

fn build_route(
    registration: &'static OperationRegistration,
    dispatch: DynamicDispatch,
    method: &str,
    path: String,
) -> Route {
    let spec = registration.facts;
    // Divide the arguments of the operation into path parameters and others.
    let (mut request_generator, mut response_generator) = generators();
    let mut schema =
        schema::simplified_schema((dispatch.arguments)(&mut request_generator).to_value());
    let fields = schema["properties"].take();
    let is_required = |name: &str| {
        schema["required"]
            .as_array()
            .is_some_and(|names| names.iter().any(|required_name| required_name == name))
    };
    let fields = match fields {
        Json::Object(fields) => fields.into_iter().collect(),
        _ => Vec::new(),
    };
    let (in_path, non_path_arguments): (Vec<_>, Vec<_>) =
        fields.into_iter().partition(|(name, _)| path_params(&path).any(|param| param == name));
    // The other arguments form the body, or the query if the method has no body.
    let has_body = !matches!(method, "GET" | "DELETE") && !non_path_arguments.is_empty();
    let needs_body = has_body && non_path_arguments.iter().any(|(name, _)| is_required(name));
    let body = has_body.then(|| {
        let body_argument = spec.route.body.and_then(|body_argument| {
            non_path_arguments.iter().find(|(name, _)| name == body_argument)
        });
        let schema = match body_argument {
            Some((_, schema)) => schema.clone(),
            None => {
                let schema_field = |(name, schema): &(String, Json)| match is_required(name) {
                    true => (name.clone(), schema.clone()),
                    false => (format!("{name}?"), schema.clone()),
                };
                schema::strict_object_schema(Json::Object(
                    non_path_arguments.iter().map(schema_field).collect(),
                ))
            }
        };
        BodySpec { is_optional: !needs_body, media_types: vec![(JSON, schema)] }
    });
    let in_query = if has_body { Vec::new() } else { non_path_arguments };
    let params = in_query.iter().map(|(name, schema)| {
        let mut schema = schema.clone();
        let description = schema.as_object_mut().and_then(|schema| schema.remove("description"));
        let description =
            description.as_ref().and_then(Json::as_str).unwrap_or_default().to_owned();
        let required = is_required(name);
        RouteParam {
            location: ParamLocation::Query,
            name: name.clone().into(),
            schema,
            required,
            description: description.into(),
        }
    });
    // Derive the status and the body of the response from the type of the result.
    let result_schema =
        schema::simplified_schema((dispatch.answer)(&mut response_generator).to_value());
    let has_result = result_schema["type"] != "null";
    let (status, description) = match spec.route.creates {
        _ if !has_result => (204, "It is done."),
        Some(_) => (201, "The created object."),
        None => (200, "The result."),
    };
    let media = if has_result { vec![(JSON, result_schema)] } else { Vec::new() };
    // Assemble the route with its handler.
    let name = spec.route.id.map_or_else(|| camel_case(spec.name), str::to_owned);
    let layout = Arc::new(ArgumentLayout {
        spec,
        path_arguments: in_path,
        query_arguments: in_query.clone(),
        has_body,
        needs_body,
    });
    let method = Method::from_bytes(method.as_bytes()).unwrap_or_default();
    let handler =
        move |call: HttpCall| handle_operation(registration, layout.clone(), status, call);
    let mut route =
        Route::from_runtime_parts(method, path.into(), name.into(), spec.about.into(), handler);
    route.params = params.collect();
    route.body = body;
    route.responses =
        vec![ResponseSpec { status, description: description.into(), media_types: media }];
    let route = if spec.writes { route.with_write_errors() } else { route };
    let route = if spec.can_repeat { route.idempotent() } else { route };
    route.with_error_codes(spec.route.errors)
}

/// The name of an operation in the spelling of generated clients.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| {
        let (head, tail) = word.split_at(1);
        name + &head.to_uppercase() + tail
    })
}

impl ArgumentLayout {
    /// The arguments in the body.
    async fn read_body(&self, call: &mut HttpCall) -> Result<Object, HttpProblem> {
        if !self.has_body {
            return Ok(Object::new());
        }
        let text = call.body_text().await?;
        let length = text.len();
        if text.is_empty() && !self.needs_body {
            return Ok(Object::new());
        }
        let body = call.run_json_conversion(length, move || parse_arguments(&text)).await?;
        Ok(match self.spec.route.body {
            Some(name) => Object::from_iter([(name, body)]),
            None => body,
        })
    }

    /// Adds the arguments in path and query to those in the body.
    fn merge_path_and_query(&self, call: &HttpCall, mut arguments: Object) -> Result<Document> {
        for (name, schema) in &self.path_arguments {
            if arguments
                .insert(name, parse_argument(name, schema, call.path_param(name))?)
                .is_some()
            {
                return Err(Error::invalid(format!("{name} belongs into the path, not the body")));
            }
        }
        for (name, schema) in &self.query_arguments {
            if let Some(text) = call.query_param(name) {
                arguments.insert(name, parse_argument(name, schema, text)?);
            }
        }
        Document::from_value(&arguments)
    }
}

/// The path of the resource that an operation with these arguments creates.
fn created_path(template: &str, arguments: &Document) -> Result<String> {
    let mut path = format!("/v1{template}");
    for name in path_params(template) {
        let value = arguments.text(name)?.unwrap_or_default();
        path = path.replace(&format!("{{{name}}}"), value);
    }
    Ok(path)
}

/// Converts an argument from text to the type in its schema.
fn parse_argument(name: &str, schema: &Json, text: String) -> Result<Value> {
    if allows_type(schema, "integer") {
        return crate::http::call::parse_number(name, &text)?.try_into();
    }
    match (allows_type(schema, "boolean"), &*text) {
        (true, "true") => Ok(Value::Bool(true)),
        (true, "false") => Ok(Value::Bool(false)),
        (true, _) => Err(Error::invalid(format!("{name} must be true or false: {text:?}"))),
        (false, _) => Ok(Value::String(text)),
    }
}

async fn handle_operation(
    registration: &'static OperationRegistration,
    layout: Arc<ArgumentLayout>,
    status: u16,
    mut call: HttpCall,
) -> HttpResult {
    let spec = registration.facts;
    let body = layout.read_body(&mut call).await?;
    let arguments = layout.merge_path_and_query(&call, body)?;
    let location = spec.route.creates.map(|path| created_path(path, &arguments)).transpose()?;
    let execute = move |app: &App| {
        app.execute_operation(registration, &arguments, &OperationControl::default())
    };
    // An urgent operation is short, and does not queue behind the calls of other clients.
    let result = match spec.is_urgent {
        true => call.app.call_as_admin(execute).await?,
        false => call.run(execute).await?,
    };
    Ok(match location {
        _ if status == 204 => StatusCode::NO_CONTENT.into_response(),
        Some(location) => created_response(&location, json_text(result)),
        None => json_text(result),
    })
}
