//! Tests input files as users and other programs write them. The command either reads an input correctly, or rejects
//! all of it and names its format.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use serde_json::{Value, json};

use crate::shell::{Shell, parse_json_lines};

/// The keys and documents of a collection, in the order of the keys.
fn stored_documents(shell: &Shell, name: &str) -> Vec<(String, Value)> {
    let records = shell.run_json(&format!("scan {name}"), 0);
    let key_and_document =
        |record: &Value| (record["key"].as_str().unwrap().into(), record["document"].clone());
    records.iter().map(key_and_document).collect()
}

/// Runs an import that must fail with `expected_texts` in its message, and must not create a database.
fn assert_import_refused(shell: &Shell, line: &str, expected_texts: &[&str]) {
    let output = shell.run(line);
    assert_eq!(output.status, 2, "{line}: {output:?}");
    assert_eq!(output.stderr.matches("invalid_argument").count(), 1, "{line}: {output:?}");
    for expected_text in expected_texts {
        assert!(
            output.stderr.contains(expected_text),
            "{line}: {expected_text} is missing in {output:?}"
        );
    }
    assert!(!shell.path("data").exists(), "{line} left a database behind");
}

#[test]
fn import_reads_json_in_every_layout() {
    let shell = Shell::new();
    let documents = [
        json!({ "id": 1, "items": [{ "sku": "B-2" }, { "sku": "C-3" }] }),
        json!({ "id": 2, "name": "Núñez" }),
        json!({ "id": 3, "empty": {} }),
    ];
    let expected: Vec<(String, Value)> =
        documents.iter().map(|each| (each["id"].to_string(), each.clone())).collect();
    let lines: Vec<String> = documents.iter().map(Value::to_string).collect();
    let pretty: Vec<String> = documents.iter().map(|each| format!("{each:#}")).collect();
    let utf16 = |text: &str| -> Vec<u8> {
        format!("\u{FEFF}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let layouts = [
        ("lines", lines.join("\n").into_bytes()),
        ("commas", lines.join(",\r\n").into_bytes()),
        ("one_line", lines.join(" ").into_bytes()),
        ("pretty", pretty.join("\n").into_bytes()),
        ("array", Value::from(documents.to_vec()).to_string().into_bytes()),
        ("array_lines", format!("[\n{}\n]\n", lines.join(",\n")).into_bytes()),
        ("array_pretty", format!("{:#}", Value::from(documents.to_vec())).into_bytes()),
        (
            "joined",
            format!("\u{FEFF}{}\n\u{FEFF}[{},{}]", pretty[0], lines[1], lines[2]).into_bytes(),
        ),
        ("power_shell", utf16(&lines.join("\r\n"))),
        ("sequence", format!("\u{1E}{}\n", lines.join("\n\u{1E}")).into_bytes()),
    ];
    for (name, bytes) in layouts {
        shell.write(name, bytes);
        let summary = shell.run_ok(&format!("blockdb import {name} {name} --key-field id"));
        assert!(summary.starts_with("inserted 3, rejected 0"), "{name}: {summary}");
        assert_eq!(stored_documents(&shell, name), expected, "{name}");
        shell.run_ok(&format!("cat {name} | blockdb import {name}_piped - --key-field id"));
        assert_eq!(stored_documents(&shell, &format!("{name}_piped")), expected, "{name}");
    }
}

#[test]
fn import_refuses_what_is_not_json_once_and_stores_nothing() {
    let shell = Shell::new();
    let lines = b"{\"id\":1}\n{\"id\":2}\n{\"id\":3}\n";
    let tar = [&b"data.jsonl"[..], &[0u8; 247], b"ustar\0", &[0u8; 249], lines].concat();
    let cases: [(&[u8], &str); 7] = [
        (&tar, "tar -xOf ARCHIVE | blockdb import NAME -"),
        (b"PK\x03\x04\x14\0\0\0", "zip"),
        (b"PAR1\x15\x04\x15", "Parquet"),
        (b"id,payer,amount\n", "--format csv"),
        (b"{\"name\":\"N\xFA\xF1ez\"}\n{\"name\":\"Zo\xEB\"}\n", "not UTF-8"),
        (b"{\n  blockAddress:{ strandId:\"x\" },\n  blockHash:{{AA==}}\n}\n", "Ion"),
        (b"{\n  \"id\": 1,\n  \"items\": [\n{\"sku\":1},\n{\"sku\":2}\n", "line 1"),
    ];
    for (bytes, expected_text) in cases {
        shell.write("input", bytes);
        assert_import_refused(&shell, "blockdb import c input --key-field id", &[expected_text]);
        assert_import_refused(&shell, "cat input | blockdb import c -", &[expected_text]);
    }
    shell.write("latin", b"{\"id\":1,\"name\":\"N\xFA\xF1ez \x80\"}\n");
    shell.run_ok("blockdb import latin latin --key-field id --encoding latin1");
    assert_eq!(stored_documents(&shell, "latin")[0].1["name"], "Núñez €");
}

#[test]
fn import_rejects_a_document_without_the_key_field() {
    let shell = Shell::new();
    shell.write("some", "{\"id\":\"a\"}\n{\"n\":2}\n{\"id\":null}\n{\"id\":4}\n");
    for status in [1, 1] {
        let output = shell.run("blockdb --output json import some some --key-field id");
        assert_eq!(output.status, status);
        let messages = parse_json_lines(&output.stderr);
        let missing_key_message = messages.iter().find(|each| each["line"] == 2).unwrap();
        assert_eq!(missing_key_message["detail"], "the key field \"id\" is missing");
        let keys: Vec<String> =
            stored_documents(&shell, "some").into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["4", "a"], "a repeated import adds nothing");
    }
    // The key field in the settings of the collection is required too.
    let output = shell.run("echo '{\"n\":5}' | blockdb import some -");
    assert!(output.status == 2 && output.stderr.contains("has no field \"id\""), "{output:?}");
    assert_eq!(shell.run("blockdb insert some '{\"n\":6}'").status, 2);
    shell.run_ok("blockdb insert some --key six '{\"n\":6}'");
    assert_eq!(shell.run_ok("blockdb count some").trim(), "3");
}

#[test]
fn import_stops_if_no_document_has_the_key_field_and_suggests_names() {
    let shell = Shell::new();
    let lines: String = (0..2500).map(|n| format!("{{\"id\":{n},\"trace.id\":\"t\"}}\n")).collect();
    shell.write("lines", &lines);
    let expected_texts =
        ["none of the first 1000 documents has a field \"Id\"", "did you mean \"id\""];
    assert_import_refused(
        &shell,
        "blockdb import c lines --key-field Id --batch 7",
        &expected_texts,
    );
    assert_import_refused(&shell, "blockdb import c lines --key-field traceId", &["\"trace.id\""]);
    shell.write("wrapped", "{\"shop\":1,\"data\":[{\"eventID\":\"a\"},{\"eventID\":\"b\"}]}");
    assert_import_refused(
        &shell,
        "blockdb import c wrapped --key-field eventID",
        &["eventID --records-at data"],
    );
    shell.run_ok("blockdb create c > /dev/null; blockdb import c lines --key-field id");
    assert_eq!(shell.run_ok("blockdb count c").trim(), "2500");
}

#[test]
fn the_help_of_import_says_that_repeating_it_without_a_key_field_doubles_the_records() {
    let help =
        Shell::new().run_ok("blockdb help import").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(help.contains("imported completely is stored again"), "{help}");
}

#[test]
fn import_recognises_an_export_of_blockdb() {
    let shell = Shell::new();
    shell.run_ok("blockdb create notes --revisions > /dev/null");
    shell.run_ok("blockdb insert notes --key n-1 '{\"text\":\"a\"}'");
    shell.run_ok("blockdb put notes n-1 '{\"text\":\"b\"}'");
    let output = shell.run("blockdb export notes | blockdb import copy -");
    assert!(output.status == 0 && output.stderr.contains("--records"), "{output:?}");
    assert_eq!(stored_documents(&shell, "copy"), [("n-1".to_owned(), json!({ "text": "b" }))]);
    assert_eq!(shell.run_json("history copy n-1", 0).len(), 2);

    shell.run_ok("blockdb export notes | blockdb import lines - --as-is");
    let lines = stored_documents(&shell, "lines");
    let first = lines.iter().find(|(_, line)| line["revision"] == 1).unwrap();
    assert_eq!((lines.len(), &first.1["document"]), (2, &json!({ "text": "a" })));

    let output = shell.run("blockdb export notes --after 2 | blockdb import later -");
    assert!(
        output.status == 1 && output.stderr.contains("import the part before it first"),
        "{output:?}"
    );
}

#[test]
fn import_converts_mongodb_extended_json() {
    let shell = Shell::new();
    let canonical = r#"{"_id":{"$oid":"65e5a1b2c3d4e5f60718293a"},"count":{"$numberInt":"3"},"total":{"$numberLong":"9007199254740993"},"rate":{"$numberDouble":"1"},"at":{"$date":{"$numberLong":"1772616600000"}}}"#;
    let relaxed = r#"{"_id":{"$oid":"65e5a1b2c3d4e5f60718293b"},"count":3,"sum":{"$numberDecimal":"12.50"},"at":{"$date":"2026-03-04T09:30:00Z"},"photo":{"$binary":{"base64":"aGVsbG8=","subType":"00"}}}"#;
    shell.write("mongo", format!("{canonical}\n{relaxed}\n"));
    shell.run_ok("blockdb import c mongo");
    let timestamp = json!({ "$timestamp": "2026-03-04T09:30:00.000000Z" });
    let expected = [
        json!({ "_id": "65e5a1b2c3d4e5f60718293a", "count": 3, "total": 9_007_199_254_740_993_i64, "rate": 1.0, "at": timestamp }),
        json!({ "_id": "65e5a1b2c3d4e5f60718293b", "count": 3, "sum": "12.50", "at": timestamp, "photo": { "$binary": "aGVsbG8=" } }),
    ];
    let expected =
        expected.map(|document| (document["_id"].as_str().unwrap().to_owned(), document));
    assert_eq!(stored_documents(&shell, "c"), expected);
    assert_eq!(shell.run_ok("blockdb count c '{\"count\":3}'").trim(), "2");
    assert_eq!(shell.run("blockdb import c mongo").status, 1, "the same keys again");
}

#[test]
fn export_writes_mongodb_extended_json() {
    let shell = Shell::new();
    shell.write(
        "in",
        r#"{"_id":"a","at":{"$timestamp":"2026-03-04T09:30:00.123456Z"},"old":{"$timestamp":"1950-01-01T00:00:00.000000Z"},"photo":{"$binary":"aGVsbG8="},"rate":1.0,"list":[{"n":9007199254740993}]}"#,
    );
    shell.run_ok("blockdb import c in");
    let line = shell.run_ok("blockdb export c --extended-json");
    let expected = json!({
        "_id": "a",
        "at": { "$date": "2026-03-04T09:30:00.123Z" },
        "old": { "$date": { "$numberLong": "-631152000000" } },
        "photo": { "$binary": { "base64": "aGVsbG8=", "subType": "00" } },
        "rate": 1.0,
        "list": [{ "n": 9_007_199_254_740_993_i64 }],
    });
    assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap(), expected);
    shell.write("out", line);
    shell.run_ok("blockdb import again out");
    assert_eq!(stored_documents(&shell, "again")[0].1["photo"], json!({ "$binary": "aGVsbG8=" }));
}

#[test]
fn import_reads_the_documents_of_an_elasticsearch_bulk_file() {
    let shell = Shell::new();
    shell.write(
        "bulk",
        "{\"index\":{\"_index\":\"p\",\"_id\":\"p-1\"}}\n{\"cents\":1250}\n{\"delete\":{\"_id\":\"p-0\"}}\n\
         {\"create\":{\"_id\":\"p-2\"}}\n{\"cents\":700}\n",
    );
    let output = shell.run("blockdb import c bulk");
    assert!(output.status == 1 && output.stderr.contains("line 3: invalid_argument"), "{output:?}");
    let expected = [("p-1", json!({ "cents": 1250 })), ("p-2", json!({ "cents": 700 }))];
    assert_eq!(
        stored_documents(&shell, "c"),
        expected.map(|(key, document)| (key.to_owned(), document))
    );
}

#[test]
fn a_document_of_a_bulk_file_without_an_id_needs_the_key_field() {
    let shell = Shell::new();
    shell.write(
        "bulk",
        "{\"index\":{}}\n{\"id\":\"p-1\"}\n{\"index\":{}}\n{\"cents\":5}\n\
         {\"index\":{\"_id\":\"p-3\"}}\n{\"cents\":7}\n",
    );
    // One collection exists without a key field, and the import creates the other one.
    shell.run_ok("blockdb create existing > /dev/null");
    for name in ["existing", "new"] {
        let output = shell.run(&format!("blockdb import {name} bulk --key-field id"));
        let missing_key_message = "line 4: invalid_argument: the key field \"id\" is missing";
        assert!(
            output.status == 1 && output.stderr.contains(missing_key_message),
            "{name}: {output:?}"
        );
        let keys: Vec<String> =
            stored_documents(&shell, name).into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["p-1", "p-3"], "{name}");
    }
}

#[test]
fn import_reads_the_documents_of_known_formats_that_wrap_them() {
    let shell = Shell::new();
    let document = |n: i64| json!({ "n": n });
    let elasticsearch_hit =
        |n: i64| json!({ "_index": "i", "_id": n.to_string(), "_source": document(n) });
    let couchdb_row = |n: i64| json!({ "id": n.to_string(), "key": "k", "value": { "rev": "1" }, "doc": document(n) });
    let pretty = |value: Value| format!("{value:#}");
    for (name, text) in [
        ("elasticdump", format!("{}\n{}\n", elasticsearch_hit(1), elasticsearch_hit(2))),
        (
            "search",
            pretty(
                json!({ "took": 3, "hits": { "total": 2, "hits": [elasticsearch_hit(1), elasticsearch_hit(2)] } }),
            ),
        ),
        (
            "couchdb",
            format!(
                "{{\"total_rows\":2,\"rows\":[\n{},\n{}\n]}}\n",
                couchdb_row(1),
                couchdb_row(2)
            ),
        ),
    ] {
        shell.write(name, text);
        shell.run_ok(&format!("blockdb import {name} {name}"));
        let expected = [("1".to_owned(), document(1)), ("2".to_owned(), document(2))];
        assert_eq!(stored_documents(&shell, name), expected, "{name}");
    }
    let items = [json!({ "type": "Feature", "id": "a" }), json!({ "type": "Feature", "id": "b" })];
    let expected = [("a".to_owned(), items[0].clone()), ("b".to_owned(), items[1].clone())];
    for (name, option, text) in [
        ("map", "", json!({ "type": "FeatureCollection", "features": items, "bbox": [1, 2] })),
        ("trail", "", json!({ "Records": items })),
        (
            "other",
            "--records-at answer.data",
            json!({ "answer": { "n": 2, "data": items }, "x": "]}" }),
        ),
    ] {
        // Joined files contain several objects.
        shell.write(name, format!("{text}\n{text:#}\n"));
        let line =
            format!("blockdb import {name} {name} --key-field id --on-existing skip {option}");
        assert!(shell.run_ok(&line).contains("inserted 2, revised 0, unchanged 2,"), "{name}");
        assert_eq!(stored_documents(&shell, name), expected, "{name}");
        shell.run_ok(&format!("blockdb import {name}_whole {name} --as-is"));
        assert_eq!(stored_documents(&shell, &format!("{name}_whole"))[0].1, text, "{name}");
    }
    shell.write("unknown", json!({ "next": 2, "data": items }).to_string());
    let output = shell.run("blockdb import unknown unknown");
    assert!(output.status == 0 && output.stdout.starts_with("inserted 2"), "{output:?}");
    let output = shell.run("blockdb import c unknown --records-at rows");
    assert!(output.status == 2 && output.stderr.contains("no array \"rows\""), "{output:?}");
}

#[test]
fn a_document_with_a_common_mistake_is_rejected_alone_with_the_cause() {
    let shell = Shell::new();
    let documents = [
        "{\"id\": 1, \"celsius\": NaN}",
        "{\"id\": 2}",
        "{\"id\": 3, /* none */ \"celsius\": null}",
        "{\"id\": 4, \"celsius\": None}",
        "{\"id\": 5}",
    ];
    let expected = [("2".to_owned(), json!({ "id": 2 })), ("5".to_owned(), json!({ "id": 5 }))];
    for (name, text) in [
        ("lines", documents.join("\n")),
        ("array", format!("[{}]", documents.join(", "))),
        ("array_lines", format!("[\n  {}\n]", documents.join(",\n  "))),
        ("pretty", documents.join("\n").replace('{', "{\n").replace('}', "\n}")),
    ] {
        shell.write(name, text);
        let output = shell.run(&format!("blockdb import {name} {name} --key-field id"));
        assert_eq!(output.status, 1, "{name}: {output:?}");
        for cause in ["found \"NaN\"", "found a comment", "found \"None\""] {
            assert_eq!(output.stderr.matches(cause).count(), 1, "{name}: {cause} in {output:?}");
        }
        assert_eq!(stored_documents(&shell, name), expected, "{name}");
    }
}

#[test]
fn import_converts_times_that_a_schema_requires_or_shows_their_form() {
    let shell = Shell::new();
    shell.write("schema", r#"{"type":"object","properties":{"at":{"format":"timestamp"}}}"#);
    shell.write("lines", r#"{"id":"p-1","at":"2026-03-04T09:30:00Z"}"#);
    shell.run_ok("blockdb create t --key-field id --schema schema > /dev/null");
    let output = shell.run("blockdb import t lines --as-is");
    let timestamp_json = r#"{"$timestamp":"2026-03-04T09:30:00.000000Z"}"#;
    assert!(output.status == 1 && output.stderr.contains(timestamp_json), "{output:?}");
    shell.run_ok("blockdb import t lines");
    shell.write("lines", format!(r#"{{"id":"p-2","at":{timestamp_json}}}"#));
    shell.run_ok("blockdb import t lines --as-is");
    let time = serde_json::from_str::<Value>(timestamp_json).unwrap();
    assert!(stored_documents(&shell, "t").iter().all(|(_, document)| document["at"] == time));
}

#[test]
fn import_refuses_a_qldb_journal_by_name() {
    let shell = Shell::new();
    let block = r#"{"blockAddress":{"strandId":"x","sequenceNo":21},"transactionId":"t","blockTimestamp":"2026-03-04T09:30:01Z","revisions":[]}"#;
    shell.write("journal", block);
    assert_import_refused(&shell, "blockdb import c journal", &["QLDB", ".revisions[]"]);
}

#[test]
fn a_decimal_that_no_float_keeps_is_rejected_unless_rounding_is_accepted() {
    let shell = Shell::new();
    let lines = "{\"id\":1,\"sum\":12.50}\n{\"id\":2,\"sum\":12345678901234567.89}\n\
                 {\"id\":3,\"sum\":0.30000000000000004}\n{\"id\":4,\"sum\":99999999999999999999}\n";
    shell.write("sums", lines);
    let output = shell.run("blockdb import sums sums --key-field id");
    assert_eq!(output.status, 1);
    for expected_text in
        ["line 2: invalid_argument: field sum: ", "minor units", "line 4: invalid_argument"]
    {
        assert!(output.stderr.contains(expected_text), "{output:?}");
    }
    let stored_sums: Vec<Value> =
        stored_documents(&shell, "sums").into_iter().map(|(_, each)| each["sum"].clone()).collect();
    assert_eq!(stored_sums, [json!(12.5), json!(0.30000000000000004)]);
    let output =
        shell.run("blockdb --output json import rounded sums --key-field id --round-decimals");
    let summary = &parse_json_lines(&output.stdout)[0];
    assert_eq!((&summary["inserted"], &summary["rounded"]), (&json!(3), &json!(1)), "{output:?}");
    assert_eq!(
        shell.run_json("get rounded 2", 0)[0]["document"]["sum"],
        json!(12345678901234568.0)
    );
}

#[test]
fn every_event_of_another_program_can_be_kept() {
    let shell = Shell::new();
    let lines = [
        r#"{"id":1,"v":[18446744073709551615,1e999,2]}"#,
        r#"{"id":2,"v":{"a":"x","a":"x","b":1,"b":2}}"#,
        r#"{"id":3,"v":"\ud83d\ude00 \\ud83d cut \ud83d"}"#,
        r#"{"id":4,"v":{"$timestamp":5,"at":{"$binary":"AA=="}}}"#,
    ];
    let array = format!("[\n{}\n]", lines.join(",\n"));
    for (name, text) in [("lines", lines.join("\n")), ("array", array)] {
        shell.write(name, &text);
        let output = shell.run(&format!("blockdb import {name} {name} --key-field id"));
        assert_eq!(
            (output.status, output.stderr.matches("--keep-all").count()),
            (1, 4),
            "{output:?}"
        );
        shell.run_ok(&format!("blockdb import {name} {name} --key-field id --keep-all"));
        let stored_values =
            stored_documents(&shell, name).into_iter().map(|(_, each)| each["v"].clone());
        let expected = [
            json!(["18446744073709551615", "1e999", 2]),
            json!({ "a": "x", "b": [1, 2] }),
            json!("😀 \\ud83d cut \\ud83d"),
            json!({ "_$timestamp": 5, "at": { "$binary": "AA==" } }),
        ];
        assert_eq!(Vec::from_iter(stored_values), expected);
    }
}

#[test]
fn all_rows_of_a_file_determine_the_types_of_its_columns() {
    let shell = Shell::new();
    let row = format!("12345,7,\"{}\n\"\n", "x".repeat(20_000));
    shell.write("late.csv", format!("Report\n\nzip,n,note\n{}01234,8,last\n", row.repeat(260)));
    shell.run_ok("blockdb import late late.csv");
    assert_eq!(shell.run_ok(r#"blockdb count late '{"zip": "12345", "n": 7}'"#), "260\n");
    assert_eq!(shell.run_ok(r#"blockdb count late '{"zip": "01234", "n": 8}'"#), "1\n");

    // The type is known now, so a value of a later file can only be kept as it is.
    shell.write("next.csv", "zip,n,note\n1,11.0.1,a\n");
    shell.run_ok("blockdb import late next.csv --keep-all");
    assert_eq!(shell.run_ok(r#"blockdb count late '{"n": "11.0.1"}'"#), "1\n");
}

#[test]
fn texts_with_a_byte_order_mark_or_in_utf_16_are_read_everywhere() {
    let shell = Shell::new();
    let utf16 = |text: &str| -> Vec<u8> {
        format!("\u{FEFF}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    shell.run_ok("blockdb create c > /dev/null");
    shell.write("schema", "\u{FEFF}{\"type\":\"object\"}");
    shell.run_ok("blockdb schema set c schema");
    shell.write(
        "txn",
        "\u{FEFF}[{\"op\":\"insert\",\"collection\":\"c\",\"key\":\"a\",\"document\":{\"n\":1}}]",
    );
    shell.run_ok("blockdb txn txn");
    shell.write("document", utf16("{\"n\":1}\r\n"));
    shell.run_ok("blockdb insert c --key b - < document");
    shell.write("filter", "\u{FEFF}{\"n\":1}");
    assert_eq!(shell.run_json("find c \"$(cat filter)\"", 0).len(), 2);

    shell.run_ok("blockdb checkpoint c > held && blockdb verifier-key > key");
    shell.run_ok("blockdb prove c a -o a.receipt && blockdb --output json prove c a > a.json");
    let read_text = |name: &str| String::from_utf8(shell.read(name)).unwrap();
    shell.write("marked.json", format!("\u{FEFF}{}", read_text("a.json")));
    shell.write("utf16.json", utf16(&read_text("a.json")));
    shell.write("marked.key", format!("\u{FEFF}{}", read_text("key")));
    shell.write("utf16.key", utf16(&read_text("key").replace('\n', "\r\n")));
    shell.write("utf16.checkpoint", utf16(&read_text("held").replace('\n', "\r\n")));
    for receipt in ["a.receipt", "marked.json", "utf16.json"] {
        for key in ["key", "marked.key", "utf16.key"] {
            shell.run_ok(&format!("blockdb check {receipt} --verifier-key {key}"));
        }
    }
    shell.run_ok("blockdb verify --against utf16.checkpoint");
}

#[test]
fn a_checkpoint_given_as_a_receipt_is_not_reported_as_a_forgery() {
    let shell = Shell::new();
    shell.run_ok(
        "blockdb create c && blockdb insert c --key k '{}' && blockdb checkpoint c > c.checkpoint",
    );
    shell.run_ok("blockdb verifier-key > log.key");
    let refusal = shell.run("blockdb check c.checkpoint --verifier-key log.key");
    assert_eq!(refusal.status, 2, "{refusal:?}");
    assert!(refusal.stderr.contains("c.checkpoint is a checkpoint, not a receipt"), "{refusal:?}");
}

#[test]
fn an_empty_file_is_reported_as_empty_and_not_as_a_forgery() {
    let shell = Shell::new();
    shell.run_ok("blockdb create c > /dev/null && blockdb insert c --key a '{}' > /dev/null");
    shell.run_ok("blockdb verifier-key > key && blockdb prove c a -o a.receipt && touch empty");
    for line in
        ["check empty", "check a.receipt --since empty", "verify --against empty", "txn empty"]
    {
        let key_option = if line.starts_with("check") { "--verifier-key key" } else { "" };
        let output = shell.run(&format!("blockdb {line} {key_option}"));
        assert!(output.status == 2 && output.stderr.contains("empty"), "{line}: {output:?}");
    }
}

#[test]
fn a_damaged_file_is_a_usage_error_and_not_a_forgery() {
    let shell = Shell::new();
    shell.run_ok("blockdb create c > /dev/null && blockdb insert c --key a '{}' > /dev/null");
    shell.run_ok(
        "blockdb verifier-key > key && blockdb prove c a -o whole && blockdb checkpoint c > held",
    );
    shell.run_ok("head -c 100 whole > half.receipt && head -c 60 held > half.checkpoint");
    for line in [
        "check half.receipt --verifier-key key",
        "receipt show half.receipt",
        "receipt unpack half.receipt files",
        "verify --expect half.receipt",
        "check whole --verifier-key key --since half.checkpoint",
        "verify --against half.checkpoint",
        "prove c a --since half.checkpoint -o new",
    ] {
        let output = shell.run(&format!("blockdb {line}"));
        assert!(
            output.status == 2 && output.stderr.contains("it is damaged"),
            "{line}: {output:?}"
        );
    }
}

#[test]
fn a_checkpoint_is_the_same_without_its_last_newline_and_with_more() {
    let shell = Shell::new();
    shell.run_ok("blockdb create c > /dev/null && blockdb insert c --key a '{}' > /dev/null");
    shell.run_ok("blockdb checkpoint c > held");
    let checkpoint = String::from_utf8(shell.read("held")).unwrap();
    for text in [
        checkpoint.trim_end().to_owned(),
        format!("{checkpoint}\n\n"),
        checkpoint.replace('\n', "\r\n"),
    ] {
        shell.write("changed", &text);
        assert_eq!(shell.run("blockdb verify --against changed").status, 0, "{text:?}");
    }
}

#[cfg(unix)] // On Windows, names and arguments are always UTF-16.
#[test]
fn a_file_name_may_have_any_encoding() {
    let shell = Shell::new();
    shell.run_ok("blockdb create c > /dev/null && blockdb insert c --key a '{}' > /dev/null");
    let output = shell.run(
        "key=$(printf 'k\\374') && receipt=$(printf 'r\\374') && held=$(printf 'c\\374') &&
         blockdb verifier-key > $key && blockdb checkpoint c > $held && blockdb prove c a -o $receipt &&
         blockdb check $receipt --verifier-key $key --since $held --state $(printf 's\\374') &&
         blockdb verify --verifier-key $key --against $held --expect $receipt",
    );
    assert_eq!(output.status, 0, "{output:?}");
}

#[cfg(unix)] // On Windows, names and arguments are always UTF-16.
#[test]
fn an_environment_variable_that_is_not_utf_8_is_named() {
    let output = Shell::new().run("BLOCKDB_SIGNING_COMMAND=$(printf '\\374') blockdb collections");
    assert!(output.stderr.contains("variable BLOCKDB_SIGNING_COMMAND is not UTF-8"), "{output:?}");
    assert_eq!(output.status, 2);
}

#[cfg(unix)] // On Windows, names and arguments are always UTF-16.
#[test]
fn an_argument_that_is_not_utf_8_is_refused_and_named() {
    let shell = Shell::new();
    shell.run_ok("blockdb create c > /dev/null");
    for line in
        ["get c \"$(printf 'M\\374ller')\"", "find c \"$(printf '{\"n\":\"M\\374ller\"}')\""]
    {
        let output = shell.run(&format!("blockdb {line}"));
        assert!(output.status == 2 && output.stderr.contains("not UTF-8"), "{output:?}");
        let output = shell.run(&format!("blockdb --output json {line}"));
        assert_eq!(parse_json_lines(&output.stderr)[0]["code"], "invalid_argument");
    }
}

#[test]
fn an_export_is_packed_as_its_name_says_and_can_hold_documents_alone() {
    let shell = Shell::new();
    let document = r#"{"n":9007199254740993,"price":12.0}"#;
    shell.write("lines", document);
    shell.run_ok("blockdb import c lines");
    for name in ["out.jsonl", "out.jsonl.gz", "out.jsonl.zst"] {
        shell.run_ok(&format!("blockdb export c {name} --documents"));
        shell.run_ok(&format!("blockdb import {} {name}", name.replace('.', "_")));
        assert_eq!(stored_documents(&shell, &name.replace('.', "_"))[0].1.to_string(), document);
    }
    assert_eq!(shell.run_ok("zcat out.jsonl.gz"), format!("{document}\n"));
    assert_eq!(shell.run_ok("blockdb export c --documents"), format!("{document}\n"));
}
