//! Generates one request for each route of the OpenAPI file and for each method of the gRPC protocol. A parameter or a
//! field gets its value from its name, so a new route is covered without a change here.

use std::collections::HashMap;

use bytes::Bytes;
use regex::Regex;
use serde_json::{Value, json};

const OPENAPI: &str = include_str!("../../../../server/openapi.json");
const PROTOCOL: &str = include_str!("../../../../proto/blockdb/v1/blockdb.proto");

/// The collection with the large documents, and the key of one of them.
pub const READ_COLLECTION: &str = "files";
pub const KEY: &str = "k1";
/// The collection of the requests that store or remove documents.
pub const WRITTEN_COLLECTION: &str = "scratch";
pub const GRPC: &str = "application/grpc";

/// A request that can be sent many times.
#[derive(Clone)]
pub struct Sample {
    pub method: String,
    pub path: String,
    pub media_type: String,
    pub body: Bytes,
    /// Whether it is for [`WRITTEN_COLLECTION`].
    pub is_write: bool,
}

/// All requests, the reads first. The writes carry `document`.
pub fn all_requests(document: &Value) -> Vec<Sample> {
    let mut samples = [http_requests(document), grpc_requests(document)].concat();
    samples.sort_by_key(|sample| sample.is_write);
    samples
}

/// The values for the names of parameters and fields.
struct Values<'a> {
    document: &'a Value,
    is_write: bool,
}

impl Values<'_> {
    fn get(&self, name: &str) -> Option<Value> {
        let collection = if self.is_write { WRITTEN_COLLECTION } else { READ_COLLECTION };
        Some(match name {
            "collection" | "prefix" => json!(collection),
            "key" => json!(KEY),
            "keys" => json!([KEY, "k2"]),
            "document" => self.document.clone(),
            "filter" => json!({ "n": 1 }),
            "sort" | "by" => json!(["n"]),
            "after" => json!("start"),
            "reason" | "subject" => json!("case 17"),
            "block" | "level" | "from_size" => json!(0),
            "seq" | "to_size" | "first_seq" => json!(1),
            "end_seq" | "limit" => json!(3),
            "tile" => json!("000"),
            "operations" if self.is_write => {
                json!([{ "op": "insert", "collection": collection, "document": self.document }])
            }
            "operations" => json!([{ "op": "get", "collection": collection, "key": KEY }]),
            _ => return None,
        })
    }

    fn text(&self, name: &str) -> Option<String> {
        self.get(name).map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }
}

fn http_requests(document: &Value) -> Vec<Sample> {
    let api: Value = serde_json::from_str(OPENAPI).unwrap();
    let mut samples = Vec::new();
    for (template, operations) in api["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let writes_route =
                ["/records", "/import", "/erase"].iter().any(|it| template.ends_with(it));
            let is_write = method != "get" && (method != "post" || writes_route);
            let is_list = template == "/v1/transactions";
            for is_write in [is_write].into_iter().chain(is_list.then_some(true)) {
                let values = Values { document, is_write };
                let (media_type, body) = http_body(&api, template, operation, &values);
                let path = http_path(template, operation, &values);
                let method = method.to_uppercase();
                samples.push(Sample { method, path, media_type, body: body.into(), is_write });
            }
        }
    }
    samples
}

fn http_path(template: &str, operation: &Value, values: &Values<'_>) -> String {
    let mut path = format!("{template}?");
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let name = parameter["name"].as_str().unwrap_or_default();
        let is_wanted = parameter["required"] == true
            || template.contains("changes") && ["after", "prefix"].contains(&name);
        match (parameter["in"].as_str(), values.text(name)) {
            (Some("path"), value) => {
                path = path.replace(&format!("{{{name}}}"), value.as_deref().unwrap_or("none"));
            }
            (Some("query"), Some(value)) if is_wanted => path += &format!("{name}={value}&"),
            _ => {}
        }
    }
    path.trim_end_matches(['?', '&']).to_owned()
}

/// Returns the media type and the body.
fn http_body(
    api: &Value,
    template: &str,
    operation: &Value,
    values: &Values<'_>,
) -> (String, String) {
    let contents = operation["requestBody"]["content"].as_object();
    let Some((media_type, content)) = contents.and_then(|it| it.iter().next()) else {
        return ("application/json".to_owned(), String::new());
    };
    let schema = match content["schema"]["$ref"].as_str() {
        Some(reference) => api.pointer(&reference[1..]).unwrap(),
        None => &content["schema"],
    };
    let body = match schema["properties"].as_object() {
        _ if template.ends_with("/import") => json!({ "document": values.document }),
        _ if template.ends_with("{key}") => values.document.clone(),
        _ if schema["type"] == "array" => values.get("operations").unwrap(),
        properties => {
            let names = properties.into_iter().flat_map(|it| it.keys());
            let names = names.filter(|name| !["key", "after"].contains(&name.as_str()));
            Value::Object(
                names.filter_map(|name| Some((name.clone(), values.get(name)?))).collect(),
            )
        }
    };
    (media_type.clone(), body.to_string())
}

/// A field of a message: its type, its name and its number.
type Field = (String, String, u64);

fn grpc_requests(document: &Value) -> Vec<Sample> {
    let protocol = Regex::new("//.*").unwrap().replace_all(PROTOCOL, "");
    let field = Regex::new(r"(\w+) (\w+) = (\d+)").unwrap();
    let mut messages = HashMap::new();
    for text in protocol.split("\nmessage ").skip(1) {
        let fields = field
            .captures_iter(text)
            .map(|it| (it[1].to_owned(), it[2].to_owned(), it[3].parse().unwrap()));
        messages.insert(text.split(' ').next().unwrap(), fields.collect::<Vec<Field>>());
    }
    let method = Regex::new(r"rpc (\w+)\((?:stream )?(\w+)\)").unwrap();
    let sample = |captures: regex::Captures<'_>| {
        let is_write = ["Insert", "Put", "Drop"].iter().any(|it| captures[1].starts_with(it));
        let message = encode_message(&messages, &captures[2], &Values { document, is_write });
        let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        let path = format!("/blockdb.v1.BlockDB/{}", &captures[1]);
        Sample {
            method: "POST".to_owned(),
            path,
            media_type: GRPC.to_owned(),
            body: body.into(),
            is_write,
        }
    };
    method.captures_iter(&protocol).map(sample).collect()
}

/// Encodes a message in the wire format of Protocol Buffers.
fn encode_message(
    messages: &HashMap<&str, Vec<Field>>,
    name: &str,
    values: &Values<'_>,
) -> Vec<u8> {
    let mut encoded = Vec::new();
    for (kind, name, number) in &messages[name] {
        let with_length = |number: u64, bytes: &[u8]| {
            [&varint((number << 3) | 2), &varint(bytes.len() as u64), bytes].concat()
        };
        let is_part = kind == "Item" || kind == "InsertManyOptions" || kind.ends_with("Request");
        let field = match (kind.as_str(), values.get(name)) {
            _ if is_part => with_length(*number, &encode_message(messages, kind, values)),
            // An insert then gets a new key each time.
            ("string", _) if name == "key" && encoded.is_empty() => continue,
            ("string", Some(Value::Array(texts))) if name != "operations" => texts
                .iter()
                .flat_map(|it| with_length(*number, it.as_str().unwrap().as_bytes()))
                .collect(),
            ("string", Some(_)) => with_length(*number, values.text(name).unwrap().as_bytes()),
            // The second field of a document is its JSON.
            ("Document", Some(value)) => {
                with_length(*number, &with_length(2, value.to_string().as_bytes()))
            }
            ("uint64", Some(value)) => {
                [varint(number << 3), varint(value.as_u64().unwrap())].concat()
            }
            _ => continue,
        };
        encoded.extend(field);
    }
    encoded
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}
