//! Commits a transaction with branches in several groups (`shard/two_phase`).
//!
//! | step | sent to | logged |
//! |---|---|---|
//! | 1 `Check` | each branch, one after the other | nothing |
//! | 2 `Confirm` | each branch that has only read | nothing |
//! | 2 `Prepare` | each branch with writes, except for the primary | records and locks |
//! | 3 `Commit` | the primary, which is the lowest group with writes | records and decision: **the commit point** |
//! | 4 `Resolve` | the prepared branches | that their records are visible |
//!
//! A transaction with one branch needs only `Commit` or `Confirm`. Checks and the holds of snapshots are taken in
//! ascending order of the groups, so they cannot wait for each other in a cycle. If the coordinator is lost,
//! `in_doubt.rs` ends what it has left.

use std::collections::{BTreeMap, BTreeSet};

use super::branch_calls::{Check, Commit, Confirm, Journals, Prepare, Staged};
use super::coordinator::{TxnCoordinator, TxnProgress, conflict_if_branch_lost};
use super::in_doubt::{Decide, Resolve};
use super::request_outcome::Outcome;
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::prepared::{PrepareParams, PrepareVote, PreparedInfo, TxnVerdict};
use crate::sharding::rpc::router::{LEADER_WAIT_TIMEOUT, is_unknown};

/// A transaction after its commit point.
#[derive(Default)]
pub struct DecidedTxn {
    /// The commit time at the primary. `None` if nothing was written.
    time_us: Option<i64>,
    /// The primary and its records.
    primary_records: (u32, Vec<WrittenInfo>),
    /// The other groups with writes.
    prepared: BTreeMap<u32, Staged>,
    /// The whole result, if it was found after the response of the primary was lost.
    recovered_result: Option<CommitInfo>,
}

impl TxnCoordinator {
    /// Takes the steps 1 to 3. After an error, the transaction is not committed, unless the error is `unavailable`.
    pub(in crate::sharding) fn decide(
        &self,
        progress: &mut TxnProgress,
        request: Option<RequestId>,
    ) -> Result<DecidedTxn> {
        // Step 1 is only needed for a transaction that writes and has several branches.
        let writers: Vec<u32> =
            progress.write_groups.iter().copied().collect::<BTreeSet<_>>().into_iter().collect();
        let needs_check = !writers.is_empty() && progress.branches.len() > 1;
        if needs_check && !progress.journals.is_empty() {
            self.send_journal_names(progress)?;
        }
        if needs_check && !bug!("prepare_before_check") {
            self.check_all(progress)?;
        }
        // Step 2: confirm the branches that have only read, and prepare the others except for the primary.
        if !self.options.read_only && !bug!("reader_not_confirmed") {
            self.confirm_readers(progress, &writers)?;
        }
        let Some((&primary, others)) = writers.split_first() else {
            return Ok(DecidedTxn::default());
        };
        let terms = |participant| PrepareParams {
            txn: self.txn,
            attempt: 0,
            primary,
            local_shard: participant,
            participants: writers.clone(),
        };

        let prepares = others.iter().map(|group| {
            (progress.branches[group], *group, Prepare { terms: terms(*group), request })
        });
        let staged = self.router.call_each_at(&prepares.collect::<Vec<_>>());
        let staged = staged.into_iter().collect::<Result<Vec<Staged>>>();
        // Only the primary can commit, and it was not asked. So the others may abort at once.
        let staged = staged.map_err(|error| self.abort(others, conflict_if_branch_lost(error)))?;
        let prepared: BTreeMap<u32, Staged> = others.iter().copied().zip(staged).collect();
        progress.branches.retain(|group, _| !prepared.contains_key(group));

        // Step 3: commit at the primary. After an error, only its log shows whether it has committed.
        let shares = prepared
            .iter()
            .map(|(group, staged)| PrepareVote { shard: *group, digest: Some(staged.digest) });
        let primary_terms = (!others.is_empty()).then(|| (terms(primary), shares.collect()));
        let commit =
            Commit { txn: self.txn, is_checked: needs_check, close: primary_terms, request };
        let error = match self.router.call_at(progress.branches[&primary], primary, &commit) {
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
        let outcome_info =
            self.resolve_unknown_outcome(&terms(primary), &prepared, request, &error)?;
        outcome_info.ok_or_else(|| self.abort(others, self.translate_error(error, u64::MAX)))
    }

    fn send_journal_names(&self, progress: &TxnProgress) -> Result<()> {
        let call = || Journals { txn: self.txn, names: progress.journals.clone() };
        let calls: Vec<_> =
            progress.branches.iter().map(|(group, node)| (*node, *group, call())).collect();
        let result: Result<()> = self.router.call_each_at(&calls).into_iter().collect();
        // An earlier node cannot read this call, and no collection has an owner while there is one.
        if self.router.root.shard.env.feature_levels.all_support(FeatureLevel::Followers) {
            result.map_err(conflict_if_branch_lost)
        } else {
            Ok(())
        }
    }

    fn check_all(&self, progress: &TxnProgress) -> Result<()> {
        let lock_timeout_ms = self.lock_timeout_ms(true);
        progress.branches.iter().try_for_each(|(group, node)| {
            let checked =
                self.router.call_at(*node, *group, &Check { txn: self.txn, lock_timeout_ms });
            checked.map_err(|error| self.translate_error(error, lock_timeout_ms))
        })
    }

    fn confirm_readers(&self, progress: &mut TxnProgress, writers: &[u32]) -> Result<()> {
        let readers = progress.branches.iter().filter(|(group, _)| !writers.contains(group));
        let calls: Vec<_> =
            readers.map(|(group, node)| (*node, *group, Confirm { txn: self.txn })).collect();
        if !calls.is_empty() {
            self.router
                .call_each_at(&calls)
                .into_iter()
                .collect::<Result<()>>()
                .map_err(conflict_if_branch_lost)?;
            progress.branches.retain(|group, _| writers.contains(group));
        }
        Ok(())
    }

    /// Lets the participants drop what they may have prepared, and returns `error`. If a message is lost, they ask the
    /// primary.
    fn abort(&self, participants: &[u32], error: Error) -> Error {
        self.post_verdict(participants.iter().copied(), TxnVerdict::Abort, 0);
        error
    }

    fn post_verdict(
        &self,
        participants: impl Iterator<Item = u32>,
        verdict: TxnVerdict,
        time_us: i64,
    ) {
        for group in participants {
            let resolve = Resolve { decided: vec![(self.txn, verdict, time_us)] };
            self.router
                .leader_of(group)
                .into_iter()
                .for_each(|node| self.router.send_one_way(node, group, &resolve));
        }
    }

    /// Finds out whether the primary has committed, after its call has failed with `failure`. If it has not, it never
    /// will.
    fn resolve_unknown_outcome(
        &self,
        primary_terms: &PrepareParams,
        prepared: &BTreeMap<u32, Staged>,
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
            let outcome = Outcome { request, fences: false, ends: Some(self.txn) };
            let outcome_info = outcome.gather(&self.router, Some(&primary_terms.participants));
            let outcome_info = outcome_info.map_err(|error| unknown_outcome_error(&error))?;
            let outcome_info = outcome_info
                .filter(|outcome_info| outcome_info.transaction == self.txn.to_string());
            Ok(outcome_info.map(|outcome_info| DecidedTxn {
                recovered_result: Some(outcome_info),
                ..DecidedTxn::default()
            }))
        };
        let Some((participant, staged)) = prepared.first_key_value() else {
            return if is_unknown(failure) { fetch_result() } else { Ok(None) };
        };
        // Only the log of the primary may make the others drop their records, regardless of the error.
        let prepared_info = PreparedInfo {
            params: PrepareParams { local_shard: *participant, ..primary_terms.clone() },
            prepared_at_us: 0,
            digest: staged.digest,
        };
        let (verdict, time_us) = self
            .router
            .call(primary_terms.primary, &Decide { asking: prepared_info, can_wait: false })
            .map_err(|error| unknown_outcome_error(&error))?;
        if verdict == TxnVerdict::Abort {
            return Ok(None);
        }
        self.post_verdict(prepared.keys().copied(), verdict, time_us);
        fetch_result()?.ok_or_else(|| unknown_outcome_error(failure)).map(Some)
    }

    /// Takes step 4. Waits for it only if the result needs the records. Then `writes` has the group of each write.
    pub(in crate::sharding) fn finish(
        &self,
        decided: DecidedTxn,
        writes: Option<&[u32]>,
    ) -> Result<CommitInfo> {
        let DecidedTxn { time_us, primary_records, prepared, recovered_result: outcome_info } =
            decided;
        if let Some(outcome_info) = outcome_info {
            return Ok(outcome_info);
        }
        let decided_us = time_us.unwrap_or_default();
        let timestamp = time_us.map(|time_us| Timestamp::from_micros(time_us).to_string());
        let info = CommitInfo { transaction: self.txn.to_string(), timestamp, records: Vec::new() };
        let Some(writes) = writes else {
            // Readers wait for prepared records, so they see the transaction from now on.
            self.post_verdict(prepared.keys().copied(), TxnVerdict::Commit, decided_us);
            return Ok(info);
        };
        let resolve = Resolve { decided: vec![(self.txn, TxnVerdict::Commit, decided_us)] };
        let calls: Vec<_> = prepared.keys().map(|group| (*group, resolve.clone())).collect();
        let resolved = if calls.is_empty() {
            Vec::new()
        } else {
            self.router.call_each(calls, LEADER_WAIT_TIMEOUT)
        };
        let mut records = BTreeMap::from([(primary_records.0, primary_records.1.into_iter())]);
        for ((group, mut staged), resolved) in prepared.into_iter().zip(resolved) {
            let resolved = resolved.map_err(|error| {
                let detail = format!(
                    "the transaction is committed, but its result is not known yet: {}",
                    error.detail()
                );
                Error::new(Code::Unavailable, detail)
            })?;
            let first_seqs = resolved.into_iter().flat_map(|committed| committed.first_seqs);
            let first_seqs: BTreeMap<String, u64> =
                staged.collections.into_iter().zip(first_seqs).collect();
            for record in &mut staged.records {
                record.seq +=
                    first_seqs.get(&record.collection).ok_or_else(incomplete_result_error)?;
            }
            records.insert(group, staged.records.into_iter());
        }
        let next = |group: &u32| {
            records.get_mut(group).and_then(Iterator::next).ok_or_else(incomplete_result_error)
        };
        Ok(CommitInfo { records: writes.iter().map(next).collect::<Result<_>>()?, ..info })
    }
}

fn incomplete_result_error() -> Error {
    Error::new(
        Code::Internal,
        "the transaction is committed, but a group has not named all its records",
    )
}
