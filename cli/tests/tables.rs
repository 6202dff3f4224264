//! Tests imports of tables with the whole command: CSV and TSV as spreadsheets and other programs write them, and dumps
//! of PostgreSQL.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

mod shell;

use serde_json::{Value, json};
use shell::Shell;

/// The keys and documents of a collection, in the order of the keys.
fn stored(shell: &Shell, name: &str) -> Vec<(String, Value)> {
    let records = shell.json(&format!("scan {name}"), 0);
    let pair =
        |record: &Value| (record["key"].as_str().unwrap().into(), record["document"].clone());
    records.iter().map(pair).collect()
}

const PAYMENTS: &str = "\u{FEFF}id,payer,amount,at,paid\r\n\
    p-1,Zoë Müller,12.50,2026-03-04T09:30:00Z,true\r\n\
    p-2,Ana Núñez,1200.00,2026-03-05T17:05:10Z,false\r\n";

#[test]
fn a_table_of_a_spreadsheet_is_imported_with_types() {
    let shell = Shell::new();
    shell.write("payments.csv", PAYMENTS);
    shell.write("payments.tsv", PAYMENTS.replace(',', "\t"));
    let expected = [
        json!({ "id": "p-1", "payer": "Zoë Müller", "amount": 12.5, "at": "2026-03-04T09:30:00Z", "paid": true }),
        json!({ "id": "p-2", "payer": "Ana Núñez", "amount": 1200.0, "at": "2026-03-05T17:05:10Z", "paid": false }),
    ];
    let expected = expected.map(|payment| (payment["id"].as_str().unwrap().to_owned(), payment));
    for ending in ["csv", "tsv"] {
        let ran = shell.run(&format!("blockdb import {ending} payments.{ending} --key-field id"));
        assert!(ran.status == 0 && ran.stdout.starts_with("inserted 2, rejected 0"), "{ran:?}");
        assert!(ran.stderr.contains("id (text), payer (text), amount (number)"), "{ran:?}");
        assert_eq!(stored(&shell, ending), expected);
    }
    let import = "import times - --key-field id --on-existing revise";
    shell.ok(&format!("cat payments.csv | blockdb {import} --type at=timestamp"));
    let at = json!({ "$timestamp": "2026-03-04T09:30:00.000000Z" });
    assert_eq!(stored(&shell, "times")[0].1["at"], at);
    // The next import finds the type in the stored records, so nothing changes.
    let again = "import times payments.csv --on-existing revise";
    assert_eq!(shell.json(again, 0)[0]["unchanged"], 2);
}

#[test]
fn a_text_becomes_the_timestamp_that_the_schema_asks_for() {
    let shell = Shell::new();
    shell.write("schema", r#"{"properties":{"at":{"format":"timestamp"}}}"#);
    shell.write("a.csv", "id,at,note\na,2026-03-04T09:30:00Z,2026-03-04T09:30:00Z\n");
    shell.write("b.json", r#"{"id":"b","at":"2026-03-04 10:30:00+01"}"#);
    shell.ok("blockdb create times --key-field id --schema schema");
    shell.ok("blockdb import times a.csv b.json");
    let at = json!({ "$timestamp": "2026-03-04T09:30:00.000000Z" });
    let found = stored(&shell, "times");
    assert_eq!((found.len(), &found[0].1["at"], &found[1].1["at"]), (2, &at, &at));
    assert_eq!(found[0].1["note"], "2026-03-04T09:30:00Z");
}

#[test]
fn a_column_keeps_its_type_in_the_next_import() {
    let shell = Shell::new();
    shell.write("monday.csv", "id,zip\na,01234\nb,12345\n");
    shell.write("tuesday.csv", "id,zip\nb,12345\nc,23456\n");
    shell.ok("blockdb import people monday.csv --key-field id --on-existing revise");
    let told = shell.ok("blockdb import people tuesday.csv --on-existing revise");
    assert!(told.starts_with("inserted 1, revised 0, unchanged 1, rejected 0"), "{told}");
    assert_eq!(stored(&shell, "people")[2].1["zip"], "23456");
}

#[test]
fn an_import_with_a_state_continues_within_a_table() {
    let shell = Shell::new();
    let count = |status: i32| {
        let done = shell.json("import people people.csv --state s", status).pop().unwrap();
        ["inserted", "rejected"].map(|name| done[name].as_u64().unwrap())
    };
    shell.write("people.csv", "id,zip\n1,12345\n2,23456\n");
    assert_eq!(count(0), [2, 0]);
    // The column was a number, so a later code does not make it text.
    shell.write("people.csv", "id,zip\n1,12345\n2,23456\n3,01234\n4,34567\n");
    assert_eq!(count(1), [1, 1]);
    assert_eq!(count(0), [0, 0]);
    let zips: Vec<Value> =
        stored(&shell, "people").into_iter().map(|(_, person)| person["zip"].clone()).collect();
    assert_eq!(zips, [12345, 23456, 34567]);
    shell.write("people.csv", "id,zip\n1,12346\n2,23456\n4,34567\n5,1\n6,2\n");
    let ran = shell.run("blockdb import people people.csv --state s");
    assert!(ran.status != 0 && ran.stderr.contains("have changed"), "{ran:?}");
}

#[test]
fn a_dry_run_shows_the_columns_and_their_types() {
    let shell = Shell::new();
    shell.write("payments.csv", PAYMENTS);
    let told = shell.json("import payments payments.csv --dry-run", 0).pop().unwrap();
    assert_eq!(told["formats"], json!(["a table"]));
    let amount = json!({ "name": "amount", "documents": 2, "types": { "float": 2 } });
    assert!(told["fields"].as_array().unwrap().contains(&amount), "{told}");
    let ran = shell.run("blockdb import payments payments.csv --dry-run");
    assert!(ran.status == 0 && ran.stderr.contains("payer (text), amount (number)"), "{ran:?}");
    assert!(!shell.path("data").exists());
}

#[test]
fn a_table_that_is_not_clear_stores_nothing() {
    let shell = Shell::new();
    for (text, word) in [
        ("id,amount\n1,2,5\n2,3,5\n", "decimal comma"),
        ("1,Ada\n2,Bob\n", "--columns"),
        ("id;people\n1;1,234\n2;5,678\n", "--decimal"),
        ("id,id\n1,2\n", "twice"),
    ] {
        shell.write("table", text);
        let ran = shell.run("blockdb import c table --key-field id");
        assert!(ran.status == 2 && ran.stderr.contains(word), "{text}: {ran:?}");
        assert!(!shell.path("data").exists(), "{text}");
    }
    shell.write("table", "id,n\n1,2\n2\n3,4,5\n4,5\n5,6\n6,7\n7,8\n");
    let ran = shell.run("blockdb import c table --key-field id");
    assert!(ran.status == 1 && ran.stdout.starts_with("inserted 5, rejected 2"), "{ran:?}");
    assert!(ran.stderr.contains("line 3: ") && ran.stderr.contains("line 4: "), "{ran:?}");
}

#[test]
fn a_dump_of_postgresql_is_imported() {
    let shell = Shell::new();
    shell.write(
        "dump.sql",
        "--\n-- PostgreSQL database dump\n--\n\nCOPY public.users (id, name, active) FROM stdin;\n\
         1\tAda\\nL.\tt\n2\t\\N\tf\n\\.\n\nCOPY public.orders (id) FROM stdin;\n7\n\\.\n",
    );
    let ran = shell.run("blockdb import c dump.sql --key-field id");
    assert!(ran.status == 2 && ran.stderr.contains("--records-at public.orders"), "{ran:?}");
    shell.ok("blockdb import c dump.sql --key-field id --records-at users --type active=bool");
    let expected = [
        ("1".to_owned(), json!({ "id": 1, "name": "Ada\nL.", "active": true })),
        ("2".to_owned(), json!({ "id": 2, "active": false })),
    ];
    assert_eq!(stored(&shell, "c"), expected);
}

#[test]
fn exports_of_dynamodb_fhir_and_journald_are_converted() {
    let shell = Shell::new();
    let item = |id: &str| json!({ "id": { "S": id }, "n": { "N": "1.5" } });
    shell.write("scan", json!({ "Items": [item("a"), item("b")], "Count": 2 }).to_string());
    shell.write(
        "s3",
        format!("{}\n{}\n", json!({ "Item": item("a") }), json!({ "Item": item("b") })),
    );
    let document = |id: &str| (id.to_owned(), json!({ "id": id, "n": 1.5 }));
    for name in ["scan", "s3"] {
        shell.ok(&format!("blockdb import {name} {name} --key-field id"));
        assert_eq!(stored(&shell, name), [document("a"), document("b")], "{name}");
    }
    let entry = |id: &str| json!({ "resource": { "resourceType": "Patient", "id": id } });
    let bundle = json!({ "resourceType": "Bundle", "entry": [entry("1"), entry("2")] });
    shell.write("bundle", format!("{bundle:#}"));
    shell.ok("blockdb import patients bundle");
    let keys: Vec<String> = stored(&shell, "patients").into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["Patient/1", "Patient/2"]);

    let entry = json!({ "__CURSOR": "s=1", "__REALTIME_TIMESTAMP": "1", "MESSAGE": [72, 105, 27] });
    shell.write("journal", entry.to_string());
    shell.ok("blockdb import log journal");
    assert_eq!(stored(&shell, "log")[0].1["MESSAGE"], "Hi\u{1b}");
}
