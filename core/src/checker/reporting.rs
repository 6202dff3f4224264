//! Reports which collections a run has read, and why it could not read the others.

use std::collections::{BTreeMap, BTreeSet};

use super::{CaughtUpLog, LogChecker, SERVER_FILE_NAME, SignedLog, is_hidden};
use crate::api::engine::Progress;
use crate::collection::{CollectionId, CollectionStatus, Descriptor, SYSTEM_NAME};
use crate::document::Timestamp;
use crate::error::{Code, Reason, Result};
use crate::proof::{Checkpoint, LeafKind, Standing, VerifiedCheckpoint};
use crate::sorting::ColdSort;
use crate::verify::evidence::{ARG_VERIFIER_KEY, VerifiedClaim};
use crate::verify::retention_audit::{AdminLeaf, LogSummary};
use crate::verify::{Fault, Interrupted, VerifyReport};

/// What a run has learned about the collections.
#[derive(Default)]
pub(super) struct RunFindings {
    /// The collections on which it reports.
    pub requested: BTreeSet<String>,
    /// The checkpoints of the logs that were read.
    pub checkpoints: Vec<(String, Checkpoint)>,
    /// The collections that are live by the signed system collections.
    pub live: BTreeSet<String>,
    /// A sentence about each name that was dropped.
    pub dropped: BTreeMap<String, String>,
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
        let claims = || self.claims.iter().filter(|it| it.collection() == name);
        if report.interrupted.is_some() {
            report
                .not_checked
                .push(format!("{name}: the run was interrupted before this collection"));
            return Ok(());
        }
        if self.keys.excludes(name) {
            report.assessment.mention(
                "signature",
                Standing::Open,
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
        let read = caught_up.and_then(|caught_up| {
            let Some(CaughtUpLog { log, new_leaves }) = caught_up else { return Ok(()) };
            let tally = self.verify_collection(
                &log,
                new_leaves,
                report,
                &findings.progress(&log, progress),
            )?;
            findings.leaves_done += log.checkpoint().size;
            findings.checkpoints.push((name.to_owned(), log.checkpoint().clone()));
            findings.record_descriptors(&tally, report)
        });
        // Decide whether an error is a fault, a gap in the report, or the end of the run.
        let Err(error) = read else { return Ok(()) };
        let is_named = self.options.collection.is_some();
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
                    ..Fault::new(SERVER_FILE_NAME, error.detail_with_place())
                });
            }
            _ if is_named && claims().next().is_none() => return Err(error),
            // Only a user with the permission `audit` sees the reserved collections.
            _ if is_hidden(&error) && name.starts_with('_') && claims().next().is_none() => {
                let text = format!(
                    "{name:?} was not read, so hidden and dropped collections can go unnoticed: {}",
                    error.detail()
                );
                report.assessment.mention("records", Standing::Open, text);
            }
            Code::CollectionNotFound
                if claims().next().is_some() && !findings.live.contains(name) =>
            {
                match findings.dropped.get(name) {
                    Some(dropped) => {
                        let what = format!(
                            "{dropped}, and a server does not send such a log; verify its folder or a backup"
                        );
                        report.add_not_compared(name, what, false);
                    }
                    // Only a system collection shows that it was not dropped.
                    None if findings.checkpoints.iter().any(|(name, _)| name == SYSTEM_NAME) => {
                        report.faults.extend(claims().map(VerifiedClaim::missing_log_fault))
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
                if claims().next().is_none()
                    && self.db.collections(name)?.iter().all(|it| it.name != name) =>
            {
                report.assessment.mention(
                    "records",
                    Standing::Open,
                    format!("{name:?} was not read: {}", error.detail()),
                );
            }
            _ => {
                let mut what = format!("its log could not be read: {}", error.detail());
                if is_hidden(&error) && claims().next().is_some() {
                    what +=
                        "; if your token is only for some collections, keep only their checkpoints";
                }
                report.add_not_compared(name, what, false)
            }
        }
        Ok(())
    }

    /// A new checkpoint of a collection. Adds a fault and returns `None` if the keys have not signed it.
    fn fetch_signed_log(&self, name: &str, report: &mut VerifyReport) -> Result<Option<SignedLog>> {
        let note = self.db.collection(name).checkpoint()?;
        if let Err(error) = VerifiedCheckpoint::verify(&note, self.db.trust.keys()) {
            let fault =
                Fault::new(ARG_VERIFIER_KEY, format!("invalid signature: {}", error.detail()));
            report.faults.push(Fault {
                collection: Some(name.to_owned()),
                reason: Some(Reason::InvalidSignature),
                ..fault
            });
            return Ok(None);
        }
        report.assess_checkpoint(self.options, &note);
        let observed = self.db.collection(name).verify_checkpoint(&note)?;
        Ok(Some(SignedLog { db: self.db.clone(), name: name.to_owned(), observed }))
    }
}

impl RunFindings {
    /// Turns the number of leaves that were read of the next `log` into the progress of the run.
    pub fn progress<'p>(&self, log: &SignedLog, progress: Progress<'p>) -> impl Fn(u64) + use<'p> {
        let done = self.leaves_done;
        let total = self.leaves_total.max(done.saturating_add(log.checkpoint().size));
        move |read| progress(done + read, total)
    }

    /// Ends the report.
    pub fn finish(&self, report: &mut VerifyReport) {
        let is_user_collection = |name: &String| !name.starts_with('_');
        let lacks_all = self.requested.iter().any(is_user_collection)
            && !self.checkpoints.iter().any(|(name, _)| is_user_collection(name));
        if (self.checkpoints.is_empty() || lacks_all) && report.is_clean() {
            report.add_not_compared(
                SERVER_FILE_NAME,
                "no collection could be read".to_owned(),
                false,
            );
        }
        report.collections.cold_sort_by(|a, b| a.name.cmp(&b.name));
        let unchecked = "the tables, indexes and dropped collections of the server, which only the server itself can read and verify";
        report.not_checked.push(unchecked.to_owned());
    }

    /// Notes the collections that a system collection describes, each by the first descriptor of its present state.
    fn record_descriptors(&mut self, tally: &LogSummary, report: &mut VerifyReport) -> Result<()> {
        let mut descriptors: BTreeMap<CollectionId, (Descriptor, &AdminLeaf)> = BTreeMap::new();
        for admin_leaf in tally.admin_leaves_of(LeafKind::Record) {
            let descriptor = Descriptor::from_document(&admin_leaf.document()?)?;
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
        descriptor: Descriptor,
        admin_leaf: &AdminLeaf,
        report: &mut VerifyReport,
    ) {
        let Descriptor { name, status, tombstone, .. } = descriptor;
        if status == CollectionStatus::Live {
            self.live.insert(name);
        } else if matches!(status, CollectionStatus::Dropped | CollectionStatus::Purged) {
            let by =
                admin_leaf.actor.as_ref().map(|actor| format!(" by {actor:?}")).unwrap_or_default();
            let at = Timestamp::from_micros(admin_leaf.time_us);
            let verb = status.as_str();
            let size = tombstone.map_or(0, |descriptor| descriptor.size);
            let text = format!(
                "the collection {name:?} was {verb} at {at}{by}, with {size} entries in its log"
            );
            report.assessment.mention("drops", Standing::Open, text.as_str());
            self.dropped.insert(name, text);
        }
    }
}
