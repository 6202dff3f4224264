//! Verifies the file with the checkpoint that witnesses have signed.

use super::{KnownKeys, Promise};
use crate::error::{Code, Result};
use crate::shard::entry::signed::Signed;
use crate::shard::open_collection::cosigned;
use crate::shard::state::View;
use crate::verify::{Fault, Verification, VerifyReport, of_error};

impl Verification<'_> {
    /// Verifies the file of the cosigned checkpoint. Returns the root that it promises. Cosignatures are verified if
    /// the caller has given the keys of their witnesses.
    pub(super) fn cosigned_promise(
        &self,
        view: &View,
        keys: &KnownKeys,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<Option<Promise>> {
        // The writer can be ahead of the leaves that are visible here.
        if self.shard.env.beside_writer {
            return Ok(None);
        }
        let file = cosigned::path(&view.collection.dir);
        let note = match cosigned::read(&self.shard.env, &view.collection.dir) {
            Ok(Some(note)) => note,
            Ok(None) => return Ok(None),
            Err(error) if error.code() == Code::Corrupt && !self.database.is_untouched() => {
                report.not_checked.push(format!(
                    "{}: damaged by a crash; the next cosignature replaces it",
                    file.display()
                ));
                return Ok(None);
            }
            Err(error) => {
                faults.push(of_error(&view.descriptor.name, &file, error)?);
                return Ok(None);
            }
        };
        match self.verified(view, &note.text, keys) {
            Ok(_) => {
                let Signed { size, root } = note.signed;
                Ok(Some(Promise::new("the cosigned checkpoint", file, size, root)))
            }
            Err(_) if keys.unreadable && !keys.are_pinned => Ok(None),
            Err(error) => {
                faults.push(Fault::of_signature(view, file, &error));
                Ok(None)
            }
        }
    }
}
