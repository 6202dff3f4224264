//! Commits a transaction with branches in several groups (`shard/two_phase`).
//!
//! | step | sent to | logged |
//! |---|---|---|
//! | 1 `CheckBranchCall` | each branch, one after the other | nothing |
//! | 2 `ConfirmReadsCall` | each branch that has only read | nothing |
//! | 2 `PrepareBranchCall` | each branch with writes, except for the primary | records and locks |
//! | 3 `CommitBranchCall` | the primary: the lowest group with writes | records, decision: **commit point** |
//! | 4 `ResolveTxnsCall` | the prepared branches | that their records are visible |
//!
//! A transaction with one branch needs only `CommitBranchCall` or `ConfirmReadsCall`. Checks and the holds of
//! snapshots are taken in ascending order of the groups, so they cannot wait for each other in a cycle. If
//! the coordinator is lost, `in_doubt.rs` ends what it has left.

use std::collections::{BTreeMap, BTreeSet};

use super::branch_calls::{
    CheckBranchCall, CommitBranchCall, ConfirmReadsCall, PrepareBranchCall, PreparedWrites,
    SetJournalsCall,
};
use super::coordinator::{TxnCoordinator, TxnProgress, conflict_if_branch_lost};
use super::in_doubt::{RequestDecisionCall, ResolveTxnsCall};
use super::request_outcome::RequestOutcomeCall;
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::multi_raft::rpc::router::{LEADER_WAIT_TIMEOUT, is_outcome_unknown};
use crate::shard::prepared::{PrepareParams, PrepareVote, PreparedInfo, TxnVerdict};

/// A transaction after its commit point.
#[derive(Default)]
pub struct DecidedTxn {
    /// The commit time at the primary. `None` if nothing was written.
    time_us: Option<i64>,
    /// The primary and its records.
    primary_records: (u32, Vec<WrittenInfo>),
    /// The other groups with writes.
    prepared: BTreeMap<u32, PreparedWrites>,
    /// The whole result, if it was found after the response of the primary was lost.
    recovered_result: Option<CommitInfo>,
}

impl TxnCoordinator {
    /// Takes the steps 1 to 3. After an error, the transaction is not committed, unless the error is `unavailable`.
    pub(in crate::multi_raft) fn run_to_commit_point(
        &self,
        progress: &mut TxnProgress,
        request: Option<RequestId>,
    ) -> Result<DecidedTxn> {
        // Step 1 is only needed for a transaction that writes and has several branches.
        let groups =
            progress.write_groups.iter().copied().chain(progress.has_name_record.then_some(0));
        let write_groups = Vec::from_iter(groups.collect::<BTreeSet<u32>>());
        let needs_check = !write_groups.is_empty() && progress.branches.len() > 1;
        // Only a transaction that revises the journal of a follower may write to its collections.
        if needs_check && !progress.journals.is_empty() {
            self.send_journal_names(progress)?;
        }
        if needs_check && !seeded_bug!("prepare_before_check") {
            self.check_all_branches(progress)?;
        }
        // Step 2: confirm the branches that have only read, and prepare the others except for the primary.
        if !self.options.read_only && !seeded_bug!("reader_not_confirmed") {
            self.confirm_readers(progress, &write_groups)?;
        }
        let Some((&primary, others)) = write_groups.split_first() else {
            return Ok(DecidedTxn::default());
        };
        let prepare_params = |participant| PrepareParams {
            txn: self.txn,
            attempt: 0,
            primary_shard: primary,
            local_shard: participant,
            participants: write_groups.clone(),
        };

        let prepares = others.iter().map(|group| {
            (
                progress.branches[group],
                *group,
                PrepareBranchCall { params: prepare_params(*group), request },
            )
        });
        let prepared_writes = self.router.call_nodes(&prepares.collect::<Vec<_>>());
        let prepared_writes = prepared_writes.into_iter().collect::<Result<Vec<PreparedWrites>>>();
        // Only the primary can commit, and it was not asked. So the others may abort at once.
        let prepared_writes =
            prepared_writes.map_err(|error| self.abort(others, conflict_if_branch_lost(error)))?;
        let prepared: BTreeMap<u32, PreparedWrites> =
            others.iter().copied().zip(prepared_writes).collect();
        progress.branches.retain(|group, _| !prepared.contains_key(group));

        // Step 3: commit at the primary. After an error, only its log shows whether it has committed.
        let votes = prepared.iter().map(|(group, prepared_writes)| PrepareVote {
            shard: *group,
            digest: Some(prepared_writes.digest),
        });
        let primary_prepare =
            (!others.is_empty()).then(|| (prepare_params(primary), votes.collect()));
        let commit =
            CommitBranchCall { txn: self.txn, is_checked: needs_check, primary_prepare, request };
        let error = match self.router.call_node(progress.branches[&primary], primary, &commit) {
            Ok((time_us, records)) => {
                progress.branches.remove(&primary);
                return Ok(DecidedTxn {
                    time_us: Some(time_us),
                    primary_records: (primary, records),
                    prepared,
                    recovered_result: None,
                });
            }
            Err(error) => error,
        };
        let recovered_txn =
            self.resolve_unknown_outcome(&prepare_params(primary), &prepared, request, &error)?;
        recovered_txn
            .ok_or_else(|| self.abort(others, self.translate_branch_error(error, u64::MAX)))
    }

    fn send_journal_names(&self, progress: &TxnProgress) -> Result<()> {
        let call = || SetJournalsCall { txn: self.txn, names: progress.journals.clone() };
        let calls: Vec<_> =
            progress.branches.iter().map(|(group, node)| (*node, *group, call())).collect();
        let result: Result<()> = self.router.call_nodes(&calls).into_iter().collect();
        result.map_err(conflict_if_branch_lost)
    }

    fn check_all_branches(&self, progress: &TxnProgress) -> Result<()> {
        // With `true`, the transaction has branches in other groups, which shortens the timeout to end deadlocks.
        let lock_timeout_ms = self.lock_timeout_ms(true);
        progress.branches.iter().try_for_each(|(group, node)| {
            let result = self.router.call_node(
                *node,
                *group,
                &CheckBranchCall { txn: self.txn, lock_timeout_ms },
            );
            result.map_err(|error| self.translate_branch_error(error, lock_timeout_ms))
        })
    }

    fn confirm_readers(&self, progress: &mut TxnProgress, write_groups: &[u32]) -> Result<()> {
        let readers = progress.branches.iter().filter(|(group, _)| !write_groups.contains(group));
        let calls: Vec<_> = readers
            .map(|(group, node)| (*node, *group, ConfirmReadsCall { txn: self.txn }))
            .collect();
        if !calls.is_empty() {
            self.router
                .call_nodes(&calls)
                .into_iter()
                .collect::<Result<()>>()
                .map_err(conflict_if_branch_lost)?;
            progress.branches.retain(|group, _| write_groups.contains(group));
        }
        Ok(())
    }

    /// Lets the participants drop what they may have prepared, and returns `error`. If a message is lost, they ask the
    /// primary.
    fn abort(&self, participants: &[u32], error: Error) -> Error {
        self.send_verdict_one_way(participants.iter().copied(), TxnVerdict::Abort, 0);
        error
    }

    fn send_verdict_one_way(
        &self,
        participants: impl Iterator<Item = u32>,
        verdict: TxnVerdict,
        time_us: i64,
    ) {
        for group in participants {
            let resolve = ResolveTxnsCall { decisions: vec![(self.txn, verdict, time_us)] };
            self.router
                .probable_leader_of(group)
                .into_iter()
                .for_each(|node| self.router.send_one_way(node, group, &resolve));
        }
    }

    /// Finds out whether the primary has committed, after its call has failed with `failure`. If it has not, it never
    /// will.
    fn resolve_unknown_outcome(
        &self,
        primary_params: &PrepareParams,
        prepared: &BTreeMap<u32, PreparedWrites>,
        request: Option<RequestId>,
        failure: &Error,
    ) -> Result<Option<DecidedTxn>> {
        let unknown_outcome_error = |error: &Error| {
            Error::new(
                Code::Unavailable,
                format!("the transaction may have been committed: {}", error.detail()),
            )
        };
        let fetch_result = || {
            let request = request.ok_or_else(|| unknown_outcome_error(failure))?;
            let outcome_call =
                RequestOutcomeCall { request, should_fence: false, branch_to_end: Some(self.txn) };
            let outcome_info =
                outcome_call.gather_from_groups(&self.router, Some(&primary_params.participants));
            let outcome_info = outcome_info.map_err(|error| unknown_outcome_error(&error))?;
            let outcome_info = outcome_info
                .filter(|outcome_info| outcome_info.transaction == self.txn.to_string());
            Ok(outcome_info.map(|outcome_info| DecidedTxn {
                recovered_result: Some(outcome_info),
                ..DecidedTxn::default()
            }))
        };
        let Some((participant, prepared_writes)) = prepared.first_key_value() else {
            return if is_outcome_unknown(failure) { fetch_result() } else { Ok(None) };
        };
        // Only the log of the primary may make the others drop their records, regardless of the error.
        let prepared_info = PreparedInfo {
            params: PrepareParams { local_shard: *participant, ..primary_params.clone() },
            prepared_at_us: 0,
            digest: prepared_writes.digest,
        };
        let (verdict, time_us) = self
            .router
            .call(
                primary_params.primary_shard,
                &RequestDecisionCall { participant: prepared_info, can_wait: false },
            )
            .map_err(|error| unknown_outcome_error(&error))?;
        if verdict == TxnVerdict::Abort {
            return Ok(None);
        }
        self.send_verdict_one_way(prepared.keys().copied(), verdict, time_us);
        fetch_result()?.ok_or_else(|| unknown_outcome_error(failure)).map(Some)
    }

    /// Takes step 4. Waits for it only if the result needs the records. Then `write_groups` has the group of each write.
    pub(in crate::multi_raft) fn finish(
        &self,
        decided: DecidedTxn,
        write_groups: Option<&[u32]>,
    ) -> Result<CommitInfo> {
        let DecidedTxn { time_us, primary_records, prepared, recovered_result } = decided;
        if let Some(recovered_result) = recovered_result {
            return Ok(recovered_result);
        }
        let decided_us = time_us.unwrap_or_default();
        let timestamp = time_us.map(|time_us| Timestamp::from_micros(time_us).to_string());
        let info = CommitInfo { transaction: self.txn.to_string(), timestamp, records: Vec::new() };
        let Some(write_groups) = write_groups else {
            // Readers wait for prepared records, so they see the transaction from now on.
            self.send_verdict_one_way(prepared.keys().copied(), TxnVerdict::Commit, decided_us);
            return Ok(info);
        };
        let resolve =
            ResolveTxnsCall { decisions: vec![(self.txn, TxnVerdict::Commit, decided_us)] };
        let calls: Vec<_> = prepared.keys().map(|group| (*group, resolve.clone())).collect();
        let resolved = if calls.is_empty() {
            Vec::new()
        } else {
            self.router.call_leaders(calls, LEADER_WAIT_TIMEOUT)
        };
        // The primary may have only the record of a name. Then the time is that of the caller's records.
        let has_primary_records = !primary_records.1.is_empty();
        let participant_times =
            resolved.iter().flatten().flatten().map(|committed| committed.time_us);
        let timestamp = match participant_times.min().filter(|_| !has_primary_records) {
            Some(time_us) => Some(Timestamp::from_micros(time_us).to_string()),
            None => info.timestamp,
        };
        let mut records = BTreeMap::from([(primary_records.0, primary_records.1.into_iter())]);
        for ((group, mut prepared_writes), resolved) in prepared.into_iter().zip(resolved) {
            let resolved = resolved.map_err(|error| {
                let detail = format!(
                    "the transaction is committed, but its result is not known yet: {}",
                    error.detail()
                );
                Error::new(Code::Unavailable, detail)
            })?;
            let first_seqs = resolved.into_iter().flat_map(|committed| committed.first_seqs);
            let first_seqs: BTreeMap<String, u64> =
                prepared_writes.collections.into_iter().zip(first_seqs).collect();
            for record in &mut prepared_writes.records {
                record.seq +=
                    first_seqs.get(&record.collection).ok_or_else(incomplete_result_error)?;
            }
            records.insert(group, prepared_writes.records.into_iter());
        }
        let next_record = |group: &u32| {
            records.get_mut(group).and_then(Iterator::next).ok_or_else(incomplete_result_error)
        };
        Ok(CommitInfo {
            records: write_groups.iter().map(next_record).collect::<Result<_>>()?,
            timestamp,
            transaction: info.transaction,
        })
    }
}

fn incomplete_result_error() -> Error {
    Error::new(
        Code::Internal,
        "the transaction is committed, but a group has not named all its records",
    )
}
