//! The conditions that every match must satisfy, and the remaining ones after an access path, such as an
//! index scan, guarantees some of them.

use super::super::filter::{FilterNode, ValueTest};
use super::super::{Filter, Target};
use crate::document::Object;

/// Conditions that must all hold, identified by their positions.
pub(super) struct Conjunction<'a>(Vec<&'a FilterNode>);

impl<'a> Conjunction<'a> {
    pub(super) fn from_filter(filter: &'a Filter) -> Self {
        Conjunction(filter.0.conjuncts().iter().collect())
    }

    /// The conditions with the disjunction at `or_position` replaced by one of its branches.
    pub(super) fn with_branch(&self, or_position: usize, branch: &'a FilterNode) -> Self {
        let others = self.0.iter().enumerate().filter(|(position, _)| *position != or_position);
        Conjunction(others.map(|(_, node)| *node).chain(branch.conjuncts()).collect())
    }

    /// The disjunctions among the conditions, each with its position and branches.
    pub(super) fn disjunctions(&self) -> impl Iterator<Item = (usize, &'a [FilterNode])> {
        self.0.iter().enumerate().filter_map(|(position, node)| match node {
            FilterNode::Or(branches) => Some((position, branches.as_slice())),
            _ => None,
        })
    }

    /// The tests of one target that limit it to intervals, with their positions.
    pub(super) fn interval_tests(&self, target: &Target) -> Vec<(usize, &'a ValueTest)> {
        let tests = self.0.iter().enumerate().filter_map(|(position, node)| match node {
            FilterNode::Condition(test_target, test)
                if test_target == target && test.has_intervals() =>
            {
                Some((position, test))
            }
            _ => None,
        });
        tests.collect()
    }

    /// The approximate work of looking at all tests once.
    pub(super) fn operand_count(&self) -> usize {
        let operand_counts = self.0.iter().map(|node| match node {
            FilterNode::Condition(_, test) => test.equality_operands().len().max(1),
            _ => 1,
        });
        operand_counts.sum()
    }

    /// Whether no condition remains if those at `positions` are guaranteed. `positions` must have no
    /// duplicates.
    pub(super) fn is_fully_guaranteed(&self, positions: &[usize]) -> bool {
        positions.len() == self.0.len()
    }

    /// The remaining conditions if those at `positions` are guaranteed.
    pub(super) fn residual(&self, positions: &[usize]) -> Filter {
        let remaining =
            self.0.iter().enumerate().filter(|(position, _)| !positions.contains(position));
        Filter(FilterNode::and(remaining.map(|(_, node)| (*node).clone())))
    }

    /// The conditions at `positions`, for users.
    pub(super) fn explain(&self, positions: &[usize]) -> Object {
        let selected =
            self.0.iter().enumerate().filter(|(position, _)| positions.contains(position));
        FilterNode::and(selected.map(|(_, node)| (*node).clone())).to_object()
    }
}
