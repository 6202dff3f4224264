//! Checks all shards: with ordinary reads at any time, and completely at the end.

use std::collections::BTreeSet;

use blockdb::shard::two_phase::{TxnId, Verdict};
use blockdb::transaction::locks::LockFigures;
use blockdb::{Code, Error};

use super::super::oracle;
use super::coordinator::Message;
use super::node::Look;
use super::world::{World, failed};
use super::{ACCOUNTS, BALANCE, SHARDS};

/// Event counts of a run. A run in which an event never happened has not tested it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Transfers committed.
    pub committed: u64,
    /// Transfers aborted.
    pub aborted: u64,
    /// Prepares refused because they came too late.
    pub late: u64,
    /// Reads blocked by a prepared transfer.
    pub blocked: u64,
    /// Reads that returned the full sum.
    pub answered: u64,
    /// Crashes and restarts of nodes.
    pub crashes: u64,
    /// Prepared transactions that existed after a restart.
    pub survived: u64,
    /// Transactions settled without their coordinator.
    pub settled: u64,
}

impl Figures {
    /// Adds the counts of two runs.
    pub fn plus(self, other: Figures) -> Figures {
        Figures {
            committed: self.committed + other.committed,
            aborted: self.aborted + other.aborted,
            late: self.late + other.late,
            blocked: self.blocked + other.blocked,
            answered: self.answered + other.answered,
            crashes: self.crashes + other.crashes,
            survived: self.survived + other.survived,
            settled: self.settled + other.settled,
        }
    }

    /// Returns true if every event happened at least once.
    pub fn is_complete(self) -> bool {
        let Figures { committed, aborted, late, blocked, answered, crashes, survived, settled } =
            self;
        [committed, aborted, late, blocked, answered, crashes, survived, settled]
            .iter()
            .all(|count| *count > 0)
    }
}

impl World {
    /// Reads the balances of all shards now. A read that is not blocked must return the full sum.
    pub fn look(&mut self) -> Result<(), String> {
        let look = Look::ALL[self.dice.below(Look::ALL.len() as u64) as usize];
        let mut sum = 0;
        for number in 0..SHARDS {
            match self.nodes[number as usize].sum(look) {
                Ok(part) => sum += part,
                Err(error) if failed(&error) => return self.revive(number),
                Err(error) if error.code() == Code::LockTimeout => {
                    self.figures.blocked += 1;
                    return match error.detail().contains("transaction 0") {
                        true => Ok(()),
                        false => Err(format!("the transaction is not named: {error}")),
                    };
                }
                Err(error) => return Err(format!("{look:?} at shard {number}: {error}")),
            }
        }
        self.figures.answered += 1;
        let expected = i64::from(SHARDS) * ACCOUNTS as i64 * BALANCE;
        match sum == expected {
            true => Ok(()),
            false => Err(format!("{look:?} gives a sum of {sum}, expected {expected}")),
        }
    }

    /// Checks that the number of locks without an owner equals the number of prepared transactions.
    pub(super) fn check_locks(&self) -> Result<(), String> {
        for node in &self.nodes {
            let (figures, prepared) =
                (node.db().database().locks.figures(), node.participant().prepared().len());
            if figures.detached != prepared {
                return Err(format!(
                    "node {}: {prepared} are prepared, and {figures:?}",
                    node.number
                ));
            }
        }
        Ok(())
    }

    /// Checks that a message may be refused with this error.
    pub(super) fn check_refusal(&mut self, message: &Message, error: &Error) -> Result<(), String> {
        let fair = match (message, error.code()) {
            (
                Message::Prepare(..) | Message::Close(..),
                Code::Conflict | Code::TransactionExpired,
            ) => {
                self.figures.late += 1;
                true
            }
            (Message::Prepare(..) | Message::Close(..), Code::LockTimeout) => true,
            (Message::Decide(..), Code::TransactionExpired) => true,
            _ => false,
        };
        if fair { Ok(()) } else { Err(format!("{message:?} was refused: {error}")) }
    }

    /// Records the first verdict of a transfer. All later verdicts must be equal.
    pub(super) fn note_told(&mut self, txn: TxnId, verdict: Verdict) -> Result<(), String> {
        let begun = self.begun.get_mut(&txn).expect("only what was begun is decided");
        match begun.told.replace(verdict) {
            Some(before) if before != verdict => {
                Err(format!("transaction {txn} was {before}, and now it was {verdict}"))
            }
            Some(_) => Ok(()),
            None => {
                match verdict {
                    Verdict::Commit => self.figures.committed += 1,
                    Verdict::Abort => self.figures.aborted += 1,
                }
                Ok(())
            }
        }
    }

    /// Runs the final check. Every transfer exists on all its shards or on none, as reported. The balances are the sum
    /// of the committed transfers. No locks or decisions remain, and everything verifies.
    pub fn judge(&mut self) -> Result<(), String> {
        let mut expected = vec![vec![BALANCE; ACCOUNTS as usize]; SHARDS as usize];
        for (txn, begun) in &self.begun {
            let mut shown = BTreeSet::new();
            for node in &self.nodes {
                if node.shows(*txn).map_err(|error| format!("looking for {txn}: {error}"))? {
                    shown.insert(node.number);
                }
            }
            if !shown.is_empty() && shown != begun.participants {
                return Err(format!("transfer {txn} of {:?} is at {shown:?}", begun.participants));
            }
            let there = !shown.is_empty();
            if begun.told.is_some_and(|told| (told == Verdict::Commit) != there) {
                return Err(format!("transfer {txn} was told {:?}, seen {there}", begun.told));
            }
            for leg in begun.legs.iter().filter(|_| there) {
                expected[leg.shard as usize][leg.account as usize] += leg.delta;
            }
        }
        for (node, expected) in self.nodes.iter().zip(&expected) {
            let found = node.balances().map_err(|error| error.to_string())?;
            if found != *expected {
                return Err(format!("balances of node {}: {found:?}, {expected:?}", node.number));
            }
            let figures = node.db().database().locks.figures();
            if figures != LockFigures::default() {
                return Err(format!("node {} still holds {figures:?}", node.number));
            }
            let left = node.shard().snapshot().two_phase.decisions().count();
            if left > 0 {
                return Err(format!("node {} keeps {left} decisions", node.number));
            }
            oracle::verify(node.db()).map_err(|what| format!("node {}: {what}", node.number))?;
        }
        Ok(())
    }
}
