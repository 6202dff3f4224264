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
use crate::embedded::{Embedded, named};
use crate::error::{Code, Error, Result};
use crate::limits::ANSWER_BYTES_MAX;
use crate::shard::entry::requests::Answer;
use crate::shard::prepared::TxnId;
use crate::sharding::messages::calls::{Call, CallContext, LONG, USUAL, messages};
use crate::sharding::messages::hub::{Hub, is_unknown};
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

impl Call for Run {
    type Reply = OperationResults;
    const WITHIN: Duration = LONG;

    fn can_repeat(&self) -> bool {
        self.request.is_some()
    }

    fn answer(&self, at: &CallContext<'_>) -> Result<OperationResults> {
        let list = OperationList::from_json(&self.operations)?;
        let list = if self.is_limited { list.holding_at_most(ANSWER_BYTES_MAX) } else { list };
        // The stored result of a request is only complete if all its collections are here.
        let state = at.shard().snapshot();
        if let Some((_, name, _)) =
            list.operations().find(|(_, name, _)| state.by_name(name).is_err())
            && state.missing(name).code() == Code::NotLeader
        {
            return Err(state.missing(name));
        }
        at.replica.lead.catch_up()?;
        let engine = Embedded::by(at.database().clone(), self.actor.as_deref().map(Arc::from));
        let done = engine.run(&list, self.options, self.request.as_ref());
        // A repeated request reads again without writing.
        let may_be_old =
            self.request.is_some() && list.operations().any(|(.., document)| document.is_none());
        match &done {
            // Other replicas have agreed to a write, or it has an unknown outcome.
            Ok(results) if results.timestamp.is_some() && !may_be_old => {}
            Err(error) if is_unknown(error) => {}
            _ => at.confirm()?,
        }
        done
    }
}

impl Call for Outcome {
    type Reply = Option<CommitInfo>;

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        let branches = &at.replica.branches;
        let lane = self.request.lane;
        if self.fences {
            branches.fence(lane, at.hub.now_us());
        }
        self.ends.into_iter().for_each(|txn| branches.end(txn));
        let running = || Error::new(Code::Unavailable, "the commit is still running");
        at.hub
            .wait(USUAL / 2, || (!branches.is_committing(lane)).then_some(()))
            .ok_or_else(running)?;
        // A commit with an unknown outcome has ended the epoch, so the leadership is not confirmed then.
        at.newest(|| {
            let answer = named::mark(&self.request, &[]).final_answer(at.shard())?;
            let state = at.shard().snapshot();
            let own = |answer: Answer| {
                let is_own = |id| {
                    state.collections.get(id).is_some_and(|view| view.descriptor.status.is_own())
                };
                let parts = answer.parts.iter().filter(|(id, ..)| is_own(id)).copied().collect();
                named::commit_of(at.database(), &Answer { parts, ..answer })
            };
            answer.map(own).transpose()
        })
    }
}

impl Outcome {
    /// Returns the whole result. Asks the groups `likely_groups`, or all groups. If one has a part, asks all groups
    /// for theirs.
    pub fn gather(&self, hub: &Arc<Hub>, likely: Option<&[u32]>) -> Result<Option<CommitInfo>> {
        let has_part = |groups: &[u32]| Ok(hub.call_all(groups, self)?.iter().any(Option::is_some));
        let is_committed = match likely {
            Some(groups) => has_part(groups)?,
            None => hub.without_switches(|directory| has_part(&directory.founded()))?,
        };
        if !is_committed {
            return Ok(None);
        }
        // A group may have been asked before it had prepared its part.
        let parts = hub.without_switches(|directory| hub.call_all(&directory.founded(), self))?;
        Ok(parts.into_iter().flatten().reduce(|mut whole, part| {
            whole.records.extend(part.records);
            // The primary has the earliest time, and times have a fixed width.
            whole.timestamp = whole.timestamp.min(part.timestamp);
            whole
        }))
    }
}
