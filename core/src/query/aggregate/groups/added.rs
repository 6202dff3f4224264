//! Computes one aggregate function for each class of rows (`row_classes.rs`). It needs only the codes of the
//! column, which are its encoded values, and looks up no group.

use super::classes::{Class, Classes};
use crate::error::Result;
use crate::query::aggregate::total::Total;
use crate::query::aggregate::{Function, Measure};
use crate::query::column::numbers::Scale;
use crate::query::column::texts::decimals;
use crate::query::column::{Column, FIRST, NULL, Numbers, Row};

/// The contribution of each class of rows to one aggregate function.
pub(super) enum Added<'a> {
    /// Sums, by the number of the class.
    Sums(&'a Numbers, Vec<Sum>),
    /// The codes that occur in each class. The caller decodes them, and adds their values.
    Codes(&'a Column, ClassCodes),
}

/// The sum and the number of the codes of one class, without nulls.
#[derive(Clone, Copy, Default)]
pub(super) struct Sum {
    codes: u128,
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

impl<'a> Added<'a> {
    /// Returns `None` if the function cannot use one of the values.
    pub fn new(
        measure: &Measure,
        column: &'a Column,
        rows: &[Row],
        classes: &Classes,
    ) -> Result<Option<Self>> {
        let spread = column.spread(rows);
        let of_elements = spread.owners.as_ref().map(|owners| Classes {
            numbers: owners.iter().map(|owner| classes.numbers[*owner as usize]).collect(),
            end: classes.end,
        });
        let column = spread.column;
        let classes = of_elements.as_ref().unwrap_or(classes);
        let rows = &*spread.rows;
        let is_total = matches!(measure.function, Function::Sum | Function::Avg);
        let codes = match (measure.function, column.numbers()) {
            (_, Some(numbers)) if is_total && numbers.scale.has_amounts() => {
                return Ok(Some(Added::Sums(numbers, sums(numbers, column, rows, classes))));
            }
            (Function::Min | Function::Max, _)
                if measure.time.is_none() && column.has_one_kind() =>
            {
                let found = extremes(measure.function == Function::Max, column, rows, classes);
                ClassCodes::new((0..).zip(&found).map(|(at, code)| (at, *code, 1)), classes.end)
            }
            _ if classes.has_room_for(column.highest() + 1) => {
                ClassCodes::counted(column, rows, classes)
            }
            // A value often belongs to one group, so most repetitions are found by the last class of its code.
            (Function::Distinct, None) => {
                let mut last = vec![u32::MAX; column.highest() as usize + 1];
                let code = |(number, code): (&u32, u64)| {
                    let is_known = std::mem::replace(&mut last[code as usize], *number) == *number;
                    (*number, if is_known { NULL } else { code }, 1)
                };
                let codes: Vec<_> =
                    classes.numbers.iter().zip(column.codes(rows)).map(code).collect();
                ClassCodes::new(codes.iter().copied(), classes.end)
            }
            _ => {
                let codes = classes.numbers.iter().zip(column.codes(rows));
                ClassCodes::new(codes.map(|(number, code)| (*number, code, 1)), classes.end)
            }
        };
        // A sum needs numbers, so check the values before any group changes.
        let is_checked = is_total && !column.has_only(|value| value.as_f64().is_some())?;
        for (code, _) in codes.codes.iter().take_while(|_| is_checked) {
            if !Total::default().add(&column.value(*code)?) {
                return Ok(None);
            }
        }
        Ok(Some(Added::Codes(column, codes)))
    }
}

impl ClassCodes {
    /// Sorts entries of (class, code, number of rows) by their class, which is below `class_count`.
    fn new(all: impl Iterator<Item = (u32, u64, u32)> + Clone, end: usize) -> Self {
        let all = all.filter(|(_, code, _)| *code != NULL);
        let mut starts = vec![0; end + 1];
        all.clone().for_each(|(number, ..)| starts[number as usize] += 1);
        (1..=end).for_each(|at| starts[at] += starts[at - 1]);
        let mut codes = vec![(NULL, 0); starts[end] as usize];
        for (number, code, count) in all {
            starts[number as usize] -= 1;
            codes[starts[number as usize] as usize] = (code, count);
        }
        ClassCodes { starts, codes }
    }

    /// Counts the rows of each pair of a class and a code, in a table of all pairs.
    fn counted(column: &Column, rows: &[Row], classes: &Classes) -> Self {
        let width = column.highest() as usize + 1;
        let mut counts = vec![0_u32; classes.end * width];
        for (number, code) in classes.numbers.iter().zip(column.codes(rows)) {
            counts[*number as usize * width + code as usize] += 1;
        }
        let mut starts = vec![0];
        let mut kept = 0;
        let mut codes = vec![(NULL, 0); counts.len().min(rows.len()) + 1];
        for of_class in counts.chunks(width) {
            for (code, count) in (FIRST..).zip(&of_class[FIRST as usize..]) {
                codes[kept] = (code, *count);
                kept += usize::from(*count > 0);
            }
            starts.push(kept as u32);
        }
        codes.truncate(kept);
        ClassCodes { starts, codes }
    }

    pub fn of(&self, class: &Class) -> &[(u64, u32)] {
        &self.codes[self.starts[class.number] as usize..self.starts[class.number + 1] as usize]
    }
}

/// The highest or lowest code of each class. That of null if it has no other.
fn extremes(is_max: bool, column: &Column, rows: &[Row], classes: &Classes) -> Vec<u64> {
    let mut found = vec![NULL; classes.end];
    let best = if is_max { column.highest() } else { FIRST };
    for step in 0..rows.len() {
        // Times grow, so their extremes are usually found at once.
        let at = if is_max { rows.len() - 1 - step } else { step };
        let known = &mut found[classes.numbers[at] as usize];
        let code = column.code(rows[at]);
        if code != NULL && (*known == NULL || (code > *known) == is_max) {
            *known = code;
            if classes.end == 1 && code == best {
                break;
            }
        }
    }
    found
}

/// Adds up the codes of each class.
fn sums(numbers: &Numbers, column: &Column, rows: &[Row], classes: &Classes) -> Vec<Sum> {
    // The rows are only looked at for their decimals if these decide the type or the notation of the sum.
    let decimals_max = match numbers.scale {
        Scale::Amounts { are_whole_ones_integers: true } => numbers.decimals_max().min(1),
        Scale::Decimals { digits } if numbers.decimals_max() > digits => numbers.decimals_max(),
        _ => 0,
    };
    let add = |sum: &mut Sum, code: u64| {
        let has_value = code >= FIRST;
        sum.codes += u128::from(if has_value { code } else { 0 });
        sum.count += u32::from(has_value);
        if sum.decimals < decimals_max && has_value {
            sum.decimals = sum.decimals.max(decimals(numbers.number(code)));
        }
    };
    if classes.end == 1 && decimals_max == 0 && column.highest() <= u32::MAX.into() {
        // Only the code of null is below the first one here.
        let add = |(all, nulls), code| (all + code, nulls + u64::from(code == NULL));
        let (all, nulls): (u64, u64) = column.codes(rows).fold((0, 0), add);
        let codes = (all - nulls * NULL).into();
        let count = rows.len() as u32 - nulls as u32;
        return vec![Sum { codes, count, decimals: 0 }];
    }
    let mut sums = vec![Sum::default(); classes.end];
    let codes = classes.numbers.iter().zip(column.codes(rows));
    codes.for_each(|(number, code)| add(&mut sums[*number as usize], code));
    sums
}

impl Sum {
    /// Returns how much the memory of `total` has grown.
    pub fn add_to(&self, total: &mut Total, numbers: &Numbers) -> u64 {
        let count = self.count.into();
        let sum = numbers.sum(self.count, self.codes);
        let known = total.bytes();
        match numbers.scale {
            _ if count == 0 => {}
            Scale::Amounts { are_whole_ones_integers } => {
                total.add_amounts(count, sum, self.decimals > 0 || !are_whole_ones_integers);
            }
            Scale::Decimals { digits } => total.add_texts(count, sum, self.decimals.max(digits)),
            _ => total.add_integers(count, sum),
        }
        total.bytes() - known
    }
}
