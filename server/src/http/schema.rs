//! JSON Schemas of all requests and responses. Each is defined once, under its name in the OpenAPI document. The tests
//! check every response against them.
//!
//! In [`object_schema`] a name that ends in `?` is a field that may be missing.

use blockdb::Code;
use blockdb::unstable::limits::{COLLECTION_NAME_BYTES_MAX, KEY_BYTES_MAX, PAGE_RECORDS_MAX};
use serde_json::{Map, Value, json};

use super::routes::{access, operations, queries, transactions};

/// A string.
pub fn text_schema() -> Value {
    json!({ "type": "string" })
}

/// Bytes, or a stream that a client must not parse as one JSON text.
pub fn binary_schema() -> Value {
    json!({ "type": "string", "format": "binary" })
}

/// A string or null.
pub fn nullable_text_schema() -> Value {
    json!({ "type": ["string", "null"] })
}

/// A sequence number, a size or a count.
pub fn count_schema() -> Value {
    json!({ "type": "integer", "minimum": 0 })
}

/// The size of a log that has leaves.
pub fn size_schema() -> Value {
    json!({ "type": "integer", "minimum": 1 })
}

/// A count or null.
pub fn nullable_count_schema() -> Value {
    json!({ "type": ["integer", "null"], "minimum": 0 })
}

/// True or false.
pub fn bool_schema() -> Value {
    json!({ "type": "boolean" })
}

/// A time, RFC 3339.
pub fn time_schema() -> Value {
    json!({ "type": "string", "format": "date-time" })
}

/// A position in a log.
pub fn position_schema() -> Value {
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
pub fn page_limit_schema() -> Value {
    let description = format!("For pages at most {PAGE_RECORDS_MAX}, and 100 by default.");
    json!({ "type": "integer", "minimum": 1, "description": description })
}

/// A collection's name.
pub fn collection_name_schema() -> Value {
    json!({
        "type": "string",
        "minLength": 1,
        "maxLength": COLLECTION_NAME_BYTES_MAX,
        "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]*$",
    })
}

/// A record's key.
pub fn key_schema() -> Value {
    let description = format!("1 to {KEY_BYTES_MAX} bytes of UTF-8.");
    json!({
        "type": "string",
        "minLength": 1,
        "maxLength": KEY_BYTES_MAX,
        "description": description,
    })
}

/// The parameter `name` of a path.
pub fn path_param_schema(name: &str) -> Value {
    match name {
        "collection" => json!({
            "type": "string",
            "pattern": "^(_system|_audit|[A-Za-z0-9][A-Za-z0-9._-]{0,127})$",
        }),
        "key" => key_schema(),
        "block" => count_schema(),
        "level" => json!({ "type": "integer", "minimum": 0, "maximum": 63 }),
        "tile" => json!({
            "type": "string",
            "description": "The number as C2SP tlog-tiles writes it, such as x001/234 or 000.p/5.",
        }),
        _ => text_schema(),
    }
}

/// Field paths, with dots between the names.
pub fn field_paths_schema() -> Value {
    array_of(json!({ "type": "string", "minLength": 1 }))
}

/// The sort order. The server also accepts one string with commas, but generators cannot express both.
pub fn sort_schema() -> Value {
    let mut sort = field_paths_schema();
    sort["description"] = json!("Fields, with `-` in front for descending order.");
    sort
}

/// A list.
pub fn array_of(item: Value) -> Value {
    json!({ "type": "array", "items": item })
}

/// A reference to the schema `name`.
pub fn schema_ref(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// A reference to the schema `name`, or null.
pub fn schema_ref_or_null(name: &str) -> Value {
    or_null(schema_ref(name))
}

/// The same schema, or null.
pub fn or_null(schema: Value) -> Value {
    json!({ "anyOf": [schema, { "type": "null" }] })
}

/// An object of these fields.
pub fn object_schema(fields: Value) -> Value {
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
pub fn strict_object_schema(fields: Value) -> Value {
    let mut schema = object_schema(fields);
    schema["additionalProperties"] = json!(false);
    schema
}

/// A page with a list of `item` in `field`.
pub fn page_schema(field: &str, item: Value) -> Value {
    let mut fields = json!({ "next_cursor": nullable_text_schema() });
    fields[field] = array_of(item);
    object_schema(fields)
}

/// A page, or the whole list without a cursor.
pub fn list_or_page_schema(field: &str, item: Value) -> Value {
    let mut fields = json!({ "next_cursor?": nullable_text_schema() });
    fields[field] = array_of(item);
    object_schema(fields)
}

/// Settings of a collection in a request. Null restores a default.
pub fn collection_settings_schemas() -> Value {
    let number = |minimum: u64| json!({ "type": ["integer", "null"], "minimum": minimum });
    json!({
        "block_records?": number(1),
        "seal_interval_ms?": number(0),
        "revisions?": { "type": ["boolean", "null"] },
        "key_field?": nullable_text_schema(),
        "compression?": { "enum": ["lz4", "none", null] },
        "flush_bytes?": number(1024),
        "flush_interval_ms?": number(0),
        "description?": nullable_text_schema(),
        "retain_min_days?": number(0),
        "retain_max_days?": number(0),
        "ended_field?": nullable_text_schema(),
        "time_field?": nullable_text_schema(),
        "time_format?": nullable_text_schema(),
        "time_zone?": nullable_text_schema(),
        "columns?": nullable_text_schema(),
        "provable?": { "type": ["boolean", "null"] },
        "confirm?": {
            "type": ["boolean", "null"],
            "description": "Confirms a change that erases records at once, hides held records, or sets a minimum of more than ten years.",
        },
    })
}

/// Converts a schema made from a Rust type to the form of the others in the document: no titles and defaults, and the
/// required fields in the order of their names.
pub fn simplified_schema(mut schema: Value) -> Value {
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
    for module_components in [
        access::openapi_schemas(),
        queries::components(),
        transactions::components(),
        operations::components(),
    ] {
        if let (Value::Object(all), Value::Object(module_components)) =
            (&mut components, module_components)
        {
            all.extend(module_components);
        }
    }
    components
}

fn record_components() -> Value {
    let codes: Vec<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
    let bytes = json!({ "type": "string", "format": "byte" });
    let mut records = page_schema("records", schema_ref("Record"));
    records["properties"]["left_out"] = array_of(schema_ref("LeftOut"));
    json!({
        "RecordPage": records,
        "Receipt": object_schema(json!({
            "v": count_schema(),
            "leaf": bytes,
            "proof": { "type": "string", "description": "A C2SP tlog-proof of the leaf, with the signed checkpoint." },
            "body?": bytes,
            "salt?": bytes,
            "cose?": bytes,
            "block?": array_of(text_schema()),
            "since?": { "description": "An array of the earlier size and the consistency path." },
        })),
        "Filter": {
            "type": "object",
            "description": "Fields and their conditions: {\"section\": \"games\"}, \
                            {\"size\": {\"$gte\": 1000}}. $key, $seq, $time, $actor, $revision and $transaction belong \
                            to the record.",
        },
        "Record": object_schema(json!({
            "collection": text_schema(),
            "key": key_schema(),
            // Missing in a record that the reading transaction itself has written.
            "seq?": count_schema(),
            "revision": count_schema(),
            "timestamp?": time_schema(),
            "schema?": count_schema(),
            "transaction?": text_schema(),
            "actor?": text_schema(),
            "document": schema_ref("Document"),
            // Only in the pages and lines of a feed. A server-sent event has it as its id.
            "cursor?": text_schema(),
        })),
        "Removal": object_schema(json!({
            "kind": { "type": "string", "description": "`erasure`, `expiry`, `drop` or `purge`. After the last two, the whole collection is gone." },
            "collection": text_schema(),
            "timestamp": text_schema(),
            "actor?": text_schema(),
            "positions": array_of(array_of(count_schema())),
            "gone_keys": array_of(key_schema()),
            "cursor?": text_schema(),
        })),
        "Event": object_schema(json!({
            "cursor": text_schema(),
            "record?": schema_ref("Record"),
            "removal?": schema_ref("Removal"),
            "ends_commit": bool_schema(),
        })),
        "ChangePage": object_schema(json!({
            "removals": array_of(schema_ref("Removal")),
            "records": array_of(schema_ref("Record")),
            "next_cursor": nullable_text_schema(),
        })),
        "NewRecord": strict_object_schema(json!({ "key?": or_null(key_schema()), "document": schema_ref("Document") })),
        "BulkResult": object_schema(json!({
            "inserted": count_schema(),
            "rejected": count_schema(),
            "errors": array_of(object_schema(json!({ "index": count_schema(), "code": text_schema(), "reason": nullable_text_schema(), "detail": text_schema() }))),
            "first_seq": nullable_count_schema(),
            "last_seq": nullable_count_schema(),
            "causes": array_of(object_schema(json!({ "cause": text_schema(), "count": count_schema() }))),
        })),
        "Written": object_schema(json!({
            "collection": text_schema(), "key": key_schema(), "seq": count_schema(), "revision": count_schema(),
        })),
        "Commit": object_schema(json!({
            "transaction": text_schema(),
            "timestamp": { "type": ["string", "null"], "format": "date-time" },
            "records": array_of(schema_ref("Written")),
        })),
        "Problem": object_schema(json!({
            "type": { "type": "string", "format": "uri-reference" },
            "title": text_schema(),
            "status": { "type": "integer" },
            "detail": text_schema(),
            "code": { "enum": codes },
            "reason?": {
                "type": "string",
                "description": "The cause, where a code has several, such as `unique_value`. Later releases can add reasons.",
            },
            "retryable": bool_schema(),
            "outcome_unknown?": {
                "type": "boolean",
                "description": "The write may be stored. Repeat it only with the same `Idempotency-Key`.",
            },
            "unknown_items?": object_schema(json!({ "start": count_schema(), "end": count_schema() })),
            "errors?": array_of(schema_ref("Violation")),
            "inserted?": { "type": "integer", "description": "The number of records that a failed import has stored." },
            "item?": { "type": "integer", "description": "The item that has ended an import, from 0. Empty lines do not count." },
        })),
        "Explain": object_schema(json!({
            "access": text_schema(),
            "index": nullable_text_schema(),
            "entries_read": count_schema(),
            "records_read": count_schema(),
            "records_found": count_schema(),
            "plan": { "type": "object" },
        })),
    })
}
