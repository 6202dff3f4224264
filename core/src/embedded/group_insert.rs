//! Inserts of independent callers, as a server receives them. One thread commits all of them together, across all
//! collections. It waits neither for locks, nor for background work, nor for the archive, so one collection cannot delay the
//! others. Each insert has the same effect and result as if it were executed alone.

use std::sync::Arc;

use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::collection::name::is_reserved_name;
use crate::database::Database;
use crate::embedded::collection::CollectionRef;
use crate::embedded::idempotency::idempotency_key;
use crate::error::Result;
use crate::shard::commit::committer::{CommitOutcome, CommitWork, CommitterRole};
use crate::shard::entry::Actor;
use crate::shard::metrics::CountedOp;
use crate::shard::state::CollectionView;
use crate::transaction::{GroupedInsert, GroupedInsertResult, ValidatedInserts};

/// The insert of one caller.
#[derive(Clone, Debug)]
pub struct InsertWithRequestId {
    /// The document and, if given, its key.
    pub item: KeyedDocument,
    /// The request id, if given.
    pub request: Option<RequestId>,
}

/// The result of one of several inserts.
#[derive(Debug)]
pub enum InsertOutcome {
    /// The insert was executed or rejected.
    Done(Result<Record>),
    /// Nothing was written. The caller must execute the insert alone. That call waits for locks, for background work, for
    /// the archive and for other inserts of the same key. Or it returns an error, or the stored result of a repeated request.
    Alone(InsertWithRequestId),
}

/// The validated inserts of one caller into one collection.
pub struct InsertGroup {
    name: String,
    actor: Actor,
    /// The result of each insert so far.
    results: Vec<InsertOutcome>,
    /// `None` if the collection is missing, reserved, or that of a follower.
    view: Option<CollectionView>,
    /// `None` if no insert can be executed together with others.
    validated_inserts: Option<ValidatedInserts>,
}

impl InsertGroup {
    /// Validates inserts of the user `actor` into the collection `name`. This needs neither locks nor the disk. An insert that
    /// could not be decoded is passed as its error, which is its result.
    pub fn new(
        database: &Arc<Database>,
        name: String,
        actor: Actor,
        inserts: Vec<Result<InsertWithRequestId>>,
    ) -> InsertGroup {
        let target = CollectionRef { database, name: &name, actor: &actor };
        // An insert that is executed alone reports these errors, or creates the default collection.
        let view = target
            .view()
            .ok()
            .filter(|it| !is_reserved_name(&name) && it.descriptor.follower_journal.is_none());
        let validated_inserts =
            view.as_ref().and_then(|view| validate_inserts(target, view, &inserts));
        let initial_outcome = |insert: Result<InsertWithRequestId>| match insert {
            Ok(insert) => InsertOutcome::Alone(insert),
            Err(error) => InsertOutcome::Done(Err(error)),
        };
        let results = inserts.into_iter().map(initial_outcome).collect();
        InsertGroup { name, actor, results, view, validated_inserts }
    }

    /// Whether a commit can execute any of its inserts.
    pub fn needs_commit(&self) -> bool {
        self.validated_inserts.is_some()
    }

    /// The outcomes of a group that needs no commit.
    pub fn into_outcomes(self) -> Vec<InsertOutcome> {
        self.results
    }

    /// Sets the results of the inserts that were written or rejected, and counts them.
    fn record_results(
        &mut self,
        database: &Arc<Database>,
        insert_results: Vec<GroupedInsertResult>,
        started_us: u64,
    ) {
        let Some(view) = &self.view else { return };
        let target = CollectionRef { database, name: &self.name, actor: &self.actor };
        let operation_counters = &view.collection.operation_counters;
        let clock = &*database.shard.env.host.clock;
        for GroupedInsertResult { index, result } in insert_results {
            let is_named = matches!(
                &self.results[index],
                InsertOutcome::Alone(InsertWithRequestId { request: Some(_), .. })
            );
            let result =
                result.map_err(|error| if is_named { error.of_named_write() } else { error });
            self.results[index] =
                InsertOutcome::Done(result.map(|written| target.written_record(written)));
            let sampled_start_us =
                operation_counters.begin(CountedOp::Insert, clock).map(|_| started_us);
            operation_counters.end(CountedOp::Insert, sampled_start_us, clock);
        }
    }
}

/// Validates the inserts that have a valid key. Returns `None` if there are none.
fn validate_inserts(
    target: CollectionRef<'_>,
    view: &CollectionView,
    inserts: &[Result<InsertWithRequestId>],
) -> Option<ValidatedInserts> {
    let mut candidates = Vec::with_capacity(inserts.len());
    let mut items = Vec::with_capacity(inserts.len());
    for (index, insert) in inserts.iter().enumerate() {
        let Ok(InsertWithRequestId { item, request }) = insert else { continue };
        // A named insert is a transaction.
        if request.is_some_and(|id| target.database.lasting_name(&id).is_some()) {
            continue;
        }
        let Ok(write_item) = target.assign_key(view, item.clone()) else { continue };
        let idempotency_key =
            request.map(|id| idempotency_key(&target.id_with_insert(item, &id), &[]));
        candidates.push(GroupedInsert { index, idempotency_key });
        items.push(write_item);
    }
    let shard = &target.database.shard;
    (!items.is_empty())
        .then(|| ValidatedInserts::new(shard, view, candidates, items, target.actor.clone()))
}

/// Called with the index of a group when its locks are held. If it fails, the caller must execute these
/// inserts alone.
pub type PreCommitCheck<'a> = &'a dyn Fn(usize) -> Result<()>;

/// Executes the inserts of all `groups` with one commit. Returns each group's results in insert order.
pub fn insert_groups(
    database: &Arc<Database>,
    groups: Vec<InsertGroup>,
    pre_commit: PreCommitCheck<'_>,
) -> Vec<Vec<InsertOutcome>> {
    lock_and_commit_groups(database, groups, pre_commit, &mut |works| {
        database.shard.commit_each(works)
    })
}

/// Like [`insert_groups`], for inserts into the collection `name`, each for the user next to it.
pub fn insert_into_collection(
    database: &Arc<Database>,
    name: &str,
    inserts: Vec<(Result<InsertWithRequestId>, Actor)>,
    pre_commit: &dyn Fn() -> Result<()>,
) -> Vec<InsertOutcome> {
    let mut inserts = inserts.into_iter().peekable();
    let mut groups = Vec::new();
    while let Some((first, actor)) = inserts.next() {
        let mut same_actor = vec![first];
        while let Some((insert, _)) = inserts.next_if(|(_, other)| *other == actor) {
            same_actor.push(insert);
        }
        groups.push(InsertGroup::new(database, name.to_owned(), actor, same_actor));
    }
    insert_groups(database, groups, &|_| pre_commit()).into_iter().flatten().collect()
}

/// The thread that commits all writes of a database, until this is dropped. Other writers wait for its next
/// [`CommitTurn::insert`]. So the thread must not wait for anything else, and must not write in another way.
pub struct CommitTurn<'a> {
    database: &'a Arc<Database>,
    committer_role: CommitterRole<'a>,
}

impl<'a> CommitTurn<'a> {
    /// Waits until the commit in progress has ended.
    pub fn new(database: &'a Arc<Database>) -> Self {
        CommitTurn { database, committer_role: CommitterRole::new(&database.shard) }
    }

    /// Like [`insert_groups`]. The commit begins at once, and includes all other writes that wait.
    pub fn insert(
        &mut self,
        groups: Vec<InsertGroup>,
        pre_commit: PreCommitCheck<'_>,
    ) -> Vec<Vec<InsertOutcome>> {
        lock_and_commit_groups(self.database, groups, pre_commit, &mut |works| {
            self.committer_role.commit_each(works)
        })
    }

    /// Whether another inserter waits until this one is dropped.
    pub fn has_waiters(&self) -> bool {
        self.committer_role.has_waiters()
    }
}

fn lock_and_commit_groups(
    database: &Arc<Database>,
    mut groups: Vec<InsertGroup>,
    pre_commit: PreCommitCheck<'_>,
    commit: &mut dyn FnMut(Vec<CommitWork>) -> Vec<Result<CommitOutcome>>,
) -> Vec<Vec<InsertOutcome>> {
    let shard = &database.shard;
    let started_us = shard.env.host.clock.monotonic_us();
    let is_writable = database.check_writable().is_ok();
    let mut commit_works = Vec::new();
    let mut locked_groups = Vec::with_capacity(groups.len());
    for (index, InsertGroup { view, validated_inserts, .. }) in groups.iter_mut().enumerate() {
        let inserts = view.as_ref().zip(validated_inserts.take()).filter(|_| is_writable);
        // After an error, the group has written nothing. Its inserts wait or get the error when executed alone.
        locked_groups.push(inserts.and_then(|(view, validated_inserts)| {
            validated_inserts
                .lock(shard, &database.locks, view, &|| pre_commit(index), &mut commit_works)
                .ok()
        }));
    }

    let mut commit_outcomes = commit(commit_works).into_iter();
    let insert_results = locked_groups
        .into_iter()
        .map(|group| group.map(|group| group.finish(&mut commit_outcomes)));
    let insert_results: Vec<Vec<GroupedInsertResult>> =
        insert_results.map(Option::unwrap_or_default).collect();
    let results = groups.into_iter().zip(insert_results).map(|(mut group, insert_results)| {
        group.record_results(database, insert_results, started_us);
        group.results
    });
    results.collect()
}
