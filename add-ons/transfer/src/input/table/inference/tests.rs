//! Tests of the types that columns get from their values.

use super::*;

/// The columns, and the notes about them.
type Inferred = (Vec<Column>, Vec<String>);

fn infer_columns(columns: &[&[&str]], separator: u8, options: &TableOptions) -> Result<Inferred> {
    let names = (0..columns.len()).map(|index| Some(format!("c{index}"))).collect();
    let evidence: Vec<ColumnEvidence> = columns
        .iter()
        .map(|values| {
            let mut evidence = ColumnEvidence::default();
            for (line, value) in (2..).zip(*values) {
                evidence.add(line, value);
            }
            evidence
        })
        .collect();
    let notation = FieldNotation::Quoted;
    let dialect = Dialect { separator, line_end: b'\n', notation, skips_space: false };
    let mut notes = Vec::new();
    Ok((infer_column_types(names, &evidence, dialect, None, options, None, &mut notes)?, notes))
}

fn kinds(columns: &[&[&str]]) -> Vec<ColumnType> {
    let (columns, _) = infer_columns(columns, b';', &TableOptions::default()).unwrap();
    columns.iter().map(|column| column.kind).collect()
}

#[test]
fn all_values_of_a_column_decide() {
    let cases: [(&[&str], ColumnType); 12] = [
        (&["1", "-2", ""], ColumnType::Number),
        (&["12.50", "1200.00", "7.00", "5"], ColumnType::Number),
        (&["12.5", "0.125"], ColumnType::Number),
        (&["1.9", "1.10"], ColumnType::Text),
        (&["123", "007"], ColumnType::Text),
        (&["49301234", "+49301234"], ColumnType::Text),
        (&["1", "99999999999999999999"], ColumnType::Text),
        (&["true", "FALSE"], ColumnType::Bool),
        (&["true", "1"], ColumnType::Text),
        (&["12", "12a"], ColumnType::Text),
        (&["", " "], ColumnType::Text),
        (&["2026-03-04T09:30:00Z"], ColumnType::Text),
    ];
    for (values, expected) in cases {
        assert_eq!(kinds(&[values]), [expected], "{values:?}");
    }
    assert_eq!(kinds(&[&["2,5", "1,234"], &["a"]]), [ColumnType::Number, ColumnType::Text]);
}

#[test]
fn numbers_that_can_be_read_in_two_ways_are_refused() {
    let options = TableOptions::default();
    let tables: [(&[&[&str]], u8); 5] = [
        (&[&["1,234", "5"]], b';'),
        (&[&["1,234", "5"]], b','),
        (&[&["1.234", "5"]], b';'),
        (&[&["2,5"], &["1.234", "12.345"]], b';'),
        (&[&["3,5", "7,12"]], b','),
    ];
    for (columns, separator) in tables {
        let error = infer_columns(columns, separator, &options).err().unwrap();
        assert!(error.detail().contains("--decimal"), "{error}");
    }
    // A declared column can also have other values.
    let types = vec![("c0".to_owned(), ColumnType::Float)];
    let options = TableOptions { types, ..TableOptions::default() };
    assert!(infer_columns(&[&["1,234", "n/a"]], b';', &options).is_err());
    let (columns, _) = infer_columns(&[&["1.234.567,89", "n/a"]], b';', &options).unwrap();
    assert_eq!(columns[0].decimal, DecimalSeparator::Comma);
    for decimal in [DecimalSeparator::Point, DecimalSeparator::Comma] {
        let options = TableOptions { decimal: Some(decimal), ..TableOptions::default() };
        let kind = infer_columns(&[&["1,234", "5"]], b';', &options).unwrap().0[0].kind;
        assert_eq!(kind, ColumnType::Number);
    }
    // Decimal points elsewhere decide.
    assert_eq!(kinds(&[&["2.5"], &["1,234"]]), [ColumnType::Number, ColumnType::Number]);
    assert_eq!(kinds(&[&["0.125", "1.234"]]), [ColumnType::Number]);
    let (columns, _) = infer_columns(&[&["1.234"]], b',', &TableOptions::default()).unwrap();
    assert_eq!(columns[0].kind, ColumnType::Number);
}

#[test]
fn a_column_keeps_its_type_in_later_files() {
    let options = TableOptions::default();
    let kind =
        |values: &[&str]| infer_columns(&[values], b',', &options.clone()).unwrap().0[0].kind;
    assert_eq!(kind(&[""]), ColumnType::Text);
    assert_eq!(kind(&["01234", "12345"]), ColumnType::Text);
    assert_eq!(kind(&["12345"]), ColumnType::Text);
    let _types =
        options.known.set_stored_types_loader(|| [("c1".to_owned(), ColumnType::Number)].into());
    let two_columns = infer_columns(&[&["1"], &["n/a"]], b',', &options).unwrap();
    assert_eq!(two_columns.0[1].kind, ColumnType::Number);
}

#[test]
fn amounts_are_numbers_but_codes_are_not() {
    for amounts in [
        "12.50|1,200.00",
        "$5|--",
        "1'200.00",
        "7,5|1 200,00",
        "(4.50)|+3",
        "-1.5|2.50",
        "5.00 DR|1,23,456.00 CR",
    ] {
        assert_eq!(
            kinds(&[&Vec::from_iter(amounts.split('|'))]),
            [ColumnType::Number],
            "{amounts}"
        );
    }
    for codes in
        ["192.168.100.200", "123 456 789", "01.02|11.02", "(12)", "12E5", "5%", "-", "$5|€5", "18+"]
    {
        assert_eq!(kinds(&[&Vec::from_iter(codes.split('|'))]), [ColumnType::Text], "{codes}");
    }
}
