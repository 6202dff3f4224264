//! Stores the protections that a database requires of its servers: safeguards, such as tokens or backups,
//! that a server must not turn off by accident. The server decides what the record means.

use std::sync::Arc;

use crate::access::{AuditEvent, AuditLog, AuditOutcome};
use crate::backup::restore::PROTECTIONS_RECORD_KEY;
use crate::database::Database;
use crate::document::Document;
use crate::error::Result;
use crate::ledger::LedgerBodySlot;
use crate::shard::commit::admin_op::AdminOp;

impl Database {
    /// The record of the required protections, if there is one.
    pub fn protections(&self) -> Result<Option<Document>> {
        self.check_open()?;
        let state = self.shard.snapshot();
        let record = state.collections[&state.system_collection_id]
            .get(PROTECTIONS_RECORD_KEY.as_bytes(), None)?;
        match record.map(|leaf| leaf.body_slot) {
            Some(LedgerBodySlot::Live { body, .. }) => Document::from_canonical(body).map(Some),
            _ => Ok(None),
        }
    }

    /// The id of the master key, if the folder is encrypted.
    pub fn master_key_id(&self) -> Result<Option<String>> {
        let Some(encryption) = self.host().vfs.encryption() else { return Ok(None) };
        Ok(encryption.folder_keys(self.dir())?.map(|keys| keys.master_key_id.clone()))
    }

    /// Identifies this copy of the database. A restore changes it, and the recovery of a cluster does not.
    pub fn copy_generation(&self) -> u64 {
        let state = self.shard.snapshot();
        state.collections[&state.system_collection_id].descriptor.base_generation()
    }
}

/// Replaces the record of the required protections by `replacement`, unless the stored record differs from
/// `expected`. The audit log gets the `events` first, so that no change takes effect without them.
pub fn store_required_protections(
    database: &Arc<Database>,
    expected: Option<&Document>,
    replacement: &Document,
    events: &[AuditEvent<'_>],
) -> Result<()> {
    database.check_writable()?;
    let admin_op = AdminOp::begin_access_change(&database.shard)?;
    if database.protections()?.as_ref() != expected {
        return Ok(());
    }
    let audit = AuditLog::new(database);
    for event in events {
        audit.record(&AuditEvent { outcome: AuditOutcome::Begun, ..event.clone() })?;
    }
    admin_op.commit_system_record(PROTECTIONS_RECORD_KEY, replacement)?;
    events.iter().try_for_each(|event| audit.record_success(event))
}
