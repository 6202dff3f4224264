//! Verifies the file with the checkpoint that witnesses have signed.

use super::{ExpectedRoot, KnownKeys};
use crate::error::{Code, Result};
use crate::shard::entry::signed::TreeHead;
use crate::shard::open_collection::cosigned_file;
use crate::shard::state::CollectionView;
use crate::verify::{Fault, Verification, VerifyReport, error_to_fault};

impl Verification<'_> {
    /// Verifies the file of the cosigned checkpoint. Returns the root that it promises. Cosignatures are verified if
    /// the caller has given the keys of their witnesses.
    pub(super) fn cosigned_root(
        &self,
        view: &CollectionView,
        keys: &KnownKeys,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<Option<ExpectedRoot>> {
        // The writer can be ahead of the leaves that are visible here.
        if self.shard.env.has_external_writer {
            return Ok(None);
        }
        let file = cosigned_file::cosigned_file_path(&view.collection.dir);
        let note = match cosigned_file::read(&self.shard.env, &view.collection.dir) {
            Ok(Some(note)) => note,
            Ok(None) => return Ok(None),
            Err(error)
                if error.code() == Code::Corrupt && !self.database.is_unchanged_since_close() =>
            {
                report.not_checked.push(format!(
                    "{}: damaged by a crash; the next cosignature replaces it",
                    file.display()
                ));
                return Ok(None);
            }
            Err(error) => {
                faults.push(error_to_fault(&view.descriptor.name, &file, error)?);
                return Ok(None);
            }
        };
        match self.verify_checkpoint(view, &note.text, keys) {
            Ok(_) => {
                let TreeHead { size, root } = note.tree_head;
                Ok(Some(ExpectedRoot::new("the cosigned checkpoint", file, size, root)))
            }
            Err(_) if keys.are_recorded_keys_unreadable && !keys.are_from_caller => Ok(None),
            Err(error) => {
                faults.push(Fault::invalid_signature(view, file, &error));
                Ok(None)
            }
        }
    }
}
