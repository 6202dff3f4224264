//! The maps of a provable collection on this node. A *map* is a sorted Merkle tree for completeness proofs. It is
//! stored as *runs*, each for a range of leaves. A *map commitment* (a `Statement`) is the leaf with the roots of the
//! maps.
//!
//! ```text
//!   blocks ──▶ table worker ──▶ full runs (`schedule.rs`) ──┬──▶ commitment, on request (`stating.rs`) ──▶ proofs
//!                        the leaves after them ──▶ tail ────┘
//! ```
//!
//! Writers hash nothing. Every replica builds full runs, and only the leader makes tails and commitments. An erasure
//! ends the use of all earlier commitments, because their runs have its entries.
//!
//! `schedule.rs` and `stating.rs` are in `derived/maps/`.

mod facts;

use std::path::Path;
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::disk::damage::unless_corrupt;
use crate::disk::found::list_found;
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancel;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::maps::{FOLDER, Folder, Run, stated};
use crate::proof::answer::{Definition, LogFacts, Statement};
use crate::proof::{Erasures, LeafKind};
use crate::shard::environment::Environment;
use crate::shard::open_collection::OpenCollection;
use crate::sorting::ColdSort;

/// The suffix of the empty file that names a commitment whose runs are kept.
const MARKER: &str = ".statement";
/// A commitment is kept for so long after its last use, for cursors and for witnesses.
const KEPT_US: u64 = 60_000_000;
/// This many leaves before the end of a commitment are searched for its facts after the opening.
const FACTS_DISTANCE_MAX: u64 = 256;

/// The maps of one collection. The locks are taken in the order of the fields.
#[derive(Debug)]
pub struct Maps {
    /// Held while a commitment is made. It guards the rate limit, and the facts for the next commitment.
    pub(super) stating: Mutex<CommitmentState>,
    /// Held while full runs are built.
    pub(super) building: Mutex<()>,
    /// Held while tails are built.
    pub(super) tails: Mutex<()>,
    /// `None` until the folder was read.
    pub(super) held: Mutex<Option<Held>>,
    /// The files.
    pub folder: Folder,
    /// Whether the database is read-only. Outdated and damaged files are then ignored, and not
    /// deleted.
    is_read_only: bool,
}

/// The state that one commitment leaves for the next one, guarded by `Maps::stating`.
#[derive(Debug, Default)]
struct CommitmentState {
    /// When the token bucket of the rate limit is full again, in monotonic microseconds.
    refilled_at_us: u64,
    /// The facts that were read so far.
    facts_collector: facts::Gathered,
}

/// The runs and the commitments of a collection, guarded by `Maps::held`.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// The runs that consist of whole units. Those of one map do not overlap.
    full: Vec<Arc<Run>>,
    /// The usable commitments, oldest first.
    pub(super) statements: Vec<Arc<Stated>>,
    /// All files. One that has no other reference is deleted.
    pub(super) files: Vec<Arc<Run>>,
    /// Why the last step in the background has failed.
    pub(super) problem: Option<String>,
}

/// A commitment whose runs exist.
#[derive(Debug)]
pub struct Stated {
    /// The position of its leaf.
    pub seq: u64,
    /// Its content.
    pub statement: Statement,
    /// The time of its leaf, in microseconds since 1970.
    pub time_us: i64,
    /// The position and the content of the leaf with its facts, if there are any.
    pub facts: Option<(u64, LogFacts)>,
    /// The runs of each of its maps.
    pub runs: Vec<Vec<Arc<Run>>>,
    /// When it was last used, in monotonic microseconds. 0 if this was before the opening.
    pub(super) used_us: AtomicU64,
}

impl Stated {
    /// Keeps its runs for another minute.
    pub fn note_use(&self, env: &Environment) {
        self.used_us.store(env.host.clock.monotonic_us().max(1), Ordering::Relaxed);
    }

    pub(super) fn knows(&self, erasures: &Erasures) -> bool {
        erasures.leaves.last().is_none_or(|leaf| leaf.seq < self.statement.end)
    }
}

impl Maps {
    /// Accesses no files.
    pub(super) fn new(env: &Environment, id: CollectionId) -> Self {
        let folder = Folder::new(env.pool.clone(), env.collection_dir(id).join(FOLDER), id.0);
        let (stating, building, tails, held) = Default::default();
        Maps { stating, building, tails, held, folder, is_read_only: env.read_only }
    }

    pub(super) fn marker(&self, seq: u64) -> std::path::PathBuf {
        self.folder.dir().join(format!("{seq}{MARKER}"))
    }

    /// Stops using the commitments that `is_kept` does not accept.
    fn keep_statements(&self, held: &mut Held, is_kept: impl Fn(&Stated) -> bool) -> Result<()> {
        let ended: Vec<_> = held.statements.extract_if(.., |it| !is_kept(it)).collect();
        ended.iter().try_for_each(|it| self.folder.remove(&self.marker(it.seq)))
    }
}

impl Held {
    /// Adds a full run in the place of those that it overlaps.
    pub(super) fn add_full(&mut self, run: Arc<Run>) {
        let seqs = run.seqs();
        let definition = &run.footer.definition;
        let overlaps = |other: &Run| other.seqs().start < seqs.end && seqs.start < other.seqs().end;
        self.full.retain(|other| other.footer.definition != *definition || !overlaps(other));
        self.full.insert(self.full.partition_point(|other| other.seqs().start < seqs.start), run);
    }

    pub(super) fn add_file(&mut self, run: &Arc<Run>) {
        if self.files.iter().all(|known| !Arc::ptr_eq(known, run)) {
            self.files.push(run.clone());
        }
    }

    /// The full runs of a map, in order.
    pub(super) fn full_of(&self, definition: &Definition) -> Vec<Arc<Run>> {
        self.full.iter().filter(|run| run.footer.definition == *definition).cloned().collect()
    }
}

impl OpenCollection {
    /// Passes the runs and commitments to `action`. The first call reads their folder.
    pub(super) fn with_maps<T>(&self, act: impl FnOnce(&mut Held) -> Result<T>) -> Result<T> {
        let mut held = self.maps.held.lock();
        act(match &mut *held {
            Some(held) => held,
            unread => unread.insert(self.load_maps()?),
        })
    }

    fn load_maps(&self) -> Result<Held> {
        let folder = &self.maps.folder;
        let erasures = self.erasures.load_full();
        let mut held = Held::default();
        let mut runs = folder.load(&self.ledger)?;
        runs.retain(|run| run.compare_erased(&erasures.positions).is_le());
        // A crash can leave a run and those that it has replaced.
        runs.cold_sort_by_key(|run| (run.seqs().end - run.seqs().start, run.erased));
        let is_full = |run: &&Arc<Run>| {
            (run.seqs().start | run.seqs().end).is_multiple_of(self.unit_leaves())
        };
        runs.iter().filter(is_full).for_each(|run| held.add_full(run.clone()));
        for entry in list_found(folder.vfs(), folder.dir())? {
            let Some(seq) = entry.name.strip_suffix(MARKER).and_then(|seq| seq.parse().ok()) else {
                continue;
            };
            match self.stated_at(seq, &runs)?.filter(|it| it.knows(&erasures)) {
                Some(stated) => held.statements.push(Arc::new(stated)),
                None if self.maps.is_read_only => {}
                None => folder.remove(&folder.dir().join(&entry.name))?,
            }
        }
        held.statements.cold_sort_by_key(|stated| stated.seq);
        held.files = runs.into_iter().filter(|run| Arc::strong_count(run) > 1).collect();
        if !self.maps.is_read_only {
            folder.keep_only(&held.files)?;
        }
        Ok(held)
    }

    /// The commitment at `seq`, if it is local and `runs` has all of its runs.
    fn stated_at(&self, seq: u64, runs: &[Arc<Run>]) -> Result<Option<Stated>> {
        let is_local = (self.ledger.archived_end()?..self.ledger.position().end_seq).contains(&seq);
        // A new commitment does not need a damaged leaf.
        let leaf = if is_local { unless_corrupt(self.ledger.read(seq))?.flatten() } else { None };
        let time_us = leaf.as_ref().map_or(0, |leaf| leaf.time_us);
        let read = leaf.and_then(|leaf| Statement::of_leaf(leaf.kind, seq, &leaf.body()?).ok()?);
        let Some(statement) = read else { return Ok(None) };
        let of_maps = statement.maps.iter().map(|map| {
            let of_map = || runs.iter().rev().filter(|run| run.footer.definition == map.definition);
            let own: Option<Vec<_>> =
                map.runs().map(|seqs| of_map().find(|run| run.seqs() == seqs).cloned()).collect();
            own.filter(|own| stated(&map.definition, own) == *map)
        });
        let runs: Option<Vec<_>> = of_maps.collect();
        let Some(runs) = runs else { return Ok(None) };
        let Some(facts) = unless_corrupt(self.facts_before(statement.end))? else {
            return Ok(None);
        };
        Ok(Some(Stated { seq, statement, time_us, facts, runs, used_us: AtomicU64::new(0) }))
    }

    /// Returns the facts of the commitment that covers `end` leaves. They are committed just before it, so only the
    /// last leaves are searched.
    fn facts_before(&self, end: u64) -> Result<Option<(u64, LogFacts)>> {
        let first = end.saturating_sub(FACTS_DISTANCE_MAX).max(self.ledger.archived_end()?);
        let mut reader = self.ledger.reader();
        for seq in (first..end).rev() {
            if reader.read_leaf(seq)?.is_some_and(|leaf| leaf.kind == LeafKind::Settings) {
                let facts =
                    reader.read(seq)?.and_then(|it| LogFacts::of_leaf(it.kind, &it.body()?));
                return Ok(facts.filter(|it| *it != LogFacts::default()).map(|facts| (seq, facts)));
            }
        }
        Ok(None)
    }

    /// The commitments from which this node can build proofs, oldest first.
    pub fn statements(&self) -> Result<Vec<Arc<Stated>>> {
        let erasures = self.erasures_for_table();
        self.with_maps(|held| {
            Ok(held.statements.iter().filter(|it| it.knows(&erasures)).cloned().collect())
        })
    }

    /// Deletes the files that neither the maps `definitions` nor a kept commitment need. The newest commitment is
    /// kept, and so are the newest one that witnesses have cosigned, and those that were used a moment ago.
    pub(super) fn sweep_maps(&self, env: &Environment, wanted: &[Definition]) -> Result<()> {
        // The next cosignature replaces a damaged file.
        let cosigned = unless_corrupt(self.cosigned.note(env, &self.dir))?.flatten();
        let cosigned_size = cosigned.map_or(0, |note| note.signed.size);
        let now_us = env.host.clock.monotonic_us();
        let erasures = self.erasures.load_full();
        self.with_maps(|held| {
            let newest =
                |size: u64| held.statements.iter().map(|it| it.seq).rfind(|seq| *seq < size);
            let kept = [newest(u64::MAX), newest(cosigned_size)];
            self.maps.keep_statements(held, |it| {
                let used_us = it.used_us.load(Ordering::Relaxed);
                let is_needed =
                    kept.contains(&Some(it.seq)) || used_us > 0 && now_us < used_us + KEPT_US;
                is_needed && it.knows(&erasures) && !wanted.is_empty()
            })?;
            held.full.retain(|run| wanted.contains(&run.footer.definition));
            let unused: Vec<_> =
                held.files.extract_if(.., |run| Arc::strong_count(run) == 1).collect();
            unused.iter().try_for_each(|run| self.maps.folder.remove(&run.path))
        })
    }

    /// Stops using the file of `error`, if it is a run that is damaged or missing. Returns whether it is one. A worker
    /// builds it again.
    pub fn discard_run(&self, env: &Environment, error: &Error) -> Result<bool> {
        let file = error
            .place()
            .map(|(file, _)| file)
            .filter(|file| file.starts_with(self.maps.folder.dir()));
        match file.filter(|_| error.code() == Code::Corrupt || error.is_not_found()) {
            Some(file) => self.discard_run_file(env, file).map(|()| true),
            None => Ok(false),
        }
    }

    /// [`OpenCollection::discard_run`] for a file in the folder of the maps.
    pub(in crate::shard) fn discard_run_file(&self, env: &Environment, file: &Path) -> Result<()> {
        self.with_maps(|held| {
            held.full.retain(|run| run.path != file);
            held.statements.retain(|it| it.runs.iter().flatten().all(|run| run.path != file));
            Ok(())
        })?;
        env.maps.add(self.id, false);
        if self.maps.is_read_only { Ok(()) } else { self.maps.folder.remove(file) }
    }

    /// Removes the entries of erased records from all files, durably. Returns false if runs are being built.
    pub(in crate::shard) fn remove_erased_entries(
        &self,
        env: &Environment,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        let maps = &self.maps;
        let folder = &self.maps.folder;
        let Some(_turns) = maps.building.try_lock().zip(maps.tails.try_lock()) else {
            return Ok(false);
        };
        let erasures = self.erasures_for_table();
        for run in self.with_maps(|held| Ok(held.full.clone()))? {
            let builder = self.map_builder(&run.footer.definition, &erasures.positions, cancel);
            let cleaned = match builder.make(run.seqs(), std::slice::from_ref(&run)) {
                Err(error) if error.code() == Code::Closed => return Err(error),
                // For example, the disk is full. Deleting the run removes the entries too.
                cleaned => cleaned.inspect_err(|_| env.maps.add(self.id, false)).ok(),
            };
            self.with_maps(|held| {
                held.full.retain(|known| !Arc::ptr_eq(known, &run));
                held.files.extend(cleaned.iter().filter(|new| !Arc::ptr_eq(new, &run)).cloned());
                cleaned.into_iter().for_each(|new| held.add_full(new));
                Ok(())
            })?;
        }
        self.with_maps(|held| {
            maps.keep_statements(held, |it| it.knows(&erasures))?;
            held.files.retain(|run| {
                Arc::strong_count(run) > 1 && run.compare_erased(&erasures.positions).is_eq()
            });
            folder.keep_only(&held.files)
        })?;
        folder.sync().map(|()| true)
    }

    /// Deletes all runs, durably. A build ends early if the collection is dropped.
    pub(in crate::shard) fn remove_maps(&self) -> Result<()> {
        let _turns = (self.maps.building.lock(), self.maps.tails.lock());
        let mut held = self.maps.held.lock();
        *held = None;
        self.maps.folder.clear()
    }

    /// The leaves of the shortest full run. Tests make this small.
    pub fn unit_leaves(&self) -> u64 {
        self.columns.stripe_rows()
    }
}
