//! Adds rows of columns to the groups. The rows are first divided into classes and summed up in arrays. So a group
//! is looked up once for each stripe, and not once for each record.
//!
//! A *code* is the number by which a column stores a value. A *class* is a set of rows with the same group
//! values and period. A *measure* is one aggregate function with its field.

use std::borrow::Cow;

use super::accumulators::Accumulators;
use super::partial_aggregate::PartialAggregate;
use super::partitioned_batch::PartitionedBatch;
use super::partitions::{DistinctCollector, GroupBatch, GroupSlot};
use super::row_classes::{RowClass, RowClasses};
use super::writer::GroupWriter;
use super::{encode_distinct_elements, encode_period};
use crate::error::Result;
use crate::query::PathValues;
use crate::query::aggregate::Measure;
use crate::query::aggregate::exact_sum::ExactSum;
use crate::query::aggregate::partition_range::partition_of;
use crate::query::aggregate::period::Calendar;
use crate::query::column::{Column, NULL_CODE, RowIndex, Stripe, first_matching_code};

/// The memory that one batch may add to the functions of the groups. It is checked only after each batch.
const BATCH_ACCUMULATOR_BYTES_MAX: usize = 8 << 20;

impl GroupWriter<'_> {
    /// Adds the records of `rows`, whose values must all be in the columns. Returns those that must be added as
    /// records: rows whose group is an array from several objects, or all if a function cannot use one of the
    /// values. Adding the records then gives the error, with the key of the record.
    pub fn add_rows(&mut self, stripe: &Stripe, mut rows: Vec<RowIndex>) -> Result<Vec<RowIndex>> {
        let aggregation = self.aggregator.aggregation;
        let column = |target| stripe.required_column(target);
        let has_arrays = |target| stripe.column(target).is_some_and(Column::has_array_elements);
        // With arrays in both, the pairs of their elements could be very many.
        let unnested_column = aggregation
            .unnest_index
            .map(|field_index| column(&aggregation.group_by[field_index]))
            .transpose()?;
        let unnested_column = unnested_column.filter(|unnested_column| {
            unnested_column.has_array_elements()
                && unnested_column.scalar_column().has_distinct_scalar_values()
        });
        let unnested_column = unnested_column
            .filter(|_| !aggregation.measures.iter().any(|it| has_arrays(&it.input_field)));
        let is_scalar_field = |field_index: &usize| {
            unnested_column.is_none() || aggregation.unnest_index != Some(*field_index)
        };
        let scalar_targets = (0..aggregation.group_by.len())
            .filter(is_scalar_field)
            .map(|field_index| &aggregation.group_by[field_index]);
        let time_target =
            aggregation.time_grouping.iter().map(|time_grouping| &time_grouping.target);
        let mut fallback_rows =
            stripe.take_array_rows(scalar_targets.chain(time_target), &mut rows);

        let element_rows =
            unnested_column.map(|unnested_column| unnested_column.distinct_elements(&rows));
        let parent_rows = element_rows.as_ref().map_or(&rows, |(parent_rows, _)| parent_rows);
        let mut group_columns = Vec::new();
        for (field_index, target) in aggregation.group_by.iter().enumerate() {
            group_columns.push(
                match element_rows.as_ref().filter(|_| !is_scalar_field(&field_index)) {
                    Some((_, elements)) => (column(target)?.scalar_column(), &elements[..]),
                    None => (column(target)?, &parent_rows[..]),
                },
            );
        }
        if !self.add_classes(stripe, parent_rows, &group_columns)? {
            fallback_rows.append(&mut rows);
        }
        Ok(fallback_rows)
    }

    /// `group_columns` has the columns that form the groups, each with its row for each of `rows`. Returns false, and adds
    /// nothing, if a value cannot be used.
    fn add_classes(
        &mut self,
        stripe: &Stripe,
        rows: &[RowIndex],
        group_columns: &[(&Column, &[RowIndex])],
    ) -> Result<bool> {
        // Divide the rows into classes that have the same values and the same period.
        let aggregation = self.aggregator.aggregation;
        let mut classes = RowClasses::new(rows.len());
        group_columns.iter().for_each(|(column, rows)| classes.split_by_column(column, rows));
        let time_grouping = match &aggregation.time_grouping {
            Some(time_grouping) => {
                Some((&time_grouping.calendar, stripe.required_column(&time_grouping.target)?))
            }
            None => None,
        };
        if let Some((calendar, column)) = time_grouping {
            split_by_period(&mut classes, calendar, column, rows);
        }
        let class_list = classes.non_empty_classes();
        // Compute the periods and the measures of all classes first, so that an unusable value
        // leaves the groups unchanged.
        let mut periods = Vec::new();
        for ((calendar, column), class) in time_grouping.into_iter().cycle().zip(&class_list) {
            let time = column.value(column.code(rows[class.sample_row_position]))?;
            match calendar.period_start(&time) {
                None if !calendar.belongs_to_null_group(&time) => return Ok(false),
                start => periods.push(start),
            }
        }
        let mut partials = Vec::with_capacity(aggregation.measures.len());
        for measure in &aggregation.measures {
            match PartialAggregate::new(
                measure,
                stripe.required_column(&measure.input_field)?,
                rows,
                &classes,
            )? {
                Some(partial) => partials.push(partial),
                None => return Ok(false),
            }
        }
        // Read the codes now, because the tables of the groups will evict the columns from the processor's cache.
        let class_codes_of = |(column, rows): &(&Column, &[RowIndex])| -> Vec<u64> {
            class_list.iter().map(|class| column.code(rows[class.sample_row_position])).collect()
        };
        let group_columns: Vec<_> = group_columns
            .iter()
            .map(|column_and_rows| (column_and_rows.0, class_codes_of(column_and_rows)))
            .collect();
        let batch = ClassBatch { classes: &class_list, partials: &partials };
        let keys_max = BATCH_ACCUMULATOR_BYTES_MAX / size_of::<ExactSum>() / partials.len().max(1);
        // The range of the pass can only shrink meanwhile, and the partitions check it again.
        let range = self.aggregator.partitions.read().group_partition_range;
        // Encode the keys of each class, and add them to the groups in batches.
        for class_index in 0..class_list.len() {
            let keys = &mut self.batch_keys;
            let mut append_key = |element: &[u8]| -> Result<()> {
                for (position, (column, codes)) in group_columns.iter().enumerate() {
                    match aggregation.unnest_index == Some(position) {
                        true => keys.strings.bytes.extend_from_slice(element),
                        false => {
                            column.encode_value(codes[class_index], &mut keys.strings.bytes)?
                        }
                    }
                }
                periods
                    .get(class_index)
                    .into_iter()
                    .for_each(|start| encode_period(*start, &mut keys.strings.bytes));
                keys.finish_string(class_index, |key| {
                    Some(partition_of(key)).filter(|it| range.contains(*it))
                });
                Ok(())
            };
            match aggregation.unnest_index.map(|unnested| &group_columns[unnested]) {
                None => append_key(&[])?,
                Some((column, codes)) => {
                    let array = Cow::Owned(column.value(codes[class_index])?);
                    encode_distinct_elements(&PathValues::One(array))
                        .iter()
                        .try_for_each(|it| append_key(it))?;
                }
            }
            if self.batch_keys.is_full()
                || self.batch_keys.len() >= keys_max
                || class_index + 1 == class_list.len()
            {
                self.add_batch(&batch)?;
            }
        }
        Ok(true)
    }
}

/// The partial aggregates of the classes of a stripe. The tag of a key is the position of its class.
struct ClassBatch<'a> {
    classes: &'a [RowClass],
    /// In the order of the functions.
    partials: &'a [PartialAggregate<'a>],
}

impl GroupBatch for ClassBatch<'_> {
    #[inline]
    fn record_count(&self, tag: usize) -> u64 {
        self.classes[tag].count.into()
    }

    fn add_to(
        &self,
        measure_index: usize,
        measure: &Measure,
        accumulators: &mut Accumulators,
        slots: &[GroupSlot],
    ) -> Result<u64> {
        let mut added_bytes = 0;
        match (&self.partials[measure_index], accumulators) {
            (PartialAggregate::Sums(numbers, sums), Accumulators::Sums(group_sums)) => {
                for slot in slots {
                    let sum = &sums[self.classes[slot.tag()].id];
                    added_bytes += sum.add_to(&mut group_sums[slot.group_position()], numbers);
                }
            }
            (PartialAggregate::Sums(..), _) => unreachable!("only totals have sums"),
            (PartialAggregate::ValueCodes(column, codes), accumulators) => {
                for slot in slots {
                    for &(code, record_count) in codes.for_class(&self.classes[slot.tag()]) {
                        let value = column.value(code)?;
                        let growth = accumulators.add_value(
                            slot.group_position(),
                            measure,
                            &value,
                            record_count.into(),
                        );
                        added_bytes += growth.unwrap_or_default();
                    }
                }
            }
        }
        Ok(added_bytes)
    }

    fn add_distinct_values(
        &self,
        measure_index: usize,
        keys: &PartitionedBatch,
        collector: &mut DistinctCollector<'_>,
    ) -> Result<()> {
        let PartialAggregate::ValueCodes(column, codes) = &self.partials[measure_index] else {
            unreachable!("only totals have sums");
        };
        for key_index in 0..keys.len() {
            for (code, _) in codes.for_class(&self.classes[keys.tag(key_index)]) {
                collector.add(key_index, |out| column.encode_value(*code, out))?;
            }
        }
        Ok(())
    }
}

/// Separates rows whose times are in different periods. Rows of one period may get several classes.
fn split_by_period(
    classes: &mut RowClasses,
    calendar: &Calendar,
    column: &Column,
    rows: &[RowIndex],
) {
    let has_format = calendar.event_time.as_ref().is_some_and(|time| time.has_time_format());
    if let Some(decode_minute) =
        column.number_range().filter(|_| !has_format).and_then(|it| it.local_minute_decoder())
    {
        return classes
            .split(column.codes(rows).map(&decode_minute), decode_minute(column.max_code()) + 1);
    }
    let Some(ends) = period_end_codes(calendar, column, rows.len()) else {
        return classes.split_by_column(column, rows);
    };
    // Neighbours are usually in the same period.
    let mut period = 0;
    let mut period_start_code = 0;
    let mut period_code_count = 0;
    let periods = column.codes(rows).map(|code| {
        if code.wrapping_sub(period_start_code) >= period_code_count {
            period = ends.partition_point(|end| *end <= code);
            period_start_code = period.checked_sub(1).map_or(0, |before| ends[before]);
            period_code_count = ends[period] - period_start_code;
        }
        period as u64
    });
    classes.split(periods, ends.len() as u64);
}

/// The code after the last one of each period, beginning with that of null. `None` if the column has no scale of
/// times, or if finding the periods would take longer than looking at each row.
fn period_end_codes(calendar: &Calendar, column: &Column, row_count: usize) -> Option<Vec<u64>> {
    let decode_seconds = column.number_range()?.seconds_decoder()?;
    let end = column.max_code() + 1;
    let mut ends = vec![NULL_CODE + 1];
    while let Some(&next) = ends.last().filter(|next| **next < end) {
        if ends.len() > row_count {
            return None;
        }
        let boundary_seconds = calendar.next_boundary(decode_seconds(next))?;
        ends.push(first_matching_code(next + 1..end, |code| {
            decode_seconds(code) >= boundary_seconds
        }));
    }
    Some(ends)
}
