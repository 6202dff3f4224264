//! Finds the records that a filter misses because their values have another type: 500 next to "500", or timestamps next to
//! times as text. A legal hold must not leave them out silently.

use crate::api::collection::Collection;
use crate::collection::query::Reading;
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::Result;

/// The records that a hold misses only because of a type.
#[derive(Clone, Debug)]
pub struct Missed {
    /// Their number, with all revisions.
    pub records: u64,
    /// The key of one of them.
    pub key: String,
    /// A filter that also matches them.
    pub filter: Document,
}

/// The records that a hold with these keys and this filter misses. `None` if there are none.
pub fn missed(collection: &Collection, keys: &[&str], filter: &Object) -> Result<Option<Missed>> {
    let wider = widened(filter);
    if wider == *filter {
        return Ok(None);
    }
    let keys = Value::Array(keys.iter().map(|key| Value::from(*key)).collect());
    let others = [wider.clone(), one("$not", filter.clone()), one("$key", one("$nin", keys))];
    let find = collection.find(joined("$and", others))?.all_revisions(true);
    let Some(first) = find.clone().first()? else { return Ok(None) };
    let filter = Document::from_value(&wider)?;
    Ok(Some(Missed { records: find.count()?, key: first.key, filter }))
}

fn one(name: &str, value: impl Into<Value>) -> Object {
    let mut object = Object::new();
    object.insert(name, value.into());
    object
}

fn joined(operator: &str, filters: impl IntoIterator<Item = Object>) -> Object {
    one(operator, Value::Array(filters.into_iter().map(Value::Object).collect()))
}

/// The filter in which each condition also matches with operands of the other type. Negations remain.
fn widened(filter: &Object) -> Object {
    let (mut parts, mut is_wider) = (Vec::new(), false);
    for (name, value) in filter.iter() {
        let own = one(name, value.clone());
        let part = match (name, value) {
            ("$and" | "$or", Value::Array(filters)) => {
                joined(name, filters.iter().filter_map(Value::as_object).map(widened))
            }
            _ if name.starts_with('$') => own.clone(),
            _ => match converted(value, false) {
                other if other == *value => own.clone(),
                other => joined("$or", [own.clone(), one(name, other)]),
            },
        };
        is_wider |= part != own;
        parts.push(part);
    }
    match parts.len() {
        _ if !is_wider => filter.clone(),
        1 => parts.remove(0),
        _ => joined("$and", parts),
    }
}

/// A condition or an operand in the other type. A range with a number already matches decimal text.
fn converted(value: &Value, is_range: bool) -> Value {
    match value {
        Value::Object(condition) => {
            let mut other = Object::new();
            for (name, operand) in condition.iter() {
                let operand = match name {
                    "$gt" | "$gte" | "$lt" | "$lte" => converted(operand, true),
                    "$eq" | "$in" | "$all" | "$elemMatch" => converted(operand, false),
                    _ if name.starts_with('$') => operand.clone(),
                    _ => converted(operand, false),
                };
                other.insert(name, operand);
            }
            Value::Object(other)
        }
        Value::Array(items) => {
            Value::Array(items.iter().map(|it| converted(it, is_range)).collect())
        }
        Value::Int(number) if !is_range => Value::String(number.to_string()),
        Value::Float(number) if !is_range => Value::String(number.to_string()),
        Value::Bool(flag) if !is_range => Value::String(flag.to_string()),
        Value::String(text) => {
            // A month, a day, or a time with or without an offset.
            let time = ["", "Z", "T00:00Z", "-01T00:00Z"]
                .iter()
                .find_map(|end| Timestamp::parse_loosely(&format!("{text}{end}")));
            let number = Some(Reading::Number.read(value)).filter(|number| !number.is_null());
            let flag = text.parse::<bool>().ok().map(Value::Bool);
            number.or(flag).or(time.map(Value::Timestamp)).unwrap_or_else(|| value.clone())
        }
        _ => value.clone(),
    }
}
