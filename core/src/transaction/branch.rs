//! Commits the part that a transaction over several groups has in one of them. `sharding/transactions/coordinator.rs`
//! orders the steps.
//!
//! First all parts are *checked*. From then on each holds all its locks, and keeps scans away from what it writes.
//! Only then a part is logged, because that releases what it has read (`locks/prepared.rs`).

use crate::error::{Code, Error, Result};
use crate::proof::Hash;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::entry::Proposal;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::open_transactions::SessionOutcome;
use crate::shard::prepared::{PrepareParams, PrepareVote};
use crate::transaction::commit::{CommittedTransaction, not_leader_to_conflict};
use crate::transaction::locks::LockOwner;
use crate::transaction::session::{SessionInner, TransactionSession, TransactionState};

impl TransactionSession {
    /// Notes the journals whose positions the transaction revises in any group, so that it may write to their
    /// collections.
    pub fn set_journals(&self, journals: &[String]) -> Result<()> {
        self.run(|inner| {
            inner.journals = journals.to_vec();
            Ok(())
        })
    }

    /// Waits until no other transaction has read a range that the writes would change, and keeps later ones waiting.
    /// The transaction must make no further reads or writes.
    pub fn check_branch(&self) -> Result<()> {
        self.run(|inner| {
            inner.write_set.retain_written();
            let collections = inner.write_set.collections();
            let _gates = self.acquire_gates(inner, &collections).map_err(not_leader_to_conflict)?;
            for part in inner.write_set.iter() {
                let replaced = self.read_replaced(part)?;
                inner.owner.register_prepared_writes(
                    part.collection.id,
                    part.changed_documents(&replaced),
                );
            }
            Ok(())
        })
    }

    /// Prepares the checked writes. Returns their digest, and the records with sequence numbers that begin at 0 in
    /// each collection.
    pub fn prepare(
        &self,
        terms: PrepareParams,
        request: Option<IdempotencyKey>,
    ) -> Result<(Hash, CommittedTransaction)> {
        let mut digest = Hash::default();
        let commit = self.log_and_end(request, |proposal, owner| {
            let first_seqs = proposal.parts().map(|_| 0).collect();
            digest = self.shard.participant().prepare(terms, proposal, Box::new(owner))?;
            Ok(CommitOutcome { time_us: 0, first_seqs })
        })?;
        Ok((digest, commit))
    }

    /// Commits the checked writes in the primary group of the transaction, after all other groups have prepared
    /// theirs.
    pub fn commit_as_primary(
        &self,
        terms: PrepareParams,
        other_shares: Vec<PrepareVote>,
        request: Option<IdempotencyKey>,
    ) -> Result<CommittedTransaction> {
        self.log_and_end(request, |proposal, owner| {
            self.shard.participant().prepare_and_commit(
                terms,
                proposal,
                other_shares,
                Box::new(owner),
            )
        })
    }

    /// Commits the checked writes, if the transaction has only read in other groups.
    pub fn commit_checked(&self, request: Option<IdempotencyKey>) -> Result<CommittedTransaction> {
        self.log_and_end(request, |proposal, _locks| self.shard.commit(CommitWork::Write(proposal)))
    }

    /// Passes the checked writes and their locks to `log`. The transaction has ended afterwards, also after an error.
    fn log_and_end(
        &self,
        request: Option<IdempotencyKey>,
        log: impl FnOnce(Proposal, LockOwner) -> Result<CommitOutcome>,
    ) -> Result<CommittedTransaction> {
        let mut inner = self.begin_call()?;
        self.check_active(&mut inner)?;
        let logged = self.log_checked(&mut inner, request, log);
        if inner.state == TransactionState::Active {
            self.end(
                &mut inner,
                if logged.is_ok() { SessionOutcome::Committed } else { SessionOutcome::Failed },
            );
        }
        logged
    }

    fn log_checked(
        &self,
        inner: &mut SessionInner,
        request: Option<IdempotencyKey>,
        log: impl FnOnce(Proposal, LockOwner) -> Result<CommitOutcome>,
    ) -> Result<CommittedTransaction> {
        let collections = inner.write_set.collections();
        let _gates: Vec<_> =
            collections.iter().map(|collection| collection.collection_lock.read()).collect();
        // Other groups may have released what the transaction has read, so it cannot take further locks.
        if !self.has_current_models(inner).map_err(not_leader_to_conflict)? {
            let detail = "the schema or indexes of a collection changed during the commit";
            return Err(Error::new(Code::Conflict, detail));
        }
        let proposal = self.encode(inner).with_idempotency_key(request);
        let owner = std::mem::replace(&mut inner.owner, self.locks.begin());
        let committed = log(proposal, owner).map_err(not_leader_to_conflict)?;
        Ok(CommittedTransaction::new(inner, committed))
    }
}
