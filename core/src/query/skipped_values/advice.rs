//! The message of a warning about skipped values: what happened, an example, and what to write instead.

use super::WarningProbe;
use crate::document::{Timestamp, Value};
use crate::query::decimal::{Decimal, NumberBuffer};
use crate::query::filter::type_mismatch::{self, TypeMismatch};
use crate::query::filter::{ValueTest, coercion};
use crate::query::{Coercion, event_time};

/// The characters of a value that a message shows.
const SHOWN_CHARS_MAX: usize = 60;
const AMOUNTS_ADVICE: &str =
    "store amounts as numbers, or as texts with a decimal point and no comma";
const TIME_FORMAT_ADVICE: &str = "check the setting time_format of the collection";
const TIME_OPERAND_ADVICE: &str = "write the operand like \"2026-03-14T09:30:00Z\"";
const WHOLE_DAYS_ADVICE: &str = "they have no time of day, so ask for whole days";

/// The message for `probe`, the query that has counted the skipped values of one field. `record_count_text`
/// says in how many records they occur, and `value` is one of them.
pub(super) fn warning_message(
    probe: &WarningProbe,
    record_count_text: &str,
    value: &Value,
) -> String {
    let field = probe.path.as_str();
    let stored_path = type_mismatch::unconverted_path(&probe.path);
    let stored_path = stored_path.as_ref().unwrap_or(&probe.path).as_str();
    let items = value.as_array().unwrap_or(std::slice::from_ref(value));
    let example = items.iter().find(|item| probe.mismatch.matches_value(item)).unwrap_or(value);
    let example_text = short_json(example);
    match &probe.mismatch {
        TypeMismatch::IncomparableBy(tests) | TypeMismatch::OutsideTestRanges(tests) => {
            let mismatch = tests.iter().find_map(|test| test.find_mismatch(value));
            let example_text =
                mismatch.as_ref().map_or(example_text, |(_, value)| short_json(value));
            let advice = mismatch
                .map(|(test, value)| format!("; {}", operand_advice(stored_path, test, &value)));
            let advice = advice.unwrap_or_default();
            format!(
                "the condition on {field:?} cannot compare {record_count_text}, with values such as {example_text}{advice}"
            )
        }
        TypeMismatch::AllValues => {
            let advice = match probe.path.conversion() {
                Some(Coercion::Number) => {
                    "it reads only numbers and decimal text such as \"-12.50\"".to_owned()
                }
                _ => time_field_advice(stored_path, example),
            };
            format!(
                "{field} is null in {record_count_text}, with values such as {example_text}; {advice}"
            )
        }
        TypeMismatch::InvalidTime(_) => {
            format!(
                "{field:?} is not a time in {record_count_text}, with values such as {example_text}; {TIME_FORMAT_ADVICE}"
            )
        }
        TypeMismatch::InvalidOperand(operand) => format!(
            "the condition on {field:?} cannot compare {record_count_text}, because {} is not a time; {TIME_OPERAND_ADVICE}",
            short_json(operand)
        ),
        TypeMismatch::DateOnly(_) => {
            format!("{field:?} has no time of day in {record_count_text}, so midnight is used")
        }
        TypeMismatch::SortedApart => format!(
            "{field:?} is sorted after all amounts in {record_count_text}, such as {example_text}; to sort all values by \
             their characters, sort by \"$text({field})\""
        ),
        TypeMismatch::UnreadableTexts => {
            let advice = match is_time_text(example) {
                true => time_field_advice(field, example),
                false => AMOUNTS_ADVICE.to_owned(),
            };
            format!(
                "{field:?} is ordered by its characters in {record_count_text}, such as {example_text}; {advice}"
            )
        }
    }
}

/// Whether a value is a time as text, in any notation.
fn is_time_text(value: &Value) -> bool {
    value.as_str().is_some_and(|text| {
        event_time::split_local_time(text).is_some() || event_time::starts_with_year_last_date(text)
    })
}

/// The advice for times that need the settings of the collection.
fn time_field_advice(field: &str, value: &Value) -> String {
    let setting = if value.as_str().and_then(event_time::parse_local_time).is_some() {
        "zone"
    } else {
        "format"
    };
    format!(
        "to read them as times, configure the collection with time_field={field} and a time_{setting}"
    )
}

/// What to write so that `test` can compare `value`.
fn operand_advice(field: &str, test: &ValueTest, value: &Value) -> String {
    let operands = match test {
        ValueTest::Moment(_, _, event_time_reader) if event_time_reader.read(value).is_some() => {
            return WHOLE_DAYS_ADVICE.to_owned();
        }
        ValueTest::Moment(..) => return TIME_FORMAT_ADVICE.to_owned(),
        ValueTest::Bound(bound) if bound.compare_meaning(value).is_some() => {
            return WHOLE_DAYS_ADVICE.to_owned();
        }
        ValueTest::Bound(bound) => {
            let written = ValueTest::Compare(bound.op, bound.operand.clone());
            return operand_advice(field, &written, value);
        }
        ValueTest::InPeriods(periods) if periods.contains_time_text(value) => {
            return format!("to find the times within it, name the field as \"$time({field})\"");
        }
        ValueTest::Compare(_, operand) => std::slice::from_ref(operand),
        ValueTest::Equals(_) | ValueTest::In(_) | ValueTest::InPeriods(_) => {
            test.equality_operands()
        }
        _ => return "it searches texts, so use a range with $gte and $lt instead".to_owned(),
    };
    let can_compare = |other: &Value| match test {
        ValueTest::Compare(op, _) => {
            ValueTest::Compare(*op, other.clone()).find_mismatch(value).is_none()
        }
        _ => ValueTest::Equals(other.clone()).accepts(value),
    };
    let has_time = operands.iter().any(|it| is_time_text(it) || it.as_timestamp().is_some());
    let is_time = !Coercion::Time.coerce(value).is_null();
    let is_iso = |it: &Value| it.as_str().and_then(event_time::split_local_time).is_some();
    let has_iso = operands.iter().any(|it| is_iso(it) || it.as_timestamp().is_some());
    match operands.iter().flat_map(operand_alternatives).find(can_compare) {
        None if is_iso(value) && !has_iso => TIME_OPERAND_ADVICE.to_owned(),
        _ if is_time_text(value) && !is_time => time_field_advice(field, value),
        Some(other) => format!("write the operand as {}", to_json(&other)),
        None if has_time && is_time => format!("name the field as \"$time({field})\""),
        None if has_time => time_field_advice(field, value),
        None if value.as_str().is_some() => AMOUNTS_ADVICE.to_owned(),
        None => format!("they have the type {}", value.type_name()),
    }
}

/// The operand in other types, the most helpful first.
fn operand_alternatives(operand: &Value) -> Vec<Value> {
    let mut alternatives = Vec::new();
    if let Some(decimal) = Decimal::from_value(operand, &mut NumberBuffer::default()) {
        alternatives.extend(decimal.to_exact_number().filter(|_| operand.as_str().is_some()));
        alternatives.push(coercion::decimal_operand(&decimal));
    }
    match operand {
        Value::Bool(flag) => alternatives.extend(type_mismatch::bool_spellings(*flag)),
        Value::String(text) => {
            alternatives.extend(type_mismatch::parse_bool(text));
            // A time, with or without an offset, a day, a month or a year.
            let suffixes = ["", "Z", "T00:00Z", "-01T00:00Z", "-01-01T00:00Z"];
            let time =
                suffixes.iter().find_map(|end| Timestamp::parse_loosely(&format!("{text}{end}")));
            alternatives.extend(time.map(Value::Timestamp));
        }
        _ => {}
    }
    alternatives
        .extend(Some(Coercion::Time.coerce(operand)).filter(|it| !it.is_null() && it != operand));
    alternatives
}

fn to_json(value: &Value) -> String {
    serde_json::to_string(value).unwrap_or_else(|_| value.type_name().to_owned())
}

/// A value as JSON for a message. A long one is shortened.
pub(in super::super) fn short_json(value: &Value) -> String {
    let text = to_json(value);
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((cut_offset, _)) => format!("{}…", &text[..cut_offset]),
        None => text,
    }
}
