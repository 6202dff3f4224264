//! Carries the file of erasures from the operator to the node that continues a group. It is a record of group 0, so
//! the recovery can be repeated after a crash.

use crate::database::Database;
use crate::document::{Document, Object};
use crate::erasure::erasure_file::ErasureFile;
use crate::error::{Code, Error, Result};
use crate::shard::commit::admin_op::AdminOp;

/// The record of the system collection with the file that the last such recovery was given.
const RECORD_KEY: &str = "recovery/erasures";
const TEXT_FIELD: &str = "text";

/// The file of erasures of a recovery, in this replica of group 0.
#[derive(Debug)]
pub struct RecoveryErasureFile<'a>(pub &'a Database);

impl RecoveryErasureFile<'_> {
    /// Fails unless `text` is a file of erasures of this database.
    pub fn check(&self, text: &str) -> Result<()> {
        ErasureFile::for_recovery(text, self.0.shard.env.system_collection_id).map(drop)
    }

    /// Records a file. This node must lead group 0.
    pub(super) fn store_file(&self, text: &str) -> Result<()> {
        self.check(text)?;
        let admin_op = AdminOp::begin(&self.0.shard)?;
        if self.recorded_text()?.as_deref() == Some(text) {
            return Ok(());
        }
        admin_op.commit_system_record(
            RECORD_KEY,
            &Document::from_value(&Object::from_iter([(TEXT_FIELD, text)]))?,
        )
    }

    /// Returns the recorded file.
    pub(in crate::multi_raft) fn read(&self) -> Result<String> {
        let missing_error =
            || Error::new(Code::Corrupt, "_system lacks the file of erasures of the recovery");
        self.recorded_text()?.ok_or_else(missing_error)
    }

    fn recorded_text(&self) -> Result<Option<String>> {
        let state = self.0.shard.snapshot();
        let record =
            state.collections[&state.system_collection_id].get(RECORD_KEY.as_bytes(), None)?;
        let Some(body) = record.and_then(|leaf| leaf.body()) else { return Ok(None) };
        Ok(Document::from_canonical(body)?.text(TEXT_FIELD)?.map(str::to_owned))
    }
}
