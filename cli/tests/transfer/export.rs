//! Tests exports: round trips into another collection, and tables for spreadsheets.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

mod round_trips;
mod selections;

use blockdb::internals::host::simulated::SeededRng;
use serde_json::{Map, Value, json};

use crate::shell::{Shell, objects};

const COUNT: u64 = 300;

/// A text with characters that JSON, CSV or spreadsheets treat specially.
fn text(dice: &mut SeededRng) -> String {
    let parts = ["=", "+", "-", "@", "'", "\"", "\\", ",", "\t", "\r", "\n", "a", "7", "é", "東"];
    (0..dice.below(6)).map(|_| parts[dice.below(parts.len() as u64) as usize]).collect()
}

/// A value of any type.
fn value(dice: &mut SeededRng, depth: u32) -> Value {
    match dice.below(if depth < 3 { 9 } else { 7 }) {
        0 => Value::Null,
        1 => json!(dice.chance(1, 2)),
        2 => json!(dice.next_u64() as i64),
        3 => json!(dice.below(1 << 40) as f64 / 1024.0),
        4 => json!(text(dice)),
        5 => json!({ "$binary": "+/8=" }),
        6 => {
            let micros = dice.below(1_000_000);
            json!({ "$timestamp": format!("2026-03-04T09:30:00.{micros:06}Z") })
        }
        7 => (0..dice.below(4)).map(|_| value(dice, depth + 1)).collect(),
        _ => object(dice, depth + 1),
    }
}

fn object(dice: &mut SeededRng, depth: u32) -> Value {
    let fields = (0..dice.below(5)).map(|_| (format!("f{}", dice.below(9)), value(dice, depth)));
    Value::Object(fields.collect::<Map<_, _>>())
}

/// Generated documents with the key field `id`, one per line.
fn documents(seed: u64) -> String {
    let mut dice = SeededRng::new(seed);
    let lines = (0..COUNT).map(|id| {
        let mut document = object(&mut dice, 0);
        document["id"] = json!(format!("={id}"));
        format!("{document}\n")
    });
    lines.collect()
}

/// Key, revision and document of each record in an export.
fn records(text: &str) -> Vec<[Value; 3]> {
    let fields =
        |mut record: Value| ["key", "revision", "document"].map(|name| record[name].take());
    objects(text).into_iter().map(fields).collect()
}

#[test]
fn a_collection_comes_back_from_its_export_with_settings_schema_and_indexes() {
    let shell = Shell::new();
    shell.write("documents", documents(1));
    shell.write("schema", r#"{"type":"object","required":["id","late"]}"#);
    shell.ok("blockdb create a --key-field id --revisions > /dev/null");
    shell.ok("blockdb import a documents");
    shell.ok("blockdb configure a description='All people' retain_max_days=900 > /dev/null");
    // Earlier revisions violate the schema.
    let changed = documents(1).replace("\"id\":", "\"late\":1,\"id\":");
    shell.write("documents", changed);
    shell.ok("blockdb import a documents --on-existing revise");
    shell.ok("blockdb schema set a schema && blockdb index create a by_late late,-id --sparse");

    shell.ok("blockdb export a a.jsonl.gz");
    let ran = shell.run("blockdb import b a.jsonl.gz");
    assert_eq!(ran.status, 0, "{ran:?}");
    assert!(ran.stderr.contains("blockdb configure b retain_max_days=900"), "{ran:?}");
    let exported = shell.ok("blockdb export a");
    assert_eq!(records(&exported).len() as u64, 2 * COUNT);
    assert_eq!(records(&shell.ok("blockdb export b")), records(&exported));
    let describe = |name: &str| {
        let info = shell.json(&format!("describe {name}"), 0).pop().unwrap();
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
    let lines = objects(&exported);
    assert!(lines[0]["setup"].is_object() && lines[1].get("setup").is_none());
    assert!(!shell.ok("blockdb export a --after 1").contains("\"setup\""));
    // Earlier programs do not know the field.
    shell.ok("blockdb export a --after 0 | blockdb import c -");
    assert_eq!(records(&shell.ok("blockdb export c")), records(&exported));
}

#[test]
fn revisions_of_one_key_are_committed_together_and_a_gap_only_loses_the_later_ones() {
    let shell = Shell::new();
    let line = |(key, revision): (&str, u64)| {
        format!("{}\n", json!({ "key": key, "revision": revision, "document": { "n": revision } }))
    };
    let whole = [("a", 1), ("a", 2), ("b", 1), ("a", 3), ("b", 2)].map(line).concat();
    shell.write("whole", &whole);
    shell.ok("blockdb import whole whole --records");
    let exported = shell.ok("blockdb export whole");
    assert_eq!(records(&exported), records(&whole));
    let stored = objects(&exported);
    assert!(
        stored.iter().all(|record| record["timestamp"] == stored[0]["timestamp"]),
        "{exported}"
    );

    shell.write("gap", whole.replace(&line(("a", 2)), ""));
    let ran = shell.run("blockdb import gap gap --records");
    assert!(ran.status == 1 && ran.stderr.contains("lacks earlier revisions"), "{ran:?}");
    let kept = [("a", 1), ("b", 1), ("b", 2)].map(line).concat();
    assert_eq!(records(&shell.ok("blockdb export gap")), records(&kept));
}

#[test]
fn an_export_does_not_change_the_settings_of_an_existing_collection() {
    let shell = Shell::new();
    shell.ok("blockdb create a --key-field id > /dev/null && blockdb create b > /dev/null");
    shell.ok("blockdb insert a '{\"id\":\"x\"}'");
    shell.ok("blockdb export a | blockdb import b -");
    assert_eq!(shell.json("describe b", 0)[0]["settings"]["key_field"], Value::Null);
    shell.ok("blockdb export a | blockdb import c - --key-field name");
    assert_eq!(shell.json("describe c", 0)[0]["settings"]["key_field"], "name");
}

#[test]
fn a_table_has_the_chosen_columns_or_all_fields() {
    let shell = Shell::new();
    shell.write(
        "people",
        "{\"id\":\"p-1\",\"name\":\"=1+1\",\"balance\":-5,\"address\":{\"city\":\"Zürich\"}}\n\
         {\"id\":\"p-2\",\"name\":\"Ada, \\\"A\\\"\",\"tags\":[\"a\",1]}\n",
    );
    shell.ok("blockdb import people people --key-field id");
    let chosen = "blockdb export people --format csv --fields '$key,address.city,address,balance'";
    let expected = "\u{FEFF}$key,address.city,address,balance\n\
                    p-1,Zürich,\"{\"\"city\"\":\"\"Zürich\"\"}\",-5\n\
                    p-2,,,\n";
    assert_eq!(shell.ok(chosen), expected);

    let expected = "\u{FEFF}id,name,address.city,balance,tags\n\
                    p-1,'=1+1,Zürich,-5,\n\
                    p-2,\"Ada, \"\"A\"\"\",,,\"[\"\"a\"\",1]\"\n";
    let told = shell.json("export people all.csv.gz --format csv --documents", 0).pop().unwrap();
    assert_eq!(told["exported"], 2);
    assert_eq!(shell.ok("zcat all.csv.gz"), expected);

    let ran = shell.run("blockdb export people --format csv --fields id,nmae");
    assert!(
        ran.status == 0 && ran.stderr.contains("no document has the field \"nmae\""),
        "{ran:?}"
    );
}

#[test]
fn texts_come_back_unchanged_from_a_table() {
    let shell = Shell::new();
    let mut dice = SeededRng::new(3);
    let lines = (0..COUNT).map(|id| {
        // Spaces around a text, and texts like numbers, depend on the declared type.
        let name = format!("{}.", text(&mut dice));
        let note = format!("{}.", text(&mut dice));
        format!("{}\n", json!({ "id": format!("k{id}"), "name": name, "=note": note }))
    });
    shell.write("documents", lines.collect::<String>());
    shell.ok("blockdb import a documents --key-field id");
    shell.ok("blockdb export a a.csv --format csv --documents");
    shell.ok("blockdb import b a.csv --key-field id");
    assert_eq!(records(&shell.ok("blockdb export b")), records(&shell.ok("blockdb export a")));
}

#[test]
fn a_table_with_keys_can_be_changed_and_imported_again() {
    let shell = Shell::new();
    shell.ok("blockdb create a --revisions > /dev/null");
    shell.ok("blockdb insert a --key 12.50 '{\"n\":1}' > /dev/null");
    let nested = json!({ "n": 2, "home": { "city": "Graz" } });
    shell.ok(&format!("blockdb insert a --key 7 '{nested}' > /dev/null"));
    shell.ok("blockdb export a a.csv --format csv");
    shell.ok("blockdb import b a.csv");
    let stored = |name: &str| -> Vec<(Value, Value)> {
        let records = shell.json(&format!("scan {name}"), 0);
        records.iter().map(|each| (each["key"].clone(), each["document"].clone())).collect()
    };
    let expected = vec![(json!("12.50"), json!({ "n": 1 })), (json!("7"), nested)];
    assert_eq!(stored("a"), expected);
    assert_eq!(stored("b"), expected);

    shell.ok("sed 's/,,1,$/,,3,/' a.csv > changed.csv");
    let summary = shell.ok("blockdb import a changed.csv --on-existing revise");
    assert!(summary.contains("inserted 0, revised 1, unchanged 1, rejected 0"), "{summary}");
    assert_eq!(stored("a")[0].1, json!({ "n": 3 }));
    shell.ok("blockdb import plain a.csv --as-is");
    assert_eq!(stored("plain")[0].1["$revision"], 1);
    let ran = shell.run("blockdb import c a.csv --key-field '$key'");
    assert!(ran.status == 2 && ran.stderr.contains("leave --key-field out"), "{ran:?}");
}

#[test]
fn the_name_of_the_file_chooses_the_format_unless_one_is_given() {
    let shell = Shell::new();
    shell.ok(r#"blockdb create a > /dev/null; blockdb insert a '{"n":7}' > /dev/null"#);
    let table = shell.ok("blockdb export a a.CSV.gz --fields n > /dev/null; gzip -dc a.CSV.gz");
    assert_eq!(table.trim_start_matches('\u{feff}').lines().collect::<Vec<_>>(), ["n", "7"]);
    assert_eq!(shell.ok("blockdb export a a.parquet > /dev/null; head -c 4 a.parquet"), "PAR1");
    let ran = shell.run("blockdb export a a.csv --format jsonl");
    assert!(ran.status == 0 && ran.stderr.contains("use --format csv"), "{ran:?}");
}

#[test]
fn options_that_do_not_fit_the_format_are_refused() {
    let shell = Shell::new();
    shell.ok("blockdb create a > /dev/null");
    for (options, words) in [
        ("--format parquet --skip-damaged", "--skip-damaged needs"),
        ("--format parquet --extended-json", "--extended-json"),
        ("--fields id", "--format csv"),
        ("--format csv --fields id,id", "\"id\" twice"),
        ("--format csv --extended-json", "--extended-json"),
        ("--format csv --skip-damaged", "needs --fields"),
    ] {
        let ran = shell.run(&format!("blockdb export a {options}"));
        assert!(ran.status == 2 && ran.stderr.contains(words), "{options}: {ran:?}");
    }
}
