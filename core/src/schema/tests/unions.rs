//! Tests of `allOf`, `anyOf`, `oneOf`, `not`, and the other keywords that pydantic and zod
//! generate.

use super::*;

#[test]
fn equal_numbers_of_different_types_are_equal_values() {
    assert_violations(
        r#"{"const":1}"#,
        &[("1", &[]), ("1.0", &[]), ("2", &["const"]), ("\"1\"", &["const"])],
    );
    assert_violations(
        r#"{"const":{"a":[1]}}"#,
        &[(r#"{"a":[1.0]}"#, &[]), (r#"{"a":[1,1]}"#, &["const"])],
    );
    assert_violations(
        r#"{"uniqueItems":true}"#,
        &[("[1,2]", &[]), ("[1,\"1\"]", &[]), ("[1,2,1.0]", &["uniqueItems"]), ("1", &[])],
    );
    assert_violations(r#"{"uniqueItems":false}"#, &[("[1,1]", &[])]);
}

#[test]
fn bounds_can_exclude_their_number() {
    assert_violations(
        r#"{"exclusiveMinimum":0,"exclusiveMaximum":1}"#,
        &[
            ("0", &["exclusiveMinimum"]),
            ("0.5", &[]),
            ("1.0", &["exclusiveMaximum"]),
            ("\"0.00\"", &["exclusiveMinimum"]),
            ("\"0.99999999999999999999\"", &[]),
            ("\"none\"", &[]),
        ],
    );
    assert_violations(
        r#"{"minimum":0,"exclusiveMinimum":0}"#,
        &[("0", &["exclusiveMinimum"]), ("0.1", &[])],
    );
    assert_violations(r#"{"multipleOf":0.01}"#, &[("19.99", &[]), ("19.999", &["multipleOf"])]);
}

#[test]
fn the_bounds_of_a_decimal_of_pydantic_hold_for_its_text() {
    assert_violations(
        r#"{"anyOf":[{"type":"number","minimum":0.0,"maximum":100},{"type":"string"},{"type":"null"}]}"#,
        &[
            ("\"-50.00\"", &["minimum"]),
            ("\"100.01\"", &["maximum"]),
            ("\"8.00\"", &[]),
            ("\"-0.00\"", &[]),
            ("-50", &["minimum"]),
            ("null", &[]),
        ],
    );
    // This is an id, and no amount.
    assert_violations(
        r#"{"anyOf":[{"type":"integer","maximum":100},{"type":"string"}]}"#,
        &[("\"80331\"", &[])],
    );
}

#[test]
fn items_and_fields_are_counted() {
    assert_violations(
        r#"{"minItems":1,"maxItems":2}"#,
        &[("[]", &["minItems"]), ("[1]", &[]), ("[1,2,3]", &["maxItems"]), ("{}", &[])],
    );
    assert_violations(
        r#"{"minProperties":1,"maxProperties":1}"#,
        &[("{}", &["minProperties"]), (r#"{"a":1,"b":2}"#, &["maxProperties"]), ("[]", &[])],
    );
    assert_violations(
        r#"{"prefixItems":[{"type":"string"},{"type":"integer"}],"items":false}"#,
        &[("[\"a\",1]", &[]), ("[\"a\"]", &[]), ("[1,1]", &["type"]), ("[\"a\",1,1]", &["items"])],
    );
}

#[test]
fn fields_are_judged_by_patterns_of_their_names() {
    let schema = r#"{"properties":{"x-a":{"type":"integer"}},
        "patternProperties":{"^x-":{"maximum":5}},"additionalProperties":false}"#;
    assert_violations(
        schema,
        &[
            (r#"{"x-a":5,"x-b":"text"}"#, &[]),
            (r#"{"x-a":6}"#, &["maximum"]),
            (r#"{"x-b":6}"#, &["maximum"]),
            (r#"{"y":1}"#, &["additionalProperties"]),
        ],
    );
    assert_violations(
        r#"{"propertyNames":{"pattern":"^[a-z]+$"}}"#,
        &[(r#"{"a":1}"#, &[]), (r#"{"A":1}"#, &["propertyNames"])],
    );
}

#[test]
fn unions_accept_what_their_schemas_do() {
    assert_violations(
        r#"{"anyOf":[{"type":"string","maxLength":2},{"type":"integer"}]}"#,
        &[("\"ab\"", &[]), ("1", &[]), ("\"abc\"", &["maxLength"]), ("null", &["type"])],
    );
    assert_violations(
        r#"{"oneOf":[{"minimum":0},{"maximum":5}]}"#,
        &[("-1", &[]), ("6", &[]), ("3", &["oneOf"]), ("\"a\"", &["oneOf"])],
    );
    assert_violations(
        r#"{"allOf":[{"minimum":0},{"maximum":5}],"type":"integer"}"#,
        &[("3", &[]), ("-1", &["minimum"]), ("6", &["maximum"]), ("1.5", &["type"])],
    );
    assert_violations(r#"{"not":{"type":"string"}}"#, &[("1", &[]), ("\"a\"", &["not"])]);
    assert_violations(
        r#"{"anyOf":[{"required":["a"]},{"required":["b"]}]}"#,
        &[(r#"{"b":1}"#, &[]), ("{}", &["anyOf"])],
    );
}

#[test]
fn an_optional_schema_names_the_fault_inside_it() {
    let schema = compile_schema(
        r##"{"properties":{"to":{"anyOf":[{"$ref":"#/$defs/Address"},{"type":"null"}]}},"$defs":{
            "Address":{"type":"object","required":["zip"],"properties":{"zip":{"type":"string"}}}}}"##,
    );
    assert_valid_and_fill_defaults(&schema, r#"{"to":null}"#);
    assert_valid_and_fill_defaults(&schema, r#"{"to":{"zip":"00100"}}"#);
    assert_eq!(
        paths_and_rules(&validation_error(&schema, r#"{"to":{"zip":5}}"#)),
        [("to.zip", "type")]
    );
    assert_eq!(
        paths_and_rules(&validation_error(&schema, r#"{"to":{}}"#)),
        [("to.zip", "required")]
    );
    assert_eq!(paths_and_rules(&validation_error(&schema, r#"{"to":5}"#)), [("to", "type")]);
}

#[test]
fn defaults_in_all_of_are_filled_in_and_those_in_unions_are_not() {
    let schema = compile_schema(
        r#"{"allOf":[{"properties":{"a":{"default":1}}}],
            "properties":{"u":{"anyOf":[{"properties":{"b":{"default":2}}},{"type":"null"}]}}}"#,
    );
    assert_eq!(assert_valid_and_fill_defaults(&schema, r#"{"u":{}}"#), r#"{"a":1,"u":{}}"#);
}

#[test]
fn unions_within_unions_take_bounded_work() {
    // Each level evaluates both of its schemas for the next level, which would be 2^90 evaluations
    // without a cache.
    let schema = compile_schema(
        r##"{"$ref":"#/$defs/n","$defs":{"n":{"anyOf":[
            {"properties":{"n":{"$ref":"#/$defs/n"}},"required":["x"]},
            {"properties":{"n":{"$ref":"#/$defs/n"}},"required":["y"]}]}}}"##,
    );
    let nested = |last: &str| format!("{}{last}{}", r#"{"y":1,"n":"#.repeat(90), "}".repeat(90));
    assert_valid_and_fill_defaults(&schema, &nested(r#"{"x":1}"#));
    validation_error(&schema, &nested("{}"));
}

#[test]
fn reference_cycles_through_unions_are_refused() {
    for keyword in ["allOf", "anyOf", "oneOf"] {
        let error = compile_error(&format!(
            r##"{{"$ref":"#/$defs/a","$defs":{{"a":{{"{keyword}":[{{"$ref":"#/$defs/a"}}]}}}}}}"##
        ));
        assert_eq!(paths_and_rules(&error), [(&*format!("/$defs/a/{keyword}/0"), "$ref")]);
    }
    compile_error(r##"{"not":{"$ref":"#"}}"##);
}

#[test]
fn keywords_of_other_schema_languages_are_refused_in_new_schemas_only() {
    let source = parse_object(r#"{"properties":{"a":{"bsonType":"string"}}}"#);
    let error = Schema::compile(&source).unwrap_err();
    assert_eq!(paths_and_rules(&error), [("/properties/a", "bsonType")]);
    let stored = Schema::compile_stored(&source).unwrap();
    assert_eq!(assert_valid_and_fill_defaults(&stored, r#"{"a":1}"#), r#"{"a":1}"#);
}

#[test]
fn an_optional_type_is_the_type_or_null() {
    let field_schema = |v: &str| compile_schema(&format!(r#"{{"properties":{{"v":{v}}}}}"#));
    let optional = field_schema(r#"{"anyOf":[{"type":"string"},{"type":"null"}],"title":"V"}"#);
    let text = field_schema(r#"{"type":"string"}"#);
    assert!(Schema::incompatibilities(Some(&text), &optional).is_empty());
    assert!(!Schema::incompatibilities(Some(&optional), &text).is_empty());
}
