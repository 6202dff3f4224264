//! Erasing records by key. An erasure is a write: it takes the locks of the keys, waits for transactions that have
//! read the documents, and is logged as one leaf of the collection. It takes effect when this leaf is applied.
//! Removing the documents from the files follows (`shard/erasure/removal.rs`).

use std::collections::BTreeSet;

use crate::document::Document;
use crate::error::{Code, Error, Result, check_limit};
use crate::host::sync::RwLockReadGuard;
use crate::host::{offline, suspension};
use crate::ledger::Slot;
use crate::limits::{BATCH_RECORDS_MAX, LOCK_WAIT_MS_MAX};
use crate::lsm::Entry;
use crate::proof::answer::followed::GAPS_KEY;
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::acts::add_own_leaf;
use crate::shard::commit::committer::Work;
use crate::shard::entry::BatchBuilder;
use crate::shard::environment::level::Level;
use crate::shard::erasure::retention::Retention;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::View;
use crate::transaction::locks::{Deadline, LockManager, Mode, Owner, lock_of};
use crate::transaction::write::{Caller, RELEASES_MAX};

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
pub enum Chosen<'a> {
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
    view: &View,
    keys: &[&str],
    chosen: Chosen<'_>,
    reason: &str,
    caller: Caller,
) -> Result<LoggedErasure> {
    check_limit("the number of keys in an erasure", keys.len(), BATCH_RECORDS_MAX)?;
    let collection = &view.collection;
    // The permit must be taken before the state is read (`shard/epoch.rs`).
    let permit = shard.permit()?;
    shard.env.levels.check_all_read(Level::Archives, "an erasure")?;
    let mut owner = locks.begin();
    let deadline = locks.deadline_in_ms(LOCK_WAIT_MS_MAX);
    let look = || {
        // The locks are held, so the state of these keys cannot change.
        let state = shard.snapshot();
        let view = state.view_of(collection, &view.descriptor.name)?;
        find(view, keys, chosen, &Retention::now(view, shard)?)
    };
    // Take the locks, and find the records.
    let mut attempts = 1;
    let mut releases = 0;
    let (gate, found) = loop {
        let gate = match enter(shard, collection, &mut owner, keys, deadline) {
            Err(error) if error.code() == Code::Deadlock && attempts < ATTEMPTS_MAX => {
                attempts += 1;
                owner.restart();
                continue;
            }
            entered => entered?,
        };
        let found = if releases < RELEASES_MAX { offline::attempt(look) } else { Some(look()) };
        // Writers must not wait for archived records.
        match found {
            Some(found) => break (gate, found),
            None => match collection.gate.released(gate, look) {
                Some(found) => break found,
                None => releases += 1,
            },
        }
    };
    // A cancelled erasure must not erase what its caller has written since. Positions cannot name such records.
    if matches!(chosen, Chosen::Revisions(_)) {
        suspension::check_wanted()?;
    }
    let Erasable { erasure, retained } = found?;
    if erasure.records == 0 {
        return Ok(LoggedErasure { retained, ..LoggedErasure::default() });
    }
    // Commit the erasure as one leaf. The locks are held until it is applied.
    let erasure = Erasure { reason: reason.to_owned(), ..erasure };
    collection.check_end()?;
    let mut batch = BatchBuilder::new(permit, None).by(caller.actor);
    batch.part(collection.id);
    add_own_leaf(&shard.env, &mut batch, LeafKind::Erasure, &erasure.to_document()?);
    let committed = shard.commit(Work::Write(batch.finish().named(caller.request)))?;
    drop((gate, owner));
    let seq = committed.first_seqs.first().copied();
    let records = erasure.records;
    assert!(seq.is_some(), "a committed erasure has a leaf in the log of its collection");
    Ok(LoggedErasure { seq, records, retained })
}

/// Returns the positions of the records that [`erase`] would erase now. Changes nothing.
pub fn plan_erasure(
    shard: &Shard,
    view: &View,
    keys: &[&str],
    chosen: Chosen<'_>,
) -> Result<Positions> {
    let retention = Retention::now(view, shard)?;
    Ok(find(view, keys, chosen, &retention)?.erasure.positions)
}

/// Locks the keys, waits until no other transaction depends on their documents, and takes the collection lock.
fn enter<'c>(
    shard: &Shard,
    collection: &'c OpenCollection,
    owner: &mut Owner,
    keys: &[&str],
    deadline: Deadline,
) -> Result<RwLockReadGuard<'c, ()>> {
    let wanted = keys.iter().map(|key| lock_of(collection.id, key.as_bytes())).collect();
    owner.lock_all(wanted, Mode::Exclusive, deadline)?;
    let mut leaving: Option<Vec<(&str, Document)>> = None;
    loop {
        let gate = collection.gate.read();
        if !owner.may_be_covered(collection.id) {
            return Ok(gate);
        }
        let Some(leaving) = &leaving else {
            // The documents can be in the archive, so they are read without the gate.
            drop(gate);
            leaving = Some(documents(shard, collection, keys)?);
            continue;
        };
        let leaving = leaving.iter().map(|(key, document)| (key.as_bytes(), document));
        match owner.check_writes(collection.id, leaving) {
            Ok(()) => return Ok(gate),
            Err(blocked) => {
                drop(gate);
                owner.wait_for(blocked, deadline)?;
            }
        }
    }
}

/// The newest documents of `keys`.
fn documents<'k>(
    shard: &Shard,
    collection: &OpenCollection,
    keys: &[&'k str],
) -> Result<Vec<(&'k str, Document)>> {
    let state = shard.snapshot();
    let Some(view) = state.live(collection.id) else { return Ok(Vec::new()) };
    let mut found = Vec::with_capacity(keys.len());
    for key in keys {
        if let Some(leaf) = view.get(key.as_bytes(), None)?
            && let Slot::Live { body, .. } = leaf.slot
        {
            found.push((*key, Document::from_trusted(body)));
        }
    }
    Ok(found)
}

/// The records that an erasure would remove.
struct Erasable {
    /// The content of the erasure's leaf, still without a reason.
    erasure: Erasure,
    /// The number of further matching records that a rule protects.
    retained: u64,
}

/// Finds the records to erase.
fn find(
    view: &View,
    keys: &[&str],
    chosen: Chosen<'_>,
    retention: &Retention<'_>,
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
        let found = view.revisions(key.as_bytes())?;
        let newest = match (found.first(), chosen) {
            (Some(newest), _) => newest.seq,
            // Another call has erased the personal key since the caller has found it.
            (None, Chosen::Matching(_)) if collection.has_personal_keys => continue,
            (None, _) => {
                let detail = format!("collection {name:?} has no key {key:?}");
                return Err(Error::new(Code::NotFound, detail));
            }
        };
        let seqs = match chosen {
            Chosen::Matching(matches) if collection.has_personal_keys => {
                let (seqs, kept) = up_to_match(&found, matches, retention)?;
                retained += kept;
                newest_erased += u64::from(seqs.last() == Some(&newest));
                erased.extend(seqs);
                continue;
            }
            Chosen::Matching(_) => found.iter().map(|entry| entry.seq).collect(),
            Chosen::Revisions(revisions) => revisions_of(key, name, &found, revisions)?,
        };
        if collection.has_personal_keys {
            check_order(key, &found, &seqs)?;
        }
        for seq in seqs.into_iter().filter(|seq| !erasures.contains(*seq)) {
            if let Chosen::Matching(matches) = chosen {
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
fn revisions_of(
    key: &str,
    name: &str,
    found: &[Entry],
    revisions: ErasedRevisions,
) -> Result<Vec<u64>> {
    match (revisions, found) {
        (ErasedRevisions::All, _) | (ErasedRevisions::Only, [_]) => {
            Ok(found.iter().map(|entry| entry.seq).collect())
        }
        (ErasedRevisions::Only, _) => {
            let count = found.len();
            Err(Error::invalid(format!(
                "key {key:?} has {count} revisions; erase one of them by its number, or all"
            )))
        }
        (ErasedRevisions::One(revision), _) => {
            let entry = found.iter().find(|entry| entry.rank == revision);
            let missing = || {
                let detail = format!("key {key:?} of {name:?} has no revision {revision}");
                Error::new(Code::NotFound, detail)
            };
            Ok(vec![entry.ok_or_else(missing)?.seq])
        }
    }
}

/// Rejects the erasure of a revision of a personal key before the earlier ones (`shard/read/keys.rs`).
fn check_order(key: &str, found: &[Entry], seqs: &[u64]) -> Result<()> {
    let is_chosen = |entry: &&Entry| seqs.contains(&entry.seq);
    match (found.iter().rfind(is_chosen), found.last()) {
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
fn up_to_match(
    found: &[Entry],
    matches: &Positions,
    retention: &Retention<'_>,
) -> Result<(Vec<u64>, u64)> {
    let mut due = Vec::new();
    let mut seqs = Vec::new();
    let mut kept = 0;
    let mut is_protected = false;
    for entry in found.iter().rev() {
        due.push(entry.seq);
        match retention.check(entry.seq) {
            Err(error) if error.code() == Code::Retained => is_protected = true,
            checked => checked?,
        }
        match (matches.contains(entry.seq), is_protected) {
            (true, false) => seqs.append(&mut due),
            (true, true) => kept += 1,
            (false, _) => {}
        }
    }
    Ok((seqs, kept))
}
