//! Rewrites JSON Schemas into the forms that the generators of clients handle correctly. The OpenAPI document passes
//! each schema through here, so routes and operations need not know these rules.

use serde_json::{Map, Value, json};

/// Rewrites `schema` and the schemas in it.
pub fn make_portable(mut schema: Value) -> Value {
    rewrite(&mut schema);
    schema
}

fn rewrite(schema: &mut Value) {
    let Value::Object(keywords) = schema else { return };
    for (keyword, value) in keywords.iter_mut() {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(rewrite),
            ("anyOf" | "oneOf", Value::Array(members)) => members.iter_mut().for_each(rewrite),
            ("items" | "additionalProperties", inner) => rewrite(inner),
            _ => {}
        }
    }
    union_to_enum(keywords);
    union_to_nullable(keywords);
    if let Some(values) = schema["enum"].as_array().filter(|_| schema["type"].is_null()) {
        let has_null = values.contains(&Value::Null);
        schema["type"] = if has_null { json!(["string", "null"]) } else { json!("string") };
    }
    allow_any_field_in_free_object(schema);
    set_64_bit_number_format(schema);
    mark_nullable_fields_omitempty(schema);
}

/// Replaces a union of described strings by an enumeration.
fn union_to_enum(keywords: &mut Map<String, Value>) {
    let Some(Value::Array(members)) = keywords.get("oneOf") else { return };
    let values: Option<Vec<&str>> = members.iter().map(|member| member["const"].as_str()).collect();
    let Some(values) = values.map(Value::from) else { return };
    let descriptions =
        members.iter().map(|member| member["description"].as_str().unwrap_or_default()).collect();
    keywords.remove("oneOf");
    keywords.insert("enum".to_owned(), values);
    keywords.insert("x-enum-descriptions".to_owned(), descriptions);
}

/// Replaces a union of a type and null by a list of types.
fn union_to_nullable(keywords: &mut Map<String, Value>) {
    let Some(Value::Array(members)) = keywords.get("anyOf") else { return };
    let [Value::Object(inner), null] = &members[..] else { return };
    let Some(kind) = inner.get("type").filter(|kind| kind.is_string() && null["type"] == "null")
    else {
        return;
    };
    let mut merged = inner.clone();
    merged.insert("type".to_owned(), json!([kind, "null"]));
    if let Some(Value::Array(values)) = merged.get_mut("enum") {
        values.push(Value::Null);
    }
    keywords.remove("anyOf");
    merged.append(keywords);
    *keywords = merged;
}

/// openapi-typescript accepts no field in an object that has neither `properties` nor `additionalProperties`.
fn allow_any_field_in_free_object(schema: &mut Value) {
    let is_described = ["properties", "additionalProperties", "anyOf", "oneOf"]
        .iter()
        .any(|keyword| schema.get(keyword).is_some());
    if allows_type(schema, "object") && !is_described {
        schema["additionalProperties"] = json!(true);
    }
}

/// Without a format, Java and C# read an integer with 32 bits, and Go reads a float with 32 bits.
fn set_64_bit_number_format(schema: &mut Value) {
    if allows_type(schema, "number") {
        schema["format"] = json!("double");
    } else if allows_type(schema, "integer") {
        schema["format"] = json!("int64");
    }
}

/// oapi-codegen sends null for a nullable field that the program has not set, unless it has this mark. Null resets a
/// setting.
fn mark_nullable_fields_omitempty(schema: &mut Value) {
    let required = schema["required"].as_array().cloned().unwrap_or_default();
    let Some(Value::Object(fields)) = schema.get_mut("properties") else { return };
    for (name, field) in fields {
        if allows_type(field, "null") && !required.iter().any(|required| required == name) {
            field["x-omitempty"] = json!(true);
        }
    }
}

/// Whether `schema` names the type `kind`.
pub fn allows_type(schema: &Value, kind: &str) -> bool {
    let list = |keyword: &str| schema[keyword].as_array().into_iter().flatten();
    schema["type"] == kind
        || list("type").any(|type_name| type_name == kind)
        || list("anyOf").any(|member| member["type"] == kind)
}
