//! Finds the field that was meant, if a query names one that no record has. Only nearly the same name counts,
//! because a correct program can wait for a field that no record has yet.

use std::collections::BTreeSet;

use crate::collection::query::filter::Node;
use crate::collection::query::{FieldPath, Target};
use crate::document::Value;

/// Shorter names often differ in one letter, as `date` and `data` do.
const SLIP_CHARS_MIN: usize = 5;

/// The fields of the conditions that fail without their field.
pub(super) fn needed(node: &Node) -> BTreeSet<&FieldPath> {
    match node {
        Node::And(nodes) | Node::Or(nodes) => nodes.iter().flat_map(needed).collect(),
        Node::Is(Target::Field(path), test) if !test.accepts(&Value::Null) => [path].into(),
        Node::Words(Some(path), _) => [path].into(),
        _ => BTreeSet::new(),
    }
}

/// The first path in `value` that is nearly `path`.
pub(crate) fn meant(path: &str, value: &Value) -> Option<String> {
    let items = value.as_array().unwrap_or(std::slice::from_ref(value));
    let mut fields = items.iter().filter_map(Value::as_object).flat_map(|object| object.iter());
    fields.find_map(|(name, inner)| match path.split_once('.') {
        _ if is_near(path, name) => Some(name.to_owned()),
        Some((own, rest)) if is_near(own, name) => Some(format!("{name}.{}", meant(rest, inner)?)),
        _ => None,
    })
}

/// The name that queries use for the record's property `name`, such as `$time` for `timestamp`.
pub(crate) fn of_record(name: &str) -> Option<String> {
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

/// Whether two names differ only in case and separators, and in one letter or the order of two. A digit makes
/// another name.
pub fn is_near(a: &str, b: &str) -> bool {
    let is_kept = |it: &char| it.is_alphanumeric() || *it == '.';
    let [a, b] = [a, b].map(|it| Vec::from_iter(it.to_lowercase().chars().filter(is_kept)));
    let start = a.iter().zip(&b).take_while(|(a, b)| a == b).count();
    let ends = a[start..].iter().rev().zip(b[start..].iter().rev());
    let end = ends.take_while(|(a, b)| a == b).count();
    let is_long = a.len().max(b.len()) >= SLIP_CHARS_MIN;
    match (&a[start..a.len() - end], &b[start..b.len() - end]) {
        ([], []) => true,
        (a, b) if !is_long || a.iter().chain(b).any(|it| it.is_numeric()) => false,
        ([w, x], [y, z]) => (w, x) == (z, y),
        (a, b) => a.len().max(b.len()) == 1,
    }
}
