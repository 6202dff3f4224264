//! An export that is imported again changes nothing, and the edits of a table change only their fields.

use blockdb::internals::host::simulated::SeededRng;
use serde_json::{Map, Value, json};

use super::{parse_export, random_text};
use crate::shell::Shell;

/// Names that headings, paths or the detection of tables treat specially.
const TRICKY_NAMES: [&str; 20] = [
    "a",
    "b",
    "a.b",
    "b.a",
    "No.",
    "Amount excl. VAT",
    "$id",
    "$key",
    "$revision",
    "",
    " a",
    "=x",
    "2024",
    "true",
    "a\\.b",
    "\\N",
    "x,\"y\"",
    "[\"a\"]",
    "$empty",
    "é\n東",
];
/// Texts that look like values of other types.
const TRICKY_TEXTS: [&str; 14] = [
    "",
    " ",
    "12.50",
    "007",
    "1,234",
    "1.0",
    "true",
    "null",
    "\\N",
    "NA",
    "[1]",
    "{}",
    "'@home",
    "2026-03-04T09:30:00.000000Z",
];
const KEY_COUNT: u64 = 40;

fn pick<T: Copy>(rng: &mut SeededRng, items: &[T]) -> T {
    items[rng.next_below(items.len() as u64) as usize]
}

fn random_value(rng: &mut SeededRng, depth: u32) -> Value {
    match rng.next_below(if depth < 2 { 11 } else { 8 }) {
        0 => Value::Null,
        1 => json!(rng.chance(1, 2)),
        2 => json!(rng.next_u64() as i64 >> rng.next_below(64)),
        3 => json!(pick(rng, &[1.0, -0.0, 0.1 + 0.2, 12.5, 1.234, 1e21, 1e-7, f64::MAX])),
        4 => json!(random_text(rng)),
        5 => json!(pick(rng, &TRICKY_TEXTS)),
        6 => json!({ "$binary": pick(rng, &["+/8=", "", "MTIz"]) }),
        7 => {
            json!({ "$timestamp": format!("2026-03-04T09:30:00.{:06}Z", rng.next_below(1_000_000)) })
        }
        8 => (0..rng.next_below(3)).map(|_| random_value(rng, depth + 1)).collect(),
        _ => random_object(rng, depth + 1),
    }
}

fn random_object(rng: &mut SeededRng, depth: u32) -> Value {
    let fields = (0..rng.next_below(5))
        .map(|_| (pick(rng, &TRICKY_NAMES).to_owned(), random_value(rng, depth)));
    Value::Object(fields.collect::<Map<_, _>>())
}

/// Fills the collection `a` with generated documents. Keys have several revisions, and some are soft-deleted.
fn generate_collection(shell: &Shell, seed: u64) {
    let mut rng = SeededRng::new(seed);
    for import_round in 0..3 {
        let ids = (0..KEY_COUNT).filter(|id| import_round == 0 || (id + import_round) % 7 != 0);
        let lines = ids.map(|id| {
            let mut document = random_object(&mut rng, 0);
            document["id"] = json!(format!("={id}"));
            format!("{document}\n")
        });
        shell.write("night", lines.collect::<String>());
        shell.run_ok("blockdb import a night --key-field id --on-existing revise --mark-missing");
    }
}

/// Imports with `--on-existing revise`. Returns the numbers of inserted, revised, unchanged and rejected
/// documents, and the messages.
fn import_with_revise(shell: &Shell, arguments: &str) -> ([u64; 4], String) {
    let output =
        shell.run(&format!("blockdb --output json import a {arguments} --on-existing revise"));
    let summary: Value =
        serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{arguments}: {output:?}"));
    let counts = ["inserted", "revised", "unchanged", "rejected"]
        .map(|name| summary[name].as_u64().unwrap());
    assert_eq!(output.status, i32::from(counts[3] > 0), "{output:?}");
    (counts, output.stderr)
}

fn stored_document(shell: &Shell, key: &str) -> Value {
    shell.run_json(&format!("get a {key}"), 0)[0]["document"].take()
}

fn edit_file(shell: &Shell, file: &str, changes: &[(&str, &str)]) {
    let mut table = String::from_utf8(shell.read(file)).unwrap();
    for (old, new) in changes {
        assert!(table.contains(old), "{old} is not in {table}");
        table = table.replacen(old, new, 1);
    }
    shell.write(file, table);
}

/// A collection `a` with the key field `id` and these documents, in this order.
fn shell_with_documents(documents: &[Value]) -> Shell {
    let shell = Shell::new();
    shell.write(
        "first",
        documents.iter().map(|document| format!("{document}\n")).collect::<String>(),
    );
    import_with_revise(&shell, "first --key-field id");
    shell
}

/// `BLOCKDB_SEEDS` sets the number of collections.
#[test]
fn generated_documents_are_unchanged_by_an_export_and_an_import_in_each_format() {
    // A table without `$key` is read like one of another program, so its header and its decimals must be named.
    let foreign_csv_options = "--format csv --header 1 --separator , --decimal point";
    let round_trips = [
        ("", ""),
        ("--newest", ""),
        ("--filter '{\"a\":{\"$exists\":true}}'", ""),
        ("--documents", "--batch 7"),
        ("--extended-json", ""),
        ("--format csv", ""),
        ("--format csv --all-revisions", ""),
        ("--format csv --as-of-seq 30", ""),
        ("--format csv --fields '$key,$revision,a,a.b,No.,\\$key'", ""),
        ("--format csv --fields 'b,$key,b.a,$id'", "--batch 7"),
        ("--format csv --fields '$key'", ""),
        ("--format csv --documents --all-revisions", foreign_csv_options),
        ("--format csv --all-revisions --fields 'id,a.b,Amount excl. VAT'", foreign_csv_options),
    ];
    let seed_count =
        std::env::var("BLOCKDB_SEEDS").map_or(2, |seed_count| seed_count.parse::<u64>().unwrap());
    for seed in 0..seed_count {
        let shell = Shell::new();
        generate_collection(&shell, seed);
        let before = shell.run_ok("blockdb export a");
        for (export_options, import_options) in round_trips {
            let exported_count =
                shell.run_json(&format!("export a file {export_options}"), 0)[0]["exported"]
                    .as_u64()
                    .unwrap();
            let (counts, messages) = import_with_revise(&shell, &format!("file {import_options}"));
            assert_eq!(
                counts,
                [0, 0, exported_count, 0],
                "seed {seed}, export {export_options}: {messages}"
            );
        }
        assert_eq!(shell.run_ok("blockdb export a"), before, "seed {seed}");
    }
}

#[test]
fn an_edited_cell_changes_its_field_and_keeps_its_type() {
    let timestamp = |time: &str| json!({ "$timestamp": time });
    let mut document = json!({
        "id": "p", "name": "Ann", "fax": null, "note": "", "zip": "12345", "rate": 1.0, "whole": 3.0, "tags": ["x"],
        "home": { "city": "Bern", "floor": 7 }, "service.name": "api", "at": timestamp("2026-03-04T09:30:00.000001Z"),
        "raw": { "$binary": "MTIz" },
    });
    let shell =
        shell_with_documents(&[document.clone(), json!({ "id": "q", "zip": 1, "rate": "n/a" })]);
    shell.run_ok("blockdb export a a.csv --format csv");
    let changes = [
        (",12345", ",54321"),
        (",1.0", ",2"),
        (",3.0", ",3"),
        ("\"\"x\"\"", "\"\"y\"\",2"),
        (",Bern", ","),
        (",api", ",web"),
        ("09:30:00.000001Z", "10:00:00Z"),
    ];
    edit_file(&shell, "a.csv", &changes);
    assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 1, 1, 0]);
    let edited = json!({
        "zip": "54321", "rate": 2.0, "tags": ["y", 2], "home": { "floor": 7 }, "service.name": "web",
        "at": timestamp("2026-03-04T10:00:00.000000Z"),
    });
    document.as_object_mut().unwrap().extend(edited.as_object().unwrap().clone());
    assert_eq!(stored_document(&shell, "p"), document);
    assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 0, 2, 0]);
}

#[test]
fn an_older_table_does_not_take_back_a_later_change() {
    let shell = shell_with_documents(&[json!({ "id": "p", "name": "Ann", "role": "admin" })]);
    shell.run_ok("blockdb export a a.csv --format csv && blockdb export a b.csv --format csv --fields '$key,role'");
    let blocked_user = json!({ "id": "p", "name": "Ann", "role": "blocked" });
    shell.run_ok(&format!("blockdb put a p '{blocked_user}'"));
    assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 0, 1, 0]);
    edit_file(&shell, "a.csv", &[("Ann", "Anna")]);
    for (file, cause) in
        [("a.csv", "the newest revision is 2"), ("b.csv", "would take back a later change")]
    {
        let (counts, messages) = import_with_revise(&shell, file);
        assert!(counts == [0, 0, 0, 1] && messages.contains(cause), "{messages}");
    }
    assert_eq!(stored_document(&shell, "p"), blocked_user);
    // A return to an earlier value is an edit like others.
    shell.run_ok("blockdb export a a.csv --format csv --newest");
    edit_file(&shell, "a.csv", &[("blocked", "admin")]);
    assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 1, 0, 0]);
}

#[test]
fn fields_without_a_column_are_kept() {
    for fields in ["$key,$revision,name", "$key,name", "id,name"] {
        let person = |name: &str| json!({ "id": "p", "name": name, "iban": "XX00" });
        let shell = shell_with_documents(&[person("Ann"), person("Anna")]);
        shell.run_ok(&format!(
            "blockdb export a a.csv --format csv --all-revisions --fields '{fields}'"
        ));
        edit_file(&shell, "a.csv", &[("Anna", "Anne")]);
        assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 1, 1, 0], "{fields}");
        assert_eq!(stored_document(&shell, "p"), person("Anne"));
        assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 0, 2, 0], "{fields}");
    }
}

#[test]
fn a_cell_that_a_spreadsheet_has_damaged_is_rejected() {
    let shell = shell_with_documents(&[
        json!({ "id": "p", "account": 1_234_567_890_123_456_789_i64, "tags": [1] }),
    ]);
    for (old, new, cause) in [
        ("1234567890123456789", "1234567890123450000", "had rounded it"),
        ("1234567890123456789", "1.23457E+18", "1.23457E+18"),
        ("[1]", "one", "is not JSON"),
    ] {
        shell.run_ok("blockdb export a a.csv --format csv");
        edit_file(&shell, "a.csv", &[(old, new)]);
        let (counts, messages) = import_with_revise(&shell, "a.csv");
        assert!(counts == [0, 0, 0, 1] && messages.contains(cause), "{messages}");
    }
}

#[test]
fn a_repeated_key_is_reported_and_adds_nothing_the_second_time() {
    for shell in [Shell::new(), Shell::with_server()] {
        shell.write("one.csv", "id,name\n1,Ann\n2,Bo\n1,Anna\n");
        shell.write("two.csv", "id,name\n2,Bob\n");
        let files = "one.csv two.csv --key-field id --batch 1";
        assert_eq!(import_with_revise(&shell, files).0, [2, 2, 0, 0]);
        let (counts, messages) = import_with_revise(&shell, files);
        assert_eq!(counts, [0, 0, 4, 0]);
        assert!(messages.contains("occurs again in one.csv, line 4"), "{messages}");
        // A single earlier value is a change, and so is a new one between known ones.
        shell.write("one.csv", "id,name\n1,Ann\n2,Bo\n2,Bea\n2,Bob\n");
        assert_eq!(import_with_revise(&shell, "one.csv").0, [0, 4, 0, 0]);
        assert_eq!(stored_document(&shell, "1")["name"], "Ann");
        assert_eq!(import_with_revise(&shell, "one.csv").0, [0, 0, 4, 0]);
    }
}

#[test]
fn a_long_history_is_unchanged_by_the_import_of_its_documents() {
    let shell =
        shell_with_documents(&(0..50).map(|n| json!({ "id": "p", "n": n })).collect::<Vec<_>>());
    shell.run_ok("blockdb export a documents --documents --all-revisions");
    assert_eq!(import_with_revise(&shell, "documents").0, [0, 0, 50, 0]);
}

#[test]
fn a_table_gives_a_new_collection_the_same_names_numbers_and_revisions() {
    let bill = |n: f64| {
        json!({
            "No.": 1, "Amount excl. VAT": n, "service.name": "\\N", "service": { "name": "x", "a.b": true }, "$key": "k",
            "": "empty", "2024": { "$timestamp": "2026-03-04T09:30:00.000000Z" },
        })
    };
    let shell = Shell::new();
    shell.write("bills", format!("{}\n{}\n", bill(1.0), bill(0.25)));
    import_with_revise(&shell, "bills --key-field No.");
    shell.run_ok("blockdb export a a.csv --format csv --all-revisions && blockdb import b a.csv");
    assert_eq!(
        parse_export(&shell.run_ok("blockdb export b")),
        parse_export(&shell.run_ok("blockdb export a"))
    );
    let output = shell.run("blockdb import b a.csv");
    assert!(output.status == 1 && output.stdout.contains("inserted 0, rejected 2"), "{output:?}");
    let chosen_columns = shell.run_ok(
        "blockdb export a --newest --format csv --fields 'No.,service\\.name,\\$key,service.a.b'",
    );
    assert_eq!(chosen_columns, "\u{FEFF}No.,service\\.name,\\$key,service.a.b\n1,'\\N,k,true\n");
}

#[test]
fn a_row_continues_an_ended_record_only_in_a_complete_input() {
    let shell = shell_with_documents(&[json!({ "id": "p", "n": 1 }), json!({ "id": "q", "n": 2 })]);
    shell.write("one.csv", "id,n\np,1\n");
    shell.write("both.csv", "id,n\np,1\nq,2\n");
    import_with_revise(&shell, "one.csv --mark-missing");
    let (counts, messages) = import_with_revise(&shell, "both.csv");
    assert!(counts == [0, 0, 2, 0] && messages.contains("stay deleted"), "{messages}");
    assert_eq!(import_with_revise(&shell, "both.csv --mark-missing").0, [0, 1, 1, 0]);
    assert_eq!(stored_document(&shell, "q"), json!({ "id": "q", "n": 2 }));
}

#[test]
fn a_table_that_was_converted_to_json_is_refused() {
    let blocked_user = json!({ "id": "p", "role": "blocked" });
    let shell =
        shell_with_documents(&[json!({ "id": "p", "role": "admin" }), blocked_user.clone()]);
    let row = json!({ "$key": "p", "$seq": 1, "$revision": 1, "$actor": null, "id": "p", "role": "admin" });
    shell.write("rows", row.to_string());
    let output = shell.run("blockdb import a rows --on-existing revise");
    assert!(output.status == 2 && output.stderr.contains("converted to JSON"), "{output:?}");
    assert_eq!(stored_document(&shell, "p"), blocked_user);
    shell.run_ok("blockdb import b rows --as-is");
}

#[test]
fn digits_in_a_text_are_not_replaced_by_their_rounding() {
    let document =
        json!({ "id": "p", "account": "12345678901234567890", "sum": "12345678901234567.89" });
    let shell = shell_with_documents(std::slice::from_ref(&document));
    for table in [
        "$key,account\np,1.23457E+19\n",
        "$key,sum\np,12345678901234500\n",
        "id,account\np,1.23457E+19\n",
    ] {
        shell.write("a.csv", table);
        let (counts, messages) = import_with_revise(&shell, "a.csv");
        assert!(counts == [0, 0, 0, 1] && messages.contains("had rounded it"), "{messages}");
    }
    assert_eq!(stored_document(&shell, "p"), document);
    shell.write("a.csv", "$key,account\np,12345678901234567891\n");
    assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 1, 0, 0]);
}

#[test]
fn an_older_table_does_not_bring_back_an_erased_revision() {
    let shell = shell_with_documents(&[json!({ "id": "p", "secret": "x" })]);
    shell.run_ok("blockdb export a a.csv --format csv --fields '$key,secret'");
    shell.run_ok(
        "blockdb put a p '{\"id\":\"p\"}' && blockdb erase a p --revision 1 --reason r --yes",
    );
    let (counts, messages) = import_with_revise(&shell, "a.csv");
    assert!(counts == [0, 0, 0, 1] && messages.contains("has erased revisions"), "{messages}");
    assert_eq!(stored_document(&shell, "p"), json!({ "id": "p" }));
}

#[test]
fn an_amount_in_a_text_keeps_its_decimal_point() {
    let shell = shell_with_documents(&[
        json!({ "id": "p", "sum": "12.50" }),
        json!({ "id": "q", "sum": "1.10" }),
    ]);
    shell.write("a.csv", "id;sum\np;12,50\nq;2,20\nr;70,00\n");
    let (counts, messages) = import_with_revise(&shell, "a.csv --decimal comma");
    assert!(
        counts == [1, 1, 1, 0] && messages.contains("is text in this collection"),
        "{messages}"
    );
    assert_eq!(stored_document(&shell, "q")["sum"], "2.20");
    let output = shell.run("blockdb count a '{\"sum\":{\"$gt\":50}}'");
    assert!(output.stderr.contains("\"70,00\"; store amounts as numbers"), "{output:?}");
}

#[test]
fn a_column_through_an_array_has_a_list_and_a_reading_is_refused() {
    let shell =
        shell_with_documents(&[json!({ "id": "p", "items": [{ "n": 1 }, {}, { "n": 2 }] })]);
    shell.run_ok("blockdb export a a.csv --format csv --fields '$key,items.n'");
    assert_eq!(shell.read("a.csv"), "\u{FEFF}$key,items.n\np,\"[1,2]\"\n".as_bytes());
    assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 0, 1, 0]);
    edit_file(&shell, "a.csv", &[("2]", "3]")]);
    assert_eq!(import_with_revise(&shell, "a.csv").0, [0, 0, 0, 1]);
    let output = shell.run("blockdb export a --format csv --fields '$number(id)'");
    assert!(output.status == 2 && output.stderr.contains("only stored values"), "{output:?}");
}
