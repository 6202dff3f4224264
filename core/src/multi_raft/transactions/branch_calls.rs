//! The calls of a coordinator to one branch of its transaction, which is its part in one Raft group.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::{Message, v1};
use bytes::Bytes;

use super::consistent_snapshot::SNAPSHOT_COMMIT_DELAY_MAX;
use crate::api::engine::{Records, TransactionSession};
use crate::api::find::FindQuery;
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::client::wire;
use crate::document::Document;
use crate::embedded::idempotency;
use crate::embedded::transaction::EmbeddedSession;
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, LONG_CALL_TIMEOUT, RESPONSE_PAGE_BYTES, SHORT_CALL_TIMEOUT,
    define_rpc_messages,
};
use crate::multi_raft::rpc::wire::unreadable_message_error;
use crate::proof::Hash;
use crate::shard::prepared::{PrepareParams, PrepareVote, TxnId};
use crate::shard::state::is_other_group_error;
use crate::transaction::{TransactionOptions, TransactionState};

/// Records in the first part of a scan. Many callers need only a few.
const FIRST_PAGE_RECORDS: usize = 64;

define_rpc_messages! {
    /// Names the branch and the collection within which a read or a write runs.
    struct BranchScope as "Within" {
        txn: TxnId,
        /// The options and the principal, if this is the first call of the branch.
        begin_params: Option<(TransactionOptions, Option<String>)>,
        lock_timeout_ms: u64,
        collection: String,
    }
    /// Inserts a record, or appends a revision. Returns the key.
    struct BranchWriteCall as "Write" {
        scope: BranchScope,
        key: Option<String>,
        document: Document,
        /// For a put, the expected revision if there is one.
        put_precondition: Option<Option<u64>>,
    }
    /// Reads one record.
    struct BranchReadCall as "Read" { scope: BranchScope, key: String, for_update: bool, }
    /// Reads the records of a `ScanRequest` or of a `FindRequest`.
    struct BranchSearchCall as "Search" { scope: BranchScope, is_scan: bool, request: Bytes, }
    /// Counts the records of a `FindRequest`.
    struct BranchCountCall as "Count" { scope: BranchScope, request: Bytes, }
    /// Returns the next page of a search if `should_fetch_more` is set. Otherwise closes its cursor.
    struct NextPageCall as "More" { cursor: u64, should_fetch_more: bool, }
    /// One page of the records of a search, and the cursor for the next page.
    struct SearchPage as "Found" { records: Vec<Record>, cursor: Option<u64>, }
    /// Precedes the commit of a transaction that revises the journal of a follower. See
    /// [`TransactionSession::set_follower_journals`](crate::transaction::TransactionSession::set_follower_journals).
    struct SetJournalsCall as "Journals" { txn: TxnId, names: Vec<String>, }
    /// The first step of a commit over several groups: waits until no other transaction has read a range that
    /// the writes change. See
    /// [`TransactionSession::check_branch`](crate::transaction::TransactionSession::check_branch).
    struct CheckBranchCall as "Check" { txn: TxnId, lock_timeout_ms: u64, }
    /// Logs the writes of a branch other than the primary.
    struct PrepareBranchCall as "Prepare" { params: PrepareParams, request: Option<RequestId>, }
    /// The writes of a prepared branch.
    struct PreparedWrites as "Staged" {
        digest: Hash,
        /// Their sequence numbers begin at 0 in each collection.
        records: Vec<WrittenInfo>,
        /// The collections, in the order of the sequence numbers that
        /// [`ResolveTxnsCall`](super::in_doubt::ResolveTxnsCall) returns.
        collections: Vec<String>,
    }
    /// Ends a branch that has only read, and confirms that it has held its locks until now.
    struct ConfirmReadsCall as "Confirm" { txn: TxnId, }
    /// Commits the only branch with writes, or the primary. Returns the commit time and the records.
    struct CommitBranchCall as "Commit" {
        txn: TxnId,
        /// Whether the branch has passed [`CheckBranchCall`].
        is_checked: bool,
        /// For the primary: its prepare parameters, and the digests of all other participants.
        primary_prepare: Option<(PrepareParams, Vec<PrepareVote>)>,
        request: Option<RequestId>,
    }
    /// Rolls a branch back.
    struct RollbackBranchCall as "End" { txn: TxnId, }
    /// The heartbeat of the coordinator of these transactions. It keeps their branches open.
    struct HeartbeatCall as "Keep" { txns: Vec<TxnId>, }
}

impl BranchScope {
    /// Runs `action` on the branch.
    pub(super) fn run<T>(
        &self,
        context: &CallContext<'_>,
        action: impl FnOnce(&EmbeddedSession, &str) -> Result<T>,
    ) -> Result<T> {
        let branches = &context.replica.open_txn_branches;
        let branch = match &self.begin_params {
            None => branches.get(self.txn)?,
            Some((options, actor)) => {
                let actor = actor.as_deref().map(Arc::from);
                let session =
                    EmbeddedSession::begin_branch(context.database(), self.txn.0, *options, actor)?;
                branches.add(self.txn, session, context.router.now_us())
            }
        };
        branch.session.set_lock_timeout(self.lock_timeout_ms);
        let result = action(&branch, &self.collection);
        branches.record_heartbeat(&[self.txn], context.router.now_us());
        let is_misdirected =
            |error: &Error| matches!(error.code(), Code::CollectionNotFound | Code::NotLeader);
        if self.begin_params.is_some() && result.as_ref().is_err_and(is_misdirected) {
            branches.end(self.txn);
            return result;
        }
        result.map_err(|error| match branch.session.state() {
            TransactionState::Active => error,
            _ => translate_branch_error(error),
        })
    }
}

/// Translates the error that has ended a branch. If a collection has moved, the coordinator must not follow it,
/// because the branch has lost its writes and locks. The whole transaction has to run again.
fn translate_branch_error(error: Error) -> Error {
    match is_other_group_error(&error) {
        true => {
            Error::new(Code::Conflict, "a collection of the transaction has moved to another group")
        }
        false => error,
    }
}

/// Implements [`GroupCall`] for calls that change their branch, and can wait for locks.
macro_rules! impl_non_idempotent_calls {
    ($($call:ident -> $reply:ty: |$this:ident, $at:ident| $answer:block)*) => {$(
        impl GroupCall for $call {
            type Reply = $reply;
            const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

            fn is_idempotent(&self) -> bool {
                false
            }

            fn handle(&self, $at: &CallContext<'_>) -> Result<$reply> {
                let $this = self;
                $answer
            }
        }
    )*};
}

impl_non_idempotent_calls! {
    BranchWriteCall -> String: |call, context| {
        let (key, document) = (call.key.clone(), call.document.clone());
        call.scope.run(context, |branch, name| match call.put_precondition {
            None => branch.insert(name, KeyedDocument { key, document }),
            Some(expected_revision) => branch.put(name, &key.unwrap_or_default(), document, expected_revision),
        })
    }
    BranchReadCall -> Option<Record>: |call, context| {
        call.scope.run(context, |branch, name| branch.get(name, &call.key, call.for_update))
    }
    BranchSearchCall -> SearchPage: |call, context| {
        let records = call.scope.run(context, |branch, name| {
            if !call.is_scan {
                return branch.find(name, &decode_query(&call.request)?);
            }
            let scan = v1::ScanRequest::decode(call.request.clone()).map_err(|_| unreadable_message_error("Search"))?;
            branch.scan(name, &wire::decode_key_range(scan.lower, scan.upper, scan.reverse), scan.limit)
        })?;
        next_page(context, records, FIRST_PAGE_RECORDS)
    }
    BranchCountCall -> u64: |call, context| {
        call.scope.run(context, |branch, name| branch.count(name, &decode_query(&call.request)?))
    }
    NextPageCall -> SearchPage: |call, context| {
        let records = context.replica.open_txn_branches.take_cursor(call.cursor).ok_or_else(|| {
            Error::new(Code::Conflict, "a group has dropped the rest of a scan, because it was not read in time")
        })?;
        let remaining_records = if call.should_fetch_more { records } else { Box::new(std::iter::empty()) };
        next_page(context, remaining_records, usize::MAX)
    }
    SetJournalsCall -> (): |call, context| {
        context.replica.open_txn_branches.get(call.txn)?.session.set_follower_journals(&call.names)
    }
    CheckBranchCall -> (): |call, context| {
        let branches = &context.replica.open_txn_branches;
        let branch = branches.get(call.txn)?;
        let try_begin_check = || branches.try_begin_commit(call.txn, context.router.now_us()).map(|it| it.then_some(())).transpose();
        let delayed_error = || Error::new(Code::Conflict, "read-only transactions have delayed the commit for too long");
        context.router.poll_until(4 * SNAPSHOT_COMMIT_DELAY_MAX, try_begin_check).ok_or_else(delayed_error)??;
        branch.session.set_lock_timeout(call.lock_timeout_ms);
        branch.session.check_branch().map_err(translate_branch_error)
    }
    PrepareBranchCall -> PreparedWrites: |call, context| {
        let (digest, commit) = run_and_end_branch(context, call.params.txn, |branch| {
            branch.session.prepare(call.params.clone(), call.request.map(|id| idempotency::idempotency_key(&id, &[])))
        })?;
        let collections = commit.collections();
        Ok(PreparedWrites { digest, collections, records: CommitInfo::from_commit(String::new(), commit).records })
    }
    ConfirmReadsCall -> (): |call, context| {
        run_and_end_branch(context, call.txn, |branch| {
            // The commit fails if the branch has begun under another permit.
            context.confirm_leadership()?;
            branch.session.commit(None).map(drop)
        })
    }
    CommitBranchCall -> (i64, Vec<WrittenInfo>): |call, context| {
        let idempotency_key = call.request.map(|id| idempotency::idempotency_key(&id, &[]));
        let commit = run_and_end_branch(context, call.txn, |branch| {
            idempotency_key.iter().try_for_each(|idempotency_key| context.replica.open_txn_branches.register_committing_request(call.txn, idempotency_key.request_slot))?;
            match call.primary_prepare.clone() {
                Some((params, other_votes)) => branch.session.commit_as_primary(params, other_votes, idempotency_key),
                None if call.is_checked => branch.session.commit_checked(idempotency_key),
                None => branch.session.commit(idempotency_key),
            }
        })?;
        Ok((commit.time_us.unwrap_or_default(), CommitInfo::from_commit(String::new(), commit).records))
    }
}

/// Runs `action` on a branch, and ends it.
fn run_and_end_branch<T>(
    context: &CallContext<'_>,
    txn: TxnId,
    action: impl FnOnce(&EmbeddedSession) -> Result<T>,
) -> Result<T> {
    let result = action(&*context.replica.open_txn_branches.get(txn)?);
    context.replica.open_txn_branches.end(txn);
    result.map_err(translate_branch_error)
}

fn decode_query(request: &Bytes) -> Result<FindQuery> {
    wire::decode_query(
        v1::FindRequest::decode(request.clone()).map_err(|_| unreadable_message_error("Search"))?,
    )
}

/// Takes the next records of a search, and keeps the rest.
fn next_page(
    context: &CallContext<'_>,
    mut remaining_records: Records,
    records_max: usize,
) -> Result<SearchPage> {
    let mut records = Vec::new();
    let mut bytes = 0;
    while records.len() < records_max && bytes < RESPONSE_PAGE_BYTES {
        let Some(record) = remaining_records.next().transpose()? else {
            return Ok(SearchPage { records, cursor: None });
        };
        bytes += 128 + record.key.len() + record.document.len_bytes();
        records.push(record);
    }
    let cursor = u64::from_le_bytes(context.shard().env.host.random.random_bytes());
    context.replica.open_txn_branches.store_cursor(
        cursor,
        remaining_records,
        context.router.now_us(),
    );
    Ok(SearchPage { records, cursor: Some(cursor) })
}

impl GroupCall for RollbackBranchCall {
    type Reply = ();
    const NEEDS_LEADER: bool = false;

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        context.replica.open_txn_branches.end(self.txn);
        Ok(())
    }
}

impl GroupCall for HeartbeatCall {
    type Reply = ();
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        context.replica.open_txn_branches.record_heartbeat(&self.txns, context.router.now_us());
        Ok(())
    }
}
