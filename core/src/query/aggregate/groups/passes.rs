//! Keeps the groups within their memory, by computing them in several passes over the records (`share.rs`).
//!
//! The first pass for a range of group partitions computes all functions. Further passes for the same groups only
//! count the distinct values in further ranges of value partitions.

use super::Groups;
use super::partitions::{Partitions, group_of, partition_in, position_in, too_many};
use super::ranking::Row;
use crate::error::{Error, Result};
use crate::host::supervision;
use crate::limits::AGGREGATE_RESULT_BYTES_MAX;
use crate::query::aggregate::share::Share;
use crate::query::set::ByteSet;

/// Computing the results of groups with this much memory is worth a thread.
const WORKER_BYTES_MIN: u64 = 512 << 10;
/// Evicting groups rebuilds all sets of pairs. To make this rare, a quarter of the partitions is evicted at once.
const DROPPED_ONE_IN: usize = 4;

impl Groups<'_> {
    /// Ends a pass over the records. Returns true if the caller must add the same records again, because not
    /// everything fitted into memory. Returns `too_large` if the result is too large.
    pub fn next_pass(&mut self) -> Result<bool> {
        let partitions = self.partitions.get_mut();
        partitions.end_value_share();
        if let Some(next) = partitions.value_share.next() {
            partitions.value_share = next;
            partitions.counts_only_values = true;
            return Ok(true);
        }
        self.end_groups()?;
        let partitions = self.partitions.get_mut();
        let Some(next) = partitions.group_share.next() else { return Ok(false) };
        partitions.group_share = next;
        partitions.value_share = partitions.value_share.first();
        partitions.counts_only_values = false;
        Ok(true)
    }

    /// Turns the groups in memory into rows, and keeps the rows that can be within the limit.
    pub(super) fn end_groups(&mut self) -> Result<()> {
        let partitions = self.partitions.get_mut();
        partitions.end_value_share();
        let bytes = std::mem::take(partitions.tables_bytes.get_mut());
        let workers = self.workers.at_most((bytes / WORKER_BYTES_MIN) as usize);
        let tables = &partitions.tables;
        let start = || self.ranking.continued();
        let rankings = workers.fold(tables.len(), start, |ranking, partition| {
            let Some(table) = tables[partition].lock().take() else { return Ok(()) };
            if table.bytes() >= WORKER_BYTES_MIN {
                supervision::check_now()?;
            }
            ranking.add(&table)
        })?;
        for ranking in rankings {
            self.ranking.merge(ranking);
        }
        self.rows_bytes = self.ranking.rows.iter().map(Row::bytes).sum();
        if self.rows_bytes <= AGGREGATE_RESULT_BYTES_MAX {
            return Ok(());
        }
        let what = "the memory of the returned groups in bytes";
        let error = Error::too_large(what, self.rows_bytes, AGGREGATE_RESULT_BYTES_MAX);
        Err(error.note("use a limit, a filter, or longer periods"))
    }

    /// If the memory is full, leaves some of the groups or of the distinct values to a later pass.
    pub(super) fn make_room(&self) -> Result<()> {
        if self.partitions.read().bytes() <= self.bytes_max {
            return Ok(());
        }
        let mut partitions = self.partitions.write();
        while partitions.bytes() > self.bytes_max {
            partitions.narrow()?;
        }
        Ok(())
    }
}

impl Partitions {
    /// Keeps only the numbers of the distinct values.
    fn end_value_share(&mut self) {
        self.pairs.iter_mut().flatten().for_each(|set| *set.get_mut() = None);
        *self.pairs_bytes.get_mut() = 0;
    }

    /// Drops partitions of the groups or of the pairs, preferably of those that need more memory.
    #[cold]
    fn narrow(&mut self) -> Result<()> {
        let pairs_bytes = *self.pairs_bytes.get_mut();
        let count = if pairs_bytes > 0 { self.group_share.width / DROPPED_ONE_IN } else { 1 };
        let groups = self.group_share.narrowed(count, self.value_share);
        let values = self.value_share.narrowed(1, self.group_share).filter(|_| pairs_bytes > 0);
        match (groups, values) {
            (Some(groups), None) => self.keep_groups(groups),
            (Some(groups), _) if *self.tables_bytes.get_mut() > pairs_bytes => {
                self.keep_groups(groups);
            }
            (_, Some(values)) => self.keep_values(values),
            (None, None) => return Err(too_many()),
        }
        Ok(())
    }

    fn keep_groups(&mut self, share: Share) {
        let dropped = share.partitions().end..self.group_share.partitions().end;
        self.group_share = share;
        let tables = self.tables[dropped].iter_mut().filter_map(|table| table.get_mut().take());
        let freed: u64 = tables.map(|table| table.bytes()).sum();
        *self.tables_bytes.get_mut() -= freed;
        if freed == 0 {
            return;
        }
        *self.pairs_bytes.get_mut() = 0;
        for set in self.pairs.iter_mut().flatten().filter_map(|set| set.get_mut().as_mut()) {
            let mut kept = ByteSet::default();
            for pair in set.list.iter().filter(|pair| share.has(partition_in(group_of(pair)))) {
                kept.insert(pair);
            }
            *self.pairs_bytes.get_mut() += kept.bytes();
            *set = kept;
        }
    }

    /// A later pass counts the dropped values again, so they are subtracted from their groups.
    fn keep_values(&mut self, share: Share) {
        let dropped = share.partitions().end..self.value_share.partitions().end;
        self.value_share = share;
        for (number, sets) in self.pairs.iter_mut().enumerate().filter(|(_, it)| !it.is_empty()) {
            for set in sets[dropped.clone()].iter_mut().filter_map(|set| set.get_mut().take()) {
                *self.pairs_bytes.get_mut() -= set.bytes();
                for id in set.list.iter().map(group_of) {
                    let table = self.tables[partition_in(id)].get_mut().as_mut();
                    let table = table.expect("pairs are dropped with their group");
                    table.measured[number].distinct_counts()[position_in(id)] -= 1;
                }
            }
        }
    }
}
