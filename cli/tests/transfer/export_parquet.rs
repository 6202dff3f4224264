//! Tests exports to Parquet files, which the reader of the crate `parquet` reads again.
#![cfg(feature = "parquet")]
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{RecordBatch, RecordBatchReader};
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;

use crate::shell::Shell;

/// More rows than the writer converts at once.
const LARGE_ROW_COUNT: usize = 66_000;

const DOCUMENTS: &str = r#"
{"id":"=a","n":9007199254740993,"x":1,"mixed":7,"home":{"city":"Zürich"},"tags":["t",""]}
{"id":"b","x":0.5,"mixed":"7","at":{"$timestamp":"1970-01-01T00:00:01.000002Z"},"raw":{"$binary":"+/8="}}
"#;

/// All rows of a Parquet file.
fn read_parquet(shell: &Shell, name: &str) -> RecordBatch {
    let file = bytes::Bytes::from(shell.read(name));
    let mut reader = ParquetRecordBatchReader::try_new(file, LARGE_ROW_COUNT + 1).unwrap();
    reader.next().map_or_else(|| RecordBatch::new_empty(reader.schema()), Result::unwrap)
}

fn column_names(rows: &RecordBatch) -> Vec<&str> {
    rows.schema_ref().fields().iter().map(|field| field.name().as_str()).collect()
}

fn text_column<'r>(rows: &'r RecordBatch, name: &str) -> Vec<Option<&'r str>> {
    rows[name].as_string::<i32>().iter().collect()
}

fn shell_with_imported(documents: &str) -> Shell {
    let shell = Shell::new();
    shell.write("documents", documents);
    shell.run_ok("blockdb import a documents --key-field id");
    shell
}

#[test]
fn values_keep_their_types_and_a_field_with_several_types_becomes_json() {
    let shell = shell_with_imported(DOCUMENTS);
    let output = shell.run("blockdb export a a.parquet --format parquet");
    assert!(output.status == 0 && output.stdout.contains("exported 2 records"), "{output:?}");
    assert!(output.stderr.contains("of \"mixed\", so they are written as JSON text"), "{output:?}");
    let rows = read_parquet(&shell, "a.parquet");
    assert_eq!(
        column_names(&rows)[..6],
        ["$key", "$seq", "$time", "$revision", "$actor", "$transaction"]
    );
    assert_eq!(text_column(&rows, "$key"), [Some("=a"), Some("b")]);
    assert_eq!(text_column(&rows, "mixed"), [Some("7"), Some("\"7\"")]);
    let integers: Vec<_> = rows["n"].as_primitive::<Int64Type>().iter().collect();
    assert_eq!(integers, [Some(9_007_199_254_740_993), None]);
    assert_eq!(rows["x"].as_primitive::<Float64Type>().values(), &[1.0, 0.5]);
    assert_eq!(rows["at"].as_primitive::<TimestampMicrosecondType>().value(1), 1_000_002);
    assert_eq!(rows["raw"].as_binary::<i32>().value(1), [0xFB, 0xFF]);
    assert_eq!(rows["home"].as_struct()["city"].as_string::<i32>().value(0), "Zürich");
    let tags = rows["tags"].as_list::<i32>().value(0);
    assert_eq!(tags.as_string::<i32>().iter().collect::<Vec<_>>(), [Some("t"), Some("")]);

    shell.run_ok("blockdb export a --format parquet > piped.parquet");
    assert_eq!(shell.read("piped.parquet"), shell.read("a.parquet"));
}

#[test]
fn a_file_has_the_chosen_columns_in_their_order() {
    let shell = shell_with_imported(DOCUMENTS);
    let output =
        shell.run("blockdb export a a.parquet --format parquet --fields 'home.city,$key,nmae'");
    assert!(output.status == 0 && output.stderr.contains("has the field \"nmae\""), "{output:?}");
    let rows = read_parquet(&shell, "a.parquet");
    assert_eq!(column_names(&rows), ["home.city", "$key", "nmae"]);
    assert_eq!(text_column(&rows, "home.city"), [Some("Zürich"), None]);

    shell.run_ok("blockdb export a a.parquet --format parquet --documents");
    let rows = read_parquet(&shell, "a.parquet");
    assert_eq!((rows.num_columns(), column_names(&rows).contains(&"$key")), (8, false));
}

#[test]
fn a_field_of_the_last_record_is_a_column_of_all_rows() {
    let mut documents: String =
        (1..LARGE_ROW_COUNT).map(|id| format!("{{\"id\":{id}}}\n")).collect();
    documents += r#"{"id":0,"late":"x"}"#;
    let shell = shell_with_imported(&documents);
    shell.run_ok("blockdb export a a.parquet --format parquet");
    let rows = read_parquet(&shell, "a.parquet");
    let ids = rows["id"].as_primitive::<Int64Type>().values().iter().map(|id| *id as usize);
    assert!(ids.eq((1..LARGE_ROW_COUNT).chain([0])));
    assert_eq!(text_column(&rows, "late")[LARGE_ROW_COUNT - 2..], [None, Some("x")]);
}

#[test]
fn an_empty_collection_gives_a_file_without_rows() {
    let shell = Shell::new();
    shell.run_ok(
        "blockdb create a && blockdb export a a.parquet --format parquet --fields '$key,n'",
    );
    let rows = read_parquet(&shell, "a.parquet");
    assert_eq!((rows.num_rows(), column_names(&rows)), (0, vec!["$key", "n"]));
    let output = shell.run("blockdb export a b.parquet --format parquet --documents");
    assert!(output.status == 2 && output.stderr.contains("needs a column"), "{output:?}");
}

#[test]
fn a_field_that_is_named_like_an_attribute_is_refused_before_the_file_is_written() {
    let shell = shell_with_imported(r#"{"id":"a","$seq":1}"#);
    shell.write("a.parquet", "earlier");
    let output = shell.run("blockdb export a a.parquet --format parquet");
    assert!(output.status == 2 && output.stderr.contains("\"$seq\" of key \"a\""), "{output:?}");
    assert_eq!(shell.read("a.parquet"), b"earlier");
    shell.run_ok("blockdb export a a.parquet --format parquet --fields id");
    assert_eq!(text_column(&read_parquet(&shell, "a.parquet"), "id"), [Some("a")]);
}

#[test]
fn a_file_with_thousands_of_columns_has_all_values() {
    let fields =
        |row: i64| (0..3000).map(|n| format!("\"c{n}\":{}", n + row)).collect::<Vec<_>>().join(",");
    let line = |row: i64| {
        format!("{{\"id\":{row},\"home\":{{\"a\":[{row}],\"b\":\"x\"}},{}}}\n", fields(row))
    };
    let shell = shell_with_imported(&(line(0) + &line(1)));
    shell.run_ok("blockdb export a a.parquet --format parquet --newest");
    let rows = read_parquet(&shell, "a.parquet");
    assert_eq!(text_column(&rows, "$key"), [Some("0"), Some("1")]);
    assert_eq!(rows["home"].as_struct()["b"].as_string::<i32>().value(1), "x");
    for n in 0..3000 {
        assert_eq!(rows[&*format!("c{n}")].as_primitive::<Int64Type>().values(), &[n, n + 1_i64]);
    }
}
