//! Inserts and puts outside of transactions. Each one locks its keys, checks the write against the current state,
//! assigns the revision, and commits. `bulk_insert.rs` does this for bulk inserts, and `grouped_inserts.rs` for the
//! inserts of a server.

use crate::error::{Code, Error, Result};
use crate::host::memory::Charging;
use crate::host::{archive_bypass, suspension};
use crate::limits::{BATCH_RECORDS_MAX, LOCK_WAIT_MS_MAX};
use crate::lsm::TableHit;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::throttle::{throttle, throttle_non_blocking};
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{Actor, BatchBuilder, NewRecord};
use crate::shard::epoch::EpochWritePermit;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;
use crate::transaction::bulk_insert::OnError;
use crate::transaction::duplicates::DuplicateChecker;
use crate::transaction::locks::LockManager;
use crate::transaction::precondition::KeyPrecondition;
use crate::transaction::write_admission::{WriteAdmission, WriteGuards};
use crate::transaction::write_preparation::{
    PreparedItems, PreparedRecord, SchemaSnapshot, WriteItem,
};

/// A written record, with the schema's defaults filled in.
#[derive(Debug)]
pub struct WrittenRecord {
    /// The key and the document.
    pub item: WriteItem,
    /// Sequence number.
    pub seq: u64,
    /// Revision.
    pub revision: u64,
    /// Commit time, microseconds since the epoch.
    pub time_us: i64,
    /// Version of the schema that the document was checked against, 0 if the collection has none.
    pub schema_version: u32,
}

/// The caller of a write and its idempotency id.
#[derive(Clone, Debug, Default)]
pub struct WriteCaller {
    /// The authenticated principal.
    pub actor: Actor,
    /// The idempotency id of the request, if it has one.
    pub idempotency_key: Option<IdempotencyKey>,
}

/// Writes one record into the collection of `view`. `before_commit` can refuse it when its locks are held.
pub fn write_one(
    shard: &Shard,
    locks: &LockManager,
    view: &CollectionView,
    item: WriteItem,
    precondition: KeyPrecondition,
    caller: WriteCaller,
    before_commit: fn() -> Result<()>,
) -> Result<WrittenRecord> {
    let mut items = vec![item];
    let prepared_items =
        PreparedItems::prepare(shard, &view.collection, &mut items, caller.actor.clone());
    let on_error = OnError::Stop;
    let lock_timeout_ms = LOCK_WAIT_MS_MAX;
    let policy = WritePolicy {
        precondition,
        on_error,
        lock_timeout_ms,
        should_throttle: true,
        must_not_block: false,
    };
    let mut evaluated = policy.evaluate(shard, locks, view, items, prepared_items)?;
    let accepted_item = match evaluated.verdicts.pop().expect("one item was evaluated") {
        ItemVerdict::Accepted(accepted_item) => accepted_item,
        ItemVerdict::Rejected { error, .. } => return Err(error),
    };
    let item = evaluated.items.pop().expect("one item was evaluated");
    let revision = accepted_item.revision();
    before_commit()?;
    // `evaluated` keeps the locks until the record is applied.
    let outcome = shard.commit(evaluated.to_commit_work(accepted_item, &item, caller))?;
    suspension::note_committed_write();
    Ok(WrittenRecord::new(item, revision, &evaluated.schema_snapshot, &outcome))
}

/// How often a write releases the lock of its collection to read archived records. If administrative
/// operations take that lock each time, the write keeps it in the next attempt. The archive has responded
/// each time until then.
pub(super) const COLLECTION_LOCK_RELEASES_MAX: usize = 3;

impl WrittenRecord {
    pub(super) fn new(
        item: WriteItem,
        revision: u64,
        schema_snapshot: &SchemaSnapshot,
        outcome: &CommitOutcome,
    ) -> Self {
        let seq = outcome.first_seqs[0];
        let time_us = outcome.time_us;
        WrittenRecord {
            item,
            seq,
            revision,
            time_us,
            schema_version: schema_snapshot.schema_version(),
        }
    }
}

/// How the items of a call are evaluated.
#[derive(Clone, Copy)]
pub(super) struct WritePolicy {
    /// What each item requires of its key.
    pub precondition: KeyPrecondition,
    /// With [`OnError::Stop`], the items after the first rejected one are not evaluated.
    pub on_error: OnError,
    /// Longest wait for locks.
    pub lock_timeout_ms: u64,
    /// Whether the caller is delayed while background work is behind.
    pub should_throttle: bool,
    /// Whether the thread works for other callers too. Then the evaluation fails instead of waiting for background
    /// work, and an item whose check needs the archive is rejected as uncertain.
    pub must_not_block: bool,
}

/// Items that were checked against the stored records, and the locks that the accepted ones need until they are
/// committed.
pub(super) struct EvaluatedItems<'a> {
    permit: EpochWritePermit,
    collection: &'a OpenCollection,
    pub guards: WriteGuards<'a>,
    pub schema_snapshot: SchemaSnapshot,
    /// The items, with the schema's defaults filled in.
    pub items: Vec<WriteItem>,
    /// One for each item. The items after the last verdict were not evaluated.
    pub verdicts: Vec<ItemVerdict>,
}

/// The result of evaluating an item.
pub(super) enum ItemVerdict {
    Accepted(AcceptedItem),
    Rejected {
        error: Error,
        /// Whether an earlier item can be the reason. If the commit of that item fails, this one could be accepted.
        is_uncertain: bool,
    },
}

/// An accepted item.
pub(super) struct AcceptedItem {
    prepared: PreparedRecord,
    /// The newest record of the key.
    newest_record: Option<TableHit>,
}

impl WritePolicy {
    /// Evaluates items for the collection of `view`. Every insert and put outside of transactions passes this
    /// function. An error that does not reject a single item ends the evaluation.
    pub fn evaluate<'a>(
        self,
        shard: &'a Shard,
        locks: &LockManager,
        view: &'a CollectionView,
        mut items: Vec<WriteItem>,
        mut prepared_items: PreparedItems,
    ) -> Result<EvaluatedItems<'a>> {
        let WritePolicy { precondition, lock_timeout_ms, should_throttle, must_not_block, .. } =
            self;
        // Refuse a batch that is too large, and apply backpressure before any lock is taken.
        if items.len() > BATCH_RECORDS_MAX {
            let limit = "the number of records in a batch";
            let count = items.len() as u64;
            return Err(Error::too_large(limit, count, BATCH_RECORDS_MAX as u64));
        }
        let collection = &view.collection;
        let name = &view.descriptor.name;
        if should_throttle {
            let bytes = || items.iter().map(|item| item.document.as_bytes().len() as u64).sum();
            match must_not_block {
                true => throttle_non_blocking(shard, collection, bytes)?,
                false => throttle(shard, std::iter::once(&**collection), bytes)?,
            }
        }
        // The permit must be taken before the state is read (`shard/epoch.rs`).
        let permit = shard.write_permit()?;
        let may_replace = precondition != KeyPrecondition::MustNotExist;
        let admission = WriteAdmission { shard, collection, name, may_replace, lock_timeout_ms };
        let _charging = Charging::UnderLock.enter();
        let mut collection_lock_releases = 0;
        loop {
            // Take the locks, and try to check the items without the archive.
            let guards = admission.admit(locks, &mut items, &mut prepared_items)?;
            let PreparedItems { schema_snapshot, items: prepared, actor } = prepared_items;
            // The locks are held from here on, so the state of these keys cannot change.
            let has_distinct_locks = guards.has_distinct_locks;
            let check = |items: &[WriteItem], prepared| {
                let state = shard.current_state();
                self.check_items(
                    state.live_view_of(collection, name)?,
                    &schema_snapshot,
                    items,
                    prepared,
                    has_distinct_locks,
                )
            };
            let verdicts = match collection_lock_releases < COLLECTION_LOCK_RELEASES_MAX {
                true => archive_bypass::try_without_archive(|| check(&items, prepared)),
                false => Some(check(&items, prepared)),
            };
            if let Some(verdicts) = verdicts {
                return Ok(EvaluatedItems {
                    permit,
                    collection,
                    guards,
                    schema_snapshot,
                    items,
                    verdicts: verdicts?,
                });
            }

            // The check needs an archived record. Other writers must not wait for it.
            if must_not_block {
                return Err(needs_archive_error());
            }
            let PreparedItems { items: prepared, actor, .. } =
                PreparedItems::prepare(shard, collection, &mut items, actor);
            if let Some((guards, verdicts)) = guards
                .run_without_collection_lock(&collection.collection_lock, || {
                    check(&items, prepared)
                })
            {
                return Ok(EvaluatedItems {
                    permit,
                    collection,
                    guards,
                    schema_snapshot,
                    items,
                    verdicts: verdicts?,
                });
            }
            // An administrative operation has taken the collection's lock meanwhile, so begin
            // again.
            prepared_items = PreparedItems::prepare(shard, collection, &mut items, actor);
            collection_lock_releases += 1;
        }
    }

    /// Checks the items against the stored records. The caller holds their locks.
    fn check_items(
        self,
        view: &CollectionView,
        schema_snapshot: &SchemaSnapshot,
        items: &[WriteItem],
        prepared: Vec<Result<PreparedRecord>>,
        has_distinct_locks: bool,
    ) -> Result<Vec<ItemVerdict>> {
        let WritePolicy { precondition, on_error, must_not_block, .. } = self;
        let mut duplicates = DuplicateChecker::new(&view.collection, items, has_distinct_locks)?;
        let mut verdicts = Vec::with_capacity(items.len());
        for (index, (item, prepared)) in items.iter().zip(prepared).enumerate() {
            let check = || {
                let prepared = prepared?;
                precondition.check_settings(view)?;
                let indexes = &schema_snapshot.indexes;
                let keys = &prepared.keys_by_index;
                let newest =
                    duplicates.check_item(view, indexes, index, item, keys, precondition)?;
                Ok(AcceptedItem { prepared, newest_record: newest })
            };
            match if must_not_block {
                archive_bypass::try_without_archive(check)
            } else {
                Some(check())
            } {
                Some(Ok(accepted_item)) => verdicts.push(ItemVerdict::Accepted(accepted_item)),
                Some(Err(error)) if !is_item_rejection(&error) => return Err(error),
                Some(Err(error)) => {
                    let is_uncertain = duplicates.may_conflict_with_earlier_item(item);
                    verdicts.push(ItemVerdict::Rejected { error, is_uncertain });
                    if on_error == OnError::Stop {
                        break;
                    }
                }
                None => verdicts.push(ItemVerdict::Rejected {
                    error: needs_archive_error(),
                    is_uncertain: true,
                }),
            }
        }
        Ok(verdicts)
    }
}

impl EvaluatedItems<'_> {
    /// Begins a log entry for some of the items.
    pub fn begin_batch(&self, actor: Actor) -> BatchBuilder {
        let mut batch = BatchBuilder::new(self.permit, None).with_actor(actor);
        batch.begin_collection_records(self.collection);
        batch
    }

    /// Returns an accepted item as a log entry of its own.
    pub fn to_commit_work(
        &self,
        accepted_item: AcceptedItem,
        item: &WriteItem,
        caller: WriteCaller,
    ) -> CommitWork {
        let mut batch = self.begin_batch(caller.actor);
        batch.reserve(1, item.size_bytes());
        accepted_item.encode(item, &self.schema_snapshot, &mut batch);
        CommitWork::Write(batch.finish().with_idempotency_key(caller.idempotency_key))
    }
}

impl AcceptedItem {
    /// The revision that the item becomes.
    fn revision(&self) -> u64 {
        self.newest_record.map_or(1, |hit| hit.revision() + 1)
    }

    /// Adds the item as the next revision of its key.
    pub fn encode(
        self,
        item: &WriteItem,
        schema_snapshot: &SchemaSnapshot,
        batch: &mut BatchBuilder,
    ) {
        let revision = self.revision();
        let AcceptedItem { prepared, newest_record: newest } = self;
        batch.add_record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(item.key.as_bytes()),
            revision,
            prev_seq: newest.map(|hit| hit.seq),
            schema_version: prepared.schema_version,
            actor: None,
            body: item.document.as_bytes(),
            salt: prepared.salt,
        });
        if !schema_snapshot.indexes.is_empty() {
            batch.set_index_keys(prepared.keys_by_index);
        }
    }
}

fn needs_archive_error() -> Error {
    Error::new(Code::Unavailable, "the check needs an archived record")
}

/// Whether an error rejects a single item and not the whole call.
pub fn is_item_rejection(error: &Error) -> bool {
    matches!(
        error.code(),
        Code::InvalidArgument | Code::DuplicateKey | Code::TooLarge | Code::SchemaViolation
    )
}
