//! Makes a map commitment (a `MapCommitment`) for a caller that needs a completeness proof. It ends the block,
//! builds the missing runs, and commits the leaf.
//!
//! A *run* is the file of a map for one range of leaves. *Full runs* consist of whole *units* of 65,536
//! leaves, and the *tail* is the run of the leaves after them. The *facts* (`LogFacts`) are a separate leaf
//! with metadata that proofs carry: soft-delete fields, expired records, and the `Coverage`, which is the
//! times for which the collection equals the table that it follows.

use std::sync::Arc;
use std::time::Duration;

use crate::document::Document;
use crate::error::{Code, Error, IoResultExt, Reason, Result, check_limit};
use crate::host::bugs::seeded_bug;
use crate::host::cancel::Cancellation;
use crate::host::sync::atomic::AtomicU64;
use crate::host::{BackgroundMode, supervision};
use crate::maps::{MapRun, committed_map_from_runs};
use crate::proof::LeafKind;
use crate::proof::answer::followed::Coverage;
use crate::proof::answer::{LogFacts, MapCommitment, RUNS_MAX};
use crate::shard::Shard;
use crate::shard::commit::admin_op::add_admin_leaf;
use crate::shard::commit::committer::CommitWork;
use crate::shard::derived_files::maps::schedule::{RunBuilder, contiguous_prefix};
use crate::shard::entry::BatchBuilder;
use crate::shard::environment::ShardEnv;
use crate::shard::epoch::EpochWritePermit;
use crate::shard::maps::LiveCommitment;
use crate::shard::state::CollectionView;

/// After this time, a call that still builds runs reports how far they are.
const BUILD_TIMEOUT_US: u64 = 10_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A tail may have this many units while a worker is busy with a merge.
const TAIL_UNITS_MAX: u64 = 4;
/// Commitments are rate-limited, because each stays in the log.
const RATE_LIMIT: CommitmentRate = CommitmentRate { interval_us: 1_000_000, burst: 10 };
/// The limit is lower if records expire, because each commitment splits the range of positions that an expiry names.
const EXPIRY_RATE_LIMIT: CommitmentRate = CommitmentRate { interval_us: 60_000_000, burst: 60 };

struct CommitmentRate {
    /// The average time between two commitments.
    interval_us: u64,
    /// How many commitments can be made at once.
    burst: u64,
}

/// A commitment that is not logged yet.
struct CommitmentDraft {
    commitment: MapCommitment,
    /// The runs of each of its maps.
    runs: Vec<Vec<Arc<MapRun>>>,
}

/// Commits the commitments of one collection, and their facts, for one caller.
pub(crate) struct MapCommitmentWriter<'a> {
    pub(in crate::shard) shard: &'a Shard,
    env: &'a ShardEnv,
    /// The collection as the caller has seen it.
    pub(in crate::shard) caller_view: &'a CollectionView,
    /// The position and the content of the facts that were committed for the next commitment.
    committed_facts: Option<(u64, LogFacts)>,
}

impl<'a> MapCommitmentWriter<'a> {
    pub fn new(shard: &'a Shard, caller_view: &'a CollectionView) -> Self {
        MapCommitmentWriter { shard, env: &shard.env, caller_view, committed_facts: None }
    }

    /// Returns a commitment that is complete for all leaves of `caller_view`, and not older than `since_us`. Callers at the
    /// same time share one. It is not signed yet.
    pub fn get_or_commit(
        mut self,
        since_us: i64,
        coverage: Option<&Coverage>,
    ) -> Result<Arc<LiveCommitment>> {
        let MapCommitmentWriter { shard, env, caller_view, .. } = self;
        let collection = &caller_view.collection;
        let name = &caller_view.descriptor.name;
        let deadline_us = env.host.clock.monotonic_us() + BUILD_TIMEOUT_US;
        supervision::release_cpu_permit();
        let mut commitment_state = collection.maps.commitment_state.lock();
        loop {
            // The permit must be taken before the state is read (`shard/epoch.rs`).
            let permit = shard.write_permit()?;
            let view = shard.snapshot().live_view_of(collection, name)?.clone();
            let current = view.clone().truncated_to(caller_view.end_seq).current_commitment()?;
            // A commitment of this call counts as new, also if the clock was set back meanwhile.
            if let Some(current) =
                current.filter(|it| it.time_us >= since_us || it.seq >= caller_view.end_seq)
            {
                return Ok(current);
            }
            let cancel = || {
                env.check_not_stopping()?;
                supervision::check_cancelled()?;
                view.check_not_dropped()
            };
            cancel.check()?;
            if env.host.clock.monotonic_us() > deadline_us {
                return Err(view.still_building_error());
            }
            let signal_count = env.progress_signal.count();
            let builder = RunBuilder::new(shard, &view, &cancel);
            let build_result =
                collection.maps.build_lock.try_lock().map(|_guard| builder.build_run(true));
            if build_result.transpose()? == Some(true) {
                env.map_queue.add(collection.id, false);
                continue;
            }
            let next_refilled_us = self.check_rate_limit(&view, commitment_state.refilled_at_us)?;
            if next_refilled_us.is_some() {
                // The facts come first, so that the commitment covers their leaf. A later leaf would make the
                // commitment outdated at once.
                let facts =
                    commitment_state.metadata_collector.update(shard, &view, coverage.cloned())?;
                if facts != self.committed_facts.as_ref().map(|it| it.1.clone()).unwrap_or_default()
                {
                    self.committed_facts = Some((self.commit_facts(&view, permit, &facts)?, facts));
                    continue;
                }
            }
            let draft =
                next_refilled_us.map(|_| self.prepare_draft(&view, &cancel)).transpose()?.flatten();
            match draft.zip(next_refilled_us) {
                Some((draft, next_refilled_us)) => {
                    commitment_state.refilled_at_us = next_refilled_us;
                    self.commit_draft(&view, permit, draft)?;
                }
                None if env.host.background_mode == BackgroundMode::Threads => {
                    env.progress_signal.wait(signal_count, Some(POLL_INTERVAL))
                }
                None => {}
            }
        }
    }

    /// Applies the rate limit, which is a token bucket. Returns when the bucket is full again after one more
    /// commitment, or `None` if the caller has to wait.
    fn check_rate_limit(&self, view: &CollectionView, refilled_at_us: u64) -> Result<Option<u64>> {
        let has_expiry = view.descriptor.settings.retain_max_days > 0;
        let CommitmentRate { interval_us, burst } =
            if has_expiry { EXPIRY_RATE_LIMIT } else { RATE_LIMIT };
        let now_us = self.env.host.clock.monotonic_us();
        let next_refilled_us = refilled_at_us.max(now_us) + interval_us;
        match next_refilled_us <= now_us + burst * interval_us {
            false if has_expiry => {
                let seconds = (next_refilled_us - now_us - burst * interval_us).div_ceil(1_000_000);
                let detail = format!(
                    "a collection whose records expire gets one statement per minute; ask again in {seconds} s, or ask for the \
                     last one with `last`"
                );
                Err(Error::new(Code::RateLimited, detail))
            }
            // Without threads, no time passes while this one waits.
            is_allowed => Ok((is_allowed
                || self.env.host.background_mode == BackgroundMode::Manual)
                .then_some(next_refilled_us)),
        }
    }

    /// Ends the block, and builds the tails. Returns `None` if full runs are missing, or if an erasure has arrived
    /// meanwhile.
    fn prepare_draft(
        &self,
        view: &CollectionView,
        cancel: &dyn Cancellation,
    ) -> Result<Option<CommitmentDraft>> {
        let env = self.env;
        let collection = &view.collection;
        self.shard.sealer.enable_maps_feature(env)?;
        if collection.ledger.position().end_seq < view.end_seq {
            self.shard.seal(collection.id)?;
            let poll = || {
                view.check_not_dropped()
                    .map(|()| (collection.ledger.position().end_seq >= view.end_seq).then_some(()))
            };
            env.wait_for_workers("a block to be written", poll, || {
                self.shard.write_sealed_blocks().map(drop)
            })?;
        }
        let _guard = collection.maps.tail_lock.lock();
        cancel.check()?;
        // Read the runs before the end of the ledger and the erasures, so that no full run is longer than the
        // commitment, and no erasure is missed.
        let (full_runs_by_map, old_tails) = collection.with_maps(|loaded| {
            let tails = loaded
                .commitments
                .last()
                .into_iter()
                .flat_map(|it| it.runs.iter().filter_map(|runs| runs.last()));
            let full_runs = view
                .descriptor
                .map_definitions()?
                .into_iter()
                .map(|it| (loaded.full_runs_of(&it), it));
            Ok((full_runs.collect::<Vec<_>>(), tails.cloned().collect::<Vec<_>>()))
        })?;
        let end_seq = collection.ledger.position().end_seq;
        let erasures = collection.erasures_including_pending();
        if erasures.leaves.last().is_some_and(|leaf| leaf.seq >= end_seq) {
            return Ok(None);
        }
        let mut commitment =
            MapCommitment { end: end_seq, erased: erasures.records, maps: Vec::new() };
        let mut runs_by_map = Vec::new();
        for (full_runs, definition) in full_runs_by_map {
            let (runs, covered_end_seq) = contiguous_prefix(&full_runs);
            let is_outdated =
                runs.iter().any(|run| run.compare_erased_count(&erasures.positions).is_ne());
            if is_outdated
                || end_seq - covered_end_seq > TAIL_UNITS_MAX * collection.leaves_per_shortest_run()
            {
                return Ok(None);
            }
            let mut runs = runs.to_vec();
            if covered_end_seq < end_seq {
                let builder = collection.map_builder(&definition, &erasures.positions, cancel);
                let tail = match builder
                    .build(covered_end_seq..end_seq, &[&old_tails[..], &full_runs].concat())
                {
                    Ok(tail) => tail,
                    Err(error) => {
                        return collection
                            .check_build_retryable(env, &builder, error)
                            .map(|()| None);
                    }
                };
                collection.with_maps(|loaded| {
                    loaded.add_file(&tail);
                    Ok(())
                })?;
                runs.push(tail);
            }
            check_limit("the number of runs of a map", runs.len(), RUNS_MAX)?;
            commitment.maps.push(committed_map_from_runs(&definition, &runs));
            runs_by_map.push(runs);
        }
        if commitment.maps.is_empty() {
            return Err(Error::new(
                Code::PreconditionFailed,
                "the collection is not provable any more",
            ));
        }
        Ok(Some(CommitmentDraft { commitment, runs: runs_by_map }))
    }

    /// Commits the leaf, unless an erasure has arrived.
    fn commit_draft(
        &self,
        view: &CollectionView,
        permit: EpochWritePermit,
        draft: CommitmentDraft,
    ) -> Result<()> {
        let env = self.env;
        let collection = &view.collection;
        let CommitmentDraft { commitment: content, runs } = draft;
        let body = content.to_document()?;
        let facts = self.committed_facts.clone();
        let last_used_us = AtomicU64::new(0);
        let mut commitment = LiveCommitment {
            seq: 0,
            content,
            time_us: 0,
            proof_metadata: facts,
            runs,
            last_used_us,
        };
        let collection_guard = collection.collection_lock.read();
        self.shard.snapshot().live_view_of(collection, &view.descriptor.name)?;
        if !commitment.covers_erasures(&collection.erasures_including_pending()) {
            return Ok(());
        }
        collection.check_appendable()?;
        (commitment.seq, commitment.time_us) = self.commit_leaf(permit, &body)?;
        commitment.mark_used(env);
        // An empty marker file names each commitment whose runs are kept over a restart.
        let marker = collection.maps.marker_path(commitment.seq);
        collection.with_maps(|loaded| {
            loaded.commitments.push(Arc::new(commitment));
            collection.maps.folder.remove(&marker)?;
            env.host.vfs.create(&marker, false).map(drop).during("create", &marker)
        })?;
        drop(collection_guard);
        collection.delete_unused_runs(env, &view.descriptor.map_definitions()?)
    }

    /// Commits a leaf of the collection, and returns its position and its time. The caller holds the collection's
    /// lock.
    pub(in crate::shard) fn commit_leaf(
        &self,
        permit: EpochWritePermit,
        body: &Document,
    ) -> Result<(u64, i64)> {
        let mut batch = BatchBuilder::new(permit, None);
        batch.begin_collection_part(self.caller_view.collection.id);
        add_admin_leaf(self.env, &mut batch, LeafKind::Settings, body);
        let committed = self.shard.commit(CommitWork::Write(batch.finish()))?;
        let missing_seq_error =
            || Error::new(Code::Internal, "a leaf was committed without a position");
        Ok((
            committed.first_seqs.first().copied().ok_or_else(missing_seq_error)?,
            committed.time_us,
        ))
    }
}

impl CollectionView {
    /// The newest commitment, if it is complete for all leaves of this view.
    pub fn current_commitment(&self) -> Result<Option<Arc<LiveCommitment>>> {
        let collection = &self.collection;
        let definitions = self.descriptor.map_definitions()?;
        let Some(newest) = collection.map_commitments()?.pop() else { return Ok(None) };
        let seq = newest.seq;
        let MapCommitment { end, maps, .. } = &newest.content;
        let is_last_leaf = match self.end_seq.saturating_sub(seq) {
            ..=1 => true,
            2 => collection
                .try_read_with(&mut collection.ledger.reader(), seq + 1)?
                .is_none_or(|it| it.kind == LeafKind::BlockHeader),
            _ => seeded_bug!("statement_never_renewed"),
        };
        let has_all_maps = definitions
            .iter()
            .all(|definition| maps.iter().any(|map| map.definition == *definition));
        Ok((has_all_maps && (*end >= self.end_seq || *end == seq && is_last_leaf))
            .then_some(newest))
    }

    fn still_building_error(&self) -> Error {
        let maps = self.descriptor.map_definitions().unwrap_or_default();
        let built_fraction_sum: f64 =
            maps.iter().map(|map| self.collection.map_progress(map).built_fraction).sum();
        let progress_text =
            format!("{:.0} %", 100.0 * built_fraction_sum / maps.len().max(1) as f64);
        let detail = format!(
            "the maps of collection {:?} are being built, and have reached {progress_text}; ask again",
            self.descriptor.name
        );
        Error::because(Reason::MapsBuilding, detail)
    }
}

impl MapCommitmentWriter<'_> {
    /// Commits a leaf with `facts`, and returns its position. It needs no newer feature level than map commitments,
    /// because versions that do not know this leaf skip it.
    fn commit_facts(
        &self,
        view: &CollectionView,
        permit: EpochWritePermit,
        facts: &LogFacts,
    ) -> Result<u64> {
        let _collection_guard = view.collection.collection_lock.read();
        self.shard.snapshot().live_view_of(&view.collection, &view.descriptor.name)?;
        view.collection.check_appendable()?;
        self.commit_leaf(permit, &facts.to_document()?).map(|(seq, _)| seq)
    }

    /// Adds a leaf that states what the history of a followed table covers.
    pub fn commit_coverage(&self, coverage: Coverage) -> Result<()> {
        let _guard = self.caller_view.collection.maps.commitment_state.lock();
        self.commit_facts(
            self.caller_view,
            self.shard.write_permit()?,
            &LogFacts::from_coverage(Some(coverage)),
        )
        .map(drop)
    }

    /// Adds a leaf without facts, unless the log has one from `since_us` on. It proves that no record was written
    /// meanwhile. The system collection has only records.
    pub fn commit_time_marker(&self, since_us: i64) -> Result<()> {
        let shard = self.shard;
        let view = self.caller_view;
        let _guard = view.collection.maps.commitment_state.lock();
        let permit = shard.write_permit()?;
        let state = shard.snapshot();
        let view = state.live_view_of(&view.collection, &view.descriptor.name)?;
        let may_write = view.collection.id != state.system_collection_id;
        if may_write && view.seq_at_time(since_us)? == view.end_seq {
            self.commit_facts(view, permit, &LogFacts::default())?;
        }
        Ok(())
    }
}
