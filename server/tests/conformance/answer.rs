//! Results of commands, in the notation of scenarios.

use blockdb::{
    Checked, CheckedAnswer, CommitInfo, Document, Error, Event, Object, Record, Result, Value,
};
use serde::Serialize;

/// The result of a command.
pub enum CommandOutput {
    /// No output.
    Nothing,
    /// One value.
    One(Value),
    /// One value per line.
    Many(Vec<Value>),
}

impl From<Value> for CommandOutput {
    fn from(value: Value) -> CommandOutput {
        CommandOutput::One(value)
    }
}

impl CommandOutput {
    /// Any serializable result.
    pub fn from_serializable(result: &impl Serialize) -> Result<CommandOutput> {
        to_value(result).map(CommandOutput::One)
    }

    /// A list of serializable results, one line each.
    pub fn from_list(result: impl IntoIterator<Item = impl Serialize>) -> Result<CommandOutput> {
        result
            .into_iter()
            .map(|result| to_value(&result))
            .collect::<Result<_>>()
            .map(CommandOutput::Many)
    }

    /// Records, one line each.
    pub fn from_records(records: impl Iterator<Item = Result<Record>>) -> Result<CommandOutput> {
        records
            .take(1000)
            .map(|r| r.map(record_to_value))
            .collect::<Result<_>>()
            .map(CommandOutput::Many)
    }

    /// Formats the result. With `fields`, each line has only these fields.
    pub fn into_lines(self, fields: &[String]) -> Vec<String> {
        let values = match self {
            CommandOutput::Nothing => return Vec::new(),
            CommandOutput::One(value) => vec![value],
            CommandOutput::Many(values) => values,
        };
        let projected = values.into_iter().map(|value| match fields {
            [] => value,
            fields => {
                let selected_fields =
                    fields.iter().map(|name| (name.clone(), field_at_path(&value, name)));
                selected_fields.collect::<Object>().into()
            }
        });
        projected.map(|value| format!("> {}", to_json(value))).collect()
    }
}

/// Converts any serializable value to a document value.
pub fn to_value(result: &impl Serialize) -> Result<Value> {
    let text = serde_json::json!({ "value": result }).to_string();
    Ok(Document::from_json(&text)?.to_object().remove("value").unwrap_or(Value::Null))
}

fn to_json(value: Value) -> String {
    let wrapped: Object = [("v".to_owned(), value)].into_iter().collect();
    let text = Document::from_value(&wrapped).unwrap().to_json();
    text[r#"{"v":"#.len()..text.len() - 1].to_owned()
}

/// Returns one field of a value. `a.b` names a field of a nested object, and `#name` the length of a list.
fn field_at_path(value: &Value, name: &str) -> Value {
    if let Some(name) = name.strip_prefix('#') {
        let item_count = field_at_path(value, name).as_array().map_or(0, <[Value]>::len);
        return Value::Int(item_count as i64);
    }
    let descend = |value: Value, name| {
        value.as_object().and_then(|object| object.get(name)).cloned().unwrap_or(Value::Null)
    };
    name.split('.').fold(value.clone(), descend)
}

/// A record without the fields that differ between runs.
pub fn record_to_value(record: Record) -> Value {
    let mut object = Object::new();
    object.insert("collection", record.collection);
    object.insert("key", record.key);
    object.insert("seq", record.seq as i64);
    object.insert("revision", record.revision as i64);
    if let Some(schema) = record.schema {
        object.insert("schema", schema as i64);
    }
    object.insert("document", record.document.to_object());
    object.into()
}

/// An event: its record and its cursor.
pub fn event_to_value(event: Event) -> Value {
    let mut value = record_to_value(event.record().expect("scenarios wait for records").clone());
    if let Value::Object(value) = &mut value {
        value.insert("cursor", event.cursor);
    }
    value
}

/// The result of checking a receipt.
pub fn checked_receipt_to_value(checked: Checked) -> Value {
    let mut object = Object::new();
    object.insert("collection", checked.collection);
    object.insert("record", record_to_value(checked.record));
    object.insert("size", checked.size as i64);
    object.insert("witnesses", checked.witnesses as i64);
    object.insert("body_matches", checked.body_matches);
    object.insert("cose", checked.cose);
    object.insert("block", checked.block.map_or(Value::Null, |block| (block as i64).into()));
    object.insert("since", checked.since.map_or(Value::Null, Value::from));
    // The sentence contains the id of the database.
    object.insert("replaces", checked.replaces.is_some());
    object.into()
}

/// The result of checking a completeness proof.
pub fn checked_completeness_proof_to_value(checked: CheckedAnswer) -> Result<Value> {
    let mut object = Document::from_json(&checked.to_json())?.to_object();
    object.insert("records", checked.records.into_iter().map(record_to_value).collect::<Vec<_>>());
    Ok(object.into())
}

/// Formats an error and its violations, one line each. If `fields` begins with `code`, returns the code, and then
/// the other fields as one value. `commit` is the commit that the failed call has repeated.
pub fn error_lines(error: &Error, commit: Option<CommitInfo>, fields: &[String]) -> Vec<String> {
    if let Some(("code", other_fields)) = fields.split_first().map(|(it, rest)| (&**it, rest)) {
        let mut lines = vec![format!("! {}", error.code().as_str())];
        if !other_fields.is_empty() {
            let mut object = Object::new();
            object.insert("reason", error.reason().map(|reason| reason.to_string()));
            object.insert("outcome_unknown", error.outcome_unknown());
            object.insert("retryable", error.retryable());
            object.insert("commit", to_value(&commit).unwrap());
            lines.extend(CommandOutput::One(object.into()).into_lines(other_fields));
        }
        return lines;
    }
    let reason = error.reason().map(|reason| format!("/{reason}")).unwrap_or_default();
    let mut lines = vec![format!("! {}{reason} {}", error.code(), error.detail())];
    for violation in error.errors() {
        let mut object = Object::new();
        object.insert("path", violation.path.clone());
        object.insert("rule", violation.rule.clone());
        object.insert("found", violation.found.clone());
        lines.push(format!("> {}", to_json(object.into())));
    }
    lines
}
