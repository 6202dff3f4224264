//! Builds the OpenAPI 3.1 document from the table of routes.

use std::collections::BTreeMap;

use blockdb::Code;
use serde_json::{Map, Value, json};

use super::portable_schema::make_portable;
use super::response::JSON;
use super::route::{ParamLocation, ResponseSpec, Route};
use super::schema;
use crate::requests::problem::PROBLEM_JSON;

/// Errors of HTTP itself for routes with a body.
const BODY_ERRORS: [(u16, &str, &str); 2] = [
    (408, "silence", "The client sent nothing of the body for too long."),
    (415, "media_type", "The media type is not supported, or the compression is not gzip."),
];

/// Errors that are returned before the request is read. They have no problem document.
const CONNECTION_ERRORS: [(u16, &str, &str); 2] = [
    (414, "long_address", "The address is too long."),
    (431, "long_headers", "The headers are too long."),
];

/// Builds the document.
pub fn build_document(routes: &[Route]) -> Value {
    let mut paths = Map::new();
    let mut error_responses = Map::new();
    let mut schemas = schema::components();
    for route in routes {
        let route = &with_named_results(route.clone(), &mut schemas);
        let methods = paths.entry(path_template(&route.path)).or_insert_with(|| json!({}));
        methods[route.method.as_str().to_lowercase()] =
            describe_operation(route, &mut error_responses);
    }
    // Otherwise Go reads the integers of documents as floats, which have only 53 bits.
    schemas["Document"]["x-go-type"] = json!("json.RawMessage");
    for schema in schemas.as_object_mut().into_iter().flat_map(Map::values_mut) {
        *schema = make_portable(schema.take());
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "BlockDB",
            "version": env!("CARGO_PKG_VERSION"),
            "description": env!("CARGO_PKG_DESCRIPTION"),
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "/" }],
        // Servers without authentication need no token.
        "security": [{}, { "token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": error_responses,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

/// Moves the schema of a result to `schemas` if it has no name yet. That of `countRecords` becomes
/// `CountRecordsResult`.
fn with_named_results(mut route: Route, schemas: &mut Value) -> Route {
    let (first, rest) = route.name.split_at(1);
    let name = format!("{}{rest}Result", first.to_uppercase());
    for (media, schema) in route.responses.iter_mut().flat_map(|response| &mut response.media_types)
    {
        if *media == JSON && schema.get("$ref").is_none() {
            assert!(schemas.get(&name).is_none(), "two schemas have the name {name}");
            schemas[&name] = std::mem::replace(schema, schema::schema_ref(&name));
        }
    }
    route
}

/// Converts a path to the syntax of OpenAPI.
pub fn path_template(path: &str) -> String {
    path.replace("{*", "{")
}

/// The names of the parameters in a path.
pub fn path_params(path: &str) -> impl Iterator<Item = &str> {
    path.split('{')
        .skip(1)
        .filter_map(|rest| rest.split('}').next())
        .map(|name| name.trim_start_matches('*'))
}

/// Describes one method of a path. Adds its error responses to `error_responses`, which all routes share.
fn describe_operation(route: &Route, error_responses: &mut Map<String, Value>) -> Value {
    let path_parameters = path_params(&route.path).map(|name| {
        json!({ "name": name, "in": "path", "required": true, "schema": make_portable(schema::path_param_schema(name)) })
    });
    let other_parameters =
        route.params.iter().filter(|it| it.name != super::route::LOCAL_PARAM).map(|param| {
            let location = match param.location {
                ParamLocation::Query => "query",
                ParamLocation::Header => "header",
            };
            json!({
                "name": param.name,
                "in": location,
                "required": param.required,
                "description": param.description,
                "schema": make_portable(param.schema.clone()),
            })
        });
    let mut operation = json!({
        "operationId": route.name,
        "summary": route.summary,
        "parameters": path_parameters.chain(other_parameters).collect::<Vec<_>>(),
        "responses": describe_responses(route, error_responses),
    });
    if let Some(body) = &route.body {
        operation["requestBody"] = json!({ "required": !body.is_optional, "content": describe_content(&body.media_types) });
    }
    operation
}

fn describe_responses(route: &Route, error_responses: &mut Map<String, Value>) -> Value {
    let mut responses = Map::new();
    for ResponseSpec { status, description, media_types: media } in &route.responses {
        let mut response = json!({ "description": description });
        if !media.is_empty() {
            response["content"] = describe_content(media);
        }
        if route.has_etag {
            let description = "Identifies the revision in If-Match and If-None-Match.";
            response["headers"] =
                json!({ "ETag": { "description": description, "schema": schema::text_schema() } });
        }
        if *status == 201 && !route.links.is_empty() {
            response["links"] = describe_links(route);
        }
        responses.insert(status.to_string(), response);
    }
    let mut add_shared_response = |status: u16, name: String, response: Value| {
        let reference = json!({ "$ref": format!("#/components/responses/{name}") });
        responses.insert(status.to_string(), reference);
        error_responses.insert(name, response);
    };
    let problem = |description: &str| {
        let content = describe_content(&[(PROBLEM_JSON, schema::schema_ref("Problem"))]);
        json!({ "description": description, "content": content })
    };
    for (status, codes) in codes_by_status(&route.errors) {
        add_shared_response(status, codes.join("."), problem(&format!("`{}`", codes.join("`, `"))));
    }
    for (status, name, description) in BODY_ERRORS.into_iter().filter(|_| route.body.is_some()) {
        add_shared_response(status, name.to_owned(), problem(description));
    }
    for (status, name, description) in CONNECTION_ERRORS {
        add_shared_response(status, name.to_owned(), json!({ "description": description }));
    }
    Value::Object(responses)
}

fn describe_links(route: &Route) -> Value {
    // A link names an operation that takes a `field` of this response as its parameter `param`.
    let links = route.links.iter().map(|link| {
        let field = format!("$response.body#/{}", link.field);
        let parameters = json!({ link.param: field });
        let link_object = json!({ "operationId": link.operation, "parameters": parameters });
        (link.operation.to_owned(), link_object)
    });
    Value::Object(links.collect())
}

/// Codes by status, in an order that does not depend on the route.
fn codes_by_status(codes: &[Code]) -> BTreeMap<u16, Vec<&'static str>> {
    let mut grouped: BTreeMap<u16, Vec<&'static str>> = BTreeMap::new();
    for code in Code::ALL.iter().filter(|code| codes.contains(code)) {
        grouped.entry(code.http_status()).or_default().push(code.as_str());
    }
    grouped
}

fn describe_content(media: &[(&'static str, Value)]) -> Value {
    let media = media.iter().map(|(name, schema)| {
        let name = name.split(';').next().unwrap_or(name);
        (name.to_owned(), json!({ "schema": make_portable(schema.clone()) }))
    });
    Value::Object(media.collect())
}
