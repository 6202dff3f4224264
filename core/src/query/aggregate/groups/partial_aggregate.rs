//! Computes one aggregate function for each class of rows (`row_classes.rs`). It needs only the codes of the
//! column, which are its encoded values, and looks up no group. A column of numbers has a `NumberRange`,
//! which converts its codes to numbers. *Amounts* are numbers that it stores in millionths.

use super::row_classes::{RowClass, RowClasses};
use crate::error::Result;
use crate::query::aggregate::exact_sum::ExactSum;
use crate::query::aggregate::{AggregateFunction, Measure};
use crate::query::column::numbers::NumberScale;
use crate::query::column::numeric_text::decimal_places;
use crate::query::column::{Column, FIRST_VALUE_CODE, NULL_CODE, NumberRange, RowIndex};

/// The contribution of each class of rows to one aggregate function.
pub(super) enum PartialAggregate<'a> {
    /// Sums, by the number of the class.
    Sums(&'a NumberRange, Vec<CodeSum>),
    /// The codes that occur in each class. The caller decodes them, and adds their values.
    ValueCodes(&'a Column, ClassCodes),
}

/// The sum and the number of the codes of one class, without nulls.
#[derive(Clone, Copy, Default)]
pub(super) struct CodeSum {
    code_total: u128,
    count: u32,
    /// The most decimals that one of the amounts needs.
    decimals: u8,
}

/// Codes other than that of null, sorted by class. Each has the number of its rows.
pub(super) struct ClassCodes {
    /// The codes of class `n` are `codes[starts[n]..starts[n + 1]]`.
    starts: Vec<u32>,
    codes: Vec<(u64, u32)>,
}

impl<'a> PartialAggregate<'a> {
    /// Returns `None` if the function cannot use one of the values.
    pub fn new(
        measure: &Measure,
        column: &'a Column,
        rows: &[RowIndex],
        classes: &RowClasses,
    ) -> Result<Option<Self>> {
        let flattened = column.flatten(rows);
        let element_classes = flattened.parent_positions.as_ref().map(|parents| RowClasses {
            class_ids: parents.iter().map(|parent| classes.class_ids[*parent as usize]).collect(),
            class_id_end: classes.class_id_end,
        });
        let column = flattened.column;
        let classes = element_classes.as_ref().unwrap_or(classes);
        let rows = &*flattened.rows;
        let is_sum_or_avg =
            matches!(measure.function, AggregateFunction::Sum | AggregateFunction::Avg);
        let codes = match (measure.function, column.number_range()) {
            (_, Some(numbers)) if is_sum_or_avg && numbers.scale.is_summable() => {
                return Ok(Some(PartialAggregate::Sums(
                    numbers,
                    sum_codes(numbers, column, rows, classes),
                )));
            }
            (AggregateFunction::Min | AggregateFunction::Max, _)
                // Times must be compared as times, and not by their codes.
                if measure.event_time.is_none() && column.has_order(&measure.order) =>
            {
                let best_codes = extreme_codes(
                    measure.function == AggregateFunction::Max,
                    column,
                    rows,
                    classes,
                );
                ClassCodes::new(
                    (0..).zip(&best_codes).map(|(class_id, code)| (class_id, *code, 1)),
                    classes.class_id_end,
                )
            }
            _ if classes.can_split_without_hashing(column.max_code() + 1) => {
                ClassCodes::by_counting(column, rows, classes)
            }
            // A value often belongs to one group, so most repetitions are found by the last class of its code.
            (AggregateFunction::Distinct, None) => {
                let mut last_class = vec![u32::MAX; column.max_code() as usize + 1];
                let to_class_code_entry = |(class_id, code): (&u32, u64)| {
                    let is_repeat =
                        std::mem::replace(&mut last_class[code as usize], *class_id) == *class_id;
                    (*class_id, if is_repeat { NULL_CODE } else { code }, 1)
                };
                let codes: Vec<_> = classes
                    .class_ids
                    .iter()
                    .zip(column.codes(rows))
                    .map(to_class_code_entry)
                    .collect();
                ClassCodes::new(codes.iter().copied(), classes.class_id_end)
            }
            _ => {
                let codes = classes.class_ids.iter().zip(column.codes(rows));
                ClassCodes::new(
                    codes.map(|(class_id, code)| (*class_id, code, 1)),
                    classes.class_id_end,
                )
            }
        };
        // A sum needs numbers, so check the values before any group changes.
        let needs_check =
            is_sum_or_avg && !column.has_only_type(|value| value.as_f64().is_some())?;
        for (code, _) in codes.codes.iter().take_while(|_| needs_check) {
            if !ExactSum::default().add(&column.value(*code)?) {
                return Ok(None);
            }
        }
        Ok(Some(PartialAggregate::ValueCodes(column, codes)))
    }
}

impl ClassCodes {
    /// Sorts entries of (class, code, number of rows) by their class, which is below `class_count`.
    fn new(entries: impl Iterator<Item = (u32, u64, u32)> + Clone, class_count: usize) -> Self {
        let entries = entries.filter(|(_, code, _)| *code != NULL_CODE);
        let mut starts = vec![0; class_count + 1];
        entries.clone().for_each(|(class_id, ..)| starts[class_id as usize] += 1);
        (1..=class_count).for_each(|class_id| starts[class_id] += starts[class_id - 1]);
        let mut codes = vec![(NULL_CODE, 0); starts[class_count] as usize];
        for (class_id, code, count) in entries {
            starts[class_id as usize] -= 1;
            codes[starts[class_id as usize] as usize] = (code, count);
        }
        ClassCodes { starts, codes }
    }

    /// Counts the rows of each pair of a class and a code, in a table of all pairs.
    fn by_counting(column: &Column, rows: &[RowIndex], classes: &RowClasses) -> Self {
        let width = column.max_code() as usize + 1;
        let mut counts = vec![0_u32; classes.class_id_end * width];
        for (class_id, code) in classes.class_ids.iter().zip(column.codes(rows)) {
            counts[*class_id as usize * width + code as usize] += 1;
        }
        let mut starts = vec![0];
        let mut kept_count = 0;
        let mut codes = vec![(NULL_CODE, 0); counts.len().min(rows.len()) + 1];
        for class_counts in counts.chunks(width) {
            for (code, count) in
                (FIRST_VALUE_CODE..).zip(&class_counts[FIRST_VALUE_CODE as usize..])
            {
                codes[kept_count] = (code, *count);
                kept_count += usize::from(*count > 0);
            }
            starts.push(kept_count as u32);
        }
        codes.truncate(kept_count);
        ClassCodes { starts, codes }
    }

    pub fn for_class(&self, class: &RowClass) -> &[(u64, u32)] {
        &self.codes[self.starts[class.id] as usize..self.starts[class.id + 1] as usize]
    }
}

/// The highest or lowest code of each class. That of null if it has no other.
fn extreme_codes(
    is_max: bool,
    column: &Column,
    rows: &[RowIndex],
    classes: &RowClasses,
) -> Vec<u64> {
    let mut best_codes = vec![NULL_CODE; classes.class_id_end];
    let best_possible_code = if is_max { column.max_code() } else { FIRST_VALUE_CODE };
    for step in 0..rows.len() {
        // Times grow, so their extremes are usually found at once.
        let row_position = if is_max { rows.len() - 1 - step } else { step };
        let current = &mut best_codes[classes.class_ids[row_position] as usize];
        let code = column.code(rows[row_position]);
        if code != NULL_CODE && (*current == NULL_CODE || (code > *current) == is_max) {
            *current = code;
            if classes.class_id_end == 1 && code == best_possible_code {
                break;
            }
        }
    }
    best_codes
}

/// Adds up the codes of each class.
fn sum_codes(
    numbers: &NumberRange,
    column: &Column,
    rows: &[RowIndex],
    classes: &RowClasses,
) -> Vec<CodeSum> {
    // The rows are only looked at for their decimals if these decide the type or the notation of the sum.
    let decimals_max = match numbers.scale {
        NumberScale::Amounts { whole_as_integers: true } => numbers.decimals_max().min(1),
        NumberScale::DecimalTexts { decimals_min: digits } if numbers.decimals_max() > digits => {
            numbers.decimals_max()
        }
        _ => 0,
    };
    let add = |sum: &mut CodeSum, code: u64| {
        let has_value = code >= FIRST_VALUE_CODE;
        sum.code_total += u128::from(if has_value { code } else { 0 });
        sum.count += u32::from(has_value);
        if sum.decimals < decimals_max && has_value {
            sum.decimals = sum.decimals.max(decimal_places(numbers.decode_number(code)));
        }
    };
    if classes.class_id_end == 1 && decimals_max == 0 && column.max_code() <= u32::MAX.into() {
        // Only the code of null is below the first one here.
        let add = |(code_sum, null_count), code| {
            (code_sum + code, null_count + u64::from(code == NULL_CODE))
        };
        let (code_sum, null_count): (u64, u64) = column.codes(rows).fold((0, 0), add);
        let code_total = (code_sum - null_count * NULL_CODE).into();
        let count = rows.len() as u32 - null_count as u32;
        return vec![CodeSum { code_total, count, decimals: 0 }];
    }
    let mut sums = vec![CodeSum::default(); classes.class_id_end];
    let classes_and_codes = classes.class_ids.iter().zip(column.codes(rows));
    classes_and_codes.for_each(|(class_id, code)| add(&mut sums[*class_id as usize], code));
    sums
}

impl CodeSum {
    /// Returns how much the memory of `total` has grown.
    pub fn add_to(&self, total: &mut ExactSum, numbers: &NumberRange) -> u64 {
        let count = self.count.into();
        let sum = numbers.sum(self.count, self.code_total);
        let bytes_before = total.heap_bytes();
        match numbers.scale {
            _ if count == 0 => {}
            NumberScale::Amounts { whole_as_integers } => {
                total.add_amounts(count, sum, self.decimals > 0 || !whole_as_integers);
            }
            NumberScale::DecimalTexts { decimals_min: digits } => {
                total.add_decimal_texts(count, sum, self.decimals.max(digits))
            }
            _ => total.add_integers(count, sum),
        }
        total.heap_bytes() - bytes_before
    }
}
