//! Decides whether the client or the server verifies the database.

use crate::api::db::Db;
use crate::error::Result;
use crate::host::suspension;
use crate::verify::verdict::ReportSource;
use crate::verify::{VerifyOptions, VerifyReport};

impl Db {
    /// [`Db::verify`] for a client. If the caller supplies no keys or evidence, the server verifies its own files, and
    /// the report is its claim.
    pub(crate) fn verify_server(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        if options.has_caller_evidence() {
            // A call that ran again would read everything again.
            return suspension::run_blocking(|| {
                crate::checker::LogChecker::verify(self, options, None, progress)
            });
        }
        let mut report = self.verify_at_file_owner(options, progress)?;
        // The owner of a shared folder is a process of the same user, which has read the caller's own files.
        let source = if self.engine.shared_folder().is_some() {
            ReportSource::LocalFiles
        } else {
            ReportSource::Server
        };
        report.set_assessment(options, source)?;
        Ok(report)
    }
}
