//! Tests of defaults: where they are filled in, which values are valid, and their limits.

use super::*;
use crate::doc;
use crate::document::Value;

#[test]
fn missing_fields_with_a_default_are_filled_in() {
    let schema = compile_schema(
        r#"{"required":["a"],"properties":{
            "a":{"type":"integer","default":1},
            "t":{"default":{"$timestamp":"2026-11-24T05:00:00Z"},"format":"timestamp"},
            "n":{"type":"null","default":null},
            "o":{"properties":{"p":{"default":[1,"x"]},"q":{"default":true}}},
            "l":{"items":{"properties":{"i":{"default":0}}}},
            "m":{"additionalProperties":{"properties":{"k":{"default":"v"}}}}}}"#,
    );
    let time = r#"{"$timestamp":"2026-11-24T05:00:00.000000Z"}"#;
    assert_eq!(
        assert_valid_and_fill_defaults(&schema, "{}"),
        format!(r#"{{"a":1,"n":null,"t":{time}}}"#)
    );
    assert_eq!(
        assert_valid_and_fill_defaults(
            &schema,
            r#"{"a":2,"o":{"q":false},"l":[{},7,{"i":3},[{}]],"m":{"x":{},"y":1}}"#
        ),
        format!(
            r#"{{"a":2,"l":[{{"i":0}},7,{{"i":3}},[{{}}]],"m":{{"x":{{"k":"v"}},"y":1}},"n":null,
            "o":{{"p":[1,"x"],"q":false}},"t":{time}}}"#
        )
        .split_whitespace()
        .collect::<String>()
    );
    // Null is an existing value, so no default is filled in.
    assert_eq!(paths_and_rules(&validation_error(&schema, r#"{"a":null}"#)), [("a", "type")]);
}

#[test]
fn a_default_is_filled_only_where_its_parent_exists() {
    let schema = compile_schema(r#"{"properties":{"o":{"properties":{"p":{"default":1}}}}}"#);
    assert_eq!(assert_valid_and_fill_defaults(&schema, "{}"), "{}");
    assert_eq!(assert_valid_and_fill_defaults(&schema, r#"{"o":{}}"#), r#"{"o":{"p":1}}"#);
    assert_eq!(assert_valid_and_fill_defaults(&schema, r#"{"o":[]}"#), r#"{"o":[]}"#);
}

#[test]
fn a_default_contains_the_defaults_inside_it() {
    let schema = compile_schema(
        r##"{"properties":{"o":{"$ref":"#/$defs/o","default":{"b":5}}},"$defs":{"o":{
            "required":["a","b","c"],"properties":{"a":{"default":1},"b":{"default":2},
            "c":{"default":{},"properties":{"d":{"default":[]}}}}}}}"##,
    );
    assert_eq!(
        assert_valid_and_fill_defaults(&schema, "{}"),
        r#"{"o":{"a":1,"b":5,"c":{"d":[]}}}"#
    );
}

#[test]
fn many_defaults_and_fields_come_in_order() {
    let fields = (0..500).map(|index| (format!("f{index}"), doc! { "default": index }.to_object()));
    let source = Object::from_iter([("properties", Value::Object(Object::from_iter(fields)))]);
    let schema = Schema::compile(&source).unwrap();
    let input = Object::from_iter((100..900).step_by(3).map(|index| (format!("f{index}"), -1)));
    let filled = schema
        .validate_and_fill_defaults(Document::from_value(&input).unwrap())
        .unwrap()
        .to_object();
    let mut expected = input.clone();
    for index in (0..500).filter(|index| !input.contains(&format!("f{index}"))) {
        expected.insert(format!("f{index}"), index);
    }
    assert_eq!(filled, expected);
}

#[test]
fn a_default_behind_a_reference_counts_and_the_nearest_wins() {
    let schema = compile_schema(
        r##"{"properties":{
            "far":{"$ref":"#/$defs/a"},"near":{"$ref":"#/$defs/a","default":"near"},
            "o":{"$ref":"#/$defs/base","properties":{"x":{"default":"own"},"y":true}}},
        "$defs":{"a":{"$ref":"#/$defs/b","type":"string"},"b":{"default":"far"},
            "base":{"properties":{"x":{"default":"base"},"y":{"default":"base"}}}}}"##,
    );
    assert_eq!(
        assert_valid_and_fill_defaults(&schema, r#"{"o":{}}"#),
        r#"{"o":{"x":"own","y":"base"},"far":"far","near":"near"}"#
    );
}

#[test]
fn a_default_satisfies_its_own_schema() {
    let invalid_cases = [
        r#"{"type":"string","default":1}"#,
        r#"{"enum":["a"],"default":"b"}"#,
        r#"{"required":["x"],"default":{}}"#,
        r#"{"format":"binary","default":"AA=="}"#,
        r##"{"$ref":"#/$defs/small","default":9}"##,
        r##"{"$ref":"#/$defs/none","default":9}"##,
        r##"{"$ref":"#/$defs/base","properties":{"x":{"minimum":5}},"default":{}}"##,
    ];
    for case in invalid_cases {
        let json = format!(
            r#"{{"properties":{{"v":{case}}},"$defs":{{"small":{{"maximum":5}},"none":false,
                "base":{{"properties":{{"x":{{"default":5}}}}}}}}}}"#
        );
        if case.contains("minimum") {
            compile_schema(&json);
            let bad = json.replace(r#"{"default":5}"#, r#"{"default":4}"#);
            // The default is valid for its own schema, but not for the keywords next to the
            // reference.
            let error = compile_error(&bad);
            let expected = [("/properties/v", "default"), ("/$defs/base/properties/x", "default")];
            assert_eq!(paths_and_rules(&error), expected);
            continue;
        }
        let error = compile_error(&json);
        assert_eq!(paths_and_rules(&error), [("/properties/v", "default")], "{case}");
        assert!(error.detail().contains("a value that satisfies its own schema ("), "{error}");
    }
    compile_schema(
        r#"{"properties":{"v":{"required":["x"],"properties":{"x":{"default":1}},"default":{}}}}"#,
    );
    for keyword in ["items", "additionalProperties"] {
        let json =
            format!(r#"{{"properties":{{"v":{{"{keyword}":{{"type":"null","default":0}}}}}}}}"#);
        assert_eq!(
            paths_and_rules(&compile_error(&json)),
            [(&*format!("/properties/v/{keyword}"), "default")]
        );
    }
    assert_eq!(
        paths_and_rules(&compile_error(r#"{"required":["a"],"default":{}}"#)),
        [("", "default")]
    );
}

#[test]
fn a_default_that_is_filled_into_itself_is_refused() {
    let tree = |default: &str| {
        format!(
            r##"{{"$ref":"#/$defs/n","$defs":{{"n":{{"type":"object","properties":{{
                "next":{{"$ref":"#/$defs/m"{default}}}}}}},
                "m":{{"type":["object","null"],"properties":{{
                    "back":{{"$ref":"#/$defs/n","default":{{}}}}}}}}}}}}"##
        )
    };
    let error = compile_error(&tree(r#","default":{}"#));
    let paths = ["/$defs/n/properties/next", "/$defs/m/properties/back"];
    assert_eq!(error.errors().len(), 2);
    for (path, rule) in paths_and_rules(&error) {
        assert!(paths.contains(&path) && rule == "default", "{error}");
    }
    let finite_schema = compile_schema(&tree(r#","default":null"#));
    assert_eq!(assert_valid_and_fill_defaults(&finite_schema, "{}"), r#"{"next":null}"#);
    assert_eq!(
        assert_valid_and_fill_defaults(&finite_schema, r#"{"next":{}}"#),
        r#"{"next":{"back":{"next":null}}}"#
    );
}

#[test]
fn nested_defaults_do_not_multiply_without_end() {
    // Each level contains the next one twice, which would result in 2^60 values.
    let level = |index: usize| {
        format!(
            r##""d{index}":{{"properties":{{"a":{{"$ref":"#/$defs/d{0}","default":{{}}}},
                "b":{{"$ref":"#/$defs/d{0}","default":{{}}}}}}}}"##,
            index + 1
        )
    };
    let levels: Vec<String> = (0..60).map(level).collect();
    let wide = format!(r##"{{"$ref":"#/$defs/d0","$defs":{{{},"d60":{{}}}}}}"##, levels.join(","));
    let error = compile_error(&wide);
    assert!(error.errors().iter().all(|v| v.rule == "default"), "{error}");
    assert!(error.detail().contains("bytes of defaults"), "{error}");

    let level = |index: usize| {
        format!(
            r##""d{index}":{{"properties":{{"a":{{"$ref":"#/$defs/d{}","default":{{}}}}}}}}"##,
            index + 1
        )
    };
    let chain = |length: usize| {
        let levels: Vec<String> = (0..length).map(level).collect();
        format!(
            r##"{{"$ref":"#/$defs/d0","$defs":{{{},"d{length}":{{"type":"object"}}}}}}"##,
            levels.join(",")
        )
    };
    let deepest = compile_schema(&chain(99));
    assert_eq!(assert_valid_and_fill_defaults(&deepest, "{}").matches('{').count(), 100);
    let error = compile_error(&chain(100));
    assert!(error.detail().contains("at most 100 levels"), "{error}");
    compile_error(&chain(2000));
}

#[test]
fn many_objects_without_a_large_default_are_too_large() {
    let schema = Schema::compile(
        &doc! { "properties": { "l": { "items": { "properties": {
        "text": { "default": "x".repeat(100_000) } } } } } }
        .to_object(),
    )
    .unwrap();
    let items = |count: usize| doc! { "l": vec![Value::Object(Object::new()); count] };
    assert!(schema.validate_and_fill_defaults(items(100)).unwrap().len_bytes() > 10_000_000);
    let error = schema.validate_and_fill_defaults(items(1_000_000)).unwrap_err();
    assert_eq!(error.code(), Code::TooLarge);
    assert!(error.detail().contains("with the defaults of its schema"), "{error}");
}

#[test]
fn a_default_that_nests_too_deep_for_its_place_is_too_large() {
    let schema = compile_schema(
        r##"{"additionalProperties":{"$ref":"#/$defs/n"},"$defs":{"n":{
            "properties":{"d":{"default":[[]]}},"items":{"$ref":"#/$defs/n"}}}}"##,
    );
    let nested =
        |levels: usize| format!(r#"{{"a":{}{{}}{}}}"#, "[".repeat(levels), "]".repeat(levels));
    assert_valid_and_fill_defaults(&schema, &nested(96));
    let error =
        schema.validate_and_fill_defaults(Document::from_json(&nested(97)).unwrap()).unwrap_err();
    assert_eq!(error.code(), Code::TooLarge);
}
