//! Administrative operations, such as creating a collection or changing its settings. They run one at a time
//! ([`Act::begin`]). Changes of tokens, roles and tenants do not wait for the others
//! ([`Act::begin_access`]).
//!
//! Each is logged as a record of the system collection. If it concerns a collection, this record is the complete
//! descriptor, and the same entry adds a leaf to the collection itself. The operation takes effect when the entry is
//! applied.

use std::cell::RefCell;
use std::sync::Arc;

use crate::collection::{CollectionId, Descriptor};
use crate::document::Document;
use crate::error::Result;
use crate::host::sync::{Mutex, MutexGuard};
use crate::host::{offline, supervision, suspension};
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::commit::committer::Work;
use crate::shard::entry::{Actor, BatchBuilder, NewRecord};
use crate::shard::environment::Environment;
use crate::shard::epoch::Permit;
use crate::shard::state::View;

/// An administrative operation in progress, with the write permit under which it is evaluated.
pub struct Act<'a> {
    pub(in crate::shard) shard: &'a Shard,
    /// Excludes other administrative operations. `None` while this one waits for the archive.
    turn: RefCell<Option<MutexGuard<'a, ()>>>,
    pub(in crate::shard) permit: Permit,
    actor: Actor,
}

impl<'a> Act<'a> {
    /// Waits until no other administrative operation runs, then begins one. Fails with `not_leader` if another node
    /// evaluates writes.
    pub fn begin(shard: &'a Shard) -> Result<Self> {
        let turn = wait_for(&shard.admin);
        Ok(Act { shard, permit: shard.permit()?, turn: Some(turn).into(), actor: None })
    }

    /// [`Act::begin`] for the first change of a call. Fails if the call was cancelled, because a later one may have
    /// overtaken it.
    pub fn requested(shard: &'a Shard, actor: &Actor) -> Result<Self> {
        let act = Act::begin(shard)?.by(actor);
        suspension::check_wanted().map(|()| act)
    }

    /// Begins a change of tokens, roles or tenants, when no other such change is running. It does not wait for
    /// operations on collections, because checking a schema or purging documents can take long. Their records have
    /// other keys.
    pub fn begin_access(shard: &'a Shard) -> Result<Self> {
        let turn = wait_for(&shard.access_admin);
        Ok(Act { shard, permit: shard.permit()?, turn: Some(turn).into(), actor: None })
    }

    /// Begins an administrative operation. Returns `None` if another one is running.
    pub(in crate::shard) fn try_begin(shard: &'a Shard) -> Result<Option<Self>> {
        let Some(turn) = shard.admin.try_lock() else { return Ok(None) };
        Ok(Some(Act { shard, permit: shard.permit()?, turn: Some(turn).into(), actor: None }))
    }

    /// Runs `read` on a live collection. If it needs the archive, other operations run meanwhile, and it is repeated
    /// if one of them has changed the descriptor. Returns the result and its view, or `None` if the collection is not
    /// live.
    pub(in crate::shard) fn read_collection<T>(
        &self,
        id: CollectionId,
        read: impl Fn(&View) -> Result<T>,
    ) -> Result<Option<(View, T)>> {
        let live = || self.shard.snapshot().live(id).cloned();
        while let Some(view) = live() {
            let found = offline::attempt(|| read(&view)).unwrap_or_else(|| {
                drop(self.turn.take());
                let found = read(&view);
                self.turn.replace(Some(wait_for(&self.shard.admin)));
                found
            });
            if live().is_some_and(|now| Arc::ptr_eq(&now.descriptor, &view.descriptor)) {
                return found.map(|found| Some((view, found)));
            }
        }
        Ok(None)
    }

    /// Sets the principal that the records of this operation name.
    pub fn by(self, actor: &Actor) -> Self {
        Act { actor: actor.clone(), ..self }
    }

    /// The principal that the records of this operation name.
    pub(in crate::shard) fn actor(&self) -> &Actor {
        &self.actor
    }

    /// Logs a new revision of a record of the system collection.
    pub fn record_system(&self, key: &str, body: &Document) -> Result<()> {
        let mut batch = BatchBuilder::new(self.permit, None).by(self.actor.clone());
        batch.part(self.shard.env.database_id);
        self.add_system_record(&mut batch, key, body)?;
        self.shard.commit(Work::Write(batch.finish())).map(drop)
    }

    /// Adds a new revision of a system record to `batch`. The part begun last must be that of the system collection.
    pub(in crate::shard) fn add_system_record(
        &self,
        batch: &mut BatchBuilder,
        key: &str,
        body: &Document,
    ) -> Result<()> {
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system];
        system.collection.check_end()?;
        let newest = system.collection.newest(key.as_bytes(), system.end_seq)?;
        let salt: [u8; 16] = self.shard.env.host.random.array();
        batch.record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(key.as_bytes()),
            revision: newest.as_ref().map_or(1, |hit| hit.rank + 1),
            prev_seq: newest.map(|hit| hit.seq),
            schema: 0,
            actor: None,
            body: body.as_bytes(),
            salt,
        });
        Ok(())
    }

    /// Logs one administrative operation: the new descriptor, and optionally a leaf for the collection itself.
    pub fn record(
        &self,
        descriptor: &Descriptor,
        leaf: Option<(LeafKind, &Document)>,
    ) -> Result<()> {
        self.shard.env.levels.check_features(self.shard, descriptor)?;
        if let Some(before) = self.shard.snapshot().live(descriptor.id) {
            before.descriptor.check_owned_change(descriptor)?;
        }
        let mut batch = BatchBuilder::new(self.permit, None).by(self.actor.clone());
        batch.part(self.shard.env.database_id);
        self.add_system_record(&mut batch, &descriptor.key(), &descriptor.to_document()?)?;
        if let Some((kind, body)) = leaf {
            if let Some(view) = self.shard.snapshot().collections.get(&descriptor.id) {
                view.collection.check_end()?;
            }
            batch.part(descriptor.id);
            add_own_leaf(&self.shard.env, &mut batch, kind, body);
        }
        self.shard.commit(Work::Write(batch.finish())).map(drop)
    }
}

/// Waits for the end of another operation. It can take long, so other calls use the processor meanwhile.
pub(in crate::shard) fn wait_for(turns: &Mutex<()>) -> MutexGuard<'_, ()> {
    turns.try_lock().unwrap_or_else(|| {
        supervision::rest();
        turns.lock()
    })
}

/// Adds an administrative leaf, which has no key, to the part begun last.
pub fn add_own_leaf(env: &Environment, batch: &mut BatchBuilder, kind: LeafKind, body: &Document) {
    let salt: [u8; 16] = env.host.random.array();
    batch.record(&NewRecord::unkeyed(kind, body, salt));
}
