//! Tests of single columns. `shard/columns/tests` compares the results of queries with and without them.
//! A column stores a number for each row, the *code* of its value. `UNSTORED_CODE` means that the value must
//! be read from the record.

use std::borrow::Cow;

use proptest::prelude::*;

use super::numbers::NumberScale;
use super::numeric_text::TimeNotation;
use super::*;
use crate::doc;
use crate::document::Timestamp;
use crate::query::{EncodedRecord, Target};

fn single_value(value: &Value) -> RowValues<'_> {
    PathValues::One(Cow::Borrowed(value)).into()
}

fn encode_column(values: &[Value]) -> Bytes {
    let mut builder = ColumnBuilder::new(1 << 20);
    let mut bytes = Vec::new();
    values.iter().for_each(|value| builder.push(&single_value(value)));
    builder.finish(&mut bytes);
    bytes.into()
}

/// The column of these values, after checking that it has each of them.
fn build_checked_column(values: &[Value]) -> Column {
    let column = Column::parse(&encode_column(values)).unwrap();
    assert!(column.is_valid());
    for (row, value) in (0..).zip(values) {
        assert!(column.is_consistent_with(row, &single_value(value)), "{value:?}");
        if column.code(row) != UNSTORED_CODE {
            let mut actual = Vec::new();
            let mut expected = Vec::new();
            column.encode_value(column.code(row), &mut actual).unwrap();
            order::encode(value, false, &mut expected);
            assert_eq!(actual, expected, "{value:?}");
        }
    }
    column
}

fn detected_scale(values: &[Value]) -> Option<NumberScale> {
    build_checked_column(values).range_if_only_numbers().map(|numbers| numbers.scale)
}

#[test]
fn numbers_and_times_of_one_notation_need_no_dictionary() {
    let amounts = |whole_as_integers| Some(NumberScale::Amounts { whole_as_integers });
    let same_notation = |text| Some(NumberScale::TimeTexts(TimeNotation::detect(text).unwrap()));
    let decimals = |digits| Some(NumberScale::DecimalTexts { decimals_min: digits });
    let cases: [(&[Value], _); 23] = [
        (&["2026-01-31".into(), "1969-12-31".into()], same_notation("2000-01-01")),
        (&["2026-01-31 12:00:00".into()], same_notation("2000-01-01 00:00:00")),
        (&["2026-01-31 12:00:00.25+01".into()], same_notation("2000-01-01 00:00:00.00+01")),
        (
            &["2026-01-31T12:00:00.25Z".into(), "2026-01-31T12:00:01Z".into()],
            same_notation("2000-01-01T00:00:00Z"),
        ),
        (&["2026-02-30".into()], None),
        (&["12.50".into(), "-0.05".into(), "9000000000000.00".into()], decimals(2)),
        (&["12.25".into(), "12.5".into(), "3".into()], decimals(0)),
        (&["12.50".into(), "12.5".into()], None),
        (&["-0.00".into()], None),
        (&["012.5".into()], None),
        (&["12".into()], None),
        (&[7.into(), Value::Null, (-3).into()], Some(NumberScale::Integers)),
        (&[12.into(), 19.99.into()], amounts(true)),
        (&[12.0.into(), 0.000_001.into()], amounts(false)),
        (&[Timestamp::from_micros(-5).into()], Some(NumberScale::Timestamps)),
        (
            &["2026-01-31T12:00:00Z".into(), "1969-12-31T23:59:59Z".into()],
            same_notation("2000-01-01T00:00:00Z"),
        ),
        (
            &["2026-01-31T12:00:00.250Z".into(), "2026-01-31T12:00:01.000Z".into()],
            same_notation("2000-01-01T00:00:00.000Z"),
        ),
        (
            &["2026-01-31T00:10:00.000001-00:30".into()],
            same_notation("2000-01-01T00:00:00.000000-00:30"),
        ),
        (&["2026-01-31T12:00:00Z".into(), "2026-01-31T12:00:00+00:00".into()], None),
        (&["9999-01-31T12:00:00Z".into()], None),
        (&[12.into(), 12.0.into()], None),
        (&[(1.0 / 3.0).into()], None),
        (&[i64::MIN.into(), 1.into(), i64::MAX.into()], None),
    ];
    for (values, expected) in cases {
        let repeated: Vec<Value> = values.iter().cycle().take(100).cloned().collect();
        assert_eq!(detected_scale(&repeated), expected, "{values:?}");
    }
}

#[test]
fn a_code_has_only_the_bits_that_the_values_need() {
    let seconds =
        (0..4096).map(|index| Timestamp::from_micros((1_800_000_000 + index) * 1_000_000).into());
    assert!(encode_column(&seconds.collect::<Vec<_>>()).len() < 4096 * 13 / 8 + 64);
    let actions = (0..4096).map(|index| format!("action {}", index % 6).into());
    assert!(encode_column(&actions.collect::<Vec<_>>()).len() < 4096 * 3 / 8 + 160);
}

#[test]
fn a_few_exceptions_among_many_numbers_are_left_to_their_records() {
    let mut values: Vec<Value> = (0..1000).map(Value::from).collect();
    values[0] = "unknown".into();
    let built_column = build_checked_column(&values);
    assert!(
        built_column.number_range().is_some() && built_column.range_if_only_numbers().is_none()
    );
    assert_eq!((built_column.code(0), built_column.code(1)), (UNSTORED_CODE, FIRST_VALUE_CODE));
}

#[test]
fn long_values_and_those_without_an_exact_entry_are_left_to_their_records() {
    let values =
        ["x".repeat(300).into(), (-0.0).into(), Value::Array(vec![2.0.into()]), "x".into()];
    let built_column = build_checked_column(&values);
    assert_eq!(
        built_column.codes(&[0, 1, 2, 3]).collect::<Vec<_>>(),
        [UNSTORED_CODE, UNSTORED_CODE, UNSTORED_CODE, FIRST_VALUE_CODE]
    );
    let mut builder = ColumnBuilder::new(7);
    let mut bytes = Vec::new();
    for text in ["a", "b", "c", "a"] {
        builder.push(&single_value(&text.into()));
    }
    builder.finish(&mut bytes);
    let full_column = Column::parse(&bytes.into()).unwrap();
    assert_eq!(
        full_column.codes(&[0, 1, 2, 3]).collect::<Vec<_>>(),
        [FIRST_VALUE_CODE, FIRST_VALUE_CODE + 1, UNSTORED_CODE, FIRST_VALUE_CODE]
    );
}

#[test]
fn the_values_in_arrays_are_kept_and_verified() {
    let documents = [
        doc! { "a": { "n": 1 } },
        doc! { "a": [{ "n": 2 }, 7, {}, { "n": 3 }] },
        doc! { "a": [{ "m": 1 }] },
        doc! { "a": [{ "m": 1 }], "a.n": 4 },
        doc! { "a": vec![doc! { "n": 5 }.to_object(); 9] },
    ];
    let target = Target::parse("a.n").unwrap();
    let provenance = Default::default();
    let record = |document| EncodedRecord { key: "k", seq: 1, time_us: 0, provenance, document };
    let records = documents.each_ref().map(record);
    let values = records.each_ref().map(|record| RowValues::from_record(record, &target).unwrap());
    // There is room for 12 elements.
    let mut builder = ColumnBuilder::new(48);
    let mut bytes = Vec::new();
    values.iter().for_each(|values| builder.push(values));
    builder.finish(&mut bytes);
    let column = Column::parse(&bytes.clone().into()).unwrap();
    assert!(column.is_valid());
    let object_counts: Vec<_> = (0..5).map(|row| column.object_count(row, "a".len())).collect();
    assert_eq!(object_counts, [None, Some(3), Some(0), None, None]);
    assert_eq!(column.flatten(&[1, 4]).rows_with_unstored_values().collect::<Vec<_>>(), [1]);
    for (row, row_values) in (0..4).zip(&values) {
        assert_eq!(
            values.iter().filter(|it| column.is_consistent_with(row, it)).count(),
            1,
            "{row}"
        );
        assert!(column.is_consistent_with(row, row_values), "{row}");
    }
    for (offset, bit) in (0..bytes.len()).flat_map(|offset| (0..8).map(move |bit| (offset, bit))) {
        let mut changed = bytes.clone();
        changed[offset] ^= 1 << bit;
        if let Some(column) = Column::parse(&changed.into()).filter(Column::is_valid) {
            let rows: Vec<RowIndex> = (0..column.row_count() as RowIndex).collect();
            assert!(column.distinct_elements(&rows).0.len() >= rows.len());
        }
    }
}

fn any_value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::Int),
        (-9..9_i64).prop_map(Value::Int),
        (-999..999).prop_map(|cents| Value::Float(f64::from(cents) / 100.0)),
        proptest::num::f64::NORMAL.prop_map(Value::Float),
        "[ab\\x00]{0,3}".prop_map(Value::String),
        "-?[0-9]{1,2}\\.[0-9]{0,7}|20[0-9]{2}-0[1-9]-[0-3][0-9]( 10:00:0[0-9])?"
            .prop_map(Value::String),
        "20[0-9]{2}-0[1-9]-1[0-9]T1[0-9]:00:00(\\.[0-9]{1,9})?(Z|[+-]0[0-9]:30)"
            .prop_map(Value::String),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases::case_count(2500)))]

    #[test]
    fn codes_have_the_order_of_their_values(values in prop::collection::vec(any_value(), 0..8)) {
        let column = build_checked_column(&values);
        let mut stored_codes: Vec<_> = (0..).map(|row| column.code(row)).take(values.len()).zip(&values).collect();
        stored_codes.retain(|(code, _)| *code != UNSTORED_CODE);
        stored_codes.sort_by_key(|(code, _)| *code);
        for order in [ValueOrder::Stored, ValueOrder::Meaning(jiff::tz::TimeZone::UTC)] {
            let is_sorted = stored_codes.is_sorted_by(|a, b| order.compare(a.1, b.1).is_le());
            prop_assert!(is_sorted || !column.has_order(&order));
        }
    }

    #[test]
    fn changed_bytes_are_refused_or_can_be_read(
        values in prop::collection::vec(any_value(), 1..8),
        (offset, mask) in (any::<usize>(), 1..=u8::MAX),
    ) {
        let mut bytes = encode_column(&values).to_vec();
        let offset = offset % bytes.len();
        bytes[offset] ^= mask;
        if let Some(column) = Column::parse(&bytes.into()).filter(Column::is_valid) {
            for code in (0..column.row_count()).map(|row| column.code(row as RowIndex)) {
                let error = column.value(code).err().map(|error| error.code());
                prop_assert!(matches!(error, None | Some(Code::Corrupt)));
            }
        }
    }
}
