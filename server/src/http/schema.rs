//! JSON Schemas of all requests and responses. Each is defined once, under its name in the OpenAPI document. The tests
//! check every response against them.
//!
//! In [`object`] a name that ends in `?` is a field that may be missing.

use blockdb::Code;
use blockdb::hosting::limits::{COLLECTION_NAME_BYTES_MAX, KEY_BYTES_MAX, PAGE_RECORDS_MAX};
use serde_json::{Map, Value, json};

use super::routes::{access, operations, queries, transactions};

/// A string.
pub fn text() -> Value {
    json!({ "type": "string" })
}

/// Bytes, or a stream that a client must not parse as one JSON text.
pub fn binary() -> Value {
    json!({ "type": "string", "format": "binary" })
}

/// A string or null.
pub fn optional_text() -> Value {
    json!({ "type": ["string", "null"] })
}

/// A sequence number, a size or a count.
pub fn count() -> Value {
    json!({ "type": "integer", "minimum": 0 })
}

/// The size of a log that has leaves.
pub fn size() -> Value {
    json!({ "type": "integer", "minimum": 1 })
}

/// A count or null.
pub fn optional_count() -> Value {
    json!({ "type": ["integer", "null"], "minimum": 0 })
}

/// True or false.
pub fn flag() -> Value {
    json!({ "type": "boolean" })
}

/// A time, RFC 3339.
pub fn time() -> Value {
    json!({ "type": "string", "format": "date-time" })
}

/// A position in a log.
pub fn position() -> Value {
    json!({
        "description": "A sequence number; a time like 2026-01-31T12:00:00Z; a record by its number and time, \
                        `17@2026-01-31T12:00:00.000000Z`; or the cursor of an event. The last two are valid only \
                        in the log that they come from.",
        "type": "string",
    })
}

/// The description of the parameter `as_of`.
pub const AS_OF_DESCRIPTION: &str = "Reads the state at this time instead of the newest one.";

/// The description of the parameter `as_of_seq`.
pub const AS_OF_SEQ_DESCRIPTION: &str =
    "Reads the state after the record with this sequence number.";

/// The maximum number of records on a page.
pub fn page_limit() -> Value {
    let description = format!("For pages at most {PAGE_RECORDS_MAX}, and 100 by default.");
    json!({ "type": "integer", "minimum": 1, "description": description })
}

/// A collection's name.
pub fn collection_name() -> Value {
    json!({
        "type": "string",
        "minLength": 1,
        "maxLength": COLLECTION_NAME_BYTES_MAX,
        "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]*$",
    })
}

/// A record's key.
pub fn key() -> Value {
    let description = format!("1 to {KEY_BYTES_MAX} bytes of UTF-8.");
    json!({
        "type": "string",
        "minLength": 1,
        "maxLength": KEY_BYTES_MAX,
        "description": description,
    })
}

/// The parameter `name` of a path.
pub fn path_param(name: &str) -> Value {
    match name {
        "collection" => json!({
            "type": "string",
            "pattern": "^(_system|_audit|[A-Za-z0-9][A-Za-z0-9._-]{0,127})$",
        }),
        "key" => key(),
        "block" => count(),
        "level" => json!({ "type": "integer", "minimum": 0, "maximum": 63 }),
        "tile" => json!({
            "type": "string",
            "description": "The number as C2SP tlog-tiles writes it, such as x001/234 or 000.p/5.",
        }),
        _ => text(),
    }
}

/// Field paths, with dots between the names.
pub fn fields() -> Value {
    list(json!({ "type": "string", "minLength": 1 }))
}

/// The sort order. The server also accepts one string with commas, but generators cannot express both.
pub fn sort() -> Value {
    let mut sort = fields();
    sort["description"] = json!("Fields, with `-` in front for descending order.");
    sort
}

/// A list.
pub fn list(item: Value) -> Value {
    json!({ "type": "array", "items": item })
}

/// A reference to the schema `name`.
pub fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// A reference to the schema `name`, or null.
pub fn reference_or_null(name: &str) -> Value {
    or_null(reference(name))
}

/// The same schema, or null.
pub fn or_null(schema: Value) -> Value {
    json!({ "anyOf": [schema, { "type": "null" }] })
}

/// An object of these fields.
pub fn object(fields: Value) -> Value {
    let Value::Object(fields) = fields else { return fields };
    let mut properties = Map::new();
    let mut required = Vec::new();
    for (name, schema) in fields {
        match name.strip_suffix('?') {
            Some(name) => drop(properties.insert(name.to_owned(), schema)),
            None => {
                required.push(name.clone());
                properties.insert(name, schema);
            }
        }
    }
    // The order of fields in a map depends on which features of serde_json are compiled in.
    required.sort();
    json!({ "type": "object", "properties": properties, "required": required })
}

/// An object of these fields and no others.
pub fn strict_object(fields: Value) -> Value {
    let mut schema = object(fields);
    schema["additionalProperties"] = json!(false);
    schema
}

/// A page with a list of `item` in `field`.
pub fn page(field: &str, item: Value) -> Value {
    let mut fields = json!({ "next_cursor": optional_text() });
    fields[field] = list(item);
    object(fields)
}

/// A page, or the whole list without a cursor.
pub fn list_or_page(field: &str, item: Value) -> Value {
    let mut fields = json!({ "next_cursor?": optional_text() });
    fields[field] = list(item);
    object(fields)
}

/// Settings of a collection in a request. Null restores a default.
pub fn settings_input() -> Value {
    let number = |minimum: u64| json!({ "type": ["integer", "null"], "minimum": minimum });
    json!({
        "block_records?": number(1),
        "seal_interval_ms?": number(0),
        "revisions?": { "type": ["boolean", "null"] },
        "key_field?": optional_text(),
        "compression?": { "enum": ["lz4", "none", null] },
        "flush_bytes?": number(1024),
        "flush_interval_ms?": number(0),
        "description?": optional_text(),
        "retain_min_days?": number(0),
        "retain_max_days?": number(0),
        "ended_field?": optional_text(),
        "time_field?": optional_text(),
        "time_format?": optional_text(),
        "time_zone?": optional_text(),
        "columns?": optional_text(),
        "provable?": { "type": ["boolean", "null"] },
        "confirm?": {
            "type": "boolean",
            "description": "Confirms a change that erases records at once, hides held records, or sets a minimum of more than ten years.",
        },
    })
}

/// Converts a schema made from a Rust type to the form of the others in the document: no titles and defaults, and the
/// required fields in the order of their names.
pub fn simplified(mut schema: Value) -> Value {
    simplify(&mut schema);
    schema
}

fn simplify(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    for name in ["$schema", "default", "title"] {
        fields.remove(name);
    }
    if let Some(Value::String(description)) = fields.get_mut("description") {
        *description = description.replace('\n', " ");
    }
    if let Some(Value::Array(required)) = fields.get_mut("required") {
        required.sort_by_key(Value::to_string);
    }
    for (name, value) in fields.iter_mut() {
        match value {
            Value::Object(properties) if name == "properties" => {
                properties.values_mut().for_each(simplify);
            }
            Value::Array(schemas) => schemas.iter_mut().for_each(simplify),
            schema => simplify(schema),
        }
    }
}

/// All named schemas.
pub fn components() -> Value {
    let mut components = record_components();
    for more in [
        access::components(),
        queries::components(),
        transactions::components(),
        operations::components(),
    ] {
        if let (Value::Object(all), Value::Object(more)) = (&mut components, more) {
            all.extend(more);
        }
    }
    components
}

fn record_components() -> Value {
    let codes: Vec<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
    let bytes = json!({ "type": "string", "format": "byte" });
    let mut records = page("records", reference("Record"));
    records["properties"]["left_out"] = list(reference("LeftOut"));
    json!({
        "RecordPage": records,
        "Receipt": object(json!({
            "v": count(),
            "leaf": bytes,
            "proof": { "type": "string", "description": "A C2SP tlog-proof of the leaf, with the signed checkpoint." },
            "body?": bytes,
            "salt?": bytes,
            "cose?": bytes,
            "block?": list(text()),
            "since?": { "description": "An array of the earlier size and the consistency path." },
        })),
        "Filter": {
            "type": "object",
            "description": "Fields and their conditions: {\"section\": \"games\"}, \
                            {\"size\": {\"$gte\": 1000}}. $key, $seq, $time, $actor, $revision and $transaction belong \
                            to the record.",
        },
        "Record": object(json!({
            "collection": text(),
            "key": key(),
            // Missing in a record that the reading transaction itself has written.
            "seq?": count(),
            "revision": count(),
            "timestamp?": time(),
            "schema?": count(),
            "transaction?": text(),
            "actor?": text(),
            "document": reference("Document"),
            // Only in the pages and lines of a feed. A server-sent event has it as its id.
            "cursor?": text(),
        })),
        "Event": object(json!({ "cursor": text(), "record": reference("Record") })),
        "NewRecord": strict_object(json!({ "key?": or_null(key()), "document": reference("Document") })),
        "BulkResult": object(json!({
            "inserted": count(),
            "rejected": count(),
            "errors": list(object(json!({ "index": count(), "code": text(), "reason": optional_text(), "detail": text() }))),
            "first_seq": optional_count(),
            "last_seq": optional_count(),
            "causes": list(object(json!({ "cause": text(), "count": count() }))),
        })),
        "Written": object(json!({
            "collection": text(), "key": key(), "seq": count(), "revision": count(),
        })),
        "Commit": object(json!({
            "transaction": text(),
            "timestamp": { "type": ["string", "null"], "format": "date-time" },
            "records": list(reference("Written")),
        })),
        "Problem": object(json!({
            "type": { "type": "string", "format": "uri-reference" },
            "title": text(),
            "status": { "type": "integer" },
            "detail": text(),
            "code": { "enum": codes },
            "reason?": {
                "type": "string",
                "description": "The cause, where a code has several, such as `unique_value`. Later releases can add reasons.",
            },
            "retryable": flag(),
            "errors?": list(reference("Violation")),
            "inserted?": { "type": "integer", "description": "The number of records that a failed import has stored." },
            "item?": { "type": "integer", "description": "The item that has ended an import, from 0. Empty lines do not count." },
        })),
        "Explain": object(json!({
            "access": text(),
            "index": optional_text(),
            "entries_read": count(),
            "records_read": count(),
            "records_found": count(),
            "plan": { "type": "object" },
        })),
    })
}
