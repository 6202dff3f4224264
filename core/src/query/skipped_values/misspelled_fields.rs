//! Finds the field that was meant, if a query names one that no record has. Only nearly the same name counts,
//! because a correct program can wait for a field that no record has yet.

use std::collections::BTreeSet;

use crate::document::{Object, Value};
use crate::query::filter::FilterNode;
use crate::query::{FieldPath, PathValues, Target};
use crate::schema::similar_names::is_similar_name;

/// The fields of the conditions that fail without their field.
pub(super) fn required_fields(node: &FilterNode) -> BTreeSet<&FieldPath> {
    match node {
        FilterNode::And(nodes) | FilterNode::Or(nodes) => {
            nodes.iter().flat_map(required_fields).collect()
        }
        FilterNode::Condition(Target::Field(path), test) if !test.accepts(&Value::Null) => {
            [path].into()
        }
        FilterNode::Words(Some(path), _) => [path].into(),
        _ => BTreeSet::new(),
    }
}

/// The first path in `value` that is nearly `path`.
pub(crate) fn find_similar_path(path: &str, value: &Value) -> Option<String> {
    let items = value.as_array().unwrap_or(std::slice::from_ref(value));
    let mut fields = items.iter().filter_map(Value::as_object).flat_map(|object| object.iter());
    fields.find_map(|(name, inner)| match path.split_once('.') {
        _ if is_similar_name(path, name) => Some(name.to_owned()),
        Some((head, rest)) if is_similar_name(head, name) => {
            Some(format!("{name}.{}", find_similar_path(rest, inner)?))
        }
        _ => None,
    })
}

/// Whether `name` seems to be several fields in one text, such as `user,-at`: one of its parts is a field of
/// `document`, or a property of the record. A field's name can contain a comma, so a query does not split it.
pub(crate) fn is_list_of_fields(name: &str, document: &Object) -> bool {
    let is_known = |part: &String| {
        let part = part.strip_prefix('-').unwrap_or(part);
        let is_in_document = |path| !PathValues::in_object(document, &path).is_missing();
        part.starts_with('$') || FieldPath::parse(part).is_ok_and(is_in_document)
    };
    let parts = FieldPath::split_list(name);
    parts.len() > 1 && parts.iter().any(is_known)
}

/// The name that queries use for the record's property `name`, such as `$time` for `timestamp`.
pub(crate) fn query_name_of_metadata(name: &str) -> Option<String> {
    let target = match name {
        "key" | "_id" => Target::Key,
        "seq" => Target::Seq,
        "timestamp" => Target::Time,
        "revision" => Target::Revision,
        "actor" => Target::Actor,
        "transaction" => Target::Transaction,
        _ => return None,
    };
    Some(target.as_str().to_owned())
}
