//! `$elemMatch`: conditions that one element of an array must satisfy together.

use super::{Node, Reached, Test};
use crate::document::Value;

/// The conditions on an element.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::collection::query) struct Element {
    /// The conditions. Their targets are fields of the element.
    pub node: Node,
    /// Whether all conditions concern the element itself instead. Their targets have no meaning then.
    pub is_itself: bool,
}

impl Element {
    /// Whether the element satisfies all conditions. Only objects have fields.
    pub fn accepts(&self, element: &Value) -> bool {
        (self.is_itself || element.as_object().is_some()) && self.check(&self.node, element)
    }

    fn check(&self, node: &Node, element: &Value) -> bool {
        match node {
            Node::And(nodes) => nodes.iter().all(|node| self.check(node, element)),
            Node::Or(nodes) => nodes.iter().any(|node| self.check(node, element)),
            Node::Not(node) => !self.check(node, element),
            Node::Is(_, test @ Test::Element(_)) if self.is_itself => test.accepts(element),
            // In an inner array, different values could satisfy the conditions.
            Node::Is(_, test) if self.is_itself => test.accepts_itself(element),
            Node::Is(target, test) => match target.field().zip(element.as_object()) {
                Some((path, object)) => test.accepts_any(&Reached::in_object(object, path)),
                None => test.accepts(&Value::Null),
            },
            Node::Words(Some(path), phrase) if !self.is_itself => element
                .as_object()
                .is_some_and(|object| phrase.is_in_any(&Reached::in_object(object, path))),
            Node::Words(_, phrase) => phrase.is_in(element),
        }
    }
}
