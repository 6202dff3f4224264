//! Lists of operations, and the results of repeated requests.
//!
//! Each group that a request has written to stores its own part of the result, and this part moves with its
//! collection. So the whole result is the sum of what the groups have. A *branch* is the part of a
//! transaction that runs in one group.

use std::sync::Arc;
use std::time::Duration;

use crate::api::engine::Engine;
use crate::api::request::RequestId;
use crate::api::transaction::CommitInfo;
use crate::api::{OperationList, OperationResults};
use crate::embedded::{EmbeddedEngine, idempotency};
use crate::error::{Code, Error, Result};
use crate::limits::RESPONSE_BYTES_MAX;
use crate::multi_raft::rpc::calls::{
    CallContext, DEFAULT_CALL_TIMEOUT, GroupCall, LONG_CALL_TIMEOUT, define_rpc_messages,
};
use crate::multi_raft::rpc::router::{GroupRouter, is_outcome_unknown};
use crate::shard::entry::idempotency::RequestResult;
use crate::shard::prepared::TxnId;
use crate::transaction::TransactionOptions;

define_rpc_messages! {
    /// Executes a list whose collections are all in one group.
    struct RunOperationsCall as "Run" {
        /// The list as JSON.
        operations: String,
        /// Whether the results may lack documents. See [`OperationList::holding_at_most`].
        has_result_size_limit: bool,
        options: TransactionOptions,
        request: Option<RequestId>,
        actor: Option<String>,
    }
    /// Returns the part of a request's result that is in this group.
    struct RequestOutcomeCall as "Outcome" {
        request: RequestId,
        /// Whether no branch may commit this request afterwards.
        should_fence: bool,
        /// A branch to end before the result is read.
        branch_to_end: Option<TxnId>,
    }
}

impl GroupCall for RunOperationsCall {
    type Reply = OperationResults;
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn is_idempotent(&self) -> bool {
        self.request.is_some()
    }

    fn handle(&self, context: &CallContext<'_>) -> Result<OperationResults> {
        let list = OperationList::from_json(&self.operations)?;
        let list = if self.has_result_size_limit {
            list.holding_at_most(RESPONSE_BYTES_MAX)
        } else {
            list
        };
        // The stored result of a request is only complete if all its collections are here.
        let state = context.shard().snapshot();
        if let Some((_, name, _)) =
            list.operations().find(|(_, name, _)| state.by_name(name).is_err())
            && state.missing_collection_error(name).code() == Code::NotLeader
        {
            return Err(state.missing_collection_error(name));
        }
        context.replica.raft.wait_for_announced_commit()?;
        let engine = EmbeddedEngine::with_actor(
            context.database().clone(),
            self.actor.as_deref().map(Arc::from),
        );
        let result = engine.run(&list, self.options, self.request.as_ref());
        // A repeated request reads again without writing.
        let may_be_stale =
            self.request.is_some() && list.operations().any(|(.., document)| document.is_none());
        match &result {
            // Other replicas have agreed to a write, or it has an unknown outcome.
            Ok(results) if results.timestamp.is_some() && !may_be_stale => {}
            Err(error) if is_outcome_unknown(error) => {}
            _ => context.confirm_leadership()?,
        }
        result
    }
}

impl GroupCall for RequestOutcomeCall {
    type Reply = Option<CommitInfo>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let open_txn_branches = &context.replica.open_txn_branches;
        let request_slot = self.request.lane;
        if self.should_fence {
            open_txn_branches.fence(request_slot, context.router.now_us());
        }
        self.branch_to_end.into_iter().for_each(|txn| open_txn_branches.end(txn));
        let still_running_error = || Error::new(Code::Unavailable, "the commit is still running");
        context
            .router
            .poll_until(DEFAULT_CALL_TIMEOUT / 2, || {
                (!open_txn_branches.is_committing(request_slot)).then_some(())
            })
            .ok_or_else(still_running_error)?;
        // A commit with an unknown outcome has ended the epoch, so the leadership is not confirmed then.
        context.linearizable_read(|| {
            let idempotency_key = idempotency::idempotency_key(&self.request, &[]);
            let stored_result = idempotency_key.final_result(context.shard())?;
            let state = context.shard().snapshot();
            let local_part = |stored_result: RequestResult| {
                let is_local = |id| {
                    state
                        .collections
                        .get(id)
                        .is_some_and(|view| view.descriptor.status.is_owned_by_this_group())
                };
                let parts = stored_result
                    .seq_ranges
                    .iter()
                    .filter(|(id, ..)| is_local(id))
                    .copied()
                    .collect();
                idempotency::commit_info_from_stored_result(
                    context.database(),
                    &RequestResult { seq_ranges: parts, ..stored_result },
                )
            };
            stored_result.map(local_part).transpose()
        })
    }
}

impl RequestOutcomeCall {
    /// Returns the whole result. Asks the groups `likely_groups`, or all groups. If one has a part, asks all groups
    /// for theirs.
    pub fn gather_from_groups(
        &self,
        router: &Arc<GroupRouter>,
        likely_groups: Option<&[u32]>,
    ) -> Result<Option<CommitInfo>> {
        let has_part = |groups: &[u32]| {
            Ok(router.broadcast_to_leaders(groups, self)?.iter().any(Option::is_some))
        };
        let is_committed = match likely_groups {
            Some(groups) => has_part(groups)?,
            None => router
                .with_stable_placements(|directory| has_part(&directory.bootstrapped_groups()))?,
        };
        if !is_committed {
            return Ok(None);
        }
        // A group may have been asked before it had prepared its part.
        let parts = router.with_stable_placements(|directory| {
            router.broadcast_to_leaders(&directory.bootstrapped_groups(), self)
        })?;
        Ok(parts.into_iter().flatten().reduce(|mut merged, part| {
            merged.records.extend(part.records);
            // The primary has the earliest time, and times have a fixed width.
            merged.timestamp = merged.timestamp.min(part.timestamp);
            merged
        }))
    }
}
