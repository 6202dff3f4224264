//! `verify` with the folder of an auditor: prints the verdict with the findings of the journal, stores that the check
//! was made, and writes the report.

use std::path::Path;

use blockdb::VerifyReport;
use blockdb::proof::assessment::count_with_noun;
use blockdb_audit::monitor::{Audit, AuditCommand, AuditorFolder};

use crate::commands::proofs::verdict;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

/// A verification that has used the folder.
pub struct FolderAudit {
    pub folder: AuditorFolder,
    pub audit: Audit,
}

impl FolderAudit {
    /// Stores the check with the final `report`, which has covered `collection` or all. Writes the page to `report_path`.
    pub fn record(
        &mut self,
        report: &VerifyReport,
        collection: Option<&str>,
        report_path: Option<&Path>,
        output: &Output,
    ) -> CommandResult {
        self.audit.report.clone_from(report);
        let scope = match collection {
            Some(name) => format!("the collection {name:?}"),
            None => "the whole database".to_owned(),
        };
        self.folder.record_check(AuditCommand::Verify, &scope, &report.assessment.headline())?;
        if let Some(path) = report_path {
            crate::files::write(path, self.folder.report_page(&self.audit)?.as_bytes())?;
            print_note(output.format(), &format!("the report is in {}", path.display()));
        }
        Ok(())
    }

    /// Prints the verdict, which begins with what is new.
    pub fn print_verdict(&self, output: &mut Output) -> CommandResult {
        let Audit { report, findings, new_notes, previous_check, .. } = &self.audit;
        let news = previous_check.as_ref().map(|previous| {
            let finding_count = findings.iter().filter(|it| it.is_new).count();
            let counts = [(finding_count, "finding"), (new_notes.len(), "note")];
            let counts = counts.iter().filter(|(count, _)| *count > 0);
            let counts: Vec<_> =
                counts.map(|(count, noun)| count_with_noun(*count as u64, noun)).collect();
            let summary =
                if counts.is_empty() { "no finding".to_owned() } else { counts.join(" and ") };
            format!("{summary} since your last verify, at {}", previous.time)
        });
        verdict::print_with_findings(output, &report.assessment, news, findings)
    }
}
