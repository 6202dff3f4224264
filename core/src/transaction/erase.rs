//! Erasing records by key. An erasure is a write: it takes the locks of the keys, waits for transactions that have
//! read the documents, and is logged as one leaf of the collection. It takes effect when this leaf is applied.
//! Removing the documents from the files follows (`shard/erasure/removal.rs`).

use std::collections::BTreeSet;

use crate::document::Document;
use crate::error::{Code, Error, Result, check_limit};
use crate::host::memory::Charging;
use crate::host::sync::RwLockReadGuard;
use crate::host::{archive_bypass, suspension};
use crate::ledger::LedgerBodySlot;
use crate::limits::{BATCH_RECORDS_MAX, LOCK_WAIT_MS_MAX};
use crate::lsm::TableEntry;
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::admin_op::add_admin_leaf;
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::BatchBuilder;
use crate::shard::erasure::retention::RetentionChecker;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;
use crate::transaction::locks::{Deadline, LockManager, LockMode, LockOwner, lock_id_for_key};
use crate::transaction::write::{COLLECTION_LOCK_RELEASES_MAX, WriteCaller};

/// How many times an erasure is tried before its `deadlock` error is returned to the caller.
const ATTEMPTS_MAX: usize = 16;

/// The revisions of a key to erase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErasedRevisions {
    /// The only one. If a key has several, the caller must choose.
    #[default]
    Only,
    /// One of them.
    One(u64),
    /// All of them.
    All,
}

impl ErasedRevisions {
    /// The choice of a caller who gives a revision, or a flag for all of them. With both, only the revision is erased.
    pub fn of(revision: Option<u64>, erases_all: bool) -> Self {
        match revision {
            Some(revision) => ErasedRevisions::One(revision),
            None if erases_all => ErasedRevisions::All,
            None => ErasedRevisions::Only,
        }
    }
}

/// Selects which revisions of the given keys are erased.
#[derive(Clone, Copy)]
pub enum ErasureSelection<'a> {
    /// These revisions. If a rule of the collection protects one of them, nothing is erased.
    Revisions(ErasedRevisions),
    /// The revisions that match a search. Those that a rule protects are kept and counted.
    Matching(RevisionMatcher<'a>),
}

/// Whether the record with a sequence number matches. An erasure calls it while it holds the lock of the key.
pub type RevisionMatcher<'a> = &'a dyn Fn(u64) -> Result<bool>;

/// The result of an erasure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoggedErasure {
    /// The position of its leaf in the log of the collection. `None` if there was nothing to erase.
    pub seq: Option<u64>,
    /// The number of erased records.
    pub erased_count: u64,
    /// The number of records that a rule protects.
    pub retained_count: u64,
}

/// Erases records of the collection of `view`, except those that are erased already.
///
/// Errors: `not_found` if a key or revision does not exist; `invalid_argument` if a key has several revisions and
/// `revisions` does not name one; `retained` if a rule of the collection protects a record.
pub fn erase(
    shard: &Shard,
    locks: &LockManager,
    view: &CollectionView,
    keys: &[&str],
    selection: ErasureSelection<'_>,
    reason: &str,
    caller: WriteCaller,
) -> Result<LoggedErasure> {
    check_limit("the number of keys in an erasure", keys.len(), BATCH_RECORDS_MAX)?;
    let collection = &view.collection;
    // The permit must be taken before the state is read (`shard/epoch.rs`).
    let permit = shard.write_permit()?;
    let _charging = Charging::UnderLock.enter();
    let mut lock_owner = locks.new_owner();
    let deadline = locks.deadline_in_ms(LOCK_WAIT_MS_MAX);
    let find_records = || {
        // The locks are held, so the state of these keys cannot change.
        let state = shard.snapshot();
        let view = state.live_view_of(collection, &view.descriptor.name)?;
        find_erasable(view, keys, selection, &RetentionChecker::at_trusted_time(view, shard)?)
    };
    // Take the locks, and find the records. The lock of the collection is held shared.
    let mut attempts = 1;
    let mut collection_lock_releases = 0;
    let (collection_guard, plan) = loop {
        let collection_guard =
            match acquire_locks(shard, collection, &mut lock_owner, keys, deadline) {
                Err(error) if error.code() == Code::Deadlock && attempts < ATTEMPTS_MAX => {
                    attempts += 1;
                    lock_owner.restart_keeping_age();
                    continue;
                }
                result => result?,
            };
        let plan = if collection_lock_releases < COLLECTION_LOCK_RELEASES_MAX {
            archive_bypass::try_without_archive(find_records)
        } else {
            Some(find_records())
        };
        // Writers must not wait for archived records.
        match plan {
            Some(plan) => break (collection_guard, plan),
            None => match collection.collection_lock.run_unlocked(collection_guard, find_records) {
                Some(guard_and_plan) => break guard_and_plan,
                None => collection_lock_releases += 1,
            },
        }
    };
    // A cancelled erasure must not erase what its caller has written since. A matcher checks this itself.
    if matches!(selection, ErasureSelection::Revisions(_)) {
        suspension::check_not_cancelled()?;
    }
    let ErasurePlan { erasure, retained_count } = plan?;
    if erasure.records == 0 {
        return Ok(LoggedErasure { retained_count, ..LoggedErasure::default() });
    }
    // Commit the erasure as one leaf. The locks are held until it is applied.
    let erasure = Erasure { reason: reason.to_owned(), ..erasure };
    collection.check_appendable()?;
    let mut batch = BatchBuilder::new(permit, None).with_actor(caller.actor);
    batch.begin_collection_part(collection.id);
    add_admin_leaf(&shard.env, &mut batch, LeafKind::Erasure, &erasure.to_document()?);
    let committed = shard
        .commit(CommitWork::Write(batch.finish().with_idempotency_key(caller.idempotency_key)))?;
    drop((collection_guard, lock_owner));
    suspension::note_committed_write();
    let seq = committed.first_seqs.first().copied();
    let erased_count = erasure.records;
    assert!(seq.is_some(), "a committed erasure has a leaf in the log of its collection");
    Ok(LoggedErasure { seq, erased_count, retained_count })
}

/// Returns the positions of the records that [`erase`] would erase now. Changes nothing.
pub fn plan_erasure(
    shard: &Shard,
    view: &CollectionView,
    keys: &[&str],
    selection: ErasureSelection<'_>,
) -> Result<Positions> {
    let retention = RetentionChecker::at_trusted_time(view, shard)?;
    Ok(find_erasable(view, keys, selection, &retention)?.erasure.positions)
}

/// Locks the keys, waits until no other transaction depends on their documents, and takes the collection lock.
fn acquire_locks<'c>(
    shard: &Shard,
    collection: &'c OpenCollection,
    lock_owner: &mut LockOwner,
    keys: &[&str],
    deadline: Deadline,
) -> Result<RwLockReadGuard<'c, ()>> {
    let lock_ids = keys.iter().map(|key| lock_id_for_key(collection.id, key.as_bytes())).collect();
    lock_owner.lock_all(lock_ids, LockMode::Exclusive, deadline)?;
    let mut old_documents: Option<Vec<(&str, Document)>> = None;
    loop {
        let collection_guard = collection.collection_lock.read();
        if !lock_owner.may_conflict_with_predicates(collection.id) {
            return Ok(collection_guard);
        }
        let Some(old_documents) = &old_documents else {
            // The documents can be in the archive, so they are read without the lock of the collection.
            drop(collection_guard);
            old_documents = Some(newest_documents(shard, collection, keys)?);
            continue;
        };
        let old_documents = old_documents.iter().map(|(key, document)| (key.as_bytes(), document));
        match lock_owner.check_writes_against_predicates(collection.id, old_documents) {
            Ok(()) => return Ok(collection_guard),
            Err(conflict) => {
                drop(collection_guard);
                lock_owner.wait_for(conflict, deadline)?;
            }
        }
    }
}

/// The newest documents of `keys`.
fn newest_documents<'k>(
    shard: &Shard,
    collection: &OpenCollection,
    keys: &[&'k str],
) -> Result<Vec<(&'k str, Document)>> {
    let state = shard.snapshot();
    let Some(view) = state.live_view(collection.id) else { return Ok(Vec::new()) };
    let mut documents = Vec::with_capacity(keys.len());
    for key in keys {
        if let Some(leaf) = view.get_with_defaults(key.as_bytes())?
            && let LedgerBodySlot::Live { body, .. } = leaf.body_slot
        {
            documents.push((*key, Document::from_trusted(body)));
        }
    }
    Ok(documents)
}

/// The records that an erasure would remove.
struct ErasurePlan {
    /// The content of the erasure's leaf, still without a reason.
    erasure: Erasure,
    /// The number of further matching records that a rule protects.
    retained_count: u64,
}

/// Finds the records to erase.
fn find_erasable(
    view: &CollectionView,
    keys: &[&str],
    selection: ErasureSelection<'_>,
    retention: &RetentionChecker<'_>,
) -> Result<ErasurePlan> {
    let collection = &view.collection;
    let name = &view.descriptor.name;
    view.descriptor.check_coverage_not_erased(keys)?;
    // Collect the selected revisions of each key, except for erased and protected ones.
    // Damage can have made some keys unknown. Then the revisions of a key cannot be listed reliably.
    collection.check_no_lost_keys()?;
    let erasures = collection.erasures.load_full();
    let mut erased_seqs = Vec::new();
    let mut erased_key_count = 0;
    let mut retained_count = 0;
    for key in keys.iter().collect::<BTreeSet<_>>() {
        let entries = view.revision_entries(key.as_bytes())?;
        let newest_seq = match (entries.first(), selection) {
            (Some(newest_entry), _) => newest_entry.seq,
            // Another call has erased the personal key since the caller has found it.
            (None, ErasureSelection::Matching(_)) if collection.has_personal_keys => continue,
            (None, _) => {
                let detail = format!("collection {name:?} has no key {key:?}");
                return Err(Error::new(Code::NotFound, detail));
            }
        };
        let seqs = match selection {
            ErasureSelection::Matching(matches) if collection.has_personal_keys => {
                let (seqs, protected_count) = revisions_up_to_match(&entries, matches, retention)?;
                retained_count += protected_count;
                erased_key_count += u64::from(seqs.last() == Some(&newest_seq));
                erased_seqs.extend(seqs);
                continue;
            }
            ErasureSelection::Matching(_) => entries.iter().map(|entry| entry.seq).collect(),
            ErasureSelection::Revisions(revisions) => {
                select_revisions(key, name, &entries, revisions)?
            }
        };
        if collection.has_personal_keys {
            check_erasure_order(key, &entries, &seqs)?;
        }
        for seq in seqs.into_iter().filter(|seq| !erasures.contains(*seq)) {
            if let ErasureSelection::Matching(matches) = selection {
                if !matches(seq)? {
                    continue;
                }
                if let Err(error) = retention.check_erasable(seq) {
                    match error.code() {
                        Code::Retained => retained_count += 1,
                        _ => return Err(error),
                    }
                    continue;
                }
            } else {
                retention.check_erasable(seq)?;
            }
            erased_seqs.push(seq);
            erased_key_count += u64::from(seq == newest_seq);
        }
    }
    erased_seqs.sort_unstable();
    let records = erased_seqs.len() as u64;
    let positions = erased_seqs.into_iter().collect::<Positions>();
    let erasure = Erasure { positions, records, keys: erased_key_count, reason: String::new() };
    Ok(ErasurePlan { erasure, retained_count })
}

/// The positions of the selected revisions of `key`. `entries` has all of them, the newest first. The
/// `rank` of an entry is its revision.
fn select_revisions(
    key: &str,
    name: &str,
    entries: &[TableEntry],
    revisions: ErasedRevisions,
) -> Result<Vec<u64>> {
    match (revisions, entries) {
        (ErasedRevisions::All, _) | (ErasedRevisions::Only, [_]) => {
            Ok(entries.iter().map(|entry| entry.seq).collect())
        }
        (ErasedRevisions::Only, _) => {
            let count = entries.len();
            Err(Error::invalid(format!(
                "key {key:?} has {count} revisions; erase one of them by its number, or all"
            )))
        }
        (ErasedRevisions::One(revision), _) => {
            let entry = entries.iter().find(|entry| entry.rank == revision);
            let not_found_error = || {
                let detail = format!("key {key:?} of {name:?} has no revision {revision}");
                Error::new(Code::NotFound, detail)
            };
            Ok(vec![entry.ok_or_else(not_found_error)?.seq])
        }
    }
}

/// Rejects the erasure of a revision of a personal key before the earlier ones (`shard/read/keys.rs`).
/// A personal key is stored in the erasable body of its record, so it is erased with the document.
fn check_erasure_order(key: &str, entries: &[TableEntry], seqs: &[u64]) -> Result<()> {
    let is_chosen = |entry: &&TableEntry| seqs.contains(&entry.seq);
    match (entries.iter().rfind(is_chosen), entries.last()) {
        (Some(oldest_chosen), Some(oldest)) if oldest_chosen.seq != oldest.seq => {
            Err(Error::invalid(format!(
                "revision {} of key {key:?} cannot be erased before revision {}, because the collection has personal keys; \
             erase all revisions",
                oldest_chosen.rank, oldest.rank
            )))
        }
        _ => Ok(()),
    }
}

/// Finds the revisions of a personal key to erase, the oldest first: those that match, and all earlier ones, because
/// they must be erased before (`shard/read/keys.rs`). Ends before a revision that a rule protects. Also returns the
/// number of matching revisions that stay for this reason.
fn revisions_up_to_match(
    entries: &[TableEntry],
    matches: RevisionMatcher<'_>,
    retention: &RetentionChecker<'_>,
) -> Result<(Vec<u64>, u64)> {
    let mut candidates = Vec::new();
    let mut seqs = Vec::new();
    let mut protected_count = 0;
    let mut is_blocked_by_retention = false;
    for entry in entries.iter().rev() {
        candidates.push(entry.seq);
        match retention.check_erasable(entry.seq) {
            Err(error) if error.code() == Code::Retained => is_blocked_by_retention = true,
            checked => checked?,
        }
        match (matches(entry.seq)?, is_blocked_by_retention) {
            (true, false) => seqs.append(&mut candidates),
            (true, true) => protected_count += 1,
            (false, _) => {}
        }
    }
    Ok((seqs, protected_count))
}
