//! [`Db::verify`] decides who checks what. The caller's keys, checkpoints, receipts and completeness proofs
//! are always checked in the caller's process, so a server never gets them.

use super::Db;
use crate::api::operation::database::VerifyDatabase;
use crate::api::operation::{self, OperationControl};
use crate::api::witnessed::{WitnessWait, cosigning_time};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::proof::{CheckStatus, Checkpoint, Note, VerifierKeys};
use crate::verify::verdict::ReportSource;
use crate::verify::{VerifyOptions, VerifyReport};

impl Db {
    /// Re-hashes all data and compares the result with the stored hashes. `progress` is called with the number of leaves verified so
    /// far and the total.
    ///
    /// A server verifies its own files, and the report is its claim. With verifier keys, `against` or `expect`, this process reads
    /// the server's signed logs instead, and checks everything itself. That needs the permissions of
    /// [`Collection::scan_verified`](crate::Collection::scan_verified). Without keys in `options`, those of this handle are used.
    pub fn verify(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        let mut options = options.clone();
        let handle_keys = self.trust.keys();
        let has_requirements =
            !handle_keys.checkpoints().is_empty() || handle_keys.witnesses_min() > 0;
        // A database in memory trusts its own key, which the caller has not asked for.
        let is_in_memory = self.engine.embedded().is_some_and(|it| it.shard.env.is_in_memory);
        if !handle_keys.is_empty()
            && (options.has_caller_evidence() || has_requirements || !is_in_memory)
        {
            options.verifier_keys.get_or_insert_with(|| handle_keys.clone());
        }
        self.verify_as_given(&options, progress)
    }

    /// [`Db::verify`] without the keys of this handle, for a process that verifies on behalf of others.
    #[doc(hidden)]
    pub fn verify_as_given(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        if let Some(report) = self.engine.verify_as_client(self, options, progress) {
            return report;
        }
        let mut report = self.verify_at_file_owner(options, progress)?;
        if let Some(keys) = &options.verifier_keys {
            let live = report.collections.iter().filter(|it| it.status == "live");
            let log_sizes: Vec<_> = live.map(|it| (it.name.clone(), it.leaves)).collect();
            let signed_checkpoint = |name: &str, leaf_count: u64| {
                let note = self.collection(name).last_checkpoint().map_err(other_group_error)?;
                let note = note.ok_or_else(|| {
                    let detail =
                        format!("{name:?} has no signed checkpoint, so no witness has seen it");
                    Error::new(Code::Unverified, detail)
                })?;
                // The run has verified the checkpoints of the folder, and the witnesses must have signed the same leaves.
                let checkpoint = Checkpoint::parse_text(Note::parse(&note)?.text())?;
                if checkpoint.size < leaf_count {
                    let detail =
                        format!("the end of {name:?} is not signed, so no witness has seen it");
                    return Err(Error::new(Code::Unverified, detail));
                }
                Ok(checkpoint)
            };
            suspension::run_blocking(|| {
                let signed_checkpoints = log_sizes
                    .iter()
                    .map(|(name, leaves)| (&**name, signed_checkpoint(name, *leaves)));
                self.assess_witnesses(
                    keys,
                    signed_checkpoints,
                    ReportSource::LocalFiles,
                    &mut report,
                )?;
                let is_clean = report.is_clean();
                for (name, _) in log_sizes.iter().filter(|_| is_clean) {
                    // A collection can have been dropped meanwhile, or be in another group of this node.
                    match self.collection(name).last_checkpoint() {
                        Ok(Some(note)) => report.assess_checkpoint(options, &note),
                        Err(error)
                            if !matches!(
                                error.code(),
                                Code::CollectionNotFound | Code::NotLeader
                            ) =>
                        {
                            return Err(error);
                        }
                        _ => {}
                    }
                }
                Ok::<_, Error>(())
            })?;
        }
        Ok(report)
    }

    /// Lets the process that has the files verify them.
    pub(crate) fn verify_at_file_owner(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        let stop = options.stop.clone().unwrap_or_default();
        let threads = options.threads;
        operation::perform(
            &*self.engine,
            &VerifyDatabase::from_options(options),
            &OperationControl { progress, stop, threads },
        )
    }

    /// Adds whether the witnesses that `keys` require have signed the checkpoints of `logs`.
    pub(crate) fn assess_witnesses<'a>(
        &self,
        keys: &VerifierKeys,
        logs: impl Iterator<Item = (&'a str, Result<Checkpoint>)>,
        source: ReportSource,
        report: &mut VerifyReport,
    ) -> Result<()> {
        if keys.witness_count() == 0 || !report.is_clean() {
            return Ok(());
        }
        let assessment = &mut report.assessment;
        let required_count = keys.witnesses_min();
        if required_count == 0 {
            let text = "the witnesses in the verifier keys are not required, so they may not have signed, and this can be a second \
                        history; add --witnesses 1, or the line `witnesses 1` to the keys";
            assessment.add_warning("witnesses", CheckStatus::Open, text);
            return Ok(());
        }
        // Check the cosignatures of each log.
        let is_single_collection =
            report.collections.iter().all(|it| it.name == report.collections[0].name);
        let wait = WitnessWait::begin(source == ReportSource::ServerLogs);
        let mut cosigned_count = 0;
        let mut signing_times = Vec::new();
        let mut are_all_required_cosigned = true;
        for (name, checkpoint) in logs {
            let collection = self.collection(name);
            let signing_time = checkpoint.and_then(|checkpoint| {
                wait.wait_until_cosigned(&collection, keys, &checkpoint)?;
                cosigning_time(&collection, keys, &checkpoint)
            });
            let error = match signing_time {
                Ok(time) => {
                    cosigned_count += 1;
                    // Reserved logs grow with each verification, so their times say nothing about the records.
                    if !name.starts_with('_') {
                        signing_times.push(time);
                    }
                    continue;
                }
                Err(error) => error,
            };
            // A server sends all logs to its witnesses. Without one, they get only the collections that the operator names.
            let is_optional = name.starts_with('_')
                && source == ReportSource::LocalFiles
                && !is_single_collection;
            match error.code() {
                Code::Unverified if is_optional => {
                    let text = format!(
                        "the witnesses have not signed all of the reserved log {name:?}, so it can be a second history"
                    );
                    assessment.add_warning("witnesses", CheckStatus::Open, text);
                    continue;
                }
                Code::Unverified => {
                    let text = format!(
                        "{}. After a restore, their owners may have to accept the new log",
                        error.detail()
                    );
                    assessment.add_requirement("witnesses", CheckStatus::Open, text);
                }
                Code::IntegrityViolation => {
                    assessment.add_requirement("witnesses", CheckStatus::Failed, error.detail())
                }
                _ => return Err(error),
            }
            are_all_required_cosigned = false;
        }
        // Add the verdict for all logs together.
        if source == ReportSource::LocalFiles
            && assessment.warnings().any(|it| it.topic == "signature")
        {
            assessment.add_requirement(
                "witnesses",
                CheckStatus::Open,
                "witnesses cannot have seen records that are not signed",
            );
        } else if are_all_required_cosigned && cosigned_count > 0 {
            let text = format!(
                "the required witnesses ({required_count}) have signed {cosigned_count} of the logs{}",
                describe_signing_times(&signing_times)
            );
            assessment.add_requirement("witnesses", CheckStatus::Proven, text);
        } else if are_all_required_cosigned {
            assessment.add_requirement(
                "witnesses",
                CheckStatus::Open,
                "the witnesses have signed none of the logs",
            );
        }
        Ok(())
    }
}

/// The folder of a node gives only the checkpoints of group 0.
fn other_group_error(error: Error) -> Error {
    match error.code() {
        Code::NotLeader => {
            let detail = format!(
                "{}, so its witnesses were not checked; verify through a running node",
                error.detail()
            );
            Error::new(Code::Unverified, detail)
        }
        _ => error,
    }
}

/// The end of the sentence about the witnesses. An older copy of a database has valid signatures too, so the reader must see
/// their age. Empty unless the time of each collection is known.
fn describe_signing_times(times: &[Option<Timestamp>]) -> String {
    // `None` sorts before all times.
    match (times.iter().min(), times.iter().max()) {
        (Some(Some(oldest)), Some(Some(newest))) if oldest == newest => {
            format!(", the newest records at {newest}")
        }
        (Some(Some(oldest)), Some(Some(newest))) => {
            format!(", the newest records of the collections between {oldest} and {newest}")
        }
        _ => String::new(),
    }
}
