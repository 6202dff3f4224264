//! The filters of legal holds. `$words` matched differently in earlier versions, and an upgrade must not remove
//! protection.

use super::element::Element;
use super::{Filter, Node, Test};

impl Filter {
    /// The filter in which `$words` matches as in earlier versions.
    pub fn with_earlier_words(&self) -> Filter {
        Filter(self.0.with_earlier_words())
    }

    /// The filter that accepts what this version or an earlier one accepts.
    pub(crate) fn or_with_earlier_words(self) -> Filter {
        let earlier = self.with_earlier_words();
        if earlier == self { self } else { Filter(Node::or([self.0, earlier.0])) }
    }

    /// Whether the filter has `$regex` or `$cidr`.
    pub(crate) fn has_matcher(&self) -> bool {
        self.0.has_matcher()
    }
}

impl Node {
    fn with_earlier_words(&self) -> Node {
        let all = |nodes: &[Node]| nodes.iter().map(Node::with_earlier_words).collect();
        match self {
            Node::And(nodes) => Node::And(all(nodes)),
            Node::Or(nodes) => Node::Or(all(nodes)),
            Node::Not(node) => Node::Not(Box::new(node.with_earlier_words())),
            Node::Is(target, Test::Element(element)) => {
                let node = element.node.with_earlier_words();
                let is_itself = element.is_itself;
                Node::Is(target.clone(), Test::Element(Box::new(Element { node, is_itself })))
            }
            Node::Is(..) => self.clone(),
            Node::Words(path, phrase) => Node::Words(path.clone(), phrase.as_in_earlier_versions()),
        }
    }

    fn has_matcher(&self) -> bool {
        self.conditions_any(&|node| match node {
            Node::Is(_, Test::Element(element)) => element.node.has_matcher(),
            node => matches!(node, Node::Is(_, Test::Matches(_))),
        })
    }
}
