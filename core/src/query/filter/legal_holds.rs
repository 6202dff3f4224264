//! The filters of legal holds. `$words` matched differently in earlier versions, and an upgrade must not remove
//! protection.

use super::elem_match::ElemMatch;
use super::{Filter, FilterNode, ValueTest};

impl Filter {
    /// The filter in which `$words` matches as in earlier versions.
    pub fn with_earlier_words(&self) -> Filter {
        Filter(self.0.with_earlier_words())
    }

    /// The filter that accepts what this version or an earlier one accepts.
    pub(crate) fn or_with_earlier_words(self) -> Filter {
        let legacy = self.with_earlier_words();
        if legacy == self { self } else { Filter(FilterNode::or([self.0, legacy.0])) }
    }

    /// Whether the filter has `$regex` or `$cidr`.
    pub(crate) fn has_matcher(&self) -> bool {
        self.0.has_matcher()
    }
}

impl FilterNode {
    fn with_earlier_words(&self) -> FilterNode {
        let convert_all =
            |nodes: &[FilterNode]| nodes.iter().map(FilterNode::with_earlier_words).collect();
        match self {
            FilterNode::And(nodes) => FilterNode::And(convert_all(nodes)),
            FilterNode::Or(nodes) => FilterNode::Or(convert_all(nodes)),
            FilterNode::Not(node) => FilterNode::Not(Box::new(node.with_earlier_words())),
            FilterNode::Condition(target, ValueTest::ElemMatch(element)) => {
                let node = element.node.with_earlier_words();
                let tests_whole_element = element.tests_whole_element;
                FilterNode::Condition(
                    target.clone(),
                    ValueTest::ElemMatch(Box::new(ElemMatch { node, tests_whole_element })),
                )
            }
            FilterNode::Condition(..) => self.clone(),
            FilterNode::Words(path, phrase) => FilterNode::Words(path.clone(), phrase.to_legacy()),
        }
    }

    fn has_matcher(&self) -> bool {
        self.any_condition(&|node| match node {
            FilterNode::Condition(_, ValueTest::ElemMatch(element)) => element.node.has_matcher(),
            node => matches!(node, FilterNode::Condition(_, ValueTest::Matches(_))),
        })
    }
}
