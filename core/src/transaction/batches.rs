//! The batches of a bulk insert. Each of them is atomic and a log entry of its own. Those that wait at the same time
//! are committed together: one write and one sync of the log make all of them durable. A thread that has waited for
//! the disk often has to wait for a processor as well, because the caller and the background workers use all of them.
//! So fewer syncs save more time than the disk needs for them.

use crate::error::{Error, Reason, Result};
use crate::limits::{BATCH_BYTES_MAX, LOCK_WAIT_MS_MAX};
use crate::shard::Shard;
use crate::shard::commit::committer::Work;
use crate::shard::entry::{Actor, BatchBuilder, Proposal};
use crate::shard::epoch::Permit;
use crate::shard::state::View;
use crate::transaction::LockManager;
use crate::transaction::admission::Admitted;
use crate::transaction::draft::{self, Encoded};
use crate::transaction::expect::Expect;
use crate::transaction::prepare::{Item, Ready};
use crate::transaction::write::{Rule, Verdict, is_refusal};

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
pub struct Skipping {
    /// The rule for all rejected items.
    pub on_error: OnError,
    /// Whether an item whose key exists with the same document is only counted, so that an import can be repeated.
    pub identical: bool,
}

impl Skipping {
    /// Whether the item with `error` is stored already, and is not reported as an error.
    pub(crate) fn passes(self, error: &Error) -> bool {
        self.identical && error.reason() == Some(Reason::IdenticalDocument)
    }

    /// Whether `error`, which concerns one item, ends the call.
    pub(crate) fn stops_at(self, error: &Error) -> bool {
        !is_refusal(error) || (self.on_error == OnError::Stop && !self.passes(error))
    }
}

/// A rejected item.
#[derive(Debug)]
pub struct Rejected {
    /// Its index among the given items.
    pub index: u64,
    /// The reason.
    pub error: Error,
}

/// Items that are validated and indexed, but not yet checked against the stored records. A
/// [`BulkEncoder`](super::BulkEncoder) makes it without locks, while the previous batch is being committed.
pub struct PreparedBatch {
    pub(super) items: Vec<Item>,
    pub(super) ready: Ready,
    /// The items, if they are already encoded. `items` is empty then.
    pub(super) encoded: Option<Encoded>,
    pub(super) actor: Actor,
}

impl PreparedBatch {
    /// The size of the records, or 0 if they are not encoded yet.
    pub fn encoded_bytes(&self) -> usize {
        self.encoded.as_ref().map_or(0, Encoded::bytes)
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
    pub rejected: Vec<Rejected>,
}

/// Batches that were checked against the stored records and encoded.
pub struct CheckedBatches<'a> {
    /// The accepted records of the first batch, with the other batches as its successors, and the locks that all of
    /// them need until they are committed. `None` if there is nothing to write.
    write: Option<(Proposal, Admitted<'a>)>,
    /// The rejected items of the first batch. The others have none.
    rejected: Vec<Rejected>,
}

impl CheckedBatches<'_> {
    /// Commits the accepted records, and releases their locks. Returns the result of each batch. After an error, none
    /// of the batches is committed.
    pub fn commit(self, shard: &Shard) -> Result<Vec<BatchResult>> {
        let CheckedBatches { write, rejected } = self;
        let Some((proposal, admitted)) = write else {
            return Ok(vec![BatchResult { rejected, ..BatchResult::default() }]);
        };
        let counts = proposal.counts();
        // Keep the locks until the batches are applied.
        let committed = shard.commit(Work::Write(proposal))?;
        drop(admitted);
        assert_eq!(
            committed.first_seqs.len(),
            counts.len(),
            "batches that are proposed together are all committed"
        );
        let written = counts.into_iter().zip(committed.first_seqs);
        let result = |(count, first_seq)| BatchResult { first_seq, count, rejected: Vec::new() };
        let mut results: Vec<BatchResult> = written.map(result).collect();
        results[0].rejected = rejected;
        Ok(results)
    }
}

/// Checks a batch for the collection of `view`. Nothing is written if `skipping` stops at one of its items.
pub fn check_batch<'a>(
    shard: &'a Shard,
    locks: &LockManager,
    view: &'a View,
    batch: PreparedBatch,
    skipping: Skipping,
) -> Result<CheckedBatches<'a>> {
    let PreparedBatch { mut items, mut ready, encoded, actor } = batch;
    // The check of an encoded batch delays the caller itself.
    let throttles = encoded.is_none();
    if let Some(encoded) = encoded {
        let admitted = draft::admit(&[(&encoded, &ready.model)], shard, locks, view)?;
        if let Some((permit, admitted)) = admitted {
            let is_empty = encoded.count() == 0;
            let write = (encoded.propose(permit)?, admitted);
            return Ok(CheckedBatches {
                write: (!is_empty).then_some(write),
                rejected: Vec::new(),
            });
        }
        items = encoded.items();
        ready = Ready::of(shard, &view.collection, &mut items, ready.actor);
    }
    let rule = Rule {
        expect: Expect::New,
        on_error: if skipping.identical { OnError::Skip } else { skipping.on_error },
        wait_ms: LOCK_WAIT_MS_MAX,
        throttles,
        is_shared: false,
    };
    let mut evaluated = rule.evaluate(shard, locks, view, items, ready)?;
    let verdicts = std::mem::take(&mut evaluated.verdicts);
    let items = &evaluated.items;
    let model = &evaluated.model;
    let mut batch = evaluated.begin(actor);
    batch.expect(items.len(), items.iter().map(Item::bytes).sum());
    let mut rejected = Vec::new();
    for ((index, item), verdict) in (0..).zip(items).zip(verdicts) {
        match verdict {
            Verdict::Accepted(valid) => valid.encode(item, model, &mut batch),
            Verdict::Rejected { error, .. } => rejected.push(Rejected { index, error }),
        }
    }
    let is_refused = rejected.iter().any(|rejected| skipping.stops_at(&rejected.error));
    let write = match is_refused || batch.records() == 0 {
        true => None,
        false => {
            check_bytes(&batch)?;
            Some((batch.finish(), evaluated.admitted))
        }
    };
    Ok(CheckedBatches { write, rejected })
}

pub(super) fn check_bytes(batch: &BatchBuilder) -> Result<()> {
    let found = batch.bytes() as u64;
    let max = BATCH_BYTES_MAX as u64;
    match found > max {
        true => Err(Error::too_large("the size of a batch in bytes", found, max)),
        false => Ok(()),
    }
}

/// Checks the next batches of a bulk insert, of which there is at least one. Returns them as the
/// inner error if each of them has to be checked alone, for example because a key exists already.
pub fn check_batches<'a>(
    shard: &'a Shard,
    locks: &LockManager,
    view: &'a View,
    mut batches: Vec<PreparedBatch>,
    skipping: Skipping,
) -> Result<Result<CheckedBatches<'a>, Vec<PreparedBatch>>> {
    if batches.len() == 1
        && let Some(batch) = batches.pop()
    {
        return check_batch(shard, locks, view, batch, skipping).map(Ok);
    }
    let Some((permit, admitted)) = admit(shard, locks, view, &batches)? else {
        return Ok(Err(batches));
    };
    let encoded = batches.into_iter().filter_map(|batch| batch.encoded);
    let proposals = encoded.map(|batch| batch.propose(permit));
    let proposals = proposals.collect::<Result<Vec<Proposal>>>()?;
    let proposal = proposals.into_iter().reduce(Proposal::then).expect("there is a batch");
    Ok(Ok(CheckedBatches { write: Some((proposal, admitted)), rejected: Vec::new() }))
}

/// Locks the keys of all batches, if every item can be accepted and the batches can be committed
/// together.
fn admit<'a>(
    shard: &Shard,
    locks: &LockManager,
    view: &'a View,
    batches: &[PreparedBatch],
) -> Result<Option<(Permit, Admitted<'a>)>> {
    // In a cluster, all log entries of a commit are sent in one message. It has space for a single
    // batch of the maximum size.
    if batches.iter().map(PreparedBatch::encoded_bytes).sum::<usize>() > BATCH_BYTES_MAX {
        return Ok(None);
    }
    let encoded = batches.iter().map(|batch| {
        let encoded = batch.encoded.as_ref().filter(|encoded| encoded.count() > 0);
        encoded.map(|encoded| (encoded, &batch.ready.model))
    });
    match encoded.collect::<Option<Vec<_>>>() {
        Some(encoded) => draft::admit(&encoded, shard, locks, view),
        None => Ok(None),
    }
}
