//! Tests exports: round trips into another collection, and tables for spreadsheets.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

mod round_trips;
mod selections;

use blockdb::internals::host::simulated::SeededRng;
use serde_json::{Map, Value, json};

use crate::shell::{Shell, parse_json_lines};

const DOCUMENT_COUNT: u64 = 300;

/// A text with characters that JSON, CSV or spreadsheets treat specially.
fn random_text(rng: &mut SeededRng) -> String {
    let parts = ["=", "+", "-", "@", "'", "\"", "\\", ",", "\t", "\r", "\n", "a", "7", "é", "東"];
    (0..rng.next_below(6)).map(|_| parts[rng.next_below(parts.len() as u64) as usize]).collect()
}

/// A value of any type.
fn random_value(rng: &mut SeededRng, depth: u32) -> Value {
    match rng.next_below(if depth < 3 { 9 } else { 7 }) {
        0 => Value::Null,
        1 => json!(rng.chance(1, 2)),
        2 => json!(rng.next_u64() as i64),
        3 => json!(rng.next_below(1 << 40) as f64 / 1024.0),
        4 => json!(random_text(rng)),
        5 => json!({ "$binary": "+/8=" }),
        6 => {
            let micros = rng.next_below(1_000_000);
            json!({ "$timestamp": format!("2026-03-04T09:30:00.{micros:06}Z") })
        }
        7 => (0..rng.next_below(4)).map(|_| random_value(rng, depth + 1)).collect(),
        _ => random_object(rng, depth + 1),
    }
}

fn random_object(rng: &mut SeededRng, depth: u32) -> Value {
    let fields = (0..rng.next_below(5))
        .map(|_| (format!("f{}", rng.next_below(9)), random_value(rng, depth)));
    Value::Object(fields.collect::<Map<_, _>>())
}

/// Generated documents with the key field `id`, one per line.
fn random_documents(seed: u64) -> String {
    let mut rng = SeededRng::new(seed);
    let lines = (0..DOCUMENT_COUNT).map(|id| {
        let mut document = random_object(&mut rng, 0);
        document["id"] = json!(format!("={id}"));
        format!("{document}\n")
    });
    lines.collect()
}

/// Key, revision and document of each record in an export.
fn parse_export(text: &str) -> Vec<[Value; 3]> {
    let take_fields =
        |mut record: Value| ["key", "revision", "document"].map(|name| record[name].take());
    parse_json_lines(text).into_iter().map(take_fields).collect()
}

#[test]
fn a_collection_comes_back_from_its_export_with_settings_schema_and_indexes() {
    let shell = Shell::new();
    shell.write("documents", random_documents(1));
    shell.write("schema", r#"{"type":"object","required":["id","late"]}"#);
    shell.run_ok("blockdb create a --key-field id --revisions > /dev/null");
    shell.run_ok("blockdb import a documents");
    shell.run_ok("blockdb configure a description='All people' retain_max_days=900 > /dev/null");
    // Earlier revisions violate the schema.
    let revised_documents = random_documents(1).replace("\"id\":", "\"late\":1,\"id\":");
    shell.write("documents", revised_documents);
    shell.run_ok("blockdb import a documents --on-existing revise");
    shell.run_ok("blockdb schema set a schema && blockdb index create a by_late late,-id --sparse");

    shell.run_ok("blockdb export a a.jsonl.gz");
    let output = shell.run("blockdb import b a.jsonl.gz");
    assert_eq!(output.status, 0, "{output:?}");
    assert!(output.stderr.contains("blockdb configure b retain_max_days=900"), "{output:?}");
    let exported = shell.run_ok("blockdb export a");
    assert_eq!(parse_export(&exported).len() as u64, 2 * DOCUMENT_COUNT);
    assert_eq!(parse_export(&shell.run_ok("blockdb export b")), parse_export(&exported));
    let describe = |name: &str| {
        let info = shell.run_json(&format!("describe {name}"), 0).pop().unwrap();
        let index = &info["indexes"][0];
        json!([
            info["description"],
            info["settings"]["key_field"],
            info["settings"]["revisions"],
            info["schema"]["source"],
            index["name"],
            index["fields"],
            index["sparse"],
        ])
    };
    assert_eq!(describe("a"), describe("b"));

    // The first record has an additional field, and later exports have none.
    let lines = parse_json_lines(&exported);
    assert!(lines[0]["setup"].is_object() && lines[1].get("setup").is_none());
    assert!(!shell.run_ok("blockdb export a --after 1").contains("\"setup\""));
    // Earlier programs do not know the field.
    shell.run_ok("blockdb export a --after 0 | blockdb import c -");
    assert_eq!(parse_export(&shell.run_ok("blockdb export c")), parse_export(&exported));
}

#[test]
fn revisions_of_one_key_are_committed_together_and_a_gap_only_loses_the_later_ones() {
    let shell = Shell::new();
    let export_line = |(key, revision): (&str, u64)| {
        format!("{}\n", json!({ "key": key, "revision": revision, "document": { "n": revision } }))
    };
    let complete_export =
        [("a", 1), ("a", 2), ("b", 1), ("a", 3), ("b", 2)].map(export_line).concat();
    shell.write("whole", &complete_export);
    shell.run_ok("blockdb import whole whole --records");
    let exported = shell.run_ok("blockdb export whole");
    assert_eq!(parse_export(&exported), parse_export(&complete_export));
    let stored = parse_json_lines(&exported);
    assert!(
        stored.iter().all(|record| record["timestamp"] == stored[0]["timestamp"]),
        "{exported}"
    );

    shell.write("gap", complete_export.replace(&export_line(("a", 2)), ""));
    let output = shell.run("blockdb import gap gap --records");
    assert!(output.status == 1 && output.stderr.contains("lacks earlier revisions"), "{output:?}");
    let expected_lines = [("a", 1), ("b", 1), ("b", 2)].map(export_line).concat();
    assert_eq!(parse_export(&shell.run_ok("blockdb export gap")), parse_export(&expected_lines));
}

#[test]
fn an_export_does_not_change_the_settings_of_an_existing_collection() {
    let shell = Shell::new();
    shell.run_ok("blockdb create a --key-field id > /dev/null && blockdb create b > /dev/null");
    shell.run_ok("blockdb insert a '{\"id\":\"x\"}'");
    shell.run_ok("blockdb export a | blockdb import b -");
    assert_eq!(shell.run_json("describe b", 0)[0]["settings"]["key_field"], Value::Null);
    shell.run_ok("blockdb export a | blockdb import c - --key-field name");
    assert_eq!(shell.run_json("describe c", 0)[0]["settings"]["key_field"], "name");
}

#[test]
fn a_table_has_the_chosen_columns_or_all_fields() {
    let shell = Shell::new();
    shell.write(
        "people",
        "{\"id\":\"p-1\",\"name\":\"=1+1\",\"balance\":-5,\"address\":{\"city\":\"Zürich\"}}\n\
         {\"id\":\"p-2\",\"name\":\"Ada, \\\"A\\\"\",\"tags\":[\"a\",1]}\n",
    );
    shell.run_ok("blockdb import people people --key-field id");
    let chosen_columns_command =
        "blockdb export people --format csv --fields '$key,address.city,address,balance'";
    let expected = "\u{FEFF}$key,address.city,address,balance\n\
                    p-1,Zürich,\"{\"\"city\"\":\"\"Zürich\"\"}\",-5\n\
                    p-2,,,\n";
    assert_eq!(shell.run_ok(chosen_columns_command), expected);

    let expected = "\u{FEFF}id,name,address.city,balance,tags\n\
                    p-1,'=1+1,Zürich,-5,\n\
                    p-2,\"Ada, \"\"A\"\"\",,,\"[\"\"a\"\",1]\"\n";
    let summary =
        shell.run_json("export people all.csv.gz --format csv --documents", 0).pop().unwrap();
    assert_eq!(summary["exported"], 2);
    assert_eq!(shell.run_ok("zcat all.csv.gz"), expected);

    let output = shell.run("blockdb export people --format csv --fields id,nmae");
    assert!(
        output.status == 0 && output.stderr.contains("no document has the field \"nmae\""),
        "{output:?}"
    );
}

#[test]
fn texts_come_back_unchanged_from_a_table() {
    let shell = Shell::new();
    let mut rng = SeededRng::new(3);
    let lines = (0..DOCUMENT_COUNT).map(|id| {
        // Spaces around a text, and texts like numbers, depend on the declared type.
        let name = format!("{}.", random_text(&mut rng));
        let note = format!("{}.", random_text(&mut rng));
        format!("{}\n", json!({ "id": format!("k{id}"), "name": name, "=note": note }))
    });
    shell.write("documents", lines.collect::<String>());
    shell.run_ok("blockdb import a documents --key-field id");
    shell.run_ok("blockdb export a a.csv --format csv --documents");
    shell.run_ok("blockdb import b a.csv --key-field id");
    assert_eq!(
        parse_export(&shell.run_ok("blockdb export b")),
        parse_export(&shell.run_ok("blockdb export a"))
    );
}

#[test]
fn a_table_with_keys_can_be_changed_and_imported_again() {
    let shell = Shell::new();
    shell.run_ok("blockdb create a --revisions > /dev/null");
    shell.run_ok("blockdb insert a --key 12.50 '{\"n\":1}' > /dev/null");
    let nested = json!({ "n": 2, "home": { "city": "Graz" } });
    shell.run_ok(&format!("blockdb insert a --key 7 '{nested}' > /dev/null"));
    shell.run_ok("blockdb export a a.csv --format csv");
    shell.run_ok("blockdb import b a.csv");
    let stored_records = |name: &str| -> Vec<(Value, Value)> {
        let records = shell.run_json(&format!("scan {name}"), 0);
        records.iter().map(|record| (record["key"].clone(), record["document"].clone())).collect()
    };
    let expected = vec![(json!("12.50"), json!({ "n": 1 })), (json!("7"), nested)];
    assert_eq!(stored_records("a"), expected);
    assert_eq!(stored_records("b"), expected);

    shell.run_ok("sed 's/,,1,$/,,3,/' a.csv > changed.csv");
    let summary = shell.run_ok("blockdb import a changed.csv --on-existing revise");
    assert!(summary.contains("inserted 0, revised 1, unchanged 1, rejected 0"), "{summary}");
    assert_eq!(stored_records("a")[0].1, json!({ "n": 3 }));
    shell.run_ok("blockdb import plain a.csv --as-is");
    assert_eq!(stored_records("plain")[0].1["$revision"], 1);
    let output = shell.run("blockdb import c a.csv --key-field '$key'");
    assert!(output.status == 2 && output.stderr.contains("leave --key-field out"), "{output:?}");
}

#[test]
fn the_name_of_the_file_chooses_the_format_unless_one_is_given() {
    let shell = Shell::new();
    shell.run_ok(r#"blockdb create a > /dev/null; blockdb insert a '{"n":7}' > /dev/null"#);
    let table = shell.run_ok("blockdb export a a.CSV.gz --fields n > /dev/null; gzip -dc a.CSV.gz");
    assert_eq!(table.trim_start_matches('\u{feff}').lines().collect::<Vec<_>>(), ["n", "7"]);
    assert_eq!(shell.run_ok("blockdb export a a.parquet > /dev/null; head -c 4 a.parquet"), "PAR1");
    let output = shell.run("blockdb export a a.csv --format jsonl");
    assert!(output.status == 0 && output.stderr.contains("use --format csv"), "{output:?}");
}

#[test]
fn options_that_do_not_fit_the_format_are_refused() {
    let shell = Shell::new();
    shell.run_ok("blockdb create a > /dev/null");
    for (options, expected_text) in [
        ("--format parquet --skip-damaged", "--skip-damaged needs"),
        ("--format parquet --extended-json", "--extended-json"),
        ("--fields id", "--format csv"),
        ("--format csv --fields id,id", "\"id\" twice"),
        ("--format csv --extended-json", "--extended-json"),
        ("--format csv --skip-damaged", "needs --fields"),
    ] {
        let output = shell.run(&format!("blockdb export a {options}"));
        assert!(
            output.status == 2 && output.stderr.contains(expected_text),
            "{options}: {output:?}"
        );
    }
}
