//! `$elemMatch`: conditions that one element of an array must satisfy together.

use super::{Node, Reached, Test};
use crate::document::Value;
use crate::error::{Code, Error, Result};
use crate::query::column::{Row, Stripe};
use crate::query::{FieldPath, Target};

/// The conditions on an element.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::query) struct Element {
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

    /// The conditions, each with the name that its field has in a record with the array `array`. `None` if the
    /// columns of these names cannot decide.
    pub(super) fn tests_in(&self, array: &Target) -> Option<Vec<(Target, &Test)>> {
        let mut nodes = vec![&self.node];
        let mut tests = Vec::new();
        while let Some(node) = nodes.pop() {
            match node {
                Node::And(inner) | Node::Or(inner) => nodes.extend(inner.iter().rev()),
                Node::Not(inner) => nodes.push(inner),
                Node::Is(field, test) => tests.push((joined(array, field)?, test)),
                Node::Words(..) => return None,
            }
        }
        (!self.is_itself && !tests.is_empty()).then_some(tests)
    }

    /// Whether the array of each of `rows` has an object that satisfies all conditions. Appends the positions of
    /// the rows that only their records can decide to `unsure`.
    pub(super) fn verdicts(
        &self,
        stripe: &Stripe,
        array: &Target,
        rows: &[Row],
        unsure: &mut Vec<usize>,
    ) -> Result<Vec<bool>> {
        let unnamed = || Error::new(Code::Internal, "the fields of $elemMatch have no columns");
        let mut objects = vec![0; rows.len()];
        for (target, _) in self.tests_in(array).ok_or_else(unnamed)? {
            let column = stripe.needed(&target)?;
            for (at, row) in rows.iter().enumerate() {
                match column.objects(*row, array.as_str().len()) {
                    Some(count) => objects[at] = count.max(objects[at]),
                    None => unsure.push(at),
                }
            }
        }
        // A field without any value is null in each object. A row without any value is tried as one such object.
        let counts: Vec<u32> = objects.iter().map(|count| (*count).max(1)).collect();
        let mut verdicts =
            &self.node.verdicts(counts.iter().sum::<u32>() as usize, &mut |field, test| {
                let column = stripe.needed(&joined(array, field).ok_or_else(unnamed)?)?;
                let spread = column.spread_with(rows, Some(&counts));
                unsure.extend(spread.lacking());
                test.verdicts(spread.column, &spread.rows)
            })?[..];
        let any = |(at, count): (usize, &u32)| {
            let own = verdicts.split_off(..*count.max(&1) as usize).unwrap_or_default();
            let is_accepted = own.iter().fold(false, |any, it| any | it);
            unsure.extend((is_accepted && *count == 0).then_some(at));
            is_accepted
        };
        Ok(objects.iter().enumerate().map(any).collect())
    }
}

/// The name of a field of the objects in `array`, if both names have no special characters.
fn joined(array: &Target, field: &Target) -> Option<Target> {
    let is_plain = |it: &Target| !it.as_str().starts_with('$') && !it.as_str().contains('\\');
    let text = (is_plain(array) && is_plain(field)).then(|| format!("{array}.{field}"))?;
    FieldPath::parse(&text).ok().map(Target::Field)
}
