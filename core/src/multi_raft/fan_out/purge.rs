//! Purges dropped collections by name. The directory forgets the group of a dropped collection, so all groups are
//! asked.

use std::sync::Arc;
use std::time::Duration;

use crate::api::operation::collections::DropCollectionResponse;
use crate::collection::descriptor::Tombstone;
use crate::error::Result;
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, LONG_CALL_TIMEOUT, define_rpc_messages,
};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::multi_raft::rpc::wire::{from_json, to_json};
use crate::shard::entry::Actor;

define_rpc_messages! {
    /// Purges the dropped collections with this name. Returns the final state of the last one as JSON.
    struct PurgeDroppedCall as "PurgeDropped" { name: String, actor: Option<String>, }
}

impl GroupCall for PurgeDroppedCall {
    type Reply = Option<String>;
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn is_idempotent(&self) -> bool {
        false
    }

    fn handle(&self, context: &CallContext<'_>) -> Result<Option<String>> {
        let actor = self.actor.as_deref().map(Arc::from);
        let purged = context.database().purge_dropped_locally(&self.name, &actor)?;
        purged.map(|tombstone| to_json(&DropCollectionResponse::from(tombstone))).transpose()
    }
}

impl GroupRouter {
    /// Purges the dropped collections with this name in all groups. Returns the last one of each group.
    pub(in crate::multi_raft) fn purge_dropped(
        self: &Arc<Self>,
        name: &str,
        actor: &Actor,
    ) -> Result<Vec<Tombstone>> {
        let call =
            PurgeDroppedCall { name: name.to_owned(), actor: actor.as_deref().map(str::to_owned) };
        let responses =
            self.broadcast_to_leaders(&self.directory().bootstrapped_groups(), &call)?;
        responses
            .iter()
            .flatten()
            .map(|json| from_json::<DropCollectionResponse>(json).map(Tombstone::from))
            .collect()
    }
}
