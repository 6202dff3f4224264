//! Tests of filters: the values that each operator accepts, invalid filters and their messages, and
//! that no object makes the parser panic.

use proptest::prelude::*;

use super::*;
use crate::doc;
use crate::document::Document;
use crate::error::Code;
use crate::limits::{
    FILTER_CONDITIONS_MAX, FILTER_DEPTH_MAX, FILTER_VALUES_MAX, FILTER_VIOLATIONS_MAX,
};
use crate::query::EncodedRecord;

fn parse_object(text: &str) -> Object {
    Document::from_json(text).unwrap_or_else(|error| panic!("{text}: {error}")).to_object()
}

fn accepts(filter: &str, document: &str) -> bool {
    let filter =
        Filter::parse(&parse_object(filter)).unwrap_or_else(|error| panic!("{filter}: {error}"));
    let document = Document::from_json(document).unwrap();
    let record = EncodedRecord {
        key: "k-7",
        seq: 42,
        time_us: 1_000_000,
        provenance: Default::default(),
        document: &document,
    };
    filter.accepts_record(&record).unwrap()
}

/// A filter, the documents that it accepts, and those that it refuses.
type Case<'a> = (&'a str, &'a [&'a str], &'a [&'a str]);

fn assert_cases(cases: &[Case<'_>]) {
    for (filter, accepted, refused) in cases {
        for document in *accepted {
            assert!(accepts(filter, document), "{filter} accepts {document}");
        }
        for document in *refused {
            assert!(!accepts(filter, document), "{filter} does not accept {document}");
        }
    }
}

#[test]
fn a_value_is_equal_by_its_value_and_its_type() {
    assert_cases(&[
        ("{}", &["{}", r#"{"a":1}"#], &[]),
        (r#"{"a":12}"#, &[r#"{"a":12}"#, r#"{"a":12.0}"#], &[r#"{"a":13}"#, r#"{"a":"12"}"#, "{}"]),
        (r#"{"a":0}"#, &[r#"{"a":-0.0}"#], &[r#"{"a":false}"#, r#"{"a":null}"#]),
        (r#"{"a":9007199254740993}"#, &[], &[r#"{"a":9007199254740992.0}"#]),
        (r#"{"a":"x"}"#, &[r#"{"a":"x"}"#], &[r#"{"a":"X"}"#, r#"{"a":{"$binary":"eA=="}}"#]),
        (r#"{"a":{"$binary":"eA=="}}"#, &[r#"{"a":{"$binary":"eA=="}}"#], &[r#"{"a":"x"}"#]),
        (r#"{"a.b":1}"#, &[r#"{"a":{"b":1}}"#, r#"{"a.b":1}"#], &[r#"{"a":1}"#]),
        (r#"{"a":1,"b":2}"#, &[r#"{"a":1,"b":2}"#], &[r#"{"a":1}"#]),
    ]);
}

#[test]
fn a_text_is_found_within_a_value_also_in_another_case() {
    assert_cases(&[
        (
            r#"{"a":{"$contains":"ob"}}"#,
            &[r#"{"a":"Bob"}"#, r#"{"a":["x","ob"]}"#],
            &[r#"{"a":"OB"}"#],
        ),
        (
            r#"{"a":{"$icontains":"STRASSE"}}"#,
            &[r#"{"a":"Lange Straße 1"}"#, r#"{"a":"LANGE STRAẞE 1"}"#],
            &[r#"{"a":1}"#, "{}"],
        ),
        (r#"{"a":{"$icontains":"οδος"}}"#, &[r#"{"a":"ΟΔΟΣ"}"#, r#"{"a":"οδοσ"}"#], &[]),
        (r#"{"$key":{"$icontains":"K-"}}"#, &["{}"], &[]),
        (r#"{"a":{"$not":{"$contains":"x"}}}"#, &["{}", r#"{"a":"y"}"#], &[r#"{"a":"xy"}"#]),
    ]);
}

#[test]
fn one_element_satisfies_all_conditions_of_elem_match() {
    let scores = r#"{"s":[{"type":"exam","n":3},{"type":"quiz","n":9}]}"#;
    assert_cases(&[
        (r#"{"s":{"$elemMatch":{"type":"exam","n":{"$lt":5}}}}"#, &[scores], &["{}"]),
        (r#"{"s":{"$elemMatch":{"type":"exam","n":{"$gt":5}}}}"#, &[], &[scores]),
        (r#"{"s":{"$elemMatch":{"$or":[{"n":1},{"n":9}]}}}"#, &[scores], &[r#"{"s":{"n":9}}"#]),
        (r#"{"s":{"$elemMatch":{}}}"#, &[scores], &[r#"{"s":[1]}"#, r#"{"s":[]}"#]),
        (
            r#"{"s":{"$elemMatch":{"$gte":3,"$lt":5}}}"#,
            &[r#"{"s":[1,4]}"#],
            &[r#"{"s":[1,9]}"#, r#"{"s":4}"#],
        ),
    ]);
    for filter in [
        r#"{"s":{"$elemMatch":1}}"#,
        r#"{"s":{"$elemMatch":{"$key":"a"}}}"#,
        r#"{"$key":{"$elemMatch":{"$gt":"a"}}}"#,
    ] {
        let error = Filter::parse(&parse_object(filter)).unwrap_err();
        assert!(error.detail().contains("$elemMatch takes"), "{error}");
    }
}

#[test]
fn a_scalar_matches_an_array_that_contains_it() {
    assert_cases(&[
        (r#"{"a":1}"#, &[r#"{"a":[2,1.0]}"#], &[r#"{"a":[]}"#, r#"{"a":[[1]]}"#]),
        (r#"{"a":{"$gte":"b","$lt":"b"}}"#, &[r#"{"a":["a","c"]}"#], &[r#"{"a":"b"}"#]),
        (
            r#"{"a":{"$prefix":"ab"}}"#,
            &[r#"{"a":["x","abc"]}"#, r#"{"a":"ab"}"#],
            &[r#"{"a":"a"}"#],
        ),
        (r#"{"a":{"$in":[1,"x"]}}"#, &[r#"{"a":["x"]}"#, r#"{"a":1}"#], &[r#"{"a":[2]}"#, "{}"]),
        (r#"{"a":{"$in":[]}}"#, &[], &["{}", r#"{"a":[]}"#]),
    ]);
}

#[test]
fn a_path_reaches_into_the_objects_of_an_array() {
    let b_in_both_elements = r#"{"a":[{"b":1},{"b":[2,3]}]}"#;
    let b_in_one_element = r#"{"a":[{"b":1},{"c":2}]}"#;
    let b_in_no_element = r#"{"a":[{"b":null},[{"b":1}],1]}"#;
    let empty = r#"{"a":[]}"#;
    assert_cases(&[
        (r#"{"a.b":1}"#, &[b_in_both_elements, b_in_one_element], &[b_in_no_element, empty]),
        (r#"{"a.b":[2,3]}"#, &[b_in_both_elements], &[b_in_one_element]),
        (r#"{"a.b":[1]}"#, &[], &[b_in_both_elements, b_in_one_element]),
        (r#"{"a.b":{"$lt":2,"$gt":2}}"#, &[b_in_both_elements], &[b_in_one_element]),
        (
            r#"{"a.b":{"$ne":2}}"#,
            &[b_in_one_element, b_in_no_element, empty],
            &[b_in_both_elements],
        ),
        (r#"{"a.b":null}"#, &[b_in_one_element, b_in_no_element, empty], &[b_in_both_elements]),
        (
            r#"{"a.b":{"$exists":true}}"#,
            &[b_in_both_elements, b_in_one_element],
            &[b_in_no_element, empty],
        ),
        (
            r#"{"a.b":{"$exists":false}}"#,
            &[b_in_no_element, empty],
            &[b_in_both_elements, b_in_one_element],
        ),
        (r#"{"a.b":{"$elemMatch":{"$gt":0}}}"#, &[b_in_both_elements], &[b_in_one_element]),
        (r#"{"s":{"$elemMatch":{"a.b":1}}}"#, &[r#"{"s":[{"a":[{"b":1}]}]}"#], &[b_in_one_element]),
    ]);
}

#[test]
fn arrays_and_objects_are_equal_as_a_whole() {
    assert_cases(&[
        (
            r#"{"a":[1,2]}"#,
            &[r#"{"a":[1,2.0]}"#, r#"{"a":[[1,2],3]}"#],
            &[r#"{"a":[2,1]}"#, r#"{"a":1}"#],
        ),
        (r#"{"a":[]}"#, &[r#"{"a":[]}"#, r#"{"a":[[]]}"#], &["{}", r#"{"a":[1]}"#]),
        (
            r#"{"a":{"x":1,"y":null}}"#,
            &[r#"{"a":{"y":null,"x":1.0}}"#, r#"{"a":[{"x":1,"y":null}]}"#],
            &[r#"{"a":{"x":1}}"#, r#"{"a":{"x":1,"y":null,"z":2}}"#],
        ),
        (r#"{"a":{}}"#, &[r#"{"a":{}}"#], &[r#"{"a":{"x":1}}"#, "{}"]),
        (r#"{"a":{"$eq":{"$x":1}}}"#, &[r#"{"a":{"$x":1}}"#], &[r#"{"a":{"x":1}}"#]),
        (r#"{"a":{"$ne":[1]}}"#, &[r#"{"a":[1,2]}"#, "{}"], &[r#"{"a":[1]}"#, r#"{"a":[[1]]}"#]),
    ]);
}

#[test]
fn null_matches_a_missing_field_and_exists_treats_null_as_missing() {
    assert_cases(&[
        (
            r#"{"a":null}"#,
            &["{}", r#"{"a":null}"#, r#"{"a":[1,null]}"#],
            &[r#"{"a":0}"#, r#"{"a":[]}"#],
        ),
        (r#"{"a.b":null}"#, &["{}", r#"{"a":1}"#, r#"{"a":{"b":null}}"#], &[r#"{"a":{"b":1}}"#]),
        (r#"{"a":{"$in":[1,null]}}"#, &["{}", r#"{"a":1}"#], &[r#"{"a":2}"#]),
        (
            r#"{"a":{"$exists":true}}"#,
            &[r#"{"a":0}"#, r#"{"a":[]}"#, r#"{"a":[null]}"#],
            &["{}", r#"{"a":null}"#],
        ),
        (
            r#"{"a":{"$exists":false}}"#,
            &["{}", r#"{"a":null}"#],
            &[r#"{"a":[null]}"#, r#"{"a":false}"#],
        ),
        (r#"{"a":{"$ne":null}}"#, &[r#"{"a":1}"#, r#"{"a":[]}"#], &["{}", r#"{"a":[1,null]}"#]),
    ]);
}

#[test]
fn negations_match_missing_fields_and_arrays_without_a_matching_element() {
    assert_cases(&[
        (
            r#"{"a":{"$ne":1}}"#,
            &["{}", r#"{"a":"1"}"#, r#"{"a":[2]}"#],
            &[r#"{"a":[2,1]}"#, r#"{"a":1.0}"#],
        ),
        (r#"{"a":{"$nin":[1,2]}}"#, &["{}", r#"{"a":[]}"#], &[r#"{"a":[3,2]}"#]),
        (r#"{"a":{"$nin":[]}}"#, &["{}", r#"{"a":1}"#], &[]),
        (
            r#"{"a":{"$not":{"$gt":1}}}"#,
            &["{}", r#"{"a":"x"}"#, r#"{"a":1}"#],
            &[r#"{"a":2}"#, r#"{"a":[0,2]}"#],
        ),
        (r#"{"a":{"$not":{"$gt":1,"$lt":3}}}"#, &[r#"{"a":3}"#], &[r#"{"a":2}"#, r#"{"a":[0,9]}"#]),
        (r#"{"$not":{"a":1,"b":2}}"#, &["{}", r#"{"a":1}"#], &[r#"{"a":1,"b":2}"#]),
        (r#"{"$not":{"$not":{"a":1}}}"#, &[r#"{"a":1}"#], &["{}"]),
        (r#"{"$not":{}}"#, &[], &["{}"]),
    ]);
}

#[test]
fn values_of_different_types_do_not_compare() {
    assert_cases(&[
        (
            r#"{"a":{"$gt":1}}"#,
            &[r#"{"a":1.5}"#, r#"{"a":2}"#],
            &[r#"{"a":1}"#, r#"{"a":"two"}"#, r#"{"a":true}"#],
        ),
        (r#"{"a":{"$lt":1}}"#, &[r#"{"a":-5}"#], &["{}", r#"{"a":null}"#, r#"{"a":false}"#]),
        (
            r#"{"a":{"$lte":"b"}}"#,
            &[r#"{"a":"b"}"#, r#"{"a":""}"#],
            &[r#"{"a":"ba"}"#, r#"{"a":1}"#],
        ),
        (r#"{"a":{"$gt":false}}"#, &[r#"{"a":true}"#], &[r#"{"a":false}"#, r#"{"a":1}"#]),
        (
            r#"{"a":{"$gte":9007199254740993}}"#,
            &[r#"{"a":9007199254740994.0}"#],
            &[r#"{"a":9007199254740992.0}"#],
        ),
        (
            r#"{"a":{"$lt":{"$timestamp":"2026-01-01T00:00:00Z"}}}"#,
            &[r#"{"a":{"$timestamp":"2025-12-31T23:59:59.999999Z"}}"#],
            &[r#"{"a":"2025-12-31"}"#, r#"{"a":0}"#],
        ),
        (
            r#"{"a":{"$gte":{"$binary":"AQ=="}}}"#,
            &[r#"{"a":{"$binary":"AQA="}}"#],
            &[r#"{"a":{"$binary":"AP8="}}"#],
        ),
    ]);
}

#[test]
fn choices_and_conjunctions_nest() {
    assert_cases(&[
        (r#"{"$or":[{"a":1},{"b":1}]}"#, &[r#"{"a":1}"#, r#"{"b":1}"#], &["{}"]),
        (
            r#"{"$or":[{"a":1},{"a":{"$in":[2,3]}}]}"#,
            &[r#"{"a":3}"#, r#"{"a":[1]}"#],
            &[r#"{"a":4}"#],
        ),
        (
            r#"{"$and":[{"a":{"$gt":1}},{"a":{"$lt":3}}]}"#,
            &[r#"{"a":2}"#, r#"{"a":[0,4]}"#],
            &[r#"{"a":3}"#],
        ),
        (r#"{"$or":[{"a":1},{}]}"#, &["{}"], &[]),
        (
            r#"{"$and":[{"a":1},{"$or":[{"b":1},{"b":2}]}],"c":1}"#,
            &[r#"{"a":1,"b":2,"c":1}"#],
            &[r#"{"a":1,"b":2}"#],
        ),
    ]);
}

#[test]
fn filters_can_test_the_key_the_sequence_number_and_the_time() {
    for filter in [
        r#"{"$key":"k-7"}"#,
        r#"{"$key":{"$prefix":"k-","$gt":"k-6","$lte":"k-7","$nin":["k-8","k-9"]}}"#,
        r#"{"$key":{"$in":["k-6","k-7"]}}"#,
        r#"{"$seq":42.0}"#,
        r#"{"$seq":{"$gt":41.5,"$lt":43}}"#,
        r#"{"$time":{"$timestamp":"1970-01-01T00:00:01Z"}}"#,
        r#"{"$time":{"$exists":true}}"#,
    ] {
        assert!(accepts(filter, "{}"), "{filter}");
        assert!(!Filter::parse(&parse_object(filter)).unwrap().needs_document());
    }
    for filter in [
        r#"{"$key":{"$ne":"k-7"}}"#,
        r#"{"$key":{"$in":["k-6","k-8"]}}"#,
        r#"{"$seq":{"$lte":41.5}}"#,
        r#"{"$key":{"$exists":false}}"#,
    ] {
        assert!(!accepts(filter, "{}"), "{filter}");
    }
}

fn violations_of(filter: &str) -> Vec<(String, String, String)> {
    let error = Filter::parse(&parse_object(filter)).unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument, "{filter}: {error}");
    let errors = error.errors().iter();
    errors
        .map(|violation| (violation.path.clone(), violation.rule.clone(), violation.found.clone()))
        .collect()
}

#[test]
fn a_filter_error_names_its_path_its_operator_and_the_expected_value() {
    for (filter, location, rule, found) in [
        (r#"{"a":{"$gt":null}}"#, "a", "$gt takes a boolean, number, string", "null"),
        (r#"{"a":{"$lte":[1]}}"#, "a", "$lte takes a boolean", "an array"),
        (r#"{"a.b":{"$gte":{"x":1}}}"#, "a.b", "$gte takes a boolean", "an object"),
        (r#"{"a":{"$in":1}}"#, "a", "$in takes an array", "1"),
        (r#"{"a":{"$nin":{"x":1}}}"#, "a", "$nin takes an array", "an object"),
        (r#"{"a":{"$exists":1}}"#, "a", "$exists takes true or false", "1"),
        (r#"{"a":{"$prefix":1.5}}"#, "a", "$prefix takes a string", "1.5"),
        (r#"{"a":{"$near":"x"}}"#, "a", "one of the operators $eq $ne", "\"$near\""),
        (r#"{"a":{"$gt":1,"b":2}}"#, "a", "only operators", "the name \"b\""),
        (r#"{"a":{"$not":1}}"#, "a", "$not of a field takes an object of operators", "1"),
        (r#"{"a":{"$not":{"x":1}}}"#, "a", "$not of a field takes an object", "an object"),
        (r#"{"$not":[{"a":1}]}"#, "$not", "$not takes a filter", "an array"),
        (r#"{"$or":[]}"#, "$or", "$or takes an array of at least one filter", "an empty array"),
        (r#"{"$and":{"a":1}}"#, "$and", "$and takes an array", "an object"),
        (r#"{"$or":[{"a":1},2]}"#, "$or.1", "$or takes an array of at least one filter", "2"),
        (
            r#"{"$and":[{"$or":[{"b":{"$in":"x"}}]}]}"#,
            "$and.0.$or.0.b",
            "$in takes",
            "the string \"x\"",
        ),
        (r#"{"$nor":[{"a":1}]}"#, "", "a field path, $key", "\"$nor\""),
        (r#"{"$number()":1}"#, "", "a field path", "\"$number()\""),
        (r#"{"$key":1}"#, "$key", "$eq of $key takes strings", "1"),
        (r#"{"$key":{"$in":["a",null]}}"#, "$key", "$in of $key takes strings", "null"),
        (
            r#"{"$seq":{"$prefix":"4"}}"#,
            "$seq",
            "$prefix of $seq takes numbers",
            "the string \"4\"",
        ),
        (
            r#"{"$time":{"$gt":"2026-01-01"}}"#,
            "$time",
            "$gt of $time takes timestamps",
            "the string",
        ),
    ] {
        let violations = violations_of(filter);
        assert_eq!(violations.len(), 1, "{filter}: {violations:?}");
        let (path, actual_rule, actual_found) = &violations[0];
        assert_eq!(path, location, "{filter}");
        assert!(actual_rule.starts_with(rule), "{filter}: {actual_rule}");
        assert!(actual_found.contains(found), "{filter}: {actual_found}");
    }
}

#[test]
fn all_errors_of_a_filter_are_reported_at_once() {
    let filter = r#"{"a":{"$gt":null,"$in":1},"$x":1,"$or":[{"b":{"$bad":1}},3]}"#;
    let locations: Vec<String> =
        violations_of(filter).into_iter().map(|(location, ..)| location).collect();
    assert_eq!(locations, ["a", "a", "", "$or.0.b", "$or.1"]);
    let error = Filter::parse(&parse_object(filter)).unwrap_err();
    assert!(error.detail().contains("a: $in takes an array of values, found 1"), "{error}");
    assert!(error.detail().ends_with("; and 2 more"), "{error}");
    let many: Object = (0..500).map(|index| (format!("$x{index}"), Value::Null)).collect();
    assert_eq!(Filter::parse(&many).unwrap_err().errors().len(), FILTER_VIOLATIONS_MAX);
}

#[test]
fn values_that_no_document_holds_are_refused() {
    let mut deep = Value::Null;
    for _ in 0..200 {
        deep = Value::Array(vec![deep]);
    }
    for operand in [Value::Float(f64::NAN), Value::Array(vec![Value::Float(f64::INFINITY)]), deep] {
        let filter: Object = [("a", operand)].into_iter().collect();
        assert_eq!(Filter::parse(&filter).unwrap_err().code(), Code::InvalidArgument);
    }
}

fn nested_not_filter(levels: usize) -> Object {
    let not = |inner: Object, _| [("$not", Value::Object(inner))].into_iter().collect();
    (1..levels).fold(doc! { "a": 1 }.to_object(), not)
}

#[test]
fn nesting_conditions_and_lists_are_bounded() {
    assert!(Filter::parse(&nested_not_filter(FILTER_DEPTH_MAX)).is_ok());
    let nested_operators = |levels: usize| {
        let operators = |inner: Object, _| [("$not", Value::Object(inner))].into_iter().collect();
        let inner = (1..levels).fold(doc! { "$gt": 1 }.to_object(), operators);
        Object::from_iter([("a", Value::Object(inner))])
    };
    assert!(Filter::parse(&nested_operators(FILTER_DEPTH_MAX)).is_ok());
    let filter_with_conditions = |count: usize| {
        (0..count).map(|index| (format!("f{index}"), Value::Int(1))).collect::<Object>()
    };
    assert!(Filter::parse(&filter_with_conditions(FILTER_CONDITIONS_MAX - 1)).is_ok());
    let in_filter_with_values = |count: i64| {
        let values: Vec<i64> = (0..count).collect();
        doc! { "a": { "$in": values } }.to_object()
    };
    assert!(Filter::parse(&in_filter_with_values(FILTER_VALUES_MAX as i64)).is_ok());
    let empty: Vec<Value> = vec![Value::Object(Object::new()); FILTER_CONDITIONS_MAX];
    for (filter, limit) in [
        (nested_not_filter(FILTER_DEPTH_MAX + 1), "nesting of a filter is limited to 32"),
        (nested_operators(FILTER_DEPTH_MAX + 1), "nesting of a filter is limited to 32"),
        (nested_not_filter(1_000), "nesting of a filter is limited to 32"),
        (
            filter_with_conditions(FILTER_CONDITIONS_MAX),
            "conditions of a filter is limited to 1000",
        ),
        (Object::from_iter([("$or", empty)]), "conditions of a filter is limited to 1000"),
        (
            in_filter_with_values(FILTER_VALUES_MAX as i64 + 1),
            "values in $in and $nin of one filter is limited to 10000",
        ),
    ] {
        let error = Filter::parse(&filter).unwrap_err();
        assert_eq!(error.code(), Code::TooLarge);
        assert!(error.detail().contains(limit), "{error}");
    }
}

#[test]
fn a_filter_is_shown_in_its_own_syntax() {
    for (filter, expected_json) in [
        ("{}", "{}"),
        (r#"{"a":1,"b":{"$ne":"x"}}"#, r#"{"a":{"$eq":1},"b":{"$ne":"x"}}"#),
        (r#"{"a":{"$gt":1,"$lte":5}}"#, r#"{"a":{"$gt":1,"$lte":5}}"#),
        (r#"{"$or":[{"a":1},{"a":2}]}"#, r#"{"a":{"$in":[1,2]}}"#),
        (r#"{"$or":[{"a":1},{"b":2}]}"#, r#"{"$or":[{"a":{"$eq":1}},{"b":{"$eq":2}}]}"#),
        (r#"{"$and":[{"a":1},{"a":2}]}"#, r#"{"$and":[{"a":{"$eq":1}},{"a":{"$eq":2}}]}"#),
        (r#"{"$not":{"a":1,"b":1}}"#, r#"{"$not":{"a":{"$eq":1},"b":{"$eq":1}}}"#),
        (r#"{"a":{"$not":{"$exists":true}}}"#, r#"{"a":{"$exists":false}}"#),
        (r#"{"a":{"$not":{"$prefix":"x"}}}"#, r#"{"a":{"$not":{"$prefix":"x"}}}"#),
        (r#"{"a":{"$in":[]}}"#, r#"{"$not":{}}"#),
        (
            r#"{"$and":[{"$not":{"a":1,"b":1}},{"$not":{"c":1,"d":1}}]}"#,
            r#"{"$and":[{"$not":{"a":{"$eq":1},"b":{"$eq":1}}},{"$not":{"c":{"$eq":1},"d":{"$eq":1}}}]}"#,
        ),
    ] {
        let parsed = Filter::parse(&parse_object(filter)).unwrap();
        assert_eq!(Document::from_value(&parsed.to_object()).unwrap().to_json(), expected_json);
        assert_eq!(Filter::parse(&parsed.to_object()).unwrap(), parsed, "{filter}");
    }
    let long = doc! { "a": { "$in": (0..5000).collect::<Vec<i64>>() }, "b": "x".repeat(5000) };
    let shortened = Filter::parse(&long.to_object()).unwrap().to_object();
    assert!(Document::from_value(&shortened).unwrap().len_bytes() < 1000);
}

/// Random objects of names and operands. Many of them are valid filters, many are not.
pub(crate) fn any_filter_object() -> impl Strategy<Value = Object> {
    let name = prop_oneof![
        4 => "[ab](\\.[ab])?",
        4 => prop::sample::select(vec![
            "$and", "$or", "$not", "$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin",
            "$exists", "$prefix", "$key", "$seq", "$time", "$x", "", ".", "$",
        ]).prop_map(str::to_owned),
        1 => ".{0,4}",
    ];
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Int),
        any::<f64>().prop_map(Value::Float),
        "[a-c]{0,3}".prop_map(Value::String),
        any::<i64>().prop_map(|us| Value::Timestamp(crate::Timestamp::from_micros(us))),
    ];
    let value = leaf.prop_recursive(5, 40, 4, {
        let name = name.clone();
        move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
                prop::collection::vec((name.clone(), inner), 0..4)
                    .prop_map(|fields| Value::Object(fields.into_iter().collect())),
            ]
        }
    });
    prop::collection::vec((name, value), 0..4).prop_map(Object::from_iter)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases::case_count(4000)))]

    #[test]
    fn any_object_is_a_filter_or_is_refused(filter in any_filter_object(), document in any_filter_object()) {
        match Filter::parse(&filter) {
            Ok(filter) => {
                if let Ok(document) = Document::from_value(&document) {
                    let record = EncodedRecord { key: "a", seq: 1, time_us: 1, provenance: Default::default(), document: &document };
                    filter.accepts_record(&record).unwrap();
                }
                filter.to_object();
            }
            Err(error) => {
                let is_expected_code = [Code::InvalidArgument, Code::TooLarge].contains(&error.code());
                prop_assert!(is_expected_code, "{}", error);
            }
        }
    }
}
