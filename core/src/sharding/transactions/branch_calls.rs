//! The calls of a coordinator to one branch of its transaction.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::{Message, v1};
use bytes::Bytes;

use super::consistent_snapshot::COMMIT_HOLD_TIME;
use crate::api::engine::{Records, Session};
use crate::api::find::FindQuery;
use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::client::wire;
use crate::document::Document;
use crate::embedded::idempotency;
use crate::embedded::transaction::EmbeddedSession;
use crate::error::{Code, Error, Result};
use crate::proof::Hash;
use crate::shard::prepared::{PrepareParams, PrepareVote, TxnId};
use crate::shard::state::is_other_group;
use crate::sharding::rpc::calls::{
    CallContext, GroupCall, LONG_CALL_TIMEOUT, RESPONSE_PAGE_BYTES, SHORT_CALL_TIMEOUT, messages,
};
use crate::sharding::rpc::wire::unreadable_message_error;
use crate::transaction::{TransactionOptions, TransactionState};

/// Records in the first part of a scan. Many callers need only a few.
const FIRST_PAGE_RECORDS: usize = 64;

messages! {
    /// Names the branch and the collection within which a read or a write runs.
    struct Within {
        txn: TxnId,
        /// The options and the principal, if this is the first call of the branch.
        begin: Option<(TransactionOptions, Option<String>)>,
        lock_timeout_ms: u64,
        collection: String,
    }
    /// Inserts a record, or appends a revision. Returns the key.
    struct Write {
        within: Within,
        key: Option<String>,
        document: Document,
        /// For a put, the expected revision if there is one.
        put: Option<Option<u64>>,
    }
    /// Reads one record.
    struct Read { within: Within, key: String, for_update: bool, }
    /// Reads the records of a `ScanRequest` or of a `FindRequest`.
    struct Search { within: Within, is_scan: bool, request: Bytes, }
    /// Counts the records of a `FindRequest`.
    struct Count { within: Within, request: Bytes, }
    /// Returns the next page of a search if `is_wanted` is set. Otherwise closes its cursor.
    struct More { cursor: u64, is_wanted: bool, }
    /// One page of the records of a search, and the cursor for the next page.
    struct Found { records: Vec<Record>, cursor: Option<u64>, }
    /// Precedes the commit of a follower. See
    /// [`TransactionSession::set_journals`](crate::transaction::TransactionSession::set_journals).
    struct Journals { txn: TxnId, names: Vec<String>, }
    /// The first step of a commit over several groups. See
    /// [`TransactionSession::check_branch`](crate::transaction::TransactionSession::check_branch).
    struct Check { txn: TxnId, lock_timeout_ms: u64, }
    /// Logs the writes of a branch other than the primary.
    struct Prepare { terms: PrepareParams, request: Option<RequestId>, }
    /// The writes of a prepared branch.
    struct Staged {
        digest: Hash,
        /// Their sequence numbers begin at 0 in each collection.
        records: Vec<WrittenInfo>,
        /// The collections, in the order of the sequence numbers that [`Resolve`](super::in_doubt::Resolve) returns.
        collections: Vec<String>,
    }
    /// Ends a branch that has only read, and confirms that it has held its locks until now.
    struct Confirm { txn: TxnId, }
    /// Commits the only branch with writes, or the primary. Returns the commit time and the records.
    struct Commit {
        txn: TxnId,
        /// Whether the branch has passed [`Check`].
        is_checked: bool,
        /// For the primary: its terms, and the digests of all other participants.
        close: Option<(PrepareParams, Vec<PrepareVote>)>,
        request: Option<RequestId>,
    }
    /// Rolls a branch back.
    struct End { txn: TxnId, }
    /// The heartbeat of the coordinator of these transactions. It keeps their branches open.
    struct Keep { txns: Vec<TxnId>, }
}

impl Within {
    /// Runs `action` on the branch.
    fn run<T>(
        &self,
        context: &CallContext<'_>,
        action: impl FnOnce(&EmbeddedSession, &str) -> Result<T>,
    ) -> Result<T> {
        let branches = &context.replica.branches;
        let branch = match &self.begin {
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
        if self.begin.is_some() && result.as_ref().is_err_and(is_misdirected) {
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
    match is_other_group(&error) {
        true => {
            Error::new(Code::Conflict, "a collection of the transaction has moved to another group")
        }
        false => error,
    }
}

/// Implements [`GroupCall`] for calls that change their branch, and can wait for locks.
macro_rules! once {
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

once! {
    Write -> String: |call, at| {
        let (key, document) = (call.key.clone(), call.document.clone());
        call.within.run(at, |branch, name| match call.put {
            None => branch.insert(name, Keyed { key, document }),
            Some(expect) => branch.put(name, &key.unwrap_or_default(), document, expect),
        })
    }
    Read -> Option<Record>: |call, at| {
        call.within.run(at, |branch, name| branch.get(name, &call.key, call.for_update))
    }
    Search -> Found: |call, at| {
        let records = call.within.run(at, |branch, name| {
            if !call.is_scan {
                return branch.find(name, &decode_query(&call.request)?);
            }
            let scan = v1::ScanRequest::decode(call.request.clone()).map_err(|_| unreadable_message_error("Search"))?;
            branch.scan(name, &wire::read_range(scan.lower, scan.upper, scan.reverse), scan.limit)
        })?;
        next_page(at, records, FIRST_PAGE_RECORDS)
    }
    Count -> u64: |call, at| {
        call.within.run(at, |branch, name| branch.count(name, &decode_query(&call.request)?))
    }
    More -> Found: |call, at| {
        let records = at.replica.branches.take_cursor(call.cursor).ok_or_else(|| {
            Error::new(Code::Conflict, "a group has dropped the rest of a scan, because it was not read in time")
        })?;
        let rest = if call.is_wanted { records } else { Box::new(std::iter::empty()) };
        next_page(at, rest, usize::MAX)
    }
    Journals -> (): |call, at| {
        at.replica.branches.get(call.txn)?.session.set_journals(&call.names)
    }
    Check -> (): |call, at| {
        let branches = &at.replica.branches;
        let branch = branches.get(call.txn)?;
        let look = || branches.try_begin_check(call.txn, at.router.now_us()).map(|it| it.then_some(())).transpose();
        let is_late = || Error::new(Code::Conflict, "read-only transactions have delayed the commit for too long");
        at.router.poll_until(4 * COMMIT_HOLD_TIME, look).ok_or_else(is_late)??;
        branch.session.set_lock_timeout(call.lock_timeout_ms);
        branch.session.check_branch().map_err(translate_branch_error)
    }
    Prepare -> Staged: |call, at| {
        let (digest, commit) = run_and_end_branch(at, call.terms.txn, |branch| {
            branch.session.prepare(call.terms.clone(), call.request.map(|id| idempotency::idempotency_key(&id, &[])))
        })?;
        let collections = commit.collections();
        Ok(Staged { digest, collections, records: CommitInfo::from_commit(String::new(), commit).records })
    }
    Confirm -> (): |call, at| {
        run_and_end_branch(at, call.txn, |branch| {
            // The commit fails if the branch has begun under another permit.
            at.confirm_leadership()?;
            branch.session.commit(None).map(drop)
        })
    }
    Commit -> (i64, Vec<WrittenInfo>): |call, at| {
        let mark = call.request.map(|id| idempotency::idempotency_key(&id, &[]));
        let commit = run_and_end_branch(at, call.txn, |branch| {
            mark.iter().try_for_each(|mark| at.replica.branches.begin_commit(call.txn, mark.request_slot))?;
            match call.close.clone() {
                Some((terms, others)) => branch.session.commit_as_primary(terms, others, mark),
                None if call.is_checked => branch.session.commit_checked(mark),
                None => branch.session.commit(mark),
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
    let result = action(&*context.replica.branches.get(txn)?);
    context.replica.branches.end(txn);
    result.map_err(translate_branch_error)
}

fn decode_query(request: &Bytes) -> Result<FindQuery> {
    wire::read_query(
        v1::FindRequest::decode(request.clone()).map_err(|_| unreadable_message_error("Search"))?,
    )
}

/// Takes the next records of a search, and keeps the rest.
fn next_page(context: &CallContext<'_>, mut rest: Records, records_max: usize) -> Result<Found> {
    let mut records = Vec::new();
    let mut bytes = 0;
    while records.len() < records_max && bytes < RESPONSE_PAGE_BYTES {
        let Some(record) = rest.next().transpose()? else {
            return Ok(Found { records, cursor: None });
        };
        bytes += 128 + record.key.len() + record.document.len_bytes();
        records.push(record);
    }
    let cursor = u64::from_le_bytes(context.shard().env.host.random.array());
    context.replica.branches.store_cursor(cursor, rest, context.router.now_us());
    Ok(Found { records, cursor: Some(cursor) })
}

impl GroupCall for End {
    type Reply = ();
    const NEEDS_LEADER: bool = false;

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        context.replica.branches.end(self.txn);
        Ok(())
    }
}

impl GroupCall for Keep {
    type Reply = ();
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        context.replica.branches.record_heartbeat(&self.txns, context.router.now_us());
        Ok(())
    }
}
