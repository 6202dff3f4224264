//! Keeps the groups within their memory, by computing them in several passes over the records (`share.rs`).
//!
//! The first pass for a share of the groups computes all of their values. Further passes for the same groups only count
//! further shares of the different values.

use super::{Group, Groups, Measured, Row};
use crate::collection::query::aggregate::share::{Distinct, Shares};
use crate::error::{Error, Result};
use crate::limits::{AGGREGATE_PASSES_MAX, AGGREGATE_RESULT_BYTES_MAX};

impl Group {
    fn distinct(&mut self) -> impl Iterator<Item = &mut Distinct> {
        self.measured.iter_mut().filter_map(|measured| match measured {
            Measured::Distinct(distinct) => Some(distinct),
            _ => None,
        })
    }
}

impl Row {
    /// The estimated memory.
    fn bytes(&self) -> u64 {
        let own = size_of::<Row>() + size_of_val(&*self.values);
        (own + self.position.len() + self.key.len()) as u64 + self.values_bytes
    }
}

impl Groups<'_> {
    /// Ends a pass over the records. Returns true if the caller must add the same records again, because not everything
    /// fitted into memory. Returns `too_large` if the result is too large.
    pub fn next_pass(&mut self) -> Result<bool> {
        self.counts_only_values = self.value_shares.advance();
        self.distinct_bytes = 0;
        if self.counts_only_values {
            self.groups.iter_mut().flat_map(Group::distinct).for_each(Distinct::end_share);
            return Ok(true);
        }
        self.end_groups()?;
        Ok(self.group_shares.advance())
    }

    /// Turns the groups in memory into rows, and keeps the rows that can be within the limit.
    pub(super) fn end_groups(&mut self) -> Result<()> {
        let limit = self.aggregation.limit.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.unwrap_or(usize::MAX);
        let mut last: Option<Vec<u8>> = None;
        for (key, group) in self.take_groups() {
            let Some(row) = self.row(key, group, last.as_deref())? else { continue };
            self.rows.push(row);
            if self.rows.len() / 2 > limit {
                self.cut_rows(limit);
                last = self.rows.iter().map(|row| &row.position).max().cloned();
            }
        }
        self.cut_rows(limit);
        self.rows_bytes = self.rows.iter().map(Row::bytes).sum();
        if self.rows_bytes <= AGGREGATE_RESULT_BYTES_MAX {
            return Ok(());
        }
        let what = "the memory of the returned groups in bytes";
        let error = Error::too_large(what, self.rows_bytes, AGGREGATE_RESULT_BYTES_MAX);
        Err(error.note("use a limit, a filter, or longer periods"))
    }

    fn cut_rows(&mut self, limit: usize) {
        if limit < self.rows.len() {
            self.rows.select_nth_unstable_by(limit, Row::compare);
            self.rows.truncate(limit);
        }
    }

    /// Removes the groups. Returns them with their keys, in the order in which they began.
    fn take_groups(&mut self) -> impl Iterator<Item = (Box<[u8]>, Group)> + use<> {
        let groups = std::mem::take(&mut self.groups);
        let mut keys: Vec<Box<[u8]>> = vec![Box::default(); groups.len()];
        self.positions.drain().for_each(|(key, at)| keys[at] = key);
        (self.group_bytes, self.distinct_bytes) = (0, 0);
        keys.into_iter().zip(groups)
    }

    /// If the memory is full, leaves one half of the groups or of the different values to a later pass.
    #[inline]
    pub(super) fn make_room(&mut self) -> Result<()> {
        while self.group_bytes + self.distinct_bytes > self.bytes_max {
            self.halve()?;
        }
        Ok(())
    }

    #[cold]
    fn halve(&mut self) -> Result<()> {
        let shares = 1u64 << (self.group_shares.current.bits + self.value_shares.current.bits);
        let halves_values = self.distinct_bytes >= self.group_bytes;
        if shares >= AGGREGATE_PASSES_MAX || (!halves_values && self.groups.len() == 1) {
            let bytes = self.group_bytes + self.distinct_bytes;
            let what = "the memory of the groups in bytes";
            let error = Error::too_large(what, bytes * shares, self.bytes_max * shares);
            return Err(
                error.note("use a filter, longer periods, or fields with fewer different values")
            );
        }
        Shares::halve(if halves_values { &mut self.value_shares } else { &mut self.group_shares });
        let (of_groups, of_values) = (self.group_shares.current, self.value_shares.current);
        for (key, mut group) in self.take_groups().filter(|(key, _)| of_groups.has(key)) {
            self.group_bytes += group.bytes;
            self.distinct_bytes += group.distinct().map(|it| it.keep(of_values)).sum::<u64>();
            self.positions.insert(key, self.groups.len());
            self.groups.push(group);
        }
        Ok(())
    }
}
