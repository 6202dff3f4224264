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

fn object(json: &str) -> Object {
    Document::from_json(json).unwrap().to_object()
}

fn schema(json: &str) -> Schema {
    Schema::compile(&object(json)).unwrap_or_else(|error| panic!("{json}: {error}"))
}

/// The schema of a document in which the field `v` must satisfy `json`.
fn schema_of_v(json: &str) -> Schema {
    schema(&format!(r#"{{"properties":{{"v":{json}}}}}"#))
}

fn compile_error(json: &str) -> Error {
    let error = Schema::compile(&object(json)).expect_err(json);
    assert_eq!(error.code(), Code::InvalidArgument, "{json}");
    error
}

/// The path and rule of each violation.
fn paths_and_rules(error: &Error) -> Vec<(&str, &str)> {
    error.errors().iter().map(|v| (&*v.path, &*v.rule)).collect()
}

fn validation_error(schema: &Schema, json: &str) -> Error {
    let error = schema.check(Document::from_json(json).unwrap()).expect_err(json);
    assert_eq!(error.code(), Code::SchemaViolation, "{json}");
    error
}

fn assert_valid(schema: &Schema, json: &str) -> String {
    let document = Document::from_json(json).unwrap();
    schema.check(document).unwrap_or_else(|error| panic!("{json}: {error}")).to_json()
}

/// Checks each value as the field `v`. An empty list of rules means that it is accepted.
fn assert_violations(schema_of_v: &str, cases: &[(&str, &[&str])]) {
    let schema = self::schema_of_v(schema_of_v);
    for (value, rules) in cases {
        let json = format!(r#"{{"v":{value}}}"#);
        let found = match schema.check(Document::from_json(&json).unwrap()) {
            Ok(_) => Vec::new(),
            Err(error) => error.errors().iter().map(|v| v.rule.clone()).collect(),
        };
        assert_eq!(&found, rules, "{value} against {schema_of_v}");
    }
}
