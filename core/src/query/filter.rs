//! Filters: their representation and their evaluation for records. `filter/parse.rs` parses a
//! filter from an object; `filter/render.rs` converts it back for users.
//!
//! A filter is a tree of conditions in a simple normal form: no double negation, no conjunction
//! inside a conjunction, constants folded. This keeps the planner simple. Matching fails only if
//! reading a value fails, and its recursion is bounded by the nesting limit.

mod ambiguity;
pub(super) mod bounds;
pub(super) mod coercion;
mod columns;
mod elem_match;
mod encoded;
mod event_time;
mod legal_holds;
mod matcher;
mod parse;
mod render;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
mod time_conditions;
pub(super) mod type_mismatch;

pub(crate) use coercion::is_same_in_other_notation;
pub(super) use encoded::count_values;

use std::cmp::Ordering;
use std::sync::Arc;

use jiff::tz::TimeZone;

pub(crate) use self::ambiguity::Ambiguity;
use self::bounds::{PeriodList, RangeBound};
use self::elem_match::ElemMatch;
use self::matcher::TextMatcher;
use self::type_mismatch::TypeMismatch;
use super::order::compare;
use super::source::{RecordSource, time_value, u64_to_int_value};
use super::words::Phrase;
use super::{EventTime, FieldPath, IndexFields, PathValues, Target};
use crate::document::{Object, Value};
use crate::error::Result;

/// A condition that selects records of a collection.
///
/// ```
/// use blockdb::unstable::collections::{EncodedRecord, Filter};
/// use blockdb::doc;
///
/// let filter = Filter::parse(&doc! { "size": { "$gte": 1000 }, "tags": "new" }.to_object())?;
/// let document = doc! { "size": 1200, "tags": ["new", "red"] };
/// let provenance = Default::default();
/// assert!(filter.accepts_record(&EncodedRecord { key: "k", seq: 1, time_us: 0, provenance, document: &document })?);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Filter(pub(super) FilterNode);

/// A node of a filter in normal form. An empty `And` accepts everything, an empty `Or` nothing.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum FilterNode {
    /// All nodes must accept.
    And(Vec<FilterNode>),
    /// At least one node must accept.
    Or(Vec<FilterNode>),
    /// The node must not accept.
    Not(Box<FilterNode>),
    /// One condition on one value.
    Condition(Target, ValueTest),
    /// `$words`: a text at the path, or without a path any text of the document, has the phrase.
    Words(Option<FieldPath>, Phrase),
    /// `$zone`: the days of the whole filter begin in this zone. It accepts everything.
    Zone(TimeZone),
}

/// A condition on one value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ValueTest {
    /// `$eq`: the value, or an element of it, equals this one. Null also matches missing values.
    Equals(Value),
    /// `$in`: like `$eq`, for any of these values. The list is sorted and has at least two values.
    In(Vec<Value>),
    /// `$gt`, `$gte`, `$lt`, `$lte`: the value, or an element of it, can be compared with this one
    /// ([`coercion::compare_coerced`]) and is on the given side of it.
    Compare(CompareOp, Value),
    /// A range whose operand can be an amount or a time, with the meaning that it has in one collection.
    Bound(Box<RangeBound>),
    /// `$eq` or `$in` with days or months, in one collection.
    InPeriods(Box<PeriodList>),
    /// `$prefix`: the value, or an element of it, is a string with this prefix.
    Prefix(String),
    /// `$contains`: the value, or an element of it, is a string that contains this text.
    Contains(String),
    /// `$icontains`: like `$contains`, without distinguishing upper and lower case. The text is folded.
    ContainsFolded(String),
    /// `$regex`, `$cidr`: the value, or an element of it, is a string that matches.
    Matches(TextMatcher),
    /// `$elemMatch`: the value is an array, and one of its elements satisfies all conditions.
    ElemMatch(Box<ElemMatch>),
    /// `$exists`: true if the value must exist and not be null, false for the opposite.
    Exists(bool),
    /// A comparison of the event time with an instant, in nanoseconds since 1970.
    Moment(CompareOp, i128, Arc<EventTime>),
    /// The value, or an element of it, cannot be used by a query. Users cannot write this test.
    Mismatch(TypeMismatch),
}

/// The required order between a value and the operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CompareOp {
    GreaterThan,
    AtLeast,
    LessThan,
    AtMost,
}

impl CompareOp {
    fn accepts(self, order: Ordering) -> bool {
        match self {
            CompareOp::GreaterThan => order.is_gt(),
            CompareOp::AtLeast => order.is_ge(),
            CompareOp::LessThan => order.is_lt(),
            CompareOp::AtMost => order.is_le(),
        }
    }
}

impl Filter {
    /// The filter that accepts every record.
    pub fn all() -> Self {
        Filter(FilterNode::accept_all())
    }

    /// Parses a filter; see `docs/guides/queries.md`. Returns `invalid_argument` with all errors and their
    /// positions, or `too_large` if nesting, conditions or values exceed their limit.
    pub fn parse(object: &Object) -> Result<Self> {
        parse::parse(object).map(Filter)
    }

    /// The filter that accepts records in which a field exists and is not null, or the others.
    pub fn exists(field: &FieldPath, must_exist: bool) -> Self {
        Filter(FilterNode::Condition(Target::Field(field.clone()), ValueTest::Exists(must_exist)))
    }

    /// The filter that accepts records in which a field is `false`.
    pub(crate) fn is_false(field: &FieldPath) -> Self {
        Filter(FilterNode::Condition(Target::Field(field.clone()), ValueTest::Equals(false.into())))
    }

    /// The filter that accepts the records that `field` marks as soft-deleted ([`PathValues::marks_soft_delete`]).
    pub(crate) fn soft_deleted(field: &FieldPath) -> Self {
        Filter::exists(field, true).and(Filter(Filter::is_false(field).0.negate()))
    }

    /// The filter that accepts the records that [`Filter::soft_deleted`] rejects.
    pub(crate) fn not_soft_deleted(field: &FieldPath) -> Self {
        Filter(FilterNode::or([Filter::exists(field, false).0, Filter::is_false(field).0]))
    }

    /// The filter that accepts records in which `target` is not null.
    pub fn target_exists(target: &Target) -> Self {
        match target.is_present_in_every_record() {
            true => Filter::all(),
            false => Filter(FilterNode::Condition(target.clone(), ValueTest::Exists(true))),
        }
    }

    /// The filter that accepts what both accept.
    pub fn and(self, other: Filter) -> Self {
        Filter(FilterNode::and([self.0, other.0]))
    }

    /// The filter that accepts what this one rejects.
    pub(crate) fn negate(self) -> Self {
        Filter(self.0.negate())
    }

    /// Whether a condition concerns `field` or a part of it.
    pub fn references_field(&self, field: &FieldPath) -> bool {
        self.any_target(|target| {
            target.field().is_some_and(|path| path.is_same_or_nested_in(field))
        })
    }

    /// Whether a condition concerns `$key`.
    pub fn references_key(&self) -> bool {
        self.any_target(|target| matches!(target, Target::Key))
    }

    /// Whether every record is accepted.
    pub fn matches_everything(&self) -> bool {
        self.0.accepts_all()
    }

    /// Whether no record can be accepted.
    pub fn rejects_all(&self) -> bool {
        self.0.rejects_all()
    }

    /// Whether the record is accepted. Fails only if reading from `source` fails.
    pub fn accepts_record(&self, source: &impl RecordSource) -> Result<bool> {
        self.0.matches(source, None)
    }

    /// Like [`Filter::accepts_record`]. Calls `on_mismatch` if a condition may have met a value that it cannot compare.
    pub(crate) fn accepts_record_reporting_mismatch(
        &self,
        source: &impl RecordSource,
        on_mismatch: &dyn Fn(),
    ) -> Result<bool> {
        self.0.matches(source, Some(on_mismatch))
    }

    /// Whether the filter needs a field of the document. Otherwise the record's metadata is sufficient.
    pub fn needs_document(&self) -> bool {
        self.searches_all_texts() || self.any_target(|target| target.field().is_some())
    }

    /// Whether a condition concerns all texts of the document, and so fields that the filter does not name.
    pub fn searches_all_texts(&self) -> bool {
        self.0.any_condition(&|node| matches!(node, FilterNode::Words(None, _)))
    }

    /// Whether the filter has `$words`.
    pub(crate) fn searches_words(&self) -> bool {
        self.0.any_condition(&|node| matches!(node, FilterNode::Words(..)))
    }

    /// Whether the filter needs metadata from the log other than the key, such as the sequence number or the actor.
    pub fn needs_log_metadata(&self) -> bool {
        self.any_target(|target| !matches!(target, Target::Key | Target::Field(_)))
    }

    /// Whether the filter needs only sequence numbers and the values in the entries of an index.
    pub(super) fn is_covered_by(&self, index: &IndexFields) -> bool {
        !self.searches_all_texts()
            && !self.any_target(|target| *target != Target::Seq && !index.contains(target))
    }

    fn any_target(&self, predicate: impl Fn(&Target) -> bool) -> bool {
        self.0.any_target(&predicate)
    }

    /// Whether the filter may accept a record in which all `fields` are missing or null. False is
    /// always correct, so an index that omits such records is then complete for the filter.
    pub(super) fn may_match_missing(&self, fields: &[&Target]) -> bool {
        self.0.result_if_missing(fields) != Some(false)
    }
}

impl FilterNode {
    pub(super) fn accept_all() -> FilterNode {
        FilterNode::And(Vec::new())
    }

    pub(super) fn reject_all() -> FilterNode {
        FilterNode::Or(Vec::new())
    }

    pub(super) fn accepts_all(&self) -> bool {
        matches!(self, FilterNode::And(nodes) if nodes.is_empty())
    }

    pub(super) fn rejects_all(&self) -> bool {
        matches!(self, FilterNode::Or(nodes) if nodes.is_empty())
    }

    /// The conjunction in normal form.
    pub(super) fn and(nodes: impl IntoIterator<Item = FilterNode>) -> FilterNode {
        let mut conjuncts = Vec::new();
        for node in nodes {
            match node {
                FilterNode::And(inner) => conjuncts.extend(inner),
                node if node.rejects_all() => return FilterNode::reject_all(),
                node => conjuncts.push(node),
            }
        }
        match <[FilterNode; 1]>::try_from(conjuncts) {
            Ok([only]) => only,
            Err(conjuncts) => FilterNode::And(conjuncts),
        }
    }

    /// The disjunction in normal form. If all nodes compare the same value for equality, the result
    /// is one `$in`.
    pub(super) fn or(nodes: impl IntoIterator<Item = FilterNode>) -> FilterNode {
        let mut disjuncts = Vec::new();
        for node in nodes {
            match node {
                FilterNode::Or(inner) => disjuncts.extend(inner),
                node if node.accepts_all() => return FilterNode::accept_all(),
                node => disjuncts.push(node),
            }
        }
        match <[FilterNode; 1]>::try_from(disjuncts) {
            Ok([only]) => only,
            Err(disjuncts) => merge_equalities(&disjuncts).unwrap_or(FilterNode::Or(disjuncts)),
        }
    }

    /// The negation in normal form.
    pub(super) fn negate(self) -> FilterNode {
        match self {
            FilterNode::Not(inner) => *inner,
            FilterNode::Condition(target, ValueTest::Exists(must_exist)) => {
                FilterNode::Condition(target, ValueTest::Exists(!must_exist))
            }
            node if node.accepts_all() => FilterNode::reject_all(),
            node if node.rejects_all() => FilterNode::accept_all(),
            node => FilterNode::Not(Box::new(node)),
        }
    }

    /// The nodes that must all accept.
    pub(super) fn conjuncts(&self) -> &[FilterNode] {
        match self {
            FilterNode::And(nodes) => nodes,
            node => std::slice::from_ref(node),
        }
    }

    fn matches(&self, source: &impl RecordSource, on_mismatch: Option<&dyn Fn()>) -> Result<bool> {
        match self {
            FilterNode::And(nodes) => {
                for node in nodes {
                    if !node.matches(source, on_mismatch)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            FilterNode::Or(nodes) => {
                for node in nodes {
                    if node.matches(source, on_mismatch)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            FilterNode::Not(node) => Ok(!node.matches(source, on_mismatch)?),
            FilterNode::Condition(target, test) => test.matches(target, source, on_mismatch),
            FilterNode::Zone(_) => Ok(true),
            FilterNode::Words(Some(path), phrase) => {
                Ok(phrase.matches_any_value(&source.field(path)?))
            }
            FilterNode::Words(None, phrase) => {
                source.document()?.any_text(phrase.can_match_number(), |it| phrase.matches_text(it))
            }
        }
    }

    fn any_target(&self, predicate: &impl Fn(&Target) -> bool) -> bool {
        self.any_condition(&|condition| match condition {
            FilterNode::Condition(target, _) => predicate(target),
            FilterNode::Words(Some(path), _) => predicate(&Target::Field(path.clone())),
            _ => false,
        })
    }

    /// Whether `predicate` accepts one of the nodes that contain no others.
    fn any_condition(&self, predicate: &impl Fn(&FilterNode) -> bool) -> bool {
        match self {
            FilterNode::And(nodes) | FilterNode::Or(nodes) => {
                nodes.iter().any(|it| it.any_condition(predicate))
            }
            FilterNode::Not(node) => node.any_condition(predicate),
            FilterNode::Condition(..) | FilterNode::Words(..) | FilterNode::Zone(_) => {
                predicate(self)
            }
        }
    }

    /// The result if `fields` are missing and nothing else is known; `None` if it depends on other
    /// values.
    fn result_if_missing(&self, fields: &[&Target]) -> Option<bool> {
        match self {
            FilterNode::And(nodes) => combine_if_missing(nodes, fields, false),
            FilterNode::Or(nodes) => combine_if_missing(nodes, fields, true),
            FilterNode::Not(node) => node.result_if_missing(fields).map(|result| !result),
            // A missing `a` says nothing about `a.b`, which can be one name.
            FilterNode::Condition(target, test) => {
                fields.contains(&target).then(|| test.accepts(&Value::Null))
            }
            FilterNode::Zone(_) => Some(true),
            FilterNode::Words(path, _) => {
                let path = path.as_ref()?;
                fields.iter().any(|field| field.field() == Some(path)).then_some(false)
            }
        }
    }
}

/// Combines the results of nodes. A node with the result `decisive` determines the whole result.
fn combine_if_missing(nodes: &[FilterNode], fields: &[&Target], decisive: bool) -> Option<bool> {
    let mut result = Some(!decisive);
    for node in nodes {
        match node.result_if_missing(fields) {
            Some(node_result) if node_result == decisive => return Some(decisive),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

/// Combines the nodes into one `$in` if all of them compare the same value for equality.
fn merge_equalities(nodes: &[FilterNode]) -> Option<FilterNode> {
    let Some(FilterNode::Condition(first, _)) = nodes.first() else { return None };
    let mut values = Vec::new();
    for node in nodes {
        match node {
            FilterNode::Condition(target, ValueTest::Equals(value)) if target == first => {
                values.push(value.clone())
            }
            FilterNode::Condition(target, ValueTest::In(list)) if target == first => {
                values.extend_from_slice(list)
            }
            _ => return None,
        }
    }
    Some(FilterNode::any_of(first.clone(), values))
}

impl FilterNode {
    /// Whether the target equals any of `values`.
    pub(super) fn any_of(target: Target, mut values: Vec<Value>) -> FilterNode {
        values.sort_by(compare);
        values.dedup_by(|a, b| compare(a, b).is_eq());
        match <[Value; 1]>::try_from(values) {
            Ok([only]) => FilterNode::Condition(target, ValueTest::Equals(only)),
            Err(values) if values.is_empty() => FilterNode::reject_all(),
            Err(values) => FilterNode::Condition(target, ValueTest::In(values)),
        }
    }
}

/// Returns the text in a form that is equal for upper and lower case: `Straße`, `STRAẞE` and `strasse` have the same.
fn fold_case(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    // `ẞ` has no upper case of its own. Only its lower case `ß` becomes `SS`.
    let lower = text.chars().flat_map(char::to_lowercase);
    lower.flat_map(char::to_uppercase).flat_map(char::to_lowercase).collect()
}

impl ValueTest {
    /// The sorted operands of `$eq` and `$in`. Other tests have none.
    pub(super) fn equality_operands(&self) -> &[Value] {
        match self {
            ValueTest::Equals(operand) => std::slice::from_ref(operand),
            ValueTest::In(list) => list,
            ValueTest::InPeriods(periods) => periods.exact.equality_operands(),
            _ => &[],
        }
    }

    /// Whether the test limits a value to intervals, which the planner can look up in an index.
    pub(super) fn has_intervals(&self) -> bool {
        if let ValueTest::Mismatch(mismatch) = self {
            // An index cannot look into the objects of an array.
            let is_not_elem_match = |test: &ValueTest| !matches!(test, ValueTest::ElemMatch(_));
            return matches!(mismatch, TypeMismatch::IncomparableBy(tests) | TypeMismatch::OutsideTestRanges(tests) if tests.iter().all(is_not_elem_match));
        }
        !matches!(
            self,
            ValueTest::Contains(_)
                | ValueTest::ContainsFolded(_)
                | ValueTest::Matches(_)
                | ValueTest::ElemMatch(_)
        )
    }

    fn matches(
        &self,
        target: &Target,
        source: &impl RecordSource,
        on_mismatch: Option<&dyn Fn()>,
    ) -> Result<bool> {
        Ok(match target {
            Target::Key => self.accepts_text(source.key()?),
            Target::Seq => self.accepts(&u64_to_int_value(source.seq())),
            Target::Time => self.accepts(&time_value(source.time_us()?)),
            Target::Actor => self.accepts(&source.actor()?),
            Target::Revision => self.accepts(&source.revision()?),
            Target::Transaction => self.accepts(&source.transaction()?),
            Target::Field(path) => {
                let path_values = source.field(path)?;
                on_mismatch
                    .filter(|_| self.may_mismatch(path, &path_values))
                    .into_iter()
                    .for_each(|on_mismatch| on_mismatch());
                self.accepts_any(&path_values)
            }
        })
    }

    /// Whether one of the values at a path is accepted. `$exists: false` is the negation of `$exists: true`, so all
    /// values must be null.
    #[inline]
    fn accepts_any(&self, path_values: &PathValues<'_>) -> bool {
        match (self, path_values) {
            (_, PathValues::One(value)) => self.accepts(value),
            (ValueTest::Exists(must_exist), PathValues::Many(_)) => *must_exist,
            (_, PathValues::Many(values)) => values.iter().any(|value| self.accepts(value)),
        }
    }

    /// Whether the value, or an element of it if it is an array, is accepted. Null means missing.
    pub(super) fn accepts(&self, value: &Value) -> bool {
        if let ValueTest::Exists(must_exist) = self {
            return value.is_null() != *must_exist;
        }
        if let ValueTest::ElemMatch(elem_match) = self {
            let elements = value.as_array().unwrap_or(&[]);
            return elements.iter().any(|element| elem_match.accepts(element));
        }
        let elements = value.as_array().unwrap_or(&[]);
        self.accepts_value_itself(value)
            || elements.iter().any(|element| self.accepts_value_itself(element))
    }

    /// Whether the value itself is accepted. The elements of an array are not examined.
    fn accepts_value_itself(&self, value: &Value) -> bool {
        match self {
            ValueTest::Equals(operand) => {
                compare(value, operand).is_eq()
                    || coercion::equals_any_coerced(value, self.equality_operands())
            }
            ValueTest::In(list) => {
                list.binary_search_by(|other| compare(other, value)).is_ok()
                    || coercion::equals_any_coerced(value, list)
            }
            ValueTest::Compare(op, operand) => {
                coercion::compare_coerced(value, operand).is_some_and(|order| op.accepts(order))
            }
            ValueTest::Bound(bound) => bound.accepts(value),
            ValueTest::InPeriods(periods) => {
                periods.contains(value) || periods.exact.accepts_value_itself(value)
            }
            ValueTest::Prefix(prefix) => {
                value.as_str().is_some_and(|text| text.starts_with(prefix))
            }
            ValueTest::Contains(_) | ValueTest::ContainsFolded(_) | ValueTest::Matches(_) => {
                value.as_str().is_some_and(|text| self.accepts_text(text))
            }
            ValueTest::Exists(must_exist) => value.is_null() != *must_exist,
            ValueTest::Moment(op, bound_nanos, event_time) => event_time
                .to_nanos(value)
                .is_some_and(|value_nanos| op.accepts(value_nanos.cmp(bound_nanos))),
            ValueTest::Mismatch(mismatch) => mismatch.matches_value(value),
            ValueTest::ElemMatch(_) => false,
        }
    }

    /// Like [`ValueTest::accepts`], for a key, without creating a value.
    pub(super) fn accepts_text(&self, text: &str) -> bool {
        let order = |value: &Value| value.as_str().map(|other| other.cmp(text));
        match self {
            ValueTest::Equals(operand) => order(operand) == Some(Ordering::Equal),
            ValueTest::In(list) => {
                list.binary_search_by(|other| order(other).unwrap_or(Ordering::Less)).is_ok()
            }
            ValueTest::Compare(op, operand) => {
                order(operand).is_some_and(|order| op.accepts(order.reverse()))
            }
            ValueTest::Prefix(prefix) => text.starts_with(prefix.as_str()),
            ValueTest::Contains(part) => text.contains(part.as_str()),
            ValueTest::ContainsFolded(part) => fold_case(text).contains(part.as_str()),
            ValueTest::Matches(matcher) => matcher.accepts(text),
            ValueTest::Exists(must_exist) => *must_exist,
            // Only fields of a document have these tests.
            ValueTest::ElemMatch(_)
            | ValueTest::Bound(_)
            | ValueTest::InPeriods(_)
            | ValueTest::Moment(..)
            | ValueTest::Mismatch(_) => false,
        }
    }
}
