//! Erasing records by key. An erasure is a write: it takes the locks of the keys, waits for transactions that have
//! read the documents, and is logged as one leaf of the collection. It takes effect when this leaf is applied.
//! Removing the documents from the files follows (`shard/erasure/removal.rs`).

use std::collections::BTreeSet;

use crate::document::Document;
use crate::error::{Code, Error, Result, check_limit};
use crate::host::sync::RwLockReadGuard;
use crate::host::{local_only, suspension};
use crate::ledger::BodySlot;
use crate::limits::{BATCH_RECORDS_MAX, LOCK_WAIT_MS_MAX};
use crate::lsm::TableEntry;
use crate::proof::answer::followed::GAPS_KEY;
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::admin_op::add_admin_leaf;
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::BatchBuilder;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::erasure::retention::RetentionChecker;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;
use crate::transaction::locks::{Deadline, LockManager, LockMode, LockOwner, key_lock};
use crate::transaction::write::{GATE_RELEASES_MAX, WriteCaller};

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
    pub fn of(revision: Option<u64>, all: bool) -> Self {
        match revision {
            Some(revision) => ErasedRevisions::One(revision),
            None if all => ErasedRevisions::All,
            None => ErasedRevisions::Only,
        }
    }
}

/// Selects which revisions of the given keys are erased.
#[derive(Clone, Copy, Debug)]
pub enum ErasureSelection<'a> {
    /// These revisions. If a rule of the collection protects one of them, nothing is erased.
    Revisions(ErasedRevisions),
    /// The revisions at these positions, which a search has found. Those that a rule protects are kept and counted.
    Matching(&'a Positions),
}

/// The result of an erasure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoggedErasure {
    /// The position of its leaf in the log of the collection. `None` if there was nothing to erase.
    pub seq: Option<u64>,
    /// The number of erased records.
    pub records: u64,
    /// The number of records that a rule protects.
    pub retained: u64,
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
    shard.env.feature_levels.check_all_support(FeatureLevel::Archives, "an erasure")?;
    let mut owner = locks.begin();
    let deadline = locks.deadline_in_ms(LOCK_WAIT_MS_MAX);
    let find_records = || {
        // The locks are held, so the state of these keys cannot change.
        let state = shard.snapshot();
        let view = state.view_of(collection, &view.descriptor.name)?;
        find_erasable(view, keys, selection, &RetentionChecker::at_trusted_time(view, shard)?)
    };
    // Take the locks, and find the records.
    let mut attempts = 1;
    let mut gate_releases = 0;
    let (gate, plan) = loop {
        let gate = match acquire_locks(shard, collection, &mut owner, keys, deadline) {
            Err(error) if error.code() == Code::Deadlock && attempts < ATTEMPTS_MAX => {
                attempts += 1;
                owner.restart();
                continue;
            }
            result => result?,
        };
        let plan = if gate_releases < GATE_RELEASES_MAX {
            local_only::attempt(find_records)
        } else {
            Some(find_records())
        };
        // Writers must not wait for archived records.
        match plan {
            Some(plan) => break (gate, plan),
            None => match collection.collection_lock.run_unlocked(gate, find_records) {
                Some(plan) => break plan,
                None => gate_releases += 1,
            },
        }
    };
    // A cancelled erasure must not erase what its caller has written since. Positions cannot name such records.
    if matches!(selection, ErasureSelection::Revisions(_)) {
        suspension::check_not_cancelled()?;
    }
    let Erasable { erasure, retained } = plan?;
    if erasure.records == 0 {
        return Ok(LoggedErasure { retained, ..LoggedErasure::default() });
    }
    // Commit the erasure as one leaf. The locks are held until it is applied.
    let erasure = Erasure { reason: reason.to_owned(), ..erasure };
    collection.check_appendable()?;
    let mut batch = BatchBuilder::new(permit, None).with_actor(caller.actor);
    batch.begin_part(collection.id);
    add_admin_leaf(&shard.env, &mut batch, LeafKind::Erasure, &erasure.to_document()?);
    let committed =
        shard.commit(CommitWork::Write(batch.finish().with_idempotency_key(caller.request)))?;
    drop((gate, owner));
    let seq = committed.first_seqs.first().copied();
    let records = erasure.records;
    assert!(seq.is_some(), "a committed erasure has a leaf in the log of its collection");
    Ok(LoggedErasure { seq, records, retained })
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
    owner: &mut LockOwner,
    keys: &[&str],
    deadline: Deadline,
) -> Result<RwLockReadGuard<'c, ()>> {
    let lock_ids = keys.iter().map(|key| key_lock(collection.id, key.as_bytes())).collect();
    owner.lock_all(lock_ids, LockMode::Exclusive, deadline)?;
    let mut old_documents: Option<Vec<(&str, Document)>> = None;
    loop {
        let gate = collection.collection_lock.read();
        if !owner.may_hit_predicates(collection.id) {
            return Ok(gate);
        }
        let Some(old_documents) = &old_documents else {
            // The documents can be in the archive, so they are read without the gate.
            drop(gate);
            old_documents = Some(newest_documents(shard, collection, keys)?);
            continue;
        };
        let old_documents = old_documents.iter().map(|(key, document)| (key.as_bytes(), document));
        match owner.check_writes(collection.id, old_documents) {
            Ok(()) => return Ok(gate),
            Err(blocked) => {
                drop(gate);
                owner.wait_for(blocked, deadline)?;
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
    let Some(view) = state.live(collection.id) else { return Ok(Vec::new()) };
    let mut documents = Vec::with_capacity(keys.len());
    for key in keys {
        if let Some(leaf) = view.get(key.as_bytes(), None)?
            && let BodySlot::Live { body, .. } = leaf.slot
        {
            documents.push((*key, Document::from_trusted(body)));
        }
    }
    Ok(documents)
}

/// The records that an erasure would remove.
struct Erasable {
    /// The content of the erasure's leaf, still without a reason.
    erasure: Erasure,
    /// The number of further matching records that a rule protects.
    retained: u64,
}

/// Finds the records to erase.
fn find_erasable(
    view: &CollectionView,
    keys: &[&str],
    selection: ErasureSelection<'_>,
    retention: &RetentionChecker<'_>,
) -> Result<Erasable> {
    let collection = &view.collection;
    let name = &view.descriptor.name;
    if view.descriptor.is_journal() {
        let detail = format!(
            "{name} is the journal of a follower: it shows what the history covers, and cannot be erased"
        );
        return Err(Error::new(Code::PreconditionFailed, detail));
    }
    if view.descriptor.settings.is_followed() && keys.contains(&GAPS_KEY) {
        let detail =
            format!("{GAPS_KEY} lists the gaps of {name} for its proofs, and cannot be erased");
        return Err(Error::new(Code::PreconditionFailed, detail));
    }
    // Collect the selected revisions of each key, except for erased and protected ones.
    collection.check_keys()?;
    let erasures = collection.erasures.load_full();
    let mut erased = Vec::new();
    let mut newest_erased = 0;
    let mut retained = 0;
    for key in keys.iter().collect::<BTreeSet<_>>() {
        let entries = view.revisions(key.as_bytes())?;
        let newest = match (entries.first(), selection) {
            (Some(newest), _) => newest.seq,
            // Another call has erased the personal key since the caller has found it.
            (None, ErasureSelection::Matching(_)) if collection.has_personal_keys => continue,
            (None, _) => {
                let detail = format!("collection {name:?} has no key {key:?}");
                return Err(Error::new(Code::NotFound, detail));
            }
        };
        let seqs = match selection {
            ErasureSelection::Matching(matches) if collection.has_personal_keys => {
                let (seqs, protected) = revisions_up_to_match(&entries, matches, retention)?;
                retained += protected;
                newest_erased += u64::from(seqs.last() == Some(&newest));
                erased.extend(seqs);
                continue;
            }
            ErasureSelection::Matching(_) => entries.iter().map(|entry| entry.seq).collect(),
            ErasureSelection::Revisions(revisions) => {
                select_revisions(key, name, &entries, revisions)?
            }
        };
        if collection.has_personal_keys {
            check_order(key, &entries, &seqs)?;
        }
        for seq in seqs.into_iter().filter(|seq| !erasures.contains(*seq)) {
            if let ErasureSelection::Matching(matches) = selection {
                if !matches.contains(seq) {
                    continue;
                }
                if let Err(error) = retention.check(seq) {
                    match error.code() {
                        Code::Retained => retained += 1,
                        _ => return Err(error),
                    }
                    continue;
                }
            } else {
                retention.check(seq)?;
            }
            erased.push(seq);
            newest_erased += u64::from(seq == newest);
        }
    }
    erased.sort_unstable();
    let records = erased.len() as u64;
    let positions = erased.into_iter().collect::<Positions>();
    let erasure = Erasure { positions, records, keys: newest_erased, reason: String::new() };
    Ok(Erasable { erasure, retained })
}

/// The positions of the selected revisions of `key`. `entries` has all of them, the newest first.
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
            let missing = || {
                let detail = format!("key {key:?} of {name:?} has no revision {revision}");
                Error::new(Code::NotFound, detail)
            };
            Ok(vec![entry.ok_or_else(missing)?.seq])
        }
    }
}

/// Rejects the erasure of a revision of a personal key before the earlier ones (`shard/read/keys.rs`).
fn check_order(key: &str, entries: &[TableEntry], seqs: &[u64]) -> Result<()> {
    let is_chosen = |entry: &&TableEntry| seqs.contains(&entry.seq);
    match (entries.iter().rfind(is_chosen), entries.last()) {
        (Some(first), Some(oldest)) if first.seq != oldest.seq => Err(Error::invalid(format!(
            "revision {} of key {key:?} cannot be erased before revision {}, because the collection has personal keys; \
             erase all revisions",
            first.rank, oldest.rank
        ))),
        _ => Ok(()),
    }
}

/// Finds the revisions of a personal key to erase, the oldest first: those that match, and all earlier ones, because
/// they must be erased before (`shard/read/keys.rs`). Ends before a revision that a rule protects. Also returns the
/// number of matching revisions that stay for this reason.
fn revisions_up_to_match(
    entries: &[TableEntry],
    matches: &Positions,
    retention: &RetentionChecker<'_>,
) -> Result<(Vec<u64>, u64)> {
    let mut candidates = Vec::new();
    let mut seqs = Vec::new();
    let mut protected = 0;
    let mut is_protected = false;
    for entry in entries.iter().rev() {
        candidates.push(entry.seq);
        match retention.check(entry.seq) {
            Err(error) if error.code() == Code::Retained => is_protected = true,
            checked => checked?,
        }
        match (matches.contains(entry.seq), is_protected) {
            (true, false) => seqs.append(&mut candidates),
            (true, true) => protected += 1,
            (false, _) => {}
        }
    }
    Ok((seqs, protected))
}
