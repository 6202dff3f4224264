//! The batches of a bulk insert. Each of them is atomic and a log entry of its own. Those that wait at the same time
//! are committed together: one write and one sync of the log make all of them durable. A thread that has waited for
//! the disk often has to wait for a processor as well, because the caller and the background workers use all of them.
//! So fewer syncs save more time than the disk needs for them.

use crate::error::{Error, Reason, Result};
use crate::limits::{BATCH_BYTES_MAX, LOCK_WAIT_MS_MAX};
use crate::shard::Shard;
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::{Actor, BatchBuilder, Proposal};
use crate::shard::epoch::EpochWritePermit;
use crate::shard::state::CollectionView;
use crate::transaction::LockManager;
use crate::transaction::bulk_encoder::{self, EncodedBatch};
use crate::transaction::precondition::KeyPrecondition;
use crate::transaction::write::{ItemVerdict, WritePolicy, is_item_rejection};
use crate::transaction::write_admission::WriteGuards;
use crate::transaction::write_preparation::{PreparedItems, WriteItem};

/// What to do when an item of a batch is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OnError {
    /// Write nothing of the batch and report the error.
    #[default]
    Stop,
    /// Leave the item out and continue.
    Skip,
}

/// Which rejected items a bulk insert leaves out. Any other one ends the call, and nothing of its batch is written.
#[derive(Clone, Copy, Debug)]
pub struct SkipPolicy {
    /// The rule for all rejected items.
    pub on_error: OnError,
    /// Whether an item whose key exists with the same document is only counted, so that an import can be repeated.
    pub should_skip_identical: bool,
}

impl SkipPolicy {
    /// Whether the item with `error` is stored already, and is not reported as an error.
    pub(crate) fn is_already_stored(self, error: &Error) -> bool {
        self.should_skip_identical && error.reason() == Some(Reason::IdenticalDocument)
    }

    /// Whether `error`, which concerns one item, ends the call.
    pub(crate) fn should_stop_at(self, error: &Error) -> bool {
        !is_item_rejection(error)
            || (self.on_error == OnError::Stop && !self.is_already_stored(error))
    }
}

/// A rejected item.
#[derive(Debug)]
pub struct RejectedItem {
    /// Its index among the given items.
    pub index: u64,
    /// The reason.
    pub error: Error,
}

/// Items that are validated and indexed, but not yet checked against the stored records. A
/// [`BulkEncoder`](super::BulkEncoder) makes it without locks, while the previous batch is being committed.
pub struct PreparedBatch {
    pub(super) items: Vec<WriteItem>,
    pub(super) prepared: PreparedItems,
    /// The items, if they are already encoded. `items` is empty then.
    pub(super) encoded: Option<EncodedBatch>,
    pub(super) actor: Actor,
}

impl PreparedBatch {
    /// The size of the records, or 0 if they are not encoded yet.
    pub fn encoded_bytes(&self) -> usize {
        self.encoded.as_ref().map_or(0, EncodedBatch::size_bytes)
    }
}

/// The result of a batch.
#[derive(Debug, Default)]
pub struct BatchResult {
    /// Sequence number of the first record.
    pub first_seq: u64,
    /// Records written.
    pub count: u64,
    /// The rejected items.
    pub rejected: Vec<RejectedItem>,
}

/// Batches that were checked against the stored records and encoded.
pub struct CheckedBatches<'a> {
    /// The accepted records of the first batch, with the other batches as its successors, and the locks that all of
    /// them need until they are committed. `None` if there is nothing to write.
    proposal_and_guards: Option<(Proposal, WriteGuards<'a>)>,
    /// The rejected items of the first batch. The others have none.
    rejected: Vec<RejectedItem>,
}

impl CheckedBatches<'_> {
    /// Commits the accepted records, and releases their locks. Returns the result of each batch. After an error, none
    /// of the batches is committed.
    pub fn commit(self, shard: &Shard) -> Result<Vec<BatchResult>> {
        let CheckedBatches { proposal_and_guards: write, rejected } = self;
        let Some((proposal, guards)) = write else {
            return Ok(vec![BatchResult { rejected, ..BatchResult::default() }]);
        };
        let counts = proposal.record_counts();
        // Keep the locks until the batches are applied.
        let outcome = shard.commit(CommitWork::Write(proposal))?;
        drop(guards);
        assert_eq!(
            outcome.first_seqs.len(),
            counts.len(),
            "batches that are proposed together are all committed"
        );
        let written = counts.into_iter().zip(outcome.first_seqs);
        let to_result = |(count, first_seq)| BatchResult { first_seq, count, rejected: Vec::new() };
        let mut results: Vec<BatchResult> = written.map(to_result).collect();
        results[0].rejected = rejected;
        Ok(results)
    }
}

/// Checks a batch for the collection of `view`. Nothing is written if `skip_policy` stops at one of its items.
pub fn check_batch<'a>(
    shard: &'a Shard,
    locks: &LockManager,
    view: &'a CollectionView,
    batch: PreparedBatch,
    skip_policy: SkipPolicy,
) -> Result<CheckedBatches<'a>> {
    let PreparedBatch { mut items, mut prepared, encoded, actor } = batch;
    // The check of an encoded batch delays the caller itself.
    let should_throttle = encoded.is_none();
    if let Some(encoded) = encoded {
        let admission =
            bulk_encoder::try_admit(&[(&encoded, &prepared.schema_snapshot)], shard, locks, view)?;
        if let Some((permit, guards)) = admission {
            let is_empty = encoded.record_count() == 0;
            let proposal_and_guards = (encoded.into_proposal(permit)?, guards);
            return Ok(CheckedBatches {
                proposal_and_guards: (!is_empty).then_some(proposal_and_guards),
                rejected: Vec::new(),
            });
        }
        items = encoded.decode_items();
        prepared = PreparedItems::prepare(shard, &view.collection, &mut items, prepared.actor);
    }
    let policy = WritePolicy {
        precondition: KeyPrecondition::MustNotExist,
        on_error: if skip_policy.should_skip_identical {
            OnError::Skip
        } else {
            skip_policy.on_error
        },
        lock_timeout_ms: LOCK_WAIT_MS_MAX,
        should_throttle,
        must_not_block: false,
    };
    let mut evaluated = policy.evaluate(shard, locks, view, items, prepared)?;
    let verdicts = std::mem::take(&mut evaluated.verdicts);
    let items = &evaluated.items;
    let schema_snapshot = &evaluated.schema_snapshot;
    let mut batch = evaluated.begin_batch(actor);
    batch.reserve(items.len(), items.iter().map(WriteItem::size_bytes).sum());
    let mut rejected = Vec::new();
    for ((index, item), verdict) in (0..).zip(items).zip(verdicts) {
        match verdict {
            ItemVerdict::Accepted(accepted_item) => {
                accepted_item.encode(item, schema_snapshot, &mut batch)
            }
            ItemVerdict::Rejected { error, .. } => rejected.push(RejectedItem { index, error }),
        }
    }
    let is_refused = rejected.iter().any(|rejected| skip_policy.should_stop_at(&rejected.error));
    let proposal_and_guards = match is_refused || batch.record_count() == 0 {
        true => None,
        false => {
            check_batch_size(&batch)?;
            Some((batch.finish(), evaluated.guards))
        }
    };
    Ok(CheckedBatches { proposal_and_guards, rejected })
}

pub(super) fn check_batch_size(batch: &BatchBuilder) -> Result<()> {
    let bytes = batch.size_bytes() as u64;
    let max = BATCH_BYTES_MAX as u64;
    match bytes > max {
        true => Err(Error::too_large("the size of a batch in bytes", bytes, max)),
        false => Ok(()),
    }
}

/// Checks the next batches of a bulk insert, of which there is at least one. Returns them as the
/// inner error if each of them has to be checked alone, for example because a key exists already.
pub fn check_batches<'a>(
    shard: &'a Shard,
    locks: &LockManager,
    view: &'a CollectionView,
    mut batches: Vec<PreparedBatch>,
    skip_policy: SkipPolicy,
) -> Result<Result<CheckedBatches<'a>, Vec<PreparedBatch>>> {
    if batches.len() == 1
        && let Some(batch) = batches.pop()
    {
        return check_batch(shard, locks, view, batch, skip_policy).map(Ok);
    }
    let Some((permit, guards)) = try_admit_together(shard, locks, view, &batches)? else {
        return Ok(Err(batches));
    };
    let encoded = batches.into_iter().filter_map(|batch| batch.encoded);
    let proposals = encoded.map(|batch| batch.into_proposal(permit));
    let proposals = proposals.collect::<Result<Vec<Proposal>>>()?;
    let proposal =
        proposals.into_iter().reduce(Proposal::with_successor).expect("there is a batch");
    Ok(Ok(CheckedBatches { proposal_and_guards: Some((proposal, guards)), rejected: Vec::new() }))
}

/// Locks the keys of all batches, if every item can be accepted and the batches can be committed
/// together.
fn try_admit_together<'a>(
    shard: &Shard,
    locks: &LockManager,
    view: &'a CollectionView,
    batches: &[PreparedBatch],
) -> Result<Option<(EpochWritePermit, WriteGuards<'a>)>> {
    // In a cluster, all log entries of a commit are sent in one message. It has space for a single
    // batch of the maximum size.
    if batches.iter().map(PreparedBatch::encoded_bytes).sum::<usize>() > BATCH_BYTES_MAX {
        return Ok(None);
    }
    let encoded = batches.iter().map(|batch| {
        let encoded = batch.encoded.as_ref().filter(|encoded| encoded.record_count() > 0);
        encoded.map(|encoded| (encoded, &batch.prepared.schema_snapshot))
    });
    match encoded.collect::<Option<Vec<_>>>() {
        Some(encoded) => bulk_encoder::try_admit(&encoded, shard, locks, view),
        None => Ok(None),
    }
}
