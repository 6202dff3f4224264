//! Tests of schemas: keywords, invalid schemas, defaults, references and comparisons. Random
//! schemas are compared with a direct implementation of the specification.

mod compatibility;
mod compiling;
mod defaults;
mod keywords;
mod random;
mod references;
mod unions;

use super::Schema;
use crate::document::{Document, Object};
use crate::error::{Code, Error};

fn parse_object(json: &str) -> Object {
    Document::from_json(json).unwrap().to_object()
}

fn compile_schema(json: &str) -> Schema {
    Schema::compile(&parse_object(json)).unwrap_or_else(|error| panic!("{json}: {error}"))
}

/// The schema of a document in which the field `v` must satisfy `json`.
fn schema_with_field_v(json: &str) -> Schema {
    compile_schema(&format!(r#"{{"properties":{{"v":{json}}}}}"#))
}

fn compile_error(json: &str) -> Error {
    let error = Schema::compile(&parse_object(json)).expect_err(json);
    assert_eq!(error.code(), Code::InvalidArgument, "{json}");
    error
}

/// The path and rule of each violation.
fn paths_and_rules(error: &Error) -> Vec<(&str, &str)> {
    error.errors().iter().map(|v| (&*v.path, &*v.rule)).collect()
}

fn validation_error(schema: &Schema, json: &str) -> Error {
    let error =
        schema.validate_and_fill_defaults(Document::from_json(json).unwrap()).expect_err(json);
    assert_eq!(error.code(), Code::SchemaViolation, "{json}");
    error
}

/// Returns the document as JSON, with its defaults filled in.
fn assert_valid_and_fill_defaults(schema: &Schema, json: &str) -> String {
    let document = Document::from_json(json).unwrap();
    schema
        .validate_and_fill_defaults(document)
        .unwrap_or_else(|error| panic!("{json}: {error}"))
        .to_json()
}

/// Checks each value as the field `v`. An empty list of rules means that it is accepted.
fn assert_violations(field_schema: &str, cases: &[(&str, &[&str])]) {
    let schema = self::schema_with_field_v(field_schema);
    for (value, rules) in cases {
        let json = format!(r#"{{"v":{value}}}"#);
        let actual_rules =
            match schema.validate_and_fill_defaults(Document::from_json(&json).unwrap()) {
                Ok(_) => Vec::new(),
                Err(error) => error.errors().iter().map(|v| v.rule.clone()).collect(),
            };
        assert_eq!(&actual_rules, rules, "{value} against {field_schema}");
    }
}
