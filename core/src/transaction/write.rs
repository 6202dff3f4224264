//! Inserts and puts outside of transactions. Each one locks its keys, checks the write against the current state,
//! assigns the revision, and commits. `bulk_insert.rs` does this for bulk inserts, and `grouped_inserts.rs` for the
//! inserts of a server.

use crate::error::{Code, Error, Result};
use crate::host::offline;
use crate::limits::{BATCH_RECORDS_MAX, LOCK_WAIT_MS_MAX};
use crate::lsm::Hit;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::commit::committer::{Committed, Work};
use crate::shard::commit::throttle::{pass_at_once, throttle};
use crate::shard::entry::requests::Mark;
use crate::shard::entry::{Actor, BatchBuilder, NewRecord};
use crate::shard::epoch::Permit;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::View;
use crate::transaction::admission::{Admission, Admitted};
use crate::transaction::batches::OnError;
use crate::transaction::duplicates::Accepted;
use crate::transaction::expect::Expect;
use crate::transaction::locks::LockManager;
use crate::transaction::prepare::{Item, Model, Prepared, Ready};

/// A written record, with the schema's defaults filled in.
#[derive(Debug)]
pub struct Written {
    /// The key and the document.
    pub item: Item,
    /// Sequence number.
    pub seq: u64,
    /// Revision.
    pub revision: u64,
    /// Commit time, microseconds since the epoch.
    pub time_us: i64,
    /// Version of the schema that the document was checked against, 0 if the collection has none.
    pub schema: u32,
}

/// The caller of a write and its idempotency id.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// The authenticated principal.
    pub actor: Actor,
    /// The idempotency id of the request, if it has one.
    pub request: Option<Mark>,
}

/// Writes one record into the collection of `view`. `before_commit` can refuse it when its locks are held.
pub fn write_one(
    shard: &Shard,
    locks: &LockManager,
    view: &View,
    item: Item,
    expect: Expect,
    caller: Caller,
    proceed: fn() -> Result<()>,
) -> Result<Written> {
    let mut items = vec![item];
    let ready = Ready::of(shard, &view.collection, &mut items, caller.actor.clone());
    let on_error = OnError::Stop;
    let wait_ms = LOCK_WAIT_MS_MAX;
    let rule = Rule { expect, on_error, wait_ms, throttles: true, is_shared: false };
    let mut evaluated = rule.evaluate(shard, locks, view, items, ready)?;
    let valid = match evaluated.verdicts.pop().expect("one item was evaluated") {
        Verdict::Accepted(valid) => valid,
        Verdict::Rejected { error, .. } => return Err(error),
    };
    let item = evaluated.items.pop().expect("one item was evaluated");
    let revision = valid.revision();
    proceed()?;
    // `evaluated` keeps the locks until the record is applied.
    let committed = shard.commit(evaluated.work(valid, &item, caller))?;
    Ok(Written::of(item, revision, &evaluated.model, &committed))
}

/// How often a write releases the gate to read archived records. If administrative operations take the gate each time,
/// the write keeps it in the next attempt. The archive has responded each time until then.
pub(super) const RELEASES_MAX: usize = 3;

impl Written {
    pub(super) fn of(item: Item, revision: u64, model: &Model, committed: &Committed) -> Self {
        let seq = committed.first_seqs[0];
        let time_us = committed.time_us;
        Written { item, seq, revision, time_us, schema: model.schema_version() }
    }
}

/// How the items of a call are evaluated.
#[derive(Clone, Copy)]
pub(super) struct Rule {
    /// What each item requires of its key.
    pub expect: Expect,
    /// With [`OnError::Stop`], the items after the first rejected one are not evaluated.
    pub on_error: OnError,
    /// Longest wait for locks.
    pub wait_ms: u64,
    /// Whether the caller is delayed while background work is behind.
    pub throttles: bool,
    /// Whether the thread works for other callers too. Then the evaluation fails instead of waiting for background
    /// work, and an item whose check needs the archive is rejected as uncertain.
    pub is_shared: bool,
}

/// Items that were checked against the stored records, and the locks that the accepted ones need until they are
/// committed.
pub(super) struct Evaluated<'a> {
    permit: Permit,
    collection: &'a OpenCollection,
    pub admitted: Admitted<'a>,
    pub model: Model,
    /// The items, with the schema's defaults filled in.
    pub items: Vec<Item>,
    /// One for each item. The items after the last verdict were not evaluated.
    pub verdicts: Vec<Verdict>,
}

/// The result of evaluating an item.
pub(super) enum Verdict {
    Accepted(Valid),
    Rejected {
        error: Error,
        /// Whether an earlier item can be the reason. If the commit of that item fails, this one could be accepted.
        is_uncertain: bool,
    },
}

/// An accepted item.
pub(super) struct Valid {
    prepared: Prepared,
    /// The newest record of the key.
    newest: Option<Hit>,
}

impl Rule {
    /// Evaluates items for the collection of `view`. Every insert and put outside of transactions passes this
    /// function. An error that does not reject a single item ends the evaluation.
    pub fn evaluate<'a>(
        self,
        shard: &'a Shard,
        locks: &LockManager,
        view: &'a View,
        mut items: Vec<Item>,
        mut ready: Ready,
    ) -> Result<Evaluated<'a>> {
        let Rule { expect, wait_ms, throttles, is_shared, .. } = self;
        // Refuse a batch that is too large, and apply backpressure before any lock is taken.
        if items.len() > BATCH_RECORDS_MAX {
            let limit = "the number of records in a batch";
            let found = items.len() as u64;
            return Err(Error::too_large(limit, found, BATCH_RECORDS_MAX as u64));
        }
        let collection = &view.collection;
        let name = &view.descriptor.name;
        if throttles {
            let bytes = || items.iter().map(|item| item.document.as_bytes().len() as u64).sum();
            match is_shared {
                true => pass_at_once(shard, collection, bytes)?,
                false => throttle(shard, std::iter::once(&**collection), bytes)?,
            }
        }
        // The permit must be taken before the state is read (`shard/epoch.rs`).
        let permit = shard.permit()?;
        let replaces = expect != Expect::New;
        let admission = Admission { shard, collection, name, replaces, wait_ms };
        let mut releases = 0;
        loop {
            // Take the locks, and try to check the items without the archive.
            let admitted = admission.admit(locks, &mut items, &mut ready)?;
            let Ready { model, items: prepared, actor } = ready;
            // The locks are held from here on, so the state of these keys cannot change.
            let distinct = admitted.distinct;
            let judge = |items: &[Item], prepared| {
                let state = shard.current();
                self.judge(state.view_of(collection, name)?, &model, items, prepared, distinct)
            };
            let verdicts = match releases < RELEASES_MAX {
                true => offline::attempt(|| judge(&items, prepared)),
                false => Some(judge(&items, prepared)),
            };
            if let Some(verdicts) = verdicts {
                return Ok(Evaluated {
                    permit,
                    collection,
                    admitted,
                    model,
                    items,
                    verdicts: verdicts?,
                });
            }

            // The check needs an archived record. Other writers must not wait for it.
            if is_shared {
                return Err(needs_archive());
            }
            let Ready { items: prepared, actor, .. } =
                Ready::of(shard, collection, &mut items, actor);
            if let Some((admitted, verdicts)) =
                admitted.without_gate(&collection.gate, || judge(&items, prepared))
            {
                return Ok(Evaluated {
                    permit,
                    collection,
                    admitted,
                    model,
                    items,
                    verdicts: verdicts?,
                });
            }
            // An administrative operation has taken the collection's lock meanwhile, so begin
            // again.
            ready = Ready::of(shard, collection, &mut items, actor);
            releases += 1;
        }
    }

    /// Checks the items against the stored records. The caller holds their locks.
    fn judge(
        self,
        view: &View,
        model: &Model,
        items: &[Item],
        prepared: Vec<Result<Prepared>>,
        distinct: bool,
    ) -> Result<Vec<Verdict>> {
        let Rule { expect, on_error, is_shared, .. } = self;
        let mut accepted = Accepted::new(&view.collection, items, distinct)?;
        let mut verdicts = Vec::with_capacity(items.len());
        for (place, (item, prepared)) in items.iter().zip(prepared).enumerate() {
            let judge = || {
                let prepared = prepared?;
                expect.check_settings(view)?;
                let indexes = &model.indexes;
                let keys = &prepared.keys;
                let newest = accepted.judge(view, indexes, place, item, keys, expect)?;
                Ok(Valid { prepared, newest })
            };
            match if is_shared { offline::attempt(judge) } else { Some(judge()) } {
                Some(Ok(valid)) => verdicts.push(Verdict::Accepted(valid)),
                Some(Err(error)) if !is_refusal(&error) => return Err(error),
                Some(Err(error)) => {
                    let is_uncertain = accepted.may_reject(item);
                    verdicts.push(Verdict::Rejected { error, is_uncertain });
                    if on_error == OnError::Stop {
                        break;
                    }
                }
                None => {
                    verdicts.push(Verdict::Rejected { error: needs_archive(), is_uncertain: true })
                }
            }
        }
        Ok(verdicts)
    }
}

impl Evaluated<'_> {
    /// Begins a log entry for some of the items.
    pub fn begin(&self, actor: Actor) -> BatchBuilder {
        let mut batch = BatchBuilder::new(self.permit, None).by(actor);
        batch.part_of(self.collection);
        batch
    }

    /// Returns an accepted item as a log entry of its own.
    pub fn work(&self, valid: Valid, item: &Item, caller: Caller) -> Work {
        let mut batch = self.begin(caller.actor);
        batch.expect(1, item.bytes());
        valid.encode(item, &self.model, &mut batch);
        Work::Write(batch.finish().named(caller.request))
    }
}

impl Valid {
    /// The revision that the item becomes.
    fn revision(&self) -> u64 {
        self.newest.map_or(1, |hit| hit.rank + 1)
    }

    /// Adds the item as the next revision of its key.
    pub fn encode(self, item: &Item, model: &Model, batch: &mut BatchBuilder) {
        let revision = self.revision();
        let Valid { prepared, newest } = self;
        batch.record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(item.key.as_bytes()),
            revision,
            prev_seq: newest.map(|hit| hit.seq),
            schema: prepared.schema,
            actor: None,
            body: item.document.as_bytes(),
            salt: prepared.salt,
        });
        if !model.indexes.is_empty() {
            batch.index_keys(prepared.keys);
        }
    }
}

fn needs_archive() -> Error {
    Error::new(Code::Unavailable, "the check needs an archived record")
}

/// Whether an error rejects a single item and not the whole call.
pub fn is_refusal(error: &Error) -> bool {
    matches!(
        error.code(),
        Code::InvalidArgument | Code::DuplicateKey | Code::TooLarge | Code::SchemaViolation
    )
}
