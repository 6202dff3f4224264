//! Filters on columns. A condition is checked once for each distinct value, or at the few values of a binary
//! search. Each row then costs only a comparison of its code.

use std::ops::Range;

use super::unfit::is_numeric;
use super::{Filter, Node, Side, Test};
use crate::document::Value;
use crate::error::{Code, Error, Result};
use crate::query::Target;
use crate::query::column::numbers::Scale;
use crate::query::column::{
    Column, FIRST, NULL, Numbers, OTHER, ROWS_MAX, Row, Selection, Stripe, first_code,
};
use crate::query::order::{compare, same_type};
use crate::query::reading::nanos;

/// Looking up one operand of a list takes as long as checking so many rows.
const ROWS_PER_OPERAND: usize = 32;
/// Searching this many texts of a dictionary at once takes as long as searching one by itself.
const TEXTS_PER_ROW: u64 = 16;

/// Returns whether a condition accepts each of some rows.
pub(super) type Verdicts<'a> = &'a mut dyn FnMut(&Target, &Test) -> Result<Vec<bool>>;

impl Filter {
    /// The distinct values whose columns can narrow this filter, in the order in which they occur.
    pub fn targets(&self) -> Vec<Target> {
        let mut found = Vec::new();
        let usable = self.0.conjuncts().iter().filter(|node| !node.needs_record());
        usable.for_each(|node| node.add_targets(&mut found));
        found
    }

    /// Whether a condition needs the record, whichever columns there are.
    pub fn needs_record(&self) -> bool {
        self.0.needs_record()
    }

    /// Whether no row of a stripe can match. `range` returns the range of a column without reading it, if it is known.
    pub fn excludes(&self, range: impl Fn(&Target) -> Option<Numbers>) -> bool {
        self.0.conjuncts().iter().any(|node| match node {
            Node::Is(target, test @ (Test::Side(..) | Test::Moment(..))) => {
                // A stripe with type mismatches is read, so that the query reports them.
                let numbers = range(target).filter(|numbers| !test.doubts_scale(numbers));
                numbers.and_then(|it| test.interval(&it)).is_some_and(|codes| codes.is_empty())
            }
            _ => false,
        })
    }

    /// Whether a condition can meet a value of a type that it cannot compare.
    pub(crate) fn can_doubt(&self) -> bool {
        !self.typed_tests().is_empty()
    }

    /// Whether a column may have a value that a condition cannot compare. Rows with the code [`OTHER`] do not count.
    pub(crate) fn doubts_columns(&self, stripe: &Stripe, rows: &[Row]) -> Result<bool> {
        for (path, tests) in self.typed_tests() {
            let has_reading = path.reading().is_some();
            let target = Target::Field(path);
            let has_null = |column: &Column| column.codes(rows).any(|code| code == NULL);
            if has_reading && stripe.column(&target).is_some_and(has_null) {
                return Ok(true);
            }
            for (target, test) in tests.iter().flat_map(|test| test.on_columns(&target)) {
                if let Some(column) = stripe.column(&target)
                    && test.doubts_column(column.flat())?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns those of `rows` that may match. The stripe need not have the columns of all conditions.
    pub fn narrow(&self, stripe: &Stripe, mut rows: Vec<Row>) -> Result<Selection> {
        let mut is_complete = true;
        let mut undecided = Vec::new();
        for node in self.0.conjuncts() {
            if node.needs_record() || node.targets().iter().any(|it| stripe.column(it).is_none()) {
                is_complete = false;
                continue;
            }
            let mut unsure = Vec::new();
            let mut accepted = node.verdicts(rows.len(), &mut |target, test| {
                test.verdicts_in(stripe, target, &rows, &mut unsure)
            })?;
            for at in unsure {
                undecided.resize(ROWS_MAX as usize, false);
                accepted[at] = true;
                undecided[rows[at] as usize] = true;
            }
            keep(&mut rows, &accepted);
        }
        let mut selection = Selection { sure: rows, unsure: Vec::new() };
        if !is_complete || !undecided.is_empty() {
            selection.doubt(|row| !is_complete || undecided[row as usize]);
        }
        Ok(selection)
    }
}

/// Keeps the accepted rows. The loop has no branch, because the processor could not predict it.
fn keep(rows: &mut Vec<Row>, accepted: &[bool]) {
    let mut kept = 0;
    for (at, is_accepted) in accepted.iter().enumerate() {
        rows[kept] = rows[at];
        kept += usize::from(*is_accepted);
    }
    rows.truncate(kept);
}

impl Node {
    /// Keys have no columns. Texts that are searched for words are rarely short enough for one.
    fn needs_record(&self) -> bool {
        self.conditions_any(&|node| matches!(node, Node::Words(..) | Node::Is(Target::Key, _)))
    }

    fn targets(&self) -> Vec<Target> {
        let mut found = Vec::new();
        self.add_targets(&mut found);
        found
    }

    fn add_targets(&self, found: &mut Vec<Target>) {
        match self {
            Node::And(nodes) | Node::Or(nodes) => nodes.iter().for_each(|it| it.add_targets(found)),
            Node::Not(node) => node.add_targets(found),
            Node::Is(target, test) => {
                for (target, _) in test.on_columns(target) {
                    found.extend((!found.contains(&target)).then_some(target));
                }
            }
            Node::Words(..) => {}
        }
    }

    /// Whether each of `count` rows is accepted.
    pub(super) fn verdicts(&self, count: usize, of_test: Verdicts<'_>) -> Result<Vec<bool>> {
        match self {
            Node::And(nodes) | Node::Or(nodes) => {
                let needs_all = matches!(self, Node::And(_));
                let mut all = vec![needs_all; count];
                for node in nodes {
                    for (known, verdict) in all.iter_mut().zip(node.verdicts(count, of_test)?) {
                        *known = if needs_all { *known & verdict } else { *known | verdict };
                    }
                }
                Ok(all)
            }
            Node::Not(node) => {
                Ok(node.verdicts(count, of_test)?.into_iter().map(|it| !it).collect())
            }
            Node::Is(target, test) => of_test(target, test),
            Node::Words(..) => Err(Error::new(Code::Internal, "words were searched in columns")),
        }
    }
}

impl Test {
    /// The columns that decide this test of `target`, each with its test. `$elemMatch` has those of the objects'
    /// fields.
    fn on_columns(&self, target: &Target) -> Vec<(Target, &Test)> {
        let inner = if let Test::Element(element) = self { element.tests_in(target) } else { None };
        inner.unwrap_or_else(|| vec![(target.clone(), self)])
    }

    /// Whether each of `rows` is accepted. Appends the positions of those that only their records can decide to
    /// `unsure`.
    fn verdicts_in(
        &self,
        stripe: &Stripe,
        target: &Target,
        rows: &[Row],
        unsure: &mut Vec<usize>,
    ) -> Result<Vec<bool>> {
        match self {
            Test::Element(element) if element.tests_in(target).is_some() => {
                element.verdicts(stripe, target, rows, unsure)
            }
            Test::Exists(false) => {
                let exists = Test::Exists(true).verdicts_in(stripe, target, rows, unsure)?;
                Ok(exists.into_iter().map(|it| !it).collect())
            }
            _ => {
                let spread = stripe.needed(target)?.spread(rows);
                unsure.extend(spread.lacking());
                Ok(spread.any(self.verdicts(spread.column, &spread.rows)?, rows.len()))
            }
        }
    }

    /// Whether a numeric column may have type mismatches. They are at its ends, or next to the operand of a range.
    fn doubts_scale(&self, numbers: &Numbers) -> bool {
        let (low, high) = (FIRST, numbers.highest());
        let interval = self.interval(numbers);
        let has_unfit_anywhere = match (self, numbers.scale) {
            (Test::Side(_, Value::String(_)), Scale::Times(_) | Scale::Decimals { .. }) => {
                interval.is_none()
            }
            (Test::Moment(..), Scale::Times(notation)) => notation.is_day() && interval.is_none(),
            (_, Scale::Times(it)) if !it.has_zone() => {
                self.listed().iter().any(|operand| operand.as_timestamp().is_some())
            }
            (_, Scale::Decimals { .. }) => self.listed().iter().any(|it| it.as_f64().is_some()),
            _ => false,
        };
        let Range { start, end } = interval.unwrap_or(low..high);
        let codes = [low, high, start.saturating_sub(1), start, end.saturating_sub(1), end];
        let lowest = numbers.value(low);
        let is_other = |operand: &Value| match (operand, &lowest) {
            (Value::String(_), Value::String(_)) => false,
            (Value::String(text), _) => is_numeric(text),
            _ => false,
        };
        has_unfit_anywhere
            || self.listed().iter().any(is_other)
            || codes
                .iter()
                .any(|code| self.unfit_in(&numbers.value(low.max(high.min(*code)))).is_some())
    }

    fn doubts_column(&self, column: &Column) -> Result<bool> {
        if let Some(numbers) = column.numbers() {
            return Ok(self.doubts_scale(numbers));
        }
        if column.highest() < FIRST {
            return Ok(false);
        }
        // The values are sorted by type, so the ends show whether all have that of the operand.
        let ends = [column.value(FIRST)?, column.value(column.highest())?];
        let fits = |operand: &Value| ends.iter().all(|end| same_type(end, operand));
        let is_uniform = match self {
            Test::Equals(_) | Test::In(_) => self.listed().iter().all(fits),
            Test::Side(_, operand) => fits(operand) && !operand.as_str().is_some_and(is_numeric),
            Test::Moment(..) | Test::Element(_) => false,
            _ => fits(&"".into()),
        };
        for code in (FIRST..=column.highest()).take_while(|_| !is_uniform) {
            if self.unfit_in(&column.value(code)?).is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether each of `rows` is accepted. The result has no meaning for a row with the code [`OTHER`].
    pub(super) fn verdicts(&self, column: &Column, rows: &[Row]) -> Result<Vec<bool>> {
        let codes = column.codes(rows);
        let intervals = self.intervals(column, rows.len())?;
        let has_table = column.highest() <= 2 * ROWS_MAX.max(rows.len() as u64);
        let accepts = |code| match column.text(code).filter(|_| self.searches_text()) {
            Some(text) => Ok(self.accepts_text(text)),
            None => Ok(code != OTHER && self.accepts(&column.value(code)?)),
        };
        if let Test::Contains(part) = self
            && column.highest() <= TEXTS_PER_ROW * rows.len() as u64
            && let Some(contains) = column.containing(part, accepts)?
        {
            return Ok(codes.map(|code| contains[code as usize]).collect());
        }
        let mut is_accepted = Vec::new();
        match intervals.as_deref() {
            Some(&[Range { start, end }]) => {
                return Ok(codes.map(|code| code.wrapping_sub(start) < end - start).collect());
            }
            Some(all) if !has_table => {
                let next = |code| all.get(all.partition_point(|it| it.end <= code));
                return Ok(codes
                    .map(|code| next(code).is_some_and(|it| it.start <= code))
                    .collect());
            }
            None if !has_table => return codes.map(accepts).collect(),
            Some(all) => {
                is_accepted.resize(column.highest() as usize + 1, false);
                all.iter()
                    .for_each(|it| is_accepted[it.start as usize..it.end as usize].fill(true));
            }
            None => {
                // Only the values that these rows have are checked.
                is_accepted.resize(column.highest() as usize + 1, false);
                codes.clone().for_each(|code| is_accepted[code as usize] = true);
                for (code, verdict) in (0..).zip(&mut is_accepted).filter(|(_, occurs)| **occurs) {
                    *verdict = accepts(code)?;
                }
            }
        }
        Ok(codes.map(|code| is_accepted[code as usize]).collect())
    }

    fn searches_text(&self) -> bool {
        use Test::{Contains, ContainsFolded, Matches, Prefix};
        matches!(self, Prefix(_) | Contains(_) | ContainsFolded(_) | Matches(_))
    }

    /// The accepted codes in ascending order, if binary searches find them faster than a look at so many rows.
    fn intervals(&self, column: &Column, rows: usize) -> Result<Option<Vec<Range<u64>>>> {
        let all = FIRST..column.highest() + 1;
        let interval = match (self, column.numbers()) {
            (Test::Exists(there), _) => Some(if *there { all } else { NULL..FIRST }),
            (Test::Equals(_) | Test::In(_), _) => return equal_codes(self.listed(), column, rows),
            (_, Some(numbers)) => self.interval(numbers),
            (Test::Prefix(prefix), None) => column.beginning_with(prefix)?,
            // Other operands also read the values as amounts or times.
            (
                Test::Side(side, operand @ (Value::Int(_) | Value::Float(_) | Value::String(_))),
                _,
            ) if (operand.as_str().is_none() || nanos(operand).is_none())
                && column.has_only(|value| same_type(value, operand))? =>
            {
                let is_high = matches!(side, Side::Above | Side::AtLeast);
                let edge = column.first_value(all.clone(), |it| self.accepts(it) == is_high)?;
                Some(if is_high { edge..all.end } else { FIRST..edge })
            }
            _ => None,
        };
        Ok(interval.map(|codes| Vec::from([codes; 1])))
    }

    /// The codes that are accepted, if they are consecutive. Null is never among them.
    fn interval(&self, numbers: &Numbers) -> Option<Range<u64>> {
        let (side, is_ordered) = match self {
            Test::Side(side, operand) => (side, numbers.is_ordered_for(operand)),
            Test::Moment(side, _, time) => (side, numbers.is_ordered_as(time)),
            _ => return None,
        };
        if !is_ordered || self.accepts(&Value::Null) {
            return None;
        }
        let all = FIRST..numbers.highest() + 1;
        let accepts = |code| self.accepts(&numbers.value(code));
        // Most stripes are wholly inside or outside of a range of times.
        Some(match (accepts(all.start), accepts(all.end - 1), side) {
            (true, true, _) => all,
            (false, false, _) => FIRST..FIRST,
            (.., Side::Above | Side::AtLeast) => first_code(all.clone(), accepts)..all.end,
            (.., Side::Below | Side::AtMost) => FIRST..first_code(all, |code| !accepts(code)),
        })
    }
}

/// The codes of the values that equal one of the sorted operands. `None` if a row could also have them as elements
/// or in another type, or if looking at so many rows is faster.
fn equal_codes(listed: &[Value], column: &Column, rows: usize) -> Result<Option<Vec<Range<u64>>>> {
    let is_scalar = |it: &Value| !matches!(it, Value::Array(_) | Value::Object(_));
    if listed.len() > (rows / ROWS_PER_OPERAND).min(column.highest() as usize).max(1)
        || column.ordered_bytes().is_some()
        || !listed.last().is_some_and(|last| is_scalar(last) && last.as_timestamp().is_none())
        || !column.has_only(is_scalar)?
    {
        return Ok(None);
    }
    let codes = |operand: &Value| {
        let end = column.highest() + 1;
        let start = column.first_value(NULL..end, |value| compare(value, operand).is_ge())?;
        // A dictionary has at most two equal values: an integer and a float.
        Ok(start
            ..column.first_value(start..end.min(start + 2), |it| compare(it, operand).is_gt())?)
    };
    listed.iter().map(codes).collect::<Result<_>>().map(Some)
}
