//! Checks responses against the OpenAPI document: path, method, status, media type and every field. An undocumented
//! field fails the test like a missing one.

use std::sync::OnceLock;

use serde_json::Value;

use crate::client::HttpResponse;
use crate::serving::TestServer;

/// The OpenAPI document, which is the same for every server.
pub fn openapi_document(server: &TestServer) -> &'static Value {
    static DOCUMENT: OnceLock<Value> = OnceLock::new();
    DOCUMENT.get_or_init(|| {
        let connection = server.send_request_head("GET", "/openapi.json", &[]);
        serde_json::from_slice(&HttpResponse::read(connection).body).unwrap()
    })
}

/// The last reviewed version of the OpenAPI document. Clients are built on it, so every change must be deliberate.
/// `BLOCKDB_WRITE_OPENAPI=1 cargo test -p blockdb-server --test http contract` writes the new version.
const REVIEWED_OPENAPI_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");

#[test]
#[allow(clippy::disallowed_methods, reason = "a file of the source tree")]
fn the_http_interface_matches_the_reviewed_document() {
    let served_document = openapi_document(&TestServer::start());
    if std::env::var_os("BLOCKDB_WRITE_OPENAPI").is_some() {
        let text = serde_json::to_string_pretty(served_document).unwrap();
        std::fs::write(REVIEWED_OPENAPI_PATH, text + "\n").unwrap();
    }
    let reviewed_document: Value =
        serde_json::from_slice(&std::fs::read(REVIEWED_OPENAPI_PATH).unwrap()).unwrap();
    let paths = |document: &Value| document["paths"].as_object().unwrap().clone();
    for (path, methods) in paths(served_document) {
        assert_eq!(
            reviewed_document["paths"].get(&path),
            Some(&methods),
            "{path} is not as it was"
        );
    }
    assert!(
        reviewed_document == *served_document,
        "what is served is not what is in {REVIEWED_OPENAPI_PATH}"
    );
}

/// Fails the test if `response` does not match the document.
pub fn check(server: &TestServer, method: &str, path: &str, response: &HttpResponse) {
    let document = openapi_document(server);
    let path = &documented_path(document, method, path.split('?').next().unwrap(), response);
    // The response to HEAD has the headers of the response to GET, and no body.
    let is_head = method == "HEAD";
    let Some(operation) = find_operation(document, if is_head { "GET" } else { method }, path)
    else {
        assert!(matches!(response.status, 200 | 404 | 405), "{method} {path}: {}", response.status);
        return;
    };
    let response_spec = &operation["responses"][response.status.to_string()];
    let response_spec = response_spec["$ref"]
        .as_str()
        .map_or(response_spec, |name| document.pointer(&name[1..]).unwrap());
    assert!(
        !response_spec.is_null(),
        "{method} {path}: {} is not described: {response:?}",
        response.status
    );
    if is_head {
        assert!(response.body.is_empty(), "{path}: {response:?}");
        return;
    }
    let Some(content) = response_spec["content"].as_object() else {
        assert!(response.body.is_empty(), "{method} {path}: a body is not described");
        return;
    };
    let media_type = response.header("content-type").unwrap_or_default().split(';').next().unwrap();
    let media_spec =
        content.get(if media_type.ends_with("+cbor") { "application/cbor" } else { media_type });
    let media_spec =
        media_spec.unwrap_or_else(|| panic!("{method} {path}: {media_type} not described"));
    let is_json = media_type == "application/json" || media_type.ends_with("+json");
    if is_json && response.header("content-encoding").is_none() {
        let body = serde_json::from_slice(&response.body).unwrap();
        if let Err(violation) = validate(document, &media_spec["schema"], &body) {
            panic!("{method} {path}: {violation}\n{body:#}");
        }
    }
}

/// The path of the operation that describes `response`. A request can also select a format with its headers or its body.
fn documented_path(document: &Value, method: &str, path: &str, response: &HttpResponse) -> String {
    let is_successful_post = method == "POST" && response.status == 200;
    let format_path = match response.header("content-type") {
        Some("application/x-ndjson") => format!("{path}.ndjson"),
        Some("text/csv; charset=utf-8") => format!("{path}.csv"),
        Some("text/event-stream") => format!("{path}.sse"),
        _ if is_successful_post && response.body.starts_with(b"{\"access\"") => {
            path.replace("/find", "/explain")
        }
        _ => return path.to_owned(),
    };
    if find_operation(document, method, &format_path).is_some() {
        format_path
    } else {
        path.to_owned()
    }
}

/// Returns the operation that serves a path. If several templates match, the one with the most literal segments wins.
fn find_operation<'a>(document: &'a Value, method: &str, path: &str) -> Option<&'a Value> {
    let segments: Vec<&str> = path.split('/').collect();
    let paths = document["paths"].as_object().unwrap().iter();
    let matching = paths.filter_map(|(template, methods)| {
        let template: Vec<&str> = template.split('/').collect();
        // `{tile}` is the only path parameter whose value may contain slashes.
        let has_trailing_wildcard =
            template.last() == Some(&"{tile}") && segments.len() >= template.len();
        let pairs = template.iter().zip(&segments);
        let is_match =
            pairs.clone().all(|(name, segment)| name.starts_with('{') || name == segment);
        let literal_count = pairs.filter(|(name, segment)| name == segment).count();
        (is_match && (has_trailing_wildcard || template.len() == segments.len()))
            .then_some((literal_count, methods))
    });
    let (_, methods) = matching.max_by_key(|(literal_count, _)| *literal_count)?;
    methods.get(method.to_lowercase())
}

/// Checks a value against a schema. Supports only the JSON Schema keywords that the document uses.
fn validate(document: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    if let Some(name) = schema["$ref"].as_str() {
        return validate(document, document.pointer(&name[1..]).unwrap(), value);
    }
    if let Some(alternatives) = schema["anyOf"].as_array() {
        let violations: Vec<String> = alternatives
            .iter()
            .filter_map(|schema| validate(document, schema, value).err())
            .collect();
        return if violations.len() < alternatives.len() {
            Ok(())
        } else {
            Err(violations.join(" / "))
        };
    }
    if let Some(allowed_values) =
        schema["enum"].as_array().filter(|allowed_values| !allowed_values.contains(value))
    {
        return Err(format!("{value} is none of {allowed_values:?}"));
    }
    let types = match &schema["type"] {
        Value::String(type_name) => vec![type_name.as_str()],
        Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
        _ => return Ok(()),
    };
    let actual_type = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let is_integer_allowed_as_number = actual_type == "integer" && types.contains(&"number");
    if !types.contains(&actual_type) && !is_integer_allowed_as_number {
        return Err(format!("{value} is {actual_type}, not {types:?}"));
    }
    if let Value::Array(items) = value {
        return items.iter().try_for_each(|item| validate(document, &schema["items"], item));
    }
    let Value::Object(fields) = value else { return Ok(()) };
    for name in schema["required"].as_array().into_iter().flatten() {
        if !fields.contains_key(name.as_str().unwrap()) {
            return Err(format!("{name} is missing"));
        }
    }
    let Some(properties) = schema["properties"].as_object() else { return Ok(()) };
    fields.iter().try_for_each(|(name, value)| match properties.get(name) {
        Some(schema) => {
            validate(document, schema, value).map_err(|violation| format!("{name}: {violation}"))
        }
        None => Err(format!("the field {name} is not described")),
    })
}
