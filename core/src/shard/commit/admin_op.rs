//! Administrative operations, such as creating a collection or changing its settings. They run one at a time
//! ([`AdminOp::begin`]). Changes of tokens, roles and tenants do not wait for the others
//! ([`AdminOp::begin_access_change`]).
//!
//! Each is logged as a record of the system collection. If it concerns a collection, this record is the complete
//! descriptor, and the same entry adds a leaf to the collection itself. The operation takes effect when the entry is
//! applied.

use std::cell::RefCell;
use std::sync::Arc;

use crate::collection::{CollectionDescriptor, CollectionId};
use crate::document::Document;
use crate::error::Result;
use crate::host::memory::{Charging, ChargingScope};
use crate::host::sync::{Mutex, MutexGuard};
use crate::host::{archive_bypass, supervision, suspension};
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::{Actor, BatchBuilder, NewRecord};
use crate::shard::environment::ShardEnv;
use crate::shard::epoch::EpochWritePermit;
use crate::shard::state::CollectionView;

/// An administrative operation in progress, with the write permit under which it is evaluated.
pub struct AdminOp<'a> {
    pub(in crate::shard) shard: &'a Shard,
    /// Excludes other administrative operations. `None` while this one waits for the archive.
    admin_guard: RefCell<Option<MutexGuard<'a, ()>>>,
    pub(in crate::shard) permit: EpochWritePermit,
    actor: Actor,
    _charging: ChargingScope,
}

impl<'a> AdminOp<'a> {
    /// Waits until no other administrative operation runs, then begins one. Fails with `not_leader` if another
    /// node evaluates writes.
    pub fn begin(shard: &'a Shard) -> Result<Self> {
        let admin_guard = lock_admin(&shard.admin_lock);
        Ok(AdminOp {
            shard,
            permit: shard.write_permit()?,
            admin_guard: Some(admin_guard).into(),
            actor: None,
            _charging: Charging::UnderLock.enter(),
        })
    }

    /// [`AdminOp::begin`] for the first change of a call. Fails if the call was cancelled, because a later one may have
    /// overtaken it.
    pub fn begin_for_request(shard: &'a Shard, actor: &Actor) -> Result<Self> {
        let admin_op = AdminOp::begin(shard)?.with_actor(actor);
        suspension::check_not_cancelled().map(|()| admin_op)
    }

    /// Begins a change of tokens, roles or tenants, when no other such change is running. It does not wait for
    /// operations on collections, because checking a schema or purging documents can take long. Their records have
    /// other keys.
    pub fn begin_access_change(shard: &'a Shard) -> Result<Self> {
        let admin_guard = lock_admin(&shard.access_admin_lock);
        Ok(AdminOp {
            shard,
            permit: shard.write_permit()?,
            admin_guard: Some(admin_guard).into(),
            actor: None,
            _charging: Charging::UnderLock.enter(),
        })
    }

    /// Begins an administrative operation. Returns `None` if another one is running.
    pub(in crate::shard) fn try_begin(shard: &'a Shard) -> Result<Option<Self>> {
        let Some(admin_guard) = shard.admin_lock.try_lock() else { return Ok(None) };
        Ok(Some(AdminOp {
            shard,
            permit: shard.write_permit()?,
            admin_guard: Some(admin_guard).into(),
            actor: None,
            _charging: Charging::UnderLock.enter(),
        }))
    }

    /// Runs `read` on a live collection. If it needs the archive, other operations run meanwhile, and it is repeated
    /// if one of them has changed the descriptor. Returns the result and its view, or `None` if the collection is not
    /// live.
    pub(in crate::shard) fn read_collection<T>(
        &self,
        id: CollectionId,
        read: impl Fn(&CollectionView) -> Result<T>,
    ) -> Result<Option<(CollectionView, T)>> {
        let live_view = || self.shard.snapshot().live_view(id).cloned();
        while let Some(view) = live_view() {
            let result = archive_bypass::try_without_archive(|| read(&view)).unwrap_or_else(|| {
                drop(self.admin_guard.take());
                let result = read(&view);
                self.admin_guard.replace(Some(lock_admin(&self.shard.admin_lock)));
                result
            });
            if live_view().is_some_and(|current| Arc::ptr_eq(&current.descriptor, &view.descriptor))
            {
                return result.map(|result| Some((view, result)));
            }
        }
        Ok(None)
    }

    /// Sets the principal that the records of this operation name.
    pub fn with_actor(self, actor: &Actor) -> Self {
        AdminOp { actor: actor.clone(), ..self }
    }

    /// The principal that the records of this operation name.
    pub(in crate::shard) fn actor(&self) -> &Actor {
        &self.actor
    }

    /// Logs a new revision of a record of the system collection.
    pub fn commit_system_record(&self, key: &str, body: &Document) -> Result<()> {
        self.commit_system_records(&[(key.to_owned(), body.clone())])
    }

    /// Logs new revisions of records of the system collection in one entry. Their keys must differ.
    pub fn commit_system_records(&self, records: &[(String, Document)]) -> Result<()> {
        let mut batch = BatchBuilder::new(self.permit, None).with_actor(self.actor.clone());
        batch.begin_collection_part(self.shard.env.system_collection_id);
        for (key, body) in records {
            self.add_system_record(&mut batch, key, body)?;
        }
        self.shard.commit(CommitWork::Write(batch.finish())).map(drop)
    }

    /// Adds a new revision of a system record to `batch`. The part begun last must be that of the system collection.
    pub(in crate::shard) fn add_system_record(
        &self,
        batch: &mut BatchBuilder,
        key: &str,
        body: &Document,
    ) -> Result<()> {
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system_collection_id];
        system.collection.check_appendable()?;
        let newest = system.collection.newest_revision(key.as_bytes(), system.end_seq)?;
        let salt: [u8; 16] = self.shard.env.host.random.random_bytes();
        batch.add_record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(key.as_bytes()),
            revision: newest.as_ref().map_or(1, |hit| hit.revision() + 1),
            prev_seq: newest.map(|hit| hit.seq),
            schema_version: 0,
            actor: None,
            body: body.as_bytes(),
            salt,
        });
        Ok(())
    }

    /// Logs one administrative operation: the new descriptor, and optionally a leaf for the collection itself.
    pub fn commit_descriptor(
        &self,
        descriptor: &CollectionDescriptor,
        leaf: Option<(LeafKind, &Document)>,
    ) -> Result<()> {
        if let Some(current_view) = self.shard.snapshot().live_view(descriptor.id) {
            current_view.descriptor.check_change_of_owned_collection(descriptor)?;
        }
        let mut batch = BatchBuilder::new(self.permit, None).with_actor(self.actor.clone());
        batch.begin_collection_part(self.shard.env.system_collection_id);
        self.add_system_record(&mut batch, &descriptor.key(), &descriptor.to_document()?)?;
        if let Some((kind, body)) = leaf {
            if let Some(view) = self.shard.snapshot().collections.get(&descriptor.id) {
                view.collection.check_appendable()?;
            }
            batch.begin_collection_part(descriptor.id);
            add_admin_leaf(&self.shard.env, &mut batch, kind, body);
        }
        self.shard.commit(CommitWork::Write(batch.finish())).map(drop)
    }
}

/// Waits for the end of another operation. It can take long, so other calls use the processor meanwhile.
pub(in crate::shard) fn lock_admin(mutex: &Mutex<()>) -> MutexGuard<'_, ()> {
    mutex.try_lock().unwrap_or_else(|| {
        supervision::release_cpu_permit();
        mutex.lock()
    })
}

/// Adds an administrative leaf, which has no key, to the part begun last.
pub fn add_admin_leaf(env: &ShardEnv, batch: &mut BatchBuilder, kind: LeafKind, body: &Document) {
    let salt: [u8; 16] = env.host.random.random_bytes();
    batch.add_record(&NewRecord::unkeyed(kind, body, salt));
}
