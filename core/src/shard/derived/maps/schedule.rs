//! Decides which full run is built next. A *unit* has 65,536 leaves. The runs of a map follow from its number of whole
//! units: one for each 1,024 of them, and then one for each digit of the rest in base 4. So a proof passes at most
//! five short runs. In base 2 it would pass ten, and be a third longer.

use std::ops::Range;
use std::sync::Arc;

use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancel;
use crate::maps::{MapRun, MapRunBuilder};
use crate::proof::Positions;
use crate::proof::answer::Definition;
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
    pub problem: Option<String>,
}

/// The runs that a map of this many units should have.
fn layout(units: u64) -> Vec<Range<u64>> {
    let mut ends: Vec<u64> = (0..=units / UNITS_MAX).map(|long| long * UNITS_MAX).collect();
    ends.extend([256, 64, 16, 4, 1].map(|digit| units / digit * digit));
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
    unit: u64,
    end_seq: u64,
    erased: &Positions,
    is_foreground: bool,
) -> Option<Range<u64>> {
    if let Some(outdated) = runs.iter().find(|run| run.compare_erased(erased).is_lt()) {
        return Some(outdated.seqs());
    }
    let (runs, covered_seq) = contiguous_prefix(runs);
    let is_in_one_run = |seqs: &Range<u64>| {
        runs.iter().any(|run| run.seqs().start <= seqs.start && seqs.end <= run.seqs().end)
    };
    if covered_seq + unit <= end_seq {
        let last = covered_seq.saturating_sub(BACKFILL_MERGE_UNITS * unit)..covered_seq;
        let is_due = covered_seq > 0
            && covered_seq.is_multiple_of(BACKFILL_MERGE_UNITS * unit)
            && !is_in_one_run(&last);
        return Some(if is_due { last } else { covered_seq..covered_seq + unit });
    }
    let target_layout = layout(covered_seq / unit);
    let may_be_long = !is_foreground || runs.len() > target_layout.len() + SURPLUS_RUNS_MAX;
    let due = target_layout
        .into_iter()
        .filter(|units| may_be_long || units.end - units.start <= SHORT_MERGE_UNITS);
    due.map(|units| units.start * unit..units.end * unit).find(|seqs| !is_in_one_run(seqs))
}

/// Builds the runs of the maps of one collection.
pub(in crate::shard) struct RunBuilder<'a> {
    env: &'a ShardEnv,
    sealer: &'a Sealer,
    view: &'a CollectionView,
    /// Ends a build with an error.
    cancel: &'a dyn Cancel,
}

impl<'a> RunBuilder<'a> {
    pub fn new(shard: &'a Shard, view: &'a CollectionView, cancel: &'a dyn Cancel) -> Self {
        RunBuilder { env: &shard.env, sealer: &shard.sealer, view, cancel }
    }

    /// Builds one full run in the background. Returns false if none is due.
    pub fn build_next(&self) -> Result<bool> {
        let maps = &self.view.collection.maps;
        // A caller that holds the lock builds the same runs, but may skip long merges.
        let Some(_build_guard) = maps.build_lock.try_lock() else { return Ok(false) };
        let built = self.build_run(false);
        if let Some(loaded) = &mut *maps.loaded.lock() {
            loaded.last_error = built.as_ref().err().map(Error::to_string);
        }
        // `describe` shows each failure. Only a disk error counts as damage.
        built.or_else(
            |error| if error.code() == Code::StorageFailed { Err(error) } else { Ok(false) },
        )
    }

    /// Builds the next full run of a collection, and deletes those that are not needed any more. Returns false if none
    /// was due. The caller holds `build_lock`.
    pub(in crate::shard) fn build_run(&self, is_foreground: bool) -> Result<bool> {
        let &RunBuilder { env, view, cancel, .. } = self;
        let collection = &view.collection;
        let definitions = view.descriptor.map_definitions()?;
        collection.delete_unused_runs(env, &definitions)?;
        let erasures = collection.erasures_for_table();
        let unit = collection.unit_leaves();
        let end_seq = collection.ledger.position().end_seq;
        for definition in &definitions {
            let existing = collection.with_maps(|loaded| Ok(loaded.full_runs_of(definition)))?;
            let Some(seqs) = next_run(&existing, unit, end_seq, &erasures.positions, is_foreground)
            else {
                continue;
            };
            // A purge may have deleted the files since the view was taken.
            view.check_live()?;
            self.sealer.enable_maps_feature(env)?;
            // Runs must not be what fills the disk.
            let inputs = existing.iter().filter(|run| seqs.contains(&run.seqs().start));
            let needed = inputs.map(|run| run.bytes).sum::<u64>() + 2 * env.tuning.log_bytes_max;
            collection.check_space(env, "building the maps", needed)?;
            let builder = collection.map_builder(definition, &erasures.positions, cancel);
            match builder.build(seqs, &existing) {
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
                    if let Some(_no_tails) = collection.maps.tail_lock.try_lock() {
                        collection.with_maps(|loaded| {
                            collection.maps.folder.remove_all_except(&loaded.files)
                        })?;
                    }
                    collection.recover_build(env, &builder, error)?;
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
        cancel: &dyn Cancel,
    ) -> Result<()> {
        cancel.check().and(self.check_live()).map(|()| env.workers.record_progress())
    }
}

impl OpenCollection {
    /// Returns the builder for the run files of one map.
    pub(in crate::shard) fn map_builder<'a>(
        &'a self,
        map: &'a Definition,
        erased: &'a Positions,
        cancel: &'a dyn Cancel,
    ) -> MapRunBuilder<'a> {
        MapRunBuilder::new(&self.ledger, &self.maps.folder, map, erased, cancel)
    }

    /// Returns `error`, unless the build can be repeated: a record was erased meanwhile, or an input is damaged.
    pub(in crate::shard) fn recover_build(
        &self,
        env: &ShardEnv,
        builder: &MapRunBuilder<'_>,
        error: Error,
    ) -> Result<()> {
        let is_erased =
            builder.missing_seq.get().is_some_and(|seq| self.erasures_for_table().contains(seq));
        if error.code() == Code::Corrupt {
            env.pool.damages().report(&error);
        }
        if is_erased || self.discard_run(env, &error)? { Ok(()) } else { Err(error) }
    }

    /// How far a map is built.
    pub fn map_progress(&self, definition: &Definition) -> MapProgress {
        let due = self.ledger.position().end_seq / self.unit_leaves() * self.unit_leaves();
        let progress = self.with_maps(|loaded| {
            let (_, covered_seq) = contiguous_prefix(&loaded.full_runs_of(definition));
            let files = loaded.files.iter().filter(|run| run.footer.definition == *definition);
            Ok(MapProgress {
                built_fraction: if covered_seq >= due {
                    1.0
                } else {
                    covered_seq as f64 / due as f64
                },
                bytes: files.map(|run| run.bytes).sum(),
                problem: loaded.last_error.clone(),
            })
        });
        progress.unwrap_or_else(|error| MapProgress {
            problem: Some(error.to_string()),
            ..MapProgress::default()
        })
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn a_layout_has_few_runs_and_never_divides_an_earlier_one() {
        assert_eq!(
            layout(1527),
            [0..1024, 1024..1280, 1280..1472, 1472..1520, 1520..1524, 1524..1527]
        );
        assert!(layout(0).is_empty());
        for units in 1..3000 {
            let before = layout(units - 1);
            let now = layout(units);
            assert!(now.len() as u64 <= units / UNITS_MAX + 5 && now.last().unwrap().end == units);
            assert!(
                before
                    .iter()
                    .all(|old| now.iter().any(|new| new.start <= old.start && old.end <= new.end))
            );
        }
    }
}
