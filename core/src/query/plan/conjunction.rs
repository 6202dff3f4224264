//! The conditions that every match must satisfy, and the remaining ones after an access guarantees
//! some of them.

use super::super::filter::{Node, Test};
use super::super::{Filter, Target};
use crate::document::Object;

/// Conditions that must all hold, identified by their positions.
pub(super) struct Conjunction<'a>(Vec<&'a Node>);

impl<'a> Conjunction<'a> {
    pub(super) fn of(filter: &'a Filter) -> Self {
        Conjunction(filter.0.conjuncts().iter().collect())
    }

    /// The conditions with the disjunction at `choice` replaced by one of its branches.
    pub(super) fn choosing(&self, choice: usize, branch: &'a Node) -> Self {
        let others = self.0.iter().enumerate().filter(|(at, _)| *at != choice);
        Conjunction(others.map(|(_, node)| *node).chain(branch.conjuncts()).collect())
    }

    /// The disjunctions among the conditions, each with its position and branches.
    pub(super) fn choices(&self) -> impl Iterator<Item = (usize, &'a [Node])> {
        self.0.iter().enumerate().filter_map(|(at, node)| match node {
            Node::Or(branches) => Some((at, branches.as_slice())),
            _ => None,
        })
    }

    /// The tests of one target that limit it to intervals, with their positions.
    pub(super) fn tests(&self, target: &Target) -> Vec<(usize, &'a Test)> {
        let tests = self.0.iter().enumerate().filter_map(|(at, node)| match node {
            Node::Is(of, test) if of == target && test.has_intervals() => Some((at, test)),
            _ => None,
        });
        tests.collect()
    }

    /// The approximate work of looking at all tests once.
    pub(super) fn values(&self) -> usize {
        let values = self.0.iter().map(|node| match node {
            Node::Is(_, Test::In(values)) => values.len(),
            _ => 1,
        });
        values.sum()
    }

    /// Whether no condition remains if those at `places` are guaranteed. `places` must have no
    /// duplicates.
    pub(super) fn is_all_of(&self, places: &[usize]) -> bool {
        places.len() == self.0.len()
    }

    /// The remaining conditions if those at `places` are guaranteed.
    pub(super) fn without(&self, places: &[usize]) -> Filter {
        let left = self.0.iter().enumerate().filter(|(at, _)| !places.contains(at));
        Filter(Node::and(left.map(|(_, node)| (*node).clone())))
    }

    /// The conditions at `places`, for users.
    pub(super) fn shown(&self, places: &[usize]) -> Object {
        let shown = self.0.iter().enumerate().filter(|(at, _)| places.contains(at));
        Node::and(shown.map(|(_, node)| (*node).clone())).to_object()
    }
}
