//! The maps of a provable collection on this node. A *map* is a sorted Merkle tree for completeness proofs. It is
//! stored as *runs*, each for a range of leaves. A *map commitment* (a `MapCommitment`) is the leaf with the roots of the
//! maps.
//!
//! ```text
//!   blocks ──▶ table worker ──▶ full runs (`schedule.rs`) ──┬──▶ commitment, on request (`commitment.rs`) ──▶ proofs
//!                        the leaves after them ──▶ tail ────┘
//! ```
//!
//! Writers hash nothing. Every replica builds full runs, and only the leader makes tails and commitments. An erasure
//! ends the use of all earlier commitments, because their runs have its entries.
//!
//! `schedule.rs` and `commitment.rs` are in `derived_files/maps/`.

mod proof_metadata;

use std::path::Path;
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::disk::damage::none_if_corrupt;
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancellation;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::maps::{MAPS_FOLDER, MapRun, RunFolder, committed_map_from_runs};
use crate::proof::answer::{LogFacts, MapCommitment, MapDefinition};
use crate::proof::{Erasures, LeafKind};
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::sorting::SizeOptimizedSort;

/// The suffix of the empty file that names a commitment whose runs are kept.
const MARKER_SUFFIX: &str = ".statement";
/// A commitment is kept for so long after its last use, for cursors and for witnesses.
const RETAIN_AFTER_USE_US: u64 = 60_000_000;
/// After the opening, this many leaves before the end of a commitment are searched for its proof metadata.
const METADATA_SEARCH_LEAVES_MAX: u64 = 256;

/// The maps of one collection. The locks are taken in the order of the fields.
#[derive(Debug)]
pub struct CollectionMaps {
    /// Held while a commitment is made. It guards the rate limit, and the metadata for the next commitment.
    pub(super) commitment_state: Mutex<CommitmentState>,
    /// Held while full runs are built.
    pub(super) build_lock: Mutex<()>,
    /// Held while tails are built.
    pub(super) tail_lock: Mutex<()>,
    /// `None` until the folder was read.
    pub(super) loaded: Mutex<Option<LoadedMaps>>,
    /// The files.
    pub folder: RunFolder,
    /// Whether the database is read-only. Outdated and damaged files are then ignored, and not
    /// deleted.
    is_read_only: bool,
}

/// The state that one commitment leaves for the next one, guarded by `CollectionMaps::commitment_state`.
#[derive(Debug, Default)]
pub(super) struct CommitmentState {
    /// When the token bucket of the rate limit is full again, in monotonic microseconds.
    pub(super) refilled_at_us: u64,
    /// The proof metadata that was read so far.
    pub(super) metadata_collector: proof_metadata::ProofMetadataCollector,
}

/// The runs and the commitments of a collection, guarded by `CollectionMaps::loaded`.
#[derive(Debug, Default)]
pub(super) struct LoadedMaps {
    /// The runs that consist of whole units (see `leaves_per_shortest_run`). Those of one map do not overlap.
    full_runs: Vec<Arc<MapRun>>,
    /// The usable commitments, oldest first.
    pub(super) commitments: Vec<Arc<LiveCommitment>>,
    /// All files. One that has no other reference is deleted.
    pub(super) files: Vec<Arc<MapRun>>,
    /// Why the last step in the background has failed.
    pub(super) last_error: Option<String>,
}

/// A commitment whose runs exist.
#[derive(Debug)]
pub struct LiveCommitment {
    /// The position of its leaf.
    pub seq: u64,
    /// Its content.
    pub content: MapCommitment,
    /// The time of its leaf, in microseconds since 1970.
    pub time_us: i64,
    /// The position and the content of the leaf with its proof metadata, if there is any.
    pub proof_metadata: Option<(u64, LogFacts)>,
    /// The runs of each of its maps.
    pub runs: Vec<Vec<Arc<MapRun>>>,
    /// When it was last used, in monotonic microseconds. 0 if this was before the opening.
    pub(super) last_used_us: AtomicU64,
}

impl LiveCommitment {
    /// Keeps its runs for another minute.
    pub fn mark_used(&self, env: &ShardEnv) {
        self.last_used_us.store(env.host.clock.monotonic_us().max(1), Ordering::Relaxed);
    }

    pub(super) fn covers_erasures(&self, erasures: &Erasures) -> bool {
        erasures.leaves.last().is_none_or(|leaf| leaf.seq < self.content.end)
    }
}

impl CollectionMaps {
    /// Accesses no files.
    pub(super) fn new(env: &ShardEnv, id: CollectionId) -> Self {
        let folder =
            RunFolder::new(env.file_pool.clone(), env.collection_dir(id).join(MAPS_FOLDER), id.0);
        let (commitment_state, build_lock, tail_lock, loaded) = Default::default();
        CollectionMaps {
            commitment_state,
            build_lock,
            tail_lock,
            loaded,
            folder,
            is_read_only: env.read_only,
        }
    }

    pub(super) fn marker_path(&self, seq: u64) -> std::path::PathBuf {
        self.folder.dir().join(format!("{seq}{MARKER_SUFFIX}"))
    }

    /// Stops using the commitments that `should_retain` does not accept.
    fn retain_commitments(
        &self,
        loaded: &mut LoadedMaps,
        should_retain: impl Fn(&LiveCommitment) -> bool,
    ) -> Result<()> {
        let removed: Vec<_> = loaded.commitments.extract_if(.., |it| !should_retain(it)).collect();
        removed.iter().try_for_each(|it| self.folder.remove(&self.marker_path(it.seq)))
    }
}

impl LoadedMaps {
    /// Adds a full run in the place of those that it overlaps.
    pub(super) fn add_full_run(&mut self, run: Arc<MapRun>) {
        let seqs = run.seqs();
        let definition = &run.footer.definition;
        let overlaps =
            |other: &MapRun| other.seqs().start < seqs.end && seqs.start < other.seqs().end;
        self.full_runs.retain(|other| other.footer.definition != *definition || !overlaps(other));
        self.full_runs
            .insert(self.full_runs.partition_point(|other| other.seqs().start < seqs.start), run);
    }

    pub(super) fn add_file(&mut self, run: &Arc<MapRun>) {
        if self.files.iter().all(|existing| !Arc::ptr_eq(existing, run)) {
            self.files.push(run.clone());
        }
    }

    /// The full runs of a map, in order.
    pub(super) fn full_runs_of(&self, definition: &MapDefinition) -> Vec<Arc<MapRun>> {
        self.full_runs.iter().filter(|run| run.footer.definition == *definition).cloned().collect()
    }
}

impl OpenCollection {
    /// Passes the runs and commitments to `action`. The first call reads their folder.
    pub(super) fn with_maps<T>(
        &self,
        action: impl FnOnce(&mut LoadedMaps) -> Result<T>,
    ) -> Result<T> {
        let mut loaded = self.maps.loaded.lock();
        action(match &mut *loaded {
            Some(loaded) => loaded,
            unread => unread.insert(self.load_maps()?),
        })
    }

    fn load_maps(&self) -> Result<LoadedMaps> {
        let folder = &self.maps.folder;
        let erasures = self.erasures.load_full();
        let mut loaded = LoadedMaps::default();
        let mut runs = folder.load(&self.ledger)?;
        runs.retain(|run| run.compare_erased_count(&erasures.positions).is_le());
        // A crash can leave a run and those that it has replaced.
        runs.size_optimized_sort_by_key(|run| {
            (run.seqs().end - run.seqs().start, run.erased_count)
        });
        let is_full = |run: &&Arc<MapRun>| {
            (run.seqs().start | run.seqs().end).is_multiple_of(self.leaves_per_shortest_run())
        };
        runs.iter().filter(is_full).for_each(|run| loaded.add_full_run(run.clone()));
        for entry in list_if_exists(folder.vfs(), folder.dir())? {
            let Some(seq) = entry.name.strip_suffix(MARKER_SUFFIX).and_then(|seq| seq.parse().ok())
            else {
                continue;
            };
            match self.commitment_at(seq, &runs)?.filter(|it| it.covers_erasures(&erasures)) {
                Some(commitment) => loaded.commitments.push(Arc::new(commitment)),
                None if self.maps.is_read_only => {}
                None => folder.remove(&folder.dir().join(&entry.name))?,
            }
        }
        loaded.commitments.size_optimized_sort_by_key(|commitment| commitment.seq);
        loaded.files = runs.into_iter().filter(|run| Arc::strong_count(run) > 1).collect();
        if !self.maps.is_read_only {
            folder.remove_all_except(&loaded.files)?;
        }
        Ok(loaded)
    }

    /// The commitment at `seq`, if it is local and `runs` has all of its runs.
    fn commitment_at(&self, seq: u64, runs: &[Arc<MapRun>]) -> Result<Option<LiveCommitment>> {
        let is_local =
            (self.ledger.archived_end_seq()?..self.ledger.position().end_seq).contains(&seq);
        // A new commitment does not need a damaged leaf.
        let leaf = if is_local { none_if_corrupt(self.ledger.read(seq))?.flatten() } else { None };
        let time_us = leaf.as_ref().map_or(0, |leaf| leaf.time_us);
        let decoded =
            leaf.and_then(|leaf| MapCommitment::from_leaf(leaf.kind, seq, &leaf.body()?).ok()?);
        let Some(content) = decoded else { return Ok(None) };
        let runs_by_map = content.maps.iter().map(|map| {
            let candidates =
                || runs.iter().rev().filter(|run| run.footer.definition == map.definition);
            let map_runs: Option<Vec<_>> = map
                .runs()
                .map(|seqs| candidates().find(|run| run.seqs() == seqs).cloned())
                .collect();
            map_runs.filter(|map_runs| committed_map_from_runs(&map.definition, map_runs) == *map)
        });
        let runs: Option<Vec<_>> = runs_by_map.collect();
        let Some(runs) = runs else { return Ok(None) };
        let Some(proof_metadata) = none_if_corrupt(self.proof_metadata_before(content.end))? else {
            return Ok(None);
        };
        Ok(Some(LiveCommitment {
            seq,
            content,
            time_us,
            proof_metadata,
            runs,
            last_used_us: AtomicU64::new(0),
        }))
    }

    /// Returns the proof metadata of the commitment that covers `end_seq` leaves. It is committed just before the
    /// commitment, so only the last leaves are searched.
    fn proof_metadata_before(&self, end_seq: u64) -> Result<Option<(u64, LogFacts)>> {
        let first_seq =
            end_seq.saturating_sub(METADATA_SEARCH_LEAVES_MAX).max(self.ledger.archived_end_seq()?);
        let mut reader = self.ledger.reader();
        for seq in (first_seq..end_seq).rev() {
            if reader
                .read_leaf_without_body(seq)?
                .is_some_and(|leaf| leaf.kind == LeafKind::Settings)
            {
                let metadata =
                    reader.read(seq)?.and_then(|it| LogFacts::from_leaf(it.kind, &it.body()?));
                return Ok(metadata
                    .filter(|it| *it != LogFacts::default())
                    .map(|metadata| (seq, metadata)));
            }
        }
        Ok(None)
    }

    /// The commitments from which this node can build proofs, oldest first.
    pub fn map_commitments(&self) -> Result<Vec<Arc<LiveCommitment>>> {
        let erasures = self.erasures_including_pending();
        self.with_maps(|loaded| {
            Ok(loaded
                .commitments
                .iter()
                .filter(|it| it.covers_erasures(&erasures))
                .cloned()
                .collect())
        })
    }

    /// Deletes the files that neither the maps `definitions` nor a kept commitment need. The newest commitment is
    /// kept, and so are the newest one that witnesses have cosigned, and those that were used a moment ago.
    pub(super) fn delete_unused_runs(
        &self,
        env: &ShardEnv,
        definitions: &[MapDefinition],
    ) -> Result<()> {
        // The next cosignature replaces a damaged file.
        let cosigned = none_if_corrupt(self.cosigned_file.signed_note(env, &self.dir))?.flatten();
        let cosigned_size = cosigned.map_or(0, |note| note.tree_head.size);
        let now_us = env.host.clock.monotonic_us();
        let erasures = self.erasures.load_full();
        self.with_maps(|loaded| {
            let newest_seq_below =
                |size: u64| loaded.commitments.iter().map(|it| it.seq).rfind(|seq| *seq < size);
            let retained_seqs = [newest_seq_below(u64::MAX), newest_seq_below(cosigned_size)];
            self.maps.retain_commitments(loaded, |it| {
                let used_us = it.last_used_us.load(Ordering::Relaxed);
                let is_needed = retained_seqs.contains(&Some(it.seq))
                    || used_us > 0 && now_us < used_us + RETAIN_AFTER_USE_US;
                is_needed && it.covers_erasures(&erasures) && !definitions.is_empty()
            })?;
            loaded.full_runs.retain(|run| definitions.contains(&run.footer.definition));
            let unused: Vec<_> =
                loaded.files.extract_if(.., |run| Arc::strong_count(run) == 1).collect();
            unused.iter().try_for_each(|run| self.maps.folder.remove(&run.path))
        })
    }

    /// Stops using the file of `error`, if it is a run that is damaged or missing. Returns whether it is one. A worker
    /// builds it again.
    pub fn discard_run_if_damaged(&self, env: &ShardEnv, error: &Error) -> Result<bool> {
        let file = error
            .file_and_offset()
            .map(|(file, _)| file)
            .filter(|file| file.starts_with(self.maps.folder.dir()));
        match file.filter(|_| error.code() == Code::Corrupt || error.is_not_found()) {
            Some(file) => self.discard_run_file(env, file).map(|()| true),
            None => Ok(false),
        }
    }

    /// [`OpenCollection::discard_run_if_damaged`] for a file in the folder of the maps.
    pub(in crate::shard) fn discard_run_file(&self, env: &ShardEnv, file: &Path) -> Result<()> {
        self.with_maps(|loaded| {
            loaded.full_runs.retain(|run| run.path != file);
            loaded.commitments.retain(|it| it.runs.iter().flatten().all(|run| run.path != file));
            Ok(())
        })?;
        env.map_queue.add(self.id, false);
        if self.maps.is_read_only { Ok(()) } else { self.maps.folder.remove(file) }
    }

    /// Removes the entries of erased records from all files, durably. Returns false if runs are being built.
    pub(in crate::shard) fn remove_erased_map_entries(
        &self,
        env: &ShardEnv,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        let maps = &self.maps;
        let folder = &self.maps.folder;
        let Some(_guards) = maps.build_lock.try_lock().zip(maps.tail_lock.try_lock()) else {
            return Ok(false);
        };
        let erasures = self.erasures_including_pending();
        for run in self.with_maps(|loaded| Ok(loaded.full_runs.clone()))? {
            let builder = self.map_builder(&run.footer.definition, &erasures.positions, cancel);
            let rebuilt_run = match builder.build(run.seqs(), std::slice::from_ref(&run)) {
                Err(error) if error.code() == Code::Closed => return Err(error),
                // For example, the disk is full. Deleting the run removes the entries too.
                rebuilt_run => rebuilt_run.inspect_err(|_| env.map_queue.add(self.id, false)).ok(),
            };
            self.with_maps(|loaded| {
                loaded.full_runs.retain(|existing| !Arc::ptr_eq(existing, &run));
                loaded.files.extend(
                    rebuilt_run.iter().filter(|new_run| !Arc::ptr_eq(new_run, &run)).cloned(),
                );
                rebuilt_run.into_iter().for_each(|new_run| loaded.add_full_run(new_run));
                Ok(())
            })?;
        }
        self.with_maps(|loaded| {
            maps.retain_commitments(loaded, |it| it.covers_erasures(&erasures))?;
            loaded.files.retain(|run| {
                Arc::strong_count(run) > 1 && run.compare_erased_count(&erasures.positions).is_eq()
            });
            folder.remove_all_except(&loaded.files)
        })?;
        folder.sync().map(|()| true)
    }

    /// Deletes all runs, durably. A build ends early if the collection is dropped.
    pub(in crate::shard) fn remove_maps(&self) -> Result<()> {
        let _guards = (self.maps.build_lock.lock(), self.maps.tail_lock.lock());
        let mut loaded = self.maps.loaded.lock();
        *loaded = None;
        self.maps.folder.clear()
    }

    /// The leaves of the shortest full run. Tests make this small.
    pub fn leaves_per_shortest_run(&self) -> u64 {
        self.columns.stripe_rows()
    }
}
