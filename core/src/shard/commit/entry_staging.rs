//! Staging a group: numbering its entries and computing the state of each collection after them, before
//! anything in memory changes. A group is the work of one group commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::shard::Shard;
use crate::shard::commit::committer::{CommitOutcome, CommitWork, not_writable_error};
use crate::shard::commit::signing_entry::stage_signing_entry;
use crate::shard::commit::state::{CommitState, LogBackend};
use crate::shard::entry::idempotency::{IdempotencyKey, RequestResults};
use crate::shard::entry::signed::TreeHead;
use crate::shard::entry::{
    BlockSeal, LogEntry, Proposal, WriteBatch, encode_seals, is_erasure_batch, required_log_version,
};
use crate::shard::open_collection::{ApplyProgress, OpenCollection};
use crate::shard::prepared::{TwoPhaseState, TwoPhaseStep};
use crate::shard::replica::raft_entry::ReplicatedEntry;
use crate::shard::state::CollectionView;
use crate::shard::two_phase::TxnLockHolder;
use crate::wal::{FrameMeta, WalFrameKind, WalPosition};

/// Maximum number of blocks that one entry ends. The entry stores this number in 16 bits.
const SEALS_PER_ENTRY_MAX: usize = 10_000;

/// A staged entry. It is applied after it has been written to the log.
pub(in crate::shard) enum StagedEntry {
    /// Records.
    Batch {
        /// The records.
        batch: WriteBatch,
        /// Id of the request that wrote them.
        idempotency_key: Option<IdempotencyKey>,
    },
    /// Ends of blocks.
    Seals {
        /// The seals of one entry.
        seals: Vec<BlockSeal>,
        /// End of the entry's frame in the log.
        log_end: WalPosition,
    },
    /// A step of two-phase commit.
    TwoPhase {
        /// The step.
        step: TwoPhaseStep,
        /// The owner of the locks, for a Prepare.
        lock_holder: Option<Box<dyn TxnLockHolder>>,
    },
    /// Checkpoints that are about to be signed.
    Checkpoints(Vec<(CollectionId, TreeHead)>),
    /// Stored results of requests that another group has executed.
    RequestResults(RequestResults),
}

impl StagedEntry {
    /// Converts an entry that was read from a log. `log_end` is the end of its frame.
    pub fn from_entry(
        entry: LogEntry,
        idempotency_key: Option<IdempotencyKey>,
        log_end: WalPosition,
    ) -> Self {
        match entry {
            LogEntry::Batch(batch) => StagedEntry::Batch { batch, idempotency_key },
            LogEntry::Seals(seals) => StagedEntry::Seals { seals, log_end },
            LogEntry::TwoPhase(step) => StagedEntry::TwoPhase { step, lock_holder: None },
            LogEntry::Checkpoints(checkpoints) => StagedEntry::Checkpoints(checkpoints),
            LogEntry::RequestResults(results) => StagedEntry::RequestResults(results),
        }
    }

    /// Returns the time of the entry, if it has one.
    pub fn time_us(&self) -> Option<i64> {
        match self {
            StagedEntry::Batch { batch, .. } => Some(batch.time_us),
            StagedEntry::Seals { seals, .. } => seals.iter().map(|seal| seal.timestamp_us).max(),
            StagedEntry::TwoPhase { step, .. } => Some(step.time_us()),
            StagedEntry::Checkpoints(_) | StagedEntry::RequestResults(_) => None,
        }
    }
}

/// A collection as it will be after the staged entries.
struct StagedCollection {
    id: CollectionId,
    /// `None` if the applied state has no such collection, as when the group creates it.
    collection: Option<Arc<OpenCollection>>,
    progress: ApplyProgress,
}

/// The group that is being built, and the state of each collection after it.
pub(in crate::shard) struct StagedGroup {
    pub entries: Vec<StagedEntry>,
    /// The same entries in the form proposed to replicas. Empty if the shard is not replicated.
    pub replicated_entries: Vec<ReplicatedEntry>,
    collections: Vec<StagedCollection>,
    /// Collections whose memtables are to be replaced.
    pub rotations: Vec<CollectionId>,
    next_index: u64,
    /// Commit time of new records and seals. Never less than `last_time_us`.
    pub time_us: i64,
    /// Time of the newest staged or applied entry.
    pub last_time_us: i64,
    /// No staged or applied record is newer than this.
    pub last_commit_us: i64,
    /// State of two-phase commit after the staged steps.
    pub two_phase: Arc<TwoPhaseState>,
    /// Requests whose transactions over several shards the group commits.
    claimed_requests: Vec<IdempotencyKey>,
    /// Whether something outside this shard depends on the group, such as a signed checkpoint. The group is then
    /// synced in mode `interval` too.
    pub needs_sync: bool,
    /// Whether the group orders an erasure. Removing documents from files cannot be undone, so the group is synced in
    /// every mode. Otherwise a power loss could leave a record without a document, and no leaf that says why.
    pub has_erasure: bool,
}

impl StagedGroup {
    /// Creates an empty group that follows the applied state. Its first records get the time `time_us`.
    pub fn new(commit_state: &CommitState, work_count: usize, time_us: i64) -> Self {
        StagedGroup {
            entries: Vec::with_capacity(work_count + 1),
            replicated_entries: Vec::new(),
            collections: Vec::with_capacity(1),
            rotations: Vec::new(),
            next_index: commit_state.state.applied_index + 1,
            time_us,
            last_time_us: commit_state.state.last_time_us,
            last_commit_us: commit_state.state.last_time_us,
            two_phase: commit_state.state.two_phase.clone(),
            claimed_requests: Vec::new(),
            needs_sync: false,
            has_erasure: false,
        }
    }

    fn staged_collection_mut(
        &mut self,
        commit_state: &CommitState,
        id: CollectionId,
    ) -> &mut StagedCollection {
        let existing_index = self.collections.iter().position(|staged| staged.id == id);
        let index = existing_index.unwrap_or_else(|| {
            let collection =
                commit_state.state.collections.get(&id).map(|view| view.collection.clone());
            let progress = collection
                .as_ref()
                .map(|collection| *collection.progress.lock())
                .unwrap_or_default();
            self.collections.push(StagedCollection { id, collection, progress });
            self.collections.len() - 1
        });
        &mut self.collections[index]
    }

    /// Fails if another call has executed the request since it was looked up.
    pub fn check_request_not_executed(
        &self,
        commit_state: &CommitState,
        key: &IdempotencyKey,
    ) -> Result<()> {
        let is_claimed =
            self.claimed_requests.iter().any(|known| known.request_slot == key.request_slot);
        match is_claimed || commit_state.state.request_results.find(key)?.is_some() {
            true => Err(already_executed_error()),
            false => Ok(()),
        }
    }

    /// Records that the group commits the transaction of a request. Fails if another call has executed the request.
    pub fn claim_idempotency_key(
        &mut self,
        commit_state: &CommitState,
        key: IdempotencyKey,
    ) -> Result<()> {
        self.check_request_not_executed(commit_state, &key)?;
        // Coordinators run on several nodes, so a write of the same request can be in this group.
        let is_same_request = |entry: &StagedEntry| match entry {
            StagedEntry::Batch { idempotency_key, .. } => {
                idempotency_key.is_some_and(|known| known.request_slot == key.request_slot)
            }
            _ => false,
        };
        if self.entries.iter().any(is_same_request) {
            return Err(already_executed_error());
        }
        self.claimed_requests.push(key);
        Ok(())
    }

    /// Records the time of a staged entry. Later entries get the same time or a later one.
    pub fn advance_time(&mut self, time_us: i64) {
        self.last_time_us = self.last_time_us.max(time_us);
        self.time_us = self.time_us.max(time_us);
    }

    pub fn append(
        &mut self,
        commit_state: &mut CommitState,
        shard_number: u32,
        txn: Option<[u8; 16]>,
        payload: &Bytes,
    ) -> Result<WalPosition> {
        self.append_with_request(commit_state, shard_number, txn, None, payload)
    }

    /// Writes an entry to the buffer of the shard's own log, or adds it to the batch for the replicas. Returns the end
    /// of its frame in the shard's own log.
    fn append_with_request(
        &mut self,
        commit_state: &mut CommitState,
        shard_number: u32,
        txn: Option<[u8; 16]>,
        idempotency_key: Option<IdempotencyKey>,
        payload: &Bytes,
    ) -> Result<WalPosition> {
        let log = match &mut commit_state.backend {
            LogBackend::Wal(log) => log,
            LogBackend::Replicated(_) => {
                self.replicated_entries.push(ReplicatedEntry {
                    idempotency_key,
                    txn,
                    payload: payload.clone(),
                });
                return Ok(WalPosition::default());
            }
            LogBackend::Closed => return Err(not_writable_error(false)),
        };
        debug_assert_eq!(
            self.next_index,
            commit_state.state.applied_index + 1 + self.entries.len() as u64,
            "invariant 3: entries are logged with the indexes at which they are applied"
        );
        let request_id = idempotency_key.as_ref().map(IdempotencyKey::encode);
        let meta = FrameMeta {
            shard_or_group: shard_number,
            kind: WalFrameKind::Entry,
            term: 0,
            index: self.next_index,
            request_id: request_id.as_ref().map_or(&[], |request_id| &request_id[..]),
            txn_id: txn.unwrap_or_default(),
            apply_version: required_log_version(payload),
        };
        let position = log.append(&meta, payload)?;
        self.next_index += 1;
        Ok(position)
    }
}

fn already_executed_error() -> Error {
    Error::new(
        Code::Conflict,
        "another call has executed the same request; repeat it to get the result",
    )
}

impl Shard {
    /// Stages one work item. An inner error rejects only this item.
    pub(in crate::shard) fn stage_work(
        &self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        work: CommitWork,
    ) -> Result<Result<CommitOutcome>> {
        // Each commit gets a time of its own, by which a feed keeps its records together.
        staged_group.time_us = staged_group.time_us.max(staged_group.last_commit_us + 1);
        match work {
            CommitWork::Write(proposal) => {
                match self.check_proposal(commit_state, staged_group, &proposal) {
                    Ok(()) => self.stage_writes(commit_state, staged_group, proposal).map(Ok),
                    Err(rejection) => Ok(Err(rejection)),
                }
            }
            CommitWork::Series(proposals) => {
                let check = |proposal| self.check_proposal(commit_state, staged_group, proposal);
                match proposals.iter().try_for_each(check) {
                    Ok(()) => self.stage_series(commit_state, staged_group, proposals).map(Ok),
                    Err(rejection) => Ok(Err(rejection)),
                }
            }
            CommitWork::Seal(ids) => {
                for ids in ids.chunks(SEALS_PER_ENTRY_MAX) {
                    self.stage_seals(commit_state, staged_group, ids)?;
                }
                let next_seq = |id: &CollectionId| {
                    staged_group.staged_collection_mut(commit_state, *id).progress.next_seq
                };
                let first_seqs = ids.iter().map(next_seq).collect();
                Ok(Ok(CommitOutcome { time_us: staged_group.last_time_us, first_seqs }))
            }
            CommitWork::RotateMemtable(id) => {
                // If there is something to seal, applying the seal replaces the memtable. Records that follow in the
                // same group are in no block yet, so they belong to the next memtable.
                if let Some(collection) =
                    &staged_group.staged_collection_mut(commit_state, id).collection
                {
                    collection.is_rotation_requested.store(true, Ordering::Relaxed);
                }
                self.stage_seals(commit_state, staged_group, &[id])?;
                staged_group.rotations.push(id);
                Ok(Ok(CommitOutcome::default()))
            }
            CommitWork::TwoPhase(two_phase_request) => self.two_phase_participant().stage_request(
                commit_state,
                staged_group,
                two_phase_request,
            ),
            CommitWork::Sign(checkpoints) => {
                stage_signing_entry(&self.env, commit_state, staged_group, checkpoints)
            }
            // The entries of a collection that moves here from another Raft group. They keep their times.
            CommitWork::Transfer(transfer_batch) => {
                transfer_batch.stage(self, commit_state, staged_group)
            }
        }
    }

    /// Rejects a write that was evaluated in another epoch, and a request that another call has executed since it was
    /// looked up.
    fn check_proposal(
        &self,
        commit_state: &CommitState,
        staged_group: &mut StagedGroup,
        proposal: &Proposal,
    ) -> Result<()> {
        self.committer.epoch.check_permit(proposal.permit())?;
        match proposal.idempotency_key() {
            // Coordinators on two nodes can commit the same request at the same time.
            Some(key) if proposal.txn().is_some() => {
                staged_group.claim_idempotency_key(commit_state, key)
            }
            Some(key) => staged_group.check_request_not_executed(commit_state, &key),
            None => Ok(()),
        }
    }

    /// Stages a batch and its successors, which are further batches that are committed directly after it. The
    /// result contains the first sequence numbers of all.
    fn stage_writes(
        &self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        mut proposal: Proposal,
    ) -> Result<CommitOutcome> {
        let successors = proposal.take_successors();
        let mut outcome = self.stage_write(commit_state, staged_group, proposal)?;
        for successor in successors {
            let next = self.stage_write(commit_state, staged_group, successor)?;
            outcome.first_seqs.extend(next.first_seqs);
        }
        Ok(outcome)
    }

    /// Stages [`CommitWork::Series`]. Full blocks end after the last batch, so that the records of each collection are consecutive.
    fn stage_series(
        &self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        proposals: Vec<Proposal>,
    ) -> Result<CommitOutcome> {
        let first_time_us = staged_group.time_us;
        let mut first_seqs = BTreeMap::new();
        let mut ids_with_full_block = BTreeSet::new();
        for (proposal, time_us) in proposals.into_iter().zip(first_time_us..) {
            for (id, _) in proposal.parts() {
                let next_seq =
                    staged_group.staged_collection_mut(commit_state, id).progress.next_seq;
                first_seqs.entry(id).or_insert(next_seq);
            }
            let (_, ids) = self.stage_batch(commit_state, staged_group, proposal, time_us)?;
            ids_with_full_block.extend(ids);
        }
        self.stage_seals(commit_state, staged_group, &Vec::from_iter(ids_with_full_block))?;
        Ok(CommitOutcome { time_us: first_time_us, first_seqs: first_seqs.into_values().collect() })
    }

    fn stage_write(
        &self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        proposal: Proposal,
    ) -> Result<CommitOutcome> {
        let (outcome, ids_with_full_block) =
            self.stage_batch(commit_state, staged_group, proposal, staged_group.time_us)?;
        self.stage_seals(commit_state, staged_group, &ids_with_full_block)?;
        Ok(outcome)
    }

    /// Stages a batch with the time `time_us`. Also returns the collections whose blocks are full.
    #[inline]
    pub(in crate::shard) fn stage_batch(
        &self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        proposal: Proposal,
        time_us: i64,
    ) -> Result<(CommitOutcome, Vec<CollectionId>)> {
        let bytes = proposal.size_bytes() as u64;
        let (first_seqs, ids_with_full_block) =
            self.assign_seqs_to_parts(commit_state, staged_group, proposal.parts(), bytes);
        let txn = proposal.txn();
        let idempotency_key = proposal.idempotency_key();
        let batch = proposal.assign_seqs(time_us, &first_seqs);
        staged_group.append_with_request(
            commit_state,
            self.env.shard_number,
            txn,
            idempotency_key,
            &batch.payload,
        )?;
        staged_group.advance_time(time_us);
        staged_group.last_commit_us = staged_group.last_commit_us.max(time_us);
        staged_group.has_erasure |= is_erasure_batch(&batch.payload);
        let outcome = CommitOutcome { time_us, first_seqs };
        staged_group.entries.push(StagedEntry::Batch { batch, idempotency_key });
        Ok((outcome, ids_with_full_block))
    }

    /// Assigns sequence numbers. A part is a collection with its number of records in a batch. Returns the first
    /// number of each part, and the collections whose blocks are full.
    pub(in crate::shard) fn assign_seqs_to_parts(
        &self,
        commit_state: &CommitState,
        staged_group: &mut StagedGroup,
        parts: impl Iterator<Item = (CollectionId, usize)>,
        bytes: u64,
    ) -> (Vec<u64>, Vec<CollectionId>) {
        let mut first_seqs = Vec::with_capacity(1);
        let mut ids_with_full_block = Vec::new();
        for (id, count) in parts {
            let StagedCollection { collection, progress, .. } =
                staged_group.staged_collection_mut(commit_state, id);
            first_seqs.push(progress.next_seq);
            progress.next_seq += count as u64;
            progress.unsealed_bytes += bytes;
            let Some(collection) = collection else { continue };
            let view = commit_state.state.collections.get(&id);
            let is_full = |view: &CollectionView| {
                collection.is_block_full(&self.env, &view.descriptor.settings, progress)
            };
            if view.is_some_and(is_full) {
                ids_with_full_block.push(id);
            }
        }
        (first_seqs, ids_with_full_block)
    }

    /// Ends the current blocks of these collections. A block ends only between two entries, never within a
    /// transaction.
    pub(in crate::shard) fn stage_seals(
        &self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        ids: &[CollectionId],
    ) -> Result<()> {
        self.stage_seals_at(commit_state, staged_group, ids, staged_group.time_us)
    }

    /// [`Shard::stage_seals`] with the time `time_us`.
    pub(in crate::shard) fn stage_seals_at(
        &self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        ids: &[CollectionId],
        time_us: i64,
    ) -> Result<()> {
        let mut seals = Vec::with_capacity(ids.len());
        for id in ids {
            let StagedCollection { collection, progress, .. } =
                staged_group.staged_collection_mut(commit_state, *id);
            let count = progress.next_seq - progress.first_unsealed_seq;
            let Some(collection) = collection.as_ref().filter(|_| count > 0) else { continue };
            seals.push(BlockSeal {
                collection: *id,
                first_seq: progress.first_unsealed_seq,
                leaf_count: count,
                timestamp_us: time_us,
                last_known_header: *collection.last_header_id_and_hash.lock(),
            });
            progress.next_seq += 1;
            progress.first_unsealed_seq = progress.next_seq;
            progress.unsealed_bytes = 0;
        }
        if seals.is_empty() {
            return Ok(());
        }
        let log_end = staged_group.append(
            commit_state,
            self.env.shard_number,
            None,
            &encode_seals(&seals).into(),
        )?;
        staged_group.advance_time(time_us);
        staged_group.entries.push(StagedEntry::Seals { seals, log_end });
        Ok(())
    }
}
