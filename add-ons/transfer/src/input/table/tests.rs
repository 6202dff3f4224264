//! Tests that a table gives the same documents in every layout, and that no value is read as another one.

use std::io::{Cursor, Read};
use std::path::Path;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::input::{DocumentReader, RecordsLocation};

/// Returns a few bytes per read, like a slow pipe.
struct SlowReader(Cursor<Vec<u8>>, usize);

impl Read for SlowReader {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        let length = buf.len().min(self.1);
        self.0.read(&mut buf[..length])
    }
}

type Rows = Vec<(u64, std::result::Result<Value, String>)>;

/// Reads `bytes`. Returns the line of each row, and its document or the reason why it was rejected.
fn read(bytes: impl Into<Vec<u8>>, chunk_size: usize, options: &TableOptions) -> Result<Rows> {
    let raw = Box::new(SlowReader(Cursor::new(bytes.into()), chunk_size));
    let documents = DocumentReader::new(raw, Path::new("test"), None)?;
    let mut documents = documents
        .with_records_location(RecordsLocation::AutoDetect)
        .with_table_options(options.clone());
    let mut parse = |text: &[u8]| {
        serde_json::from_slice::<Value>(text).map_err(|error| Error::invalid(error.to_string()))
    };
    let mut rows = Vec::new();
    while let Some((line, item)) = documents.next(&mut parse)? {
        rows.push((line, item.map_err(|error| error.detail().to_owned())));
    }
    Ok(rows)
}

fn read_documents(text: impl Into<Vec<u8>>) -> Vec<Value> {
    let rows = read(text, 1 << 20, &TableOptions::default()).unwrap();
    rows.into_iter().map(|(_, row)| row.unwrap()).collect()
}

fn error_detail(text: &str) -> String {
    read(text, 1 << 20, &TableOptions::default()).unwrap_err().detail().to_owned()
}

#[test]
fn no_part_of_a_line_end_becomes_part_of_a_value() {
    let expected = [json!({ "a": "x", "b": "1\n2\r3" }), json!({ "a": "y", "b": "z" })];
    for last in ["z", "\"z\""] {
        for (line_end, end) in [("\r", "\r"), ("\r", "\n"), ("\r", ""), ("\r\r\n", "\r\r\n")] {
            let text = format!("a,b{line_end}x,\"1\n2\r3\"{line_end}y,{last}{end}");
            for chunk_size in [1, 1 << 20] {
                let rows = read(text.clone(), chunk_size, &TableOptions::default()).unwrap();
                let found: Vec<Value> = rows.into_iter().map(|(_, row)| row.unwrap()).collect();
                assert_eq!(found, expected, "{text:?}");
            }
        }
    }
    // A single carriage return does not end a row if the others end with a newline.
    assert_eq!(read_documents("a,b\nx,1\r2\ny,z\n")[0], json!({ "a": "x", "b": "1\r2" }));
}

#[test]
fn a_table_gives_the_same_documents_in_every_layout() {
    let header = ["id", "payer", "amount", "zip", "paid", "note"];
    let rows = [
        ["p-1", "Zoë \"Z\" Müller", "12.50", "01234", "true", ""],
        ["p-2", "Núñez, Ana; | -", "1200.00", "12345", "false", "a\tb"],
        ["p-3", "Ivo Petrov", "7.00", "99999", "true", ""],
    ];
    let expected = [
        json!({ "id": "p-1", "payer": "Zoë \"Z\" Müller", "amount": 12.5, "zip": "01234", "paid": true }),
        json!({
            "id": "p-2", "payer": "Núñez, Ana; | -", "amount": 1200.0, "zip": "12345", "paid": false, "note": "a\tb",
        }),
        json!({ "id": "p-3", "payer": "Ivo Petrov", "amount": 7.0, "zip": "99999", "paid": true }),
    ];
    for (separator, line_end, quotes_all) in [
        (",", "\n", false),
        (",", "\r\n", true),
        (";", "\r\n", false),
        (";", "\r", true),
        ("\t", "\n", false),
        ("\t", "\r", false),
        ("|", "\n", true),
    ] {
        let quote_if_needed = |value: &str| {
            if quotes_all || value.contains([',', ';', '\t', '|', '"']) {
                format!("\"{}\"", value.replace('"', "\"\""))
            } else {
                value.to_owned()
            }
        };
        let line = |fields: &[&str], between: &str| -> String {
            fields.iter().map(|value| quote_if_needed(value)).collect::<Vec<_>>().join(between)
        };
        let lines = |between: &str| -> Vec<String> {
            std::iter::once(&header).chain(&rows).map(|fields| line(fields, between)).collect()
        };
        let table = lines(separator);
        let empty = separator.repeat(header.len() - 1);
        let with_empty_rows = [&table[..2], &[String::new(), empty.clone()], &table[2..]].concat();
        let with_title = [&["Report".to_owned(), empty][..], &table[..]].concat();
        let mut layouts = vec![
            table.join(line_end),
            table.join(line_end) + line_end,
            format!("\u{FEFF}{}", table.join(line_end)),
            format!("sep={separator}{line_end}{}", table.join(line_end)),
            with_empty_rows.join(line_end),
            with_title.join(line_end),
            table.iter().map(|line| format!("{line}{separator}{line_end}")).collect(),
            lines(&format!("{separator} ")).join(line_end),
        ];
        if separator != "," {
            let mut text = table.join(line_end);
            for number in ["12.50", "1200.00", "7.00"] {
                text = text.replace(number, &number.replace('.', ","));
            }
            layouts.push(text);
        }
        for layout in layouts {
            assert_eq!(read_documents(layout.as_str()), expected, "{layout}");
            let utf16: Vec<u8> = layout.encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(read_documents(utf16), expected, "{layout}");
        }
    }
}

#[test]
fn a_table_can_be_copied_with_its_code_block_from_markdown() {
    let expected = [json!({ "id": "a", "n": 1 }), json!({ "id": "b", "n": 2 })];
    assert_eq!(read_documents("```csv\nid,n\na,1\nb,2\n```\n"), expected);
    assert_eq!(read_documents("```csv\n,id,n\n,a,1\n,b,2\n```\n"), expected);
}

#[test]
fn a_row_that_does_not_fit_is_rejected_with_its_line() {
    // With a decimal comma, an empty last field could belong to the table.
    let text = "id,name\n1,a\n2,\"b\nc\"\n3\n4,d,e\n5,\"f\" g\n\n6,h\n7,i,\n8,j\n";
    let options = TableOptions { separator: Some(b','), ..TableOptions::default() };
    for chunk_size in [1, 3, 1000] {
        let rows = read(text, chunk_size, &options).unwrap();
        let lines = |is_ok: bool| -> Vec<u64> {
            rows.iter().filter(|(_, row)| row.is_ok() == is_ok).map(|(line, _)| *line).collect()
        };
        assert_eq!((lines(true), lines(false)), (vec![2, 3, 9, 11], vec![5, 6, 7, 10]), "{rows:?}");
        assert_eq!(rows[1].1, Ok(json!({ "id": 2, "name": "b\nc" })));
        assert!(rows[2].1.as_ref().unwrap_err().contains("1 fields"), "{rows:?}");
        assert!(rows[4].1.as_ref().unwrap_err().contains("--no-quotes"), "{rows:?}");
    }
}

#[test]
fn a_quote_that_is_not_closed_ends_the_table() {
    let text = "id,name\n1,a\n2,\"b\n3,c\n4,d\n";
    let options = TableOptions::default();
    let refused = read(text, 1000, &options).unwrap_err();
    assert!(refused.detail().starts_with("line 3: a field begins with a quote"), "{refused}");
    let options = TableOptions { no_quotes: true, ..options };
    assert_eq!(read(text, 1000, &options).unwrap().len(), 4);
}

#[test]
fn a_later_value_that_does_not_fit_its_column_is_rejected() {
    let mut text = "id,zip,note\n".to_owned();
    while text.len() < 5 << 20 {
        text += &format!("1,12345,{}\n", "x".repeat(10_000));
    }
    let line = text.lines().count() as u64 + 1;
    text += "2,01234,\n3,5,\n";
    let rows = read(text, 1 << 20, &TableOptions::default()).unwrap();
    let rejected: Vec<_> = rows.iter().filter(|(_, row)| row.is_err()).collect();
    assert_eq!(rejected.len(), 1);
    assert_eq!(rejected[0].0, line);
    assert!(rejected[0].1.as_ref().unwrap_err().contains("--type zip=text"), "{rejected:?}");
}

#[test]
fn a_table_that_can_be_read_in_two_ways_is_refused_with_the_option() {
    for (text, word) in [
        ("id,amount\n1,2,5\n2,3,5\n", "decimal comma"),
        ("id;people\n1;1,234\n2;5,678\n", "--decimal"),
        ("1,2.5\n2,3.5\n", "--columns"),
        ("id,name,\n1,a,x\n2,b,y\n", "--header"),
        (" id | name \n----+------\n  1 | Ada\n  2 | Bob\n", "psql --csv"),
        ("| id | name |\n|----|------|\n| 1 | Ada |\n", "psql --csv"),
    ] {
        assert!(error_detail(text).contains(word), "{text}: {}", error_detail(text));
    }
    let options = |types: &[(&str, ColumnType)]| {
        let types = types.iter().map(|(name, kind)| ((*name).to_owned(), *kind)).collect();
        TableOptions { types, ..TableOptions::default() }
    };
    let refused = read("a,b\n1,2\n", 9, &options(&[("c", ColumnType::Int)])).unwrap_err();
    assert!(refused.detail().contains("\"c\""), "{refused}");
    let refused = read("{\"a\":1}\n", 9, &options(&[("a", ColumnType::Int)])).unwrap_err();
    assert!(refused.detail().contains("the input is JSON"), "{refused}");
}

#[test]
fn options_replace_what_cannot_be_detected() {
    let options = TableOptions {
        columns: vec!["id".to_owned(), "at".to_owned()],
        types: vec![("at".to_owned(), ColumnType::Timestamp)],
        ..TableOptions::default()
    };
    let at = json!({ "$timestamp": "2026-03-04T09:30:00.000000Z" });
    let rows = read("1,2026-03-04T09:30:00Z\n2,\n", 1000, &options).unwrap();
    assert_eq!(rows, [(1, Ok(json!({ "id": 1, "at": at }))), (2, Ok(json!({ "id": 2 })))]);
    // A header with the same names is not a row.
    let columns = vec!["id".to_owned(), "name".to_owned()];
    let options = TableOptions { columns, ..TableOptions::default() };
    assert_eq!(read("id,name\n1,a\n", 9, &options).unwrap().len(), 1);
    let options = TableOptions { header_line: Some(2), ..TableOptions::default() };
    let rows = read("from,to\n2024,2025\n1,2\n", 1000, &options).unwrap();
    assert_eq!(rows, [(3, Ok(json!({ "2024": 1, "2025": 2 })))]);
    let options = TableOptions { format: Some(InputFormat::Csv), ..TableOptions::default() };
    assert_eq!(read("id\n7\n", 1000, &options).unwrap(), [(2, Ok(json!({ "id": 7 })))]);
    assert_eq!(read("id,name\n", 1000, &options).unwrap(), []);
}

#[test]
fn a_dump_of_postgresql_is_read_with_its_escapes() {
    let users =
        "COPY public.users (id, name, note) FROM stdin;\n1\tAda\\tB\t\\N\n2\t\t\\\\N \"x\n\\.\n";
    let dump = format!("--\n-- PostgreSQL database dump\n--\n\nSET x = 0;\n\n{users}\nSELECT 1;\n");
    let expected =
        [json!({ "id": 1, "name": "Ada\tB" }), json!({ "id": 2, "name": "", "note": "\\N \"x" })];
    assert_eq!(read_documents(dump.as_str()), expected);
    assert_eq!(read_documents(users), expected);

    let two = format!("{dump}COPY public.orders (id) FROM stdin;\n7\n\\.\n");
    assert!(error_detail(&two).contains("--records-at public.orders"), "{}", error_detail(&two));
    let created = "CREATE TABLE public.users (\nCREATE TABLE public.orders (\n";
    let earlier = two.replace("SET x = 0;\n", created);
    assert!(error_detail(&earlier).contains("\"public.orders\" and \"public.users\""));
    let raw = Box::new(Cursor::new(two.into_bytes()));
    let location = RecordsLocation::List(vec!["public".to_owned(), "orders".to_owned()]);
    let mut orders =
        DocumentReader::new(raw, Path::new("test"), None).unwrap().with_records_location(location);
    let (line, order) = orders.next(&mut |text| Ok(text.to_vec())).unwrap().unwrap();
    assert_eq!((line, order.unwrap().as_slice()), (14, &b"{\"id\":7}"[..]));
    assert!(orders.next(&mut |text| Ok(text.to_vec())).unwrap().is_none());

    // A file of COPY has no header, unless it was asked for.
    assert!(error_detail("1\tAda\n2\t\\N\n").contains("--columns"));
    assert!(error_detail("Ada\tx\nBob\t\\N\n").contains("--header 1"));
    let found = read_documents("id\tpath\n1\tC:\\\\temp\n2\t\\N\n");
    assert_eq!(found, [json!({ "id": 1, "path": "C:\\temp" }), json!({ "id": 2 })]);
}

#[test]
fn a_dump_has_the_types_of_its_tables() {
    let dump = "--\n-- PostgreSQL database dump\n--\n\nCREATE TABLE public.users (\n    id integer NOT NULL,\n    \
                phone text,\n    rate numeric(10,2),\n    ok boolean DEFAULT true,\n    at timestamp with time zone\n);\n\n\
                COPY public.users (id, phone, rate, ok, at) FROM stdin;\n1\t4930\t1.50\tt\t2026-03-04 10:30:00+01\n\
                2\t\\N\t2.00\tf\t\\N\n\\. \n\nALTER TABLE x;\n";
    let expected = [
        json!({
            "id": 1, "phone": "4930", "rate": 1.5, "ok": true,
            "at": { "$timestamp": "2026-03-04T09:30:00.000000Z" },
        }),
        json!({ "id": 2, "rate": 2.0, "ok": false }),
    ];
    assert_eq!(read_documents(dump), expected);
}

#[test]
fn totals_and_remarks_are_left_out_but_records_without_a_date_are_not() {
    let dated = "date,text,n\n2026-03-01,a,1\n2026-03-02,b,2\n";
    for footer in [
        "Transactions Total,,3",
        "Total,--,3",
        ",Total,3",
        ",,3",
        "2026-03-03,Total,3",
        "\nDisclaimer\nNo warranty",
    ] {
        assert_eq!(read_documents(format!("{dated}{footer}\n")), read_documents(dated), "{footer}");
    }
    for record in ["Pending,c,3", ",Total Energies,3", "2026-03-03,Total,7"] {
        assert_eq!(read_documents(format!("{dated}{record}\n")).len(), 3, "{record}");
    }
    assert!(
        read(format!("{dated}2026-03-03,cut o"), 1000, &TableOptions::default()).unwrap()[2]
            .1
            .is_err()
    );
    for (last, count) in [("Total:,,3", 2), ("Total,all,3", 2), ("Total,y,7", 3)] {
        assert_eq!(
            read_documents(format!("item,team,n\na,x,1\nb,y,2\n{last}\n")).len(),
            count,
            "{last}"
        );
    }
}

#[test]
fn damaged_json_is_not_taken_for_a_table() {
    let rows = read("torn\":1,\"b\":2}\n{\"a\":1,\"b\":2}", 5, &TableOptions::default()).unwrap();
    let is_ok: Vec<bool> = rows.iter().map(|(_, row)| row.is_ok()).collect();
    assert_eq!(is_ok, [false, true]);
    let pretty =
        "# made by a program\n{\n  \"a\": \"x, y\",\n  \"b\": 1,\n  \"c\": 2,\n  \"d\": 3\n}\n";
    for text in [pretty, "\"a\": 1,\n\"b\": 2,\n\"c\": 3\n}\n", "some text\nand more\n", "a,b\n"] {
        let rows = read(text, 9, &TableOptions::default()).unwrap_or_default();
        assert!(rows.iter().all(|(_, row)| row.is_err()), "{text}: {rows:?}");
    }
}

#[test]
fn texts_that_were_protected_from_becoming_formulas_are_restored() {
    let text = "id,'=sum,n\n1,'+49,'-5\n2,''=x,5\n3,'tis,7\n";
    let expected = [
        json!({ "id": 1, "=sum": "+49", "n": "-5" }),
        json!({ "id": 2, "=sum": "'=x", "n": "5" }),
        json!({ "id": 3, "=sum": "'tis", "n": "7" }),
    ];
    assert_eq!(read_documents(text), expected);
    // A dump has texts as they are.
    let dump = "COPY t (id, a) FROM stdin;\n1\t'=x\n\\.\n";
    assert_eq!(read_documents(dump), [json!({ "id": 1, "a": "'=x" })]);
}

#[test]
fn a_table_keeps_its_structure_when_it_grows() {
    let raw = |text: &str| Box::new(Cursor::new(text.to_owned().into_bytes()));
    let text = "id,zip\n1,12345\n";
    let mut first = DocumentReader::new(raw(text), Path::new("test"), None).unwrap();
    assert!(first.is_table().unwrap());
    let structure = first.take_table_structure().unwrap();
    // The structure is part of the state of an import.
    let structure = serde_json::to_string(&structure).unwrap();
    let earlier_structure =
        || Some(Box::new(serde_json::from_str::<TableStructure>(&structure).unwrap()));
    let options = TableOptions { earlier: earlier_structure(), ..TableOptions::default() };
    let rows = read(format!("{text}2,01234\n"), 1000, &options).unwrap();
    assert!(rows[0].1 == Ok(json!({ "id": 1, "zip": 12345 })) && rows[1].1.is_err(), "{rows:?}");

    let types = vec![("*".to_owned(), ColumnType::Text)];
    let options = TableOptions { earlier: earlier_structure(), types, ..TableOptions::default() };
    let other = read("id,name\n1,5\n", 1000, &options).unwrap();
    assert_eq!(other[0].1, Ok(json!({ "id": "1", "name": "5" })));
}

proptest! {
    #[test]
    fn rows_that_were_written_are_read_again(
        rows in prop::collection::vec(prop::collection::vec("[a-c0 ,;\"\n\rü]{0,5}", 3), 0..12),
        separator in prop::sample::select(vec![',', ';']),
        chunk_size in 1_usize..50,
    ) {
        let mut text = format!("x{separator}y{separator}z\n");
        let mut expected = Vec::new();
        for row in &rows {
            let fields: Vec<String> = row.iter().map(|value| {
                if value.contains([',', ';', '"', '\n', '\r']) {
                    format!("\"{}\"", value.replace('"', "\"\""))
                } else {
                    value.clone()
                }
            }).collect();
            text += &(fields.join(&separator.to_string()) + "\n");
            let document: serde_json::Map<String, Value> = ["x", "y", "z"]
                .into_iter()
                .zip(row)
                .filter(|(_, value)| !value.is_empty())
                .map(|(name, value)| (name.to_owned(), json!(value)))
                .collect();
            if row.iter().any(|value| !value.trim().is_empty()) {
                expected.push(Value::Object(document));
            }
        }
        let options = TableOptions {
            separator: Some(separator as u8),
            types: vec![("*".to_owned(), ColumnType::Text)],
            ..TableOptions::default()
        };
        let found = read(text, chunk_size, &options).unwrap();
        let found: Vec<Value> = found.into_iter().map(|(_, row)| row.unwrap()).collect();
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn only_many_words_end_the_search_for_a_type() {
    let is_surely_text = |value: &str, count: u64| {
        let mut evidence = super::type_evidence::ColumnEvidence::default();
        (0..count).for_each(|line| evidence.add(line, value));
        evidence.is_surely_text()
    };
    assert!(is_surely_text("Ada", 10_000) && !is_surely_text("Ada", 9_999));
    for value in ["", "12", "2,5", "true", "NULL", "$5", "1,234.50"] {
        assert!(!is_surely_text(value, 10_000), "{value}");
    }
}
