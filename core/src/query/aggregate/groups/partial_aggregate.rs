//! Computes one aggregate function for each class of rows (`row_classes.rs`). It needs only the codes of the
//! column, which are its encoded values, and looks up no group.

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
    Codes(&'a Column, ClassCodes),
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
        let element_classes = flattened.parents.as_ref().map(|parents| RowClasses {
            class_ids: parents.iter().map(|parent| classes.class_ids[*parent as usize]).collect(),
            id_end: classes.id_end,
        });
        let column = flattened.column;
        let classes = element_classes.as_ref().unwrap_or(classes);
        let rows = &*flattened.rows;
        let is_sum_or_avg =
            matches!(measure.function, AggregateFunction::Sum | AggregateFunction::Avg);
        let codes = match (measure.function, column.numbers()) {
            (_, Some(numbers)) if is_sum_or_avg && numbers.scale.is_summable() => {
                return Ok(Some(PartialAggregate::Sums(
                    numbers,
                    sum_codes(numbers, column, rows, classes),
                )));
            }
            (AggregateFunction::Min | AggregateFunction::Max, _)
                if measure.time.is_none() && column.has_min_max_order() =>
            {
                let best_codes = extreme_codes(
                    measure.function == AggregateFunction::Max,
                    column,
                    rows,
                    classes,
                );
                ClassCodes::new(
                    (0..).zip(&best_codes).map(|(at, code)| (at, *code, 1)),
                    classes.id_end,
                )
            }
            _ if classes.can_split_directly(column.max_code() + 1) => {
                ClassCodes::by_counting(column, rows, classes)
            }
            // A value often belongs to one group, so most repetitions are found by the last class of its code.
            (AggregateFunction::Distinct, None) => {
                let mut last_class = vec![u32::MAX; column.max_code() as usize + 1];
                let code = |(class_id, code): (&u32, u64)| {
                    let is_known =
                        std::mem::replace(&mut last_class[code as usize], *class_id) == *class_id;
                    (*class_id, if is_known { NULL_CODE } else { code }, 1)
                };
                let codes: Vec<_> =
                    classes.class_ids.iter().zip(column.codes(rows)).map(code).collect();
                ClassCodes::new(codes.iter().copied(), classes.id_end)
            }
            _ => {
                let codes = classes.class_ids.iter().zip(column.codes(rows));
                ClassCodes::new(codes.map(|(class_id, code)| (*class_id, code, 1)), classes.id_end)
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
        Ok(Some(PartialAggregate::Codes(column, codes)))
    }
}

impl ClassCodes {
    /// Sorts entries of (class, code, number of rows) by their class, which is below `class_count`.
    fn new(entries: impl Iterator<Item = (u32, u64, u32)> + Clone, class_count: usize) -> Self {
        let entries = entries.filter(|(_, code, _)| *code != NULL_CODE);
        let mut starts = vec![0; class_count + 1];
        entries.clone().for_each(|(class_id, ..)| starts[class_id as usize] += 1);
        (1..=class_count).for_each(|at| starts[at] += starts[at - 1]);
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
        let mut counts = vec![0_u32; classes.id_end * width];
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
    let mut best_codes = vec![NULL_CODE; classes.id_end];
    let best = if is_max { column.max_code() } else { FIRST_VALUE_CODE };
    for step in 0..rows.len() {
        // Times grow, so their extremes are usually found at once.
        let at = if is_max { rows.len() - 1 - step } else { step };
        let current = &mut best_codes[classes.class_ids[at] as usize];
        let code = column.code(rows[at]);
        if code != NULL_CODE && (*current == NULL_CODE || (code > *current) == is_max) {
            *current = code;
            if classes.id_end == 1 && code == best {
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
        NumberScale::DecimalTexts { digits } if numbers.decimals_max() > digits => {
            numbers.decimals_max()
        }
        _ => 0,
    };
    let add = |sum: &mut CodeSum, code: u64| {
        let has_value = code >= FIRST_VALUE_CODE;
        sum.code_total += u128::from(if has_value { code } else { 0 });
        sum.count += u32::from(has_value);
        if sum.decimals < decimals_max && has_value {
            sum.decimals = sum.decimals.max(decimal_places(numbers.number(code)));
        }
    };
    if classes.id_end == 1 && decimals_max == 0 && column.max_code() <= u32::MAX.into() {
        // Only the code of null is below the first one here.
        let add = |(all, nulls), code| (all + code, nulls + u64::from(code == NULL_CODE));
        let (all, nulls): (u64, u64) = column.codes(rows).fold((0, 0), add);
        let code_total = (all - nulls * NULL_CODE).into();
        let count = rows.len() as u32 - nulls as u32;
        return vec![CodeSum { code_total, count, decimals: 0 }];
    }
    let mut sums = vec![CodeSum::default(); classes.id_end];
    let code_total = classes.class_ids.iter().zip(column.codes(rows));
    code_total.for_each(|(class_id, code)| add(&mut sums[*class_id as usize], code));
    sums
}

impl CodeSum {
    /// Returns how much the memory of `total` has grown.
    pub fn add_to(&self, total: &mut ExactSum, numbers: &NumberRange) -> u64 {
        let count = self.count.into();
        let sum = numbers.sum(self.count, self.code_total);
        let bytes_before = total.bytes();
        match numbers.scale {
            _ if count == 0 => {}
            NumberScale::Amounts { whole_as_integers } => {
                total.add_amounts(count, sum, self.decimals > 0 || !whole_as_integers);
            }
            NumberScale::DecimalTexts { digits } => {
                total.add_texts(count, sum, self.decimals.max(digits))
            }
            _ => total.add_integers(count, sum),
        }
        total.bytes() - bytes_before
    }
}
