//! Tests of single columns. `shard/columns/tests` compares the results of queries with and without them.

use std::borrow::Cow;

use proptest::prelude::*;

use super::numbers::Scale;
use super::*;
use crate::document::Timestamp;

fn bytes_of(values: &[Value]) -> Bytes {
    let (mut builder, mut bytes) = (Builder::new(1 << 20), Vec::new());
    values.iter().for_each(|value| builder.push(&Reached::One(Cow::Borrowed(value))));
    builder.finish(&mut bytes);
    bytes.into()
}

/// The column of these values, after checking that it has each of them.
fn column(values: &[Value]) -> Column {
    let column = Column::parse(&bytes_of(values)).unwrap();
    assert!(column.is_sound());
    for (row, value) in (0..).zip(values) {
        assert!(column.has(row, &Reached::One(Cow::Borrowed(value))), "{value:?}");
        if column.code(row) != OTHER {
            let (mut found, mut expected) = (Vec::new(), Vec::new());
            column.encode(column.code(row), &mut found).unwrap();
            order::encode(value, false, &mut expected);
            assert_eq!(found, expected, "{value:?}");
        }
    }
    column
}

fn scale(values: &[Value]) -> Option<Scale> {
    column(values).only_numbers().map(|numbers| numbers.scale)
}

#[test]
fn numbers_and_times_of_one_notation_need_no_list() {
    let amounts = |are_whole_ones_integers| Some(Scale::Amounts { are_whole_ones_integers });
    let texts = |digits, offset_minutes| Some(Scale::Texts { digits, offset_minutes });
    let cases: [(&[Value], _); 12] = [
        (&[7.into(), Value::Null, (-3).into()], Some(Scale::Integers)),
        (&[12.into(), 19.99.into()], amounts(true)),
        (&[12.0.into(), 0.000_001.into()], amounts(false)),
        (&[Timestamp::from_micros(-5).into()], Some(Scale::Timestamps)),
        (&["2026-01-31T12:00:00Z".into(), "1969-12-31T23:59:59Z".into()], texts(0, None)),
        (&["2026-01-31T12:00:00.250Z".into(), "2026-01-31T12:00:01.000Z".into()], texts(3, None)),
        (&["2026-01-31T00:10:00.000001-00:30".into()], texts(6, Some(-30))),
        (&["2026-01-31T12:00:00Z".into(), "2026-01-31T12:00:00+00:00".into()], None),
        (&["9999-01-31T12:00:00Z".into()], None),
        (&[12.into(), 12.0.into()], None),
        (&[(1.0 / 3.0).into()], None),
        (&[i64::MIN.into(), 1.into(), i64::MAX.into()], None),
    ];
    for (values, expected) in cases {
        let repeated: Vec<Value> = values.iter().cycle().take(100).cloned().collect();
        assert_eq!(scale(&repeated), expected, "{values:?}");
    }
}

#[test]
fn a_code_has_only_the_bits_that_the_values_need() {
    let seconds =
        (0..4096).map(|at| Timestamp::from_micros((1_800_000_000 + at) * 1_000_000).into());
    assert!(bytes_of(&seconds.collect::<Vec<_>>()).len() < 4096 * 13 / 8 + 64);
    let actions = (0..4096).map(|at| format!("action {}", at % 6).into());
    assert!(bytes_of(&actions.collect::<Vec<_>>()).len() < 4096 * 3 / 8 + 160);
}

#[test]
fn a_few_exceptions_among_many_numbers_are_left_to_their_records() {
    let mut values: Vec<Value> = (0..1000).map(Value::from).collect();
    values[0] = "unknown".into();
    let found = column(&values);
    assert!(found.numbers().is_some() && found.only_numbers().is_none());
    assert_eq!((found.code(0), found.code(1)), (OTHER, FIRST));
}

#[test]
fn long_values_and_those_without_an_exact_entry_are_left_to_their_records() {
    let values =
        ["x".repeat(300).into(), (-0.0).into(), Value::Array(vec![2.0.into()]), "x".into()];
    let found = column(&values);
    assert_eq!(found.codes(&[0, 1, 2, 3]).collect::<Vec<_>>(), [OTHER, OTHER, OTHER, FIRST]);
    let (mut builder, mut bytes) = (Builder::new(7), Vec::new());
    for text in ["a", "b", "c", "a"] {
        builder.push(&Reached::One(Cow::Owned(text.into())));
    }
    builder.finish(&mut bytes);
    let full = Column::parse(&bytes.into()).unwrap();
    assert_eq!(full.codes(&[0, 1, 2, 3]).collect::<Vec<_>>(), [FIRST, FIRST + 1, OTHER, FIRST]);
}

fn any_value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::Int),
        (-9..9_i64).prop_map(Value::Int),
        (-999..999).prop_map(|cents| Value::Float(f64::from(cents) / 100.0)),
        proptest::num::f64::NORMAL.prop_map(Value::Float),
        "[ab\\x00]{0,3}".prop_map(Value::String),
        "20[0-9]{2}-0[1-9]-1[0-9]T1[0-9]:00:00(\\.[0-9]{1,9})?(Z|[+-]0[0-9]:30)"
            .prop_map(Value::String),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases::cases(2500)))]

    #[test]
    fn codes_have_the_order_of_their_values(values in prop::collection::vec(any_value(), 0..8)) {
        let column = column(&values);
        let mut known: Vec<_> = (0..).map(|row| column.code(row)).take(values.len()).zip(&values).collect();
        known.retain(|(code, _)| *code != OTHER);
        known.sort_by_key(|(code, _)| *code);
        prop_assert!(known.is_sorted_by(|a, b| order::compare(a.1, b.1).is_le()));
    }

    #[test]
    fn changed_bytes_are_refused_or_can_be_read(
        values in prop::collection::vec(any_value(), 1..8),
        (at, mask) in (any::<usize>(), 1..=u8::MAX),
    ) {
        let mut bytes = bytes_of(&values).to_vec();
        let at = at % bytes.len();
        bytes[at] ^= mask;
        if let Some(column) = Column::parse(&bytes.into()).filter(Column::is_sound) {
            for code in (0..column.rows()).map(|row| column.code(row as Row)) {
                let error = column.value(code).err().map(|error| error.code());
                prop_assert!(matches!(error, None | Some(Code::Corrupt)));
            }
        }
    }
}
