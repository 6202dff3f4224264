//! Verifies signed logs in the caller's process, for [`Db::verify`] of a client, the command `verify`, and each round
//! of a monitor. The server only supplies data. It never sees the caller's checkpoints, receipts or answers.
//!
//! ```text
//!   keys ──▶ signed checkpoint of each log ◀── consistency proof ── kept checkpoints, receipt, answer
//!                     ▲
//!   new leaves ──────▶│──▶ summary ──▶ audit state: roots, rules, copy, alarms    incremental.rs
//!   all other leaves ▶│──▶ summary ──▶ report: rules, erasures, audit             collection.rs
//! ```
//!
//! A monitor has only the audit state, a program has only the report, and an auditor's `verify` has both. The rules
//! are those of `verify/judge`, which the check of a folder's files applies too.
//!
//! The system collections are read first. They name the collections that a list could leave out, and those that were dropped.

mod collection;
mod keys;
mod log;
mod memory;
mod reporting;
#[cfg(feature = "client")]
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use self::log::SignedLog;
pub use self::memory::{LogMemory, Resumed};
use self::reporting::Found;
use crate::api::engine::Progress;
use crate::api::trust::Trust;
use crate::api::{CollectionInfo, Db};
use crate::collection::SYSTEM_NAME;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::verify::claims::Held;
use crate::verify::judge::{Tally, is_system};
use crate::verify::signatures::KnownKeys;
use crate::verify::verdict::ReportSource;
use crate::verify::{VerifyOptions, VerifyReport};

/// The file that a fault of a server's log names.
const SERVER: &str = "server";

/// One run that reads the signed logs of a database.
pub struct Checker<'a> {
    /// The caller's handle, which has the keys and the checkpoints of earlier runs.
    remembering: &'a Db,
    /// A handle that only proves that all checkpoints of this run are of one history.
    db: Db,
    options: &'a VerifyOptions,
    /// Whether the run also reads the leaves that earlier runs have verified, and reports on all.
    is_whole: bool,
    host: Host,
    keys: KnownKeys,
    /// The checkpoints, receipts and answers in `options`. A contradiction is a fault in the report.
    held: Vec<Held>,
    /// The checkpoints in the verifier keys of `caller_db`. A contradiction is passed to the audit state.
    kept: Vec<Held>,
}

/// A log whose new leaves were passed to the audit state.
struct Followed {
    log: SignedLog,
    new: Tally,
}

impl<'a> Checker<'a> {
    /// Verifies the leaves that `audit_state` lacks, with the keys and the state file of `db`.
    pub fn follow(db: &Db, memory: &mut dyn LogMemory) -> Result<()> {
        let keys = db.trust.keys().without_requirements().into_owned();
        let options = VerifyOptions { verifier_keys: Some(keys), ..VerifyOptions::default() };
        let mut unused = VerifyReport::default();
        let mut checker = Checker { is_whole: false, ..Checker::new(db, &options, &mut unused)? };
        checker.run(Some(memory), &mut unused, &|_, _| {}).map(drop)
    }

    /// Verifies all leaves of the logs that `options` choose. With an `audit_state`, the same pass also does the work
    /// of [`Self::verify_incremental`].
    pub fn verify(
        db: &Db,
        options: &VerifyOptions,
        memory: Option<&mut dyn LogMemory>,
        progress: Progress<'_>,
    ) -> Result<VerifyReport> {
        let mut report = VerifyReport::default();
        let mut checker = Checker::new(db, options, &mut report)?;
        let begun_us = checker.host.clock.monotonic_us();
        let found = checker.run(memory, &mut report, progress)?;
        found.finish(&mut report);
        report.set_seconds((checker.host.clock.monotonic_us() - begun_us) as f64 / 1e6);
        report.assess(options, ReportSource::Logs)?;
        let logs = found.signed.iter().map(|(name, signed)| (&**name, Ok(signed.clone())));
        db.assess_witnesses(checker.db.trust.keys(), logs, ReportSource::Logs, &mut report)?;
        Ok(report)
    }

    fn new(db: &'a Db, options: &'a VerifyOptions, report: &mut VerifyReport) -> Result<Self> {
        if options.collection.is_none() && options.from_block.is_some() {
            return Err(Error::invalid("`from_block` needs the name of a collection"));
        }
        let claims = options.claims()?;
        let keys = keys::known(db, options, report)?;
        let held = keys::verified(claims, &keys, report)?;
        // `check_consistency` compares the pinned checkpoints, so this handle does not need them.
        let mut trusted = keys.deciding.clone().unwrap_or_default();
        trusted.retain_checkpoints(|_| false);
        let own = Db { engine: db.engine.clone(), trust: Arc::new(Trust::new(trusted, None)?) };
        Ok(Checker {
            remembering: db,
            db: own,
            options,
            is_whole: true,
            host: Host::real(),
            keys,
            held,
            kept: Vec::new(),
        })
    }

    /// Reads the collections that the server lists, and those that the system collections or the caller's files name.
    fn run(
        &mut self,
        mut memory: Option<&mut dyn LogMemory>,
        report: &mut VerifyReport,
        progress: Progress<'_>,
    ) -> Result<Found> {
        // Choose the collections.
        let is_of_all = self.is_whole && self.options.collection.is_none();
        let listed = if is_of_all || memory.is_some() { self.list()? } else { Vec::new() };
        let mut signed = match &mut memory {
            Some(memory) => self.sign_all(&listed, &mut **memory, report)?,
            None => BTreeMap::new(),
        };
        let mut found = Found::default();
        found.asked.extend(self.held.iter().map(|it| it.collection().to_owned()));
        found.asked.extend(self.options.collection.clone());
        if is_of_all {
            found.total = listed.iter().fold(0, |sum, it| sum.saturating_add(it.size));
            found.asked.extend(listed.into_iter().map(|it| it.name));
            found.asked.insert(SYSTEM_NAME.to_owned());
        }

        // Read the system collections first, because they can name further collections.
        for are_systems in [true, false] {
            if is_of_all {
                found.asked.extend(found.live.iter().cloned());
            }
            let names = found.asked.iter().chain(signed.keys());
            let names: BTreeSet<String> =
                names.filter(|it| is_system(it) == are_systems).cloned().collect();
            for name in &names {
                let mut followed = None;
                if let Some((log, memory)) = signed.remove(name).zip(memory.as_mut()) {
                    let outcome = log.and_then(|log| {
                        let new = self.continue_log(
                            &log,
                            &mut **memory,
                            &found.progress(&log, progress),
                        )?;
                        Ok(Followed { log, new })
                    });
                    memory.conclude(name, outcome.map(|it| &followed.insert(it).log))?;
                }
                // The report also describes a log that the audit state has refused, so that the auditor can decide
                // about it.
                if found.asked.contains(name) {
                    self.read(name, followed, &mut found, report, progress)?;
                }
            }
        }
        Ok(found)
    }

    /// The collections of users, and the reserved ones if the caller may see them.
    fn list(&self) -> Result<Vec<CollectionInfo>> {
        let mut listed = self.db.collections("")?;
        match self.db.collections("_") {
            Err(error) if is_hidden(&error) => {}
            reserved => listed.extend(reserved?),
        }
        Ok(listed)
    }

    /// Requests all checkpoints before any leaf is read, so that the witnesses sign them at the same time.
    fn sign_all(
        &mut self,
        listed: &[CollectionInfo],
        memory: &mut dyn LogMemory,
        report: &mut VerifyReport,
    ) -> Result<BTreeMap<String, Result<SignedLog>>> {
        let verifier_keys = Some(self.remembering.trust.keys().clone());
        let keys = KnownKeys {
            pairs: Vec::new(),
            deciding: verifier_keys.clone(),
            recorded: self.keys.recorded.clone(),
            ..self.keys
        };
        let claims = VerifyOptions { verifier_keys, ..VerifyOptions::default() }.claims()?;
        let faults_before = report.faults.len();
        self.kept = keys::verified(claims, &keys, report)?;
        if let Some(fault) = report.faults.get(faults_before) {
            return Err(Error::new(Code::IntegrityViolation, &*fault.what)
                .within("a checkpoint in your file"));
        }
        self.kept.retain(|it| memory.expects(&it.checkpoint.origin));

        let origins = self.kept.iter().map(|it| it.checkpoint.origin.clone());
        let mut names = BTreeSet::from_iter(memory.begin(listed, origins.collect())?);
        names.extend(self.kept.iter().map(|it| it.collection().to_owned()));
        let mut signed = BTreeMap::new();
        for name in names {
            let log = SignedLog::request(self.remembering, &name);
            memory.note_signed(log.as_ref().ok())?;
            signed.insert(name, log);
        }
        Ok(signed)
    }
}

/// Whether the server refuses to show a collection to this user.
fn is_hidden(error: &Error) -> bool {
    matches!(error.code(), Code::PermissionDenied | Code::CollectionNotFound)
}

fn interrupted() -> Error {
    Error::new(Code::Closed, "the run was interrupted")
}
