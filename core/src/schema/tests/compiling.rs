//! Tests of invalid schemas and of the limits.

use super::*;
use crate::doc;
use crate::document::Value;
use crate::limits::SCHEMA_BYTES_MAX;

#[test]
fn validating_keywords_outside_the_subset_are_refused_by_name() {
    for keyword in super::super::keyword::all_refused_keywords() {
        let source = doc! { "properties": { "v": { (keyword): true } } }.to_object();
        let error = Schema::compile(&source).unwrap_err();
        assert_eq!(paths_and_rules(&error), [("/properties/v", keyword)]);
        assert!(error.errors()[0].found.starts_with("an unsupported keyword"), "{error}");
        assert!(error.detail().contains("const, enum, allOf"), "{error}");
    }
    let expected_refused = "if then else dependentSchemas dependentRequired contains minContains maxContains \
        unevaluatedItems unevaluatedProperties $dynamicRef $dynamicAnchor $anchor bsonType";
    let refused: Vec<&str> = super::super::keyword::all_refused_keywords().collect();
    for keyword in expected_refused.split_whitespace() {
        assert!(refused.contains(&keyword), "{keyword}");
    }
}

#[test]
fn annotations_are_kept_and_not_read() {
    let json = r#"{"$schema":"https://json-schema.org/draft/2020-12/schema","$id":"urn:x",
        "$comment":5,"title":"T","description":["d"],"examples":[{"allOf":[1]}],"deprecated":true,
        "readOnly":false,"writeOnly":1,"contentEncoding":"base64","contentMediaType":"text/plain",
        "contentSchema":{"not":{}},"$vocabulary":{},"x-mine":{"anyOf":[]},"unknown":{"type":0},
        "properties":{"allOf":{"title":"a field of that name"},"$id":true},"default":{"anyOf":1}}"#;
    let schema = compile_schema(json);
    assert_eq!(schema.source(), &parse_object(json));
    assert_eq!(
        assert_valid_and_fill_defaults(&schema, r#"{"allOf":1,"$id":2}"#),
        r#"{"$id":2,"allOf":1}"#
    );
    assert!(format!("{schema:?}").starts_with("Schema({\"$id\":"));
}

#[test]
fn an_id_below_the_root_is_refused_since_references_are_local() {
    let error = compile_error(r#"{"properties":{"v":{"$id":"urn:y"}}}"#);
    assert_eq!(paths_and_rules(&error), [("/properties/v", "$id")]);
}

#[test]
fn keywords_refuse_values_of_the_wrong_form() {
    let cases = [
        r#"{"type":"text"}"#,
        r#"{"type":"timestamp"}"#,
        r#"{"type":[]}"#,
        r#"{"type":["string","string"]}"#,
        r#"{"type":["string",1]}"#,
        r#"{"type":null}"#,
        r#"{"properties":[]}"#,
        r#"{"$defs":true}"#,
        r#"{"definitions":1}"#,
        r#"{"items":[{}]}"#,
        r#"{"items":"string"}"#,
        r#"{"additionalProperties":null}"#,
        r#"{"required":"a"}"#,
        r#"{"required":true}"#,
        r#"{"required":["a",1]}"#,
        r#"{"required":["a","b","a"]}"#,
        r#"{"minLength":-1}"#,
        r#"{"minLength":1.5}"#,
        r#"{"maxLength":"1"}"#,
        r#"{"minimum":"1"}"#,
        r#"{"maximum":{"$timestamp":"2026-11-24T05:00:00Z"}}"#,
        r#"{"pattern":1}"#,
        r#"{"pattern":"("}"#,
        r#"{"pattern":"(?=a)"}"#,
        r#"{"pattern":"(a)\\1"}"#,
        r#"{"pattern":"((\\w{99}){99}){99}"}"#,
        r#"{"enum":[]}"#,
        r#"{"enum":"a"}"#,
        r#"{"format":1}"#,
        r#"{"$ref":1}"#,
        r#"{"anyOf":[]}"#,
        r#"{"allOf":{}}"#,
        r#"{"oneOf":true}"#,
        r#"{"prefixItems":[]}"#,
        r#"{"patternProperties":1}"#,
        r#"{"patternProperties":{"(":true}}"#,
        r#"{"minItems":-1}"#,
        r#"{"maxProperties":1.5}"#,
        r#"{"uniqueItems":1}"#,
        r#"{"exclusiveMinimum":true}"#,
        r#"{"multipleOf":0}"#,
    ];
    for case in cases {
        let json = format!(r#"{{"properties":{{"v":{case}}}}}"#);
        let error = compile_error(&json);
        let keyword = case.split('"').nth(1).unwrap();
        // A value that is not a schema is reported at its own position.
        let is_reported_inside = matches!((keyword, case.contains('[')), ("items", false));
        let pointer = match keyword {
            "additionalProperties" => "/properties/v/additionalProperties",
            "items" if is_reported_inside => "/properties/v/items",
            _ => "/properties/v",
        };
        assert_eq!(paths_and_rules(&error), [(pointer, keyword)], "{case}");
    }
    let error = compile_error(r#"{"properties":{"a/b~":1}}"#);
    assert_eq!(paths_and_rules(&error), [("/properties/a~1b~0", "properties")]);
    let look_around_error = compile_error(r#"{"properties":{"v":{"pattern":"(?!x)"}}}"#);
    assert!(
        look_around_error.errors()[0].found.contains("look-around"),
        "{:?}",
        look_around_error.errors()
    );
}

#[test]
fn all_errors_of_a_schema_are_reported_at_once() {
    let error = compile_error(
        r##"{"type":"array","required":"id","oneOf":[],"properties":{
            "a":{"type":"strin","minimum":"0","default":1,"maxLength":1},
            "b":{"type":"string","default":5},
            "c":{"$ref":"#/$defs/missing"},
            "d":{"items":{"pattern":"["}},
            "e":7},
            "$defs":{"unused":{"minLength":-1,"default":1,"enum":[2]}}}"##,
    );
    let expected = [
        ("/$defs/unused", "minLength"),
        ("", "oneOf"),
        ("", "required"),
        ("/properties/a", "type"),
        ("/properties/a", "minimum"),
        ("/properties/d/items", "pattern"),
        ("/properties/e", "properties"),
        ("/properties/c", "$ref"),
        ("", "type"),
        ("/properties/b", "default"),
        ("/$defs/unused", "default"),
    ];
    assert_eq!(paths_and_rules(&error), expected);
    assert!(error.detail().contains("(11 in all)"), "{error}");
}

#[test]
fn the_root_describes_an_object() {
    for json in ["{}", r#"{"type":"object"}"#, r#"{"type":["object","null"]}"#] {
        assert_valid_and_fill_defaults(&compile_schema(json), r#"{"a":1}"#);
    }
    let refs = r##"{"$ref":"#/$defs/d","$defs":{"d":{"type":"object","required":["a"]}}}"##;
    assert_eq!(
        paths_and_rules(&validation_error(&compile_schema(refs), "{}")),
        [("a", "required")]
    );
    for (json, rule) in [
        (r#"{"type":"array"}"#, "type"),
        (r#"{"type":["string","null"]}"#, "type"),
        (r#"{"format":"binary"}"#, "format"),
        (r##"{"$ref":"#/$defs/d","$defs":{"d":{"type":"string"}}}"##, "type"),
        (r##"{"$ref":"#/$defs/d","$defs":{"d":false}}"##, "type"),
    ] {
        assert_eq!(paths_and_rules(&compile_error(json)), [("", rule)], "{json}");
    }
}

#[test]
fn the_size_and_nesting_of_a_schema_are_limited() {
    let schema_of_size = |bytes: usize| doc! { "title": "x".repeat(bytes) }.to_object();
    Schema::compile(&schema_of_size(SCHEMA_BYTES_MAX - 12)).unwrap();
    let error = Schema::compile(&schema_of_size(SCHEMA_BYTES_MAX - 11)).unwrap_err();
    assert_eq!(error.code(), Code::TooLarge);
    assert!(error.detail().starts_with("the size of a schema in bytes is limited"), "{error}");

    let nested = |levels: usize| {
        let open = r#"{"items":"#.repeat(levels - 2);
        let close = "}".repeat(levels - 2);
        parse_object(&format!(r#"{{"additionalProperties":{open}{{}}{close}}}"#))
    };
    Schema::compile(&nested(64)).unwrap();
    let error = Schema::compile(&nested(65)).unwrap_err();
    assert_eq!(
        (error.code(), error.detail()),
        (Code::TooLarge, "the nesting of a schema is limited to 64, found 65")
    );
    let nan = Object::from_iter([("minimum", f64::NAN)]);
    assert_eq!(Schema::compile(&nan).unwrap_err().code(), Code::InvalidArgument);
}

#[test]
fn a_pattern_is_limited_in_length_and_usual_ones_fit() {
    let pattern = |text: &str| doc! { "properties": { "v": { "pattern": text } } }.to_object();
    Schema::compile(&pattern(&"a".repeat(1024))).unwrap();
    let error = Schema::compile(&pattern(&"a".repeat(1025))).unwrap_err();
    assert_eq!(error.errors()[0].found, "1025 bytes, the limit is 1024");
    for usual in [
        r"^[\w.+-]{1,64}@[\w-]{1,63}(\.[\w-]{1,63})+$",
        r"^\p{L}{1,100}$",
        r"(?i)^[a-zäöü]{1,255}$",
    ] {
        Schema::compile(&pattern(usual)).unwrap();
    }
}

#[test]
fn a_flat_schema_of_the_maximal_size_compiles() {
    let field = doc! { "enum": [1] }.to_object();
    let fields = (0..74_000).map(|index| (format!("{index:05}"), field.clone()));
    let source = Object::from_iter([("properties", Value::Object(Object::from_iter(fields)))]);
    let schema = Schema::compile(&source).unwrap();
    assert_eq!(
        paths_and_rules(&validation_error(&schema, r#"{"00000":2,"70000":3,"x":4}"#)).len(),
        2
    );
}

#[test]
fn the_refused_pattern_of_a_pydantic_decimal_gets_the_way_around() {
    let error = compile_error(
        r#"{"properties":{"v":{"pattern":"^(?!^[-+.]*$)[+-]?0*(?:\\d{0,8}|(?=[\\d.]{1,11}0*$)\\d{0,8}\\.\\d{0,2}0*$)"}}}"#,
    );
    assert!(error.detail().contains("upgrade to pydantic 2.14"), "{error}");
    let other_error = compile_error(r#"{"properties":{"v":{"pattern":"a(?!x)"}}}"#);
    assert!(!other_error.detail().contains("pydantic"), "{other_error}");
}
