//! Acquires everything that a write needs before it reads the state: the locks of its keys and
//! unique values, then the collection lock (the *gate*). Also checks that no other transaction has read a range or
//! filter that the write changes.

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::sync::RwLockReadGuard;
use crate::host::{supervision, suspension};
use crate::ledger::LedgerBodySlot;
use crate::shard::Shard;
use crate::shard::open_collection::{CollectionLock, OpenCollection};
use crate::shard::secondary_index::SecondaryIndex;
use crate::transaction::locks::{
    Deadline, LockManager, LockMode, LockOwner, LockTarget, lock_id_for_key,
};
use crate::transaction::write_preparation::{PreparedItems, WriteItem};

/// How many times an operation is tried before its `deadlock` error is returned to the caller.
const ATTEMPTS_MAX: usize = 16;

/// Guards held until the write is acknowledged. The gate is declared first so that it is dropped
/// before the locks. A writer woken by a lock then does not block on the gate.
pub(super) struct WriteGuards<'a> {
    gate_guard: RwLockReadGuard<'a, ()>,
    owner: LockOwner,
    /// Whether all locks are different. Then no key and no value of a unique index occurs twice.
    pub has_distinct_locks: bool,
}

impl<'a> WriteGuards<'a> {
    /// The guards of a write whose locks are all different.
    pub fn new(gate: RwLockReadGuard<'a, ()>, owner: LockOwner) -> Self {
        WriteGuards { gate_guard: gate, owner, has_distinct_locks: true }
    }

    /// Runs `read` with the locks, but without the gate ([`CollectionLock::run_unlocked`]). Returns `None` if the write has to be
    /// admitted again.
    pub fn run_without_collection_lock<T>(
        self,
        gate: &'a CollectionLock,
        read: impl FnOnce() -> T,
    ) -> Option<(Self, T)> {
        let WriteGuards { gate_guard: guard, owner, has_distinct_locks } = self;
        let (gate, result) = gate.run_unlocked(guard, read)?;
        Some((WriteGuards { gate_guard: gate, owner, has_distinct_locks }, result))
    }
}

/// The queue position of a call that waits without a thread (`host/suspension.rs`).
struct SuspendedAdmission {
    owner: LockOwner,
    deadline: Deadline,
}

/// Parameters of acquiring the locks for a write into one collection.
pub(super) struct WriteAdmission<'a> {
    pub shard: &'a Shard,
    pub collection: &'a OpenCollection,
    /// The collection's name.
    pub name: &'a str,
    /// Whether the write may replace a document, as a put does.
    pub may_replace: bool,
    /// Longest wait for locks and for conflicting reads of other transactions. With 0, the write does not wait for the
    /// gate either.
    pub lock_timeout_ms: u64,
}

impl<'a> WriteAdmission<'a> {
    /// Acquires everything that writing `items` needs: first the locks, then the gate. Under the
    /// gate, it checks that schema and indexes have not changed since the items were prepared, and
    /// that no other transaction has read a range or filter that the writes would change.
    ///
    /// An operation that is chosen to break a deadlock has written nothing yet, so it is tried
    /// again here, up to `ATTEMPTS_MAX` times.
    pub fn admit(
        &self,
        locks: &LockManager,
        items: &mut [WriteItem],
        prepared_items: &mut PreparedItems,
    ) -> Result<WriteGuards<'a>> {
        let resumed = suspension::take_kept_value::<SuspendedAdmission>();
        let is_resumed = resumed.is_some();
        let (mut owner, deadline) = match resumed {
            Some(SuspendedAdmission { owner, deadline }) => (owner, deadline),
            None => (locks.new_owner(), locks.deadline_in_ms(self.lock_timeout_ms)),
        };
        let mut attempts = 1;
        loop {
            let resume_result = owner.resume_wait();
            match resume_result
                .and_then(|()| self.try_admit(&mut owner, items, prepared_items, deadline))
            {
                Ok(Some((gate, requested_lock_count))) => {
                    // A resumed call can hold the lock of a key that was generated in its first run.
                    let has_distinct_locks =
                        !is_resumed && owner.held_lock_count() == requested_lock_count;
                    return Ok(WriteGuards { gate_guard: gate, owner, has_distinct_locks });
                }
                Err(error) if suspension::is_suspended() => {
                    suspension::keep_until_resumed(SuspendedAdmission { owner, deadline });
                    return Err(error);
                }
                Ok(None) => {
                    owner.restart_keeping_age();
                    *prepared_items = PreparedItems::prepare(
                        self.shard,
                        self.collection,
                        items,
                        prepared_items.actor.clone(),
                    );
                }
                Err(error) if error.code() == Code::Deadlock && attempts < ATTEMPTS_MAX => {
                    attempts += 1;
                    owner.restart_keeping_age();
                }
                Err(error) => match owner.failed_wait_target() {
                    Some(failed_target) => {
                        return Err(error.note(self.describe_lock(
                            failed_target,
                            items,
                            prepared_items,
                        )));
                    }
                    None => return Err(error),
                },
            }
        }
    }

    /// Describes the lock that timed out, using only keys and values of the caller's own document,
    /// so that no other client's data leaks.
    fn describe_lock(
        &self,
        target: &LockTarget,
        items: &[WriteItem],
        prepared_items: &PreparedItems,
    ) -> String {
        let name = self.name;
        let id = self.collection.id;
        let key = match target {
            LockTarget::Lock(lock) => {
                let item =
                    items.iter().find(|item| lock_id_for_key(id, item.key.as_bytes()) == *lock);
                item.map(|item| item.key.as_str())
            }
            LockTarget::Write(_, key) => std::str::from_utf8(key).ok(),
            LockTarget::Scan(_) => None,
        };
        if let Some(key) = key {
            return format!("while writing key {key:?} of collection {name:?}");
        }
        let index = self.unique_index_for_lock(target, prepared_items).map(|index| &index.name);
        match index {
            Some(index) => {
                format!("while writing a value of unique index {index:?} of collection {name:?}")
            }
            None => format!("while writing to collection {name:?}"),
        }
    }

    /// The unique index that a lock on one of its values belongs to.
    fn unique_index_for_lock<'r>(
        &self,
        target: &LockTarget,
        prepared_items: &'r PreparedItems,
    ) -> Option<&'r SecondaryIndex> {
        let LockTarget::Lock(lock) = target else { return None };
        let matching_lock = prepared_items
            .unique_value_locks(self.collection)
            .find(|(_, value_lock)| value_lock == lock);
        matching_lock.map(|(index, _)| index)
    }

    /// Makes one attempt. Returns the gate and the number of requested locks. A lock that several
    /// items need is counted several times. Returns `None` if the collection's schema or indexes
    /// have changed since the items were prepared. Other locks may then be needed, and they must
    /// not be waited for while the gate is held.
    fn try_admit(
        &self,
        owner: &mut LockOwner,
        items: &[WriteItem],
        prepared_items: &PreparedItems,
        deadline: Deadline,
    ) -> Result<Option<(RwLockReadGuard<'a, ()>, usize)>> {
        let collection = self.collection;
        let locks = prepared_items.lock_ids(collection, items);
        let lock_count = locks.len();
        owner.lock_all(locks, LockMode::Exclusive, deadline)?;
        let mut replaced_documents: Option<Vec<(&[u8], Document)>> =
            (!self.may_replace).then(Vec::new);
        loop {
            let gate = self.lock_gate()?;
            if !prepared_items.schema_snapshot.is_current(collection) {
                return Ok(None);
            }
            if !owner.may_conflict_with_predicates(collection.id) {
                return Ok(Some((gate, lock_count)));
            }
            // Compare the new and the replaced documents with the predicate locks of other transactions.
            let accepted_items =
                items.iter().zip(&prepared_items.items).filter(|(_, prepared)| prepared.is_ok());
            let accepted_items: Vec<&WriteItem> = accepted_items.map(|(item, _)| item).collect();
            let Some(replaced_documents) = &replaced_documents else {
                // The replaced documents can be in the archive, so they are read without the gate. The locks of their
                // keys keep them the newest revisions.
                drop(gate);
                replaced_documents = Some(self.read_replaced(&accepted_items)?);
                continue;
            };
            let new_documents =
                accepted_items.iter().map(|item| (item.key.as_bytes(), &item.document));
            let old_documents = replaced_documents.iter().map(|(key, document)| (*key, document));
            match owner
                .check_writes_against_predicates(collection.id, new_documents.chain(old_documents))
            {
                Ok(()) => return Ok(Some((gate, lock_count))),
                Err(conflict) => {
                    drop(gate);
                    owner.wait_for(conflict, deadline)?;
                }
            }
        }
    }

    /// Takes the gate shared.
    fn lock_gate(&self) -> Result<RwLockReadGuard<'a, ()>> {
        let gate = &self.collection.collection_lock;
        if let Some(guard) = gate.try_read() {
            return Ok(guard);
        }
        if self.lock_timeout_ms == 0 {
            return Err(Error::new(Code::LockTimeout, "another call has locked the collection"));
        }
        supervision::release_cpu_permit();
        Ok(gate.read())
    }

    /// Reads the committed documents that `items` replace, with their keys.
    fn read_replaced<'i>(&self, items: &[&'i WriteItem]) -> Result<Vec<(&'i [u8], Document)>> {
        let state = self.shard.snapshot();
        let view = state.live_view(self.collection.id);
        let mut replaced_documents = Vec::new();
        let (Some(view), collection) = (view, self.collection) else {
            return Ok(replaced_documents);
        };
        for key in items.iter().map(|item| item.key.as_bytes()) {
            let Some(hit) = collection.newest_revision(key, view.end_seq)? else { continue };
            if let LedgerBodySlot::Live { body, .. } = collection.read(hit.seq)?.body_slot {
                let document =
                    view.document_with_defaults(hit.seq, Document::from_trusted(body))?;
                replaced_documents.push((key, document));
            }
        }
        Ok(replaced_documents)
    }
}
