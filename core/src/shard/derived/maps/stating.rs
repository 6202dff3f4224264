//! Makes a map commitment for a caller that needs a completeness proof. It ends the block, builds the missing runs,
//! and commits the leaf.

use std::sync::Arc;
use std::time::Duration;

use crate::document::Document;
use crate::error::{Code, Error, Reason, Result, Storage, Violation, check_limit};
use crate::host::bugs::bug;
use crate::host::cancel::Cancel;
use crate::host::sync::atomic::AtomicU64;
use crate::host::{Background, supervision};
use crate::maps::{Run, stated};
use crate::proof::LeafKind;
use crate::proof::answer::followed::Coverage;
use crate::proof::answer::{LogFacts, RUNS_MAX, Statement};
use crate::shard::Shard;
use crate::shard::commit::acts::add_own_leaf;
use crate::shard::commit::committer::Work;
use crate::shard::derived::maps::schedule::{RunBuilder, unbroken};
use crate::shard::entry::BatchBuilder;
use crate::shard::environment::Environment;
use crate::shard::environment::level::Level;
use crate::shard::epoch::Permit;
use crate::shard::maps::Stated;
use crate::shard::state::View;

/// After this time, a call that still builds runs reports how far they are.
const PATIENCE_US: u64 = 10_000_000;
const LOOK: Duration = Duration::from_millis(50);
/// The rule in the details of that error, by which clients of earlier builds recognise it.
const BUILDING: &str = "maps_building";
/// A tail may have this many units while a worker is busy with a merge.
const TAIL_UNITS_MAX: u64 = 4;
/// Commitments are rate-limited, because each stays in the log.
const RATE: CommitmentRate = CommitmentRate { interval_us: 1_000_000, burst: 10 };
/// The limit is lower if records expire, because each commitment splits the range of positions that an expiry names.
const RATE_WITH_EXPIRY: CommitmentRate = CommitmentRate { interval_us: 60_000_000, burst: 60 };

struct CommitmentRate {
    /// The average time between two commitments.
    interval_us: u64,
    /// How many commitments can be made at once.
    burst: u64,
}

/// A commitment that is not logged yet.
struct Draft {
    statement: Statement,
    /// The runs of each of its maps.
    runs: Vec<Vec<Arc<Run>>>,
}

/// Commits the commitments of one collection, and their facts, for one caller.
pub(crate) struct StatementWriter<'a> {
    pub(in crate::shard) shard: &'a Shard,
    env: &'a Environment,
    /// The collection as the caller has seen it.
    pub(in crate::shard) asked: &'a View,
    /// The position and the content of the facts that were committed for the next commitment.
    facts: Option<(u64, LogFacts)>,
}

impl<'a> StatementWriter<'a> {
    pub fn new(shard: &'a Shard, asked: &'a View) -> Self {
        StatementWriter { shard, env: &shard.env, asked, facts: None }
    }

    /// Returns a commitment that is complete for all leaves of `asked`, and not older than `since_us`. Callers at the
    /// same time share one. It is not signed yet.
    pub fn state(mut self, since_us: i64, coverage: Option<&Coverage>) -> Result<Arc<Stated>> {
        let StatementWriter { shard, env, asked, .. } = self;
        let collection = &asked.collection;
        let name = &asked.descriptor.name;
        let deadline_us = env.host.clock.monotonic_us() + PATIENCE_US;
        supervision::rest();
        let mut turn = collection.maps.stating.lock();
        loop {
            // The permit must be taken before the state is read (`shard/epoch.rs`).
            let permit = shard.permit()?;
            let view = shard.snapshot().view_of(collection, name)?.clone();
            let current = view.clone().before(asked.end_seq).current_statement()?;
            // A commitment of this call counts as new, also if the clock was set back meanwhile.
            if let Some(current) =
                current.filter(|it| it.time_us >= since_us || it.seq >= asked.end_seq)
            {
                return Ok(current);
            }
            let cancel = || {
                env.check_not_stopping()?;
                supervision::check()?;
                view.check_live()
            };
            cancel.check()?;
            if env.host.clock.monotonic_us() > deadline_us {
                return Err(view.still_building());
            }
            let seen = env.progress.seen();
            let builder = RunBuilder::new(shard, &view, &cancel);
            let built = collection.maps.building.try_lock().map(|_turn| builder.build_run(true));
            if built.transpose()? == Some(true) {
                env.maps.add(collection.id, false);
                continue;
            }
            let counted_us = self.rate_allows(&view, turn.refilled_at_us)?;
            if counted_us.is_some() {
                // The facts come first, so that the commitment covers their leaf. A later leaf would make the
                // commitment outdated at once.
                let facts = turn.facts_collector.update(shard, &view, coverage.cloned())?;
                if facts != self.facts.as_ref().map(|it| it.1.clone()).unwrap_or_default() {
                    self.facts = Some((self.commit_facts(&view, permit, &facts)?, facts));
                    continue;
                }
            }
            let draft = counted_us.map(|_| self.draft(&view, &cancel)).transpose()?.flatten();
            match draft.zip(counted_us) {
                Some((draft, counted_us)) => {
                    turn.refilled_at_us = counted_us;
                    self.commit_statement(&view, permit, draft)?;
                }
                None if env.host.background == Background::Threads => {
                    env.progress.wait(seen, Some(LOOK))
                }
                None => {}
            }
        }
    }

    /// Applies the rate limit, which is a token bucket. Returns when the bucket is full again after one more
    /// commitment, or `None` if the caller has to wait.
    fn rate_allows(&self, view: &View, counted_until_us: u64) -> Result<Option<u64>> {
        let expires = view.descriptor.settings.retain_max_days > 0;
        let CommitmentRate { interval_us, burst } = if expires { RATE_WITH_EXPIRY } else { RATE };
        let now_us = self.env.host.clock.monotonic_us();
        let until_us = counted_until_us.max(now_us) + interval_us;
        match until_us <= now_us + burst * interval_us {
            false if expires => {
                let seconds = (until_us - now_us - burst * interval_us).div_ceil(1_000_000);
                let detail = format!(
                    "a collection whose records expire gets one statement per minute; ask again in {seconds} s, or ask for the \
                     last one with `last`"
                );
                Err(Error::new(Code::RateLimited, detail))
            }
            // Without threads, no time passes while this one waits.
            is_allowed => {
                Ok((is_allowed || self.env.host.background == Background::Manual)
                    .then_some(until_us))
            }
        }
    }

    /// Ends the block, and builds the tails. Returns `None` if full runs are missing, or if an erasure has arrived
    /// meanwhile.
    fn draft(&self, view: &View, cancel: &dyn Cancel) -> Result<Option<Draft>> {
        let env = self.env;
        let collection = &view.collection;
        self.shard.sealer.note_maps(env)?;
        if collection.ledger.position().end_seq < view.end_seq {
            self.shard.seal(collection.id)?;
            let look = || {
                view.check_live()
                    .map(|()| (collection.ledger.position().end_seq >= view.end_seq).then_some(()))
            };
            env.wait_for_workers("a block to be written", look, || {
                self.shard.write_blocks().map(drop)
            })?;
        }
        let _turn = collection.maps.tails.lock();
        cancel.check()?;
        // Read the runs before the end of the ledger and the erasures, so that no full run is longer than the
        // commitment, and no erasure is missed.
        let (full_by_map, old_tails) = collection.with_maps(|held| {
            let tails = held
                .statements
                .last()
                .into_iter()
                .flat_map(|it| it.runs.iter().filter_map(|runs| runs.last()));
            let full = view.descriptor.maps()?.into_iter().map(|it| (held.full_of(&it), it));
            Ok((full.collect::<Vec<_>>(), tails.cloned().collect::<Vec<_>>()))
        })?;
        let end = collection.ledger.position().end_seq;
        let erasures = collection.erasures_for_table();
        if erasures.leaves.last().is_some_and(|leaf| leaf.seq >= end) {
            return Ok(None);
        }
        let mut statement = Statement { end, erased: erasures.records, maps: Vec::new() };
        let mut all = Vec::new();
        for (full, definition) in full_by_map {
            let (runs, covered) = unbroken(&full);
            let is_outdated =
                runs.iter().any(|run| run.compare_erased(&erasures.positions).is_ne());
            if is_outdated || end - covered > TAIL_UNITS_MAX * collection.unit_leaves() {
                return Ok(None);
            }
            let mut runs = runs.to_vec();
            if covered < end {
                let builder = collection.map_builder(&definition, &erasures.positions, cancel);
                let tail = match builder.make(covered..end, &[&old_tails[..], &full].concat()) {
                    Ok(tail) => tail,
                    Err(error) => {
                        return collection.recover_build(env, &builder, error).map(|()| None);
                    }
                };
                collection.with_maps(|held| {
                    held.add_file(&tail);
                    Ok(())
                })?;
                runs.push(tail);
            }
            check_limit("the number of runs of a map", runs.len(), RUNS_MAX)?;
            statement.maps.push(stated(&definition, &runs));
            all.push(runs);
        }
        if statement.maps.is_empty() {
            return Err(Error::new(
                Code::PreconditionFailed,
                "the collection is not provable any more",
            ));
        }
        Ok(Some(Draft { statement, runs: all }))
    }

    /// Commits the leaf, unless an erasure has arrived.
    fn commit_statement(&self, view: &View, permit: Permit, draft: Draft) -> Result<()> {
        let env = self.env;
        let collection = &view.collection;
        let Draft { statement, runs } = draft;
        let body = statement.to_document()?;
        let facts = self.facts.clone();
        let used_us = AtomicU64::new(0);
        let mut stated = Stated { seq: 0, statement, time_us: 0, facts, runs, used_us };
        let gate = collection.gate.read();
        self.shard.snapshot().view_of(collection, &view.descriptor.name)?;
        if !stated.knows(&collection.erasures_for_table()) {
            return Ok(());
        }
        collection.check_end()?;
        (stated.seq, stated.time_us) = self.commit_leaf(permit, &body)?;
        stated.note_use(env);
        let marker = collection.maps.marker(stated.seq);
        collection.with_maps(|held| {
            held.statements.push(Arc::new(stated));
            collection.maps.folder.remove(&marker)?;
            env.host.vfs.create(&marker, false).map(drop).during("create", &marker)
        })?;
        drop(gate);
        collection.sweep_maps(env, &view.descriptor.maps()?)
    }

    /// Commits a leaf of the collection, and returns its position and its time. The caller holds the collection's
    /// lock.
    pub(in crate::shard) fn commit_leaf(
        &self,
        permit: Permit,
        body: &Document,
    ) -> Result<(u64, i64)> {
        let mut batch = BatchBuilder::new(permit, None);
        batch.part(self.asked.collection.id);
        add_own_leaf(self.env, &mut batch, LeafKind::Settings, body);
        let committed = self.shard.commit(Work::Write(batch.finish()))?;
        let unplaced = || Error::new(Code::Internal, "a leaf was committed without a position");
        Ok((committed.first_seqs.first().copied().ok_or_else(unplaced)?, committed.time_us))
    }
}

impl View {
    /// The newest commitment, if it is complete for all leaves of this view.
    pub fn current_statement(&self) -> Result<Option<Arc<Stated>>> {
        let collection = &self.collection;
        let wanted = self.descriptor.maps()?;
        let Some(newest) = collection.statements()?.pop() else { return Ok(None) };
        let seq = newest.seq;
        let Statement { end, maps, .. } = &newest.statement;
        let is_last = match self.end_seq.saturating_sub(seq) {
            ..=1 => true,
            2 => collection
                .look_with(&mut collection.ledger.reader(), seq + 1)?
                .is_none_or(|it| it.kind == LeafKind::BlockHeader),
            _ => bug!("statement_never_renewed"),
        };
        let has_all =
            wanted.iter().all(|definition| maps.iter().any(|map| map.definition == *definition));
        Ok((has_all && (*end >= self.end_seq || *end == seq && is_last)).then_some(newest))
    }

    fn still_building(&self) -> Error {
        let maps = self.descriptor.maps().unwrap_or_default();
        let built: f64 = maps.iter().map(|map| self.collection.map_progress(map).built).sum();
        let found = format!("{:.0} %", 100.0 * built / maps.len().max(1) as f64);
        let detail = format!(
            "the maps of collection {:?} are being built, and have reached {found}; ask again",
            self.descriptor.name
        );
        Error::because(Reason::MapsBuilding, detail).with_errors(vec![Violation {
            path: String::new(),
            rule: BUILDING.to_owned(),
            found,
        }])
    }
}

impl StatementWriter<'_> {
    /// Commits a leaf with `facts`, and returns its position. It needs no newer feature level than map commitments,
    /// because versions that do not know this leaf skip it.
    fn commit_facts(&self, view: &View, permit: Permit, facts: &LogFacts) -> Result<u64> {
        let _gate = view.collection.gate.read();
        self.shard.snapshot().view_of(&view.collection, &view.descriptor.name)?;
        view.collection.check_end()?;
        self.commit_leaf(permit, &facts.to_document()?).map(|(seq, _)| seq)
    }

    /// Adds a leaf that states what the history of a followed table covers.
    pub fn state_coverage(&self, coverage: Coverage) -> Result<()> {
        self.shard.env.levels.check_all_read(Level::Archives, "the proof of a period")?;
        let _turn = self.asked.collection.maps.stating.lock();
        self.commit_facts(self.asked, self.shard.permit()?, &LogFacts::covering(Some(coverage)))
            .map(drop)
    }

    /// Adds a leaf without facts, unless the log has one from `since_us` on. It proves that no record was written
    /// meanwhile. The system collection has only records.
    pub fn mark_time(&self, since_us: i64) -> Result<()> {
        let shard = self.shard;
        let view = self.asked;
        let _turn = view.collection.maps.stating.lock();
        let permit = shard.permit()?;
        let state = shard.snapshot();
        let view = state.view_of(&view.collection, &view.descriptor.name)?;
        let may_write =
            view.collection.id != state.system && shard.env.levels.all_read(Level::Archives);
        if may_write && view.seq_at(since_us)? == view.end_seq {
            self.commit_facts(view, permit, &LogFacts::default())?;
        }
        Ok(())
    }
}
