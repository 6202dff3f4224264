//! Reports which collections a run has read, and why it could not read the others.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    CaughtUpLog, LogChecker, SERVER_FAULT_FILE_NAME, SignedLog, is_hidden_collection_error,
};
use crate::api::engine::Progress;
use crate::collection::{
    CollectionDescriptor, CollectionId, CollectionStatus, SYSTEM_COLLECTION_NAME,
};
use crate::error::{Code, Reason, Result};
use crate::proof::{CheckStatus, Checkpoint, LeafKind, VerifiedCheckpoint};
use crate::sorting::SizeOptimizedSort;
use crate::verify::evidence::{VERIFIER_KEY_ARGUMENT_NAME, VerifiedClaim};
use crate::verify::retention_audit::{AdminLeaf, LogSummary, RetentionEvent};
use crate::verify::{Fault, Interrupted, VerifyReport};

/// What a run has learned about the collections.
#[derive(Default)]
pub(super) struct RunFindings {
    /// The collections on which it reports.
    pub requested_names: BTreeSet<String>,
    /// The checkpoints of the logs that were read.
    pub checkpoints: Vec<(String, Checkpoint)>,
    /// The collections that are live by the signed system collections.
    pub live_collection_names: BTreeSet<String>,
    /// A sentence about each name that was dropped.
    pub drop_descriptions: BTreeMap<String, String>,
    /// The number of leaves in the logs that were read.
    pub leaves_done: u64,
    /// The number of leaves in all logs of the run.
    pub leaves_total: u64,
}

impl LogChecker<'_> {
    /// Verifies one collection, and reports why if that is impossible.
    pub(super) fn report_collection(
        &self,
        name: &str,
        caught_up: Option<CaughtUpLog>,
        findings: &mut RunFindings,
        report: &mut VerifyReport,
        progress: Progress<'_>,
    ) -> Result<()> {
        let claims_on_collection = || self.claims.iter().filter(|it| it.collection() == name);
        if report.interrupted.is_some() {
            report
                .not_checked
                .push(format!("{name}: the run was interrupted before this collection"));
            return Ok(());
        }
        if self.keys.caller_lacks_key_for(name) {
            report.assessment.add_warning(
                "signature",
                CheckStatus::Open,
                format!("{name:?} was not read: no verifier key covers it"),
            );
            return Ok(());
        }
        let caught_up = match caught_up {
            Some(caught_up) => Ok(Some(caught_up)),
            None => self
                .fetch_signed_log(name, report)
                .map(|log| log.map(|log| CaughtUpLog { log, new_leaves: LogSummary::new(name) })),
        };
        let read_result = caught_up.and_then(|caught_up| {
            let Some(CaughtUpLog { log, new_leaves }) = caught_up else { return Ok(()) };
            let summary = self.verify_collection(
                &log,
                new_leaves,
                report,
                &findings.log_progress_callback(&log, progress),
            )?;
            findings.leaves_done += log.checkpoint().size;
            findings.checkpoints.push((name.to_owned(), log.checkpoint().clone()));
            findings.record_descriptors(&summary, report)
        });
        // Decide whether an error is a fault, a gap in the report, or the end of the run.
        let Err(error) = read_result else { return Ok(()) };
        let is_requested_by_name = self.options.collection.is_some();
        match error.code() {
            _ if self.options.is_stopped() => {
                let from_block = self.options.from_block.unwrap_or(0);
                report.interrupted = Some(Interrupted { collection: name.to_owned(), from_block });
            }
            Code::IntegrityViolation | Code::Corrupt => {
                let collection = Some(name.to_owned());
                let reason = error.reason();
                report.faults.push(Fault {
                    collection,
                    reason,
                    ..Fault::new(SERVER_FAULT_FILE_NAME, error.detail_with_place())
                });
            }
            _ if is_requested_by_name && claims_on_collection().next().is_none() => {
                return Err(error);
            }
            // Only a user with the permission `audit` sees the reserved collections.
            _ if is_hidden_collection_error(&error)
                && name.starts_with('_')
                && claims_on_collection().next().is_none() =>
            {
                let text = format!(
                    "{name:?} was not read, so hidden and dropped collections can go unnoticed: {}",
                    error.detail()
                );
                report.assessment.add_warning("records", CheckStatus::Open, text);
            }
            Code::CollectionNotFound
                if claims_on_collection().next().is_some()
                    && !findings.live_collection_names.contains(name) =>
            {
                match findings.drop_descriptions.get(name) {
                    Some(drop_description) => {
                        let description = format!(
                            "{drop_description}, and a server does not send such a log; verify its folder or a backup"
                        );
                        report.add_not_compared(name, description, false);
                    }
                    // Only a system collection shows that it was not dropped.
                    None if findings
                        .checkpoints
                        .iter()
                        .any(|(name, _)| name == SYSTEM_COLLECTION_NAME) =>
                    {
                        report
                            .faults
                            .extend(claims_on_collection().map(VerifiedClaim::missing_log_fault))
                    }
                    None => report.add_not_compared(
                        name,
                        "the server does not show this collection".to_owned(),
                        false,
                    ),
                }
            }
            // The user may be limited to other collections.
            Code::PermissionDenied
                if claims_on_collection().next().is_none()
                    && self.run_db.collections(name)?.iter().all(|it| it.name != name) =>
            {
                report.assessment.add_warning(
                    "records",
                    CheckStatus::Open,
                    format!("{name:?} was not read: {}", error.detail()),
                );
            }
            _ => {
                let mut description = format!("its log could not be read: {}", error.detail());
                if is_hidden_collection_error(&error) && claims_on_collection().next().is_some() {
                    description +=
                        "; if your token is only for some collections, keep only their checkpoints";
                }
                report.add_not_compared(name, description, false)
            }
        }
        Ok(())
    }

    /// A new checkpoint of a collection. Adds a fault and returns `None` if the keys have not signed it.
    fn fetch_signed_log(&self, name: &str, report: &mut VerifyReport) -> Result<Option<SignedLog>> {
        let note = self.run_db.collection(name).checkpoint()?;
        if let Err(error) = VerifiedCheckpoint::verify(&note, self.run_db.trust.keys()) {
            let fault = Fault::new(
                VERIFIER_KEY_ARGUMENT_NAME,
                format!("invalid signature: {}", error.detail()),
            );
            report.faults.push(Fault {
                collection: Some(name.to_owned()),
                reason: Some(Reason::InvalidSignature),
                ..fault
            });
            return Ok(None);
        }
        report.assess_checkpoint(self.options, &note);
        let observed = self.run_db.collection(name).verify_checkpoint(&note)?;
        Ok(Some(SignedLog { db: self.run_db.clone(), name: name.to_owned(), observed }))
    }
}

impl RunFindings {
    /// Turns the number of leaves that were read of the next `log` into the progress of the run.
    pub fn log_progress_callback<'p>(
        &self,
        log: &SignedLog,
        run_progress: Progress<'p>,
    ) -> impl Fn(u64) + use<'p> {
        let leaves_done = self.leaves_done;
        let total = self.leaves_total.max(leaves_done.saturating_add(log.checkpoint().size));
        move |read_count| run_progress(leaves_done + read_count, total)
    }

    /// Ends the report.
    pub fn finish(&self, report: &mut VerifyReport) {
        let is_user_collection = |name: &String| !name.starts_with('_');
        let has_no_user_collection = self.requested_names.iter().any(is_user_collection)
            && !self.checkpoints.iter().any(|(name, _)| is_user_collection(name));
        if (self.checkpoints.is_empty() || has_no_user_collection) && report.is_clean() {
            report.add_not_compared(
                SERVER_FAULT_FILE_NAME,
                "no collection could be read".to_owned(),
                false,
            );
        }
        report.collections.size_optimized_sort_by(|a, b| a.name.cmp(&b.name));
        let unchecked = "the tables, indexes and dropped collections of the server, which only the server itself can read and verify";
        report.not_checked.push(unchecked.to_owned());
    }

    /// Notes the collections that a system collection describes, each by the first descriptor of its present state.
    fn record_descriptors(
        &mut self,
        summary: &LogSummary,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let mut descriptors: BTreeMap<CollectionId, (CollectionDescriptor, &AdminLeaf)> =
            BTreeMap::new();
        for admin_leaf in summary.admin_leaves_of(LeafKind::Record) {
            let descriptor = CollectionDescriptor::from_document(&admin_leaf.document()?)?;
            if descriptors
                .get(&descriptor.id)
                .is_none_or(|(known, _)| known.status != descriptor.status)
            {
                descriptors.insert(descriptor.id, (descriptor, admin_leaf));
            }
        }
        descriptors.into_values().for_each(|(descriptor, admin_leaf)| {
            self.record_status(descriptor, admin_leaf, report)
        });
        Ok(())
    }

    /// Notes the last state of a collection in a system collection.
    fn record_status(
        &mut self,
        descriptor: CollectionDescriptor,
        admin_leaf: &AdminLeaf,
        report: &mut VerifyReport,
    ) {
        if descriptor.status == CollectionStatus::Live {
            self.live_collection_names.insert(descriptor.name);
        } else if matches!(descriptor.status, CollectionStatus::Dropped | CollectionStatus::Purged)
        {
            let event = RetentionEvent::of_drop_leaf(&descriptor, admin_leaf);
            report.assessment.add_warning("drops", CheckStatus::Open, event.text.as_str());
            self.drop_descriptions.insert(descriptor.name.clone(), event.text.clone());
            report.events.push((descriptor.name, event));
        }
    }
}
