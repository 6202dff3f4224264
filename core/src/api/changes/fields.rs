//! The operation `update` of a list, which adds to fields and sets fields.

use serde_json::value::RawValue;

use crate::api::collection::update::key_not_found_error;
use crate::api::record::Record;
use crate::document::{Document, Object, Value};
use crate::error::{Error, Result};
use crate::query::FieldPath;
use crate::query::aggregate::add_exactly;

/// Changes of some fields of a record. Each name is a path, such as `cents` or `limits.daily`.
///
/// ```
/// # let db = blockdb::Db::open(":memory:")?;
/// use blockdb::{CollectionOptions, FieldChanges, OperationList, doc};
/// let accounts = db.create_collection("accounts", CollectionOptions::new().revisions(true))?;
/// accounts.insert(("ada", doc! { "balance": "12.50" }))?;
/// let mut list = OperationList::default();
/// let changes = FieldChanges { add: doc! { "balance": "-2.40" }, set: doc! { "last": "t-1" } };
/// list.update("accounts", "ada", changes, None);
/// db.run(&list, Default::default())?;
/// assert_eq!(accounts.get("ada")?.unwrap().document, doc! { "balance": "10.10", "last": "t-1" });
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct FieldChanges {
    /// Amounts to add, as numbers or decimal texts. Each field must have an amount. A text stays a text, and a number a number.
    pub add: Document,
    /// New values. Missing objects on the way to a field are created.
    pub set: Document,
}

impl FieldChanges {
    /// Parses the fields `add` and `set` of an operation in JSON.
    #[doc(hidden)]
    pub fn from_json(add: Option<&RawValue>, set: Option<&RawValue>) -> Result<Self> {
        let parse =
            |fields: Option<&RawValue>| Document::from_json(fields.map_or("{}", RawValue::get));
        Ok(FieldChanges { add: parse(add)?, set: parse(set)? })
    }

    /// Returns the next document of `key` in `collection`, whose newest record a transaction has locked and read.
    #[doc(hidden)]
    pub fn next_document(
        &self,
        collection: &str,
        key: &str,
        newest: Option<Record>,
    ) -> Result<Document> {
        self.apply_to(&newest.ok_or_else(|| key_not_found_error(collection, key))?.document)
    }

    fn apply_to(&self, document: &Document) -> Result<Document> {
        let (add, set) = (self.add.try_to_object()?, self.set.try_to_object()?);
        let paths = add.iter().chain(set.iter()).map(|(name, _)| parse_path(name));
        let paths: Vec<FieldPath> = paths.collect::<Result<_>>()?;
        check_distinct(&paths)?;
        let (added_paths, set_paths) = paths.split_at(add.len());
        let mut fields = document.try_to_object()?;
        for (path, (_, amount)) in added_paths.iter().zip(add.iter()) {
            let (object, name) = parent_of(&mut fields, path)?;
            let cause = match object.get(&name).map(|stored| add_exactly(stored, amount)) {
                Some(Ok(sum)) => {
                    object.insert(name, sum);
                    continue;
                }
                Some(Err(cause)) => cause,
                None => "the record has no such field",
            };
            return Err(Error::invalid(format!("cannot add to {:?}: {cause}", path.as_str())));
        }
        for (path, (_, value)) in set_paths.iter().zip(set.iter()) {
            let (object, name) = parent_of(&mut fields, path)?;
            object.insert(name, value.clone());
        }
        Document::from_value(&fields)
    }
}

fn parse_path(text: &str) -> Result<FieldPath> {
    let path = FieldPath::parse(text)?;
    match path.conversion() {
        Some(_) => Err(Error::invalid(format!("{text:?} is not a field, so it cannot be changed"))),
        None => Ok(path),
    }
}

/// Refuses changes whose result would depend on their order, and an update without any.
fn check_distinct(paths: &[FieldPath]) -> Result<()> {
    let mut names: Vec<(Vec<&str>, &str)> =
        paths.iter().map(|path| (path.names().collect(), path.as_str())).collect();
    names.sort_unstable();
    match names.array_windows().find(|[(outer, _), (inner, _)]| inner.starts_with(outer)) {
        Some([(_, outer), (_, inner)]) => Err(Error::invalid(format!(
            "the update changes both {outer:?} and {inner:?}; change each field once"
        ))),
        None if paths.is_empty() => Err(Error::invalid("the update needs a field in add or set")),
        None => Ok(()),
    }
}

/// Returns the object that has the field, and the field's name in it. As in a filter, a dot is part of a name if the document
/// has such a name, and no object before the dot.
fn parent_of<'a>(fields: &'a mut Object, path: &FieldPath) -> Result<(&'a mut Object, String)> {
    let names: Vec<&str> = path.names().collect();
    let mut object = fields;
    let mut rest = &names[..];
    loop {
        let is_present = |length: &usize| object.contains(&rest[..*length].join("."));
        let length = (1..=rest.len()).find(is_present).unwrap_or(1);
        let name = rest[..length].join(".");
        rest = &rest[length..];
        if rest.is_empty() {
            return Ok((object, name));
        }
        if object.get(&name).is_none_or(Value::is_null) {
            object.insert(name.clone(), Object::new());
        }
        let Some(Value::Object(inner)) = object.get_mut(&name) else {
            let path = path.as_str();
            return Err(Error::invalid(format!(
                "cannot change {path:?}: {name:?} is not an object"
            )));
        };
        object = inner;
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;

    fn apply(stored: &str, add: &str, set: &str) -> Result<Document> {
        let changes =
            FieldChanges { add: Document::from_json(add)?, set: Document::from_json(set)? };
        changes.apply_to(&Document::from_json(stored)?)
    }

    #[test]
    fn a_sum_is_exact_and_keeps_the_notation_of_the_field() {
        for (stored, amount, sum) in [
            ("500", "-200", "300"),
            ("0.1", "0.2", "0.3"),
            ("5", r#""2.00""#, "7"),
            (r#""12.50""#, "-3", r#""9.50""#),
            (r#""0.10""#, r#""-0.125""#, r#""-0.025""#),
            (r#""99999999999999999999.99""#, r#""0.01""#, r#""100000000000000000000.00""#),
        ] {
            let field = |value: &str| format!(r#"{{"n": {value}}}"#);
            let changed = apply(&field(stored), &field(amount), "{}").unwrap();
            assert_eq!(changed, Document::from_json(&field(sum)).unwrap(), "{stored} + {amount}");
        }
    }

    #[test]
    fn paths_reach_nested_fields_and_names_with_dots() {
        let stored = r#"{"a": {"n": 1}, "b.n": 1}"#;
        let changed = apply(stored, r#"{"a.n": 1, "b.n": 2}"#, r#"{"c.d": true}"#).unwrap();
        let expected = r#"{"a": {"n": 2}, "b.n": 3, "c": {"d": true}}"#;
        assert_eq!(changed, Document::from_json(expected).unwrap());
    }

    #[test]
    fn a_change_without_one_exact_result_is_refused() {
        let stored = r#"{"n": 9223372036854775807, "text": "", "list": [1], "a": {"b": 1}}"#;
        for (add, set, cause) in [
            (r#"{"m": 1}"#, "{}", "no such field"),
            (r#"{"n": 1}"#, "{}", "no number"),
            (r#"{"text": 1}"#, "{}", "its value"),
            (r#"{"n": "one"}"#, "{}", "the amount"),
            ("{}", r#"{"list.0": 2}"#, "not an object"),
            (r#"{"a.b": 1}"#, r#"{"a": {}}"#, "once"),
            ("{}", "{}", "needs a field"),
        ] {
            let error = apply(stored, add, set).unwrap_err();
            assert!(error.detail().contains(cause), "{add} {set}: {error}");
        }
    }
}
