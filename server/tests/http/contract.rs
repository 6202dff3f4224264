//! Checks responses against the OpenAPI document: path, method, status, media type and every field. An undocumented
//! field fails the test like a missing one.

use std::sync::OnceLock;

use serde_json::Value;

use crate::client::Answer;
use crate::serving::Served;

/// The OpenAPI document, which is the same for every server.
pub fn document(server: &Served) -> &'static Value {
    static DOCUMENT: OnceLock<Value> = OnceLock::new();
    DOCUMENT.get_or_init(|| {
        let connection = server.begin("GET", "/openapi.json", &[]);
        serde_json::from_slice(&Answer::read(connection).body).unwrap()
    })
}

/// The last reviewed version of the OpenAPI document. Clients are built on it, so every change must be deliberate.
/// `BLOCKDB_WRITE_OPENAPI=1 cargo test -p blockdb-server --test http surface` writes the new version.
const SURFACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");

#[test]
#[allow(clippy::disallowed_methods, reason = "a file of the source tree")]
fn the_http_interface_matches_the_reviewed_document() {
    let found = document(&Served::start());
    if std::env::var_os("BLOCKDB_WRITE_OPENAPI").is_some() {
        let text = serde_json::to_string_pretty(found).unwrap();
        std::fs::write(SURFACE, text + "\n").unwrap();
    }
    let known: Value = serde_json::from_slice(&std::fs::read(SURFACE).unwrap()).unwrap();
    let paths = |document: &Value| document["paths"].as_object().unwrap().clone();
    for (path, methods) in paths(found) {
        assert_eq!(known["paths"].get(&path), Some(&methods), "{path} is not as it was");
    }
    assert!(known == *found, "what is served is not what is in {SURFACE}");
}

/// Fails the test if `answer` does not match the document.
pub fn check(server: &Served, method: &str, path: &str, answer: &Answer) {
    let document = document(server);
    let path = &own_path(document, method, path.split('?').next().unwrap(), answer);
    // The response to HEAD has the headers of the response to GET, and no body.
    let is_head = method == "HEAD";
    let Some(operation) = operation(document, if is_head { "GET" } else { method }, path) else {
        assert!(matches!(answer.status, 200 | 404 | 405), "{method} {path}: {}", answer.status);
        return;
    };
    let reply = &operation["responses"][answer.status.to_string()];
    let reply = reply["$ref"].as_str().map_or(reply, |name| document.pointer(&name[1..]).unwrap());
    assert!(!reply.is_null(), "{method} {path}: {} is not described: {answer:?}", answer.status);
    if is_head {
        assert!(answer.body.is_empty(), "{path}: {answer:?}");
        return;
    }
    let Some(content) = reply["content"].as_object() else {
        assert!(answer.body.is_empty(), "{method} {path}: a body is not described");
        return;
    };
    let media = answer.header("content-type").unwrap_or_default().split(';').next().unwrap();
    let described = content.get(if media.ends_with("+cbor") { "application/cbor" } else { media });
    let described = described.unwrap_or_else(|| panic!("{method} {path}: {media} not described"));
    let is_json = media == "application/json" || media.ends_with("+json");
    if is_json && answer.header("content-encoding").is_none() {
        let body = serde_json::from_slice(&answer.body).unwrap();
        if let Err(fault) = fits(document, &described["schema"], &body) {
            panic!("{method} {path}: {fault}\n{body:#}");
        }
    }
}

/// The path of the operation that describes `answer`. A request can also select a format with its headers or its body.
fn own_path(document: &Value, method: &str, path: &str, answer: &Answer) -> String {
    let is_post = method == "POST" && answer.status == 200;
    let own = match answer.header("content-type") {
        Some("application/x-ndjson") => format!("{path}.ndjson"),
        Some("text/csv; charset=utf-8") => format!("{path}.csv"),
        Some("text/event-stream") => format!("{path}.sse"),
        _ if is_post && answer.body.starts_with(b"{\"access\"") => {
            path.replace("/find", "/explain")
        }
        _ if is_post => path.replace("/records", "/import"),
        _ => return path.to_owned(),
    };
    if operation(document, method, &own).is_some() { own } else { path.to_owned() }
}

/// Returns the operation that serves a path. If several templates match, the one with the most literal segments wins.
fn operation<'a>(document: &'a Value, method: &str, path: &str) -> Option<&'a Value> {
    let segments: Vec<&str> = path.split('/').collect();
    let paths = document["paths"].as_object().unwrap().iter();
    let matching = paths.filter_map(|(template, methods)| {
        let template: Vec<&str> = template.split('/').collect();
        // `{tile}` is the only path parameter whose value may contain slashes.
        let open = template.last() == Some(&"{tile}") && segments.len() >= template.len();
        let pairs = template.iter().zip(&segments);
        let fits = pairs.clone().all(|(name, given)| name.starts_with('{') || name == given);
        let written = pairs.filter(|(name, given)| name == given).count();
        (fits && (open || template.len() == segments.len())).then_some((written, methods))
    });
    let (_, methods) = matching.max_by_key(|(written, _)| *written)?;
    methods.get(method.to_lowercase())
}

/// Checks a value against a schema. Supports only the JSON Schema keywords that the document uses.
fn fits(document: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    if let Some(name) = schema["$ref"].as_str() {
        return fits(document, document.pointer(&name[1..]).unwrap(), value);
    }
    if let Some(any) = schema["anyOf"].as_array() {
        let faults: Vec<String> =
            any.iter().filter_map(|schema| fits(document, schema, value).err()).collect();
        return if faults.len() < any.len() { Ok(()) } else { Err(faults.join(" / ")) };
    }
    if let Some(known) = schema["enum"].as_array().filter(|known| !known.contains(value)) {
        return Err(format!("{value} is none of {known:?}"));
    }
    let types = match &schema["type"] {
        Value::String(one) => vec![one.as_str()],
        Value::Array(some) => some.iter().filter_map(Value::as_str).collect(),
        _ => return Ok(()),
    };
    let found = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let is_whole_number = found == "integer" && types.contains(&"number");
    if !types.contains(&found) && !is_whole_number {
        return Err(format!("{value} is {found}, not {types:?}"));
    }
    if let Value::Array(items) = value {
        return items.iter().try_for_each(|item| fits(document, &schema["items"], item));
    }
    let Value::Object(fields) = value else { return Ok(()) };
    for name in schema["required"].as_array().into_iter().flatten() {
        if !fields.contains_key(name.as_str().unwrap()) {
            return Err(format!("{name} is missing"));
        }
    }
    let Some(properties) = schema["properties"].as_object() else { return Ok(()) };
    fields.iter().try_for_each(|(name, value)| match properties.get(name) {
        Some(schema) => fits(document, schema, value).map_err(|fault| format!("{name}: {fault}")),
        None => Err(format!("the field {name} is not described")),
    })
}
