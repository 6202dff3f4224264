//! Incremental verification: continues after the leaves that earlier runs have verified. The checker reads and
//! compares, and an [`AuditState`] stores the results.

use super::{LogChecker, SignedLog};
use crate::api::leaves::VerifiedLeaf;
use crate::api::{CollectionInfo, Db};
use crate::error::{Code, Error, Result};
use crate::verify::VerifyReport;
use crate::verify::retention_audit::LogSummary;

/// Leaves that are verified before the progress is stored.
const LEAVES_PER_SAVE: u64 = 1 << 20;

/// What an auditor or a monitor remembers between runs. The newest checkpoints are in the state file of the database's handle.
pub trait AuditState {
    /// Whether the log `origin`, of which the verifier keys have a checkpoint, must still exist.
    fn expects_log(&self, origin: &str) -> bool;

    /// Gets the listed collections, and the origins of the checkpoints that are compared. Returns the names of
    /// the collections to follow.
    fn choose_collections(
        &mut self,
        collections: &[CollectionInfo],
        pinned_origins: Vec<String>,
    ) -> Result<Vec<String>>;

    /// Returns the newest checkpoint of the collection `name`. Verifying it with `db` stores it as the trusted state.
    fn fetch_log(&mut self, db: &Db, name: &str) -> Result<SignedLog> {
        SignedLog::fetch(db, name)
    }

    /// Receives the response to a request for a checkpoint. All responses arrive before the first leaf is read.
    fn on_checkpoint(&mut self, log: Option<&SignedLog>) -> Result<()>;

    /// Decides whether a log may be remembered, for example by its witnesses. Returns false if it is only compared.
    fn should_track(&mut self, log: &SignedLog) -> Result<bool>;

    /// Returns where the reading of a log continues.
    fn resume_position(&mut self, log: &SignedLog) -> Result<ResumePosition>;

    /// Gets the next verified leaves. An empty batch shows that the search for an erasure has made progress.
    fn store_leaves(&mut self, log: &SignedLog, leaves: Vec<VerifiedLeaf>) -> Result<()>;

    /// Judges the new ones among the leaves since the last call. `end_seq` is their end, or `None` if the reading has failed.
    fn save_progress(
        &mut self,
        log: &SignedLog,
        new_leaves: &LogSummary,
        end_seq: Option<u64>,
    ) -> Result<()>;

    /// Gets the outcome for the collection `name`. An error of this call ends the run.
    fn finish_collection(&mut self, name: &str, outcome: Result<&SignedLog>) -> Result<()>;
}

/// Where the reading of a log continues.
#[derive(Clone, Copy, Debug)]
pub struct ResumePosition {
    /// The first leaf that the audit state needs, for example for its copy.
    pub first_seq: u64,
    /// The first leaf that is not judged yet.
    pub first_new_seq: u64,
}

impl SignedLog {
    /// Passes the leaves that `audit_state` lacks to it, and returns the summary of the new ones. `progress` gets the
    /// number of these.
    pub fn read_new_leaves(
        &self,
        audit_state: &mut dyn AuditState,
        progress: &dyn Fn(u64),
    ) -> Result<LogSummary> {
        let ResumePosition { mut first_seq, first_new_seq } = audit_state.resume_position(self)?;
        let size = self.checkpoint().size;
        let mut total_summary = LogSummary::new(&self.name);
        loop {
            let end_seq = size.min(first_seq + LEAVES_PER_SAVE);
            let mut new_leaves = LogSummary::new(&self.name);
            let read_result =
                self.collection().leaves_verified(first_seq, end_seq).and_then(|batches| {
                    for leaves in batches {
                        let leaves = leaves?;
                        for verified_leaf in leaves
                            .iter()
                            .filter(|verified_leaf| verified_leaf.leaf.seq >= first_new_seq)
                        {
                            // The opening of a leaf is the salt and the body that it commits to.
                            new_leaves.add_verified_leaf(
                                &verified_leaf.leaf.as_ref(),
                                verified_leaf.opening.as_ref().map(|(_, body)| body),
                            );
                        }
                        progress(new_leaves.seqs.end.saturating_sub(first_new_seq));
                        audit_state.store_leaves(self, leaves)?;
                    }
                    Ok(())
                });
            // A copy also has the leaves before a failure, so their removals are judged in any case.
            let save_result = audit_state.save_progress(
                self,
                &new_leaves,
                read_result.is_ok().then_some(end_seq),
            );
            read_result.and(save_result)?;
            total_summary.append(new_leaves);
            first_seq = end_seq;
            if first_seq == size {
                return Ok(total_summary);
            }
        }
    }
}

impl LogChecker<'_> {
    /// Compares a log with the pinned checkpoints, and reads its new leaves. Returns their summary.
    pub(super) fn verify_new_leaves(
        &self,
        log: &SignedLog,
        audit_state: &mut dyn AuditState,
        progress: &dyn Fn(u64),
    ) -> Result<LogSummary> {
        let mut report = VerifyReport::default();
        for pinned in self.pinned_checkpoints.iter().filter(|it| it.collection() == log.name) {
            self.check_consistency(pinned, log, &mut report)?;
            if let Some(fault) = report.faults.pop() {
                let error =
                    Error::new(Code::IntegrityViolation, fault.what).with_reason(fault.reason);
                return Err(error.with_context("compared with the checkpoint in your file"));
            }
        }
        if audit_state.should_track(log)? {
            log.read_new_leaves(audit_state, progress)
        } else {
            Ok(LogSummary::new(&log.name))
        }
    }
}
