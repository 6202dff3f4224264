//! Fields whose names contain dots, spaces, `$` or backslashes, conversions such as `$number(field)`, and
//! groups of array elements.

use blockdb::internals::query::{FieldPath, PathValues, Projection};
use blockdb::internals::schema::DataSubjectMarks;
use blockdb::{Aggregate, Code, EraseOptions, ErasedRevisions, Result, doc};

use super::*;

/// A collection whose documents have the keys `0`, `1` and so on.
fn collection_with_documents(
    documents: impl IntoIterator<Item = Document>,
) -> Result<(Db, Collection)> {
    let db = Db::open(":memory:")?;
    let events = db.create_collection("events", CollectionOptions::new())?;
    for (key, document) in documents.into_iter().enumerate() {
        events.insert((key.to_string(), document))?;
    }
    Ok((db, events))
}

/// The keys of the matches in ascending order, without separators.
fn matching_keys(events: &Collection, filter: Object) -> Result<String> {
    let found = events.find(filter)?.sort("$key")?.all()?;
    Ok(found.into_iter().map(|record| record.key).collect())
}

fn json(text: &str) -> Object {
    Document::from_json(text).expect("valid JSON").to_object()
}

fn nested_object(names: &[&str], value: Value) -> Object {
    let nest = |inner, name: &&str| Value::Object(Object::from_iter([(*name, inner)]));
    names.iter().rev().fold(value, nest).as_object().expect("there is a name").clone()
}

#[test]
fn every_pair_of_names_has_an_escaped_path_that_reaches_it() -> Result<()> {
    let names = [
        "a", "", ".", "a.b", "No.", ".x", "a..b", "$id", "$key", "$empty", "$time(a)", "\\",
        "a\\.b", "\\\\", "C:\\x", "\\$", "-x", "a, b", "a\\, b", " é.ü ",
    ];
    let pairs = names.iter().flat_map(|a| names.iter().map(|b| vec![*a, *b]));
    for names in pairs.chain(names.map(|name| vec![name])) {
        let path = FieldPath::from_names(&names);
        assert_eq!(FieldPath::parse(path.as_str())?, path);
        assert_eq!(path.names().collect::<Vec<_>>(), names, "{path}");
        let document = Document::from_value(&nested_object(&names, 7.into()))?;
        let unescaped_path =
            Some(names.join(".")).filter(|it| !it.is_empty() && !it.starts_with('$'));
        for text in [path.to_string()].into_iter().chain(unescaped_path) {
            let path = FieldPath::parse(&text)?;
            let object = document.to_object();
            for path_values in [
                PathValues::in_object(&object, &path),
                PathValues::in_document(document.borrowed(), &path)?,
            ] {
                assert_eq!(*path_values.into_value(), Value::Int(7), "{text} in {document:?}");
            }
            let projected = Projection::parse(&[text])?.apply(&object);
            assert_eq!(projected, object, "{path}");
        }
    }
    Ok(())
}

#[test]
fn a_dot_is_a_part_of_a_name_only_where_nothing_else_is_found() -> Result<()> {
    let (_db, events) = collection_with_documents([
        doc! { "a": { "b": 1 }, "a.b": 2 },
        doc! { "a.b": 2 },
        doc! { "a": { "b": null, "c": 0 }, "a.b": 3 },
        doc! { "a": [{ "c": 0 }], "a.b": 3 },
        doc! { "l": [{ "a": { "b": 4 } }, { "a.b": 5 }] },
        doc! { "a\\": { "b": 6 }, "\\\\host": 7, "$id": 8, "": 9 },
    ])?;
    let check = || -> Result<()> {
        for (filter, expected) in [
            (r#"{"a.b":1}"#, "0"),
            (r#"{"a.b":2}"#, "1"),
            (r#"{"a.b":3}"#, "23"),
            (r#"{"a.b":null}"#, "45"),
            (r#"{"a\\.b":2}"#, "01"),
            (r#"{"a\\.b":6,"\\\\host":7,"\\$id":8,"$empty":9}"#, "5"),
            (r#"{"l.a.b":4,"l.a\\.b":5}"#, "4"),
            (r#"{"l.a.b":5}"#, "4"),
            (r#"{"l":{"$elemMatch":{"a.b":5}}}"#, "4"),
            (r#"{"a":null,"a.b":2}"#, "1"),
        ] {
            assert_eq!(matching_keys(&events, json(filter))?, expected, "{filter}");
        }
        Ok(())
    };
    check()?;
    for (i, field) in ["a", "a.b", "a\\.b", "l.a.b", "\\$id"].into_iter().enumerate() {
        let options = IndexOptions { sparse: true, ..IndexOptions::default() };
        events.create_index(&format!("index_{i}"), &[field], options)?;
        check()?;
    }
    let error = events.find(json(r#"{"$id":8}"#)).map(drop).expect_err("it looks like an operator");
    assert!(error.detail().contains(r"write \$id"), "{error}");
    Ok(())
}

#[test]
fn an_index_on_a_name_with_dots_gives_order_and_uniqueness() -> Result<()> {
    let span_with_tool = |name: String| doc! { "attributes": { "gen_ai.tool.name": name } };
    let (_db, events) =
        collection_with_documents((0..50).map(|n| span_with_tool(format!("tool-{:02}", 49 - n))))?;
    let field = "attributes.gen_ai.tool.name";
    events.create_index("tool", &[field], IndexOptions { unique: true, ..Default::default() })?;
    let first = events.find(doc! {})?.sort(field)?.limit(1);
    let explained = first.explain()?;
    assert_eq!((explained.index.as_deref(), explained.records_read), (Some("tool"), 1));
    assert_eq!(first.all()?[0].key, "49");
    let try_insert =
        |name: String| events.insert(span_with_tool(name)).map(drop).map_err(|error| error.code());
    assert_eq!(try_insert("tool-07".to_owned()), Err(Code::DuplicateKey));
    assert_eq!(try_insert("x".repeat(2000)), Err(Code::TooLarge));
    Ok(())
}

#[test]
fn a_hold_on_a_name_with_dots_protects_and_counts_its_records() -> Result<()> {
    let span_with_tool = |name: &str| doc! { "attributes": { "gen_ai.tool.name": name } };
    let (_db, events) = collection_with_documents([span_with_tool("pay"), span_with_tool("read")])?;
    events.hold("case", &[], Some(&doc! { "attributes.gen_ai.tool.name": "pay" }))?;
    assert_eq!(events.holds()?[0].records, Some(1));
    let revisions = ErasedRevisions::All;
    let reason = "test".to_owned();
    let options = EraseOptions { revisions, reason, in_background: false };
    assert_eq!(events.erase(&["0"], &options).expect_err("it is held").code(), Code::Retained);
    assert_eq!(events.erase(&["1"], &options)?.records, 1);
    Ok(())
}

#[test]
fn settings_take_names_with_dots_and_refuse_conversions() -> Result<()> {
    let db = Db::open(":memory:")?;
    let options = CollectionOptions::new().key_field("No.").set("ended_field", "left.at");
    let bills = db.create_collection("bills", options)?;
    bills.insert(doc! { "No.": 1 })?;
    bills.insert(doc! { "No.": 2, "left.at": "May" })?;
    assert_eq!((matching_keys(&bills, Object::new())?, bills.count()?), ("1".to_owned(), 1));
    assert_eq!(matching_keys(&bills, json(r#"{"left\\.at":"May"}"#))?, "2");
    for setting in ["key_field", "ended_field"] {
        let error = bills.configure(&[(setting.to_owned(), "$number(n)".into())]).map(drop);
        assert!(error.is_err_and(|error| error.detail().contains("must be a stored field")));
    }
    Ok(())
}

#[test]
fn a_personal_key_is_recognised_in_every_spelling() -> Result<()> {
    let schema = json(r#"{"properties":{"user.of":{"properties":{"e.mail":{"x-subject":true}}}}}"#);
    let marks = DataSubjectMarks::from_schema(&schema).expect("a field is marked");
    assert!(marks.marks_field("user.of.e.mail") && marks.marks_field(r"user\.of.e\.mail"));
    assert!(!marks.marks_field("user.of.e") && !marks.marks_field(r"user.of\.e.mail"));
    let db = Db::open(":memory:")?;
    for (name, key_field, escaped_field) in [("a", "e.mail", r"e\.mail"), ("b", "$id", r"\$id")] {
        let options = CollectionOptions::new().key_field(key_field).set("personal_keys", true);
        let filter = Document::from_value(&nested_object(&[escaped_field], "ada".into()))?;
        let hold_result = db.create_collection(name, options)?.hold("case", &[], Some(&filter));
        assert!(
            hold_result.is_err_and(|error| error.detail().contains("personal")),
            "{escaped_field}"
        );
    }
    Ok(())
}

#[test]
fn the_path_in_a_violation_of_a_schema_works_in_a_filter() -> Result<()> {
    let span_with_tool = |name: Value| doc! { "attributes": { "gen_ai.tool.name": name } };
    let (_db, events) = collection_with_documents([span_with_tool("pay".into())])?;
    let attributes = r#"{"properties":{"gen_ai.tool.name":{"type":"string"}}}"#;
    events.set_schema(&Document::from_json(&format!(
        r#"{{"properties":{{"attributes":{attributes}}}}}"#
    ))?)?;
    let error = events.insert(span_with_tool(7.into())).expect_err("a number is not a string");
    assert_eq!(
        matching_keys(&events, nested_object(&[error.errors()[0].path.as_str()], "pay".into()))?,
        "0"
    );
    Ok(())
}

#[test]
fn a_sort_names_fields_that_look_like_its_own_syntax() -> Result<()> {
    let row = |n: i64| doc! { "-x": n, "Amount, net": n, "Item desc": n, "Name ": n };
    let (_db, events) = collection_with_documents([row(2), row(1)])?;
    for field in [r"\-x", r"Amount\, net", r"Item\ desc", r"Name\ "] {
        let first = events.find(doc! {})?.sort(&format!("other, {field}, $seq"))?.first()?;
        assert_eq!(first.map(|record| record.key).as_deref(), Some("1"), "{field}");
    }
    Ok(())
}

#[test]
fn conversions_work_in_filters_sorts_indexes_and_groups() -> Result<()> {
    let (db, events) = collection_with_documents([
        doc! { "net.eur": "10.50", "at": "2026-01-01T01:00:00+01:00" },
        doc! { "net.eur": "9", "at": 1_767_225_600_000_i64 },
        doc! { "net.eur": 9, "l": [{ "n": "x" }, { "n": "2" }] },
        doc! { "net.eur": "n/a", "l": [{ "n": "x" }] },
    ])?;
    let by_time = Aggregate::new().by("$time(at)").max("$number(net.eur)");
    let new_year_group = json(
        r#"{"by":{"$time(at)":{"$timestamp":"2026-01-01T00:00:00Z"}},"count":2,"max":{"$number(net.eur)":10.5}}"#,
    );
    for is_indexed in [false, true] {
        if is_indexed {
            events.create_index("net", &["$number(net.eur)"], IndexOptions::default())?;
            events.create_index("n", &["$number(l.n)"], IndexOptions::default())?;
        }
        for (filter, expected) in [
            (r#"{"$number(net.eur)":9}"#, "12"),
            (r#"{"$number(net.eur)":null}"#, "3"),
            (r#"{"net.eur":"9"}"#, "1"),
            (r#"{"$number(l.n)":{"$exists":true}}"#, "2"),
            (r#"{"l":{"$elemMatch":{"$number(n)":2}}}"#, "2"),
        ] {
            assert_eq!(matching_keys(&events, json(filter))?, expected, "{filter}");
        }
        let highest = events.find(doc! {})?.sort("-$number(net.eur)")?.limit(1);
        assert_eq!(highest.explain()?.index.is_some(), is_indexed);
        assert_eq!(highest.all()?[0].key, "0");
        assert_eq!(events.aggregate(&by_time)?[1].to_object(), new_year_group);
    }
    let groups = db.transaction(|tx| tx.collection("events").aggregate(&by_time))?;
    assert_eq!(groups, events.aggregate(&by_time)?);
    Ok(())
}

#[test]
fn each_forms_a_group_for_every_different_element() -> Result<()> {
    let (db, events) = collection_with_documents([
        doc! { "tags": ["a", "b", "a"], "n": 1, "l": [{ "k": [1, 2] }, { "k": 2 }, {}] },
        doc! { "tags": "a", "n": 2 },
        doc! { "tags": [], "n": 4 },
        doc! { "n": 8 },
    ])?;
    let query = Aggregate::new().by("$each(tags)").sum("n").sort("-by.$each(tags)");
    let group = |tag: Value, count: i64, n: i64| {
        doc! { "by": { "$each(tags)": tag }, "count": count, "sum": { "n": n } }
    };
    let expected = [group("b".into(), 1, 1), group("a".into(), 2, 3), group(Value::Null, 2, 12)];
    assert_eq!(events.aggregate(&query)?, expected);
    assert_eq!(db.transaction(|tx| tx.collection("events").aggregate(&query))?, expected);
    events.create_index("tags", &["tags"], IndexOptions::default())?;
    assert_eq!(events.aggregate(&Aggregate::new().by("$each(tags)"))?.len(), 3);
    let inner = Aggregate::new().filter(json(r#"{"n":1}"#)).by("n").by("$each(l.k)");
    let group = |k: i64| doc! { "by": { "n": 1, "$each(l.k)": k }, "count": 1 };
    assert_eq!(events.aggregate(&inner)?, [group(1), group(2)]);
    for invalid_query in [query.by("$each(l.k)"), Aggregate::new().sum("$each(tags)")] {
        assert!(
            events.aggregate(&invalid_query).is_err_and(|error| error.detail().contains("$each"))
        );
    }
    Ok(())
}

#[test]
fn one_element_must_satisfy_all_operators_also_in_an_inner_array() -> Result<()> {
    let (_db, events) = collection_with_documents([
        doc! { "a": [[1, 99]] },
        doc! { "a": [4] },
        doc! { "a": [[4]] },
    ])?;
    assert_eq!(matching_keys(&events, json(r#"{"a":{"$elemMatch":{"$gte":3,"$lt":5}}}"#))?, "1");
    let inner = r#"{"a":{"$elemMatch":{"$elemMatch":{"$gte":3,"$lt":5}}}}"#;
    assert_eq!(matching_keys(&events, json(inner))?, "2");
    Ok(())
}

#[test]
fn groups_beyond_the_memory_of_one_pass_are_exact() -> Result<()> {
    // With 100 values per group, 12,000 groups need more than 64 MiB.
    let all_tags: Vec<i64> = (0..12_000).collect();
    let repeated_tags = [7, 5000, 11_999];
    let (db, events) = collection_with_documents([
        doc! { "tags": all_tags },
        doc! { "tags": repeated_tags.to_vec() },
    ])?;
    let top_tags_query = Aggregate::new().by("$each(tags)").sort("-count").limit(4);
    let top_tags_query =
        (0..100).fold(top_tags_query, |top_tags_query, n| top_tags_query.sum(&format!("f{n}")));
    let groups = events.aggregate(&top_tags_query)?;
    let read = |group: &Document| Ok([group.get("by.$each(tags)")?, group.get("count")?]);
    let found = groups.iter().map(read).collect::<Result<Vec<_>>>()?;
    let expected = [[7, 2], [5000, 2], [11_999, 2], [0, 1]];
    assert_eq!(found, expected.map(|pair| pair.map(|number| Some(Value::Int(number)))));
    assert_eq!(db.transaction(|tx| tx.collection("events").aggregate(&top_tags_query))?, groups);
    Ok(())
}
