//! Independent inserts of one caller into one collection, as a server receives them. Each is a log entry of its own.
//!
//! They pass three steps, so that one thread can commit those of many callers and collections together:
//! 1. [`ValidatedInserts::new`] validates them, on any thread and without locks.
//! 2. [`ValidatedInserts::lock`] locks their keys and checks them against the stored records. It never waits for
//!    another thread, because its own thread holds the locks of other callers.
//! 3. [`LockedInserts::finish`] takes the results of the commit, and releases the locks.

use crate::error::Result;
use crate::shard::Shard;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::deduplication::RequestSlotGuard;
use crate::shard::entry::Actor;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::state::CollectionView;
use crate::transaction::bulk_insert::OnError;
use crate::transaction::locks::LockManager;
use crate::transaction::precondition::KeyPrecondition;
use crate::transaction::write::{
    EvaluatedItems, ItemVerdict, WriteCaller, WritePolicy, WrittenRecord,
};
use crate::transaction::write_preparation::{PreparedItems, WriteItem};

const POLICY: WritePolicy = WritePolicy {
    precondition: KeyPrecondition::MustNotExist,
    on_error: OnError::Skip,
    lock_timeout_ms: 0,
    should_throttle: true,
    must_not_block: true,
};

/// Identifies one insert.
pub struct GroupedInsert {
    /// Its index among the inserts of its caller.
    pub index: usize,
    /// Its request id, if it has one.
    pub idempotency_key: Option<IdempotencyKey>,
}

/// Validated inserts. The lists have the same order.
pub struct ValidatedInserts {
    inserts: Vec<GroupedInsert>,
    items: Vec<WriteItem>,
    prepared: PreparedItems,
}

/// Inserts whose accepted ones are ready for the log.
pub struct LockedInserts<'a> {
    evaluated: EvaluatedItems<'a>,
    inserts: Vec<GroupedInsert>,
    /// For each item, whether it is accepted. `None` if that is uncertain.
    verdicts: Vec<Option<Result<()>>>,
    /// No other call executes the same requests until these are dropped.
    _request_slots: Vec<RequestSlotGuard<'a>>,
}

/// An insert that was written or rejected.
pub struct GroupedInsertResult {
    /// Its index among the inserts of its caller.
    pub index: usize,
    /// The record, or the reason why it was not inserted.
    pub result: Result<WrittenRecord>,
}

impl ValidatedInserts {
    /// Validates `items` for the collection of `view`. `inserts` has an element for each of them.
    pub fn new(
        shard: &Shard,
        view: &CollectionView,
        inserts: Vec<GroupedInsert>,
        mut items: Vec<WriteItem>,
        actor: Actor,
    ) -> Self {
        assert_eq!(inserts.len(), items.len(), "each item has an insert");
        let prepared = PreparedItems::prepare(shard, &view.collection, &mut items, actor);
        ValidatedInserts { inserts, items, prepared }
    }

    /// Locks and checks the inserts, and adds the accepted ones to `work_items`. `before_commit` can refuse all of them
    /// when their locks are held. Fails if they would have to wait, and adds nothing then.
    pub fn lock<'a>(
        self,
        shard: &'a Shard,
        locks: &LockManager,
        view: &'a CollectionView,
        before_commit: &dyn Fn() -> Result<()>,
        work_items: &mut Vec<CommitWork>,
    ) -> Result<LockedInserts<'a>> {
        let mut request_slots = Vec::new();
        let ValidatedInserts { inserts, items, prepared } =
            self.skip_retries(shard, &mut request_slots);
        let actor = prepared.actor.clone();
        let mut evaluated = POLICY.evaluate(shard, locks, view, items, prepared)?;
        before_commit()?;
        let verdicts = std::mem::take(&mut evaluated.verdicts);
        let checked = verdicts.into_iter().zip(&evaluated.items).zip(&inserts);
        let verdicts = checked.map(|((verdict, item), insert)| match verdict {
            ItemVerdict::Accepted(accepted_item) => {
                let caller =
                    WriteCaller { actor: actor.clone(), idempotency_key: insert.idempotency_key };
                work_items.push(evaluated.to_commit_work(accepted_item, item, caller));
                Some(Ok(()))
            }
            ItemVerdict::Rejected { is_uncertain: true, .. } => None,
            ItemVerdict::Rejected { error, .. } => Some(Err(error)),
        });
        let verdicts = verdicts.collect();
        Ok(LockedInserts { evaluated, inserts, verdicts, _request_slots: request_slots })
    }

    /// Leaves out the requests that were executed before, or whose request slot is in use. Adds the slots of the
    /// others to `request_slots`.
    fn skip_retries<'a>(
        mut self,
        shard: &'a Shard,
        request_slots: &mut Vec<RequestSlotGuard<'a>>,
    ) -> Self {
        let mut index = 0;
        while let Some(insert) = self.inserts.get(index) {
            match insert.idempotency_key.map(|key| key.try_reserve(shard)) {
                Some(None) => {
                    self.inserts.remove(index);
                    self.items.remove(index);
                    drop(self.prepared.items.remove(index));
                }
                slot => {
                    request_slots.extend(slot.flatten());
                    index += 1;
                }
            }
        }
        self
    }
}

impl LockedInserts<'_> {
    /// Takes the results of the works that [`ValidatedInserts::lock`] has added from `commit_results`. Inserts that are
    /// missing in the returned list were not written. Their caller has to execute each of them alone.
    pub fn finish(
        self,
        commit_results: &mut impl Iterator<Item = Result<CommitOutcome>>,
    ) -> Vec<GroupedInsertResult> {
        let LockedInserts { evaluated, inserts: grouped_inserts, verdicts, _request_slots } = self;
        let inserts = verdicts.into_iter().zip(evaluated.items).zip(grouped_inserts);
        let outcomes = inserts.filter_map(|((verdict, item), GroupedInsert { index, .. })| {
            let result =
                verdict?.and_then(|()| commit_results.next().expect("each work has a result"));
            let result = result.map(|commit_outcome| {
                WrittenRecord::new(item, 1, &evaluated.schema_snapshot, &commit_outcome)
            });
            Some(GroupedInsertResult { index, result })
        });
        outcomes.collect()
    }
}
