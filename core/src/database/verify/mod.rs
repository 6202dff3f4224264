//! Verification of a whole database. It reads every document, leaf, block, tile and table entry,
//! compares them with each other, and verifies the signatures. It writes nothing, continues after
//! faults where possible, and lists everything that it did not check.
//!
//! ```text
//!   keys ──▶ signatures ──▶ promised roots ─┐
//!   blocks ──▶ leaves ──▶ tree ──▶ roots ◀──┘     tables.rs, indexes.rs: the expected entries
//!                  └─────▶ sums ◀── entries       folder.rs: all other files
//! ```
//!
//! This file chooses the collections of a run. `verify/collection.rs` checks one of them, and `verify/report.rs` has the results.
//! `recheck.rs` repeats a check whose files can have changed while they were read.
//! `signatures.rs` checks signatures, `keys.rs` their keys, and `claims.rs` data of the caller.

pub(super) mod claims;
mod collection;
mod erasures;
pub(super) mod folder;
pub(super) mod indexes;
pub(super) mod keys;
mod maps;
pub(super) mod pending;
pub(super) mod recheck;
mod report;
pub(super) mod signatures;
pub(super) mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::database::Database;
use crate::database::verify::claims::{Claims, Held, is_other_log};
use crate::database::verify::signatures::KnownKeys;
use crate::error::{Error, Result};
use crate::host::supervision;
use crate::proof::VerifierKeys;
use crate::shard::state::View;
use crate::sorting::ColdSort;

pub use report::{ErasedBy, Fault, Interrupted, NotCompared, VerifiedCollection, VerifyReport};
pub(super) use report::{add_error, is_damage, of_error};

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
    /// An earlier receipt. It must be valid, and its leaf must be at the same position in the log. It can also be an answer, whose
    /// question must give the same result on the log.
    /// Faults of the receipt itself have the file name `expect`.
    pub expect: Option<Vec<u8>>,
    /// The first block to read, as named by an interrupted run. Needs `collection`. If damage hides
    /// the position of this block, all blocks are read.
    pub from_block: Option<u64>,
    /// Set to true to stop the run at the next block.
    pub stop: Option<Arc<AtomicBool>>,
}

impl VerifyOptions {
    pub(super) fn stopped(&self) -> bool {
        self.stop.as_ref().is_some_and(|stop| stop.load(std::sync::atomic::Ordering::Relaxed))
            || supervision::check_now().is_err()
    }
}

/// The collection that each sentence of `not_checked` is about, if it is about one.
type Topics = BTreeMap<String, String>;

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
        let mut topics = Topics::new();
        let mut report = self.read_once(options, None, &mut topics, progress)?;
        self.recheck(options, &mut report, &mut topics)?;
        // A log that contradicts a checkpoint or receipt of the caller has no damaged file. The caller may have chosen the keys too,
        // and a verification without these arguments would not confirm the alert.
        let (state, has_claims) =
            (self.shard.snapshot(), options.against.is_some() || options.expect.is_some());
        let is_of_claim = |fault: &&Fault| {
            has_claims && state.collections.values().any(|view| view.core.dir == fault.file)
        };
        self.note_faults(report.faults.iter().filter(|fault| !is_of_claim(fault)));
        Ok(report)
    }

    /// Reads this group once, without noting damaged files. The faults are not certain if the files change meanwhile.
    /// `only` leaves out the collections with other names.
    #[doc(hidden)]
    pub fn find_faults(
        &self,
        options: &VerifyOptions,
        only: Option<&BTreeSet<String>>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        self.read_once(options, only, &mut Topics::new(), progress)
    }

    fn read_once(
        &self,
        options: &VerifyOptions,
        only: Option<&BTreeSet<String>>,
        topics: &mut Topics,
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
        let Some(mut views) = self.views_to_verify(&run, origin.as_deref(), &mut report)? else {
            return Ok(report);
        };
        report.faults.extend(
            views.iter().filter_map(|view| self.replaced_fault(&run.held, &run.keys, view)),
        );
        views.retain(|view| only.is_none_or(|names| names.contains(&view.descriptor.name)));
        self.verify_key_records(&run.keys, &mut report)?;
        self.verify_views(&run, &views, &mut report, topics, progress)?;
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
        report.seconds = (clock.monotonic_us() - begun_us) as f64 / 1e6;
        let records: u64 = report.collections.iter().map(|each| each.records).sum();
        if report.seconds > 0.0 {
            report.records_per_second = records as f64 / report.seconds;
        }
        Ok(report)
    }

    /// Notes damaged files of collections. A worker rebuilds those that follow from the ledger.
    #[doc(hidden)]
    pub fn note_damages(&self, report: &VerifyReport) {
        self.note_faults(report.faults.iter());
    }

    fn note_faults<'f>(&self, faults: impl Iterator<Item = &'f Fault>) {
        let env = &self.shard.env;
        if env.read_only {
            return;
        }
        let state = self.shard.snapshot();
        // A fault names the whole folder if the log of a checkpoint is missing. No file is damaged then, and nothing could end the alert.
        let is_kept = |file: &Path| {
            file.starts_with(&env.dir) && file != env.dir && !state.is_discarded(&env.dir, file)
        };
        for fault in faults.filter(|fault| is_kept(&fault.file)) {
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
                // The log of a dropped collection with this name is verified instead.
                for earlier in own().filter(|earlier| earlier.descriptor.name == *name) {
                    if is_asked(earlier, origin)? == Some(true) {
                        return Ok(Some(vec![earlier.clone()]));
                    }
                }
                // A restore has lost that log, or this is a copy from before it.
                if run.keys.origin(view).is_some_and(|own| is_other_log(&own, origin)) {
                    return Ok(Some(vec![view.clone()]));
                }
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
        views.cold_sort_by(|a, b| {
            (&a.descriptor.name, a.core.id).cmp(&(&b.descriptor.name, b.core.id))
        });
        Ok(Some(views))
    }

    fn verify_views(
        &self,
        run: &Run<'_>,
        views: &[View],
        report: &mut VerifyReport,
        topics: &mut Topics,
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
            let before = report.not_checked.len();
            let verified = self
                .verify_collection(view, run, report, &|leaves| progress(done + leaves, total))?;
            done += view.core.ledger.position().end_seq;
            let added = report.not_checked[before..].iter();
            topics.extend(added.map(|line| (line.clone(), verified.name.clone())));
            report.collections.push(verified);
        }
        Ok(())
    }

    /// Whether this process has the database open for writing.
    pub(super) fn writes_live(&self) -> bool {
        !self.shard.env.read_only
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
