//! `check` with the folder of an auditor, which remembers the file and the verdict.

use std::cell::Cell;
use std::path::Path;

use blockdb::proof::{Assessment, Reader};
use blockdb::{Code, Reason};
use blockdb_audit::monitor::{AuditCommand, AuditorFolder};

use super::CheckCommand;
use crate::commands::proofs::auditor;
use crate::exit::{CommandFailure, CommandResult};
use crate::output::{Output, print_note};

impl CheckCommand {
    /// Checks the file with the history in `folder`, and stores the check in its journal.
    pub(super) fn check_with_folder(
        &self,
        folder: &AuditorFolder,
        path: &Path,
        output: &mut Output,
    ) -> CommandResult {
        let keys = folder.trusted_keys()?;
        // `memory` is the history that the auditor has verified before.
        let reader = Reader { memory: Some(folder), ..Reader::new(&keys) };
        let headline = Cell::new(None);
        let save_checkpoint = |assessment: &Assessment, note: Option<&str>| {
            headline.set(Some(assessment.headline()));
            note.map_or(Ok(()), |note| folder.save_checkpoint(note))
        };
        let result = self.check_with_reader(reader, &save_checkpoint, path, output);

        let file_name = path.file_name().unwrap_or_default().to_string_lossy();
        let record = |verdict: &str| {
            folder.record_check(AuditCommand::Check, &format!("the file {file_name:?}"), verdict)
        };
        let recorded = match &result {
            Ok(()) => headline.take().map_or(Ok(()), |it| record(&it)),
            Err(CommandFailure::Alarm(error) | CommandFailure::InvalidProof(error)) => {
                let is_failed = error.code() == Code::IntegrityViolation
                    && !matches!(
                        error.reason(),
                        Some(Reason::OtherQuestion | Reason::UnknownSigner)
                    );
                let verdict = if is_failed { "failed" } else { "not proven" };
                folder.record_refused_file(&file_name, error).and_then(|()| record(verdict))
            }
            Err(_) => Ok(()),
        };
        if let Err(error) = recorded {
            let text =
                format!("your folder does not remember this check: {}", error.detail_with_place());
            print_note(output.format(), &text);
        }
        result.map_err(|it| auditor::with_folder_advice(it, folder))
    }
}
