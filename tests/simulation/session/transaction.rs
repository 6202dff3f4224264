//! Transactions of a session. Only the transaction itself sees its writes before the commit. Afterwards either all of
//! them exist, at the positions that the commit returned, or none do.

use blockdb::document::Timestamp;
use blockdb::{CommitInfo, Db, Error, Transaction, TransactionOptions, TransactionState};

use super::plan::StepPlan;
use super::{SimSession, StepOutcome};
use crate::simulation::model::{ModelEffect, ModelRecord, WriteAck};
use crate::simulation::script::TransactionWrite;

impl SimSession {
    /// Runs one whole transaction. Its id is known from the beginning, and also identifies the records of a commit that
    /// was never acknowledged.
    pub(super) fn transaction(
        &mut self,
        db: &Db,
        mut plan: StepPlan,
        writes: &[TransactionWrite],
        should_roll_back: bool,
    ) -> Result<StepOutcome, String> {
        let tx = match db.begin(TransactionOptions::default()) {
            Ok(tx) => tx,
            Err(error) => return self.handle_failure(db, error),
        };
        plan.set_transaction_id(&tx.id());
        self.mark_in_doubt(&plan);
        let (result, acknowledged_count) = match write_all(&tx, writes) {
            Err(error) => {
                let is_open = tx.state() == TransactionState::Active;
                if plan.refusal_code == Some(error.code()) && !is_open {
                    return Err(format!("a refusal ended the transaction: {error}"));
                }
                tx.rollback();
                (Err(error), 0)
            }
            Ok(()) => {
                self.check_own_writes(&tx, writes, &plan)?;
                if should_roll_back || plan.refusal_code.is_some() {
                    tx.rollback();
                    (Ok(()), 0)
                } else {
                    match tx.commit_by_ref() {
                        Ok(info) => (Ok(()), self.acknowledge_commit(&plan, writes, &info)?),
                        Err(error) => (Err(error), 0),
                    }
                }
            }
        };
        drop(tx);
        self.check_result(db, result, &plan, acknowledged_count)
    }

    /// Checks that the open transaction sees its last write to each key, with the future revision.
    fn check_own_writes(
        &self,
        tx: &Transaction,
        writes: &[TransactionWrite],
        plan: &StepPlan,
    ) -> Result<(), String> {
        let Some(ModelEffect::Transaction { parts }) = plan.effects.last() else { return Ok(()) };
        for write in writes {
            let part = parts.iter().find(|(name, _)| *name == write.name);
            let mut entries = part.map(|(_, entries)| entries.iter().rev()).into_iter().flatten();
            let entry = entries.find(|entry| entry.key == write.key);
            let own_record = tx.collection(&write.name).get(&write.key);
            let own_record =
                own_record.map_err(|error| format!("reading an own write: {error}"))?;
            let actual =
                own_record.as_ref().map(|record| (record.seq, record.revision, &record.document));
            if actual != entry.map(|entry| (0, entry.revision, &entry.body)) {
                return Err(format!("an own write is seen as {own_record:?}, expected {entry:?}"));
            }
        }
        Ok(())
    }

    /// Checks the result of a commit and acknowledges its effects. Returns their number.
    fn acknowledge_commit(
        &mut self,
        plan: &StepPlan,
        writes: &[TransactionWrite],
        info: &CommitInfo,
    ) -> Result<usize, String> {
        let violation_error = |what: &str| Err(format!("{what}: {info:?}"));
        let mut effects = plan.effects.clone();
        let Some(ModelEffect::Transaction { parts }) = effects.last_mut() else {
            return if info.timestamp.is_none() && info.records.is_empty() {
                Ok(0)
            } else {
                violation_error("a commit of nothing wrote something")
            };
        };
        let time = info.timestamp.as_deref().map(Timestamp::parse);
        let Some(Ok(time)) = time else { return violation_error("a commit without a time") };
        let mut remaining: Vec<(&str, std::slice::IterMut<'_, ModelRecord>)> =
            parts.iter_mut().map(|(name, entries)| (name.as_str(), entries.iter_mut())).collect();
        if info.records.len() != writes.len() {
            return violation_error("one record for each write was expected");
        }
        for (write, record) in writes.iter().zip(&info.records) {
            let part = remaining.iter_mut().find(|(name, _)| *name == write.name);
            let Some(entry) = part.and_then(|(_, entries)| entries.next()) else {
                return violation_error("more records than writes");
            };
            let expected = (&write.name, &entry.key, entry.revision, Some(&info.transaction));
            let found = (&record.collection, &record.key, record.revision);
            if (found.0, found.1, found.2, entry.transaction.as_ref()) != expected {
                return Err(format!("the commit names {record:?}, expected was {entry:?}"));
            }
            entry.ack = Some(WriteAck { seq: record.seq, timestamp: Some(time) });
        }
        self.history.acknowledge(&effects, self.machine.durability);
        Ok(effects.len())
    }
}

/// Makes the calls in order and stops at the first error.
fn write_all(tx: &Transaction, writes: &[TransactionWrite]) -> Result<(), Error> {
    for TransactionWrite { name, key, body, is_put } in writes {
        let collection = tx.collection(name);
        if *is_put {
            collection.put(key, body.clone(), None)?
        } else {
            collection.insert((key.clone(), body.clone()))?
        };
    }
    Ok(())
}
