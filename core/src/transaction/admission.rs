//! Acquires everything that a write needs before it reads the state: the locks of its keys and
//! unique values, then the collection lock (the *gate*). Also checks that no other transaction has read a range or
//! filter that the write changes.

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::sync::RwLockReadGuard;
use crate::host::{supervision, suspension};
use crate::ledger::Slot;
use crate::shard::Shard;
use crate::shard::index::Index;
use crate::shard::open_collection::{Gate, OpenCollection};
use crate::transaction::locks::{Deadline, LockManager, Mode, Owner, Wanted, lock_of};
use crate::transaction::prepare::{Item, Ready};

/// How many times an operation is tried before its `deadlock` error is returned to the caller.
const ADMISSIONS_MAX: usize = 16;

/// Guards held until the write is acknowledged. The gate is declared first so that it is dropped
/// before the locks. A writer woken by a lock then does not block on the gate.
pub(super) struct Admitted<'a> {
    gate: RwLockReadGuard<'a, ()>,
    owner: Owner,
    /// Whether all locks are different. Then no key and no value of a unique index occurs twice.
    pub distinct: bool,
}

impl<'a> Admitted<'a> {
    /// The guards of a write whose locks are all different.
    pub fn new(gate: RwLockReadGuard<'a, ()>, owner: Owner) -> Self {
        Admitted { gate, owner, distinct: true }
    }

    /// Runs `read` with the locks, but without the gate ([`Gate::released`]). Returns `None` if the write has to be
    /// admitted again.
    pub fn without_gate<T>(self, gate: &'a Gate, read: impl FnOnce() -> T) -> Option<(Self, T)> {
        let Admitted { gate: held, owner, distinct } = self;
        let (gate, found) = gate.released(held, read)?;
        Some((Admitted { gate, owner, distinct }, found))
    }
}

/// The queue position of a call that waits without a thread (`host/suspension.rs`).
struct Suspended {
    owner: Owner,
    deadline: Deadline,
}

/// Parameters of acquiring the locks for a write into one collection.
pub(super) struct Admission<'a> {
    pub shard: &'a Shard,
    pub collection: &'a OpenCollection,
    /// The collection's name.
    pub name: &'a str,
    /// Whether the write may replace a document, as a put does.
    pub replaces: bool,
    /// Longest wait for locks and for conflicting reads of other transactions. With 0, the write does not wait for the
    /// gate either.
    pub wait_ms: u64,
}

impl<'a> Admission<'a> {
    /// Acquires everything that writing `items` needs: first the locks, then the gate. Under the
    /// gate, it checks that schema and indexes have not changed since the items were prepared, and
    /// that no other transaction has read a range or filter that the writes would change.
    ///
    /// An operation that is chosen to break a deadlock has written nothing yet, so it is tried
    /// again here, up to `ATTEMPTS_MAX` times.
    pub fn admit(
        &self,
        locks: &LockManager,
        items: &mut [Item],
        ready: &mut Ready,
    ) -> Result<Admitted<'a>> {
        let resumed = suspension::take::<Suspended>();
        let is_resumed = resumed.is_some();
        let (mut owner, deadline) = match resumed {
            Some(Suspended { owner, deadline }) => (owner, deadline),
            None => (locks.begin(), locks.deadline_in_ms(self.wait_ms)),
        };
        let mut admissions = 1;
        loop {
            let resumed = owner.resume();
            match resumed.and_then(|()| self.enter(&mut owner, items, ready, deadline)) {
                Ok(Some((gate, wanted))) => {
                    // A resumed call can hold the lock of a key that was generated in its first run.
                    let distinct = !is_resumed && owner.held_count() == wanted;
                    return Ok(Admitted { gate, owner, distinct });
                }
                Err(error) if suspension::is_suspended() => {
                    suspension::keep(Suspended { owner, deadline });
                    return Err(error);
                }
                Ok(None) => {
                    owner.restart();
                    *ready = Ready::of(self.shard, self.collection, items, ready.actor.clone());
                }
                Err(error) if error.code() == Code::Deadlock && admissions < ADMISSIONS_MAX => {
                    admissions += 1;
                    owner.restart();
                }
                Err(error) => match owner.missed() {
                    Some(wanted) => return Err(error.note(self.told(wanted, items, ready))),
                    None => return Err(error),
                },
            }
        }
    }

    /// Describes the lock that timed out, using only keys and values of the caller's own document,
    /// so that no other client's data leaks.
    fn told(&self, wanted: &Wanted, items: &[Item], ready: &Ready) -> String {
        let name = self.name;
        let id = self.collection.id;
        let key = match wanted {
            Wanted::Lock(lock) => {
                let item = items.iter().find(|item| lock_of(id, item.key.as_bytes()) == *lock);
                item.map(|item| item.key.as_str())
            }
            Wanted::Write(_, key) => std::str::from_utf8(key).ok(),
            Wanted::Scan(_) => None,
        };
        if let Some(key) = key {
            return format!("while writing key {key:?} of collection {name:?}");
        }
        let index = self.unique_index(wanted, ready).map(|index| &index.name);
        match index {
            Some(index) => {
                format!("while writing a value of unique index {index:?} of collection {name:?}")
            }
            None => format!("while writing to collection {name:?}"),
        }
    }

    /// The unique index that a lock on one of its values belongs to.
    fn unique_index<'r>(&self, wanted: &Wanted, ready: &'r Ready) -> Option<&'r Index> {
        let Wanted::Lock(lock) = wanted else { return None };
        let values = ready.values(self.collection).find(|(_, value)| value == lock);
        values.map(|(index, _)| index)
    }

    /// Makes one attempt. Returns the gate and the number of requested locks. A lock that several
    /// items need is counted several times. Returns `None` if the collection's schema or indexes
    /// have changed since the items were prepared. Other locks may then be needed, and they must
    /// not be waited for while the gate is held.
    fn enter(
        &self,
        owner: &mut Owner,
        items: &[Item],
        ready: &Ready,
        deadline: Deadline,
    ) -> Result<Option<(RwLockReadGuard<'a, ()>, usize)>> {
        let collection = self.collection;
        let locks = ready.locks(collection, items);
        let wanted = locks.len();
        owner.lock_all(locks, Mode::Exclusive, deadline)?;
        let mut replaced: Option<Vec<(&[u8], Document)>> = (!self.replaces).then(Vec::new);
        loop {
            let gate = self.gate()?;
            if !ready.model.is_current(collection) {
                return Ok(None);
            }
            if !owner.may_be_covered(collection.id) {
                return Ok(Some((gate, wanted)));
            }
            // Compare the new and the replaced documents with the predicate locks of other transactions.
            let accepted = items.iter().zip(&ready.items).filter(|(_, prepared)| prepared.is_ok());
            let accepted: Vec<&Item> = accepted.map(|(item, _)| item).collect();
            let Some(replaced) = &replaced else {
                // The replaced documents can be in the archive, so they are read without the gate. The locks of their
                // keys keep them the newest revisions.
                drop(gate);
                replaced = Some(self.replaced(&accepted)?);
                continue;
            };
            let entering = accepted.iter().map(|item| (item.key.as_bytes(), &item.document));
            let leaving = replaced.iter().map(|(key, document)| (*key, document));
            match owner.check_writes(collection.id, entering.chain(leaving)) {
                Ok(()) => return Ok(Some((gate, wanted))),
                Err(blocked) => {
                    drop(gate);
                    owner.wait_for(blocked, deadline)?;
                }
            }
        }
    }

    /// Takes the gate shared.
    fn gate(&self) -> Result<RwLockReadGuard<'a, ()>> {
        let gate = &self.collection.gate;
        if let Some(held) = gate.try_read() {
            return Ok(held);
        }
        if self.wait_ms == 0 {
            return Err(Error::new(Code::LockTimeout, "another call has locked the collection"));
        }
        supervision::rest();
        Ok(gate.read())
    }

    /// Reads the committed documents that `items` replace, with their keys.
    fn replaced<'i>(&self, items: &[&'i Item]) -> Result<Vec<(&'i [u8], Document)>> {
        let state = self.shard.snapshot();
        let view = state.live(self.collection.id);
        let mut replaced = Vec::new();
        let (Some(view), collection) = (view, self.collection) else { return Ok(replaced) };
        for key in items.iter().map(|item| item.key.as_bytes()) {
            let Some(hit) = collection.newest(key, view.end_seq)? else { continue };
            if let Slot::Live { body, .. } = collection.read(hit.seq)?.slot {
                replaced.push((key, Document::from_trusted(body)));
            }
        }
        Ok(replaced)
    }
}
