//! Filters: their representation and their evaluation for records. `filter/parse.rs` parses a
//! filter from an object; `filter/render.rs` converts it back for users.
//!
//! A filter is a tree of conditions in a simple normal form: no double negation, no conjunction
//! inside a conjunction, constants folded. This keeps the planner simple. Matching fails only if
//! reading a value fails, and its recursion is bounded by the nesting limit.

pub(super) mod across;
mod columns;
mod element;
mod holds;
mod matcher;
mod parse;
mod render;
#[cfg(test)]
#[cfg(not(explored))]
mod tests;
mod timed;
pub(super) mod unfit;

use std::cmp::Ordering;
use std::sync::Arc;

use self::element::Element;
use self::matcher::Matcher;
use self::unfit::Unfit;
use super::decimal::TEXTS;
use super::order::compare;
use super::source::{Source, seq_value, time_value};
use super::words::Phrase;
use super::{EventTime, FieldPath, IndexFields, Reached, Target};
use crate::document::{Object, Value};
use crate::error::Result;

/// A condition that selects records of a collection.
///
/// ```
/// use blockdb::hosting::collections::{Encoded, Filter};
/// use blockdb::doc;
///
/// let filter = Filter::parse(&doc! { "size": { "$gte": 1000 }, "tags": "new" }.to_object())?;
/// let document = doc! { "size": 1200, "tags": ["new", "red"] };
/// let provenance = Default::default();
/// assert!(filter.check(&Encoded { key: "k", seq: 1, time_us: 0, provenance, document: &document })?);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Filter(pub(super) Node);

/// A node of a filter in normal form. An empty `And` accepts everything, an empty `Or` nothing.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    /// All nodes must accept.
    And(Vec<Node>),
    /// At least one node must accept.
    Or(Vec<Node>),
    /// The node must not accept.
    Not(Box<Node>),
    /// One condition on one value.
    Is(Target, Test),
    /// `$words`: a text at the path, or without a path any text of the document, has the phrase.
    Words(Option<FieldPath>, Phrase),
}

/// A condition on one value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Test {
    /// `$eq`: the value, or an element of it, equals this one. Null also matches missing values.
    Equals(Value),
    /// `$in`: like `$eq`, for any of these values. The list is sorted and has at least two values.
    In(Vec<Value>),
    /// `$gt`, `$gte`, `$lt`, `$lte`: the value, or an element of it, can be compared with this one
    /// ([`across::order`]) and is on the given side of it.
    Side(Side, Value),
    /// `$prefix`: the value, or an element of it, is a string with this prefix.
    Prefix(String),
    /// `$contains`: the value, or an element of it, is a string that contains this text.
    Contains(String),
    /// `$icontains`: like `$contains`, without distinguishing upper and lower case. The text is folded.
    ContainsFolded(String),
    /// `$regex`, `$cidr`: the value, or an element of it, is a string that matches.
    Matches(Matcher),
    /// `$elemMatch`: the value is an array, and one of its elements satisfies all conditions.
    Element(Box<Element>),
    /// `$exists`: true if the value must exist and not be null, false for the opposite.
    Exists(bool),
    /// A comparison of the event time with an instant, in nanoseconds since 1970.
    ///
    /// The `Debug` text of this variant is part of a cursor's query hash. A new name in it invalidates open
    /// cursors.
    Moment(Side, i128, Arc<EventTime>),
    /// The value, or an element of it, cannot be used by a query. Users cannot write this test.
    Unfit(Unfit),
}

/// The required order between a value and the operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Above,
    AtLeast,
    Below,
    AtMost,
}

impl Side {
    fn accepts(self, order: Ordering) -> bool {
        match self {
            Side::Above => order.is_gt(),
            Side::AtLeast => order.is_ge(),
            Side::Below => order.is_lt(),
            Side::AtMost => order.is_le(),
        }
    }
}

impl Filter {
    /// The filter that accepts every record.
    pub fn all() -> Self {
        Filter(Node::all())
    }

    /// Parses a filter; see `docs/guides/queries.md`. Returns `invalid_argument` with all errors and their
    /// positions, or `too_large` if nesting, conditions or values exceed their limit.
    pub fn parse(object: &Object) -> Result<Self> {
        parse::parse(object).map(Filter)
    }

    /// The filter that accepts records in which a field exists and is not null, or the others.
    pub fn exists(field: &FieldPath, there: bool) -> Self {
        Filter(Node::Is(Target::Field(field.clone()), Test::Exists(there)))
    }

    /// The filter that accepts records in which `target` is not null.
    pub fn has(target: &Target) -> Self {
        match target.is_always_there() {
            true => Filter::all(),
            false => Filter(Node::Is(target.clone(), Test::Exists(true))),
        }
    }

    /// The filter that accepts all records in which `field` may be decimal text or a time as text.
    pub fn may_have_readable_text(field: &FieldPath) -> Self {
        let side = |side, text: &str| {
            Node::Is(Target::Field(field.clone()), Test::Side(side, text.into()))
        };
        Filter(Node::and([side(Side::AtLeast, TEXTS.0), side(Side::Below, TEXTS.1)]))
    }

    /// The filter that accepts what both accept.
    pub fn and(self, other: Filter) -> Self {
        Filter(Node::and([self.0, other.0]))
    }

    /// Whether a condition concerns `field` or a part of it.
    pub fn names(&self, field: &FieldPath) -> bool {
        self.targets_any(|target| target.field().is_some_and(|path| path.is_or_passes(field)))
    }

    /// Whether a condition concerns `$key`.
    pub fn names_key(&self) -> bool {
        self.targets_any(|target| matches!(target, Target::Key))
    }

    /// Whether every record is accepted.
    pub fn is_all(&self) -> bool {
        self.0.is_all()
    }

    /// Whether no record can be accepted.
    pub fn is_nothing(&self) -> bool {
        self.0.is_nothing()
    }

    /// Whether the record is accepted. Fails only if reading from `source` fails.
    pub fn check(&self, source: &impl Source) -> Result<bool> {
        self.0.check(source, None)
    }

    /// Like [`Filter::check`]. Calls `doubt` if a condition may have met a value that it cannot compare.
    pub(crate) fn check_doubting(&self, source: &impl Source, doubt: &dyn Fn()) -> Result<bool> {
        self.0.check(source, Some(doubt))
    }

    /// Whether the filter needs a field of the document. Otherwise the record's metadata is sufficient.
    pub fn needs_document(&self) -> bool {
        self.searches_all_texts() || self.targets_any(|target| target.field().is_some())
    }

    /// Whether a condition concerns all texts of the document, and so fields that the filter does not name.
    pub fn searches_all_texts(&self) -> bool {
        self.0.conditions_any(&|node| matches!(node, Node::Words(None, _)))
    }

    /// Whether the filter has `$words`.
    pub(crate) fn searches_words(&self) -> bool {
        self.0.conditions_any(&|node| matches!(node, Node::Words(..)))
    }

    /// Whether the filter needs metadata from the log other than the key, such as the sequence number or the actor.
    pub fn needs_place(&self) -> bool {
        self.targets_any(|target| !matches!(target, Target::Key | Target::Field(_)))
    }

    /// Whether the filter needs only sequence numbers and the values in the entries of an index.
    pub(super) fn decided_by(&self, index: &IndexFields) -> bool {
        !self.searches_all_texts()
            && !self.targets_any(|target| *target != Target::Seq && !index.has(target))
    }

    fn targets_any(&self, wanted: impl Fn(&Target) -> bool) -> bool {
        self.0.targets_any(&wanted)
    }

    /// Whether the filter may accept a record in which all `fields` are missing or null. False is
    /// always correct, so an index that omits such records is then complete for the filter.
    pub(super) fn may_match_missing(&self, fields: &[&Target]) -> bool {
        self.0.if_missing(fields) != Some(false)
    }
}

impl Node {
    pub(super) fn all() -> Node {
        Node::And(Vec::new())
    }

    pub(super) fn nothing() -> Node {
        Node::Or(Vec::new())
    }

    pub(super) fn is_all(&self) -> bool {
        matches!(self, Node::And(nodes) if nodes.is_empty())
    }

    pub(super) fn is_nothing(&self) -> bool {
        matches!(self, Node::Or(nodes) if nodes.is_empty())
    }

    /// The conjunction in normal form.
    pub(super) fn and(nodes: impl IntoIterator<Item = Node>) -> Node {
        let mut all = Vec::new();
        for node in nodes {
            match node {
                Node::And(inner) => all.extend(inner),
                node if node.is_nothing() => return Node::nothing(),
                node => all.push(node),
            }
        }
        match <[Node; 1]>::try_from(all) {
            Ok([only]) => only,
            Err(all) => Node::And(all),
        }
    }

    /// The disjunction in normal form. If all nodes compare the same value for equality, the result
    /// is one `$in`.
    pub(super) fn or(nodes: impl IntoIterator<Item = Node>) -> Node {
        let mut any = Vec::new();
        for node in nodes {
            match node {
                Node::Or(inner) => any.extend(inner),
                node if node.is_all() => return Node::all(),
                node => any.push(node),
            }
        }
        match <[Node; 1]>::try_from(any) {
            Ok([only]) => only,
            Err(any) => one_list(&any).unwrap_or(Node::Or(any)),
        }
    }

    /// The negation in normal form.
    pub(super) fn negate(self) -> Node {
        match self {
            Node::Not(inner) => *inner,
            Node::Is(target, Test::Exists(there)) => Node::Is(target, Test::Exists(!there)),
            node if node.is_all() => Node::nothing(),
            node if node.is_nothing() => Node::all(),
            node => Node::Not(Box::new(node)),
        }
    }

    /// The nodes that must all accept.
    pub(super) fn conjuncts(&self) -> &[Node] {
        match self {
            Node::And(nodes) => nodes,
            node => std::slice::from_ref(node),
        }
    }

    fn check(&self, source: &impl Source, doubt: Option<&dyn Fn()>) -> Result<bool> {
        match self {
            Node::And(nodes) => {
                for node in nodes {
                    if !node.check(source, doubt)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Node::Or(nodes) => {
                for node in nodes {
                    if node.check(source, doubt)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Node::Not(node) => Ok(!node.check(source, doubt)?),
            Node::Is(target, test) => test.check(target, source, doubt),
            Node::Words(Some(path), phrase) => Ok(phrase.is_in_any(&source.field(path)?)),
            Node::Words(None, phrase) => {
                source.document()?.any_text(phrase.can_be_number(), |it| phrase.is_in_text(it))
            }
        }
    }

    fn targets_any(&self, wanted: &impl Fn(&Target) -> bool) -> bool {
        self.conditions_any(&|condition| match condition {
            Node::Is(target, _) => wanted(target),
            Node::Words(Some(path), _) => wanted(&Target::Field(path.clone())),
            _ => false,
        })
    }

    /// Whether `predicate` accepts one of the nodes that contain no others.
    fn conditions_any(&self, wanted: &impl Fn(&Node) -> bool) -> bool {
        match self {
            Node::And(nodes) | Node::Or(nodes) => nodes.iter().any(|it| it.conditions_any(wanted)),
            Node::Not(node) => node.conditions_any(wanted),
            Node::Is(..) | Node::Words(..) => wanted(self),
        }
    }

    /// The result if `fields` are missing and nothing else is known; `None` if it depends on other
    /// values.
    fn if_missing(&self, fields: &[&Target]) -> Option<bool> {
        match self {
            Node::And(nodes) => decided(nodes, fields, false),
            Node::Or(nodes) => decided(nodes, fields, true),
            Node::Not(node) => node.if_missing(fields).map(|answer| !answer),
            // A missing `a` says nothing about `a.b`, which can be one name.
            Node::Is(target, test) => fields.contains(&target).then(|| test.accepts(&Value::Null)),
            Node::Words(path, _) => {
                let path = path.as_ref()?;
                fields.iter().any(|field| field.field() == Some(path)).then_some(false)
            }
        }
    }
}

/// Combines the results of nodes. A node with the result `decisive` determines the whole result.
fn decided(nodes: &[Node], fields: &[&Target], decisive: bool) -> Option<bool> {
    let mut answer = Some(!decisive);
    for node in nodes {
        match node.if_missing(fields) {
            Some(found) if found == decisive => return Some(decisive),
            Some(_) => {}
            None => answer = None,
        }
    }
    answer
}

/// Combines the nodes into one `$in` if all of them compare the same value for equality.
fn one_list(nodes: &[Node]) -> Option<Node> {
    let Some(Node::Is(first, _)) = nodes.first() else { return None };
    let mut values = Vec::new();
    for node in nodes {
        match node {
            Node::Is(target, Test::Equals(value)) if target == first => values.push(value.clone()),
            Node::Is(target, Test::In(list)) if target == first => values.extend_from_slice(list),
            _ => return None,
        }
    }
    Some(Node::any_of(first.clone(), values))
}

impl Node {
    /// Whether the target equals any of `values`.
    pub(super) fn any_of(target: Target, mut values: Vec<Value>) -> Node {
        values.sort_by(compare);
        values.dedup_by(|a, b| compare(a, b).is_eq());
        match <[Value; 1]>::try_from(values) {
            Ok([only]) => Node::Is(target, Test::Equals(only)),
            Err(values) if values.is_empty() => Node::nothing(),
            Err(values) => Node::Is(target, Test::In(values)),
        }
    }
}

/// Returns the text in a form that is equal for upper and lower case: `Straße`, `STRAẞE` and `strasse` have the same.
fn fold(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    // `ẞ` has no upper case of its own. Only its lower case `ß` becomes `SS`.
    let lower = text.chars().flat_map(char::to_lowercase);
    lower.flat_map(char::to_uppercase).flat_map(char::to_lowercase).collect()
}

impl Test {
    /// The sorted operands of `$eq` and `$in`. Other tests have none.
    pub(super) fn listed(&self) -> &[Value] {
        match self {
            Test::Equals(operand) => std::slice::from_ref(operand),
            Test::In(list) => list,
            _ => &[],
        }
    }

    /// Whether the test limits a value to intervals, which the planner can look up in an index.
    pub(super) fn has_intervals(&self) -> bool {
        if let Test::Unfit(unfit) = self {
            // An index cannot look into the objects of an array.
            let is_plain = |test: &Test| !matches!(test, Test::Element(_));
            return matches!(unfit, Unfit::For(tests) | Unfit::Elsewhere(tests) if tests.iter().all(is_plain));
        }
        !matches!(
            self,
            Test::Contains(_) | Test::ContainsFolded(_) | Test::Matches(_) | Test::Element(_)
        )
    }

    fn check(
        &self,
        target: &Target,
        source: &impl Source,
        doubt: Option<&dyn Fn()>,
    ) -> Result<bool> {
        Ok(match target {
            Target::Key => self.accepts_text(source.key()?),
            Target::Seq => self.accepts(&seq_value(source.seq())),
            Target::Time => self.accepts(&time_value(source.time_us()?)),
            Target::Actor => self.accepts(&source.actor()?),
            Target::Revision => self.accepts(&source.revision()?),
            Target::Transaction => self.accepts(&source.transaction()?),
            Target::Field(path) => {
                let reached = source.field(path)?;
                doubt.filter(|_| self.doubts(path, &reached)).into_iter().for_each(|doubt| doubt());
                self.accepts_any(&reached)
            }
        })
    }

    /// Whether one of the values at a path is accepted. `$exists: false` is the negation of `$exists: true`, so all
    /// values must be null.
    #[inline]
    fn accepts_any(&self, reached: &Reached<'_>) -> bool {
        match (self, reached) {
            (_, Reached::One(value)) => self.accepts(value),
            (Test::Exists(there), Reached::Many(_)) => *there,
            (_, Reached::Many(values)) => values.iter().any(|value| self.accepts(value)),
        }
    }

    /// Whether the value, or an element of it if it is an array, is accepted. Null means missing.
    pub(super) fn accepts(&self, value: &Value) -> bool {
        if let Test::Exists(there) = self {
            return value.is_null() != *there;
        }
        if let Test::Element(wanted) = self {
            let elements = value.as_array().unwrap_or(&[]);
            return elements.iter().any(|element| wanted.accepts(element));
        }
        let elements = value.as_array().unwrap_or(&[]);
        self.accepts_itself(value) || elements.iter().any(|element| self.accepts_itself(element))
    }

    /// Whether the value itself is accepted. The elements of an array are not examined.
    fn accepts_itself(&self, value: &Value) -> bool {
        match self {
            Test::Equals(operand) => {
                compare(value, operand).is_eq() || across::is_among(value, self.listed())
            }
            Test::In(list) => {
                list.binary_search_by(|other| compare(other, value)).is_ok()
                    || across::is_among(value, list)
            }
            Test::Side(side, operand) => {
                across::order(value, operand).is_some_and(|order| side.accepts(order))
            }
            Test::Prefix(prefix) => value.as_str().is_some_and(|text| text.starts_with(prefix)),
            Test::Contains(_) | Test::ContainsFolded(_) | Test::Matches(_) => {
                value.as_str().is_some_and(|text| self.accepts_text(text))
            }
            Test::Exists(there) => value.is_null() != *there,
            Test::Moment(side, moment, time) => {
                time.nanos(value).is_some_and(|own| side.accepts(own.cmp(moment)))
            }
            Test::Unfit(unfit) => unfit.has(value),
            Test::Element(_) => false,
        }
    }

    /// Like [`Test::accepts`], for a key, without creating a value.
    pub(super) fn accepts_text(&self, text: &str) -> bool {
        let order = |value: &Value| value.as_str().map(|other| other.cmp(text));
        match self {
            Test::Equals(operand) => order(operand) == Some(Ordering::Equal),
            Test::In(list) => {
                list.binary_search_by(|other| order(other).unwrap_or(Ordering::Less)).is_ok()
            }
            Test::Side(side, operand) => {
                order(operand).is_some_and(|order| side.accepts(order.reverse()))
            }
            Test::Prefix(prefix) => text.starts_with(prefix.as_str()),
            Test::Contains(part) => text.contains(part.as_str()),
            Test::ContainsFolded(part) => fold(text).contains(part.as_str()),
            Test::Matches(matcher) => matcher.accepts(text),
            Test::Exists(there) => *there,
            Test::Element(_) | Test::Moment(..) | Test::Unfit(_) => false,
        }
    }
}
