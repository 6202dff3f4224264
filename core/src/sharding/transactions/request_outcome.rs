//! Lists of operations, and the results of repeated requests.
//!
//! Each group that a request has written to stores its own part of the result, and this part moves with its
//! collection. So the whole result is the sum of what the groups have.

use std::sync::Arc;
use std::time::Duration;

use crate::api::engine::Engine;
use crate::api::request::RequestId;
use crate::api::transaction::CommitInfo;
use crate::api::{OperationList, OperationResults};
use crate::embedded::{EmbeddedEngine, idempotency};
use crate::error::{Code, Error, Result};
use crate::limits::RESPONSE_BYTES_MAX;
use crate::shard::entry::idempotency::RequestResult;
use crate::shard::prepared::TxnId;
use crate::sharding::rpc::calls::{
    CallContext, DEFAULT_CALL_TIMEOUT, GroupCall, LONG_CALL_TIMEOUT, messages,
};
use crate::sharding::rpc::router::{GroupRouter, is_unknown};
use crate::transaction::TransactionOptions;

messages! {
    /// Executes a list whose collections are all in one group.
    struct Run {
        /// The list as JSON.
        operations: String,
        /// Whether the results may lack documents. See [`OperationList::holding_at_most`].
        is_limited: bool,
        options: TransactionOptions,
        request: Option<RequestId>,
        actor: Option<String>,
    }
    /// Returns the part of a request's result that is in this group.
    struct Outcome {
        request: RequestId,
        /// Whether no branch may commit this request afterwards.
        fences: bool,
        /// A branch to end before.
        ends: Option<TxnId>,
    }
}

impl GroupCall for Run {
    type Reply = OperationResults;
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn is_idempotent(&self) -> bool {
        self.request.is_some()
    }

    fn handle(&self, context: &CallContext<'_>) -> Result<OperationResults> {
        let list = OperationList::from_json(&self.operations)?;
        let list = if self.is_limited { list.holding_at_most(RESPONSE_BYTES_MAX) } else { list };
        // The stored result of a request is only complete if all its collections are here.
        let state = context.shard().snapshot();
        if let Some((_, name, _)) =
            list.operations().find(|(_, name, _)| state.by_name(name).is_err())
            && state.missing_error(name).code() == Code::NotLeader
        {
            return Err(state.missing_error(name));
        }
        context.replica.raft.catch_up()?;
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
            Err(error) if is_unknown(error) => {}
            _ => context.confirm_leadership()?,
        }
        result
    }
}

impl GroupCall for Outcome {
    type Reply = Option<CommitInfo>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let branches = &context.replica.branches;
        let request_slot = self.request.lane;
        if self.fences {
            branches.fence(request_slot, context.router.now_us());
        }
        self.ends.into_iter().for_each(|txn| branches.end(txn));
        let still_running_error = || Error::new(Code::Unavailable, "the commit is still running");
        context
            .router
            .poll_until(DEFAULT_CALL_TIMEOUT / 2, || {
                (!branches.is_committing(request_slot)).then_some(())
            })
            .ok_or_else(still_running_error)?;
        // A commit with an unknown outcome has ended the epoch, so the leadership is not confirmed then.
        context.linearizable_read(|| {
            let stored_result =
                idempotency::idempotency_key(&self.request, &[]).final_result(context.shard())?;
            let state = context.shard().snapshot();
            let local_part = |stored_result: RequestResult| {
                let is_local = |id| {
                    state
                        .collections
                        .get(id)
                        .is_some_and(|view| view.descriptor.status.is_owned_here())
                };
                let parts =
                    stored_result.parts.iter().filter(|(id, ..)| is_local(id)).copied().collect();
                idempotency::stored_commit(
                    context.database(),
                    &RequestResult { parts, ..stored_result },
                )
            };
            stored_result.map(local_part).transpose()
        })
    }
}

impl Outcome {
    /// Returns the whole result. Asks the groups `likely_groups`, or all groups. If one has a part, asks all groups
    /// for theirs.
    pub fn gather(
        &self,
        router: &Arc<GroupRouter>,
        likely_groups: Option<&[u32]>,
    ) -> Result<Option<CommitInfo>> {
        let has_part =
            |groups: &[u32]| Ok(router.call_all(groups, self)?.iter().any(Option::is_some));
        let is_committed = match likely_groups {
            Some(groups) => has_part(groups)?,
            None => {
                router.without_switches(|directory| has_part(&directory.bootstrapped_groups()))?
            }
        };
        if !is_committed {
            return Ok(None);
        }
        // A group may have been asked before it had prepared its part.
        let parts = router.without_switches(|directory| {
            router.call_all(&directory.bootstrapped_groups(), self)
        })?;
        Ok(parts.into_iter().flatten().reduce(|mut merged, part| {
            merged.records.extend(part.records);
            // The primary has the earliest time, and times have a fixed width.
            merged.timestamp = merged.timestamp.min(part.timestamp);
            merged
        }))
    }
}
