//! Verification of a whole database. It reads every document, leaf, block, tile and table entry,
//! compares them with each other, and verifies the signatures. It writes nothing, continues after
//! faults where possible, and lists everything that it did not check.
//!
//! ```text
//!   keys ──▶ signatures ──▶ expected roots ─┐
//!   blocks ──▶ leaves ──▶ tree ──▶ roots ◀──┘     tables.rs, indexes.rs: the expected entries
//!                  └─────▶ sums ◀── entries       folder.rs: all other files
//! ```
//!
//! This file chooses the collections of a run. `verify/collection.rs` checks one of them, and `verify/report.rs` has
//! the results. `recheck.rs` repeats a check whose files can have changed while they were read. `signatures.rs` checks
//! signatures, `keys.rs` their keys, and `evidence.rs` and `evidence_check.rs` data of the caller. `verdict.rs` adds
//! up the findings.

mod collection;
mod erasures;
pub(crate) mod evidence;
mod evidence_check;
pub(crate) mod folder;
mod groups;
pub(crate) mod indexes;
pub(crate) mod keys;
pub(crate) mod maps;
pub(crate) mod pending;
pub(crate) mod recheck;
mod report;
pub(crate) mod retention_audit;
pub(crate) mod scratch_folder;
pub(crate) mod signatures;
pub(crate) mod tables;
pub(crate) mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::collection::CollectionId;
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancellation;
use crate::host::parallel::Workers;
use crate::host::supervision;
use crate::ledger::VERIFY_WORKERS_MAX;
use crate::proof::VerifierKeys;
use crate::shard::Shard;
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;
use crate::verify::evidence::VerifiedClaim;
use crate::verify::signatures::KnownKeys;

pub use crate::database::verification_fault::Fault;
pub use report::{ErasedBy, Interrupted, NotCompared, VerifiedCollection, VerifyReport};
pub(crate) use report::{add_fault_once, error_to_fault, is_damage_error};

/// Options of a verification.
#[derive(Clone, Debug, Default)]
pub struct VerifyOptions {
    /// One collection by name. By default all collections are verified, including dropped ones.
    pub collection: Option<String>,
    /// The largest number of threads; 0 means one per processor.
    pub threads: usize,
    /// The trusted keys. After a rotation, an earlier key is enough; the report then names the new one. By default the
    /// keys in the system collection are used. An attacker who can write to the whole folder can replace those. The
    /// logs must continue the checkpoints in the file of these keys, and the witnesses that it requires must have
    /// signed them.
    pub verifier_keys: Option<VerifierKeys>,
    /// Earlier signed checkpoints of any collections, one note after the other. The logs must continue them. Their
    /// faults have the file name `against`.
    pub against: Option<String>,
    /// An earlier receipt. It must be valid, and its leaf must be at the same position in the log. It can also be an
    /// answer, whose query must give the same result on the log. Their faults have the file name `expect`.
    pub expect: Option<Vec<u8>>,
    /// The first block to read, as named by an interrupted run. Needs `collection`. If damage hides
    /// the position of this block, all blocks are read.
    pub from_block: Option<u64>,
    /// Set to true to stop the run at the next block.
    pub stop: Option<Arc<AtomicBool>>,
}

impl VerifyOptions {
    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.as_ref().is_some_and(|stop| stop.load(std::sync::atomic::Ordering::Relaxed))
            || supervision::check_cancelled_now().is_err()
    }
}

impl Cancellation for VerifyOptions {
    fn check(&self) -> Result<()> {
        if self.is_stopped() {
            Err(Error::new(Code::Closed, "the run was interrupted"))
        } else {
            Ok(())
        }
    }
}

/// The collection that each sentence of `not_checked` is about, if it is about one.
type CollectionByUncheckedMessage = BTreeMap<String, String>;

/// The verification of the files of one group.
pub(crate) struct Verification<'a> {
    database: &'a Database,
    shard: &'a Shard,
    options: &'a VerifyOptions,
}

/// What a [`Verification`] determines before each reading of the collections.
struct VerifyPass {
    workers: Workers,
    keys: KnownKeys,
    /// The checkpoints, receipts and answers of the caller, each with the collection that it is compared with.
    claims: Vec<(CollectionId, VerifiedClaim)>,
}

impl Database {
    /// Reads this group once, without noting damaged files. The faults are not certain if the files change meanwhile.
    /// `only_names` leaves out the collections with other names.
    #[doc(hidden)]
    pub fn find_faults(
        &self,
        options: &VerifyOptions,
        only_names: Option<&BTreeSet<String>>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        Verification::new(self, options).run_pass(
            only_names,
            &mut CollectionByUncheckedMessage::new(),
            progress,
        )
    }

    /// Records damaged files of collections. A worker rebuilds those that follow from the ledger.
    #[doc(hidden)]
    pub fn record_damage(&self, report: &VerifyReport) {
        let env = &self.shard.env;
        if env.read_only {
            return;
        }
        let state = self.shard.snapshot();
        // Nothing could end an alert about the whole folder.
        let is_live_file = |file: &Path| {
            file.starts_with(&env.dir)
                && file != env.dir
                && !state.is_discarded_file(&env.dir, file)
        };
        for fault in report.faults.iter().filter(|fault| is_live_file(&fault.file)) {
            let offset = fault.offset.unwrap_or(0);
            env.file_pool.damage_registry().report(&Error::corrupt(
                &fault.file,
                offset,
                fault.what.as_str(),
            ));
        }
    }
}

impl<'a> Verification<'a> {
    pub fn new(database: &'a Database, options: &'a VerifyOptions) -> Self {
        Verification { database, shard: &database.shard, options }
    }

    /// Verifies the group, or one collection of it. The caller adds the verdict.
    pub fn run(&self, progress: &(dyn Fn(u64, u64) + Sync)) -> Result<VerifyReport> {
        let mut collection_by_line = CollectionByUncheckedMessage::new();
        let mut report = self.run_pass(None, &mut collection_by_line, progress)?;
        self.recheck(&mut report, &mut collection_by_line)?;
        // The caller's keys and files can be wrong, so such a run must not raise an alert or start a rebuild.
        if !self.options.has_caller_evidence() {
            self.database.record_damage(&report);
        }
        Ok(report)
    }

    fn run_pass(
        &self,
        only_names: Option<&BTreeSet<String>>,
        collection_by_line: &mut CollectionByUncheckedMessage,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        let clock = &self.shard.env.host.clock;
        let options = self.options;
        let started_us = clock.monotonic_us();
        let mut report = VerifyReport::default();
        self.report_recovery(&mut report);
        let mut claims = options.claims()?;
        let mut keys = self.known_keys(&mut report)?;
        keys.follow_rotations(&mut report)?;
        evidence::retain_claims_of_this_database(&mut claims, &keys, &mut report);
        let mut verified_claims = Vec::new();
        for claim in claims {
            let Some(verified) = claim.verify(&keys, &mut report.faults)? else { continue };
            verified_claims.extend(
                self.find_claimed_log(&verified, &keys, &mut report)?.map(|id| (id, verified)),
            );
        }
        let workers = Workers::for_host(&self.shard.env.host).at_most(VERIFY_WORKERS_MAX);
        let workers = if options.threads == 0 { workers } else { workers.at_most(options.threads) };
        let pass = VerifyPass { workers, keys, claims: verified_claims };
        let mut views = self.views_to_verify(&pass)?;
        views.retain(|view| only_names.is_none_or(|names| names.contains(&view.descriptor.name)));
        self.verify_key_records(&pass.keys, &mut report)?;
        self.verify_views(&pass, &views, &mut report, collection_by_line, progress)?;
        pass.keys.check_keys_match(&mut report);
        if self.database.is_running_node() {
            let detail = "the newest records and collections: the files of a running node lack them, so verify through its URL";
            report.not_checked.push(detail.to_owned());
        }
        let is_whole_database = options.collection.is_none();
        if is_whole_database && report.interrupted.is_none() {
            self.verify_folder(&pass.keys, &mut report)?;
        } else if !pass.keys.are_from_caller && pass.keys.trusted.is_some() && !is_whole_database {
            let detail =
                "the system collection, whose keys were trusted because no others were given";
            report.not_checked.push(detail.to_owned());
        }
        // The keys are read first. If the check of the same file has listed its faults, they are
        // more precise than the error of that read.
        if pass.keys.are_recorded_keys_unreadable
            && let Some((first, others)) = report.faults.split_first()
            && others.iter().any(|other| other.file == first.file)
        {
            report.faults.remove(0);
        }
        report.set_seconds((clock.monotonic_us() - started_us) as f64 / 1e6);
        Ok(report)
    }

    /// The collections to verify.
    fn views_to_verify(&self, pass: &VerifyPass) -> Result<Vec<CollectionView>> {
        let state = self.shard.snapshot();
        let named_collection =
            self.options.collection.as_ref().map(|name| state.by_name(name)).transpose()?;
        if named_collection.is_none() && self.options.from_block.is_some() {
            return Err(Error::invalid("`from_block` needs the name of a collection"));
        }
        let is_selected = |view: &&CollectionView| match named_collection {
            // The caller's files can be about a dropped collection with this name.
            Some(named_collection) => {
                view.collection.id == named_collection.collection.id
                    || pass.claims.iter().any(|(id, _)| *id == view.collection.id)
            }
            // A collection that moves is verified by the group in which it is live.
            None => view.descriptor.status.is_owned_by_this_group(),
        };
        let mut views: Vec<CollectionView> =
            state.collections.values().filter(is_selected).cloned().collect();
        views.size_optimized_sort_by(|a, b| {
            (&a.descriptor.name, a.collection.id).cmp(&(&b.descriptor.name, b.collection.id))
        });
        Ok(views)
    }

    fn verify_views(
        &self,
        pass: &VerifyPass,
        views: &[CollectionView],
        report: &mut VerifyReport,
        collection_by_line: &mut CollectionByUncheckedMessage,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<()> {
        let total: u64 = views.iter().map(|view| view.collection.ledger.position().end_seq).sum();
        let mut leaves_done = 0;
        for view in views {
            if report.interrupted.is_some() {
                report.not_checked.push(format!(
                    "{}: the run was interrupted before this collection",
                    view.descriptor.name
                ));
                continue;
            }
            let lines_before = report.not_checked.len();
            let verified = self.verify_collection(view, pass, report, &|leaves| {
                progress(leaves_done + leaves, total)
            })?;
            leaves_done += view.collection.ledger.position().end_seq;
            let new_lines = report.not_checked[lines_before..].iter();
            collection_by_line.extend(new_lines.map(|line| (line.clone(), verified.name.clone())));
            report.collections.push(verified);
        }
        Ok(())
    }

    /// Whether this process has the database open for writing.
    pub(crate) fn is_open_for_writing(&self) -> bool {
        !self.shard.env.read_only
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
