//! Tests imports of tables with the whole command: CSV and TSV as spreadsheets and other programs write them, and dumps
//! of PostgreSQL.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use serde_json::{Value, json};

use crate::shell::Shell;

/// The keys and documents of a collection, in the order of the keys.
fn stored_documents(shell: &Shell, name: &str) -> Vec<(String, Value)> {
    // The second argument of `run_json` is the expected exit status.
    let records = shell.run_json(&format!("scan {name}"), 0);
    let key_and_document =
        |record: &Value| (record["key"].as_str().unwrap().into(), record["document"].clone());
    records.iter().map(key_and_document).collect()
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
    for extension in ["csv", "tsv"] {
        let output =
            shell.run(&format!("blockdb import {extension} payments.{extension} --key-field id"));
        assert!(
            output.status == 0 && output.stdout.starts_with("inserted 2, rejected 0"),
            "{output:?}"
        );
        assert!(output.stderr.contains("id (text), payer (text), amount (number)"), "{output:?}");
        assert_eq!(stored_documents(&shell, extension), expected);
    }
    let import = "import times - --key-field id --on-existing revise";
    shell.run_ok(&format!("cat payments.csv | blockdb {import} --type at=timestamp"));
    let timestamp = json!({ "$timestamp": "2026-03-04T09:30:00.000000Z" });
    assert_eq!(stored_documents(&shell, "times")[0].1["at"], timestamp);
    // The next import finds the type in the stored records, so nothing changes.
    let second_import = "import times payments.csv --on-existing revise";
    assert_eq!(shell.run_json(second_import, 0)[0]["unchanged"], 2);
}

#[test]
fn a_text_becomes_the_timestamp_that_the_schema_asks_for() {
    let shell = Shell::new();
    shell.write("schema", r#"{"properties":{"at":{"format":"timestamp"}}}"#);
    shell.write("a.csv", "id,at,note\na,2026-03-04T09:30:00Z,2026-03-04T09:30:00Z\n");
    shell.write("b.json", r#"{"id":"b","at":"2026-03-04 10:30:00+01"}"#);
    shell.run_ok("blockdb create times --key-field id --schema schema");
    shell.run_ok("blockdb import times a.csv b.json");
    let timestamp = json!({ "$timestamp": "2026-03-04T09:30:00.000000Z" });
    let found = stored_documents(&shell, "times");
    assert_eq!((found.len(), &found[0].1["at"], &found[1].1["at"]), (2, &timestamp, &timestamp));
    assert_eq!(found[0].1["note"], "2026-03-04T09:30:00Z");
}

#[test]
fn a_column_keeps_its_type_in_the_next_import() {
    let shell = Shell::new();
    shell.write("monday.csv", "id,zip\na,01234\nb,12345\n");
    shell.write("tuesday.csv", "id,zip\nb,12345\nc,23456\n");
    shell.run_ok("blockdb import people monday.csv --key-field id --on-existing revise");
    let summary = shell.run_ok("blockdb import people tuesday.csv --on-existing revise");
    assert!(summary.starts_with("inserted 1, revised 0, unchanged 1, rejected 0"), "{summary}");
    assert_eq!(stored_documents(&shell, "people")[2].1["zip"], "23456");
}

#[test]
fn an_import_with_a_state_continues_within_a_table() {
    let shell = Shell::new();
    let import_counts = |status: i32| {
        let summary = shell.run_json("import people people.csv --state s", status).pop().unwrap();
        ["inserted", "rejected"].map(|name| summary[name].as_u64().unwrap())
    };
    shell.write("people.csv", "id,zip\n1,12345\n2,23456\n");
    assert_eq!(import_counts(0), [2, 0]);
    // The column was a number, so a later code does not make it text.
    shell.write("people.csv", "id,zip\n1,12345\n2,23456\n3,01234\n4,34567\n");
    assert_eq!(import_counts(1), [1, 1]);
    assert_eq!(import_counts(0), [0, 0]);
    let zips: Vec<Value> = stored_documents(&shell, "people")
        .into_iter()
        .map(|(_, person)| person["zip"].clone())
        .collect();
    assert_eq!(zips, [12345, 23456, 34567]);
    shell.write("people.csv", "id,zip\n1,12345\n2,23456\n3,01234\n4,34568\n5,1\n");
    let output = shell.run("blockdb import people people.csv --state s");
    assert!(output.status != 0 && output.stderr.contains("have changed"), "{output:?}");
}

#[test]
fn a_dry_run_shows_the_columns_and_their_types() {
    let shell = Shell::new();
    shell.write("payments.csv", PAYMENTS);
    let summary = shell.run_json("import payments payments.csv --dry-run", 0).pop().unwrap();
    assert_eq!(summary["formats"], json!(["a table"]));
    let amount = json!({ "name": "amount", "documents": 2, "types": { "float": 2 } });
    assert!(summary["fields"].as_array().unwrap().contains(&amount), "{summary}");
    let output = shell.run("blockdb import payments payments.csv --dry-run");
    assert!(
        output.status == 0 && output.stderr.contains("payer (text), amount (number)"),
        "{output:?}"
    );
    assert!(!shell.path("data").exists());
}

#[test]
fn a_table_that_is_not_clear_stores_nothing() {
    let shell = Shell::new();
    for (text, expected_text) in [
        ("id,amount\n1,2,5\n2,3,5\n", "decimal comma"),
        ("1,Ada\n2,Bob\n", "--columns"),
        ("id;people\n1;1,234\n2;5,678\n", "--decimal"),
        ("id,id\n1,2\n", "twice"),
    ] {
        shell.write("table", text);
        let output = shell.run("blockdb import c table --key-field id");
        assert!(output.status == 2 && output.stderr.contains(expected_text), "{text}: {output:?}");
        assert!(!shell.path("data").exists(), "{text}");
    }
    shell.write("table", "id,n\n1,2\n2\n3,4,5\n4,5\n5,6\n6,7\n7,8\n");
    let output = shell.run("blockdb import c table --key-field id");
    assert!(
        output.status == 1 && output.stdout.starts_with("inserted 5, rejected 2"),
        "{output:?}"
    );
    assert!(output.stderr.contains("line 3: ") && output.stderr.contains("line 4: "), "{output:?}");
}

#[test]
fn a_dump_of_postgresql_is_imported() {
    let shell = Shell::new();
    shell.write(
        "dump.sql",
        "--\n-- PostgreSQL database dump\n--\n\nCOPY public.users (id, name, active) FROM stdin;\n\
         1\tAda\\nL.\tt\n2\t\\N\tf\n\\.\n\nCOPY public.orders (id) FROM stdin;\n7\n\\.\n",
    );
    let output = shell.run("blockdb import c dump.sql --key-field id");
    assert!(
        output.status == 2 && output.stderr.contains("--records-at public.orders"),
        "{output:?}"
    );
    shell.run_ok("blockdb import c dump.sql --key-field id --records-at users --type active=bool");
    let expected = [
        ("1".to_owned(), json!({ "id": 1, "name": "Ada\nL.", "active": true })),
        ("2".to_owned(), json!({ "id": 2, "active": false })),
    ];
    assert_eq!(stored_documents(&shell, "c"), expected);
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
        shell.run_ok(&format!("blockdb import {name} {name} --key-field id"));
        assert_eq!(stored_documents(&shell, name), [document("a"), document("b")], "{name}");
    }
    let entry = |id: &str| json!({ "resource": { "resourceType": "Patient", "id": id } });
    let bundle = json!({ "resourceType": "Bundle", "entry": [entry("1"), entry("2")] });
    shell.write("bundle", format!("{bundle:#}"));
    shell.run_ok("blockdb import patients bundle");
    let keys: Vec<String> =
        stored_documents(&shell, "patients").into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["Patient/1", "Patient/2"]);

    let entry = json!({ "__CURSOR": "s=1", "__REALTIME_TIMESTAMP": "1", "MESSAGE": [72, 105, 27] });
    shell.write("journal", entry.to_string());
    shell.run_ok("blockdb import log journal");
    assert_eq!(stored_documents(&shell, "log")[0].1["MESSAGE"], "Hi\u{1b}");
}

/// Imports a file with these options. Returns the documents, and what the import has printed on stderr.
fn import_table(text: &str, options: &str) -> (Vec<Value>, String) {
    let shell = Shell::new();
    shell.write("table.csv", text);
    let output = shell.run(&format!("blockdb import c table.csv {options}"));
    assert_eq!(output.status, 0, "{text}: {output:?}");
    (
        stored_documents(&shell, "c").into_iter().map(|(_, document)| document).collect(),
        output.stderr,
    )
}

/// The field `a` of the documents in a file.
fn import_and_read_column_a(text: &str, options: &str) -> Value {
    import_table(text, options).0.iter().map(|document| document["a"].clone()).collect()
}

/// Checks that a file of this name is refused with these words, and that nothing is stored.
fn assert_refused(name: &str, text: &str, options: &str, expected_text: &str) {
    let shell = Shell::new();
    shell.write(name, text);
    let output = shell.run(&format!("blockdb import c {name} {options}"));
    assert!(output.status == 2 && output.stderr.contains(expected_text), "{text}: {output:?}");
    assert!(!shell.path("data").exists(), "{text}");
}

#[test]
fn logs_and_texts_are_refused_by_their_kind() {
    for (line, expected_text) in [
        (
            r#"192.0.2.1 - - [04/Mar/2026:09:30:01 +0000] "GET / HTTP/1.1" 200 5 "-" "Mozilla/5.0 (X11; Linux)""#,
            "the access log of a web server",
        ),
        ("Mar  4 09:30:01 host app[7]: user u1 signed in, from desk 1", "a syslog"),
        ("<34>1 2026-03-04T09:30:00Z host su - - - failed, twice", "a syslog"),
        ("[Wed Mar 04 09:30:01 2026] [error] worker 1 has ended", "the error log of Apache"),
        ("#Software: Web Server\n#Fields: date time\n2026-03-04 09:30:00", "IIS"),
        ("2026-03-04 09:30:00,123 INFO started", "the log of a program"),
        ("2026-03-04T09:30:00+00:00 host sshd[1]: accepted, from x", "the log of a program"),
        ("2026/03/04 09:30:00 [error] 12#12: open() failed, client: x", "the log of a program"),
        ("[INFO] started", "the log of a program"),
        ("[    0.100000] Linux version 6", "the log of a program"),
        ("Written by Ada,Bob and others for the yearly audit.", "a text with sentences"),
        ("level=info time=2026-03-04T09:30:00Z tags=a,b", "seems to be a log;"),
        ("This folder has the logs, one for each day.", "a text with sentences"),
    ] {
        assert_refused("app.log", &format!("{line}\n").repeat(3), "", expected_text);
    }
    // The advice works for a table that looks like sentences.
    let shell = Shell::new();
    shell.write("people", "First name, Last name\nAda, Lovelace\n");
    shell.run_ok("blockdb import c people --format csv");
    assert_eq!(stored_documents(&shell, "c")[0].1["Last name"], "Lovelace");
}

#[test]
fn a_first_row_with_a_date_or_an_amount_does_not_become_the_header() {
    for value in ["3/4/26", "2026/03/04", "\"1,100.00\"", "($8.00)", "18.09.2017,18.09.2017"] {
        assert_refused("bank.csv", &format!("{value},Bakery\n{value},Fuel\n"), "", "no header");
    }
    assert_eq!(
        import_and_read_column_a("3/4/26,Bakery\n3/15/26,Fuel\n", "--columns a,b"),
        json!(["3/4/26", "3/15/26"])
    );
    assert_eq!(import_and_read_column_a("a,3/4/26\nx,1\n", "--header 1"), json!(["x"]));
}

#[test]
fn the_headers_of_joined_files_are_left_out() {
    for repeated_header in ["a,b", "\u{FEFF}a,b", "\u{FEFF}\"a\",\"b\""] {
        let (found, notes) =
            import_table(&format!("a,b\n1,x\n{repeated_header}\r\n2,y\n{repeated_header}\n"), "");
        assert_eq!(found, [json!({ "a": 1, "b": "x" }), json!({ "a": 2, "b": "y" })]);
        assert!(notes.contains("repeat the header"), "{notes}");
    }
    assert_eq!(
        import_and_read_column_a("x,y\n1,2\nx,y\n3,4\n", "--columns a,b --header 1"),
        json!([1, 3])
    );
    assert_refused("both.csv", "a,b\n1,2\nb,a\n4,3\n", "", "line 3 is a header");
}

#[test]
fn a_declared_number_reads_amounts_and_words_for_missing_values() {
    let text = "id,a\n1,\"$1,200.50\"\n2,-$3.25\n3,($45.00)\n4,$-1\n5,8.00-\n6,NULL\n7,NA\n8,n/a\n";
    let expected = json!([1200.5, -3.25, -45.0, -1.0, -8.0, null, null, null]);
    assert_eq!(import_and_read_column_a(text, "--type a=float"), expected);
    assert_eq!(
        import_and_read_column_a(text, ""),
        json!([1200.5, -3.25, -45.0, -1, -8.0, null, null, null])
    );
    assert_eq!(
        import_and_read_column_a("id;a\n1;1.200,50 €\n2;EUR 7\n", "--type a=float"),
        json!([1200.5, 7.0])
    );
    assert_eq!(
        import_and_read_column_a("id,a\n1,£512\n2,#N/A\n", "--type a=int"),
        json!([512, null])
    );
    assert!(import_table("id,a\n1,$5\n2,€5\n", "--type a=int").1.contains("several currencies"));
    assert_refused("a.csv", "id,a\n1,€1.200\n", "--type a=float", "--decimal");
    let shell = Shell::new();
    shell.write("a.csv", "id,a\n1,5 MIO\n2,5%\n3,(-5)\n4,--5\n5,$5$\n6,?\n");
    assert_eq!(shell.run_json("import c a.csv --type a=float", 1)[0]["rejected"], 6);
}

#[test]
fn the_answer_to_the_question_about_decimals_gives_numbers() {
    let text = "id,a\n1,\"6,718\"\n2,12\n";
    assert_refused("a.csv", text, "", "--decimal point");
    assert_eq!(import_and_read_column_a(text, "--decimal point"), json!([6718, 12]));
    assert_eq!(import_and_read_column_a(text, "--decimal comma"), json!([6.718, 12]));
    assert_eq!(
        import_and_read_column_a("id;a\n1;6.718\n2;1.000,5\n", "--decimal comma"),
        json!([6718, 1000.5])
    );
    assert_eq!(import_and_read_column_a("id,a\n1.5,\"6,718\"\n", ""), json!([6718]));
}

#[test]
fn an_edited_export_gets_a_note_if_a_column_of_numbers_becomes_text() {
    let (found, notes) = import_table("$key,a,b\nx,1.0,1.0\ny,0.25,0.25\nz,(7.25),2.125\n", "");
    assert_eq!(found[1], json!({ "a": "0.25", "b": 0.25 }));
    assert!(notes.contains("\"a\" is stored as text") && !notes.contains("\"b\" is"), "{notes}");
}

#[test]
fn named_columns_replace_a_header_with_the_same_name_twice() {
    let text = "Cur.,Amount,Cur.\nEUR,5,USD\nCHF,6,GBP\n";
    assert_refused("a.csv", text, "", "--columns, and add --header 1");
    assert_refused("a.csv", text, "--columns a,b,c", "add --header 1");
    assert_eq!(import_and_read_column_a(text, "--columns a,b,c --header 1"), json!(["EUR", "CHF"]));
    assert_eq!(
        import_and_read_column_a(text, "--columns a,b,c --header 0"),
        json!(["Cur.", "EUR", "CHF"])
    );
}

#[test]
fn rows_can_end_with_a_separator_unless_it_could_be_a_decimal_comma() {
    let text = "at,text,a\n03/04/2026,Bakery,-8.50,\n03/15/2026,Fuel,-40.25,\n";
    assert_eq!(import_and_read_column_a(text, ""), json!([-8.5, -40.25]));
    assert_eq!(import_and_read_column_a("text;a\nBakery;-8,50;\n", ""), json!([-8.5]));
    let text = "id,a,note\nx,8,50,\ny,40,25,\n";
    assert_refused("a.csv", text, "", "an empty field");
    assert_eq!(import_and_read_column_a(text, "--columns id,a,note, --header 1"), json!([8, 40]));
}

#[test]
fn a_table_that_is_stored_as_it_is_keeps_its_apostrophes() {
    let (found, _) = import_table("id,'=a\n1,'@home' is the tag\n", "--as-is");
    assert_eq!(found, [json!({ "id": 1, "'=a": "'@home' is the tag" })]);
}

#[test]
fn a_declared_timestamp_reads_offsets_and_counts_since_1970() {
    let text = "a\n2026-03-04 23:00:00 -0500\n2026-03-05 04:00:00 UTC\n1772683200\n1772683200000\n";
    let time = json!({ "$timestamp": "2026-03-05T04:00:00.000000Z" });
    assert_eq!(
        import_and_read_column_a(text, "--type a=timestamp"),
        json!([time, time, time, time])
    );
    let shell = Shell::new();
    shell.write(
        "a.csv",
        "a\n20260304\n202603040930\n2026-03-04 09:30\n2026-03-04T09:30:00.0000001Z\n",
    );
    let output = shell.run("blockdb import c a.csv --type a=timestamp");
    assert!(output.stdout.starts_with("inserted 0, rejected 4"), "{output:?}");
    assert!(output.stderr.contains("\"202603040930\" is not a time"), "{output:?}");
}

#[test]
fn a_table_can_have_a_hundred_thousand_columns() {
    let row = |prefix: &str| Vec::from_iter((0..100_000).map(|n| format!("{prefix}{n}"))).join(",");
    let (found, _) = import_table(&format!("{}\n{}\n", row("c"), row("")), "");
    assert_eq!(found[0]["c99999"], 99_999);
}
