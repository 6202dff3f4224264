//! Divides rows of columns into classes of rows with equal codes. Where it can, it computes the number of a class
//! from the codes, because a hash table would take ten times as long.

use std::hash::{BuildHasher, RandomState};

use crate::query::column::{Column, ROWS_MAX, Row};

/// The numbers of classes stay below this, so that an array with one entry for each class is small.
const CLASSES_MAX: u64 = 2 * ROWS_MAX;

/// The class of each of some rows.
pub(super) struct Classes {
    /// The class of each row, in the order of the rows.
    pub numbers: Vec<u32>,
    /// All ids are below this. Some may be unused.
    pub end: usize,
}

/// A class that has rows.
#[derive(Clone, Copy)]
pub(super) struct Class {
    pub number: usize,
    pub count: u32,
    /// The position of one row of this class.
    pub example: usize,
}

impl Classes {
    /// All rows in one class.
    pub fn new(rows: usize) -> Self {
        Classes { numbers: vec![0; rows], end: 1 }
    }

    /// Whether a split by codes below `code_end` needs no hash table.
    pub fn has_room_for(&self, end: u64) -> bool {
        end.saturating_mul(self.end as u64) <= CLASSES_MAX
    }

    /// Separates rows whose values in a column differ.
    pub fn divide_by(&mut self, column: &Column, rows: &[Row]) {
        self.divide(column.codes(rows), column.highest() + 1);
    }

    /// Separates rows whose `codes` differ. All codes are below `code_end`.
    #[inline]
    pub fn divide(&mut self, codes: impl Iterator<Item = u64>, end: u64) {
        let has_room = self.has_room_for(end);
        let rows = self.numbers.len();
        let pairs = self.numbers.iter_mut().zip(codes);
        if has_room {
            pairs.for_each(|(number, code)| *number = *number * end as u32 + code as u32);
            self.end *= end as usize;
            return;
        }
        // A table with linear probing. A slot is 0, or the new number of a class plus 1.
        let mut slots = vec![0_u32; (2 * rows).next_power_of_two()];
        let mut known: Vec<(u32, u64)> = Vec::with_capacity(rows);
        let mask = slots.len() - 1;
        // Random, because users choose the values. They decide only the slots, so they need not repeat from a seed.
        let seeds = [0_u8, 1].map(|number| RandomState::new().hash_one(number));
        for (number, code) in pairs {
            let hash = folded(folded(code ^ seeds[0], u64::from(*number) ^ seeds[1]), seeds[0] | 1);
            let mut at = hash as usize & mask;
            while slots[at] != 0 && known[slots[at] as usize - 1] != (*number, code) {
                at = (at + 1) & mask;
            }
            if slots[at] == 0 {
                known.push((*number, code));
                slots[at] = known.len() as u32;
            }
            *number = slots[at] - 1;
        }
        self.end = known.len();
    }

    /// The classes that have rows, in the order of their numbers.
    pub fn list(&self) -> Vec<Class> {
        if self.end == 1 && !self.numbers.is_empty() {
            return vec![Class { number: 0, count: self.numbers.len() as u32, example: 0 }];
        }
        let mut found = vec![(0_u32, 0_u32); self.end];
        for (at, number) in (0..).zip(&self.numbers) {
            let (count, example) = &mut found[*number as usize];
            *count += 1;
            *example = at;
        }
        let found = found.into_iter().enumerate().filter(|(_, (count, _))| *count > 0);
        found.map(|(number, (count, at))| Class { number, count, example: at as usize }).collect()
    }
}

/// Mixes two numbers by the halves of their product, as wyhash does.
#[inline]
fn folded(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product >> u64::BITS) as u64 ^ product as u64
}
