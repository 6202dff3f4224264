//! The filters of legal holds. `$words` matched differently in earlier versions, and an upgrade must not remove
//! protection.

use super::elem_match::ElemMatch;
use super::{Filter, FilterNode, ValueTest};

impl Filter {
    /// The filter in which `$words` matches as in earlier versions.
    pub fn with_legacy_words(&self) -> Filter {
        Filter(self.0.with_legacy_words())
    }

    /// The filter that accepts what this version or an earlier one accepts.
    pub(crate) fn including_legacy_word_matches(self) -> Filter {
        let legacy = self.with_legacy_words();
        if legacy == self { self } else { Filter(FilterNode::or([self.0, legacy.0])) }
    }
}

impl FilterNode {
    fn with_legacy_words(&self) -> FilterNode {
        let convert_all =
            |nodes: &[FilterNode]| nodes.iter().map(FilterNode::with_legacy_words).collect();
        match self {
            FilterNode::And(nodes) => FilterNode::And(convert_all(nodes)),
            FilterNode::Or(nodes) => FilterNode::Or(convert_all(nodes)),
            FilterNode::Not(node) => FilterNode::Not(Box::new(node.with_legacy_words())),
            FilterNode::Condition(target, ValueTest::ElemMatch(elem_match)) => {
                let node = elem_match.node.with_legacy_words();
                let tests_whole_element = elem_match.tests_whole_element;
                FilterNode::Condition(
                    target.clone(),
                    ValueTest::ElemMatch(Box::new(ElemMatch { node, tests_whole_element })),
                )
            }
            FilterNode::Condition(..) | FilterNode::Zone(_) => self.clone(),
            FilterNode::Words(path, phrase) => FilterNode::Words(path.clone(), phrase.to_legacy()),
        }
    }
}
