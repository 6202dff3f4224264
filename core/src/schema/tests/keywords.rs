//! Tests of each keyword with valid and invalid values.

use super::*;
use crate::doc;
use crate::document::{Timestamp, Value};
use crate::error::Violation;

const BINARY_JSON: &str = r#"{"$binary":"AP8Q"}"#;
const TIMESTAMP_JSON: &str = r#"{"$timestamp":"2026-11-24T05:00:00Z"}"#;

#[test]
fn type_admits_its_kinds_and_an_array_of_words_the_union() {
    let values = ["null", "true", "1", "1.0", r#""a""#, BINARY_JSON, TIMESTAMP_JSON, "[]", "{}"];
    // In each mask, `x` marks the elements of `values` that the type accepts.
    let cases = [
        (r#""null""#, "x........"),
        (r#""boolean""#, ".x......."),
        (r#""integer""#, "..x......"),
        (r#""number""#, "..xx....."),
        (r#""string""#, "....x...."),
        (r#""array""#, ".......x."),
        (r#""object""#, "........x"),
        (r#"["string","null"]"#, "x...x...."),
        (r#"["integer","number"]"#, "..xx....."),
        (r#"["boolean","array","object"]"#, ".x.....xx"),
    ];
    for (types, accepted_mask) in cases {
        for (value, admitted) in values.iter().zip(accepted_mask.chars()) {
            let rules: &[&str] = if admitted == 'x' { &[] } else { &["type"] };
            assert_violations(&format!(r#"{{"type":{types}}}"#), &[(value, rules)]);
        }
    }
}

#[test]
fn format_binary_and_timestamp_take_the_place_of_string() {
    assert_violations(
        r#"{"format":"binary"}"#,
        &[
            (BINARY_JSON, &[]),
            (TIMESTAMP_JSON, &["format"]),
            (r#""AP8Q""#, &["format"]),
            ("1", &["format"]),
        ],
    );
    assert_violations(
        r#"{"type":"string","format":"timestamp"}"#,
        &[
            (TIMESTAMP_JSON, &[]),
            (BINARY_JSON, &["format"]),
            (r#""2026""#, &["format"]),
            ("1", &["type"]),
        ],
    );
    assert_violations(
        r#"{"type":["string","object","null"],"format":"binary"}"#,
        &[
            (BINARY_JSON, &[]),
            ("null", &[]),
            ("{}", &[]),
            (r#""a""#, &["format"]),
            ("[]", &["type"]),
        ],
    );
    for json in [
        r#"{"properties":{"v":{"type":"object","format":"binary"}}}"#,
        r#"{"properties":{"v":{"type":["integer","null"],"format":"timestamp"}}}"#,
    ] {
        assert_eq!(paths_and_rules(&compile_error(json)), [("/properties/v", "format")]);
    }
}

#[test]
fn a_time_as_text_is_refused_with_the_form_of_a_timestamp() {
    let schema = schema_with_field_v(r#"{"format":"timestamp"}"#);
    let error = validation_error(&schema, r#"{"v":"2026-03-04T09:30:00Z"}"#);
    let form = r#"{"$timestamp":"2026-03-04T09:30:00.000000Z"}"#;
    assert!(error.detail().contains(form), "{error}");
    let error = validation_error(&schema, r#"{"v":"tomorrow"}"#);
    assert!(!error.detail().contains("$timestamp"), "{error}");
}

#[test]
fn a_string_with_the_format_date_time_can_be_a_timestamp() {
    let schema = r#"{"type":"string","format":"date-time"}"#;
    assert_violations(schema, &[(r#""not a date""#, &[]), (TIMESTAMP_JSON, &[]), ("1", &["type"])]);
    assert_violations(r#"{"type":"integer","format":"date-time"}"#, &[(TIMESTAMP_JSON, &["type"])]);
}

#[test]
fn other_formats_are_annotations() {
    for format in ["date", "email", "binaries", "Timestamp", ""] {
        let schema = format!(r#"{{"type":"string","format":"{format}"}}"#);
        assert_violations(
            &schema,
            &[(r#""not a date""#, &[]), (TIMESTAMP_JSON, &["type"]), ("1", &["type"])],
        );
        assert_violations(
            &format!(r#"{{"format":"{format}"}}"#),
            &[(TIMESTAMP_JSON, &[]), ("1", &[])],
        );
    }
}

#[test]
fn lengths_count_code_points_of_text_and_bytes_of_binary() {
    let schema = r#"{"minLength":2,"maxLength":3}"#;
    assert_violations(
        schema,
        &[
            (r#""a""#, &["minLength"]),
            (r#""ab""#, &[]),
            (r#""abc""#, &[]),
            (r#""abcd""#, &["maxLength"]),
            (r#""é""#, &["minLength"]),
            (r#""🦀🦀🦀""#, &[]),
            (r#""🦀🦀🦀🦀""#, &["maxLength"]),
            (r#""👩‍👧""#, &[]),
            (r#"{"$binary":"AA=="}"#, &["minLength"]),
            (r#"{"$binary":"AP8Q"}"#, &[]),
            (r#"{"$binary":"AP8QAA=="}"#, &["maxLength"]),
            ("1", &[]),
            ("[]", &[]),
            (TIMESTAMP_JSON, &[]),
        ],
    );
    assert_violations(
        r#"{"minLength":0,"maxLength":0}"#,
        &[(r#""""#, &[]), (r#""a""#, &["maxLength"])],
    );
    assert_violations(r#"{"minLength":9223372036854775807}"#, &[(r#""a""#, &["minLength"])]);
    // `2.0` is an integer in JSON Schema.
    assert_violations(r#"{"minLength":2.0}"#, &[(r#""a""#, &["minLength"]), (r#""ab""#, &[])]);
}

#[test]
fn pattern_is_searched_anywhere_in_text_only() {
    assert_violations(
        r#"{"pattern":"b+"}"#,
        &[(r#""abbc""#, &[]), (r#""ac""#, &["pattern"]), ("1", &[])],
    );
    assert_violations(
        r#"{"pattern":"^\\p{Lu}[a-z]{1,3}$"}"#,
        &[
            (r#""Абc""#, &["pattern"]),
            (r#""Éab""#, &[]),
            (r#""Éab\n""#, &["pattern"]),
            (r#""xÉab""#, &["pattern"]),
            (BINARY_JSON, &[]),
        ],
    );
}

#[test]
fn a_pattern_takes_linear_time() {
    let schema = schema_with_field_v(r#"{"pattern":"^(a+)+$"}"#);
    let text = format!("{}!", "a".repeat(100_000));
    assert!(schema.validate_and_fill_defaults(doc! { "v": text }).is_err());
}

#[test]
fn bounds_are_inclusive_and_compare_integers_and_floats_exactly() {
    assert_violations(
        r#"{"minimum":-1,"maximum":2.5}"#,
        &[
            ("-1", &[]),
            ("-1.0", &[]),
            ("-1.0000001", &["minimum"]),
            ("-2", &["minimum"]),
            ("2", &[]),
            ("2.5", &[]),
            ("3", &["maximum"]),
            (r#""9""#, &["maximum"]),
            (r#""nine""#, &[]),
            ("null", &[]),
        ],
    );
    // 2^53 and 2^53 + 1 are equal when rounded to a float.
    assert_violations(
        r#"{"maximum":9007199254740992.0}"#,
        &[("9007199254740992", &[]), ("9007199254740993", &["maximum"])],
    );
    assert_violations(
        r#"{"minimum":9223372036854775807}"#,
        &[("9223372036854775808.0", &[]), ("9.2e18", &["minimum"])],
    );
    assert_violations(r#"{"minimum":0}"#, &[("-0.0", &[]), ("-5e-324", &["minimum"])]);
}

#[test]
fn enum_compares_whole_values_and_compares_numbers_numerically() {
    assert_violations(
        r#"{"enum":["a",1,2.0,null,[1,"x"],{"k":[true]},{"$binary":"AP8Q"}]}"#,
        &[
            (r#""a""#, &[]),
            (r#""A""#, &["enum"]),
            ("1.0", &[]),
            ("2", &[]),
            ("2.5", &["enum"]),
            ("null", &[]),
            ("false", &["enum"]),
            (r#"[1.0,"x"]"#, &[]),
            (r#"["x",1]"#, &["enum"]),
            (r#"[1]"#, &["enum"]),
            (r#"{"k":[true]}"#, &[]),
            (r#"{"k":[true],"l":1}"#, &["enum"]),
            ("{}", &["enum"]),
            (BINARY_JSON, &[]),
            (r#""AP8Q""#, &["enum"]),
            (TIMESTAMP_JSON, &["enum"]),
        ],
    );
    assert_violations(r#"{"type":"integer","enum":[1]}"#, &[("1", &[]), ("1.0", &["type"])]);
}

#[test]
fn items_holds_for_every_item() {
    assert_violations(
        r#"{"items":{"type":"integer"}}"#,
        &[("[]", &[]), ("[1,2]", &[]), (r#"[1,"a",2.5]"#, &["type", "type"]), ("{}", &[])],
    );
    assert_violations(r#"{"items":false}"#, &[("[]", &[]), ("[1]", &["items"])]);
    assert_violations(r#"{"items":true}"#, &[("[1,null]", &[])]);
    let schema = schema_with_field_v(r#"{"items":{"items":{"type":"string"}}}"#);
    assert_eq!(
        paths_and_rules(&validation_error(&schema, r#"{"v":[["a"],["b",7]]}"#)),
        [("v.1.1", "type")]
    );
}

#[test]
fn unnamed_fields_are_checked_against_additional_properties() {
    let closed =
        compile_schema(r#"{"properties":{"a":{"type":"integer"}},"additionalProperties":false}"#);
    assert_eq!(assert_valid_and_fill_defaults(&closed, r#"{"a":1}"#), r#"{"a":1}"#);
    let error = validation_error(&closed, r#"{"a":1,"b":2,"cc":3}"#);
    let rule = "additionalProperties";
    assert_eq!(paths_and_rules(&error), [("b", rule), ("cc", rule)]);
    let typed =
        compile_schema(r#"{"properties":{"a":true},"additionalProperties":{"type":"null"}}"#);
    assert_eq!(
        assert_valid_and_fill_defaults(&typed, r#"{"a":1,"b":null}"#),
        r#"{"a":1,"b":null}"#
    );
    assert_eq!(paths_and_rules(&validation_error(&typed, r#"{"b":1}"#)), [("b", "type")]);
    let forbidden = compile_schema(r#"{"properties":{"a":false}}"#);
    assert_eq!(assert_valid_and_fill_defaults(&forbidden, r#"{"b":1}"#), r#"{"b":1}"#);
    assert_eq!(
        paths_and_rules(&validation_error(&forbidden, r#"{"a":null}"#)),
        [("a", "properties")]
    );
}

#[test]
fn a_required_field_can_be_null() {
    let schema = compile_schema(r#"{"required":["a","bb"],"properties":{"n":{"required":["c"]}}}"#);
    assert_eq!(
        assert_valid_and_fill_defaults(&schema, r#"{"a":null,"bb":1}"#),
        r#"{"a":null,"bb":1}"#
    );
    let error = validation_error(&schema, r#"{"n":{},"a":1}"#);
    assert_eq!(paths_and_rules(&error), [("n.c", "required"), ("bb", "required")]);
    assert_eq!(error.errors()[0].found, "nothing");
    // Names of different lengths, unsorted.
    let schema = super::compile_schema(r#"{"required":["ccc","bb","dddd","a"]}"#);
    let error = validation_error(&schema, r#"{"bb":1}"#);
    assert_eq!(
        paths_and_rules(&error).iter().map(|(path, _)| *path).collect::<Vec<_>>(),
        ["a", "ccc", "dddd"]
    );
    // `required` applies only to objects.
    let schema = super::compile_schema(r#"{"properties":{"n":{"required":["c"]}}}"#);
    assert_valid_and_fill_defaults(&schema, r#"{"n":[]}"#);
}

#[test]
fn all_violations_are_reported_at_once_with_the_values_found() {
    let schema = compile_schema(
        r#"{"required":["id"],"additionalProperties":false,"properties":{
            "id":{"type":"string"},
            "age":{"type":"integer","minimum":18},
            "name":{"type":"string","minLength":2,"pattern":"^[A-Z]"},
            "tags":{"type":"array","items":{"enum":["a","b"]}},
            "at":{"format":"timestamp"}}}"#,
    );
    let error = validation_error(
        &schema,
        r#"{"age":-1.5,"name":"x","tags":["a","c",{"k":null}],"at":"now",
            "zzz":{"$binary":"AA=="}}"#,
    );
    let found: Vec<Violation> = error.errors().to_vec();
    let expected = [
        ("at", "format", "\"now\""),
        ("age", "type", "-1.5"),
        ("age", "minimum", "-1.5"),
        ("zzz", "additionalProperties", "binary of 1 bytes"),
        ("name", "minLength", "1 character"),
        ("name", "pattern", "\"x\""),
        ("tags.1", "enum", "\"c\""),
        ("tags.2", "enum", "{\"k\":null}"),
        ("id", "required", "nothing"),
    ];
    let expected = expected.map(|(path, rule, found)| Violation {
        path: path.into(),
        rule: rule.into(),
        found: found.into(),
    });
    assert_eq!(found, expected);
    assert_eq!(
        error.detail(),
        "the document breaks the schema: at: format: expected timestamp, found \"now\" (9 in all)"
    );
}

#[test]
fn the_example_of_the_documentation_is_true() {
    let text = include_str!("../../../../docs/guides/schema.md");
    let schema = compile_schema(text.split("```json").nth(1).unwrap().split("```").next().unwrap());
    let inline_examples: Vec<&str> =
        text.split('`').filter(|code| code.starts_with("{\"")).collect();
    let expected = Document::from_json(inline_examples[1]).unwrap();
    assert_eq!(
        schema
            .validate_and_fill_defaults(Document::from_json(inline_examples[0]).unwrap())
            .unwrap(),
        expected
    );
    let error = validation_error(&schema, inline_examples[2]);
    for (violation, line) in
        error.errors().iter().zip(text.lines().skip_while(|l| *l != "|---|---|---|").skip(1))
    {
        let Violation { path, rule, found } = violation;
        assert_eq!(line, format!("| `{path}` | `{rule}` | `{found}` |"));
    }
    assert_eq!(error.errors().len(), 4);
}

#[test]
fn violations_are_bounded_and_counted() {
    let schema = schema_with_field_v(r#"{"items":{"type":"string","maxLength":3}}"#);
    let items: Vec<Value> = (0..250).map(Value::Int).collect();
    let error = schema.validate_and_fill_defaults(doc! { "v": items }).unwrap_err();
    assert_eq!(error.errors().len(), 100);
    assert!(error.detail().ends_with("(250 in all, the first 100 listed)"), "{error}");
    let enum_schema = schema_with_field_v(r#"{"enum":[1]}"#);
    let error =
        enum_schema.validate_and_fill_defaults(doc! { "v": "ä".repeat(1 << 20) }).unwrap_err();
    assert_eq!(error.errors()[0].found.chars().count(), 80);
    let closed = super::compile_schema(r#"{"additionalProperties":false}"#);
    let object = Object::from_iter([("n".repeat(1 << 20), 1)]);
    let error =
        closed.validate_and_fill_defaults(Document::from_value(&object).unwrap()).unwrap_err();
    assert_eq!(error.errors()[0].path.chars().count(), 1024);
    assert!(error.detail().len() < 1000);
}

#[test]
fn a_document_without_defaults_to_fill_keeps_its_bytes() {
    let schema = compile_schema(r#"{"properties":{"a":{"default":1},"t":{"format":"timestamp"}}}"#);
    let timestamp = Timestamp::from_micros(1);
    let document = doc! { "a": null, "t": timestamp, "f": -0.0, "n": { "b": [1, 2.0] } };
    let checked_document = schema.validate_and_fill_defaults(document.clone()).unwrap();
    assert_eq!(checked_document.as_bytes().as_ptr(), document.as_bytes().as_ptr());
}

#[test]
fn a_document_of_wrong_bytes_is_corrupt_and_not_a_violation() {
    let document = Document::from_trusted(bytes::Bytes::from_static(&[0xa1, 0x61]));
    assert_eq!(
        compile_schema("{}").validate_and_fill_defaults(document).unwrap_err().code(),
        Code::Corrupt
    );
}

#[test]
fn the_deepest_document_is_checked_on_a_small_stack() {
    let schema = compile_schema(
        r##"{"type":"object","additionalProperties":{"$ref":"#/$defs/any"},
            "$defs":{"any":{"items":{"$ref":"#/$defs/any"},"minimum":5,
                "additionalProperties":{"$ref":"#/$defs/any"}}}}"##,
    );
    let json = format!(r#"{{"a":{}1{}}}"#, "[".repeat(99), "]".repeat(99));
    let check = move || paths_and_rules(&validation_error(&schema, &json)).len();
    // Unoptimised code has several times larger stack frames.
    let stack_bytes = if cfg!(debug_assertions) { 1 << 20 } else { 256 << 10 };
    let thread = std::thread::Builder::new().stack_size(stack_bytes).spawn(check).unwrap();
    assert_eq!(thread.join().unwrap(), 1);
}
