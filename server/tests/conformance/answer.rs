//! Results of commands, in the notation of scenarios.

use blockdb::{Checked, CheckedAnswer, Document, Error, Event, Object, Record, Result, Value};
use serde::Serialize;

/// The result of a command.
pub enum Answer {
    /// No output.
    Nothing,
    /// One value.
    One(Value),
    /// One value per line.
    Many(Vec<Value>),
}

impl From<Value> for Answer {
    fn from(value: Value) -> Answer {
        Answer::One(value)
    }
}

impl Answer {
    /// Any serializable result.
    pub fn of(told: &impl Serialize) -> Result<Answer> {
        value(told).map(Answer::One)
    }

    /// A list of serializable results, one line each.
    pub fn each(told: impl IntoIterator<Item = impl Serialize>) -> Result<Answer> {
        told.into_iter().map(|told| value(&told)).collect::<Result<_>>().map(Answer::Many)
    }

    /// Records, one line each.
    pub fn records(records: impl Iterator<Item = Result<Record>>) -> Result<Answer> {
        records.take(1000).map(|r| r.map(record)).collect::<Result<_>>().map(Answer::Many)
    }

    /// Formats the result. With `fields`, each line has only these fields.
    pub fn lines(self, fields: &[String]) -> Vec<String> {
        let values = match self {
            Answer::Nothing => return Vec::new(),
            Answer::One(value) => vec![value],
            Answer::Many(values) => values,
        };
        let shown = values.into_iter().map(|value| match fields {
            [] => value,
            fields => {
                let named = fields.iter().map(|name| (name.clone(), field(&value, name)));
                named.collect::<Object>().into()
            }
        });
        shown.map(|value| format!("> {}", json(value))).collect()
    }
}

/// Converts any serializable value to a document value.
pub fn value(told: &impl Serialize) -> Result<Value> {
    let text = serde_json::json!({ "value": told }).to_string();
    Ok(Document::from_json(&text)?.to_object().remove("value").unwrap_or(Value::Null))
}

fn json(value: Value) -> String {
    let wrapped: Object = [("v".to_owned(), value)].into_iter().collect();
    let text = Document::from_value(&wrapped).unwrap().to_json();
    text[r#"{"v":"#.len()..text.len() - 1].to_owned()
}

/// Returns one field of a value. `a.b` names a field of a nested object, and `#name` the length of a list.
fn field(value: &Value, name: &str) -> Value {
    if let Some(name) = name.strip_prefix('#') {
        let items = field(value, name).as_array().map_or(0, <[Value]>::len);
        return Value::Int(items as i64);
    }
    let reach = |value: Value, name| {
        value.as_object().and_then(|object| object.get(name)).cloned().unwrap_or(Value::Null)
    };
    name.split('.').fold(value.clone(), reach)
}

/// A record without the fields that differ between runs.
pub fn record(record: Record) -> Value {
    let mut shown = Object::new();
    shown.insert("collection", record.collection);
    shown.insert("key", record.key);
    shown.insert("seq", record.seq as i64);
    shown.insert("revision", record.revision as i64);
    if let Some(schema) = record.schema {
        shown.insert("schema", schema as i64);
    }
    shown.insert("document", record.document.to_object());
    shown.into()
}

/// An event: its record and its cursor.
pub fn event(event: Event) -> Value {
    let mut shown = record(event.record);
    if let Value::Object(shown) = &mut shown {
        shown.insert("cursor", event.cursor);
    }
    shown
}

/// The result of checking a receipt.
pub fn checked(checked: Checked) -> Value {
    let mut shown = Object::new();
    shown.insert("collection", checked.collection);
    shown.insert("record", record(checked.record));
    shown.insert("size", checked.size as i64);
    shown.insert("witnesses", checked.witnesses as i64);
    shown.insert("body_matches", checked.body_matches);
    shown.insert("cose", checked.cose);
    shown.insert("block", checked.block.map_or(Value::Null, |block| (block as i64).into()));
    shown.insert("since", checked.since.map_or(Value::Null, Value::from));
    // The sentence contains the id of the database.
    shown.insert("replaces", checked.replaces.is_some());
    shown.into()
}

/// The result of checking an answer.
pub fn checked_answer(checked: CheckedAnswer) -> Result<Value> {
    let mut shown = Document::from_json(&checked.to_json())?.to_object();
    shown.insert("records", checked.records.into_iter().map(record).collect::<Vec<_>>());
    Ok(shown.into())
}

/// Formats an error and its violations, one line each. If `fields` is only `code`, returns only the code.
pub fn refused(error: &Error, fields: &[String]) -> Vec<String> {
    if fields == ["code"] {
        return vec![format!("! {}", error.code().as_str())];
    }
    let reason = error.reason().map(|reason| format!("/{reason}")).unwrap_or_default();
    let mut lines = vec![format!("! {}{reason} {}", error.code(), error.detail())];
    for violation in error.errors() {
        let mut shown = Object::new();
        shown.insert("path", violation.path.clone());
        shown.insert("rule", violation.rule.clone());
        shown.insert("found", violation.found.clone());
        lines.push(format!("> {}", json(shown.into())));
    }
    lines
}
