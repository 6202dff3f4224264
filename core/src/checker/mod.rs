//! Verifies signed logs in the caller's process, for [`Db::verify`] of a client, the command `verify`, and
//! each round of a monitor. The server only supplies data. It never sees the caller's checkpoints, receipts
//! or answers (completeness proofs). The *audit state* is what a monitor or an auditor keeps between runs.
//!
//! ```text
//!   keys ──▶ signed checkpoint of each log ◀── consistency proof ── kept checkpoints, receipt, answer
//!                     ▲
//!   new leaves ──────▶│──▶ summary ──▶ audit state: roots, rules, copy, alarms    incremental.rs
//!   all other leaves ▶│──▶ summary ──▶ report: rules, erasures, audit             collection.rs
//! ```
//!
//! A monitor has only the audit state, a program has only the report, and an auditor's `verify` has both. The rules
//! are those of `verify/retention_audit`, which the check of a folder's files applies too.
//!
//! The system collections are read first. They name the collections that a list could leave out, and those that were dropped.

mod collection;
mod incremental;
mod keys;
mod log;
mod reporting;
#[cfg(feature = "client")]
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use self::incremental::{AuditState, ResumePosition};
pub use self::log::SignedLog;
use self::reporting::RunFindings;
use crate::api::engine::Progress;
use crate::api::trust::Trust;
use crate::api::{CollectionInfo, Db};
use crate::collection::SYSTEM_COLLECTION_NAME;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::verify::evidence::VerifiedClaim;
use crate::verify::retention_audit::{LogSummary, is_system_collection};
use crate::verify::signatures::KnownKeys;
use crate::verify::verdict::ReportSource;
use crate::verify::{VerifyOptions, VerifyReport};

/// The file that a fault of a server's log names.
const SERVER_FAULT_FILE_NAME: &str = "server";

/// One run that reads the signed logs of a database.
pub struct LogChecker<'a> {
    /// The caller's handle, which has the keys and the checkpoints of earlier runs.
    caller_db: &'a Db,
    /// A handle that only proves that all checkpoints of this run are of one history.
    run_db: Db,
    options: &'a VerifyOptions,
    /// Whether the run also reads the leaves that earlier runs have verified, and reports on all.
    is_full_scan: bool,
    host: Host,
    keys: KnownKeys,
    /// The checkpoints, receipts and answers in `options`. A contradiction is a fault in the report.
    claims: Vec<VerifiedClaim>,
    /// The checkpoints in the verifier keys of `caller_db`. A contradiction is passed to the audit state.
    pinned_checkpoints: Vec<VerifiedClaim>,
}

/// A log whose new leaves were passed to the audit state.
struct CaughtUpLog {
    log: SignedLog,
    new_leaves: LogSummary,
}

impl<'a> LogChecker<'a> {
    /// Verifies the leaves that `audit_state` lacks, with the keys and the state file of `db`.
    pub fn verify_incremental(db: &Db, audit_state: &mut dyn AuditState) -> Result<()> {
        let keys = db.trust.keys().without_requirements().into_owned();
        let options = VerifyOptions { verifier_keys: Some(keys), ..VerifyOptions::default() };
        let mut unused_report = VerifyReport::default();
        let mut checker = LogChecker {
            is_full_scan: false,
            ..LogChecker::new(db, &options, &mut unused_report)?
        };
        checker.run(Some(audit_state), &mut unused_report, &|_, _| {}).map(drop)
    }

    /// Verifies all leaves of the logs that `options` choose. With an `audit_state`, the same pass also does the work
    /// of [`Self::verify_incremental`].
    pub fn verify(
        db: &Db,
        options: &VerifyOptions,
        audit_state: Option<&mut dyn AuditState>,
        progress: Progress<'_>,
    ) -> Result<VerifyReport> {
        let mut report = VerifyReport::default();
        let mut checker = LogChecker::new(db, options, &mut report)?;
        let started_us = checker.host.clock.monotonic_us();
        let findings = checker.run(audit_state, &mut report, progress)?;
        findings.finish(&mut report);
        report.set_seconds((checker.host.clock.monotonic_us() - started_us) as f64 / 1e6);
        report.set_assessment(options, ReportSource::ServerLogs)?;
        let logs =
            findings.checkpoints.iter().map(|(name, checkpoint)| (&**name, Ok(checkpoint.clone())));
        db.assess_witnesses(
            checker.run_db.trust.keys(),
            logs,
            ReportSource::ServerLogs,
            &mut report,
        )?;
        Ok(report)
    }

    fn new(db: &'a Db, options: &'a VerifyOptions, report: &mut VerifyReport) -> Result<Self> {
        if options.collection.is_none() && options.from_block.is_some() {
            return Err(Error::invalid("`from_block` needs the name of a collection"));
        }
        let claims = options.claims()?;
        let keys = keys::load_trusted_keys(db, options, report)?;
        let verified_claims = keys::verify_claims(claims, &keys, report)?;
        // `check_consistency` compares the pinned checkpoints, so this handle does not need them.
        let mut trusted_keys = keys.trusted.clone().unwrap_or_default();
        trusted_keys.retain_checkpoints(|_| false);
        let run_db =
            Db { engine: db.engine.clone(), trust: Arc::new(Trust::new(trusted_keys, None)?) };
        Ok(LogChecker {
            caller_db: db,
            run_db,
            options,
            is_full_scan: true,
            host: Host::real(),
            keys,
            claims: verified_claims,
            pinned_checkpoints: Vec::new(),
        })
    }

    /// Reads the collections that the server lists, and those that the system collections or the caller's files name.
    fn run(
        &mut self,
        mut audit_state: Option<&mut dyn AuditState>,
        report: &mut VerifyReport,
        progress: Progress<'_>,
    ) -> Result<RunFindings> {
        // Choose the collections.
        let covers_all = self.is_full_scan && self.options.collection.is_none();
        let listed_collections =
            if covers_all || audit_state.is_some() { self.list_collections()? } else { Vec::new() };
        let mut signed_logs = match &mut audit_state {
            Some(audit_state) => {
                self.request_checkpoints(&listed_collections, &mut **audit_state, report)?
            }
            None => BTreeMap::new(),
        };
        let mut findings = RunFindings::default();
        findings.requested_names.extend(self.claims.iter().map(|it| it.collection().to_owned()));
        findings.requested_names.extend(self.options.collection.clone());
        if covers_all {
            findings.leaves_total =
                listed_collections.iter().fold(0, |sum, it| sum.saturating_add(it.size));
            findings.requested_names.extend(listed_collections.into_iter().map(|it| it.name));
            findings.requested_names.insert(SYSTEM_COLLECTION_NAME.to_owned());
        }

        // Read the system collections first, because they can name further collections.
        for is_system_pass in [true, false] {
            if covers_all {
                findings.requested_names.extend(findings.live_collection_names.iter().cloned());
            }
            let names = findings.requested_names.iter().chain(signed_logs.keys());
            let names: BTreeSet<String> =
                names.filter(|it| is_system_collection(it) == is_system_pass).cloned().collect();
            for name in &names {
                let mut caught_up_log = None;
                if let Some((log, audit_state)) = signed_logs.remove(name).zip(audit_state.as_mut())
                {
                    let outcome = log.and_then(|log| {
                        let new_leaves = self.verify_new_leaves(
                            &log,
                            &mut **audit_state,
                            &findings.log_progress_callback(&log, progress),
                        )?;
                        Ok(CaughtUpLog { log, new_leaves })
                    });
                    audit_state
                        .finish_collection(name, outcome.map(|it| &caught_up_log.insert(it).log))?;
                }
                // The report also describes a log that the audit state has refused, so that the auditor can decide
                // about it.
                if findings.requested_names.contains(name) {
                    self.report_collection(name, caught_up_log, &mut findings, report, progress)?;
                }
            }
        }
        Ok(findings)
    }

    /// The collections of users, and the reserved ones if the caller may see them.
    fn list_collections(&self) -> Result<Vec<CollectionInfo>> {
        // The argument of `collections` is a prefix. Reserved names begin with `_`.
        let mut listed_collections = self.run_db.collections("")?;
        match self.run_db.collections("_") {
            Err(error) if is_hidden_collection_error(&error) => {}
            reserved => listed_collections.extend(reserved?),
        }
        Ok(listed_collections)
    }

    /// Requests all checkpoints before any leaf is read, so that the witnesses sign them at the same time.
    fn request_checkpoints(
        &mut self,
        listed_collections: &[CollectionInfo],
        audit_state: &mut dyn AuditState,
        report: &mut VerifyReport,
    ) -> Result<BTreeMap<String, Result<SignedLog>>> {
        let verifier_keys = Some(self.caller_db.trust.keys().clone());
        let keys = KnownKeys {
            recorded_key_pairs: Vec::new(),
            trusted: verifier_keys.clone(),
            recorded_keys: self.keys.recorded_keys.clone(),
            ..self.keys
        };
        let claims = VerifyOptions { verifier_keys, ..VerifyOptions::default() }.claims()?;
        let faults_before = report.faults.len();
        self.pinned_checkpoints = keys::verify_claims(claims, &keys, report)?;
        if let Some(fault) = report.faults.get(faults_before) {
            return Err(Error::new(Code::IntegrityViolation, &*fault.what)
                .with_context("a checkpoint in your file"));
        }
        self.pinned_checkpoints.retain(|it| audit_state.expects_log(&it.checkpoint.origin));

        let origins = self.pinned_checkpoints.iter().map(|it| it.checkpoint.origin.clone());
        let mut names = BTreeSet::from_iter(
            audit_state.choose_collections(listed_collections, origins.collect())?,
        );
        names.extend(self.pinned_checkpoints.iter().map(|it| it.collection().to_owned()));
        let mut signed_logs = BTreeMap::new();
        for name in names {
            let log = audit_state.fetch_log(self.caller_db, &name);
            audit_state.on_checkpoint(log.as_ref().ok())?;
            signed_logs.insert(name, log);
        }
        Ok(signed_logs)
    }
}

/// Whether the server refuses to show a collection to this user.
fn is_hidden_collection_error(error: &Error) -> bool {
    matches!(error.code(), Code::PermissionDenied | Code::CollectionNotFound)
}

fn interrupted_error() -> Error {
    Error::new(Code::Closed, "the run was interrupted")
}
