//! Decides which full run is built next. A *run* is the file of a map for one range of leaves, and a full
//! one consists of whole *units* of 65,536 leaves. The runs of a map follow from its number of whole units:
//! one for each 1,024 of them, and then one for each digit of the rest in base 4. So a proof passes at most
//! five short runs. In base 2 it would pass ten, and be a third longer.

use std::ops::Range;
use std::sync::Arc;

use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancellation;
use crate::maps::{MapRun, MapRunBuilder};
use crate::proof::Positions;
use crate::proof::answer::MapDefinition;
use crate::shard::Shard;
use crate::shard::background::sealer::Sealer;
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

/// The units of the longest run. An erasure writes a whole run again.
const UNITS_MAX: u64 = 1024;
/// While older leaves are read, this many units are merged as soon as they exist.
const BACKFILL_MERGE_UNITS: u64 = 64;
/// A caller that waits for a commitment also does the merges of this many units. It leaves longer ones to the workers,
/// unless the map has more than `SURPLUS_RUNS_MAX` runs too many. This happens if only short commands open the
/// database.
const SHORT_MERGE_UNITS: u64 = 16;
const SURPLUS_RUNS_MAX: usize = 4;

/// How far a map is built on this node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MapProgress {
    /// The share of the whole units that its runs cover, from 0 to 1.
    pub built_fraction: f64,
    /// The length of its files.
    pub bytes: u64,
    /// The error of the last build step, if it has failed.
    pub last_error: Option<String>,
}

/// The runs that a map of this many units should have.
fn run_layout(units: u64) -> Vec<Range<u64>> {
    let mut ends: Vec<u64> =
        (0..=units / UNITS_MAX).map(|long_run_index| long_run_index * UNITS_MAX).collect();
    ends.extend([256, 64, 16, 4, 1].map(|place_value| units / place_value * place_value));
    ends.dedup();
    ends.windows(2).map(|pair| pair[0]..pair[1]).collect()
}

/// Returns the runs from the first leaf up to the first gap, and the position at which they end.
pub(in crate::shard) fn contiguous_prefix(runs: &[Arc<MapRun>]) -> (&[Arc<MapRun>], u64) {
    let mut end = 0;
    let count = runs
        .iter()
        .take_while(|run| {
            run.seqs().start == end && {
                end = run.seqs().end;
                true
            }
        })
        .count();
    (&runs[..count], end)
}

/// Returns the leaves of the next run to build. `is_foreground` skips long merges, for which a caller need not wait.
fn next_run(
    runs: &[Arc<MapRun>],
    unit_leaves: u64,
    end_seq: u64,
    erased: &Positions,
    is_foreground: bool,
) -> Option<Range<u64>> {
    if let Some(outdated) = runs.iter().find(|run| run.compare_erased_count(erased).is_lt()) {
        return Some(outdated.seqs());
    }
    let (runs, covered_seq) = contiguous_prefix(runs);
    let is_in_one_run = |seqs: &Range<u64>| {
        runs.iter().any(|run| run.seqs().start <= seqs.start && seqs.end <= run.seqs().end)
    };
    if covered_seq + unit_leaves <= end_seq {
        let backfill_seqs =
            covered_seq.saturating_sub(BACKFILL_MERGE_UNITS * unit_leaves)..covered_seq;
        let is_due = covered_seq > 0
            && covered_seq.is_multiple_of(BACKFILL_MERGE_UNITS * unit_leaves)
            && !is_in_one_run(&backfill_seqs);
        return Some(if is_due { backfill_seqs } else { covered_seq..covered_seq + unit_leaves });
    }
    let target_layout = run_layout(covered_seq / unit_leaves);
    let may_be_long = !is_foreground || runs.len() > target_layout.len() + SURPLUS_RUNS_MAX;
    let due_unit_ranges = target_layout
        .into_iter()
        .filter(|units| may_be_long || units.end - units.start <= SHORT_MERGE_UNITS);
    due_unit_ranges
        .map(|units| units.start * unit_leaves..units.end * unit_leaves)
        .find(|seqs| !is_in_one_run(seqs))
}

/// Builds the runs of the maps of one collection.
pub(in crate::shard) struct RunBuilder<'a> {
    env: &'a ShardEnv,
    sealer: &'a Sealer,
    view: &'a CollectionView,
    /// Ends a build with an error.
    cancel: &'a dyn Cancellation,
}

impl<'a> RunBuilder<'a> {
    pub fn new(shard: &'a Shard, view: &'a CollectionView, cancel: &'a dyn Cancellation) -> Self {
        RunBuilder { env: &shard.env, sealer: &shard.sealer, view, cancel }
    }

    /// Builds one full run in the background. Returns false if none is due.
    pub fn build_next(&self) -> Result<bool> {
        let maps = &self.view.collection.maps;
        // A caller that holds the lock builds the same runs, but may skip long merges.
        let Some(_build_guard) = maps.build_lock.try_lock() else { return Ok(false) };
        let build_result = self.build_run(false);
        if let Some(loaded) = &mut *maps.loaded.lock() {
            loaded.last_error = build_result.as_ref().err().map(Error::to_string);
        }
        // `describe` shows each failure. Only a disk error counts as damage.
        build_result.or_else(|error| {
            if error.code() == Code::StorageFailed { Err(error) } else { Ok(false) }
        })
    }

    /// Builds the next full run of a collection, and deletes those that are not needed any more. Returns false if none
    /// was due. The caller holds `build_lock`.
    pub(in crate::shard) fn build_run(&self, is_foreground: bool) -> Result<bool> {
        let &RunBuilder { env, view, cancel, .. } = self;
        let collection = &view.collection;
        let definitions = view.descriptor.map_definitions()?;
        collection.delete_unused_runs(env, &definitions)?;
        let erasures = collection.erasures_including_pending();
        let unit_leaves = collection.leaves_per_shortest_run();
        let end_seq = collection.ledger.position().end_seq;
        for definition in &definitions {
            let existing_runs =
                collection.with_maps(|loaded| Ok(loaded.full_runs_of(definition)))?;
            let Some(seqs) =
                next_run(&existing_runs, unit_leaves, end_seq, &erasures.positions, is_foreground)
            else {
                continue;
            };
            // A purge may have deleted the files since the view was taken.
            view.check_not_dropped()?;
            self.sealer.enable_maps_feature(env)?;
            // Runs must not be what fills the disk.
            let inputs = existing_runs.iter().filter(|run| seqs.contains(&run.seqs().start));
            let needed_bytes =
                inputs.map(|run| run.file_bytes).sum::<u64>() + 2 * env.tuning.log_bytes_max;
            env.check_reserve_unused()?;
            collection.check_space(env, "building the maps", needed_bytes)?;
            let builder = collection.map_builder(definition, &erasures.positions, cancel);
            match builder.build(seqs, &existing_runs) {
                Ok(run) => {
                    // The sweep of the next step deletes its inputs.
                    collection.maps.folder.sync()?;
                    collection.with_maps(|loaded| {
                        loaded.add_file(&run);
                        loaded.add_full_run(run);
                        Ok(())
                    })?;
                }
                Err(error) => {
                    // A tail is the run for the leaves after the last whole unit. Its builder writes to the same folder.
                    if let Some(_tail_guard) = collection.maps.tail_lock.try_lock() {
                        collection.with_maps(|loaded| {
                            collection.maps.folder.remove_all_except(&loaded.files)
                        })?;
                    }
                    collection.check_build_retryable(env, &builder, error)?;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }
}

impl CollectionView {
    /// Reports progress to waiting callers. Fails if the work on the maps has to end.
    pub(in crate::shard) fn report_map_progress(
        &self,
        env: &ShardEnv,
        cancel: &dyn Cancellation,
    ) -> Result<()> {
        cancel.check().and(self.check_not_dropped()).map(|()| env.worker_health.record_progress())
    }
}

impl OpenCollection {
    /// Returns the builder for the run files of one map.
    pub(in crate::shard) fn map_builder<'a>(
        &'a self,
        map: &'a MapDefinition,
        erased: &'a Positions,
        cancel: &'a dyn Cancellation,
    ) -> MapRunBuilder<'a> {
        MapRunBuilder::new(&self.ledger, &self.maps.folder, map, erased, cancel)
    }

    /// Returns `error`, unless the build can be repeated: a record was erased meanwhile, or an input is damaged.
    pub(in crate::shard) fn check_build_retryable(
        &self,
        env: &ShardEnv,
        builder: &MapRunBuilder<'_>,
        error: Error,
    ) -> Result<()> {
        let is_erased = builder
            .missing_document_seq
            .get()
            .is_some_and(|seq| self.erasures_including_pending().contains(seq));
        if error.code() == Code::Corrupt {
            env.file_pool.damage_registry().report(&error);
        }
        if is_erased || self.discard_run_if_damaged(env, &error)? { Ok(()) } else { Err(error) }
    }

    /// How far a map is built.
    pub fn map_progress(&self, definition: &MapDefinition) -> MapProgress {
        let target_seq = self.ledger.position().end_seq / self.leaves_per_shortest_run()
            * self.leaves_per_shortest_run();
        let progress = self.with_maps(|loaded| {
            let (_, covered_seq) = contiguous_prefix(&loaded.full_runs_of(definition));
            let files = loaded.files.iter().filter(|run| run.footer.definition == *definition);
            Ok(MapProgress {
                built_fraction: if covered_seq >= target_seq {
                    1.0
                } else {
                    covered_seq as f64 / target_seq as f64
                },
                bytes: files.map(|run| run.file_bytes).sum(),
                last_error: loaded.last_error.clone(),
            })
        });
        progress.unwrap_or_else(|error| MapProgress {
            last_error: Some(error.to_string()),
            ..MapProgress::default()
        })
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_layout_has_few_runs_and_never_divides_an_earlier_one() {
        assert_eq!(
            run_layout(1527),
            [0..1024, 1024..1280, 1280..1472, 1472..1520, 1520..1524, 1524..1527]
        );
        assert!(run_layout(0).is_empty());
        for units in 1..3000 {
            let previous_layout = run_layout(units - 1);
            let current_layout = run_layout(units);
            assert!(
                current_layout.len() as u64 <= units / UNITS_MAX + 5
                    && current_layout.last().unwrap().end == units
            );
            assert!(previous_layout.iter().all(|old| {
                current_layout.iter().any(|new| new.start <= old.start && old.end <= new.end)
            }));
        }
    }
}
