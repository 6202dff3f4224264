//! Staging a group: numbering its entries and computing the state of each collection after them, before anything in
//! memory changes.

use std::sync::Arc;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::shard::Shard;
use crate::shard::commit::checkpoints::stage_signed;
use crate::shard::commit::committer::{Committed, Work, no_log};
use crate::shard::commit::state::{CommitState, Journal};
use crate::shard::entry::requests::{Mark, Requests};
use crate::shard::entry::signed::Signed;
use crate::shard::entry::{Batch, Entry, Proposal, Seal, apply_version, encode_seals, is_erasing};
use crate::shard::open_collection::{OpenCollection, Progress};
use crate::shard::prepared::{Step, TwoPhase};
use crate::shard::replica::agreed::AgreedEntry;
use crate::shard::state::View;
use crate::shard::two_phase::LockHolder;
use crate::wal::{FrameKind, FrameMeta, Position};

/// Maximum number of blocks that one entry ends. The entry stores this number in 16 bits.
const SEALS_OF_ENTRY_MAX: usize = 10_000;

/// A staged entry. It is applied after it has been written to the log.
pub(in crate::shard) enum Staged {
    /// Records.
    Batch {
        /// The records.
        batch: Batch,
        /// Id of the request that wrote them.
        request: Option<Mark>,
    },
    /// Ends of blocks.
    Seals {
        /// The seals of one entry.
        seals: Vec<Seal>,
        /// End of the entry's frame in the log.
        log_end: Position,
    },
    /// A step of two-phase commit.
    TwoPhase {
        /// The step.
        step: Step,
        /// The owner of the locks, for a Prepare.
        holder: Option<Box<dyn LockHolder>>,
    },
    /// Checkpoints that are about to be signed.
    Signed(Vec<(CollectionId, Signed)>),
    /// Stored results of requests that another group has executed.
    Answers(Requests),
}

impl Staged {
    /// Converts an entry that was read from a log. `log_end` is the end of its frame.
    pub fn of(entry: Entry, request: Option<Mark>, log_end: Position) -> Self {
        match entry {
            Entry::Batch(batch) => Staged::Batch { batch, request },
            Entry::Seals(seals) => Staged::Seals { seals, log_end },
            Entry::TwoPhase(step) => Staged::TwoPhase { step, holder: None },
            Entry::Signed(all) => Staged::Signed(all),
            Entry::Answers(answers) => Staged::Answers(answers),
        }
    }

    /// Returns the time of the entry, if it has one.
    pub fn time_us(&self) -> Option<i64> {
        match self {
            Staged::Batch { batch, .. } => Some(batch.time_us),
            Staged::Seals { seals, .. } => seals.iter().map(|seal| seal.timestamp_us).max(),
            Staged::TwoPhase { step, .. } => Some(step.time_us()),
            Staged::Signed(_) | Staged::Answers(_) => None,
        }
    }
}

/// A collection as it will be after the staged entries.
struct StagedCollection {
    id: CollectionId,
    /// `None` if the applied state has no such collection, as when the group creates it.
    collection: Option<Arc<OpenCollection>>,
    progress: Progress,
}

/// The group that is being built, and the state of each collection after it.
pub(in crate::shard) struct Stage {
    pub entries: Vec<Staged>,
    /// The same entries in the form proposed to replicas. Empty if the shard is not replicated.
    pub agreed: Vec<AgreedEntry>,
    collections: Vec<StagedCollection>,
    /// Collections whose memtables are to be replaced.
    pub rotations: Vec<CollectionId>,
    next_index: u64,
    /// Commit time of new records and seals. Never less than `last_us`.
    pub time_us: i64,
    /// Time of the newest staged or applied entry.
    pub last_us: i64,
    /// State of two-phase commit after the staged steps.
    pub two_phase: Arc<TwoPhase>,
    /// Requests whose transactions over several shards the group commits.
    claimed: Vec<Mark>,
    /// Whether something outside this shard depends on the group, such as a signed checkpoint. The group is then
    /// synced in mode `interval` too.
    pub built_on: bool,
    /// Whether the group orders an erasure. Removing documents from files cannot be undone, so the group is synced in
    /// every mode. Otherwise a power loss could leave a record without a document, and no leaf that says why.
    pub erases: bool,
}

impl Stage {
    /// Creates an empty group that follows the applied state. Its records get the time `time_us`.
    pub fn new(commit_state: &CommitState, works: usize, time_us: i64) -> Self {
        Stage {
            entries: Vec::with_capacity(works + 1),
            agreed: Vec::new(),
            collections: Vec::with_capacity(1),
            rotations: Vec::new(),
            next_index: commit_state.state.applied + 1,
            time_us,
            last_us: commit_state.state.last_time_us,
            two_phase: commit_state.state.two_phase.clone(),
            claimed: Vec::new(),
            built_on: false,
            erases: false,
        }
    }

    fn collection(
        &mut self,
        commit_state: &CommitState,
        id: CollectionId,
    ) -> &mut StagedCollection {
        let found = self.collections.iter().position(|staged| staged.id == id);
        let at = found.unwrap_or_else(|| {
            let collection =
                commit_state.state.collections.get(&id).map(|view| view.collection.clone());
            let progress = collection
                .as_ref()
                .map(|collection| *collection.progress.lock())
                .unwrap_or_default();
            self.collections.push(StagedCollection { id, collection, progress });
            self.collections.len() - 1
        });
        &mut self.collections[at]
    }

    /// Fails if another call has executed the request since it was looked up.
    pub fn check_request(&self, commit_state: &CommitState, mark: &Mark) -> Result<()> {
        let is_claimed = self.claimed.iter().any(|known| known.lane == mark.lane);
        match is_claimed || commit_state.state.requests.find(mark)?.is_some() {
            true => Err(executed()),
            false => Ok(()),
        }
    }

    /// Records that the group commits the transaction of a request. Fails if another call has executed the request.
    pub fn claim_request(&mut self, commit_state: &CommitState, mark: Mark) -> Result<()> {
        self.check_request(commit_state, &mark)?;
        // Coordinators run on several nodes, so a write of the same request can be in this group.
        let is_same = |entry: &Staged| match entry {
            Staged::Batch { request, .. } => request.is_some_and(|known| known.lane == mark.lane),
            _ => false,
        };
        if self.entries.iter().any(is_same) {
            return Err(executed());
        }
        self.claimed.push(mark);
        Ok(())
    }

    /// Records the time of a staged entry. Later entries get the same time or a later one.
    pub fn note_time(&mut self, time_us: i64) {
        self.last_us = self.last_us.max(time_us);
        self.time_us = self.time_us.max(time_us);
    }

    pub fn append(
        &mut self,
        commit_state: &mut CommitState,
        shard: u32,
        txn: Option<[u8; 16]>,
        payload: &Bytes,
    ) -> Result<Position> {
        self.append_named(commit_state, shard, txn, None, payload)
    }

    /// Writes an entry to the buffer of the shard's own log, or adds it to the batch for the replicas. Returns the end
    /// of its frame in the shard's own log.
    fn append_named(
        &mut self,
        commit_state: &mut CommitState,
        shard: u32,
        txn: Option<[u8; 16]>,
        request: Option<Mark>,
        payload: &Bytes,
    ) -> Result<Position> {
        let log = match &mut commit_state.journal {
            Journal::Own(log) => log,
            Journal::Agreed(_) => {
                self.agreed.push(AgreedEntry { request, txn, payload: payload.clone() });
                return Ok(Position::default());
            }
            Journal::Closed => return Err(no_log(false)),
        };
        debug_assert_eq!(
            self.next_index,
            commit_state.state.applied + 1 + self.entries.len() as u64,
            "entries are logged with the indexes at which they are applied"
        );
        let name = request.as_ref().map(Mark::encode);
        let meta = FrameMeta {
            shard,
            kind: FrameKind::Entry,
            term: 0,
            index: self.next_index,
            request_id: name.as_ref().map_or(&[], |name| &name[..]),
            txn: txn.unwrap_or_default(),
            apply_version: apply_version(payload),
        };
        let position = log.append(&meta, payload)?;
        self.next_index += 1;
        Ok(position)
    }
}

fn executed() -> Error {
    Error::new(
        Code::Conflict,
        "another call has executed the same request; repeat it to get the result",
    )
}

impl Shard {
    /// Stages one work item. An inner error rejects only this item.
    pub(in crate::shard) fn stage(
        &self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        work: Work,
    ) -> Result<Result<Committed>> {
        match work {
            Work::Write(proposal) => match self.check_proposal(commit_state, stage, &proposal) {
                Ok(()) => self.stage_writes(commit_state, stage, proposal).map(Ok),
                Err(refusal) => Ok(Err(refusal)),
            },
            Work::Seal(ids) => {
                for ids in ids.chunks(SEALS_OF_ENTRY_MAX) {
                    self.stage_seals(commit_state, stage, ids)?;
                }
                let next_seq =
                    |id: &CollectionId| stage.collection(commit_state, *id).progress.next_seq;
                let first_seqs = ids.iter().map(next_seq).collect();
                Ok(Ok(Committed { time_us: stage.last_us, first_seqs }))
            }
            Work::Rotate(id) => {
                // If there is something to seal, applying the seal replaces the memtable. Records that follow in the
                // same group are in no block yet, so they belong to the next memtable.
                if let Some(collection) = &stage.collection(commit_state, id).collection {
                    collection.rotate_wanted.store(true, Ordering::Relaxed);
                }
                self.stage_seals(commit_state, stage, &[id])?;
                stage.rotations.push(id);
                Ok(Ok(Committed::default()))
            }
            Work::TwoPhase(request) => {
                self.participant().stage_request(commit_state, stage, request)
            }
            Work::Sign(all) => stage_signed(&self.env, commit_state, stage, all),
            Work::Carry(carried) => carried.stage(self, commit_state, stage),
        }
    }

    /// Rejects a write that was evaluated in another epoch, and a request that another call has executed since it was
    /// looked up.
    fn check_proposal(
        &self,
        commit_state: &CommitState,
        stage: &mut Stage,
        proposal: &Proposal,
    ) -> Result<()> {
        self.committer.epoch.check(proposal.permit())?;
        match proposal.request() {
            // Coordinators on two nodes can commit the same request at the same time.
            Some(mark) if proposal.txn().is_some() => stage.claim_request(commit_state, mark),
            Some(mark) => stage.check_request(commit_state, &mark),
            None => Ok(()),
        }
    }

    /// Stages a batch and its successors. The result contains the first sequence numbers of all.
    fn stage_writes(
        &self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        mut proposal: Proposal,
    ) -> Result<Committed> {
        let successors = proposal.take_successors();
        let mut committed = self.stage_write(commit_state, stage, proposal)?;
        for successor in successors {
            let next = self.stage_write(commit_state, stage, successor)?;
            committed.first_seqs.extend(next.first_seqs);
        }
        Ok(committed)
    }

    fn stage_write(
        &self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        proposal: Proposal,
    ) -> Result<Committed> {
        let (committed, full) = self.stage_batch(commit_state, stage, proposal, stage.time_us)?;
        self.stage_seals(commit_state, stage, &full)?;
        Ok(committed)
    }

    /// Stages a batch with the time `time_us`. Also returns the collections whose blocks are full.
    #[inline]
    pub(in crate::shard) fn stage_batch(
        &self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        proposal: Proposal,
        time_us: i64,
    ) -> Result<(Committed, Vec<CollectionId>)> {
        let bytes = proposal.bytes() as u64;
        let (first_seqs, full) = self.stage_parts(commit_state, stage, proposal.parts(), bytes);
        let txn = proposal.txn();
        let request = proposal.request();
        let batch = proposal.number(time_us, &first_seqs);
        stage.append_named(commit_state, self.env.shard_number, txn, request, &batch.payload)?;
        stage.note_time(time_us);
        stage.erases |= is_erasing(&batch.payload);
        let committed = Committed { time_us, first_seqs };
        stage.entries.push(Staged::Batch { batch, request });
        Ok((committed, full))
    }

    /// Assigns sequence numbers. Returns the first one of each part, and the collections whose blocks are full.
    pub(in crate::shard) fn stage_parts(
        &self,
        commit_state: &CommitState,
        stage: &mut Stage,
        parts: impl Iterator<Item = (CollectionId, usize)>,
        bytes: u64,
    ) -> (Vec<u64>, Vec<CollectionId>) {
        let mut first_seqs = Vec::with_capacity(1);
        let mut full = Vec::new();
        for (id, count) in parts {
            let StagedCollection { collection, progress, .. } = stage.collection(commit_state, id);
            first_seqs.push(progress.next_seq);
            progress.next_seq += count as u64;
            progress.unsealed_bytes += bytes;
            let Some(collection) = collection else { continue };
            let view = commit_state.state.collections.get(&id);
            let is_full = |view: &View| {
                collection.block_is_full(&self.env, &view.descriptor.settings, progress)
            };
            if view.is_some_and(is_full) {
                full.push(id);
            }
        }
        (first_seqs, full)
    }

    /// Ends the current blocks of these collections. A block ends only between two entries, never within a
    /// transaction.
    pub(in crate::shard) fn stage_seals(
        &self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        ids: &[CollectionId],
    ) -> Result<()> {
        self.stage_seals_at(commit_state, stage, ids, stage.time_us)
    }

    /// [`Shard::stage_seals`] with the time `time_us`.
    pub(in crate::shard) fn stage_seals_at(
        &self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        ids: &[CollectionId],
        time_us: i64,
    ) -> Result<()> {
        let mut seals = Vec::with_capacity(ids.len());
        for id in ids {
            let StagedCollection { collection, progress, .. } = stage.collection(commit_state, *id);
            let count = progress.next_seq - progress.unsealed_first;
            let Some(collection) = collection.as_ref().filter(|_| count > 0) else { continue };
            seals.push(Seal {
                collection: *id,
                first_seq: progress.unsealed_first,
                count,
                timestamp_us: time_us,
                head: *collection.head.lock(),
            });
            progress.next_seq += 1;
            progress.unsealed_first = progress.next_seq;
            progress.unsealed_bytes = 0;
        }
        if seals.is_empty() {
            return Ok(());
        }
        let log_end = stage.append(
            commit_state,
            self.env.shard_number,
            None,
            &encode_seals(&seals).into(),
        )?;
        stage.note_time(time_us);
        stage.entries.push(Staged::Seals { seals, log_end });
        Ok(())
    }
}
