//! Bounds that can mean characters or a value. The query is refused if the two meanings select different records.
//!
//! | bound | the other meaning | such as |
//! |---|---|---|
//! | digits without a point | its characters | `"5"` as the end of the accounts that begin with 4 |
//! | a stored text, if the query sorts by the field | its place in this sort | `"1.1"` as the end of a page, before `"1.10"` |

use super::bounds::RangeBound;
use super::{CompareOp, Filter, FilterNode, ValueTest};
use crate::document::Value;
use crate::error::{Error, Result};
use crate::query::decimal::NUMBER_AND_TIME_TEXT_BOUNDS;
use crate::query::skipped_values::short_json;
use crate::query::{Notations, RecordSource, Sort, Target, ValueOrder};

/// A bound of a filter that has two meanings.
pub(crate) struct Ambiguity {
    /// The field of the condition.
    pub field: Target,
    bound: RangeBound,
    /// The bound with its other meaning.
    alternative: RangeBound,
    /// Whether the condition is inside of `$elemMatch`, so that its field is that of an element.
    is_nested: bool,
}

impl Filter {
    /// The bounds that have two meanings in a query with this sort.
    pub(crate) fn ambiguities(&self, sort: &Sort) -> Vec<Ambiguity> {
        let mut found = Vec::new();
        self.0.collect_ambiguities(sort, false, &mut found);
        found
    }

    /// [`Filter::accepts_record`] for a reader of the log, which has no query to refuse at its start. Fails with
    /// `invalid_argument` if the result depends on the meaning of a bound.
    pub fn accepts_unambiguously(&self, record: &impl RecordSource) -> Result<bool> {
        for ambiguity in self.ambiguities(&Sort::default()) {
            if ambiguity.disputed_records(self).accepts_record(record)? {
                return Err(ambiguity.to_error(record)?);
            }
        }
        self.accepts_record(record)
    }
}

impl FilterNode {
    fn collect_ambiguities(&self, sort: &Sort, is_nested: bool, found: &mut Vec<Ambiguity>) {
        match self {
            FilterNode::And(nodes) | FilterNode::Or(nodes) => {
                nodes.iter().for_each(|node| node.collect_ambiguities(sort, is_nested, found))
            }
            FilterNode::Not(node) => node.collect_ambiguities(sort, is_nested, found),
            FilterNode::Condition(_, ValueTest::ElemMatch(elem_match)) => {
                elem_match.node.collect_ambiguities(&Sort::default(), true, found)
            }
            FilterNode::Condition(field, ValueTest::Bound(bound)) => {
                let sort_field = sort.fields().iter().find(|it| it.target == *field);
                let alternatives = bound.alternatives(sort_field.map(|it| &it.order));
                found.extend(alternatives.map(|alternative| Ambiguity {
                    field: field.clone(),
                    bound: (**bound).clone(),
                    alternative,
                    is_nested,
                }));
            }
            FilterNode::Condition(..) | FilterNode::Words(..) | FilterNode::Zone(_) => {}
        }
    }
}

impl RangeBound {
    fn alternatives(&self, sort_order: Option<&ValueOrder>) -> impl Iterator<Item = RangeBound> {
        let text = self.operand.as_str().filter(|_| self.text_order.is_none());
        let as_characters = text
            .filter(|text| self.is_amount && !text.contains('.'))
            .map(|_| RangeBound { is_amount: false, ..self.clone() });
        // A bound that includes its value cannot end a page, and times are sorted as they are compared.
        let can_end_page = matches!(self.op, CompareOp::GreaterThan | CompareOp::LessThan)
            && text.is_some()
            && (self.is_amount || self.time.is_none());
        let as_end_of_page = sort_order
            .filter(|_| can_end_page)
            .map(|order| RangeBound { text_order: Some(order.clone()), ..self.clone() });
        as_characters.into_iter().chain(as_end_of_page)
    }
}

impl Ambiguity {
    /// Whether both meanings surely agree, if all values of the field have these notations.
    pub fn is_excluded_by(&self, notations: Notations) -> bool {
        let notations = notations.with_text(self.bound.operand.as_str().unwrap_or_default());
        match self.alternative.text_order {
            _ if self.is_nested => false,
            None => notations.has_integers_of_one_length(),
            Some(_) if self.bound.is_amount => notations.has_only_ordered_integers(),
            Some(_) => notations.keeps_order(),
        }
    }

    /// The records of which one must exist, because the bound is otherwise not the end of a page.
    pub fn required_records(&self) -> Option<Filter> {
        let test = ValueTest::Equals(self.bound.operand.clone());
        let condition = FilterNode::Condition(self.field.clone(), test);
        self.alternative.text_order.is_some().then_some(Filter(condition))
    }

    /// The records that `filter` accepts with one meaning, and not with the other.
    pub fn disputed_records(&self, filter: &Filter) -> Filter {
        let replace = |field: &Target, test: &ValueTest| {
            let is_bound = matches!(test, ValueTest::Bound(it) if **it == self.bound);
            (is_bound && *field == self.field)
                .then(|| ValueTest::Bound(Box::new(self.alternative.clone())))
        };
        // The planner can use the conditions that both meanings share, and the range of the texts that are concerned.
        let conjuncts = filter.0.conjuncts().iter().cloned();
        let (shared, affected): (Vec<_>, Vec<_>) =
            conjuncts.partition(|node| node.map_tests(&replace) == node.map_tests(&|_, _| None));
        let (first, end) = NUMBER_AND_TIME_TEXT_BOUNDS;
        let is_numeric_text =
            [(CompareOp::AtLeast, first), (CompareOp::LessThan, end)].map(|(op, text)| {
                FilterNode::Condition(self.field.clone(), ValueTest::Compare(op, text.into()))
            });
        let meant = FilterNode::and(affected);
        let other = meant.map_tests(&replace);
        let differs = FilterNode::or([
            FilterNode::and([meant.clone(), other.clone().negate()]),
            FilterNode::and([other, meant.negate()]),
        ]);
        let is_numeric_text = is_numeric_text.into_iter().filter(|_| !self.is_nested);
        Filter(FilterNode::and(is_numeric_text.chain(shared).chain([differs])))
    }

    /// The error for one of the [`Ambiguity::disputed_records`].
    pub fn to_error(&self, record: &impl RecordSource) -> Result<Error> {
        let field = self.field.as_str();
        let operand = short_json(&self.bound.operand);
        let example = match &*record.values(&self.field)?.into_value() {
            Value::Null => format!("in the record {:?}", record.key()?),
            value => format!("for the value {}", short_json(value)),
        };
        let as_amount = match self.bound.is_amount {
            true => format!("to compare amounts, write {{\"$decimal\": {operand}}} as the bound; "),
            false => String::new(),
        };
        Ok(Error::invalid(format!(
            "the bound {operand} of {field:?} is ambiguous, because characters and amounts give different results \
             {example}; {as_amount}to compare characters, write \"$text({field})\" as the field, also in a sort"
        )))
    }
}
