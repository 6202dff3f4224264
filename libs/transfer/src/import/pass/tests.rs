//! A pass with workers gives the same documents, lines and messages as a reader that parses each text in JSON by itself.

use std::io::Cursor;
use std::path::Path;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;
use crate::input::{Decimal, Format, TableOptions, Type};

const TYPES: [Type; 6] =
    [Type::Text, Type::Int, Type::Float, Type::Bool, Type::Timestamp, Type::Number];
/// Cells of each type, and those at its limits. A bar separates them.
const CELLS: &str = "| |0|-0|-0.0|7|007|12.50|12.0|\"1,234.5\"|\"12,5\"|1e+3|1E-400|1e+400|0.30000000000000004|\
    12345678901234567.89|9223372036854775807|9223372036854775808|($8.00)|NULL|\\N|true|no|'=1|é😀|\u{feff}x|\
    2026-03-04 10:30:00+01|1772616600|\"two\nlines\"|\"a \"\"quote\"\"\"|\"closed\"early|a,b|\u{1}";

fn pass(text: &str, options: &TableOptions, parse: &Parse) -> Pass {
    let raw = Box::new(Cursor::new(text.to_owned()));
    let documents = Documents::new(raw, Path::new("test"), None).unwrap();
    Pass::new(documents.tables(options.clone()), parse).unwrap()
}

/// Describes each document and each error that `read` returns.
fn outcome(mut pass: Pass, read: fn(&mut Pass) -> Result<Option<Text>>) -> Vec<String> {
    let mut open = Open::default();
    let end = loop {
        match read(&mut pass) {
            Ok(Some((number, parsed))) => {
                let line = InputLine { number, ..InputLine::default() };
                pass.reading.add(&mut open, line, parsed).unwrap();
            }
            end => break end.err().map(|error| error.to_string()),
        }
    };
    let batch = open.batch;
    let items = batch.items.iter();
    let items =
        items.map(|it| format!("{}: {}", it.line.number, it.document.as_bytes().escape_ascii()));
    let rejected = batch.rejected.iter().map(|rejection| rejection.to_error().to_string());
    let rounded = format!("{} rounded", batch.rounded);
    items.chain(rejected).chain(end).chain(pass.documents.take_notes()).chain([rounded]).collect()
}

/// Returns the number of compared results.
fn compare(text: &str, options: &TableOptions, parse: &Parse) -> usize {
    let alone = |pass: &mut Pass| pass.documents.next(&mut |text| pass.reading.read(text));
    let expected = outcome(pass(text, options, parse), alone);
    let found = outcome(pass(text, options, parse), Pass::read);
    assert_eq!(found.iter().zip(&expected).find(|(found, expected)| found != expected), None);
    assert_eq!(found.len(), expected.len());
    found.len()
}

fn csv() -> TableOptions {
    TableOptions {
        format: Some(Format::Csv),
        separator: Some(b','),
        decimal: Some(Decimal::Point),
        header: Some(1),
        ..TableOptions::default()
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn a_row_has_the_document_of_its_json(
        kind in select(&TYPES[..]),
        decimal in select(vec![Decimal::Point, Decimal::Comma]),
        numbers in prop::collection::vec("-?[0-9]{1,19}(\\.[0-9]{1,18})?(e[+-][0-9]{1,3})?", 20),
        [rounds, keeps_all, expands_dots] in any::<[bool; 3]>(),
    ) {
        let cells = numbers.iter().map(String::as_str).chain(CELLS.split('|'));
        let rows: String = cells.map(|cell| format!("{cell},x\r\n")).collect();
        let types = vec![("order.value".to_owned(), kind)];
        let options = TableOptions { types, keeps_all, decimal: Some(decimal), ..csv() };
        let parse = Parse { rounds, keeps_all, expands_dots, ..Parse::default() };
        let compared = compare(&format!("order.value,b\r\n{rows}"), &options, &parse);
        prop_assert!(compared > 50);
    }
}

#[test]
fn a_long_table_keeps_its_lines_around_empty_and_broken_rows() {
    let long = "text ".repeat(30);
    let row = |n: usize| match n % 97 {
        11 => "\n".to_owned(),
        23 => "id,note\n".to_owned(),
        37 => format!("{n},too,many\n"),
        41 => format!("{n},\"closed\"early\n"),
        _ if n.is_multiple_of(3) => format!("{n},\"{long}\n{n},inside\n\"\n"),
        _ => format!("{n},{long}\n"),
    };
    let rows: String = (0..9000).map(row).collect();
    let text = format!("id,note\n{rows}note,id\n1,2\n");
    assert!(compare(&text, &csv(), &Parse::default()) > 8500);
    let first = pass(&text, &csv(), &Parse::default()).read_ahead().unwrap();
    assert_eq!(first.map(|(line, _)| line), Some(2), "an ordinary row needs no JSON");
}

#[test]
fn lines_of_json_keep_their_meaning_among_other_layouts() {
    let line = |n: usize| match n % 101 {
        11 => "\n".to_owned(),
        23 => format!("{{\"n\":{n}}} {{\"second\":{n}}}\n"),
        37 => format!("{{\"outer\":[\n{{\"inner\":{n}}},\n{{\"inner\":0}}\n]}}\n"),
        53 => "{\"n\":NaN}\n".to_owned(),
        _ => format!(" {{\"n\":{n},\"text\":\"some words that make the line longer\"}},\n"),
    };
    let text: String = (0..9000).map(line).collect();
    assert!(compare(&text, &TableOptions::default(), &Parse::default()) > 8500);
}
