//! A pass (one reading of an input) with workers gives the same documents, lines and messages as a reader
//! that parses each text in JSON by itself.

use std::io::Cursor;
use std::path::Path;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;
use crate::input::{ColumnType, DecimalSeparator, InputFormat, TableOptions};

const TYPES: [ColumnType; 6] = [
    ColumnType::Text,
    ColumnType::Int,
    ColumnType::Float,
    ColumnType::Bool,
    ColumnType::Timestamp,
    ColumnType::Number,
];
/// Cells of each type, and those at its limits. A bar separates them.
const CELLS: &str = "| |0|-0|-0.0|7|007|12.50|12.0|\"1,234.5\"|\"12,5\"|1e+3|1E-400|1e+400|0.30000000000000004|\
    12345678901234567.89|9223372036854775807|9223372036854775808|($8.00)|NULL|\\N|true|no|'=1|é😀|\u{feff}x|\
    2026-03-04 10:30:00+01|1772616600|\"two\nlines\"|\"a \"\"quote\"\"\"|\"closed\"early|a,b|\u{1}";

fn open_pass(text: &str, options: &TableOptions, parse_options: &ParseOptions) -> InputReader {
    let raw = Box::new(Cursor::new(text.to_owned()));
    let documents = DocumentReader::new(raw, Path::new("test"), None).unwrap();
    InputReader::new(documents.with_table_options(options.clone()), parse_options).unwrap()
}

/// Describes each document and each error that `read` returns.
fn describe_results(
    mut pass: InputReader,
    read: fn(&mut InputReader) -> Result<Option<NumberedText>>,
) -> Vec<String> {
    let mut open_batch = OpenBatch::default();
    let final_error = loop {
        match read(&mut pass) {
            Ok(Some((number, parsed))) => {
                let line = InputLine { number, ..InputLine::default() };
                pass.parser.add(&mut open_batch, line, parsed).unwrap();
            }
            end => break end.err().map(|error| error.to_string()),
        }
    };
    let batch = open_batch.batch;
    let items = batch.items.iter();
    let items =
        items.map(|it| format!("{}: {}", it.line.number, it.document.as_bytes().escape_ascii()));
    let rejected = batch.rejected.iter().map(|rejection| rejection.to_error().to_string());
    let rounded_summary = format!("{} rounded", batch.rounded_count);
    items
        .chain(rejected)
        .chain(final_error)
        .chain(pass.reader.take_user_messages())
        .chain([rounded_summary])
        .collect()
}

/// Returns the number of compared results.
fn assert_same_as_sequential(
    text: &str,
    options: &TableOptions,
    parse_options: &ParseOptions,
) -> usize {
    let read_sequentially =
        |pass: &mut InputReader| pass.reader.next(&mut |text| pass.parser.parse_text(text));
    let expected = describe_results(open_pass(text, options, parse_options), read_sequentially);
    let actual = describe_results(open_pass(text, options, parse_options), InputReader::read);
    assert_eq!(actual.iter().zip(&expected).find(|(actual, expected)| actual != expected), None);
    assert_eq!(actual.len(), expected.len());
    actual.len()
}

fn csv_options() -> TableOptions {
    TableOptions {
        format: Some(InputFormat::Csv),
        separator: Some(b','),
        decimal: Some(DecimalSeparator::Point),
        header_line: Some(1),
        ..TableOptions::default()
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn a_row_has_the_document_of_its_json(
        kind in select(&TYPES[..]),
        decimal in select(vec![DecimalSeparator::Point, DecimalSeparator::Comma]),
        numbers in prop::collection::vec("-?[0-9]{1,19}(\\.[0-9]{1,18})?(e[+-][0-9]{1,3})?", 20),
        [rounds, keeps_all, expands_dots] in any::<[bool; 3]>(),
    ) {
        let cells = numbers.iter().map(String::as_str).chain(CELLS.split('|'));
        let rows: String = cells.map(|cell| format!("{cell},x\r\n")).collect();
        let types = vec![("order.value".to_owned(), kind)];
        let options = TableOptions { types, keeps_all, decimal: Some(decimal), ..csv_options() };
        let parse_options = ParseOptions { rounds_decimals: rounds, rewrites_unstorable_values: keeps_all, expands_dots, ..ParseOptions::default() };
        let compared = assert_same_as_sequential(&format!("order.value,b\r\n{rows}"), &options, &parse_options);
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
    assert!(assert_same_as_sequential(&text, &csv_options(), &ParseOptions::default()) > 8500);
    let first =
        open_pass(&text, &csv_options(), &ParseOptions::default()).next_read_ahead_row().unwrap();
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
    assert!(
        assert_same_as_sequential(&text, &TableOptions::default(), &ParseOptions::default()) > 8500
    );
}
