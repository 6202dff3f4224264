//! Converts records to batches, and compares the columns with the documents.

use arrow_array::cast::AsArray;
use arrow_array::ffi_stream::RecordBatchStreamReader;
use arrow_array::types::{Float64Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{Array, RecordBatchReader};
use arrow_schema::DataType;
use blockdb::{Code, Document, Error, Timestamp, Value, doc};

use super::*;

fn record(seq: u64, document: Document) -> Record {
    Record {
        collection: "events".into(),
        key: format!("e-{seq}"),
        seq,
        revision: 1,
        timestamp: Timestamp::from_micros(1_000_000 * seq as i64),
        schema: None,
        transaction: None,
        actor: (seq == 1).then(|| "ada".to_owned()),
        document,
    }
}

fn to_records(documents: impl IntoIterator<Item = Document>) -> Records {
    let documents: Vec<_> = documents.into_iter().collect();
    Box::new(documents.into_iter().zip(1..).map(|(document, seq)| Ok(record(seq, document))))
}

/// The only batch of a table.
fn single_batch(documents: impl IntoIterator<Item = Document>) -> RecordBatch {
    records_to_batches(to_records(documents), Columns::default()).unwrap().next().unwrap().unwrap()
}

fn string_column<'b>(batch: &'b RecordBatch, name: &str) -> Vec<Option<&'b str>> {
    batch.column_by_name(name).unwrap().as_string::<i32>().iter().collect()
}

#[test]
fn attributes_and_exact_values_are_columns() {
    let time = Timestamp::parse("2026-01-31T12:00:00.000001+01:00").unwrap();
    let bytes = Value::Binary(vec![0, 255]);
    let batch =
        single_batch([doc! { "n": i64::MAX, "at": time, "photo": bytes, "paid": true }, doc! {}]);
    assert_eq!(string_column(&batch, "$key"), [Some("e-1"), Some("e-2")]);
    assert_eq!(batch["$seq"].as_primitive::<Int64Type>().values(), &[1_i64, 2]);
    assert_eq!(batch["$revision"].as_primitive::<Int64Type>().values(), &[1_i64, 1]);
    assert_eq!(string_column(&batch, "$actor"), [Some("ada"), None]);
    assert_eq!(string_column(&batch, "$transaction"), [None, None]);
    let times = batch["$time"].as_primitive::<TimestampMicrosecondType>();
    assert_eq!(times.values(), &[1_000_000_i64, 2_000_000]);
    assert_eq!(batch["n"].as_primitive::<Int64Type>().value(0), i64::MAX);
    assert_eq!(batch["at"].as_primitive::<TimestampMicrosecondType>().value(0), time.micros());
    assert_eq!(batch["at"].data_type(), times.data_type());
    assert_eq!(batch["photo"].as_binary::<i32>().value(0), [0, 255]);
    assert!(batch["paid"].as_boolean().value(0));
    assert!(batch.columns()[6..].iter().all(|column| column.is_null(1)));
}

#[test]
fn integers_become_floats_only_if_no_digit_is_lost() {
    let widened = single_batch([doc! { "n": 1 }, doc! { "n": 0.5 }, doc! { "n": 1_i64 << 60 }]);
    assert_eq!(widened["n"].as_primitive::<Float64Type>().values(), &[1.0, 0.5, 2_f64.powi(60)]);
    let inexact_integer = (1_i64 << 53) + 1;
    for documents in [
        [doc! { "n": 0.5 }, doc! { "n": inexact_integer }],
        [doc! { "n": inexact_integer }, doc! { "n": 0.5 }],
    ] {
        let error = records_to_batches(to_records(documents), Columns::default()).err().unwrap();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.detail().contains("field n of key 'e-2'"), "{error}");
    }
}

#[test]
fn regular_nested_values_are_lists_and_structs() {
    let batch = single_batch([
        doc! { "address": { "zip": "1", "lines": [{ "n": 1 }] }, "tags": ["a", "b"] },
        doc! { "tags": [] },
        doc! { "address": { "city": "東京" }, "tags": null },
        doc! { "address": { "zip": "2" }, "tags": ["c"] },
    ]);
    let address = batch["address"].as_struct();
    assert_eq!(address.column_names(), ["city", "lines", "zip"]);
    assert!(address.is_null(1));
    let zips = address.column_by_name("zip").unwrap().as_string::<i32>();
    assert_eq!(zips.iter().collect::<Vec<_>>(), [Some("1"), None, None, Some("2")]);
    let lines = address.column_by_name("lines").unwrap().as_list::<i32>();
    assert_eq!(lines.value(0).as_struct()["n"].as_primitive::<Int64Type>().values(), &[1_i64]);
    let tags = batch["tags"].as_list::<i32>();
    assert_eq!((tags.value(0).len(), tags.value(1).len(), tags.value(3).len()), (2, 0, 1));
    assert!(tags.is_null(2) && !tags.is_null(1));
}

#[test]
fn irregular_nested_values_are_json_text() {
    let batch = single_batch([
        doc! { "mixed": [1, "x"], "empty": {}, "v": { "a": 1 } },
        doc! { "mixed": [], "v": { "a": "x" } },
    ]);
    assert_eq!(string_column(&batch, "mixed"), [Some(r#"[1,"x"]"#), Some("[]")]);
    assert_eq!(string_column(&batch, "empty"), [Some("{}"), None]);
    assert_eq!(string_column(&batch, "v"), [Some(r#"{"a":1}"#), Some(r#"{"a":"x"}"#)]);
    let strict = records_to_batches(
        to_records([doc! { "mixed": [1, "x"] }]),
        Columns::default().refusing_mixed_nested_values(),
    );
    assert!(strict.err().unwrap().detail().contains("field mixed"));
}

#[test]
fn a_chosen_type_holds_for_all_records() {
    let columns = Columns::with_chosen_types([("user", "json"), ("tags", "string[]")]).unwrap();
    let documents = [doc! { "user": "u1" }, doc! { "user": 4, "tags": ["a"] }];
    let mut batches = records_to_batches(to_records(documents), columns.clone()).unwrap();
    let batch = batches.next().unwrap().unwrap();
    assert_eq!(string_column(&batch, "user"), [Some("\"u1\""), Some("4")]);
    assert_eq!(batch["tags"].as_list::<i32>().value(1).as_string::<i32>().value(0), "a");
    let error = records_to_batches(to_records([doc! { "tags": "a" }]), columns).err().unwrap();
    assert!(error.detail().contains("has the type string, but its column has the type array"));
    assert!(Columns::with_chosen_types([("$key", "json")]).is_err());
}

#[test]
fn a_schema_declares_columns_that_the_first_records_lack() {
    let schema = serde_json::json!({ "properties": {
        "late": { "type": ["string", "null"] },
        "at": { "format": "timestamp" },
        "sum": { "type": "number" },
        "lines": { "type": "array", "items": { "type": "object", "properties": { "n": { "type": "integer" } } } },
        "any": {},
        "hidden": { "type": "string" },
    } });
    let selected = ["late", "at", "sum", "lines", "any"].map(str::to_owned);
    let columns = Columns::default().with_schema(&schema, &selected);
    let batches = records_to_lazy_batches(to_records([doc! { "sum": 1 }]), columns).unwrap();
    let schema = batches.schema();
    let data_type_of = |name| schema.field_with_name(name).unwrap().data_type().clone();
    assert_eq!((data_type_of("late"), data_type_of("sum")), (DataType::Utf8, DataType::Float64));
    assert!(matches!(data_type_of("at"), DataType::Timestamp(..)));
    assert!(matches!(data_type_of("lines"), DataType::List(..)));
    assert!(schema.field_with_name("any").is_err() && schema.field_with_name("hidden").is_err());
}

/// More documents than the first batch of a stream has, and then `last`.
fn records_beyond_first_batch(last: Document) -> Records {
    to_records(std::iter::repeat_n(doc! { "n": 1 }, 70_000).chain([last]))
}

#[test]
fn a_stream_has_several_batches_and_refuses_what_does_not_fit() {
    let row_counts = |last| {
        let batches =
            records_to_lazy_batches(records_beyond_first_batch(last), Columns::default()).unwrap();
        batches.map(|batch| batch.map(|batch| batch.num_rows())).collect::<Result<Vec<_>>>()
    };
    assert_eq!(row_counts(doc! { "n": 2, "other": null }).unwrap(), [65_536, 4_465]);
    let type_error = row_counts(doc! { "n": "x" }).unwrap_err();
    assert!(type_error.detail().contains(r#"use schema={"n": "json"}"#), "{type_error}");
    let new_field_error = row_counts(doc! { "late": "x" }).unwrap_err();
    assert!(
        new_field_error.detail().contains(r#"use schema={"late": "string"}"#),
        "{new_field_error}"
    );
    // A table has the types of all records.
    let batches = records_to_batches(
        records_beyond_first_batch(doc! { "n": 0.5, "late": "x" }),
        Columns::default(),
    )
    .unwrap();
    assert_eq!(batches.schema().field(6).data_type(), &DataType::Float64);
    assert_eq!(batches.map(|batch| batch.unwrap().num_rows()).sum::<usize>(), 70_001);
}

#[test]
fn another_reader_gets_batches_errors_and_panics_through_the_interface() {
    let mut batches =
        records_to_batches(to_records([doc! { "n": 1 }]), Columns::default()).unwrap();
    let mut calls = 0;
    let schema = batches.schema();
    let next = move || {
        calls += 1;
        match calls {
            1 => batches.next(),
            _ => Some(Err(Error::invalid("a key with \0"))),
        }
    };
    let mut reader = RecordBatchStreamReader::try_new(to_ffi_stream(schema.clone(), next)).unwrap();
    assert_eq!(reader.schema(), schema);
    assert_eq!(reader.next().unwrap().unwrap().num_rows(), 1);
    assert!(reader.next().unwrap().unwrap_err().to_string().contains("a key with \\0"));
    let panicking_stream = to_ffi_stream(schema, || panic!("this panic is a part of the test"));
    let mut reader = RecordBatchStreamReader::try_new(panicking_stream).unwrap();
    assert!(reader.next().unwrap().is_err());
}

#[test]
fn a_field_with_the_name_of_an_attribute_is_refused() {
    let error =
        records_to_batches(to_records([doc! { "$key": "x" }]), Columns::default()).err().unwrap();
    assert!(error.detail().starts_with("the field $key of key 'e-1' has the name"), "{error}");
    assert_eq!(error.errors()[0].rule, "name");
}
