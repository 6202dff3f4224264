//! Filters on columns. A condition is checked once for each distinct value, or at the few values of a binary
//! search. Each row then costs only a comparison of its code, the integer that represents its value.

use std::ops::Range;

use super::type_mismatch::starts_like_number;
use super::{CompareOp, Filter, FilterNode, ValueTest};
use crate::document::Value;
use crate::error::{Code, Error, Result};
use crate::query::Target;
use crate::query::column::numbers::NumberScale;
use crate::query::column::{
    COLUMN_ROWS_MAX, Column, FIRST_VALUE_CODE, NULL_CODE, NumberRange, RowIndex, RowSelection,
    Stripe, UNSTORED_CODE, first_matching_code,
};
use crate::query::order::{compare, same_type};
use crate::query::reading::to_unix_nanos;

/// Looking up one operand of a list takes as long as checking so many rows.
const ROWS_PER_OPERAND: usize = 32;
/// Searching this many texts of a dictionary at once takes as long as searching one by itself.
const DICTIONARY_TEXTS_PER_ROW: u64 = 16;

/// Returns whether a condition accepts each of some rows.
pub(super) type TestEvaluator<'a> = &'a mut dyn FnMut(&Target, &ValueTest) -> Result<Vec<bool>>;

impl Filter {
    /// The distinct values whose columns can narrow this filter, in the order in which they occur.
    pub fn column_targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        let column_conjuncts = self.0.conjuncts().iter().filter(|node| !node.needs_record());
        column_conjuncts.for_each(|node| node.add_targets(&mut targets));
        targets
    }

    /// Whether a condition needs the record, whichever columns there are.
    pub fn needs_record(&self) -> bool {
        self.0.needs_record()
    }

    /// Whether no row of a stripe can match. `number_range_of` returns the range of a column without reading it, if it is known.
    pub fn excludes_stripe(
        &self,
        number_range_of: impl Fn(&Target) -> Option<NumberRange>,
    ) -> bool {
        self.0.conjuncts().iter().any(|node| match node {
            FilterNode::Condition(
                target,
                test @ (ValueTest::Compare(..) | ValueTest::Bound(_) | ValueTest::Moment(..)),
            ) => {
                // A stripe with type mismatches is read, so that the query reports them.
                let numbers = number_range_of(target)
                    .filter(|numbers| !test.range_may_have_mismatch(numbers));
                numbers
                    .and_then(|it| test.accepted_code_range(&it))
                    .is_some_and(|codes| codes.is_empty())
            }
            _ => false,
        })
    }

    /// Whether a condition can meet a value of a type that it cannot compare.
    pub(crate) fn can_have_type_mismatch(&self) -> bool {
        !self.type_sensitive_tests().is_empty()
    }

    /// Whether a column may have a value that a condition cannot compare. Rows with the code [`UNSTORED_CODE`] do not count.
    pub(crate) fn may_have_type_mismatch_in(
        &self,
        stripe: &Stripe,
        rows: &[RowIndex],
    ) -> Result<bool> {
        for (path, tests) in self.type_sensitive_tests() {
            let has_conversion = path.conversion().is_some();
            let target = Target::Field(path);
            let has_null = |column: &Column| column.codes(rows).any(|code| code == NULL_CODE);
            if has_conversion && stripe.column(&target).is_some_and(has_null) {
                return Ok(true);
            }
            for (target, test) in tests.iter().flat_map(|test| test.column_tests(&target)) {
                if let Some(column) = stripe.column(&target)
                    && test.column_may_have_mismatch(column.scalar_column())?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns those of `rows` that may match. The stripe need not have the columns of all conditions.
    pub fn select_candidate_rows(
        &self,
        stripe: &Stripe,
        mut rows: Vec<RowIndex>,
    ) -> Result<RowSelection> {
        let mut has_all_columns = true;
        let mut is_row_undecided = Vec::new();
        for node in self.0.conjuncts() {
            if node.needs_record() || node.targets().iter().any(|it| stripe.column(it).is_none()) {
                has_all_columns = false;
                continue;
            }
            let mut undecided_positions = Vec::new();
            let mut accepted = node.evaluate_rows(rows.len(), &mut |target, test| {
                test.evaluate_stripe(stripe, target, &rows, &mut undecided_positions)
            })?;
            for position in undecided_positions {
                is_row_undecided.resize(COLUMN_ROWS_MAX as usize, false);
                accepted[position] = true;
                is_row_undecided[rows[position] as usize] = true;
            }
            retain_accepted(&mut rows, &accepted);
        }
        let mut selection = RowSelection { matched: rows, undecided: Vec::new() };
        if !has_all_columns || !is_row_undecided.is_empty() {
            selection.mark_undecided(|row| !has_all_columns || is_row_undecided[row as usize]);
        }
        Ok(selection)
    }
}

/// Keeps the accepted rows. The loop has no branch, because the processor could not predict it.
fn retain_accepted(rows: &mut Vec<RowIndex>, accepted: &[bool]) {
    let mut kept_count = 0;
    for (position, is_accepted) in accepted.iter().enumerate() {
        rows[kept_count] = rows[position];
        kept_count += usize::from(*is_accepted);
    }
    rows.truncate(kept_count);
}

impl FilterNode {
    /// Keys have no columns. Texts that are searched for words are rarely short enough for one.
    fn needs_record(&self) -> bool {
        self.any_condition(&|node| {
            matches!(node, FilterNode::Words(..) | FilterNode::Condition(Target::Key, _))
        })
    }

    fn targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        self.add_targets(&mut targets);
        targets
    }

    fn add_targets(&self, targets: &mut Vec<Target>) {
        match self {
            FilterNode::And(nodes) | FilterNode::Or(nodes) => {
                nodes.iter().for_each(|it| it.add_targets(targets))
            }
            FilterNode::Not(node) => node.add_targets(targets),
            FilterNode::Condition(target, test) => {
                for (target, _) in test.column_tests(target) {
                    targets.extend((!targets.contains(&target)).then_some(target));
                }
            }
            FilterNode::Words(..) | FilterNode::Zone(_) => {}
        }
    }

    /// Whether each of `count` rows is accepted.
    pub(super) fn evaluate_rows(
        &self,
        count: usize,
        evaluate_test: TestEvaluator<'_>,
    ) -> Result<Vec<bool>> {
        match self {
            FilterNode::And(nodes) | FilterNode::Or(nodes) => {
                let needs_all = matches!(self, FilterNode::And(_));
                let mut results = vec![needs_all; count];
                for node in nodes {
                    for (combined, verdict) in
                        results.iter_mut().zip(node.evaluate_rows(count, evaluate_test)?)
                    {
                        *combined =
                            if needs_all { *combined & verdict } else { *combined | verdict };
                    }
                }
                Ok(results)
            }
            FilterNode::Not(node) => {
                Ok(node.evaluate_rows(count, evaluate_test)?.into_iter().map(|it| !it).collect())
            }
            FilterNode::Condition(target, test) => evaluate_test(target, test),
            FilterNode::Zone(_) => Ok(vec![true; count]),
            FilterNode::Words(..) => {
                Err(Error::new(Code::Internal, "words were searched in columns"))
            }
        }
    }
}

impl ValueTest {
    /// The columns that decide this test of `target`, each with its test. `$elemMatch` has those of the objects'
    /// fields.
    fn column_tests(&self, target: &Target) -> Vec<(Target, &ValueTest)> {
        let inner = if let ValueTest::ElemMatch(elem_match) = self {
            elem_match.column_tests(target)
        } else {
            None
        };
        inner.unwrap_or_else(|| vec![(target.clone(), self)])
    }

    /// Whether each of `rows` is accepted. Appends the positions of those that only their records can decide to
    /// `undecided_positions`.
    fn evaluate_stripe(
        &self,
        stripe: &Stripe,
        target: &Target,
        rows: &[RowIndex],
        undecided_positions: &mut Vec<usize>,
    ) -> Result<Vec<bool>> {
        match self {
            ValueTest::ElemMatch(elem_match) if elem_match.column_tests(target).is_some() => {
                elem_match.evaluate_stripe(stripe, target, rows, undecided_positions)
            }
            ValueTest::Exists(false) => {
                let exists = ValueTest::Exists(true).evaluate_stripe(
                    stripe,
                    target,
                    rows,
                    undecided_positions,
                )?;
                Ok(exists.into_iter().map(|it| !it).collect())
            }
            _ => {
                let flattened = stripe.required_column(target)?.flatten(rows);
                undecided_positions.extend(flattened.rows_with_unstored_values());
                Ok(flattened.any_per_parent(
                    self.evaluate_column(flattened.column, &flattened.rows)?,
                    rows.len(),
                ))
            }
        }
    }

    /// Whether a numeric column may have type mismatches. They are at its ends, or next to the operand of a range.
    fn range_may_have_mismatch(&self, numbers: &NumberRange) -> bool {
        let (low, high) = (FIRST_VALUE_CODE, numbers.max_code());
        let interval = self.accepted_code_range(numbers);
        let may_mismatch_anywhere = match (self, numbers.scale) {
            (
                ValueTest::Compare(_, Value::String(_)),
                NumberScale::TimeTexts(_) | NumberScale::DecimalTexts { .. },
            ) => interval.is_none(),
            (ValueTest::Bound(bound), NumberScale::TimeTexts(_)) if bound.time.is_none() => {
                interval.is_none()
            }
            (ValueTest::Bound(_) | ValueTest::Moment(..), NumberScale::TimeTexts(notation)) => {
                notation.is_date_only() && interval.is_none()
            }
            (_, NumberScale::TimeTexts(it)) if !it.has_zone() => {
                self.equality_operands().iter().any(|operand| operand.as_timestamp().is_some())
            }
            (_, NumberScale::DecimalTexts { .. }) => {
                self.equality_operands().iter().any(|it| it.as_f64().is_some())
            }
            _ => false,
        };
        let Range { start, end } = interval.unwrap_or(low..high);
        let codes = [low, high, start.saturating_sub(1), start, end.saturating_sub(1), end];
        let lowest_value = numbers.decode_value(low);
        let has_other_type = |operand: &Value| match (operand, &lowest_value) {
            (Value::String(_), Value::String(_)) => false,
            (Value::String(text), _) => starts_like_number(text),
            _ => false,
        };
        may_mismatch_anywhere
            || self.equality_operands().iter().any(has_other_type)
            || codes.iter().any(|code| {
                self.find_mismatch(&numbers.decode_value(low.max(high.min(*code)))).is_some()
            })
    }

    fn column_may_have_mismatch(&self, column: &Column) -> Result<bool> {
        if let Some(numbers) = column.number_range() {
            return Ok(self.range_may_have_mismatch(numbers));
        }
        if column.max_code() < FIRST_VALUE_CODE {
            return Ok(false);
        }
        // The values are sorted by type, so the ends show whether all have that of the operand.
        let ends = [column.value(FIRST_VALUE_CODE)?, column.value(column.max_code())?];
        let has_column_type = |operand: &Value| ends.iter().all(|end| same_type(end, operand));
        let is_uniform = match self {
            ValueTest::Equals(_) | ValueTest::In(_) | ValueTest::InPeriods(_) => {
                self.equality_operands().iter().all(has_column_type)
            }
            ValueTest::Compare(_, operand) => {
                has_column_type(operand) && !operand.as_str().is_some_and(starts_like_number)
            }
            ValueTest::Bound(bound) => {
                has_column_type(&bound.operand)
                    && (bound.text_order.is_some() || bound.operand.as_str().is_none())
            }
            ValueTest::Moment(..) | ValueTest::ElemMatch(_) => false,
            _ => has_column_type(&"".into()),
        };
        for code in (FIRST_VALUE_CODE..=column.max_code()).take_while(|_| !is_uniform) {
            if self.find_mismatch(&column.value(code)?).is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether each of `rows` is accepted. The result has no meaning for a row with the code [`UNSTORED_CODE`].
    pub(super) fn evaluate_column(&self, column: &Column, rows: &[RowIndex]) -> Result<Vec<bool>> {
        let codes = column.codes(rows);
        let intervals = self.accepted_code_ranges(column, rows.len())?;
        let fits_lookup_table = column.max_code() <= 2 * COLUMN_ROWS_MAX.max(rows.len() as u64);
        let accepts = |code| match column.text(code).filter(|_| self.searches_text()) {
            Some(text) => Ok(self.accepts_text(text)),
            None => Ok(code != UNSTORED_CODE && self.accepts(&column.value(code)?)),
        };
        if let ValueTest::Contains(part) = self
            && column.max_code() <= DICTIONARY_TEXTS_PER_ROW * rows.len() as u64
            && let Some(contains) = column.codes_containing(part, accepts)?
        {
            return Ok(codes.map(|code| contains[code as usize]).collect());
        }
        let mut is_accepted = Vec::new();
        match intervals.as_deref() {
            Some(&[Range { start, end }]) => {
                return Ok(codes.map(|code| code.wrapping_sub(start) < end - start).collect());
            }
            Some(ranges) if !fits_lookup_table => {
                let next = |code| ranges.get(ranges.partition_point(|it| it.end <= code));
                return Ok(codes
                    .map(|code| next(code).is_some_and(|it| it.start <= code))
                    .collect());
            }
            None if !fits_lookup_table => return codes.map(accepts).collect(),
            Some(ranges) => {
                is_accepted.resize(column.max_code() as usize + 1, false);
                ranges
                    .iter()
                    .for_each(|it| is_accepted[it.start as usize..it.end as usize].fill(true));
            }
            None => {
                // Only the values that these rows have are checked.
                is_accepted.resize(column.max_code() as usize + 1, false);
                codes.clone().for_each(|code| is_accepted[code as usize] = true);
                for (code, verdict) in (0..).zip(&mut is_accepted).filter(|(_, occurs)| **occurs) {
                    *verdict = accepts(code)?;
                }
            }
        }
        Ok(codes.map(|code| is_accepted[code as usize]).collect())
    }

    fn searches_text(&self) -> bool {
        use ValueTest::{Contains, ContainsFolded, Matches, Prefix};
        matches!(self, Prefix(_) | Contains(_) | ContainsFolded(_) | Matches(_))
    }

    /// The accepted codes in ascending order, if binary searches find them faster than a look at so many rows.
    fn accepted_code_ranges(
        &self,
        column: &Column,
        row_count: usize,
    ) -> Result<Option<Vec<Range<u64>>>> {
        let all_codes = FIRST_VALUE_CODE..column.max_code() + 1;
        let interval = match (self, column.number_range()) {
            (ValueTest::Exists(must_exist), _) => {
                Some(if *must_exist { all_codes } else { NULL_CODE..FIRST_VALUE_CODE })
            }
            (ValueTest::Equals(_) | ValueTest::In(_), _) => {
                return equal_codes(self.equality_operands(), column, row_count);
            }
            (ValueTest::InPeriods(periods), _)
                if column.has_only_type(|value| value.as_str().is_some())? =>
            {
                return periods.exact.accepted_code_ranges(column, row_count);
            }
            (_, Some(numbers)) => self.accepted_code_range(numbers),
            (ValueTest::Prefix(prefix), None) => column.codes_with_prefix(prefix)?,
            // Other operands also read the values as amounts or times.
            (
                ValueTest::Compare(
                    op,
                    operand @ (Value::Int(_) | Value::Float(_) | Value::String(_)),
                ),
                _,
            ) if operand.as_str().is_none() || to_unix_nanos(operand).is_none() => {
                self.codes_on_one_side(column, *op, operand)?
            }
            (ValueTest::Bound(bound), _) if bound.compares_characters() => {
                self.codes_on_one_side(column, bound.op, &bound.operand)?
            }
            _ => None,
        };
        Ok(interval.map(|codes| Vec::from([codes; 1])))
    }

    /// The codes of a dictionary that a range accepts, if all its values have the type of the operand.
    fn codes_on_one_side(
        &self,
        column: &Column,
        op: CompareOp,
        operand: &Value,
    ) -> Result<Option<Range<u64>>> {
        if !column.has_only_type(|value| same_type(value, operand))? {
            return Ok(None);
        }
        let end_code = column.max_code() + 1;
        let is_lower_bound = matches!(op, CompareOp::GreaterThan | CompareOp::AtLeast);
        let boundary_code = column.first_matching_value(FIRST_VALUE_CODE..end_code, |value| {
            self.accepts(value) == is_lower_bound
        })?;
        Ok(Some(if is_lower_bound {
            boundary_code..end_code
        } else {
            FIRST_VALUE_CODE..boundary_code
        }))
    }

    /// The codes that are accepted, if they are consecutive. Null is never among them.
    fn accepted_code_range(&self, numbers: &NumberRange) -> Option<Range<u64>> {
        let (op, is_ordered) = match self {
            ValueTest::Compare(op, operand) => (op, numbers.is_ordered_for_operand(operand)),
            ValueTest::Bound(bound) => (&bound.op, numbers.is_ordered_for_bound(bound)),
            ValueTest::Moment(op, _, event_time) => {
                (op, numbers.is_ordered_as_event_time(event_time))
            }
            _ => return None,
        };
        if !is_ordered || self.accepts(&Value::Null) {
            return None;
        }
        let all_codes = FIRST_VALUE_CODE..numbers.max_code() + 1;
        let accepts = |code| self.accepts(&numbers.decode_value(code));
        // Most stripes are wholly inside or outside of a range of times.
        Some(match (accepts(all_codes.start), accepts(all_codes.end - 1), op) {
            (true, true, _) => all_codes,
            (false, false, _) => FIRST_VALUE_CODE..FIRST_VALUE_CODE,
            (.., CompareOp::GreaterThan | CompareOp::AtLeast) => {
                first_matching_code(all_codes.clone(), accepts)..all_codes.end
            }
            (.., CompareOp::LessThan | CompareOp::AtMost) => {
                FIRST_VALUE_CODE..first_matching_code(all_codes, |code| !accepts(code))
            }
        })
    }
}

/// The codes of the values that equal one of the sorted operands. `None` if a row could also have them as elements
/// or in another type, or if looking at so many rows is faster.
fn equal_codes(
    operands: &[Value],
    column: &Column,
    row_count: usize,
) -> Result<Option<Vec<Range<u64>>>> {
    let is_scalar = |it: &Value| !matches!(it, Value::Array(_) | Value::Object(_));
    if operands.len() > (row_count / ROWS_PER_OPERAND).min(column.max_code() as usize).max(1)
        || column.number_range().is_some_and(|numbers| !numbers.has_stored_order())
        || !operands.last().is_some_and(|last| is_scalar(last) && last.as_timestamp().is_none())
        || !column.has_only_type(is_scalar)?
    {
        return Ok(None);
    }
    let codes = |operand: &Value| {
        let end = column.max_code() + 1;
        let start =
            column.first_matching_value(NULL_CODE..end, |value| compare(value, operand).is_ge())?;
        // A dictionary has at most two equal values: an integer and a float.
        Ok(start
            ..column.first_matching_value(start..end.min(start + 2), |it| {
                compare(it, operand).is_gt()
            })?)
    };
    operands.iter().map(codes).collect::<Result<_>>().map(Some)
}
