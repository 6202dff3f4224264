//! Purges dropped collections by name. The directory forgets the group of a dropped collection, so all groups are
//! asked.

use std::sync::Arc;
use std::time::Duration;

use crate::api::operation::collections::Dropped;
use crate::collection::descriptor::Tombstone;
use crate::error::Result;
use crate::shard::entry::Actor;
use crate::sharding::rpc::calls::{CallContext, GroupCall, LONG_CALL_TIMEOUT, messages};
use crate::sharding::rpc::router::GroupRouter;
use crate::sharding::rpc::wire::{from_json, to_json};

messages! {
    /// Purges the dropped collections with this name. Returns the final state of the last one as JSON.
    struct PurgeDropped { name: String, actor: Option<String>, }
}

impl GroupCall for PurgeDropped {
    type Reply = Option<String>;
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn is_idempotent(&self) -> bool {
        false
    }

    fn handle(&self, context: &CallContext<'_>) -> Result<Option<String>> {
        let actor = self.actor.as_deref().map(Arc::from);
        let purged = context.database().purge_dropped_locally(&self.name, &actor)?;
        purged.map(|tombstone| to_json(&Dropped::from(tombstone))).transpose()
    }
}

impl GroupRouter {
    /// Purges the dropped collections with this name in all groups. Returns the last one of each group.
    pub(in crate::sharding) fn purge_dropped(
        self: &Arc<Self>,
        name: &str,
        actor: &Actor,
    ) -> Result<Vec<Tombstone>> {
        let call =
            PurgeDropped { name: name.to_owned(), actor: actor.as_deref().map(str::to_owned) };
        let parts = self.call_all(&self.directory().bootstrapped_groups(), &call)?;
        parts.iter().flatten().map(|json| from_json::<Dropped>(json).map(Tombstone::from)).collect()
    }
}
