//! The message of a warning about skipped values: what happened, an example, and what to write instead.

use super::Subject;
use crate::document::{Timestamp, Value};
use crate::query::decimal::{Decimal, Printed};
use crate::query::filter::unfit::{self, Unfit};
use crate::query::filter::{Test, across};
use crate::query::{Reading, time};

/// The characters of a value that a message shows.
const SHOWN_CHARS_MAX: usize = 60;
const AMOUNTS: &str = "store amounts as numbers, or as texts with a decimal point and no comma";
const FORMAT: &str = "check the setting time_format of the collection";
const AS_TIME: &str = "write the operand like \"2026-03-14T09:30:00Z\"";
const WHOLE_DAYS: &str =
    "they have no time of day, so ask for whole days in the time_zone of the collection";

/// The message for `subject`. `value` is that of one of the `records`.
pub(super) fn sentence(subject: &Subject, records: &str, value: &Value) -> String {
    let field = subject.path.as_str();
    let stored = unfit::stored(&subject.path);
    let stored = stored.as_ref().unwrap_or(&subject.path).as_str();
    let items = value.as_array().unwrap_or(std::slice::from_ref(value));
    let example = items.iter().find(|item| subject.unfit.has(item)).unwrap_or(value);
    let such = shown(example);
    let sign = if subject.is_descending { "-" } else { "" };
    let sorted = format!("{field:?} is sorted by its characters in {records}, such as {such}");
    let has_moment = !Reading::Time.read(example).is_null();
    match &subject.unfit {
        Unfit::For(tests) | Unfit::Elsewhere(tests) => {
            let found = tests.iter().find_map(|test| test.unfit_in(value));
            let such = found.as_ref().map_or(such, |(_, value)| shown(value));
            let advice = found.map(|(test, value)| format!("; {}", of_test(stored, test, &value)));
            let advice = advice.unwrap_or_default();
            format!(
                "the condition on {field:?} cannot compare {records}, with values such as {such}{advice}"
            )
        }
        Unfit::Any => {
            let advice = match subject.path.reading() {
                Some(Reading::Number) => {
                    "it reads only numbers and decimal text such as \"-12.50\"".to_owned()
                }
                _ => name_as_time(stored, example),
            };
            format!("{field} is null in {records}, with values such as {such}; {advice}")
        }
        Unfit::NoTime(_) => {
            format!("{field:?} is not a time in {records}, with values such as {such}; {FORMAT}")
        }
        Unfit::Operand(operand) => format!(
            "the condition on {field:?} cannot compare {records}, because {} is not a time; {AS_TIME}",
            shown(operand)
        ),
        Unfit::Days(_) => format!("{field:?} has no time of day in {records}, so midnight is used"),
        Unfit::Amounts => {
            format!("{sorted}; to sort them as numbers, sort by '{sign}$number({field})'")
        }
        Unfit::Times if has_moment => {
            format!("{sorted}; to sort them as times, sort by '{sign}$time({field})'")
        }
        Unfit::Times => {
            format!(
                "{sorted}; {}, and sort by '{sign}$time({field})'",
                name_as_time(field, example)
            )
        }
        Unfit::OtherTexts => {
            let advice = match Unfit::Times.has(example) {
                true => format!("{}, and use '$time({field})'", name_as_time(field, example)),
                false => format!("to leave them out, use '$number({field})' or '$time({field})'"),
            };
            format!(
                "min and max compare {field:?} by its characters in {records}, such as {such}; {advice}"
            )
        }
    }
}

/// The advice for times that need the settings of the collection.
fn name_as_time(field: &str, value: &Value) -> String {
    let needed = if value.as_str().and_then(time::local).is_some() { "zone" } else { "format" };
    format!(
        "to read them as times, configure the collection with time_field={field} and a time_{needed}"
    )
}

/// What to write so that `test` can compare `value`.
fn of_test(field: &str, test: &Test, value: &Value) -> String {
    let operands = match test {
        Test::Moment(_, _, time) if time.read(value).is_some() => return WHOLE_DAYS.to_owned(),
        Test::Moment(..) => return FORMAT.to_owned(),
        Test::Side(_, operand) => std::slice::from_ref(operand),
        Test::Equals(_) | Test::In(_) => test.listed(),
        _ => return "it searches texts, so use a range with $gte and $lt instead".to_owned(),
    };
    let fits = |other: &Value| match test {
        Test::Side(side, _) => Test::Side(*side, other.clone()).unfit_in(value).is_none(),
        _ => Test::Equals(other.clone()).accepts(value),
    };
    let has_time = operands.iter().any(|it| Unfit::Times.has(it) || it.as_timestamp().is_some());
    let is_moment = !Reading::Time.read(value).is_null();
    // No single timestamp can replace a whole day.
    let mut spans = operands.iter().filter_map(Value::as_str).filter_map(time::local_span);
    let has_day = spans.any(|(first, last)| first < last);
    let is_iso = |it: &Value| it.as_str().and_then(time::split_local).is_some();
    let has_iso = operands.iter().any(|it| is_iso(it) || it.as_timestamp().is_some());
    match operands.iter().flat_map(other_forms).find(fits) {
        None if is_iso(value) && !has_iso => AS_TIME.to_owned(),
        _ if has_day && value.as_timestamp().is_some() => format!(
            "a day has no time zone, so give times with an offset, or configure the collection with time_field={field} and a time_zone"
        ),
        _ if Unfit::Times.has(value) && !is_moment => name_as_time(field, value),
        Some(other) => format!("write the operand as {}", json(&other)),
        None if has_time && is_moment => format!("name the field as \"$time({field})\""),
        None if has_time => name_as_time(field, value),
        None if value.as_str().is_some() => AMOUNTS.to_owned(),
        None => format!("they have the type {}", value.type_name()),
    }
}

/// The operand in other types, the most helpful first.
fn other_forms(operand: &Value) -> Vec<Value> {
    let mut forms = Vec::new();
    if let Some(decimal) = Decimal::of(operand, &mut Printed::default()) {
        forms.extend(decimal.exact().filter(|_| operand.as_str().is_some()));
        forms.push(across::decimal_operand(&decimal));
    }
    match operand {
        Value::Bool(flag) => forms.extend(unfit::spellings(*flag)),
        Value::String(text) => {
            forms.extend(unfit::flag_of(text));
            // A time, with or without an offset, a day, a month or a year.
            let ends = ["", "Z", "T00:00Z", "-01T00:00Z", "-01-01T00:00Z"];
            let time =
                ends.iter().find_map(|end| Timestamp::parse_loosely(&format!("{text}{end}")));
            forms.extend(time.map(Value::Timestamp));
        }
        _ => {}
    }
    forms.extend(Some(Reading::Time.read(operand)).filter(|it| !it.is_null() && it != operand));
    forms
}

fn json(value: &Value) -> String {
    serde_json::to_string(value).unwrap_or_else(|_| value.type_name().to_owned())
}

/// A value as JSON for a message. A long one is shortened.
pub(in super::super) fn shown(value: &Value) -> String {
    let text = json(value);
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((cut, _)) => format!("{}…", &text[..cut]),
        None => text,
    }
}
