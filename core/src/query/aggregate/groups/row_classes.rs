//! Divides rows of columns into classes of rows with equal codes. Where it can, it computes the number of a class
//! from the codes, because a hash table would take ten times as long. A *code* is the number by which a
//! column stores a value.

use std::hash::{BuildHasher, RandomState};

use crate::query::column::{COLUMN_ROWS_MAX, Column, RowIndex};

/// The numbers of classes stay below this, so that an array with one entry for each class is small.
const CLASSES_MAX: u64 = 2 * COLUMN_ROWS_MAX;

/// The class of each of some rows.
pub(super) struct RowClasses {
    /// The class of each row, in the order of the rows.
    pub class_ids: Vec<u32>,
    /// All ids are below this. Some may be unused.
    pub class_id_end: usize,
}

/// A class that has rows.
#[derive(Clone, Copy)]
pub(super) struct RowClass {
    pub id: usize,
    pub count: u32,
    /// The position of one row of this class.
    pub sample_row_position: usize,
}

impl RowClasses {
    /// All rows in one class.
    pub fn new(row_count: usize) -> Self {
        RowClasses { class_ids: vec![0; row_count], class_id_end: 1 }
    }

    /// Whether a split by codes below `code_end` needs no hash table.
    pub fn can_split_without_hashing(&self, code_end: u64) -> bool {
        code_end.saturating_mul(self.class_id_end as u64) <= CLASSES_MAX
    }

    /// Separates rows whose values in a column differ.
    pub fn split_by_column(&mut self, column: &Column, rows: &[RowIndex]) {
        self.split(column.codes(rows), column.max_code() + 1);
    }

    /// Separates rows whose `codes` differ. All codes are below `code_end`.
    #[inline]
    pub fn split(&mut self, codes: impl Iterator<Item = u64>, code_end: u64) {
        let is_direct = self.can_split_without_hashing(code_end);
        let row_count = self.class_ids.len();
        let pairs = self.class_ids.iter_mut().zip(codes);
        if is_direct {
            pairs
                .for_each(|(class_id, code)| *class_id = *class_id * code_end as u32 + code as u32);
            self.class_id_end *= code_end as usize;
            return;
        }
        // A table with linear probing. A slot is 0, or the new number of a class plus 1.
        let mut slots = vec![0_u32; (2 * row_count).next_power_of_two()];
        let mut seen_pairs: Vec<(u32, u64)> = Vec::with_capacity(row_count);
        let mask = slots.len() - 1;
        // Random, because users choose the values. They decide only the slots, so they need not repeat from a seed.
        let seeds = [0_u8, 1].map(|seed_index| RandomState::new().hash_one(seed_index));
        for (class_id, code) in pairs {
            let hash = folded_multiply(
                folded_multiply(code ^ seeds[0], u64::from(*class_id) ^ seeds[1]),
                seeds[0] | 1,
            );
            let mut slot_index = hash as usize & mask;
            while slots[slot_index] != 0
                && seen_pairs[slots[slot_index] as usize - 1] != (*class_id, code)
            {
                slot_index = (slot_index + 1) & mask;
            }
            if slots[slot_index] == 0 {
                seen_pairs.push((*class_id, code));
                slots[slot_index] = seen_pairs.len() as u32;
            }
            *class_id = slots[slot_index] - 1;
        }
        self.class_id_end = seen_pairs.len();
    }

    /// The classes that have rows, in the order of their numbers.
    pub fn non_empty_classes(&self) -> Vec<RowClass> {
        if self.class_id_end == 1 && !self.class_ids.is_empty() {
            return vec![RowClass {
                id: 0,
                count: self.class_ids.len() as u32,
                sample_row_position: 0,
            }];
        }
        let mut counts = vec![(0_u32, 0_u32); self.class_id_end];
        for (row_position, class_id) in (0..).zip(&self.class_ids) {
            let (count, sample_row) = &mut counts[*class_id as usize];
            *count += 1;
            *sample_row = row_position;
        }
        let counts = counts.into_iter().enumerate().filter(|(_, (count, _))| *count > 0);
        counts
            .map(|(class_id, (count, row_position))| RowClass {
                id: class_id,
                count,
                sample_row_position: row_position as usize,
            })
            .collect()
    }
}

/// Mixes two numbers by the halves of their product, as wyhash does.
#[inline]
fn folded_multiply(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product >> u64::BITS) as u64 ^ product as u64
}
