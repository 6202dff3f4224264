//! Keeps the groups within their memory, by computing them in several passes over the records (`share.rs`).
//!
//! The first pass for a share of the groups computes all of their values. Further passes for the same groups only count
//! further shares of the different values.

use super::measured::{Measured, keep};
use super::{Groups, Row};
use crate::collection::query::aggregate::extreme;
use crate::collection::query::aggregate::share::Shares;
use crate::error::{Error, Result};
use crate::limits::{AGGREGATE_PASSES_MAX, AGGREGATE_RESULT_BYTES_MAX};

impl Row {
    /// The estimated memory.
    fn bytes(&self) -> u64 {
        let own = size_of::<Row>() + size_of_val(&*self.values);
        let texts: usize = self.values.iter().map(extreme::bytes).sum();
        (own + self.position.len() + self.key.len() + texts) as u64
    }
}

impl Groups<'_> {
    /// Ends a pass over the records. Returns true if the caller must add the same records again, because not everything
    /// fitted into memory. Returns `too_large` if the result is too large.
    pub fn next_pass(&mut self) -> Result<bool> {
        self.counts_only_values = self.value_shares.advance();
        self.end_share();
        if self.counts_only_values {
            return Ok(true);
        }
        self.end_groups()?;
        Ok(self.group_shares.advance())
    }

    fn end_share(&mut self) {
        for measured in &mut self.measured {
            if let Measured::Distinct(distinct) = measured {
                distinct.end_share();
            }
        }
    }

    /// Turns the groups in memory into rows, and keeps the rows that can be within the limit.
    pub(super) fn end_groups(&mut self) -> Result<()> {
        self.end_share();
        let limit = self.aggregation.limit.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.unwrap_or(usize::MAX);
        let mut last: Option<Vec<u8>> = None;
        for at in 0..self.counts.len() {
            let Some(row) = self.row(at, last.as_deref())? else { continue };
            self.rows.push(row);
            if self.rows.len() / 2 > limit {
                self.cut_rows(limit);
                last = self.rows.iter().map(|row| &row.position).max().cloned();
            }
        }
        self.cut_rows(limit);
        (self.keys, self.counts, self.measured_bytes) = Default::default();
        self.measured = self.aggregation.measures.iter().map(Measured::new).collect();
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

    /// The memory of the groups, without their different values.
    #[inline]
    pub(super) fn group_bytes(&self) -> u64 {
        self.keys.bytes() + size_of_val(&*self.counts) as u64 + self.measured_bytes
    }

    #[inline]
    pub(super) fn distinct_bytes(&self) -> u64 {
        self.measured.iter().map(Measured::distinct_bytes).sum()
    }

    /// If the memory is full, leaves one half of the groups or of the different values to a later pass.
    #[inline]
    pub(super) fn make_room(&mut self) -> Result<()> {
        while self.group_bytes() + self.distinct_bytes() > self.bytes_max {
            self.halve()?;
        }
        Ok(())
    }

    #[cold]
    fn halve(&mut self) -> Result<()> {
        let shares = 1u64 << (self.group_shares.current.bits + self.value_shares.current.bits);
        let halves_values = self.distinct_bytes() >= self.group_bytes();
        if shares >= AGGREGATE_PASSES_MAX || (!halves_values && self.counts.len() == 1) {
            let bytes = self.group_bytes() + self.distinct_bytes();
            let what = "the memory of the groups in bytes";
            let error = Error::too_large(what, bytes * shares, self.bytes_max * shares);
            return Err(
                error.note("use a filter, longer periods, or fields with fewer different values")
            );
        }
        Shares::halve(if halves_values { &mut self.value_shares } else { &mut self.group_shares });
        let (of_groups, of_values) = (self.group_shares.current, self.value_shares.current);
        let keys = std::mem::take(&mut self.keys).list;
        let kept = |key| of_groups.has(key).then(|| self.keys.insert(key).0 as u32);
        let positions: Vec<Option<u32>> = keys.iter().map(kept).collect();
        keep(&mut self.counts, &positions);
        let measured = self.measured.iter_mut();
        self.measured_bytes = measured.map(|it| it.keep(&positions, of_values)).sum();
        Ok(())
    }
}
