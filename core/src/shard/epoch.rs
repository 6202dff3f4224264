//! Write epochs. In each epoch, one node evaluates all writes of a shard.
//!
//! A write is first checked against the current state and logged later. In a cluster, another node could start to
//! write in between, and both could insert the same key. So each write needs a [`EpochWritePermit`], which the writer obtains
//! before it asks for its locks and reads the state. The permit contains the epoch. A batch cannot be built without a
//! permit, and the committer rejects a batch whose permit belongs to an older epoch. A shard with its own log is
//! always in epoch 0.

use crate::disk::fields::impl_binary_field;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Value for "no epoch": this node evaluates no writes.
const NO_EPOCH: u64 = u64::MAX;

/// Permission to evaluate writes in one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochWritePermit(u64);

impl EpochWritePermit {
    /// Returns a permit for readers. The committer rejects writes with it.
    pub fn read_only() -> Self {
        EpochWritePermit(NO_EPOCH)
    }

    /// Whether the permit was given in `epoch`.
    pub(in crate::shard) fn is_of_epoch(self, epoch: WriteEpoch) -> bool {
        self.0 == epoch.id
    }
}

/// The newest epoch and its next batch number. All replicas have the same value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteEpoch {
    /// Log index of the entry that opened the epoch. 0 for a shard with its own log.
    pub id: u64,
    /// Number of the next batch in this epoch.
    pub next_batch: u32,
}
impl_binary_field!(WriteEpoch { id, next_batch });

/// The epoch in which this node evaluates writes, if any.
#[derive(Debug, Default)]
pub struct LocalEpoch {
    /// The open epoch, or `NO_EPOCH`. `begin` stores it after `term`, and writers read it without a
    /// lock for their permits.
    id: AtomicU64,
    /// The Raft term of the entry that opened the epoch.
    term: AtomicU64,
    /// Whether the shard is a replica, so that other nodes may write too.
    is_replicated: AtomicBool,
    /// See [`LocalEpoch::leader_read_count`].
    leader_read_count: AtomicU64,
}

impl LocalEpoch {
    /// Makes the shard a replica. From now on it needs an epoch that the replicas have agreed on.
    pub(in crate::shard) fn mark_replicated(&self) {
        self.is_replicated.store(true, Ordering::Release);
        self.end();
    }

    /// Whether the shard is a replica.
    pub(in crate::shard) fn is_replicated(&self) -> bool {
        self.is_replicated.load(Ordering::Acquire)
    }

    /// Starts to evaluate writes in epoch `id`, which an entry of the Raft term `term` has opened.
    pub(in crate::shard) fn begin(&self, id: u64, term: u64) {
        // The term changes only while there is no epoch. `term_of_permit` relies on this.
        self.end();
        self.term.store(term, Ordering::Release);
        self.id.store(id, Ordering::Release);
    }

    /// Stops evaluating writes.
    pub(in crate::shard) fn end(&self) {
        self.id.store(NO_EPOCH, Ordering::Release);
    }

    pub(in crate::shard) fn permit(&self) -> Result<EpochWritePermit> {
        match self.id.load(Ordering::Acquire) {
            NO_EPOCH => Err(not_leader_error()),
            id => Ok(EpochWritePermit(id)),
        }
    }

    /// Whether this node has an epoch. Unlike a refused permit, this allocates nothing.
    pub(in crate::shard) fn has_epoch(&self) -> bool {
        self.id.load(Ordering::Acquire) != NO_EPOCH
    }

    /// Returns the Raft term in which this node became the leader that got `permit`, or `None` if its epoch has ended.
    pub fn term_of_permit(&self, permit: EpochWritePermit) -> Option<u64> {
        let is_open = || permit.0 != NO_EPOCH && self.id.load(Ordering::Acquire) == permit.0;
        // The term belongs to this epoch if the epoch was open before and after the term was read.
        let term = is_open().then(|| self.term.load(Ordering::Acquire))?;
        is_open().then_some(term)
    }

    /// Rejects a write that was evaluated in another epoch.
    pub(in crate::shard) fn check_permit(&self, permit: EpochWritePermit) -> Result<()> {
        match self.permit()? == permit || seeded_bug!("permit_not_checked") {
            true => Ok(()),
            false => Err(not_leader_error()),
        }
    }

    /// Records a read that is complete only if no other node leads.
    pub(crate) fn record_read_that_needs_leadership(&self) {
        self.leader_read_count.fetch_add(1, Ordering::AcqRel);
    }

    /// The number of reads that were complete only if no other node led. A replaced leader may not know that it was
    /// replaced. So if the number changes during a call, the server confirms its leadership before it responds.
    pub fn leader_read_count(&self) -> u64 {
        self.leader_read_count.load(Ordering::Acquire)
    }
}

/// Returns the error `not_leader`: nothing was written, and nothing will be written later.
pub(in crate::shard) fn not_leader_error() -> Error {
    Error::new(Code::NotLeader, "this node is not the leader; nothing was written")
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_permit_has_the_term_of_its_epoch_until_the_epoch_ends() {
        let epoch = LocalEpoch::default();
        epoch.begin(7, 2);
        let first = epoch.permit().unwrap();
        assert_eq!(epoch.term_of_permit(first), Some(2));
        epoch.begin(9, 4);
        let second = epoch.permit().unwrap();
        assert_eq!((epoch.term_of_permit(first), epoch.term_of_permit(second)), (None, Some(4)));
        epoch.end();
        assert_eq!(
            (epoch.term_of_permit(second), epoch.term_of_permit(EpochWritePermit::read_only())),
            (None, None)
        );
    }
}
