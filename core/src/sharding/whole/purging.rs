//! Purges dropped collections by name. The directory forgets the group of a dropped collection, so all groups are
//! asked.

use std::sync::Arc;
use std::time::Duration;

use crate::api::operation::collections::Dropped;
use crate::collection::descriptor::Tombstone;
use crate::error::Result;
use crate::shard::entry::Actor;
use crate::sharding::messages::calls::{Call, CallContext, LONG, messages};
use crate::sharding::messages::hub::Hub;
use crate::sharding::messages::wire::{from_json, to_json};

messages! {
    /// Purges the dropped collections with this name. Returns the final state of the last one as JSON.
    struct PurgeDropped { name: String, actor: Option<String>, }
}

impl Call for PurgeDropped {
    type Reply = Option<String>;
    const WITHIN: Duration = LONG;

    fn can_repeat(&self) -> bool {
        false
    }

    fn answer(&self, at: &CallContext<'_>) -> Result<Option<String>> {
        let actor = self.actor.as_deref().map(Arc::from);
        let purged = at.database().purge_own_dropped(&self.name, &actor)?;
        purged.map(|tombstone| to_json(&Dropped::from(tombstone))).transpose()
    }
}

impl Hub {
    /// Purges the dropped collections with this name in all groups. Returns the last one of each group.
    pub(in crate::sharding) fn purge_dropped(
        self: &Arc<Self>,
        name: &str,
        actor: &Actor,
    ) -> Result<Vec<Tombstone>> {
        let call =
            PurgeDropped { name: name.to_owned(), actor: actor.as_deref().map(str::to_owned) };
        let parts = self.call_all(&self.directory().founded(), &call)?;
        parts.iter().flatten().map(|json| from_json::<Dropped>(json).map(Tombstone::from)).collect()
    }
}
