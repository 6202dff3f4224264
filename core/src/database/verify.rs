//! Verification of a whole database. It reads every document, leaf, block, tile and table entry,
//! compares them with each other, and verifies the signatures. It writes nothing, continues after
//! faults where possible, and lists everything that it did not check.
//!
//! ```text
//!   keys ──▶ signatures ──▶ promised roots ─┐
//!   blocks ──▶ leaves ──▶ tree ──▶ roots ◀──┘     table_check, index_check: the expected entries
//!                  └─────▶ sums ◀── entries       folder_check: all other files
//! ```
//!
//! `signature_check.rs` checks signatures, `key_check.rs` their keys, and `claim_check.rs` data of the caller.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::collection::Status;
use crate::collection::render::hex;
use crate::database::claim_check::{Claims, Held};
use crate::database::erasure_check::ErasureCheck;
use crate::database::pending_check::{HashedPending, PendingCheck};
use crate::database::signature_check::KnownKeys;
use crate::database::table_check::KeyCheck;
use crate::database::{Database, index_check};
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{self, FaultKind, StoredLeaf, VerifyScope, VerifySummary};
use crate::limits::LEDGER_FAULTS_MAX;
use crate::proof::VerifierKeys;
use crate::shard::state::View;

/// Options of a verification.
#[derive(Clone, Debug, Default)]
pub struct VerifyOptions {
    /// One collection by name. By default all collections are verified, including dropped ones.
    pub collection: Option<String>,
    /// Number of worker threads; 0 means one per processor.
    pub threads: usize,
    /// The trusted keys. After a rotation, an earlier key is enough; the report then names the new one. By default the
    /// keys in the system collection are used. An attacker who can write to the whole folder can replace those.
    pub verifier_keys: Option<VerifierKeys>,
    /// An earlier signed checkpoint, as a signed note. The log must be a continuation of it. If `collection` is not
    /// set, the origin of the note selects it. Faults of the note itself have the file name `against`.
    pub against: Option<String>,
    /// An earlier receipt. It must be valid, and its leaf must be at the same position in the log.
    /// Faults of the receipt itself have the file name `expect`.
    pub expect: Option<Vec<u8>>,
    /// The first block to read, as named by an interrupted run. Needs `collection`. If damage hides
    /// the position of this block, all blocks are read.
    pub from_block: Option<u64>,
    /// Set to true to stop the run at the next block.
    pub stop: Option<Arc<AtomicBool>>,
}

impl VerifyOptions {
    fn stopped(&self) -> bool {
        self.stop.as_ref().is_some_and(|stop| stop.load(std::sync::atomic::Ordering::Relaxed))
            || supervision::check_now().is_err()
    }
}

/// A fault and its place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Fault {
    /// The file.
    pub file: PathBuf,
    /// The offset of the fault, or of the smallest checksummed piece around it.
    pub offset: Option<u64>,
    /// The affected collection.
    pub collection: Option<String>,
    /// The affected block.
    pub block: Option<u64>,
    /// The affected leaf, or the first of several.
    pub seq: Option<u64>,
    /// A readable description.
    pub what: String,
}

impl Fault {
    /// A fault of a whole file that belongs to no collection.
    pub(super) fn new(file: impl Into<PathBuf>, what: impl Into<String>) -> Self {
        let (file, what) = (file.into(), what.into());
        Fault { file, offset: None, collection: None, block: None, seq: None, what }
    }

    /// A fault of a whole file of a collection, or of its entry for the leaf `seq`.
    pub(super) fn of_file(view: &View, file: PathBuf, seq: Option<u64>, what: String) -> Self {
        Fault { collection: Some(view.descriptor.name.clone()), seq, ..Fault::new(file, what) }
    }
}

/// The data that was read from one collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct VerifiedCollection {
    /// Its name, or the last name of a dropped collection.
    pub name: String,
    /// `live`, `dropped` or `purged`.
    #[schemars(extend("enum" = ["live", "dropped", "purged"]))]
    pub status: String,
    /// Blocks read.
    pub blocks: u64,
    /// Leaves in blocks, including headers, up to the end or to the interruption.
    pub leaves: u64,
    /// Leaves under a checkpoint with a valid signature and root; absent without one.
    pub signed_size: Option<u64>,
    /// Records hashed, including those that are in no block yet.
    pub records: u64,
    /// Bytes of their documents.
    pub bytes: u64,
    /// Entries of its tables.
    pub table_entries: u64,
    /// Entries of its indexes' tables.
    pub index_entries: u64,
    /// Merkle root over these leaves, hexadecimal.
    pub root: String,
    /// Hash of the newest block header, hexadecimal; absent before the first block.
    pub head: Option<String>,
}

/// The outcome of a verification.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VerifyReport {
    /// What was read, by collection.
    pub collections: Vec<VerifiedCollection>,
    /// The faults. If ledgers have more than a million, the last entry of a collection counts the others.
    pub faults: Vec<Fault>,
    /// Sentences that describe what was not checked.
    pub not_checked: Vec<String>,
    /// The point at which the run was interrupted.
    pub interrupted: Option<Interrupted>,
    /// The erasure of the record in the receipt `expect`. Null if the record was not erased.
    #[serde(default)]
    pub erased_by: Option<ErasedBy>,
    /// Duration in seconds.
    pub seconds: f64,
    /// Records read per second.
    pub records_per_second: f64,
}

/// The point at which a run was interrupted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Interrupted {
    /// The collection.
    pub collection: String,
    /// The block with which to continue.
    pub from_block: u64,
}

/// The erasure of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ErasedBy {
    /// The position of the leaf that orders it.
    pub seq: u64,
    /// Its commit time.
    pub time: String,
    /// Why the record was erased.
    pub reason: String,
}

impl VerifyReport {
    /// Whether no faults were found.
    pub fn is_clean(&self) -> bool {
        self.faults.is_empty()
    }
}

/// The inputs of one run.
struct Run<'a> {
    options: &'a VerifyOptions,
    threads: usize,
    keys: KnownKeys,
    held: Held,
}

impl Database {
    /// Verifies this group, or one collection of it.
    pub(super) fn verify_group(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        let clock = &self.shard.env.host.clock;
        let begun_us = clock.monotonic_us();
        let mut report = VerifyReport::default();
        self.note_opening(&mut report);
        let claims = Claims::read(options)?;
        let origin = claims.origin().map(str::to_owned);
        let mut keys = self.known_keys(options, &mut report)?;
        keys.follow_rotations(&mut report)?;
        let held = claims.promises(&keys, &mut report.faults);
        let threads = match options.threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            threads => threads,
        };
        let run = Run { options, threads, keys, held };
        let Some(views) = self.views_to_verify(&run, origin.as_deref(), &mut report)? else {
            return Ok(report);
        };
        self.verify_key_records(&run.keys, &mut report)?;
        self.verify_views(&run, &views, &mut report, progress)?;
        let whole = options.collection.is_none() && origin.is_none();
        if whole && report.interrupted.is_none() {
            self.verify_folder(&run.keys, &mut report)?;
        } else if !run.keys.are_pinned && run.keys.deciding.is_some() && !whole {
            let what =
                "the system collection, whose keys were trusted because no others were given";
            report.not_checked.push(what.to_owned());
        }
        // The keys are read first. If the check of the same file has listed its faults, they are
        // more precise than the error of that read.
        if run.keys.unreadable
            && let Some((first, others)) = report.faults.split_first()
            && others.iter().any(|other| other.file == first.file)
        {
            report.faults.remove(0);
        }
        self.note_damages(&report);
        report.seconds = (clock.monotonic_us() - begun_us) as f64 / 1e6;
        let records: u64 = report.collections.iter().map(|each| each.records).sum();
        if report.seconds > 0.0 {
            report.records_per_second = records as f64 / report.seconds;
        }
        Ok(report)
    }

    /// Notes damaged files of collections. A worker rebuilds those that follow from the ledger.
    fn note_damages(&self, report: &VerifyReport) {
        let env = &self.shard.env;
        if env.read_only {
            return;
        }
        let state = self.shard.snapshot();
        let is_kept =
            |file: &Path| file.starts_with(&env.dir) && !state.is_discarded(&env.dir, file);
        for fault in report.faults.iter().filter(|fault| is_kept(&fault.file)) {
            let offset = fault.offset.unwrap_or(0);
            env.pool.damages().note(&Error::corrupt(&fault.file, offset, fault.what.as_str()));
        }
    }

    /// The collections to verify; `None` if the checkpoint or receipt belongs to a log that does
    /// not exist here.
    fn views_to_verify(
        &self,
        run: &Run<'_>,
        origin: Option<&str>,
        report: &mut VerifyReport,
    ) -> Result<Option<Vec<View>>> {
        let state = self.shard.snapshot();
        let options = run.options;
        let system = &state.collections[&state.system];
        // A collection that moves is verified by the group in which it is live.
        let own = || state.collections.values().filter(|view| view.descriptor.status.is_own());
        // `None` if damage hides the earlier logs of a collection with the right name.
        let mut is_asked = |view: &View, origin: &str| -> Result<Option<bool>> {
            match self.had_origin(&run.keys, view, origin) {
                Ok(is_asked) => Ok(Some(is_asked)),
                Err(error) => {
                    let (name, dir) = (&system.descriptor.name, &system.core.dir);
                    add_error(name, dir, error, &mut report.faults).map(|()| None)
                }
            }
        };
        if let Some(name) = &options.collection {
            let view = state.by_name(name)?;
            if let Some(origin) = origin
                && is_asked(view, origin)? == Some(false)
            {
                let detail = format!(
                    "the checkpoint or receipt is of the log {origin:?}, which collection {name:?} of this database \
                     never had; check that this is the right database"
                );
                return Err(Error::invalid(detail));
            }
            return Ok(Some(vec![view.clone()]));
        }
        if let Some(origin) = origin {
            let mut found = None;
            for view in own() {
                match is_asked(view, origin)? {
                    Some(true) => {
                        found = Some(view);
                        break;
                    }
                    None => found = Some(view),
                    Some(false) => {}
                }
            }
            if found.is_none() && run.keys.unreadable {
                // The damage of the keys is already a fault.
                report.not_checked.push(format!("anything else: no log {origin:?} was found"));
            } else if found.is_none() {
                report.faults.push(self.unknown_log(origin, &run.held, &run.keys)?);
                report.not_checked.push("anything else: the log is missing".to_owned());
            }
            return Ok(found.map(|view| vec![view.clone()]));
        }
        if options.from_block.is_some() {
            return Err(Error::invalid("`from_block` needs the name of a collection"));
        }
        let mut views: Vec<View> = own().cloned().collect();
        views.sort_by(|a, b| (&a.descriptor.name, a.core.id).cmp(&(&b.descriptor.name, b.core.id)));
        Ok(Some(views))
    }

    fn verify_views(
        &self,
        run: &Run<'_>,
        views: &[View],
        report: &mut VerifyReport,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<()> {
        let total: u64 = views.iter().map(|view| view.core.ledger.position().end_seq).sum();
        let mut done = 0;
        for view in views {
            if report.interrupted.is_some() {
                report.not_checked.push(format!(
                    "{}: the run was interrupted before this collection",
                    view.descriptor.name
                ));
                continue;
            }
            let verified = self
                .verify_collection(view, run, report, &|leaves| progress(done + leaves, total))?;
            done += view.core.ledger.position().end_seq;
            report.collections.push(verified);
        }
        Ok(())
    }

    fn verify_collection(
        &self,
        view: &View,
        run: &Run<'_>,
        report: &mut VerifyReport,
        progress: &dyn Fn(u64),
    ) -> Result<VerifiedCollection> {
        let core = &view.core;
        let name = &view.descriptor.name;
        let mut faults = Vec::new();
        // Read the signatures and the manifest first, so that the ledger contains everything to
        // which they refer.
        let mut signatures = self.signature_check(view, &run.keys, &mut faults, report)?;
        signatures.promised(run.held.roots(view));
        let (mut key_check, mut index_checks, mut erasures) = {
            let work = core.table_work.lock();
            let checks = index_check::checks(view, &work.manifest);
            let watermark_seq = work.manifest.watermark_seq;
            let erasures = ErasureCheck::new(view, work.manifest.erasures.clone(), watermark_seq);
            (KeyCheck::new(view, watermark_seq), checks, erasures)
        };
        let pending = PendingCheck::begin(view);
        let position = core.ledger.position();
        let beside_writer = self.shard.env.beside_writer;
        let sizes = signatures.sizes();
        let mut each = |leaf: &StoredLeaf| {
            key_check.add_leaf(leaf);
            index_check::add_leaf(&mut index_checks, leaf);
            erasures.add_leaf(leaf);
            signatures.add_leaf(leaf);
        };
        let mut live_tail = false;
        let (listed_before, mut unlisted) = (report.faults.len(), 0_u64);
        let mut found = |fault: ledger::Fault| {
            // After a crash, the log restores everything beyond the restart point.
            let ours = self.writes_live() || beside_writer || !self.is_untouched();
            match fault.kind {
                FaultKind::Trailing if ours => live_tail = true,
                _ if listed_before + faults.len() >= LEDGER_FAULTS_MAX => unlisted += 1,
                _ => faults.push(of_ledger(name, fault)),
            }
        };
        let scope = VerifyScope {
            threads: run.threads,
            from_block: run.options.from_block.unwrap_or(0),
            sizes: &sizes,
            stop: &|| run.options.stopped(),
        };
        let summary = ledger::verify(&core.ledger, &scope, &mut each, &mut found, progress)?;
        if unlisted > 0 {
            let what = format!("{unlisted} more faults of the ledger, which are not listed");
            faults.push(Fault::of_file(view, core.dir.clone(), None, what));
        }
        run.held.check_leaf(view, &mut faults)?;
        match run.held.erased_by(view) {
            Ok(erased_by) => report.erased_by = erased_by,
            Err(error) => add_error(name, &core.dir, error, &mut faults)?,
        }
        // A purge that was recorded meanwhile removes documents without such leaves.
        let state = self.shard.snapshot();
        let is_purged = state
            .collections
            .get(&core.id)
            .is_some_and(|view| view.descriptor.status == Status::Purged);
        if !is_purged {
            erasures.finish(view, &summary, &mut faults)?;
        }
        let signed_size =
            signatures.finish(self, view, &run.keys, &summary, &mut faults, report)?;
        let (mut entries, mut index_entries) = (0, 0);
        if summary.next_block.is_none() {
            self.verify_manifest(view, &mut faults, report)?;
        }
        // A purge is recorded before it deletes data. Tables that it may have deleted meanwhile are
        // not compared.
        let state = self.shard.snapshot();
        let now = state.collections.get(&core.id).unwrap_or(view);
        if summary.next_block.is_none() && now.descriptor.status != Status::Purged {
            let from_seq = summary.from_seq;
            entries = key_check.finish(from_seq, &mut faults)?;
            for check in index_checks {
                index_entries += check.finish(view, from_seq, &mut faults)?;
            }
        }
        note_limits(view, &scope, &summary, report);
        let hashed = match summary.next_block {
            None => pending.finish(self, view, summary.leaves, &mut faults)?,
            Some(_) => HashedPending::default(),
        };
        if hashed.records > 0 {
            report.not_checked.push(format!(
                "{name}: {} records at the end were hashed, but no Merkle root covers them yet, because they \
                 are in no block",
                hashed.records
            ));
        }
        if let Err(error) = self.note_future(view, report) {
            add_error(name, &core.dir, error, &mut faults)?;
        }
        if live_tail {
            report.not_checked.push(format!("{name}: bytes beyond the last restart point"));
        }
        report.faults.extend(faults);
        Ok(VerifiedCollection {
            name: name.clone(),
            status: view.descriptor.status.as_str().to_owned(),
            blocks: summary.blocks,
            leaves: summary.leaves,
            signed_size,
            records: summary.records + hashed.records,
            bytes: summary.body_bytes + hashed.bytes,
            table_entries: entries,
            index_entries,
            root: hex(&summary.root),
            head: (position.blocks > 0).then(|| hex(&position.head)),
        })
    }

    /// Whether this process has the database open for writing.
    pub(super) fn writes_live(&self) -> bool {
        !self.shard.env.read_only
    }
}

/// Reports what was skipped because the run started at a later block or was interrupted.
fn note_limits(
    view: &View,
    scope: &VerifyScope<'_>,
    summary: &VerifySummary,
    report: &mut VerifyReport,
) {
    let name = &view.descriptor.name;
    let (from_block, from_seq) = (scope.from_block, summary.from_seq);
    if from_seq > 0 {
        report.not_checked.push(format!(
            "{name}: blocks 0 to {} (leaves 0 to {}) were not read, so their hashes were taken \
             from the tiles, and their entries in tables and indexes were not compared",
            from_block - 1,
            from_seq - 1
        ));
    }
    if let Some(next_block) = summary.next_block {
        report.not_checked.push(format!(
            "{name}: interrupted; blocks from {next_block} on, tables and indexes were not read"
        ));
        report.interrupted = Some(Interrupted { collection: name.clone(), from_block: next_block });
    }
}

fn of_ledger(collection: &str, fault: ledger::Fault) -> Fault {
    Fault {
        file: fault.path,
        offset: Some(fault.offset),
        collection: Some(collection.to_owned()),
        block: fault.block,
        seq: fault.seq,
        what: fault.what,
    }
}

/// Adds the fault of [`of_error`], unless `faults` has one of the same file. For files that are also checked as a whole.
pub(super) fn add_error(
    collection: &str,
    path: &Path,
    error: Error,
    faults: &mut Vec<Fault>,
) -> Result<()> {
    let fault = of_error(collection, path, error)?;
    // Most repeated faults are among the last ones.
    if faults.iter().rev().all(|known| known.file != fault.file) {
        faults.push(fault);
    }
    Ok(())
}

/// Whether the error is about stored bytes. `unsupported` means that a file has a newer format.
pub(super) fn is_damage(error: &Error) -> bool {
    matches!(error.code(), Code::Corrupt | Code::Unsupported)
}

/// Converts damage or a failed read into a fault. Any other error ends the verification.
pub(super) fn of_error(collection: &str, path: &Path, error: Error) -> Result<Fault> {
    if !is_damage(&error) && error.code() != Code::StorageFailed {
        return Err(error);
    }
    let (file, offset) = error.place().map_or((path, None), |(file, offset)| (file, offset));
    let collection = Some(collection.to_owned());
    Ok(Fault { offset, collection, ..Fault::new(file, error.detail()) })
}
