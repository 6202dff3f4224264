//! Ends the replication to a follower that stays so far behind that the leader cannot delete its log.
//!
//! openraft deletes no entry while it is still to be sent to a follower that responds. A follower that applies more
//! slowly than clients write would therefore make the leader's log grow without limit, and keep erased documents in it.
//! After an error, openraft deletes the entries. The follower then copies the ledgers, like a node that was stopped.

use std::time::Duration;

use futures_util::stream::StreamExt;
use openraft::errors::{RPCError, Unreachable};
use openraft::type_config::TypeConfigExt;

use crate::raft::log::reader::RaftLogReadHandle;
use crate::raft::network_adapter::AppendResponses;
use crate::raft::types::GroupTypeConfig;

/// How long a follower may lack entries that are to be deleted. One that catches up is spared a copy of all data.
const PURGE_DELAY_MAX: Duration = Duration::from_secs(10);

/// Replaces the `responses` of a follower by errors when it has delayed the deletion of entries of `log` for too long.
/// This is safe, because Raft tolerates lost responses.
pub(in crate::raft) fn fail_if_too_far_behind<C: GroupTypeConfig>(
    responses: AppendResponses<'_, C>,
    log: RaftLogReadHandle,
) -> AppendResponses<'_, C> {
    let mut deadline = None;
    Box::pin(responses.map(move |response| {
        let Ok(Ok(Some(matched))) = response else { return response };
        if log.last_purged_or_scheduled().is_none_or(|purged| purged.index <= matched.index) {
            deadline = None;
        } else if C::now() > *deadline.get_or_insert_with(|| C::now() + PURGE_DELAY_MAX) {
            let detail = "the node lacks entries that the leader has to delete";
            return Err(RPCError::Unreachable(Unreachable::from_string(detail)));
        }
        response
    }))
}
