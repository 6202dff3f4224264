//! Tests with random schemas and documents. The compiled schema is compared with a direct
//! implementation of the specification, schema comparisons are checked with documents, and random
//! objects must not cause a panic.

use proptest::prelude::*;

use super::super::defaults::fill_document;
use super::super::type_set::TypeSet;
use super::super::value_order::{self, SchemaNumber};
use super::*;
use crate::document::{Timestamp, Value};

/// A direct implementation of the specification, without merging; every `$ref` is followed where it
/// occurs.
fn spec_accepts(root: &Object, schema: &Value, value: &Value) -> bool {
    let schema = match schema {
        Value::Object(schema) => schema,
        other => return other == &Value::Bool(true),
    };
    let number = |keyword: &str| schema.get(keyword).and_then(SchemaNumber::from_value);
    let subschemas =
        |keyword: &str| schema.get(keyword).and_then(Value::as_array).unwrap_or_default();
    let accepting_count = |keyword: &str| {
        subschemas(keyword).iter().filter(|schema| spec_accepts(root, schema, value)).count()
    };
    let passes_combinators = accepting_count("allOf") == subschemas("allOf").len()
        && (subschemas("anyOf").is_empty() || accepting_count("anyOf") > 0)
        && (subschemas("oneOf").is_empty() || accepting_count("oneOf") == 1)
        && schema.get("not").is_none_or(|refused| !spec_accepts(root, refused, value));
    let length = |keyword: &str| schema.get(keyword).and_then(Value::as_i64);
    let size = match value {
        Value::String(text) => Some(text.chars().count() as i64),
        Value::Binary(bytes) => Some(bytes.len() as i64),
        _ => None,
    };
    let pattern = schema.get("pattern").and_then(Value::as_str);
    let passes_reference = schema.get("$ref").and_then(Value::as_str).is_none_or(|text| {
        let target = match text.strip_prefix("#/$defs/") {
            Some(name) => {
                root.get("$defs").unwrap().as_object().unwrap().get(name).unwrap().clone()
            }
            None => Value::Object(root.clone()),
        };
        spec_accepts(root, &target, value)
    });
    let enum_values = schema.get("enum").and_then(Value::as_array);
    passes_reference
        && passes_combinators
        && counts_are_accepted(schema, value)
        && schema.get("const").is_none_or(|only| value_order::compare(only, value).is_eq())
        && accepted_types(schema).intersects(TypeSet::from_value(value))
        && enum_values
            .is_none_or(|list| list.iter().any(|v| value_order::compare(v, value).is_eq()))
        && size.is_none_or(|size| length("minLength").is_none_or(|min| size >= min))
        && size.is_none_or(|size| length("maxLength").is_none_or(|max| size <= max))
        && pattern.is_none_or(|pattern| {
            value.as_str().is_none_or(|text| regex::Regex::new(pattern).unwrap().is_match(text))
        })
        && SchemaNumber::from_value(value).is_none_or(|value| {
            number("minimum").is_none_or(|min| value.compare(min).is_ge())
                && number("maximum").is_none_or(|max| value.compare(max).is_le())
                && number("exclusiveMinimum").is_none_or(|min| value.compare(min).is_gt())
                && number("exclusiveMaximum").is_none_or(|max| value.compare(max).is_lt())
                && number("multipleOf")
                    .is_none_or(|unit| to_half_units(value) % to_half_units(unit) == 0)
        })
        && items_are_accepted(root, schema, value)
        && fields_are_accepted(root, schema, value)
}

/// All numbers in these tests are integers or end in .5.
fn to_half_units(number: SchemaNumber) -> i64 {
    match number {
        SchemaNumber::Integer(value) => value * 2,
        SchemaNumber::Float(value) => (value * 2.0) as i64,
    }
}

fn counts_are_accepted(schema: &Object, value: &Value) -> bool {
    let (count, [min, max]) = match value {
        Value::Array(items) => (items.len(), ["minItems", "maxItems"]),
        Value::Object(fields) => (fields.len(), ["minProperties", "maxProperties"]),
        _ => return true,
    };
    let bound = |keyword| schema.get(keyword).and_then(Value::as_i64);
    let all_distinct = |items: &[Value]| {
        let same = |a: &Value, b: &Value| value_order::compare(a, b).is_eq();
        (0..items.len())
            .all(|index| items[..index].iter().all(|before| !same(before, &items[index])))
    };
    bound(min).is_none_or(|min| count as i64 >= min)
        && bound(max).is_none_or(|max| count as i64 <= max)
        && (schema.get("uniqueItems") != Some(&Value::Bool(true))
            || value.as_array().is_none_or(all_distinct))
}

fn accepted_types(schema: &Object) -> TypeSet {
    let format = schema.get("format").and_then(Value::as_str).and_then(TypeSet::from_format);
    let type_names = match schema.get("type") {
        None => return format.unwrap_or(TypeSet::ALL),
        Some(Value::Array(type_names)) => type_names.clone(),
        Some(word) => vec![word.clone()],
    };
    type_names.iter().fold(TypeSet::NONE, |types, type_name| {
        types.union(match (type_name.as_str().unwrap(), format) {
            ("string", Some(format)) => format,
            (word, _) => TypeSet::from_type_name(word).unwrap(),
        })
    })
}

fn items_are_accepted(root: &Object, schema: &Object, value: &Value) -> bool {
    let Some(values) = value.as_array() else { return true };
    let prefix_items = schema.get("prefixItems").and_then(Value::as_array).unwrap_or_default();
    values.iter().enumerate().all(|(index, value)| {
        let item = prefix_items.get(index).or_else(|| schema.get("items"));
        item.is_none_or(|item| spec_accepts(root, item, value))
    })
}

fn fields_are_accepted(root: &Object, schema: &Object, value: &Value) -> bool {
    let Some(fields) = value.as_object() else { return true };
    let named_properties = schema.get("properties").and_then(Value::as_object);
    let required = schema.get("required").and_then(Value::as_array).unwrap_or_default();
    let pattern_properties = schema.get("patternProperties").and_then(Value::as_object);
    let schemas_for_field = |name: &str| {
        let matching = pattern_properties.into_iter().flat_map(|patterned| patterned.iter());
        let matching = matching.filter(|(text, _)| regex::Regex::new(text).unwrap().is_match(name));
        let named = named_properties.and_then(|named| named.get(name)).into_iter();
        let mut all: Vec<&Value> = named.chain(matching.map(|(_, child)| child)).collect();
        if all.is_empty() {
            all.extend(schema.get("additionalProperties"));
        }
        all
    };
    let property_names_schema = schema.get("propertyNames");
    required.iter().all(|name| fields.contains(name.as_str().unwrap()))
        && fields.iter().all(|(name, v)| {
            schemas_for_field(name).into_iter().all(|child| spec_accepts(root, child, v))
                && property_names_schema
                    .is_none_or(|names| spec_accepts(root, names, &Value::from(name)))
        })
}

fn arb_field_name() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["ab", "b", "a"])
}

fn arb_scalar() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        (0_i64..4).prop_map(Value::Int),
        (0_i64..8).prop_map(|halves| Value::Float(halves as f64 / 2.0)),
        prop::sample::select(vec!["", "a", "b", "ab", "ä"]).prop_map(Value::from),
        (0_usize..3).prop_map(|bytes| Value::Binary(vec![7; bytes])),
        (0_i64..2).prop_map(|us| Value::Timestamp(Timestamp::from_micros(us))),
    ]
}

fn arb_value() -> impl Strategy<Value = Value> {
    arb_scalar().prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::Array),
            arb_object(inner).prop_map(Value::Object),
        ]
    })
}

fn arb_object(inner: impl Strategy<Value = Value>) -> impl Strategy<Value = Object> {
    prop::collection::vec((arb_field_name(), inner), 0..4).prop_map(Object::from_iter)
}

/// A keyword with a value of the right form. `inner` generates the schemas inside it.
fn arb_keyword(inner: BoxedStrategy<Value>) -> impl Strategy<Value = (&'static str, Value)> {
    let types = ["null", "boolean", "integer", "number", "string", "array", "object"];
    let type_names = prop::sample::subsequence(types.to_vec(), 1..=4);
    let names = prop::sample::subsequence(vec!["ab", "b", "a"], 0..=3);
    let map = arb_object(inner.clone()).prop_map(Value::Object);
    let schema_list_keyword = (
        prop::sample::select(vec!["allOf", "anyOf", "oneOf", "prefixItems"]),
        prop::collection::vec(inner.clone(), 1..3),
    );
    let patterns = prop::sample::select(vec!["a", "^a", "b$"]);
    let patterned = prop::collection::vec((patterns, inner.clone()), 1..3);
    let count_keywords =
        prop::sample::select(vec!["minItems", "maxItems", "minProperties", "maxProperties"]);
    prop_oneof![
        3 => type_names.prop_map(|type_names| ("type", Value::from(type_names))),
        1 => prop::sample::select(vec!["binary", "timestamp", "email"])
            .prop_map(|word| ("format", Value::from(word))),
        5 => map.prop_map(|map| ("properties", map)),
        2 => names.prop_map(|names| ("required", Value::from(names))),
        2 => inner.clone().prop_map(|inner| ("additionalProperties", inner)),
        2 => inner.clone().prop_map(|inner| ("items", inner)),
        2 => schema_list_keyword.prop_map(|(keyword, schemas)| (keyword, Value::Array(schemas))),
        1 => inner.clone().prop_map(|inner| ("not", inner)),
        1 => inner.clone().prop_map(|inner| ("propertyNames", inner)),
        2 => patterned.prop_map(|map| ("patternProperties", Value::Object(Object::from_iter(map)))),
        2 => (count_keywords, 0_i64..4).prop_map(|(keyword, n)| (keyword, Value::Int(n))),
        1 => Just(("uniqueItems", Value::Bool(true))),
        1 => arb_value().prop_map(|only| ("const", only)),
        1 => (0_i64..6).prop_map(|n| ("exclusiveMinimum", Value::Float(n as f64 / 2.0))),
        1 => (0_i64..4).prop_map(|n| ("exclusiveMaximum", Value::Int(n))),
        1 => (1_i64..4).prop_map(|n| ("multipleOf", Value::Float(n as f64 / 2.0))),
        1 => (0_i64..3).prop_map(|n| ("minLength", Value::Int(n))),
        1 => (0_i64..3).prop_map(|n| ("maxLength", Value::Int(n))),
        1 => (0_i64..6).prop_map(|n| ("minimum", Value::Float(n as f64 / 2.0))),
        1 => (0_i64..4).prop_map(|n| ("maximum", Value::Int(n))),
        1 => prop::sample::select(vec!["a", "^a", "b$"]).prop_map(|p| ("pattern", Value::from(p))),
        2 => prop::collection::vec(arb_value(), 1..4).prop_map(|list| ("enum", Value::Array(list))),
        3 => prop::sample::select(vec!["#", "#/$defs/d", "#/$defs/e"])
            .prop_map(|target| ("$ref", Value::from(target))),
        2 => arb_value().prop_map(|value| ("default", value)),
    ]
}

fn arb_schema() -> BoxedStrategy<Value> {
    let leaf = prop_oneof![3 => Just(Value::Bool(true)), 1 => Just(Value::Bool(false))];
    leaf.prop_recursive(3, 24, 4, |inner| {
        prop::collection::vec(arb_keyword(inner.boxed()), 0..4)
            .prop_map(|keywords| Value::Object(Object::from_iter(keywords)))
    })
    .boxed()
}

/// A root schema with definitions.
fn arb_root_schema() -> impl Strategy<Value = Object> {
    let keywords = prop::collection::vec(arb_keyword(arb_schema()), 1..4);
    (keywords, arb_schema(), arb_schema()).prop_map(|(keywords, d, e)| {
        let mut root = Object::from_iter(keywords);
        root.insert("$defs", Object::from_iter([("d", d), ("e", e)]));
        root.remove("default");
        root
    })
}

/// Removes the most frequent errors from a random schema until it compiles.
fn repair_and_compile(mut source: Object) -> Option<Schema> {
    for _ in 0..20 {
        let error = match Schema::compile(&source) {
            Ok(schema) => return Some(schema),
            Err(error) => error,
        };
        'faults: for fault in error.errors() {
            let mut current = &mut source;
            let path = fault.path.trim_start_matches('/');
            for step in path.split('/').filter(|step| !step.is_empty()) {
                // If an element of an array is invalid, the whole array is removed.
                if matches!(current.get(step), Some(Value::Array(_))) {
                    current.remove(step);
                    continue 'faults;
                }
                match current.get_mut(step) {
                    Some(Value::Object(next)) => current = next,
                    _ => return None,
                }
            }
            current.remove(&fault.rule);
        }
    }
    None
}

fn arb_edit() -> impl Strategy<Value = (Vec<u8>, (&'static str, Value))> {
    (prop::collection::vec(any::<u8>(), 0..4), arb_keyword(arb_schema()))
}

/// Removes or replaces one random keyword somewhere in the schema.
fn apply_edit(object: &mut Object, path_choices: &[u8], keyword_entry: &(&'static str, Value)) {
    let Some((step, rest)) = path_choices.split_first() else {
        match object.remove(keyword_entry.0) {
            Some(_) => {}
            None => drop(object.insert(keyword_entry.0, keyword_entry.1.clone())),
        }
        return;
    };
    let fields = object.iter_mut().filter_map(|(_, value)| match value {
        Value::Object(object) => Some(object),
        _ => None,
    });
    let mut fields: Vec<&mut Object> = fields.collect();
    match fields.len() {
        0 => apply_edit(object, &[], keyword_entry),
        count => apply_edit(fields[usize::from(*step) % count], rest, keyword_entry),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases::case_count(1500)))]

    #[test]
    fn a_check_agrees_with_the_specification(
        source in arb_root_schema(),
        documents in prop::collection::vec(arb_object(arb_value()), 4),
    ) {
        let Some(schema) = repair_and_compile(source) else { return Ok(()) };
        for object in documents {
            let document = Document::from_value(&object).unwrap();
            let mut filled = Value::Object(object);
            fill_document(&schema.nodes, schema.root, &mut filled, 0).unwrap();
            let root = Value::Object(schema.source().clone());
            let expected = spec_accepts(schema.source(), &root, &filled);
            let checked = schema.validate_and_fill_defaults(document);
            prop_assert_eq!(checked.is_ok(), expected, "{:?} {:?}", schema, checked);
            if let Ok(checked) = checked {
                prop_assert_eq!(Value::Object(checked.to_object()), filled);
                // A document with defaults filled in is complete and remains valid.
                prop_assert_eq!(schema.validate_and_fill_defaults(checked.clone()).unwrap(), checked);
            }
        }
    }

    #[test]
    fn a_compatible_schema_accepts_all_documents_of_the_older_one(
        older in arb_root_schema(),
        other in arb_root_schema(),
        edits in prop::collection::vec(arb_edit(), 0..3),
        documents in prop::collection::vec(arb_object(arb_value()), 12),
    ) {
        let mut edited = older.clone();
        for (path_choices, keyword_entry) in &edits {
            apply_edit(&mut edited, path_choices, keyword_entry);
        }
        let Some(older) = repair_and_compile(older) else { return Ok(()) };
        for newer in [edited, other] {
            let Some(newer) = repair_and_compile(newer) else { continue };
            let incompatibilities = Schema::incompatibilities(Some(&older), &newer);
            let incompatibilities_without_older = Schema::incompatibilities(None, &newer);
            for object in &documents {
                let document = Document::from_value(object).unwrap();
                let (old, new) = (older.validate_and_fill_defaults(document.clone()), newer.validate_and_fill_defaults(document));
                if incompatibilities.is_empty() && old.is_ok() {
                    prop_assert!(new.is_ok(), "{:?}\n{:?}\n{:?}", older, newer, new);
                }
                prop_assert!(!incompatibilities_without_older.is_empty() || new.is_ok(), "{:?} {:?}", newer, new);
            }
        }
    }

    #[test]
    fn no_object_makes_the_compiler_panic(source in arb_object(arb_value()), malformed_schema in arb_malformed_schema()) {
        let _ = Schema::compile(&source);
        if let Ok(schema) = Schema::compile(&malformed_schema) {
            let _ = schema.validate_and_fill_defaults(Document::from_value(&source).unwrap());
        }
    }
}

/// Keywords with random values.
fn arb_malformed_schema() -> impl Strategy<Value = Object> {
    let keywords = [
        "type",
        "format",
        "properties",
        "required",
        "additionalProperties",
        "items",
        "minLength",
        "maxLength",
        "minimum",
        "maximum",
        "pattern",
        "enum",
        "$ref",
        "$defs",
        "default",
        "a",
        "allOf",
        "anyOf",
        "oneOf",
        "not",
        "const",
        "prefixItems",
        "patternProperties",
        "propertyNames",
        "uniqueItems",
        "minItems",
        "maxProperties",
        "multipleOf",
        "exclusiveMaximum",
    ];
    let texts = ["#", "#/a", "#/$defs/a", "#/items", "string", "object", "(", "a", "binary", "%"];
    let leaf = prop_oneof![
        arb_scalar(),
        prop::sample::select(texts.to_vec()).prop_map(Value::from),
        Just(Value::Int(i64::MIN)),
        Just(Value::Float(1e300)),
    ];
    let value = leaf.prop_recursive(6, 40, 4, move |inner| {
        let keywords = prop::sample::select(keywords.to_vec());
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::Array),
            prop::collection::vec((keywords, inner), 0..4)
                .prop_map(|fields| Value::Object(Object::from_iter(fields))),
        ]
    });
    prop::collection::vec((prop::sample::select(keywords.to_vec()), value), 0..6)
        .prop_map(Object::from_iter)
}

#[test]
fn the_random_comparisons_cover_enough_cases() {
    // The test is only meaningful if enough pairs are compatible and enough documents are valid.
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::deterministic();
    let keyword_strategy = arb_keyword(arb_schema());
    let mut compatible_count = 0;
    let mut changed_count = 0;
    let mut accepted_count = 0;
    let mut refused_count = 0;
    let cases = crate::cases::case_count(1500) as usize;
    for _ in 0..cases {
        let older = arb_root_schema().new_tree(&mut runner).unwrap().current();
        let mut newer = older.clone();
        apply_edit(
            &mut newer,
            &[1, 0, 0][..changed_count % 3],
            &keyword_strategy.new_tree(&mut runner).unwrap().current(),
        );
        let (Some(older), Some(newer)) = (repair_and_compile(older), repair_and_compile(newer))
        else {
            continue;
        };
        changed_count += usize::from(older.source() != newer.source());
        if older.source() != newer.source()
            && Schema::incompatibilities(Some(&older), &newer).is_empty()
        {
            compatible_count += 1;
            for _ in 0..4 {
                let object = arb_object(arb_value()).new_tree(&mut runner).unwrap().current();
                match newer.validate_and_fill_defaults(Document::from_value(&object).unwrap()) {
                    Ok(_) => accepted_count += 1,
                    Err(_) => refused_count += 1,
                }
            }
        }
    }
    let counts = (changed_count, compatible_count, accepted_count, refused_count);
    let enough = [
        changed_count > cases / 2,
        compatible_count > cases / 10,
        accepted_count > cases / 10,
        refused_count > cases / 10,
    ];
    assert!(!enough.contains(&false), "{counts:?} of {cases}");
}
