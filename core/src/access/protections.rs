//! Stores the protections that a database requires of its servers. The server decides what the record means.

use std::sync::Arc;

use crate::access::{AuditLog, Event, Outcome};
use crate::backup::restore::PROTECTIONS_KEY;
use crate::database::Database;
use crate::document::Document;
use crate::error::Result;
use crate::ledger::Slot;
use crate::shard::commit::acts::Act;

impl Database {
    /// The record of the required protections, if there is one.
    pub fn protections(&self) -> Result<Option<Document>> {
        self.check_open()?;
        let state = self.shard.snapshot();
        let found = state.collections[&state.system].get(PROTECTIONS_KEY.as_bytes(), None)?;
        match found.map(|leaf| leaf.slot) {
            Some(Slot::Live { body, .. }) => Document::from_canonical(body).map(Some),
            _ => Ok(None),
        }
    }

    /// The id of the master key, if the folder is encrypted.
    pub fn master_key_id(&self) -> Result<Option<String>> {
        let Some(encryption) = self.host().vfs.encryption() else { return Ok(None) };
        Ok(encryption.keys(self.dir())?.map(|keys| keys.master.clone()))
    }

    /// Identifies this copy of the database. A restore changes it, and the recovery of a cluster does not.
    pub fn lineage(&self) -> u64 {
        let state = self.shard.snapshot();
        state.collections[&state.system].descriptor.lineage()
    }
}

/// Replaces the record of the required protections by `next`, unless it has changed since the caller has `read` it. The audit log
/// gets the `events` first, so that no change takes effect without them.
pub fn record_protections(
    database: &Arc<Database>,
    read: Option<&Document>,
    next: &Document,
    events: &[Event<'_>],
) -> Result<()> {
    database.check_writable()?;
    let act = Act::begin_access(&database.shard)?;
    if database.protections()?.as_ref() != read {
        return Ok(());
    }
    let audit = AuditLog::new(database);
    for event in events {
        audit.note(&Event { outcome: Outcome::Begun, ..event.clone() })?;
    }
    act.record_system(PROTECTIONS_KEY, next)?;
    events.iter().try_for_each(|event| audit.note_done(event))
}
