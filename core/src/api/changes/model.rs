//! The three-way merge of `update` with a model. A model can read a document with a loss: it hides the fields that it lacks, and
//! converts values. So the model's result is not stored. Only the difference that the function has made is applied to the stored
//! document.

use std::collections::HashMap;

use crate::api::transaction::TransactionCollection;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::query::filter::is_same_in_other_notation;
use crate::query::{FieldPath, order};

/// A stored document, and what a model would write for it before and after a change.
#[derive(Clone, Debug)]
pub struct ModelChange {
    /// The document as the transaction has read it.
    pub stored: Document,
    /// The model's form of it. A field that is here and not in `after` is removed.
    pub before: Document,
    /// The model's form after the change.
    pub after: Document,
}

impl ModelChange {
    /// Returns the stored document with the change. It has all fields that the model lacks, and the stored values of unchanged
    /// fields. Errors: `invalid_argument` if it is not known to which item of a list a hidden value belongs.
    pub fn merge(&self) -> Result<Document> {
        self.merge_with(None)
    }

    fn merge_with(&self, refusal: Option<&Error>) -> Result<Document> {
        let merged = Merge { refusal, path: Vec::new() }.objects(
            &self.stored.try_to_object()?,
            &self.before.try_to_object()?,
            &self.after.try_to_object()?,
        )?;
        Document::from_value(&merged)
    }
}

impl TransactionCollection<'_> {
    /// Appends the result of [`ModelChange::merge`] as the next revision of `key`, and returns the key. The schema may refuse a
    /// stored value, for example if it is newer than the record. Then it gets the model's value, and so does each
    /// field for which this is only another notation.
    pub fn put_change(&self, key: &str, change: &ModelChange) -> Result<String> {
        match self.put(key, change.merge()?, None) {
            // After a suspension, the first put would get the response of this one.
            Err(error) if error.code() == Code::SchemaViolation => {
                suspension::run_blocking(|| self.put(key, change.merge_with(Some(&error))?, None))
            }
            result => result,
        }
    }
}

struct Merge<'a> {
    /// The error with which the schema has refused the stored values.
    refusal: Option<&'a Error>,
    /// The names that lead to the current value.
    path: Vec<String>,
}

impl Merge<'_> {
    /// Whether the schema has refused the current value.
    fn is_refused(&self) -> bool {
        self.refusal.into_iter().flat_map(Error::errors).any(|violation| {
            let names = violation.path.split('.').filter(|name| name.parse::<usize>().is_err());
            names.eq(self.path.iter().flat_map(|name| name.split('.')))
        })
    }

    fn values(&mut self, stored: &Value, before: &Value, after: &Value) -> Result<Value> {
        match (stored, before, after) {
            (Value::Object(stored), Value::Object(before), Value::Object(after)) => {
                self.objects(stored, before, after).map(Value::Object)
            }
            (Value::Array(stored), Value::Array(before), Value::Array(after)) => {
                self.lists(stored, before, after).map(Value::Array)
            }
            _ if before != after || self.is_refused() => Ok(after.clone()),
            _ if self.refusal.is_some() && is_same_in_other_notation(stored, after) => {
                Ok(after.clone())
            }
            _ => Ok(stored.clone()),
        }
    }

    fn objects(&mut self, stored: &Object, before: &Object, after: &Object) -> Result<Object> {
        let hidden = stored.iter().filter(|(name, _)| !before.contains(name));
        let mut merged: Object = hidden.map(|(name, value)| (name, value.clone())).collect();
        for (name, new) in after.iter() {
            if is_replaced_by_other_object(stored, before, after, name) {
                self.path.push(name.to_owned());
                return Err(Error::invalid(format!(
                    "the model does not show all that is stored in the object {:?} or in its replacement, and it is not \
                     known whether the rest still belongs there; update with a model that has all fields, or without one",
                    FieldPath::from_names(&self.path).as_str()
                )));
            }
            let value = match stored.get(name).zip(before.get(name)) {
                Some((stored, before)) => {
                    self.path.push(name.to_owned());
                    let value = self.values(stored, before, new)?;
                    self.path.pop();
                    value
                }
                None => new.clone(),
            };
            merged.insert(name, value);
        }
        Ok(merged)
    }

    fn lists(&mut self, stored: &[Value], before: &[Value], after: &[Value]) -> Result<Vec<Value>> {
        if !is_read_in_order(stored, before) {
            // The model has sorted, filtered or converted the items.
            return match after.strip_prefix(before) {
                Some(added) if !self.is_refused() => Ok([stored, added].concat()),
                _ if has_same_plain_items(stored, before) => Ok(after.to_vec()),
                Some(added) => Ok([stored, added].concat()),
                None => Err(self.unknown_item_error()),
            };
        }
        let sources = self.find_sources(stored, before, after)?;
        let items = after.iter().zip(sources).map(|(item, source)| match source {
            Some(index) => self.values(&stored[index], &before[index], item),
            None => Ok(item.clone()),
        });
        items.collect()
    }

    /// Returns for each item of `after` the index of the item that it is an unchanged copy of.
    fn find_sources(
        &self,
        stored: &[Value],
        before: &[Value],
        after: &[Value],
    ) -> Result<Vec<Option<usize>>> {
        if after.starts_with(before) {
            return Ok((0..after.len()).map(|it| (it < before.len()).then_some(it)).collect());
        }
        let mut unused: HashMap<Vec<u8>, Vec<usize>> = HashMap::new();
        for (index, item) in before.iter().enumerate().rev() {
            unused.entry(identity(item)).or_default().push(index);
        }
        let equal_items = unused.clone();
        let sources: Vec<Option<usize>> =
            after.iter().map(|item| unused.get_mut(&identity(item))?.pop()).collect();
        let hides_something = |index: &usize| !is_read_fully(&stored[*index], &before[*index]);
        // A new item could be a changed copy of a removed one, or an unrelated one.
        let has_new_items = sources.contains(&None);
        let is_replaced = has_new_items && unused.values().flatten().any(hides_something);
        // The model shows no difference between items that differ only in hidden values.
        let is_confused = equal_items.iter().any(|(item, indexes)| {
            unused[item].len() < indexes.len()
                && indexes.iter().any(hides_something)
                && indexes.iter().any(|index| stored[*index] != stored[indexes[0]])
        });
        if is_replaced || is_confused { Err(self.unknown_item_error()) } else { Ok(sources) }
    }

    fn unknown_item_error(&self) -> Error {
        Error::invalid(format!(
            "the model does not show all that is stored in the list {:?}, and it is not known to which items of \
             the changed list the rest belongs; only add or remove items, or update with a model that has all \
             fields, or without one",
            FieldPath::from_names(&self.path).as_str()
        ))
    }
}

/// Whether hidden fields could get lost or into the wrong object, because the field `name` seems to have got the object of a
/// neighbour, or another kind of object.
fn is_replaced_by_other_object(
    stored: &Object,
    before: &Object,
    after: &Object,
    name: &str,
) -> bool {
    let Some(value @ Value::Object(new)) = after.get(name) else { return false };
    let hides_fields = |name: &str| {
        let (stored, read) = (stored.get(name), before.get(name));
        let objects = stored.and_then(Value::as_object).zip(read.and_then(Value::as_object));
        objects.is_some_and(|(stored, read)| has_other_names(stored, read))
    };
    let mut equal_neighbours = before.iter().filter(|it| it.1 == value).map(|(other, _)| other);
    let Some(Value::Object(old)) = before.get(name) else {
        return equal_neighbours
            .any(|other| after.get(other) != Some(value) && hides_fields(other));
    };
    if has_other_names(old, new) && has_other_names(new, old) && hides_fields(name) {
        return true;
    }
    // One changed field can make two objects equal by chance.
    let changed_count = new.iter().filter(|(name, value)| old.get(name) != Some(value)).count();
    changed_count > 1 && equal_neighbours.any(|other| hides_fields(name) || hides_fields(other))
}

fn has_other_names(object: &Object, known: &Object) -> bool {
    object.iter().any(|(name, _)| !known.contains(name))
}

fn identity(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    order::encode(value, false, &mut bytes);
    bytes
}

/// Whether each item of `before` is the model's form of the stored item at its position.
fn is_read_in_order(stored: &[Value], before: &[Value]) -> bool {
    stored.len() == before.len() && stored.iter().zip(before).all(|(a, b)| is_form_of(a, b))
}

/// Whether `read` differs from `stored` only in notation, and in fields that one of them lacks.
fn is_form_of(stored: &Value, read: &Value) -> bool {
    match (stored, read) {
        (Value::Object(stored), Value::Object(read)) => {
            read.iter().all(|(name, read)| stored.get(name).is_none_or(|it| is_form_of(it, read)))
        }
        (Value::Array(stored), Value::Array(read)) => is_read_in_order(stored, read),
        // JavaScript has no microseconds.
        (Value::Timestamp(stored), Value::Timestamp(read)) => {
            stored.micros().div_euclid(1000) == read.micros().div_euclid(1000)
        }
        _ => is_same_in_other_notation(stored, read),
    }
}

/// Whether `read` has all that `stored` has.
fn is_read_fully(stored: &Value, read: &Value) -> bool {
    match (stored, read) {
        (Value::Object(stored), Value::Object(read)) => stored
            .iter()
            .all(|(name, stored)| read.get(name).is_some_and(|it| is_read_fully(stored, it))),
        (Value::Array(stored), Value::Array(read)) => {
            stored.len() == read.len() && stored.iter().zip(read).all(|(a, b)| is_read_fully(a, b))
        }
        _ => is_same_in_other_notation(stored, read),
    }
}

/// Whether a model has only sorted the items, or removed repetitions, as a set does.
fn has_same_plain_items(stored: &[Value], before: &[Value]) -> bool {
    let read: std::collections::HashSet<Vec<u8>> = before.iter().map(identity).collect();
    stored.iter().all(|item| read.contains(&identity(item)))
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;

    fn merge(stored: &str, before: &str, after: &str) -> Result<String> {
        let parse = |value: &str| Document::from_json(&format!(r#"{{"v": {value}}}"#));
        let change =
            ModelChange { stored: parse(stored)?, before: parse(before)?, after: parse(after)? };
        let json = change.merge()?.to_json();
        Ok(json[r#"{"v":"#.len()..json.len() - 1].to_owned())
    }

    const LINES: &str = r#"[{"n":1,"x":"a"},{"n":2,"x":"b"}]"#;
    const READ_LINES: &str = r#"[{"n":1},{"n":2}]"#;

    #[test]
    fn only_the_difference_is_applied() {
        for (stored, before, after, merged) in [
            (r#"{"n":1,"x":2}"#, r#"{"n":1}"#, r#"{"n":3}"#, r#"{"n":3,"x":2}"#),
            (r#"{"n":1,"x":2}"#, r#"{"n":1,"x":2}"#, r#"{"n":1}"#, r#"{"n":1}"#),
            (
                r#"{"n":"4111"}"#,
                r#"{"d":0,"n":"****"}"#,
                r#"{"d":0,"n":"****"}"#,
                r#"{"d":0,"n":"4111"}"#,
            ),
            (LINES, READ_LINES, r#"[{"n":2},{"n":1}]"#, r#"[{"n":2,"x":"b"},{"n":1,"x":"a"}]"#),
            (LINES, READ_LINES, r#"[{"n":2}]"#, r#"[{"n":2,"x":"b"}]"#),
            (
                LINES,
                READ_LINES,
                r#"[{"n":0},{"n":1},{"n":2}]"#,
                r#"[{"n":0},{"n":1,"x":"a"},{"n":2,"x":"b"}]"#,
            ),
            (READ_LINES, READ_LINES, r#"[{"n":1},{"n":5}]"#, r#"[{"n":1},{"n":5}]"#),
            ("[3,-1,2]", "[3,2]", "[3,2,7]", "[3,-1,2,7]"),
            ("[3,1,3]", "[1,3]", "[1,2]", "[1,2]"),
        ] {
            assert_eq!(merge(stored, before, after).unwrap(), merged, "{stored} {before} {after}");
        }
    }

    #[test]
    fn a_value_that_the_schema_refuses_does_not_cost_a_masked_one() {
        let stored = crate::doc! { "card": "4111", "state": "old" };
        let before = crate::doc! { "card": "****", "state": "other" };
        let change = ModelChange { stored, after: before.clone(), before };
        let violation = crate::error::Violation {
            path: "state".to_owned(),
            rule: "enum".to_owned(),
            found: "old".to_owned(),
        };
        let refusal = Error::new(Code::SchemaViolation, "refused").with_errors(vec![violation]);
        let merged = change.merge_with(Some(&refusal)).unwrap();
        assert_eq!(merged, crate::doc! { "card": "4111", "state": "other" });
    }

    #[test]
    fn a_hidden_field_never_stays_in_a_replaced_object() {
        let stored = r#"{"a":{"m":1,"n":1,"x":"a"},"b":{"m":2,"n":2}}"#;
        let before = r#"{"a":{"m":1,"n":1},"b":{"m":2,"n":2}}"#;
        for replacement in [r#"{"m":2,"n":2}"#, r#"{"m":1,"o":1}"#] {
            let after = format!(r#"{{"a":{replacement},"b":{{"m":2,"n":2}}}}"#);
            let error = merge(stored, before, &after).unwrap_err();
            assert!(error.detail().contains(r#"the object "v.a""#), "{after}: {error}");
        }
        assert!(merge(stored, before, r#"{"b":{"m":2,"n":2},"c":{"m":1,"n":1}}"#).is_err());
    }

    #[test]
    fn a_hidden_value_never_moves_to_another_item() {
        for (stored, before, after) in [
            (LINES, READ_LINES, r#"[{"n":1},{"n":5}]"#),
            (LINES, r#"[{"n":2},{"n":1}]"#, r#"[{"n":2}]"#),
            (r#"[{"n":1,"x":"a"},{"n":1,"x":"b"}]"#, r#"[{"n":1},{"n":1}]"#, r#"[{"n":1}]"#),
            ("[3,-1,2]", "[3,2]", "[2]"),
        ] {
            let error = merge(stored, before, after).unwrap_err();
            assert!(error.detail().contains(r#"the list "v""#), "{stored} {after}: {error}");
        }
    }
}
