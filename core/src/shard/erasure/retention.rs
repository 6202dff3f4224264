//! How long the records of a collection are kept. A minimum and legal holds protect records from everybody, also from
//! administrators. After a maximum, records are erased by themselves (`expiry.rs`).
//!
//! The age of a record counts from its commit time to the trusted time (`host/trusted_clock.rs`).

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::LeafKind;
use crate::query::Filter;
use crate::shard::Shard;
use crate::shard::read::expired::days_to_us;
use crate::shard::read::find::to_encoded_record;
use crate::shard::read::holds::ActiveHold;
use crate::shard::state::CollectionView;

const LOCAL_CLOCK_HINT: &str = "the clock shows a later time, but the database has not seen this time pass. If the clock is \
                         right, `blockdb expire` shows what is due by it, and `blockdb expire --yes` confirms it";
const CLUSTER_CLOCK_HINT: &str = "the clock of this node shows a later time, but most nodes have not confirmed it. See \
                            `blockdb cluster status`, and try again";

/// The rules that protect the records of a collection at one moment.
pub struct RetentionChecker<'v> {
    view: &'v CollectionView,
    now_us: i64,
    /// The machine's wall time and a hint for error messages, if the trusted `now_us` can be earlier than the wall
    /// time.
    clock_hint: Option<(i64, &'static str)>,
    min_age_us: i64,
    holds: Vec<ActiveHold>,
}

impl<'v> RetentionChecker<'v> {
    /// The rules by which records are destroyed at the time `now_us`.
    pub fn at_time(view: &'v CollectionView, now_us: i64) -> Result<Self> {
        let holds = view.active_holds()?;
        let min_age_us = days_to_us(view.descriptor.settings.retain_min_days);
        Ok(RetentionChecker { view, now_us, clock_hint: None, min_age_us, holds })
    }

    /// The rules at the trusted time of `shard`. Every decision to destroy records must use this time.
    pub fn at_trusted_time(view: &'v CollectionView, shard: &Shard) -> Result<Self> {
        let now_us =
            shard.clock_guard().trusted_times().map_or(i64::MIN, |times| times.for_min_age_us);
        let hint = if shard.env.trusted_clock.uses_cluster_time() {
            CLUSTER_CLOCK_HINT
        } else {
            LOCAL_CLOCK_HINT
        };
        let clock_hint = Some((shard.env.host.clock.wall_us(), hint));
        Ok(RetentionChecker { clock_hint, ..RetentionChecker::at_time(view, now_us)? })
    }

    /// Succeeds if the record at `seq` may be erased. Otherwise fails with `retained`, and names the rule.
    pub fn check_erasable(&self, seq: u64) -> Result<()> {
        if self.min_age_us == 0 && self.holds.is_empty() {
            Ok(())
        } else {
            self.check_leaf(&self.view.collection.read(seq)?)
        }
    }

    /// Whether this record may be erased. If its document is damaged, a hold may cover it, so it is kept.
    pub(in crate::shard) fn may_erase(&self, leaf: &StoredLeaf) -> Result<bool> {
        if seeded_bug!("expiry_ignores_holds") {
            return Ok(self.check_age(leaf).is_ok());
        }
        match self.check_leaf(leaf) {
            Err(error) if matches!(error.code(), Code::Retained | Code::Corrupt) => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn check_leaf(&self, leaf: &StoredLeaf) -> Result<()> {
        self.check_age(leaf)?;
        match self.covering_hold(leaf)? {
            None => Ok(()),
            Some(hold) => Err(retained_error(format!(
                "the record at seq {} is under the legal hold {:?}; release the hold first",
                leaf.seq, hold.name
            ))),
        }
    }

    fn check_age(&self, leaf: &StoredLeaf) -> Result<()> {
        let retained_until_us = leaf.time_us.saturating_add(self.min_age_us);
        if retained_until_us <= self.now_us || self.min_age_us == 0 {
            return Ok(());
        }
        let error = retained_error(format!(
            "the record at seq {} must be kept until {}, because collection {:?} keeps records for at least {} \
             days",
            leaf.seq,
            Timestamp::from_micros(retained_until_us),
            self.view.descriptor.name,
            self.view.descriptor.settings.retain_min_days
        ));
        Err(match self.clock_hint {
            Some((wall_us, hint)) if retained_until_us <= wall_us => error.note(hint),
            _ => error,
        })
    }

    /// The first legal hold that covers a record.
    fn covering_hold(&self, leaf: &StoredLeaf) -> Result<Option<&ActiveHold>> {
        let (Some(key), LedgerBodySlot::Live { body, .. }) = (&leaf.key, &leaf.body_slot) else {
            return Ok(None);
        };
        for active_hold in &self.holds {
            if active_hold.covers(leaf, key, body)? {
                return Ok(Some(active_hold));
            }
        }
        Ok(None)
    }

    /// The number of records that each legal hold protects, with all their revisions. Reads the whole collection if a
    /// hold has a filter or covers everything.
    pub fn count_protected(&self) -> Result<Vec<u64>> {
        let collection = &self.view.collection;
        let mut counts = vec![0; self.holds.len()];
        if self
            .holds
            .iter()
            .any(|active_hold| active_hold.covers_all || active_hold.filter.is_some())
        {
            self.visit_records(|leaf, key, body| {
                for (active_hold, count) in self.holds.iter().zip(&mut counts) {
                    *count += u64::from(active_hold.covers(leaf, key, body)?);
                }
                Ok(())
            })?;
            return Ok(counts);
        }
        for (active_hold, count) in self.holds.iter().zip(&mut counts) {
            for key in active_hold.keys.iter().collect::<BTreeSet<_>>() {
                let mut next_seq = collection
                    .newest_revision(key.as_bytes(), self.view.end_seq)?
                    .map(|hit| hit.seq);
                while let Some(seq) = next_seq {
                    *count += u64::from(!collection.is_erased(seq));
                    next_seq = collection.read_leaf_without_body(seq)?.prev_seq;
                }
            }
        }
        Ok(counts)
    }

    /// The number of newest revisions that match `filter` and are under a legal hold.
    pub fn count_held(&self, filter: &Filter) -> Result<u64> {
        let mut count = 0;
        if !self.holds.is_empty() {
            self.visit_records(|leaf, key, body| {
                let is_counted = self.covering_hold(leaf)?.is_some()
                    && filter.accepts_record(&to_encoded_record(
                        leaf,
                        &Document::from_trusted(body.clone()),
                    )?)?
                    && self.view.collection.is_newest_revision_of(
                        key,
                        leaf.seq,
                        self.view.end_seq,
                    )?;
                count += u64::from(is_counted);
                Ok(())
            })?;
        }
        Ok(count)
    }

    /// Calls `visit` with leaf, key and document of each record that is not erased.
    fn visit_records(
        &self,
        mut visit: impl FnMut(&StoredLeaf, &[u8], &Bytes) -> Result<()>,
    ) -> Result<()> {
        let collection = &self.view.collection;
        let mut reader = collection.ledger.reader();
        for seq in (0..self.view.end_seq).filter(|seq| !collection.is_erased(*seq)) {
            let Some(leaf) = collection.try_read_with(&mut reader, seq)? else { continue };
            if let (LeafKind::Record, Some(key), LedgerBodySlot::Live { body, .. }) =
                (leaf.kind, &leaf.key, &leaf.body_slot)
            {
                visit(&leaf, key, body)?;
            }
        }
        Ok(())
    }

    /// Counts the records that expire within the next `days` days.
    pub fn expiry_forecast(&self, days: u64) -> Result<ExpiryForecast> {
        let max_days = self.view.descriptor.settings.retain_max_days;
        let mut forecast = ExpiryForecast::default();
        if max_days == 0 {
            return Ok(forecast);
        }
        let max_age_us = days_to_us(max_days);
        let until_us = self.now_us.saturating_add(days_to_us(days)).saturating_sub(max_age_us);
        for seq in 0..self.view.seq_at_time(until_us)? {
            if self.view.collection.is_erased(seq) {
                continue;
            }
            let leaf = match self.view.collection.read(seq) {
                // The header of a block that is not written yet cannot be read. That error names no file.
                Err(error)
                    if error.code() == Code::Corrupt && error.file_and_offset().is_none() =>
                {
                    continue;
                }
                leaf => leaf?,
            };
            if leaf.kind != LeafKind::Record {
                continue;
            }
            match self.covering_hold(&leaf)? {
                Some(_) => forecast.held_count += 1,
                None => forecast.record_count += 1,
            }
            forecast.first_expiry_us.get_or_insert(leaf.time_us.saturating_add(max_age_us));
        }
        Ok(forecast)
    }

    /// Whether the whole collection may be dropped.
    pub fn check_droppable(&self) -> Result<()> {
        let name = &self.view.descriptor.name;
        if let Some(active_hold) = self.holds.first() {
            let hold = &active_hold.name;
            return Err(retained_error(format!("collection {name:?} has the legal hold {hold:?}")));
        }
        if self.min_age_us == 0 || seeded_bug!("drop_ignores_minimum") {
            return Ok(());
        }
        // Times never decrease, so the newest record is kept longest.
        let mut leaves = (0..self.view.end_seq)
            .rev()
            .map(|seq| self.view.collection.read_leaf_without_body(seq));
        let newest = leaves.find(|leaf| match leaf {
            Ok(leaf) => leaf.kind == LeafKind::Record && !self.view.collection.is_erased(leaf.seq),
            // The header of a block that is not written yet cannot be read.
            Err(error) => error.file_and_offset().is_some(),
        });
        newest.map_or(Ok(()), |leaf| self.check_age(&leaf?))
    }
}

/// The records that the retention rules of a collection will erase automatically within a period.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryForecast {
    /// The number of records that expire in the period.
    pub record_count: u64,
    /// The number of records that would expire too, but that a legal hold protects.
    pub held_count: u64,
    /// When the first of them expires or has expired, in microseconds since the epoch.
    pub first_expiry_us: Option<i64>,
}

fn retained_error(detail: String) -> Error {
    Error::new(Code::Retained, detail)
}
