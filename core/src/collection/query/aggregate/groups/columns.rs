//! Adds rows of columns to the groups. The rows are first divided into classes and summed up in arrays. So a group is looked
//! up once for each stripe, and not once for each record.

use std::borrow::Cow;

use super::classes::{Class, Classes};
use super::{Groups, Measured, elements, put_period};
use crate::collection::query::Reached;
use crate::collection::query::aggregate::period::Calendar;
use crate::collection::query::aggregate::total::Total;
use crate::collection::query::aggregate::{Function, Measure};
use crate::collection::query::column::numbers::{MILLION, Scale};
use crate::collection::query::column::{Column, FIRST, NULL, Numbers, Row, Stripe, first_code};
use crate::error::Result;

/// What the rows of each class add to one function.
enum Added<'a> {
    /// Sums, by the number of the class.
    Sums(&'a Numbers, Vec<Sum>),
    /// Values with the number of their class and of their rows, sorted by class.
    Values(&'a Column, Vec<(usize, u64, u32)>),
}

#[derive(Clone, Copy, Default)]
struct Sum {
    codes: u128,
    count: u32,
    has_floats: bool,
}

impl Groups<'_> {
    /// Adds the records of `rows`, whose values must all be in the columns. Returns false, and adds nothing, if a function
    /// cannot use one of these values. Adding the records then gives the error, with the key of the record.
    pub fn add_rows(&mut self, stripe: &Stripe, rows: &[Row]) -> Result<bool> {
        let aggregation = self.aggregation;
        let by = aggregation.by.iter().map(|target| stripe.needed(target));
        let by = by.collect::<Result<Vec<_>>>()?;
        let mut classes = Classes::new(rows.len());
        by.iter().for_each(|column| classes.divide_by(column, rows));
        let times = match &aggregation.times {
            Some(times) => Some((&times.calendar, stripe.needed(&times.target)?)),
            None => None,
        };
        if let Some((calendar, column)) = times {
            divide_by_period(&mut classes, calendar, column, rows);
        }
        let listed = classes.list();
        let mut periods = Vec::new();
        for ((calendar, column), class) in times.into_iter().cycle().zip(&listed) {
            let time = column.value(column.code(rows[class.example]))?;
            match calendar.start_of(&time) {
                None if !calendar.leaves_out(&time) => return Ok(false),
                start => periods.push(start),
            }
        }
        let mut added = Vec::with_capacity(aggregation.measures.len());
        for measure in &aggregation.measures {
            let one = Added::new(measure, stripe.needed(&measure.target)?, rows, &classes);
            if !one.is_usable_by(measure)? {
                return Ok(false);
            }
            added.push(one);
        }
        for (at, class) in listed.iter().enumerate() {
            let row = rows[class.example];
            let mut add = |element: &[u8]| {
                self.key.clear();
                for (position, column) in by.iter().enumerate() {
                    match aggregation.each == Some(position) {
                        true => self.key.extend_from_slice(element),
                        false => column.encode(column.code(row), &mut self.key)?,
                    }
                }
                periods.get(at).into_iter().for_each(|start| put_period(*start, &mut self.key));
                self.add_class(class, &added)
            };
            match aggregation.each.map(|each| by[each]) {
                None => add(&[])?,
                Some(column) => {
                    let array = Reached::One(Cow::Owned(column.value(column.code(row))?));
                    elements(&array).iter().try_for_each(|element| add(element))?;
                }
            }
        }
        Ok(true)
    }

    /// Adds the rows of a class to the group with the current key.
    fn add_class(&mut self, class: &Class, added: &[Added<'_>]) -> Result<()> {
        let Some(at) = self.position() else { return Ok(()) };
        let (group, share) = (&mut self.groups[at], self.value_shares.current);
        group.count += if self.counts_only_values { 0 } else { class.count.into() };
        let measures = self.aggregation.measures.iter().zip(added);
        for ((measure, added), measured) in measures.zip(&mut group.measured) {
            let mut grown = 0;
            match (added, measured) {
                (Added::Values(column, values), Measured::Distinct(distinct)) => {
                    for (code, _) in codes_of(class, values) {
                        self.encoded.clear();
                        column.encode(code, &mut self.encoded)?;
                        self.distinct_bytes += distinct.add(&self.encoded, share);
                    }
                }
                _ if self.counts_only_values => {}
                (Added::Sums(numbers, sums), Measured::Total(total)) => {
                    grown = sums[class.number].add_to(total, numbers);
                }
                (Added::Sums(..), _) => unreachable!("only totals have sums"),
                (Added::Values(column, values), measured) => {
                    for (code, times) in codes_of(class, values) {
                        let value = column.value(code)?;
                        grown += measured.add_value(measure, &value, times).unwrap_or_default();
                    }
                }
            }
            group.bytes += grown;
            self.group_bytes += grown;
        }
        self.make_room()
    }
}

/// Separates rows whose times are in different periods. Rows of one period may get several classes.
fn divide_by_period(classes: &mut Classes, calendar: &Calendar, column: &Column, rows: &[Row]) {
    let Some(ends) = period_ends(calendar, column, rows.len()) else {
        return classes.divide_by(column, rows);
    };
    // Neighbours are usually in the same period.
    let (mut period, mut start, mut length) = (0, 0, 0);
    let periods = column.codes(rows).map(|code| {
        if code.wrapping_sub(start) >= length {
            period = ends.partition_point(|end| *end <= code);
            start = period.checked_sub(1).map_or(0, |before| ends[before]);
            length = ends[period] - start;
        }
        period as u64
    });
    classes.divide(periods, ends.len() as u64);
}

/// The code after the last one of each period, beginning with that of null. `None` if the column has no scale of times, or
/// if finding the periods would take longer than looking at each row.
fn period_ends(calendar: &Calendar, column: &Column, rows: usize) -> Option<Vec<u64>> {
    let (seconds, end) = (column.numbers()?.seconds()?, column.highest() + 1);
    let mut ends = vec![NULL + 1];
    while let Some(&next) = ends.last().filter(|next| **next < end) {
        if ends.len() > rows {
            return None;
        }
        let change = calendar.next_change(seconds(next))?;
        ends.push(first_code(next + 1..end, |code| seconds(code) >= change));
    }
    Some(ends)
}

impl<'a> Added<'a> {
    fn new(measure: &Measure, column: &'a Column, rows: &[Row], classes: &Classes) -> Self {
        let codes = classes.numbers.iter().map(|number| *number as usize).zip(column.codes(rows));
        let is_amount = |it: &&Numbers| matches!(it.scale, Scale::Integers | Scale::Amounts { .. });
        match (measure.function, column.numbers().filter(is_amount), column.numbers()) {
            (Function::Sum | Function::Avg, Some(numbers), _) => {
                Added::Sums(numbers, sums(numbers, codes, classes.end))
            }
            (Function::Min | Function::Max, _, Some(_)) if measure.time.is_none() => {
                let is_max = measure.function == Function::Max;
                let mut extremes = vec![NULL; classes.end];
                for (number, code) in codes.filter(|(_, code)| *code != NULL) {
                    let known = &mut extremes[number];
                    if *known == NULL || (code > *known) == is_max {
                        *known = code;
                    }
                }
                let found = extremes.into_iter().enumerate().filter(|(_, code)| *code != NULL);
                Added::Values(column, found.map(|(number, code)| (number, code, 1)).collect())
            }
            _ => {
                let mut pairs = classes.clone();
                pairs.divide_by(column, rows);
                let value = |Class { count, example, .. }| {
                    (classes.numbers[example] as usize, column.code(rows[example]), count)
                };
                let mut values: Vec<_> = pairs.list().into_iter().map(value).collect();
                values.retain(|(_, code, _)| *code != NULL);
                values.sort_unstable();
                Added::Values(column, values)
            }
        }
    }

    fn is_usable_by(&self, measure: &Measure) -> Result<bool> {
        let (Added::Values(column, values), Function::Sum | Function::Avg) =
            (self, measure.function)
        else {
            return Ok(true);
        };
        for (_, code, _) in values {
            if !Total::default().add(&column.value(*code)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The codes of a class other than that of null, each with the number of its rows.
fn codes_of(class: &Class, values: &[(usize, u64, u32)]) -> impl Iterator<Item = (u64, u64)> {
    let first = values.partition_point(|(number, ..)| *number < class.number);
    let own = values[first..].iter().take_while(move |(number, ..)| *number == class.number);
    own.map(|(_, code, count)| (*code, u64::from(*count)))
}

/// Adds up the codes of each of `end` classes.
fn sums(numbers: &Numbers, codes: impl Iterator<Item = (usize, u64)>, end: usize) -> Vec<Sum> {
    let mut sums = vec![Sum::default(); end];
    let may_have_floats = numbers.scale == Scale::Amounts { are_whole_ones_integers: true };
    for (number, code) in codes.filter(|(_, code)| *code >= FIRST) {
        let sum = &mut sums[number];
        sum.codes += u128::from(code);
        sum.count += 1;
        if may_have_floats && !sum.has_floats {
            sum.has_floats = numbers.number(code) % MILLION != 0;
        }
    }
    sums
}

impl Sum {
    /// Returns how much the memory of `total` has grown.
    fn add_to(&self, total: &mut Total, numbers: &Numbers) -> u64 {
        let (count, sum, known) =
            (self.count.into(), numbers.sum(self.count, self.codes), total.bytes());
        match numbers.scale {
            _ if count == 0 => {}
            Scale::Amounts { are_whole_ones_integers } => {
                total.add_amounts(count, sum, self.has_floats || !are_whole_ones_integers);
            }
            _ => total.add_integers(count, sum),
        }
        total.bytes() - known
    }
}
