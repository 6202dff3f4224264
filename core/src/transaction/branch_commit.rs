//! Commits the part that a transaction over several groups has in one of them. `multi_raft/transactions/coordinator.rs`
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
    pub fn set_follower_journals(&self, journals: &[String]) -> Result<()> {
        self.run_call(|inner| {
            inner.revised_journals = journals.to_vec();
            Ok(())
        })
    }

    /// Waits until no other transaction has read a range that the writes would change, and keeps later ones waiting.
    /// The transaction must make no further reads or writes.
    pub fn check_branch(&self) -> Result<()> {
        self.run_call(|inner| {
            inner.write_set.remove_empty_collections();
            let collections = inner.write_set.collections();
            let _gates = self.acquire_gates(inner, &collections).map_err(not_leader_to_conflict)?;
            for part in inner.write_set.iter() {
                let replaced_documents = self.read_replaced_documents(part)?;
                inner.owner.register_prepared_writes(
                    part.collection.id,
                    part.changed_documents(&replaced_documents),
                );
            }
            Ok(())
        })
    }

    /// Prepares the checked writes. Returns their digest, and the records with sequence numbers that begin at 0 in
    /// each collection.
    pub fn prepare(
        &self,
        params: PrepareParams,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<(Hash, CommittedTransaction)> {
        let mut digest = Hash::default();
        let commit = self.log_and_end(idempotency_key, |proposal, owner| {
            let first_seqs = proposal.parts().map(|_| 0).collect();
            digest =
                self.shard.two_phase_participant().prepare(params, proposal, Box::new(owner))?;
            Ok(CommitOutcome { time_us: 0, first_seqs })
        })?;
        Ok((digest, commit))
    }

    /// Commits the checked writes in the primary group of the transaction, after all other groups have prepared
    /// theirs.
    pub fn commit_as_primary(
        &self,
        params: PrepareParams,
        other_votes: Vec<PrepareVote>,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<CommittedTransaction> {
        self.log_and_end(idempotency_key, |proposal, owner| {
            self.shard.two_phase_participant().prepare_and_commit(
                params,
                proposal,
                other_votes,
                Box::new(owner),
            )
        })
    }

    /// Commits the checked writes, if the transaction has only read in other groups.
    pub fn commit_checked(
        &self,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<CommittedTransaction> {
        self.log_and_end(idempotency_key, |proposal, _locks| {
            self.shard.commit(CommitWork::Write(proposal))
        })
    }

    /// Passes the checked writes and their locks to `write_to_log`. The transaction has ended afterwards, also after an error.
    fn log_and_end(
        &self,
        idempotency_key: Option<IdempotencyKey>,
        write_to_log: impl FnOnce(Proposal, LockOwner) -> Result<CommitOutcome>,
    ) -> Result<CommittedTransaction> {
        let mut inner = self.begin_call()?;
        self.check_active(&mut inner)?;
        let result = self.log_checked_writes(&mut inner, idempotency_key, write_to_log);
        if inner.state == TransactionState::Active {
            self.end(
                &mut inner,
                if result.is_ok() { SessionOutcome::Committed } else { SessionOutcome::Failed },
            );
        }
        result
    }

    fn log_checked_writes(
        &self,
        inner: &mut SessionInner,
        idempotency_key: Option<IdempotencyKey>,
        write_to_log: impl FnOnce(Proposal, LockOwner) -> Result<CommitOutcome>,
    ) -> Result<CommittedTransaction> {
        let collections = inner.write_set.collections();
        let _gates: Vec<_> =
            collections.iter().map(|collection| collection.collection_lock.read()).collect();
        // Other groups may have released what the transaction has read, so it cannot take further locks.
        if !self.has_current_schemas(inner).map_err(not_leader_to_conflict)? {
            let detail = "the schema or indexes of a collection changed during the commit";
            return Err(Error::new(Code::Conflict, detail));
        }
        let proposal = self.encode_proposal(inner).with_idempotency_key(idempotency_key);
        let owner = std::mem::replace(&mut inner.owner, self.locks.new_owner());
        let outcome = write_to_log(proposal, owner).map_err(not_leader_to_conflict)?;
        Ok(CommittedTransaction::new(inner, outcome))
    }
}
