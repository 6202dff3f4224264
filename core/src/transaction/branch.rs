//! Commits the part that a transaction over several groups has in one of them. `sharding/transactions/coordinator.rs`
//! orders the steps.
//!
//! First all parts are *checked*. From then on each holds all its locks, and keeps scans away from what it writes.
//! Only then a part is logged, because that releases what it has read (`locks/prepared.rs`).

use crate::error::{Code, Error, Result};
use crate::proof::Hash;
use crate::shard::commit::committer::{Committed, Work};
use crate::shard::entry::Proposal;
use crate::shard::entry::requests::Mark;
use crate::shard::prepared::{PrepareTerms, Share};
use crate::shard::sessions::Ending;
use crate::transaction::commit::{Commit, moved};
use crate::transaction::locks::Owner;
use crate::transaction::session::{Inner, Session, TransactionState};

impl Session {
    /// Notes the journals whose positions the transaction revises in any group, so that it may write to their
    /// collections.
    pub fn note_journals(&self, journals: &[String]) -> Result<()> {
        self.run(|inner| {
            inner.journals = journals.to_vec();
            Ok(())
        })
    }

    /// Waits until no other transaction has read a range that the writes would change, and keeps later ones waiting.
    /// The transaction must make no further reads or writes.
    pub fn check_branch(&self) -> Result<()> {
        self.run(|inner| {
            inner.parts.retain_written();
            let collections = inner.parts.collections();
            let _gates = self.pass_all(inner, &collections).map_err(moved)?;
            for part in inner.parts.iter() {
                let replaced = self.replaced(part)?;
                inner.owner.hold_writes(part.collection.id, part.writes_and(&replaced));
            }
            Ok(())
        })
    }

    /// Prepares the checked writes. Returns their digest, and the records with sequence numbers that begin at 0 in
    /// each collection.
    pub fn prepare(&self, terms: PrepareTerms, request: Option<Mark>) -> Result<(Hash, Commit)> {
        let mut digest = Hash::default();
        let commit = self.hand_over(request, |proposal, owner| {
            let first_seqs = proposal.parts().map(|_| 0).collect();
            digest = self.shard.participant().prepare(terms, proposal, Box::new(owner))?;
            Ok(Committed { time_us: 0, first_seqs })
        })?;
        Ok((digest, commit))
    }

    /// Commits the checked writes in the primary group of the transaction, after all other groups have prepared
    /// theirs.
    pub fn close(
        &self,
        terms: PrepareTerms,
        others: Vec<Share>,
        request: Option<Mark>,
    ) -> Result<Commit> {
        self.hand_over(request, |proposal, owner| {
            self.shard.participant().close(terms, proposal, others, Box::new(owner))
        })
    }

    /// Commits the checked writes, if the transaction has only read in other groups.
    pub fn commit_checked(&self, request: Option<Mark>) -> Result<Commit> {
        self.hand_over(request, |proposal, _locks| self.shard.commit(Work::Write(proposal)))
    }

    /// Passes the checked writes and their locks to `log`. The transaction has ended afterwards, also after an error.
    fn hand_over(
        &self,
        request: Option<Mark>,
        log: impl FnOnce(Proposal, Owner) -> Result<Committed>,
    ) -> Result<Commit> {
        let mut inner = self.begin_call()?;
        self.check(&mut inner)?;
        let logged = self.log_checked(&mut inner, request, log);
        if inner.state == TransactionState::Active {
            self.end(&mut inner, if logged.is_ok() { Ending::Committed } else { Ending::Failed });
        }
        logged
    }

    fn log_checked(
        &self,
        inner: &mut Inner,
        request: Option<Mark>,
        log: impl FnOnce(Proposal, Owner) -> Result<Committed>,
    ) -> Result<Commit> {
        let collections = inner.parts.collections();
        let _gates: Vec<_> = collections.iter().map(|collection| collection.gate.read()).collect();
        // Other groups may have released what the transaction has read, so it cannot take further locks.
        if !self.is_current(inner).map_err(moved)? {
            let detail = "the schema or indexes of a collection changed during the commit";
            return Err(Error::new(Code::Conflict, detail));
        }
        let proposal = self.encode(inner).named(request);
        let owner = std::mem::replace(&mut inner.owner, self.locks.begin());
        let committed = log(proposal, owner).map_err(moved)?;
        Ok(Commit::of(inner, committed))
    }
}
