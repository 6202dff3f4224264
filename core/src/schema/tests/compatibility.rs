//! Tests of schema comparison, for each keyword: the changes because of which a newer schema may
//! refuse documents.

use super::*;

/// `path rule` of each incompatibility between two schemas.
fn incompatibilities(older: &str, newer: &str) -> Vec<String> {
    incompatibilities_with(Some(&compile_schema(older)), newer)
}

fn incompatibilities_with(older: Option<&Schema>, newer: &str) -> Vec<String> {
    let found = Schema::incompatibilities(older, &compile_schema(newer));
    found.iter().map(|v| format!("{} {}", v.path, v.rule).trim().to_owned()).collect()
}

/// Compares `older` and `newer` as schemas of the field `v`, in both directions.
fn assert_incompatible_rules(
    older: &str,
    newer: &str,
    forward_rules: &[&str],
    backward_rules: &[&str],
) {
    let wrap_field = |v: &str| format!(r#"{{"properties":{{"v":{v}}},"$defs":{{}}}}"#);
    let rules = |older: &str, newer: &str| {
        let found = incompatibilities(&wrap_field(older), &wrap_field(newer));
        let rule = |text: &String| text.strip_prefix("v ").unwrap_or(text).to_owned();
        found.iter().map(rule).collect::<Vec<_>>()
    };
    assert_eq!(rules(older, newer), forward_rules, "{older} -> {newer}");
    assert_eq!(rules(newer, older), backward_rules, "{newer} -> {older}");
}

#[test]
fn widening_is_compatible_and_narrowing_is_not() {
    let table: &[(&str, &str, &[&str])] = &[
        ("true", r#"{"type":"string"}"#, &["type"]),
        ("true", "false", &["properties"]),
        (r#"{"type":["string","null"]}"#, r#"{"type":"string"}"#, &["type"]),
        (r#"{"type":"number"}"#, r#"{"type":"integer"}"#, &["type"]),
        ("true", r#"{"format":"timestamp"}"#, &["format"]),
        (r#"{"minLength":1}"#, r#"{"minLength":2}"#, &["minLength"]),
        ("true", r#"{"minLength":1}"#, &["minLength"]),
        (r#"{"maxLength":2}"#, r#"{"maxLength":1}"#, &["maxLength"]),
        ("true", r#"{"maxLength":9}"#, &["maxLength"]),
        ("true", r#"{"pattern":"a"}"#, &["pattern"]),
        (r#"{"minimum":1}"#, r#"{"minimum":1.5}"#, &["minimum"]),
        ("true", r#"{"minimum":-5}"#, &["minimum"]),
        (r#"{"maximum":2.5}"#, r#"{"maximum":2}"#, &["maximum"]),
        ("true", r#"{"maximum":5}"#, &["maximum"]),
        (r#"{"enum":[1,2,"a"]}"#, r#"{"enum":[2.0,"a"]}"#, &["enum"]),
        (r#"{"type":"string"}"#, r#"{"type":"string","enum":["a"]}"#, &["enum"]),
        ("true", r#"{"items":{"type":"null"}}"#, &["* type"]),
        (r#"{"items":true}"#, r#"{"items":false}"#, &["* items"]),
    ];
    for (wide, narrow, rules) in table {
        let rules: Vec<String> = rules
            .iter()
            .map(|rule| rule.strip_prefix("* ").map_or((*rule).to_owned(), |r| format!("v.* {r}")))
            .collect();
        let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
        assert_incompatible_rules(wide, narrow, &rules, &[]);
    }
}

#[test]
fn equivalent_schemas_are_compatible_in_both_directions() {
    for (one, other) in [
        (r#"{"type":"string"}"#, r#"{"type":["string"]}"#),
        (r#"{"type":["integer","number"]}"#, r#"{"type":"number"}"#),
        ("{}", r#"{"title":"t","minLength":0,"items":true,"additionalProperties":{}}"#),
        (r#"{"minimum":1}"#, r#"{"minimum":1.0}"#),
        (r#"{"enum":["b","a"]}"#, r#"{"enum":["a","b","a"]}"#),
        (r#"{"format":"binary"}"#, r#"{"type":"string","format":"binary"}"#),
        (r#"{"format":"email"}"#, "{}"),
        (r#"{"type":["boolean","null"]}"#, r#"{"enum":[true,null,false]}"#),
        (r#"{"type":"array","minLength":4}"#, r#"{"type":"array","pattern":"x"}"#),
    ] {
        assert_incompatible_rules(one, other, &[], &[]);
    }
}

#[test]
fn undecidable_compatibility_is_reported() {
    assert_incompatible_rules(
        r#"{"pattern":"^a"}"#,
        r#"{"pattern":"a"}"#,
        &["pattern"],
        &["pattern"],
    );
    assert_incompatible_rules(
        r#"{"type":"string"}"#,
        r#"{"type":"string","format":"timestamp"}"#,
        &["format"],
        &["type"],
    );
    assert_incompatible_rules(
        r#"{"type":"integer","minimum":1,"maximum":2}"#,
        r#"{"type":"integer","enum":[1,2]}"#,
        &["enum"],
        &[],
    );
}

#[test]
fn a_list_of_values_is_tried_value_by_value() {
    assert_incompatible_rules(
        r#"{"enum":["a","bb"]}"#,
        r#"{"type":"string","maxLength":2}"#,
        &[],
        &["enum"],
    );
    assert_incompatible_rules(r#"{"enum":[1,2]}"#, r#"{"type":"integer"}"#, &["type"], &["enum"]);
    let found = Schema::incompatibilities(
        Some(&schema_with_field_v(r#"{"enum":["a","b","c","d"]}"#)),
        &schema_with_field_v(r#"{"enum":["b"],"type":"string"}"#),
    );
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].found, "\"a\" and 2 more not accepted any more");
    assert_incompatible_rules(
        r#"{"enum":[["a"],{"k":null}]}"#,
        r#"{"items":{"enum":["a"]},"additionalProperties":{"type":"null"}}"#,
        &[],
        &["enum"],
    );
    assert_incompatible_rules(
        r#"{"type":["boolean","null"]}"#,
        r#"{"enum":[false]}"#,
        &["enum"],
        &[],
    );
}

#[test]
fn fields_are_added_and_removed() {
    let open = r#"{"properties":{"a":{"type":"string"}}}"#;
    let open_more = r#"{"properties":{"a":{"type":"string"},"b":{"type":"string"}}}"#;
    assert_eq!(incompatibilities(open, open_more), ["b type"]);
    assert_eq!(incompatibilities(open_more, open), [""; 0]);
    let closed = |extra_properties: &str| {
        format!(r#"{{"properties":{{"a":{{}}{extra_properties}}},"additionalProperties":false}}"#)
    };
    let (closed, closed_more) = (closed(""), closed(r#","b":{"type":"string"}"#));
    assert_eq!(incompatibilities(&closed, &closed_more), [""; 0]);
    assert_eq!(incompatibilities(&closed_more, &closed), ["b additionalProperties"]);
    assert_eq!(incompatibilities(&closed, open), ["a type"]);
    assert_eq!(
        incompatibilities(r#"{"properties":{"a":{}}}"#, &closed),
        ["* additionalProperties"]
    );
    assert_eq!(incompatibilities(&closed, r#"{"properties":{"b":{"type":"string"}}}"#), [""; 0]);
    assert_eq!(
        incompatibilities(
            r#"{"additionalProperties":{"type":"integer"}}"#,
            r#"{"additionalProperties":{"type":"null"},"properties":{"x":{"type":"number"}}}"#
        ),
        ["* type"]
    );
    assert_eq!(incompatibilities(open, r#"{"properties":{"a":false}}"#), ["a properties"]);
}

#[test]
fn a_new_required_field_is_compatible_if_it_has_a_default() {
    let optional =
        |extra_keywords: &str| format!(r#"{{"properties":{{"a":{{{extra_keywords}}}}}}}"#);
    let required = |extra_keywords: &str| {
        format!(r#"{{"required":["a"],"properties":{{"a":{{{extra_keywords}}}}}}}"#)
    };
    let default = r#""default":5"#;
    assert_eq!(incompatibilities(&optional(""), &required("")), ["a required"]);
    assert_eq!(incompatibilities(&optional(""), &required(default)), [""; 0]);
    assert_eq!(incompatibilities(&required(""), &optional("")), [""; 0]);
    assert_eq!(incompatibilities(&required(""), &required(default)), [""; 0]);
    // A document without the field was accepted and filled in. The newer schema would refuse it.
    assert_eq!(incompatibilities(&required(default), &required("")), ["a required"]);
    assert_eq!(incompatibilities(&optional(default), &required("")), ["a required"]);
    assert_eq!(incompatibilities(&optional(default), &optional("")), [""; 0]);
    assert_eq!(incompatibilities(&required(default), &required(r#""default":6"#)), [""; 0]);
    assert_eq!(
        incompatibilities("{}", r#"{"properties":{"o":{"required":["x"]}}}"#),
        ["o.x required"]
    );
}

#[test]
fn a_default_filled_into_a_listed_object_is_reported() {
    let older = r#"{"properties":{"v":{"type":"object"}}}"#;
    let newer = r#"{"properties":{"v":{"enum":[{"x":1}],"properties":{"x":{"default":1}}}}}"#;
    let found = incompatibilities(older, newer);
    assert!(found.contains(&"v enum".to_owned()), "{found:?}");
    // The first schema accepts {} and changes it to {"x":1}, which the second one refuses.
    let second = r#"{"properties":{"v":{"enum":[{"x":1}]}}}"#;
    assert_ne!(incompatibilities(newer, second), [""; 0]);
    assert_eq!(incompatibilities(second, newer), ["v enum"]);
}

#[test]
fn referred_schemas_are_compared_where_they_are_met() {
    let tree = |name: &str, extra_keywords: &str| {
        format!(
            r##"{{"$ref":"#/$defs/n","$defs":{{"n":{{"type":"object","properties":{{
                "name":{name},"children":{{"items":{{"$ref":"#/$defs/n"}}}}}}{extra_keywords}}}}}}}"##
        )
    };
    let string_name_tree = tree(r#"{"type":"string"}"#, "");
    assert_eq!(
        incompatibilities(&string_name_tree, &tree(r#"{"type":["string","null"]}"#, "")),
        [""; 0]
    );
    assert_eq!(
        incompatibilities(&tree(r#"{"type":["string","null"]}"#, ""), &string_name_tree),
        ["name type"]
    );
    assert_eq!(
        incompatibilities(
            &string_name_tree,
            &tree(r#"{"type":"string"}"#, r#","required":["name"]"#)
        ),
        ["name required", "children.*.name required"]
    );
    // The same tree, with one level written out.
    let unrolled = r##"{"type":"object",
        "properties":{"name":{"type":"string"},"children":{"items":{"$ref":"#/$defs/n"}}},
        "$defs":{"m":{"$ref":"#/$defs/n"},"n":{"type":"object","properties":{
            "name":{"type":"string"},"children":{"items":{"$ref":"#/$defs/m"}}}}}}"##;
    assert_eq!(incompatibilities(&string_name_tree, unrolled), [""; 0]);
    assert_eq!(incompatibilities(unrolled, &string_name_tree), ["children.* type"; 0]);
}

#[test]
fn without_an_older_schema_every_document_was_accepted() {
    assert_eq!(incompatibilities_with(None, "{}"), [""; 0]);
    assert_eq!(incompatibilities_with(None, r#"{"type":"object","title":"t"}"#), [""; 0]);
    assert_eq!(incompatibilities_with(None, r#"{"properties":{"a":{"default":1}}}"#), [""; 0]);
    assert_eq!(
        incompatibilities_with(None, r#"{"required":["a"],"properties":{"a":{"default":1}}}"#),
        [""; 0]
    );
    assert_eq!(incompatibilities_with(None, r#"{"required":["a"]}"#), ["a required"]);
    assert_eq!(
        incompatibilities_with(None, r#"{"properties":{"a":{"type":"string"}}}"#),
        ["a type"]
    );
    assert_eq!(
        incompatibilities_with(None, r#"{"additionalProperties":false}"#),
        ["* additionalProperties"]
    );
}

#[test]
fn every_schema_is_compatible_with_itself() {
    let source = r#"{"enum":[{"v":1}],"properties":{"v":{"default":1}}}"#;
    assert_eq!(incompatibilities(source, source), [""; 0]);
}

#[test]
fn the_list_of_incompatibilities_is_bounded() {
    let fields = |type_json: &str| {
        let field = |index: usize| format!(r#""f{index}":{{"type":{type_json}}}"#);
        let fields: Vec<String> = (0..500).map(field).collect();
        format!(r#"{{"properties":{{{}}}}}"#, fields.join(","))
    };
    let found = incompatibilities(&fields(r#"["string","null"]"#), &fields(r#""string""#));
    // Either all fields share one pair of nodes, or each has its own. In both cases the comparison
    // ends.
    assert!((1..=100).contains(&found.len()));
}
