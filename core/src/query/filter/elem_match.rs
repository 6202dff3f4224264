//! `$elemMatch`: conditions that one element of an array must satisfy together.

use super::{FilterNode, PathValues, ValueTest};
use crate::document::Value;
use crate::error::{Code, Error, Result};
use crate::query::column::{RowIndex, Stripe};
use crate::query::{FieldPath, Target};

/// The conditions on an element.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::query) struct ElemMatch {
    /// The conditions. Their targets are fields of the element.
    pub node: FilterNode,
    /// Whether all conditions concern the element itself instead. Their targets have no meaning then.
    pub tests_whole_element: bool,
}

impl ElemMatch {
    /// Whether the element satisfies all conditions. Only objects have fields.
    pub fn accepts(&self, element: &Value) -> bool {
        (self.tests_whole_element || element.as_object().is_some())
            && self.matches_node(&self.node, element)
    }

    fn matches_node(&self, node: &FilterNode, element: &Value) -> bool {
        match node {
            FilterNode::And(nodes) => nodes.iter().all(|node| self.matches_node(node, element)),
            FilterNode::Or(nodes) => nodes.iter().any(|node| self.matches_node(node, element)),
            FilterNode::Not(node) => !self.matches_node(node, element),
            FilterNode::Condition(_, test @ ValueTest::ElemMatch(_))
                if self.tests_whole_element =>
            {
                test.accepts(element)
            }
            // In an inner array, different values could satisfy the conditions.
            FilterNode::Condition(_, test) if self.tests_whole_element => {
                test.accepts_value_itself(element)
            }
            FilterNode::Condition(target, test) => match target.field().zip(element.as_object()) {
                Some((path, object)) => test.accepts_any(&PathValues::in_object(object, path)),
                None => test.accepts(&Value::Null),
            },
            FilterNode::Words(Some(path), phrase) if !self.tests_whole_element => {
                element.as_object().is_some_and(|object| {
                    phrase.matches_any_value(&PathValues::in_object(object, path))
                })
            }
            FilterNode::Words(_, phrase) => phrase.matches_value(element),
            FilterNode::Zone(_) => true,
        }
    }

    /// The conditions, each with the name that its field has in a record with the array `array`. `None` if the
    /// columns of these names cannot decide.
    pub(super) fn column_tests(&self, array: &Target) -> Option<Vec<(Target, &ValueTest)>> {
        let mut nodes = vec![&self.node];
        let mut tests = Vec::new();
        while let Some(node) = nodes.pop() {
            match node {
                FilterNode::And(inner) | FilterNode::Or(inner) => nodes.extend(inner.iter().rev()),
                FilterNode::Not(inner) => nodes.push(inner),
                FilterNode::Condition(field, test) => tests.push((join_path(array, field)?, test)),
                FilterNode::Words(..) | FilterNode::Zone(_) => return None,
            }
        }
        (!self.tests_whole_element && !tests.is_empty()).then_some(tests)
    }

    /// Whether the array of each of `rows` has an object that satisfies all conditions. Appends the positions of
    /// the rows that only their records can decide to `undecided_positions`.
    pub(super) fn evaluate_stripe(
        &self,
        stripe: &Stripe,
        array: &Target,
        rows: &[RowIndex],
        undecided_positions: &mut Vec<usize>,
    ) -> Result<Vec<bool>> {
        let no_columns_error =
            || Error::new(Code::Internal, "the fields of $elemMatch have no columns");
        let mut object_counts = vec![0; rows.len()];
        for (target, _) in self.column_tests(array).ok_or_else(no_columns_error)? {
            let column = stripe.required_column(&target)?;
            for (position, row) in rows.iter().enumerate() {
                match column.object_count(*row, array.as_str().len()) {
                    Some(count) => object_counts[position] = count.max(object_counts[position]),
                    None => undecided_positions.push(position),
                }
            }
        }
        // A field without any value is null in each object. A row without any value is tried as one such object.
        let counts: Vec<u32> = object_counts.iter().map(|count| (*count).max(1)).collect();
        let mut results =
            &self.node.evaluate_rows(counts.iter().sum::<u32>() as usize, &mut |field, test| {
                let column = stripe
                    .required_column(&join_path(array, field).ok_or_else(no_columns_error)?)?;
                let flattened = column.flatten_padded(rows, Some(&counts));
                undecided_positions.extend(flattened.rows_with_unstored_values());
                test.evaluate_column(flattened.column, &flattened.rows)
            })?[..];
        let any_object_accepted = |(position, count): (usize, &u32)| {
            let row_results = results.split_off(..*count.max(&1) as usize).unwrap_or_default();
            let is_accepted =
                row_results.iter().fold(false, |is_any_accepted, it| is_any_accepted | it);
            undecided_positions.extend((is_accepted && *count == 0).then_some(position));
            is_accepted
        };
        Ok(object_counts.iter().enumerate().map(any_object_accepted).collect())
    }
}

/// The name of a field of the objects in `array`, if both names have no special characters.
fn join_path(array: &Target, field: &Target) -> Option<Target> {
    let is_plain = |it: &Target| !it.as_str().starts_with('$') && !it.as_str().contains('\\');
    let text = (is_plain(array) && is_plain(field)).then(|| format!("{array}.{field}"))?;
    FieldPath::parse(&text).ok().map(Target::Field)
}
