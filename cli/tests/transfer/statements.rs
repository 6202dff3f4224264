//! Tests what an import decides about statements and logs, what the collection remembers, and how the records are shown.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use serde_json::{Value, json};

use crate::shell::{Shell, objects};

const MARCH: &str = "Account:,Checking 4711\nDate,Text,Amount\n03/20/2026,Coffee,-$4.50\n\
    03/25/2026,Salary,\"$2,400.00\"\n03/26/2026,Books,-$20.00\nTotal,,\"$2,375.50\"\n";

fn documents(shell: &Shell, name: &str) -> Vec<Value> {
    objects(&shell.ok(&format!("blockdb export {name} --documents")))
}

/// Imports a file that has several meanings, and runs the printed command with this number.
fn choose(shell: &Shell, arguments: &str, choice: usize) {
    let ran = shell.run(&format!("blockdb import {arguments}"));
    assert!(ran.status == 2 && ran.stderr.contains("nothing was stored"), "{ran:?}");
    shell.ok(ran
        .stderr
        .lines()
        .filter(|line| line.starts_with("    "))
        .nth(choice)
        .unwrap()
        .trim());
}

#[test]
fn statements_of_many_banks_need_no_option() {
    let shell = Shell::served();
    let files: [(&[u8], &str); 6] = [
        (MARCH.as_bytes(), "Amount"),
        (b"Konto:;=\"CH46\"\nVon:;01.03.2026\nBis:;31.03.2026\n\nTag;Text;Betrag\n14.03.2026;a;2'375.50\n\nDisclaimer:\nOhne Gewaehr\n", "Betrag"),
        (b"Tag;Empf\xE4nger;Betrag\r\n14.03.26;M\xFCller;2.400,00 \x80\r\n15.03.26;b;24,50-\r\n", "Betrag"),
        (b"14 Mar 2026,a,\"2,400.00\"\t,x\n15 Mar 2026,b,(24.50),y\n", "column_3"),
        (b"Date,Sum,,Sum\n20260314,x,\"2375,50\",y\n", "column_3"),
        (br#"{"kind":"List","items":[{"ts":1773463664,"n":2000}]}{"kind":"List","items":[{"ts":1773463665,"n":375.5}]}"#, "n"),
    ];
    for (number, (bytes, field)) in files.into_iter().enumerate() {
        shell.write("file.csv", bytes);
        shell.ok(&format!("blockdb import c{number} file.csv"));
        let groups = shell.json(&format!("aggregate c{number} --per month --sum {field}"), 0);
        let found: Vec<_> = groups.iter().map(|it| json!([it["time"], it["sum"][field]])).collect();
        assert_eq!(found, [json!(["2026-03", 2375.5])], "file {number}");
    }
}

#[test]
fn the_printed_command_decides_and_the_next_file_needs_no_option() {
    let shell = Shell::served();
    let files: [(&[u8], Value); 5] = [
        (b"a,b\n\"1,200\",x\n", json!(1200)),
        (b"a,b\n03/04/2026,x\n", json!("03/04/2026")),
        (b"a,b\nPe\xF1a,x\nNi\xF1o,y\n", json!("Peña")),
        ("a,b\n$1.50,x\n€2.50,y\n".as_bytes(), json!(1.5)),
        (
            br#"{"shop":1,"the list":[{"a":1,"at":"2026-03-04"},{"a":2,"at":"2026-03-05"}]}"#,
            json!(1),
        ),
    ];
    for (number, (bytes, expected)) in files.into_iter().enumerate() {
        let name = format!("c{number}");
        shell.write("my file.csv", bytes);
        choose(&shell, &format!("{name} 'my file.csv'"), 0);
        let first = documents(&shell, &name);
        assert_eq!(first[0]["a"], expected);
        shell.ok(&format!("blockdb import {name} 'my file.csv'"));
        assert_eq!(documents(&shell, &name), [first.clone(), first].concat());
    }
}

#[test]
fn remembered_names_apply_to_files_without_a_header() {
    let shell = Shell::new();
    shell.write("a.csv", "2026-03-04,x,1.50\n");
    shell.write("b.csv", "day,text,sum\n2026-03-04,x,1.50\n");
    shell.ok("blockdb import c a.csv --columns day,text,sum && blockdb import c a.csv b.csv");
    assert_eq!(
        documents(&shell, "c"),
        vec![json!({ "day": "2026-03-04", "text": "x", "sum": 1.5 }); 3]
    );
}

#[test]
fn another_notation_of_dates_changes_no_stored_time() {
    let shell = Shell::new();
    shell.write("march.csv", MARCH);
    shell.write("april.csv", "Date,Text,Amount\n03/04/2026,a,1.00\n25/04/2026,b,2.00\n");
    shell.ok("blockdb import c march.csv");
    choose(&shell, "c april.csv", 0);
    assert_eq!(shell.ok("blockdb aggregate c --per month"), "time,count\n2026-03,3\n2026-04,2\n");
    shell.write("may.csv", "Date,Text,Amount\n03/05/2026,a,1.00\n");
    choose(&shell, "c may.csv", 0);
    assert_eq!(shell.ok("blockdb count c --query Date:2026-05"), "1\n");
}

#[test]
fn a_collection_with_records_keeps_its_types_and_its_time() {
    let shell = Shell::new();
    shell.write("march.csv", MARCH);
    shell.ok(r#"blockdb create c && blockdb insert c '{"Amount":"$1.00"}' && blockdb import c march.csv"#);
    assert_eq!(documents(&shell, "c")[1]["Amount"], "-$4.50");
    assert_eq!(shell.ok("blockdb count c --since 1d"), "4\n");
}

#[test]
fn a_stray_byte_neither_loses_its_line_nor_changes_another() {
    let shell = Shell::new();
    shell.write("json", b"{\"a\":\"M\xFCller\",\"n\":1}\n{\"a\":\"Zo\xC3\xAB\",\"n\":2}\n");
    shell.write("table", b"a,n\nM\xFCller,1\nZo\xC3\xAB,2\n");
    for name in ["json", "table"] {
        shell.ok(&format!("blockdb import {name} {name}"));
        assert_eq!(
            documents(&shell, name),
            [json!({ "a": r"M\xFCller", "n": 1 }), json!({ "a": "Zoë", "n": 2 })]
        );
    }
}

#[test]
fn amounts_are_found_and_exported_as_they_were_written() {
    let shell = Shell::served();
    shell.write("march.csv", MARCH);
    shell.ok("blockdb import c march.csv --on-existing skip");
    for query in ["4.50", "4,50", "$2,400.00", "20.00", "Amount>1,000.00", "Text:coffee"] {
        assert_eq!(shell.ok(&format!("blockdb count c --query '{query}'")), "1\n", "{query}");
    }
    assert_eq!(shell.json("search c Text:coffee", 0).len(), 1);
    assert_eq!(shell.json("aggregate c --query=-salary", 0)[0]["count"], 2);
    let table = shell.ok("blockdb find c --query salary --format csv");
    assert!(
        table.contains(",Date,Text,Amount\n2026-03-25,") && table.ends_with(",Salary,2400.00\n"),
        "{table}"
    );
    assert!(
        shell
            .ok(r#"blockdb export c one.csv --filter '{"Text":"Books"}'"#)
            .starts_with("exported 1 record to")
    );
    shell.ok("blockdb import copy one.csv");
    assert_eq!(
        documents(&shell, "copy"),
        [json!({ "Date": "03/26/2026", "Text": "Books", "Amount": -20.0 })]
    );
}

#[test]
fn queries_read_a_point_as_the_files_do_and_a_renamed_amount_is_reported() {
    let shell = Shell::new();
    shell.write("a.csv", "Text;Betrag\na;1.200\nb;120,50\n");
    shell.ok("blockdb import c a.csv");
    for query in ["1.200", "Betrag>1.000"] {
        assert_eq!(shell.ok(&format!("blockdb count c --query '{query}'")), "1\n", "{query}");
    }
    shell.write("b.csv", "Text;Umsatz\na;1,50\n");
    assert!(shell.run("blockdb import c b.csv").stderr.contains("\"Betrag\" is missing"));
}

#[cfg(target_os = "linux")]
#[test]
fn a_terminal_asks_and_then_shows_the_fields_in_the_order_of_the_file() {
    let shell = Shell::new();
    let words = |command: &str, answer| {
        let (status, shown) = crate::import_preview::on_terminal(&shell, command, answer);
        assert_eq!(status, 0, "{shown}");
        shown.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    shell.write("a.csv", "Purpose,Sum,Date\nRent,-1400.00,03/04/2026 09:30\n");
    words("blockdb import c a.csv --time-zone Europe/Berlin", "2");
    let found = words("stty cols 60; blockdb find c", "");
    assert!(
        found.starts_with("Date Purpose Sum 2026-03-04 09:30:00+01:00 Rent -1400.00"),
        "{found}"
    );
    assert!(words("blockdb aggregate c --sum Sum", "").ends_with("-1400.00"));
    assert!(
        words("blockdb describe c", "")
            .ends_with("Purpose text 1 Sum number 1 Date text (event time) 1")
    );
}
