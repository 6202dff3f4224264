//! Log entries with times that were chosen elsewhere: the blocks of a collection that moves here from another group,
//! and an entry that only advances the time of the shard.
//!
//! A block becomes ordinary batches and a seal. Each keeps its time, transaction, salts and principal, so applying
//! them creates the same leaves and the same header as in the other group. All replicas get the collection from their
//! log, and build its tables while it arrives.

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::document::Timestamp;
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::{Leaf, LeafKind, decode_leaf, split_keyed_body};
use crate::shard::Shard;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::entry_staging::{StagedEntry, StagedGroup};
use crate::shard::commit::state::CommitState;
use crate::shard::entry::idempotency::RequestResults;
use crate::shard::entry::{BatchBuilder, NewRecord, Proposal, TAG_REQUEST_RESULTS};
use crate::shard::epoch::EpochWritePermit;

/// A leaf in the form in which it is sent to another group or to a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferLeaf {
    /// The leaf as it is hashed.
    pub encoded_leaf: Bytes,
    /// Salt and body. `None` for the header of a block, and for an erased record.
    pub salted_body: Option<([u8; 16], Bytes)>,
}

impl_binary_field!(TransferLeaf { encoded_leaf, salted_body });

impl TransferLeaf {
    /// Converts a leaf of the collection `id` that was read with its body.
    pub fn from_stored(id: CollectionId, stored: &StoredLeaf) -> Result<Self> {
        let mut encoded_leaf = Vec::new();
        stored.encode(id.0, &mut encoded_leaf)?;
        let salted_body = match &stored.body_slot {
            LedgerBodySlot::Live { salt, .. } => stored.body().map(|body| (*salt, body)),
            _ => None,
        };
        Ok(TransferLeaf { encoded_leaf: encoded_leaf.into(), salted_body })
    }

    /// Returns the fields of the leaf.
    pub fn decode(&self) -> Result<Leaf> {
        decode_leaf(&self.encoded_leaf).map(|leaf| leaf.to_owned())
    }

    /// Returns its size in a message.
    pub fn size_bytes(&self) -> usize {
        self.encoded_leaf.len() + self.salted_body.as_ref().map_or(0, |(_, body)| 16 + body.len())
    }

    /// Returns about its size in a log entry. There an erased record has zeros instead of its body.
    pub fn log_entry_size_bytes(&self) -> Result<usize> {
        let padding_bytes =
            if self.salted_body.is_none() { decode_leaf(&self.encoded_leaf)?.body_len } else { 0 };
        Ok(self.size_bytes() + padding_bytes as usize)
    }
}

/// Entries that are logged together.
#[derive(Debug)]
pub struct TransferBatch {
    permit: EpochWritePermit,
    entries: Vec<TransferEntry>,
    size_bytes: usize,
}

/// One entry of a transfer. The times are in microseconds since the epoch.
#[derive(Debug)]
enum TransferEntry {
    Batch(i64, Proposal),
    Seal(i64, CollectionId),
    RequestResults(Bytes, RequestResults),
}

impl TransferBatch {
    /// Begins without entries.
    pub(in crate::shard) fn new(permit: EpochWritePermit) -> Self {
        TransferBatch { permit, entries: Vec::new(), size_bytes: 0 }
    }

    /// Returns the approximate encoded size.
    pub(in crate::shard) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Adds a whole block of the collection `id`. Its last leaf is the header.
    pub(in crate::shard) fn add_block(
        &mut self,
        id: CollectionId,
        block: &[TransferLeaf],
    ) -> Result<()> {
        let leaves = block
            .iter()
            .map(|transfer_leaf| Ok((transfer_leaf.decode()?, &transfer_leaf.salted_body)));
        let leaves = leaves.collect::<Result<Vec<_>>>()?;
        let Some(((header, _), leaves)) = leaves.split_last() else { return Ok(()) };
        for commit_leaves in
            leaves.chunk_by(|(a, _), (b, _)| (a.time_us, &a.txn) == (b.time_us, &b.txn))
        {
            let (first, _) = &commit_leaves[0];
            let txn = first.txn.as_deref().map(<[u8; 16]>::try_from).transpose();
            let mut batch =
                BatchBuilder::new(self.permit, txn.map_err(|_| unsupported_leaf_error(first))?);
            batch.begin_collection_part(id);
            commit_leaves
                .iter()
                .try_for_each(|(leaf, salted_body)| add_leaf(&mut batch, leaf, salted_body))?;
            self.add_batch(first.time_us, batch);
        }
        self.size_bytes += 128;
        self.entries.push(TransferEntry::Seal(header.time_us, id));
        Ok(())
    }

    fn add_batch(&mut self, time_us: i64, batch: BatchBuilder) {
        // The entry also has a header in the Raft log.
        self.size_bytes += 64 + batch.size_bytes();
        self.entries.push(TransferEntry::Batch(time_us, batch.finish()));
    }

    /// Adds the stored results of requests that another group has executed.
    pub(in crate::shard) fn add_request_results(&mut self, results: RequestResults) {
        let mut payload = vec![TAG_REQUEST_RESULTS];
        results.encode_to(&mut payload);
        self.size_bytes += payload.len();
        self.entries.push(TransferEntry::RequestResults(payload.into(), results));
    }

    /// Stages the entries. The inner error rejects all of them.
    pub(in crate::shard) fn stage(
        self,
        shard: &Shard,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
    ) -> Result<Result<CommitOutcome>> {
        if let Err(rejection) = shard.committer.epoch.check_permit(self.permit) {
            return Ok(Err(rejection));
        }
        for entry in self.entries {
            match entry {
                TransferEntry::Batch(time_us, proposal) => {
                    // The block ends where it has ended in the other group, regardless of its size.
                    drop(shard.stage_batch(commit_state, staged_group, proposal, time_us)?);
                }
                TransferEntry::Seal(time_us, id) => {
                    shard.stage_seals_at(commit_state, staged_group, &[id], time_us)?
                }
                TransferEntry::RequestResults(payload, results) => {
                    staged_group.append(commit_state, shard.env.shard_number, None, &payload)?;
                    staged_group.entries.push(StagedEntry::RequestResults(results));
                }
            }
        }
        Ok(Ok(CommitOutcome::default()))
    }
}

fn add_leaf(
    batch: &mut BatchBuilder,
    leaf: &Leaf,
    salted_body: &Option<([u8; 16], Bytes)>,
) -> Result<()> {
    let record = NewRecord {
        kind: leaf.kind,
        key: leaf.key.as_deref(),
        revision: leaf.revision.unwrap_or(1),
        prev_seq: leaf.prev_seq,
        schema_version: u32::try_from(leaf.schema.unwrap_or(0))
            .map_err(|_| unsupported_leaf_error(leaf))?,
        actor: leaf.actor.as_deref(),
        body: &[],
        salt: [0; 16],
    };
    match salted_body {
        // The length of the body is a part of the leaf.
        None => {
            let body = vec![0; leaf.body_len as usize];
            batch.add_erased_record(&NewRecord { body: &body, ..record }, &leaf.commitment);
        }
        Some((salt, body)) if leaf.kind == LeafKind::Record && leaf.key.is_none() => {
            let (key, body) = split_keyed_body(body).ok_or_else(|| unsupported_leaf_error(leaf))?;
            batch.add_with_key_in_body(&NewRecord { key: Some(key), body, salt: *salt, ..record });
        }
        Some((salt, body)) => batch.add_record(&NewRecord { body, salt: *salt, ..record }),
    }
    Ok(())
}

fn unsupported_leaf_error(leaf: &Leaf) -> Error {
    Error::new(Code::Unsupported, format!("leaf {} has a form that cannot be moved", leaf.seq))
}

/// How far a time from another group may be ahead of the leader's clock. Clocks that `cluster status` accepts differ
/// by less.
const CLOCK_SKEW_US_MAX: i64 = 10_000_000;

/// Fails with `precondition_failed` if the time `time_us` of another group is too far ahead. Commit times never go
/// back, so one wrong clock would otherwise date the records of all groups. Only the leader decides this, before it
/// logs the time.
pub(in crate::shard) fn check_clock_skew(shard: &Shard, time_us: i64) -> Result<()> {
    let clock_us = shard.env.commit_clock.now_us();
    let last_us = shard.current_state().last_time_us;
    // Groups whose times are all ahead already must still be able to follow each other.
    let reference_us =
        if last_us.saturating_sub(clock_us) > CLOCK_SKEW_US_MAX { last_us } else { clock_us };
    if time_us.saturating_sub(reference_us) <= CLOCK_SKEW_US_MAX {
        return Ok(());
    }
    let group = shard.env.group_id;
    let time = Timestamp::from_micros(time_us);
    let detail = format!(
        "group {group} refuses the time {time} of another group, which is {} s ahead of the clock of its leader; \
         `blockdb cluster status` names the wrong clock, or the group whose times are ahead",
        time_us.saturating_sub(clock_us) / 1_000_000
    );
    Err(Error::because(Reason::TimeAhead, detail))
}

/// Describes a group whose times are so far ahead of the clock of this node that other groups refuse them.
pub fn clock_ahead_warning(shard: &Shard) -> Option<String> {
    let last_us = shard.current_state().last_time_us;
    (last_us.saturating_sub(shard.env.commit_clock.now_us()) > CLOCK_SKEW_US_MAX).then(|| {
        format!(
            "the times of group {} are ahead of the clock, because a leader has written with a wrong one. Until about {}, its \
             collections cannot move, and feeds over this and other groups fail",
            shard.env.group_id,
            Timestamp::from_micros(last_us)
        )
    })
}

/// Makes sure that all later commits get times after `time_us`, also those of later leaders. Logs an empty batch with
/// this time, unless the shard has reached it. Fails with `precondition_failed` if it is more than some seconds ahead
/// of the clock.
pub fn advance_commit_time(shard: &Shard, time_us: i64) -> Result<()> {
    if shard.current_state().last_time_us >= time_us {
        return Ok(());
    }
    let permit = shard.write_permit()?;
    check_clock_skew(shard, time_us)?;
    let mut transfer = TransferBatch::new(permit);
    transfer.add_batch(time_us, BatchBuilder::new(permit, None));
    shard.commit(CommitWork::Transfer(transfer)).map(drop)
}
