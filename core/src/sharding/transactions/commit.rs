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
use super::coordinator::{Coordinator, TxnProgress, lost_branch};
use super::outcome::Outcome;
use super::settling::{Decide, Resolve};
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::shard::environment::level::Level;
use crate::shard::prepared::{PrepareTerms, PreparedInfo, Share, Verdict};
use crate::sharding::messages::hub::{LEADER_WITHIN, is_unknown};

/// A transaction after its commit point.
#[derive(Default)]
pub struct Decided {
    /// The commit time at the primary. `None` if nothing was written.
    time_us: Option<i64>,
    /// The primary and its records.
    home: (u32, Vec<WrittenInfo>),
    /// The other groups with writes.
    prepared: BTreeMap<u32, Staged>,
    /// The whole result, if it was found after the response of the primary was lost.
    found: Option<CommitInfo>,
}

impl Coordinator {
    /// Takes the steps 1 to 3. After an error, the transaction is not committed, unless the error is `unavailable`.
    pub(in crate::sharding) fn decide(
        &self,
        inner: &mut TxnProgress,
        request: Option<RequestId>,
    ) -> Result<Decided> {
        // Step 1 is only needed for a transaction that writes and has several branches.
        let writers: Vec<u32> =
            inner.writes.iter().copied().collect::<BTreeSet<_>>().into_iter().collect();
        let is_checked = !writers.is_empty() && inner.branches.len() > 1;
        if is_checked && !inner.journals.is_empty() {
            self.name_journals(inner)?;
        }
        if is_checked && !bug!("prepare_before_check") {
            self.check_all(inner)?;
        }
        // Step 2: confirm the branches that have only read, and prepare the others except for the primary.
        if !self.options.read_only && !bug!("reader_not_confirmed") {
            self.confirm_readers(inner, &writers)?;
        }
        let Some((&home, others)) = writers.split_first() else { return Ok(Decided::default()) };
        let terms = |own| PrepareTerms {
            txn: self.txn,
            attempt: 0,
            home,
            own,
            participants: writers.clone(),
        };

        let prepares = others.iter().map(|group| {
            (inner.branches[group], *group, Prepare { terms: terms(*group), request })
        });
        let staged = self.hub.call_each_at(&prepares.collect::<Vec<_>>());
        let staged = staged.into_iter().collect::<Result<Vec<Staged>>>();
        // Only the primary can commit, and it was not asked. So the others may abort at once.
        let staged = staged.map_err(|error| self.abort(others, lost_branch(error)))?;
        let prepared: BTreeMap<u32, Staged> = others.iter().copied().zip(staged).collect();
        inner.branches.retain(|group, _| !prepared.contains_key(group));

        // Step 3: commit at the primary. After an error, only its log shows whether it has committed.
        let shares = prepared
            .iter()
            .map(|(group, staged)| Share { shard: *group, digest: Some(staged.digest) });
        let close = (!others.is_empty()).then(|| (terms(home), shares.collect()));
        let commit = Commit { txn: self.txn, is_checked, close, request };
        let error = match self.hub.call_at(inner.branches[&home], home, &commit) {
            Ok((time_us, records)) => {
                inner.branches.remove(&home);
                return Ok(Decided {
                    time_us: Some(time_us),
                    home: (home, records),
                    prepared,
                    found: None,
                });
            }
            Err(error) => error,
        };
        let found = self.find_out(&terms(home), &prepared, request, &error)?;
        found.ok_or_else(|| self.abort(others, self.judged(error, u64::MAX)))
    }

    fn name_journals(&self, inner: &TxnProgress) -> Result<()> {
        let call = || Journals { txn: self.txn, names: inner.journals.clone() };
        let calls: Vec<_> =
            inner.branches.iter().map(|(group, node)| (*node, *group, call())).collect();
        let named: Result<()> = self.hub.call_each_at(&calls).into_iter().collect();
        // An earlier node cannot read this call, and no collection has an owner while there is one.
        if self.hub.root.shard.env.levels.all_read(Level::Followers) {
            named.map_err(lost_branch)
        } else {
            Ok(())
        }
    }

    fn check_all(&self, inner: &TxnProgress) -> Result<()> {
        let lock_timeout_ms = self.lock_timeout_ms(true);
        inner.branches.iter().try_for_each(|(group, node)| {
            let checked =
                self.hub.call_at(*node, *group, &Check { txn: self.txn, lock_timeout_ms });
            checked.map_err(|error| self.judged(error, lock_timeout_ms))
        })
    }

    fn confirm_readers(&self, inner: &mut TxnProgress, writers: &[u32]) -> Result<()> {
        let readers = inner.branches.iter().filter(|(group, _)| !writers.contains(group));
        let calls: Vec<_> =
            readers.map(|(group, node)| (*node, *group, Confirm { txn: self.txn })).collect();
        if !calls.is_empty() {
            self.hub
                .call_each_at(&calls)
                .into_iter()
                .collect::<Result<()>>()
                .map_err(lost_branch)?;
            inner.branches.retain(|group, _| writers.contains(group));
        }
        Ok(())
    }

    /// Lets the participants drop what they may have prepared, and returns `error`. If a message is lost, they ask the
    /// primary.
    fn abort(&self, participants: &[u32], error: Error) -> Error {
        self.post_verdict(participants.iter().copied(), Verdict::Abort, 0);
        error
    }

    fn post_verdict(
        &self,
        participants: impl Iterator<Item = u32>,
        verdict: Verdict,
        time_us: i64,
    ) {
        for group in participants {
            let resolve = Resolve { decided: vec![(self.txn, verdict, time_us)] };
            self.hub
                .leader_of(group)
                .into_iter()
                .for_each(|node| self.hub.post(node, group, &resolve));
        }
    }

    /// Finds out whether the primary has committed, after its call has failed with `failure`. If it has not, it never
    /// will.
    fn find_out(
        &self,
        home: &PrepareTerms,
        prepared: &BTreeMap<u32, Staged>,
        request: Option<RequestId>,
        failure: &Error,
    ) -> Result<Option<Decided>> {
        let unknown = |error: &Error| {
            Error::new(
                Code::Unavailable,
                format!("the transaction may have been committed: {}", error.detail()),
            )
        };
        let result = || {
            let request = request.ok_or_else(|| unknown(failure))?;
            let outcome = Outcome { request, fences: false, ends: Some(self.txn) };
            let found = outcome.gather(&self.hub, Some(&home.participants));
            let found = found.map_err(|error| unknown(&error))?;
            let found = found.filter(|found| found.transaction == self.txn.to_string());
            Ok(found.map(|found| Decided { found: Some(found), ..Decided::default() }))
        };
        let Some((own, staged)) = prepared.first_key_value() else {
            return if is_unknown(failure) { result() } else { Ok(None) };
        };
        // Only the log of the primary may make the others drop their records, regardless of the error.
        let asking = PreparedInfo {
            terms: PrepareTerms { own: *own, ..home.clone() },
            since_us: 0,
            digest: staged.digest,
        };
        let (verdict, time_us) = self
            .hub
            .call(home.home, &Decide { asking, can_wait: false })
            .map_err(|error| unknown(&error))?;
        if verdict == Verdict::Abort {
            return Ok(None);
        }
        self.post_verdict(prepared.keys().copied(), verdict, time_us);
        result()?.ok_or_else(|| unknown(failure)).map(Some)
    }

    /// Takes step 4. Waits for it only if the result needs the records. Then `writes` has the group of each write.
    pub(in crate::sharding) fn finish(
        &self,
        decided: Decided,
        writes: Option<&[u32]>,
    ) -> Result<CommitInfo> {
        let Decided { time_us, home, prepared, found } = decided;
        if let Some(found) = found {
            return Ok(found);
        }
        let decided_us = time_us.unwrap_or_default();
        let timestamp = time_us.map(|time_us| Timestamp::from_micros(time_us).to_string());
        let info = CommitInfo { transaction: self.txn.to_string(), timestamp, records: Vec::new() };
        let Some(writes) = writes else {
            // Readers wait for prepared records, so they see the transaction from now on.
            self.post_verdict(prepared.keys().copied(), Verdict::Commit, decided_us);
            return Ok(info);
        };
        let resolve = Resolve { decided: vec![(self.txn, Verdict::Commit, decided_us)] };
        let calls: Vec<_> = prepared.keys().map(|group| (*group, resolve.clone())).collect();
        let resolved =
            if calls.is_empty() { Vec::new() } else { self.hub.call_each(calls, LEADER_WITHIN) };
        let mut records = BTreeMap::from([(home.0, home.1.into_iter())]);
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
                record.seq += first_seqs.get(&record.collection).ok_or_else(incomplete)?;
            }
            records.insert(group, staged.records.into_iter());
        }
        let next =
            |group: &u32| records.get_mut(group).and_then(Iterator::next).ok_or_else(incomplete);
        Ok(CommitInfo { records: writes.iter().map(next).collect::<Result<_>>()?, ..info })
    }
}

fn incomplete() -> Error {
    Error::new(
        Code::Internal,
        "the transaction is committed, but a group has not named all its records",
    )
}
