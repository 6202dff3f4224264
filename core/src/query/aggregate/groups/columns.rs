//! Adds rows of columns to the groups. The rows are first divided into classes and summed up in arrays. So a group
//! is looked up once for each stripe, and not once for each record.

use std::borrow::Cow;

use super::added::Added;
use super::adder::Adder;
use super::classes::{Class, Classes};
use super::measured::Measured;
use super::partitions::{Batch, Pairs, Place};
use super::scattered::Scattered;
use super::{elements, put_period};
use crate::error::Result;
use crate::query::Reached;
use crate::query::aggregate::Measure;
use crate::query::aggregate::period::Calendar;
use crate::query::aggregate::share::partition_of;
use crate::query::aggregate::total::Total;
use crate::query::column::{Column, NULL, Row, Stripe, first_code};

/// The memory that one batch may add to the functions of the groups. It is checked only after each batch.
const STATES_BYTES_MAX: usize = 8 << 20;

impl Adder<'_> {
    /// Adds the records of `rows`, whose values must all be in the columns. Returns those that must be added as
    /// records: rows whose group is an array from several objects, or all if a function cannot use one of the
    /// values. Adding the records then gives the error, with the key of the record.
    pub fn add_rows(&mut self, stripe: &Stripe, mut rows: Vec<Row>) -> Result<Vec<Row>> {
        let aggregation = self.groups.aggregation;
        let column = |target| stripe.needed(target);
        let has_arrays = |target| stripe.column(target).is_some_and(Column::has_elements);
        // With arrays in both, the pairs of their elements could be very many.
        let each = aggregation.each.map(|at| column(&aggregation.by[at])).transpose()?;
        let each = each.filter(|each| each.has_elements() && each.flat().has_plain_values());
        let each = each.filter(|_| !aggregation.measures.iter().any(|it| has_arrays(&it.target)));
        let is_single = |at: &usize| each.is_none() || aggregation.each != Some(*at);
        let single = (0..aggregation.by.len()).filter(is_single).map(|at| &aggregation.by[at]);
        let time = aggregation.times.iter().map(|times| &times.target);
        let mut left = stripe.take_arrays(single.chain(time), &mut rows);

        let pairs = each.map(|each| each.different_elements(&rows));
        let owners = pairs.as_ref().map_or(&rows, |(owners, _)| owners);
        let mut by = Vec::new();
        for (at, target) in aggregation.by.iter().enumerate() {
            by.push(match pairs.as_ref().filter(|_| !is_single(&at)) {
                Some((_, elements)) => (column(target)?.flat(), &elements[..]),
                None => (column(target)?, &owners[..]),
            });
        }
        if !self.add_classes(stripe, owners, &by)? {
            left.append(&mut rows);
        }
        Ok(left)
    }

    /// `by` has the columns that form the groups, each with its row for each of `rows`. Returns false, and adds
    /// nothing, if a value cannot be used.
    fn add_classes(
        &mut self,
        stripe: &Stripe,
        rows: &[Row],
        by: &[(&Column, &[Row])],
    ) -> Result<bool> {
        // Divide the rows into classes that have the same values and the same period.
        let aggregation = self.groups.aggregation;
        let mut classes = Classes::new(rows.len());
        by.iter().for_each(|(column, rows)| classes.divide_by(column, rows));
        let times = match &aggregation.times {
            Some(times) => Some((&times.calendar, stripe.needed(&times.target)?)),
            None => None,
        };
        if let Some((calendar, column)) = times {
            divide_by_period(&mut classes, calendar, column, rows);
        }
        let listed = classes.list();
        // Compute the periods and the measures of all classes first, so that an unusable value
        // leaves the groups unchanged.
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
            match Added::new(measure, stripe.needed(&measure.target)?, rows, &classes)? {
                Some(one) => added.push(one),
                None => return Ok(false),
            }
        }
        // Read the codes now, because the tables of the groups will evict the columns from the processor's cache.
        let codes = |(column, rows): &(&Column, &[Row])| -> Vec<u64> {
            listed.iter().map(|class| column.code(rows[class.example])).collect()
        };
        let by: Vec<_> = by.iter().map(|one| (one.0, codes(one))).collect();
        let batch = ClassBatch { classes: &listed, added: &added };
        let keys_max = STATES_BYTES_MAX / size_of::<Total>() / added.len().max(1);
        // The range of the pass can only shrink meanwhile, and the partitions check it again.
        let share = self.groups.partitions.read().group_share;
        // Encode the keys of each class, and add them to the groups in batches.
        for at in 0..listed.len() {
            let keys = &mut self.keys;
            let mut put_key = |element: &[u8]| -> Result<()> {
                for (position, (column, codes)) in by.iter().enumerate() {
                    match aggregation.each == Some(position) {
                        true => keys.strings.bytes.extend_from_slice(element),
                        false => column.encode(codes[at], &mut keys.strings.bytes)?,
                    }
                }
                periods
                    .get(at)
                    .into_iter()
                    .for_each(|start| put_period(*start, &mut keys.strings.bytes));
                keys.end(at, |key| Some(partition_of(key)).filter(|it| share.has(*it)));
                Ok(())
            };
            match aggregation.each.map(|each| &by[each]) {
                None => put_key(&[])?,
                Some((column, codes)) => {
                    let array = Cow::Owned(column.value(codes[at])?);
                    elements(&Reached::One(array)).iter().try_for_each(|it| put_key(it))?;
                }
            }
            if self.keys.is_full() || self.keys.len() >= keys_max || at + 1 == listed.len() {
                self.add_batch(&batch)?;
            }
        }
        Ok(true)
    }
}

/// The partial aggregates of the classes of a stripe. The tag of a key is the position of its class.
struct ClassBatch<'a> {
    classes: &'a [Class],
    /// In the order of the functions.
    added: &'a [Added<'a>],
}

impl Batch for ClassBatch<'_> {
    #[inline]
    fn count(&self, owner: usize) -> u64 {
        self.classes[owner].count.into()
    }

    fn add_to(
        &self,
        number: usize,
        measure: &Measure,
        measured: &mut Measured,
        places: &[Place],
    ) -> Result<u64> {
        let mut grown = 0;
        match (&self.added[number], measured) {
            (Added::Sums(numbers, sums), Measured::Totals(totals)) => {
                for place in places {
                    let sum = &sums[self.classes[place.owner()].number];
                    grown += sum.add_to(&mut totals[place.group()], numbers);
                }
            }
            (Added::Sums(..), _) => unreachable!("only totals have sums"),
            (Added::Codes(column, codes), measured) => {
                for place in places {
                    for &(code, times) in codes.of(&self.classes[place.owner()]) {
                        let value = column.value(code)?;
                        let added =
                            measured.add_value(place.group(), measure, &value, times.into());
                        grown += added.unwrap_or_default();
                    }
                }
            }
        }
        Ok(grown)
    }

    fn add_values(&self, number: usize, keys: &Scattered, pairs: &mut Pairs<'_>) -> Result<()> {
        let Added::Codes(column, codes) = &self.added[number] else {
            unreachable!("only totals have sums");
        };
        for key in 0..keys.len() {
            for (code, _) in codes.of(&self.classes[keys.owner(key)]) {
                pairs.add(key, |out| column.encode(*code, out))?;
            }
        }
        Ok(())
    }
}

/// Separates rows whose times are in different periods. Rows of one period may get several classes.
fn divide_by_period(classes: &mut Classes, calendar: &Calendar, column: &Column, rows: &[Row]) {
    let has_format = calendar.event_time.as_ref().is_some_and(|time| time.has_format());
    if let Some(minute) = column.numbers().filter(|_| !has_format).and_then(|it| it.local_minute())
    {
        return classes.divide(column.codes(rows).map(&minute), minute(column.highest()) + 1);
    }
    let Some(ends) = period_ends(calendar, column, rows.len()) else {
        return classes.divide_by(column, rows);
    };
    // Neighbours are usually in the same period.
    let mut period = 0;
    let mut start = 0;
    let mut length = 0;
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

/// The code after the last one of each period, beginning with that of null. `None` if the column has no scale of
/// times, or if finding the periods would take longer than looking at each row.
fn period_ends(calendar: &Calendar, column: &Column, rows: usize) -> Option<Vec<u64>> {
    let seconds = column.numbers()?.seconds()?;
    let end = column.highest() + 1;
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
