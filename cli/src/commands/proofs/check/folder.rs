//! `check` with the folder of an auditor, which remembers the file and the verdict.

use std::cell::Cell;
use std::path::Path;

use blockdb::proof::{Assessment, Reader, VerifierKeys};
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
        let headline = Cell::new(None);
        let save_checkpoint = |assessment: &Assessment, note: &str| {
            headline.set(Some(assessment.headline()));
            folder.save_if_unplaced(note)?;
            let is_of_verified_history =
                assessment.is_proven() && assessment.warnings().all(|it| it.topic != "history");
            if is_of_verified_history { folder.save_checkpoint(note) } else { Ok(()) }
        };
        let mut check = |keys: &VerifierKeys| {
            let reader = Reader { memory: Some(folder), ..Reader::new(keys) };
            self.check_with_reader(reader, &save_checkpoint, path, output)
        };
        let keys = folder.trusted_keys()?;
        let mut result = check(&keys);
        // A restore can explain another history. A round names it, and follows a log that has lost no record.
        if let Err(CommandFailure::AlarmWithAdvice(error) | CommandFailure::InvalidProof(error)) =
            &result
            && error.reason() == Some(Reason::OtherHistory)
        {
            folder.verify_new_entries()?;
            let new_keys = folder.trusted_keys()?;
            if path.is_file() && new_keys.to_string() != keys.to_string() {
                result = check(&new_keys);
            }
        }

        let file_name = path.file_name().unwrap_or_default().to_string_lossy();
        let record = |verdict: &str| {
            folder.record_check(AuditCommand::Check, &format!("the file {file_name:?}"), verdict)
        };
        let recorded = match &result {
            Ok(()) => headline.take().map_or(Ok(()), |it| record(&it)),
            Err(CommandFailure::AlarmWithAdvice(error) | CommandFailure::InvalidProof(error)) => {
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
