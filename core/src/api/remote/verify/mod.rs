//! [`Db::verify`] for a client. If the caller brings nothing, the server verifies its own files, and the report is its claim. Otherwise
//! the server is not asked for an opinion, and gets nothing of what the caller has brought:
//!
//! ```text
//!   keys ──▶ signed checkpoint of each log ◀── consistency proof ── kept checkpoints, receipt, answer
//!                     ▲
//!   all leaves and documents, hashed again ──▶ erasures, audit of the answer
//! ```
//!
//! The system collections are read first. They name the collections that a list could leave out, and those that were dropped.

mod collection;
mod leaves;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::leaves::Act;
use crate::api::Db;
use crate::api::engine::Progress;
use crate::api::remote::client::Remote;
use crate::api::remote::verified::observe;
use crate::api::trust::Trust;
use crate::collection::{Descriptor, SYSTEM_NAME, Status};
use crate::database::proofs::keyring::{KeyPair, RECORD_PREFIX};
use crate::database::verify::claims::{Held, KEYS, retain_own};
use crate::database::verify::signatures::KnownKeys;
use crate::database::verify::verdict::ReportSource;
use crate::database::verify::{Fault, Interrupted, VerifyOptions, VerifyReport};
use crate::document::Timestamp;
use crate::error::{Code, Error, Reason, Result};
use crate::host::{Host, suspension};
use crate::proof::{Checkpoint, KeyKind, Standing, VerifiedCheckpoint, VerifierKey, VerifierKeys};
use crate::sorting::ColdSort;

/// The file that a fault of a server's log names.
const SERVER: &str = "server";

/// One run that reads the logs of a server.
struct LogCheck<'a> {
    remote: &'a Remote,
    db: &'a Db,
    options: &'a VerifyOptions,
    host: Host,
    threads: usize,
    keys: KnownKeys,
    /// Proves that all checkpoints which the server shows during this run are of one history.
    trust: Arc<Trust>,
    held: Vec<Held>,
}

/// What a run has learned about the collections.
#[derive(Default)]
struct Found {
    /// The checkpoints of the logs that were read.
    signed: Vec<(String, Checkpoint)>,
    /// The collections that are live by the signed system collections.
    live: BTreeSet<String>,
    /// A sentence about each name that was dropped.
    dropped: BTreeMap<String, String>,
    /// The number of leaves in the logs that were read, and in all that will be read.
    done: u64,
    total: u64,
}

pub fn run(
    remote: &Remote,
    db: &Db,
    options: &VerifyOptions,
    progress: Progress<'_>,
) -> Result<VerifyReport> {
    if !options.has_evidence() {
        let mut report = db.perform_verify(options, progress)?;
        // The owner of a shared folder is a process of the same user, which has read the caller's own files.
        let source = if db.engine.shared_folder().is_some() {
            ReportSource::Folder
        } else {
            ReportSource::Server
        };
        report.assess(options, source)?;
        return Ok(report);
    }
    if options.collection.is_none() && options.from_block.is_some() {
        return Err(Error::invalid("`from_block` needs the name of a collection"));
    }
    // A call that ran again would read everything again.
    suspension::blocking(|| {
        let (host, mut report) = (Host::real(), VerifyReport::default());
        let begun_us = host.clock.monotonic_us();
        let mut claims = options.claims()?;
        let keys = known_keys(db, options, &mut report)?;
        retain_own(&mut claims, &keys, &mut report);
        let mut held = Vec::new();
        for claim in claims {
            held.extend(claim.verify(&keys, &mut report.faults)?);
        }
        // `LogCheck::compare` judges the kept checkpoints.
        let mut trusted = keys.deciding.clone().unwrap_or_default();
        trusted.retain_checkpoints(|_| false);
        let threads = match options.threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            threads => threads,
        };
        let trust = Arc::new(Trust::new(trusted, None)?);
        let run = LogCheck { remote, db, options, host, threads, keys, trust, held };
        let found = run.read_all(&mut report, progress)?;
        report.set_seconds((run.host.clock.monotonic_us() - begun_us) as f64 / 1e6);
        report.assess(options, ReportSource::Logs)?;
        let logs = found.signed.iter().map(|(name, signed)| (&**name, Ok(signed.clone())));
        db.assess_witnesses(run.trust.keys(), logs, ReportSource::Logs, &mut report)?;
        Ok(report)
    })
}

/// The caller's keys with their signed successors, or else those that the server names.
fn known_keys(db: &Db, options: &VerifyOptions, report: &mut VerifyReport) -> Result<KnownKeys> {
    let recorded = VerifierKeys::parse(&db.verifier_key()?)?;
    let deciding = options.verifier_keys.clone().unwrap_or_else(|| recorded.clone());
    let is_new = |key: &VerifierKey| {
        key.kind() == KeyKind::Log
            && deciding.iter().all(|known| known.public_bytes() != key.public_bytes())
    };
    let mut pairs = Vec::new();
    if recorded.iter().any(is_new) {
        // These records need no proof, because both keys sign each rotation.
        let read = db.collection(SYSTEM_NAME).changes(None, None).and_then(|records| {
            for record in records {
                let record = record?;
                if record.key.starts_with(RECORD_PREFIX) && record.revision == 1 {
                    pairs.push(KeyPair::from_document(&record.document)?);
                }
            }
            Ok(())
        });
        match read {
            Err(error) if is_hidden(&error) => {
                report
                    .not_checked
                    .push(format!("rotations of the signing key: {}", error.detail()));
            }
            read => read?,
        }
    }
    let (deciding, recorded, are_pinned) =
        (Some(deciding), Some(recorded), options.verifier_keys.is_some());
    let mut keys = KnownKeys { pairs, deciding, recorded, are_pinned, unreadable: false };
    keys.follow_rotations(report)?;
    Ok(keys)
}

/// Whether the server refuses to show a collection to this user.
fn is_hidden(error: &Error) -> bool {
    matches!(error.code(), Code::PermissionDenied | Code::CollectionNotFound)
}

fn interrupted() -> Error {
    Error::new(Code::Closed, "the run was interrupted")
}

impl LogCheck<'_> {
    /// Reads the collections that the server lists, and those that the system collections or the caller's files name.
    fn read_all(&self, report: &mut VerifyReport, progress: Progress<'_>) -> Result<Found> {
        let mut found = Found::default();
        let mut names: BTreeSet<String> =
            self.held.iter().map(|it| it.collection().to_owned()).collect();
        if let Some(name) = &self.options.collection {
            names.insert(name.clone());
        } else {
            let reserved = match self.db.collections("_") {
                Err(error) if is_hidden(&error) => Vec::new(),
                listed => listed?,
            };
            let listed = self.db.collections("")?.into_iter().chain(reserved);
            for info in listed {
                found.total = found.total.saturating_add(info.size);
                names.insert(info.name);
            }
            let is_system = |name: &&String| name.split('.').next() == Some(SYSTEM_NAME);
            let systems: BTreeSet<String> =
                names.iter().filter(is_system).cloned().chain([SYSTEM_NAME.to_owned()]).collect();
            for name in &systems {
                self.read(name, &mut found, report, progress)?;
            }
            names.extend(found.live.iter().cloned());
            names.retain(|name| !systems.contains(name));
        }
        for name in &names {
            self.read(name, &mut found, report, progress)?;
        }
        let is_of_user = |name: &String| !name.starts_with('_');
        let lacks_all =
            names.iter().any(is_of_user) && !found.signed.iter().any(|(name, _)| is_of_user(name));
        if (found.signed.is_empty() || lacks_all) && report.is_clean() {
            report.note_not_compared(SERVER, "no collection could be read".to_owned(), false);
        }
        report.collections.cold_sort_by(|a, b| a.name.cmp(&b.name));
        let rest = "the tables, indexes and dropped collections of the server; `verify` without keys and files asks the server for them";
        report.not_checked.push(rest.to_owned());
        Ok(found)
    }

    /// Verifies one collection, and reports why if that is impossible.
    fn read(
        &self,
        name: &str,
        found: &mut Found,
        report: &mut VerifyReport,
        progress: Progress<'_>,
    ) -> Result<()> {
        let held = || self.held.iter().filter(|it| it.collection() == name);
        if report.interrupted.is_some() {
            report
                .not_checked
                .push(format!("{name}: the run was interrupted before this collection"));
            return Ok(());
        }
        if self.keys.leave_out(name) {
            report.assessment.mention(
                "signature",
                Standing::Open,
                format!("{name:?} was not read: no verifier key covers it"),
            );
            return Ok(());
        }
        let read = self.signed(name, report).and_then(|signed| {
            let Some(signed) = signed else { return Ok(()) };
            let (done, total) =
                (found.done, found.total.max(found.done.saturating_add(signed.size)));
            let tally =
                self.collection((name, &signed), report, &|read| progress(done + read, total))?;
            found.done += signed.size;
            found.signed.push((name.to_owned(), signed));
            tally.described.into_values().for_each(|described| found.note(described, report));
            Ok(())
        });
        let Err(error) = read else { return Ok(()) };
        let is_named = self.options.collection.is_some();
        match error.code() {
            _ if self.options.stopped() => {
                let from_block = self.options.from_block.unwrap_or(0);
                report.interrupted = Some(Interrupted { collection: name.to_owned(), from_block });
            }
            Code::IntegrityViolation | Code::Corrupt => {
                let (collection, reason) = (Some(name.to_owned()), error.reason());
                report.faults.push(Fault {
                    collection,
                    reason,
                    ..Fault::new(SERVER, error.detail_with_place())
                });
            }
            _ if is_named && held().next().is_none() => return Err(error),
            // Only a user with the permission `audit` sees the reserved collections.
            _ if is_hidden(&error) && name.starts_with('_') && held().next().is_none() => {
                let text = format!(
                    "{name:?} was not read, so hidden and dropped collections can go unnoticed: {}",
                    error.detail()
                );
                report.assessment.mention("records", Standing::Open, text);
            }
            Code::CollectionNotFound if held().next().is_some() && !found.live.contains(name) => {
                match found.dropped.get(name) {
                    Some(dropped) => {
                        let what = format!(
                            "{dropped}, and a server does not send such a log; verify its folder or a backup"
                        );
                        report.note_not_compared(name, what, false);
                    }
                    // Only a system collection shows that it was not dropped.
                    None if found.signed.iter().any(|(name, _)| name == SYSTEM_NAME) => {
                        report.faults.extend(held().map(Held::missing))
                    }
                    None => report.note_not_compared(
                        name,
                        "the server does not show this collection".to_owned(),
                        false,
                    ),
                }
            }
            // The user may be limited to other collections.
            Code::PermissionDenied
                if held().next().is_none()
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
                if is_hidden(&error) && held().next().is_some() {
                    what +=
                        "; if your token is only for some collections, keep only their checkpoints";
                }
                report.note_not_compared(name, what, false)
            }
        }
        Ok(())
    }

    /// A new checkpoint of a collection. Adds a fault and returns `None` if the keys have not signed it.
    fn signed(&self, name: &str, report: &mut VerifyReport) -> Result<Option<Checkpoint>> {
        let note = self.db.collection(name).checkpoint()?;
        if let Err(error) = VerifiedCheckpoint::verify(&note, self.trust.keys()) {
            let fault = Fault::new(KEYS, format!("invalid signature: {}", error.detail()));
            report.faults.push(Fault {
                collection: Some(name.to_owned()),
                reason: Some(Reason::InvalidSignature),
                ..fault
            });
            return Ok(None);
        }
        report.assess_note(self.options, &note);
        Ok(Some(observe(self.remote, name, &note, &self.trust)?.checkpoint().clone()))
    }
}

impl Found {
    /// Notes the last state of a collection in a system collection.
    fn note(&mut self, (it, act): (Descriptor, Act), report: &mut VerifyReport) {
        let Descriptor { name, status, tombstone, .. } = it;
        if status == Status::Live {
            self.live.insert(name);
        } else if matches!(status, Status::Dropped | Status::Purged) {
            let by = act.actor.map(|actor| format!(" by {actor:?}")).unwrap_or_default();
            let at = Timestamp::from_micros(act.time_us);
            let (verb, size) = (status.as_str(), tombstone.map_or(0, |it| it.size));
            let text = format!(
                "the collection {name:?} was {verb} at {at}{by}, with {size} entries in its log"
            );
            report.assessment.mention("drops", Standing::Open, text.as_str());
            self.dropped.insert(name, text);
        }
    }
}
