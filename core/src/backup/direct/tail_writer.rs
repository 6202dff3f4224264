//! Lets a direct backup follow the log: appends the new blocks of all collections to its tail, as one object.
//!
//! An increment is stored on the condition that its number is free. So any node can append, also while another one does,
//! and while a run merges the tail.

use std::collections::BTreeMap;

use super::catalog::BackupCatalog;
use super::group_upload::{ChangedLog, LogEnd};
use super::leaders::BackupLeaders;
use super::objects::{ObjectPacker, ObjectUnpacker, sha256_hex};
use super::tail::{Increment, StateChange, Tail, TailStart};
use super::{BackupBucket, BackupHead};
use crate::backup::lineage::database_generation;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::backup::{BackupManager, SNAPSHOT_ATTEMPTS_MAX, erased_too_fast_error};
use crate::collection::CollectionId;
use crate::disk::damage::none_if_corrupt;
use crate::error::{Code, Result};
use crate::shard::environment::ShardEnv;

/// More new leaves than this are sent by a run, which cuts them into pieces.
const INCREMENT_BYTES_MAX: u64 = 32 << 20;
/// A tail is due to be merged at this number of increments, or at this size of its leaves.
const MERGE_LENGTH: (u64, u64) = (300, 32 << 20);
/// A tail does not grow beyond this, because its readers have it in memory.
const LENGTH_MAX: (u64, u64) = (20_000, 256 << 20);

/// What a node knows about the end of a backup.
#[derive(Debug)]
pub struct TailWriter {
    packer: ObjectPacker,
    /// Has the end of each log, and no pieces.
    catalog: BackupCatalog,
    /// The group of each collection in the newest state.
    groups: BTreeMap<CollectionId, u32>,
    next: TailStart,
    /// The number of increments, and the size of their leaves.
    length: (u64, u64),
    /// The applied entries of the groups, as of a snapshot that had nothing new.
    settled_indexes: Option<Vec<u64>>,
    /// Whether only a run can bring the backup up to date.
    needs_run: bool,
}

/// The result of [`TailWriter::append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailStep {
    /// The backup had all writes already.
    Unchanged,
    /// The backup has all writes now, provided that its head is still the one of this writer.
    Appended,
    /// The writes do not fit into the tail, or do not continue it. A run stores them, or names the cause.
    NeedsRun,
}

impl BackupManager<'_> {
    /// Reads the end of the backup `head`. Returns `None` if it has no tail, or that of another copy of the database.
    pub fn open_tail(
        &self,
        bucket: &dyn BackupBucket,
        head: &BackupHead,
    ) -> Result<Option<TailWriter>> {
        let unpacker = ObjectUnpacker::new(&self.shard.env.host, bucket, head, true)?;
        let mut catalog: BackupCatalog = unpacker.read(&head.catalog)?;
        let tail = Tail::read(&unpacker, head, &mut catalog)?;
        let newest_state = tail.state_until(catalog.read_newest_state(&unpacker)?, i64::MAX);
        let collections = newest_state.snapshot.collections.into_iter();
        let groups = collections.map(|(group, source)| (source.descriptor.id, group)).collect();
        catalog.logs.values_mut().for_each(|log| log.pieces.clear());
        let length = (tail.len(), tail.leaf_bytes);
        let generation = database_generation(self.shard);
        Ok(tail.end.filter(|it| it.generation == generation).map(|next| TailWriter {
            packer: ObjectPacker { prefix: String::new(), key: unpacker.key },
            catalog,
            groups,
            next,
            length,
            settled_indexes: None,
            needs_run: tail.damage.is_some(),
        }))
    }
}

impl TailWriter {
    /// Whether a run should merge the tail.
    pub fn is_merge_due(&self) -> bool {
        self.needs_run || self.has_reached(MERGE_LENGTH)
    }

    /// When a run has to remove the next erased documents, in microseconds since the epoch.
    pub fn removal_us(&self) -> Option<i64> {
        self.catalog.removals.next_us()
    }

    fn has_reached(&self, (count, bytes): (u64, u64)) -> bool {
        self.length.0 >= count || self.length.1 >= bytes
    }

    /// Sends all writes that were acknowledged before this call, except those of `skipped_groups`. Without new writes, it
    /// sends no request to the bucket.
    pub fn append(
        &mut self,
        backups: &BackupManager<'_>,
        bucket: &dyn BackupBucket,
        skipped_groups: &[u32],
    ) -> Result<TailStep> {
        self.needs_run |= self.has_reached(LENGTH_MAX);
        if self.needs_run {
            return Ok(TailStep::NeedsRun);
        }
        backups.with_leaders(|leaders| {
            let indexes = Some(leaders.applied_indexes(skipped_groups)?);
            if indexes == self.settled_indexes {
                return Ok(TailStep::Unchanged);
            }
            let step = self.append_snapshot(&backups.shard.env, leaders, bucket, skipped_groups)?;
            self.settled_indexes = indexes.filter(|_| step == TailStep::Unchanged);
            self.needs_run = step == TailStep::NeedsRun;
            Ok(step)
        })
    }

    fn append_snapshot(
        &mut self,
        env: &ShardEnv,
        leaders: &dyn BackupLeaders,
        bucket: &dyn BackupBucket,
        skipped_groups: &[u32],
    ) -> Result<TailStep> {
        let mut step_if_unchanged = TailStep::Unchanged;
        for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
            let snapshot = leaders.take_snapshot(skipped_groups)?;
            let increment = match self.read_increment(env, leaders, snapshot) {
                // The next snapshot has the erasure or the move.
                Err(error) if error.code() == Code::Conflict => continue,
                increment => increment?,
            };
            let Some(increment) = increment else { return Ok(TailStep::NeedsRun) };
            if increment.growth.is_empty() {
                return Ok(step_if_unchanged);
            }
            let content = self.packer.encode(&*env.host.random, &increment);
            let content = [&content, sha256_hex(&content).as_bytes()].concat();
            if bucket.put_if_absent(&increment.name, content.into())? {
                return Ok(if self.add(increment) {
                    TailStep::Appended
                } else {
                    TailStep::NeedsRun
                });
            }
            step_if_unchanged = TailStep::Appended;
            if !self.catch_up(bucket)? {
                return Ok(TailStep::NeedsRun);
            }
        }
        Err(erased_too_fast_error())
    }

    /// Reads the increments of other nodes, and own ones whose responses were lost. Returns false if one is damaged.
    fn catch_up(&mut self, bucket: &dyn BackupBucket) -> Result<bool> {
        let unpacker = ObjectUnpacker::with_key(bucket, self.packer.key.clone());
        loop {
            let name = self.next.name();
            let Some(content) = bucket.get(&[&name])?.pop().flatten() else { return Ok(true) };
            let increment = Increment::unpack(&unpacker, &name, Some(content));
            if !none_if_corrupt(increment)?.is_some_and(|it| self.add(it)) {
                return Ok(false);
            }
        }
    }

    /// Moves past a stored increment. Returns false if it does not continue the logs.
    fn add(&mut self, increment: Increment) -> bool {
        self.length = (self.length.0 + 1, self.length.1 + increment.leaf_bytes());
        self.next.number += 1;
        let Some(change) = self.catalog.add_increment(increment) else { return false };
        for (group, source) in change.collections {
            self.groups.insert(source.descriptor.id, group);
            self.catalog.logs.entry(source.descriptor.id).and_modify(|log| log.pieces.clear());
        }
        true
    }

    /// The increment that leads to `snapshot`. `None` if it would be too large, or the logs differ from the backup.
    fn read_increment(
        &self,
        env: &ShardEnv,
        leaders: &dyn BackupLeaders,
        snapshot: BackupSnapshot,
    ) -> Result<Option<Increment>> {
        let logs = &self.catalog.logs;
        let known = snapshot.collections.iter().filter(|it| logs.contains_key(&it.1.descriptor.id));
        if snapshot.partial.is_none() && known.count() < logs.len() {
            return Ok(None);
        }
        let mut changed = BTreeMap::<u32, Vec<SourceCollection>>::new();
        for (group, mut source) in snapshot.collections {
            let known = logs.get(&source.descriptor.id).map(|log| &log.source);
            // Its leaves may be unreadable, and it has no documents. The next run decides.
            if known.is_none() && source.is_purged() {
                continue;
            }
            known.iter().for_each(|known| source.keep_checkpoint_of(known));
            if known != Some(&source) || self.groups.get(&source.descriptor.id) != Some(&group) {
                changed.entry(group).or_default().push(source);
            }
        }

        let clock = env.clock_record(snapshot.time_us);
        let mut increment = Increment {
            name: self.next.name(),
            sent_us: env.host.clock.wall_us(),
            change: StateChange { time_us: snapshot.time_us, clock, collections: Vec::new() },
            growth: Vec::new(),
        };
        for (group, sources) in changed {
            let changed_log = |source: &SourceCollection| {
                let current = LogEnd::from_source(source);
                let known = logs.get(&current.id).map(|log| LogEnd::from_source(&log.source));
                ChangedLog { previous: known.unwrap_or(LogEnd { end_seq: 0, ..current }), current }
            };
            let bytes_max = INCREMENT_BYTES_MAX.saturating_sub(increment.leaf_bytes());
            let growth =
                leaders.read_growth(group, sources.iter().map(changed_log).collect(), bytes_max);
            let Some(growth) = growth? else { return Ok(None) };
            increment.growth.extend(growth);
            increment.change.collections.extend(sources.into_iter().map(|source| (group, source)));
        }
        Ok(Some(increment))
    }
}
