//! Incremental verification: continues after the leaves that earlier runs have verified. The checker reads and
//! compares, and an [`AuditState`] stores the results.

use super::{Checker, SignedLog};
use crate::api::CollectionInfo;
use crate::api::leaves::VerifiedLeaf;
use crate::error::{Code, Error, Result};
use crate::verify::VerifyReport;
use crate::verify::judge::Tally;

/// Leaves that are verified before the progress is stored.
const SLICE_LEAVES: u64 = 1 << 20;

/// What an auditor or a monitor remembers between runs. The newest checkpoints are in the state file of the database's handle.
pub trait LogMemory {
    /// Whether the log `origin`, of which the verifier keys have a checkpoint, must still exist.
    fn expects(&self, origin: &str) -> bool;

    /// Gets the `listed` collections, and the origins of the checkpoints that are compared. Returns the names of the collections to follow.
    fn begin(&mut self, listed: &[CollectionInfo], kept: Vec<String>) -> Result<Vec<String>>;

    /// Receives the response to a request for a checkpoint. All responses arrive before the first leaf is read.
    fn note_signed(&mut self, log: Option<&SignedLog>) -> Result<()>;

    /// Decides whether a log may be remembered, for example by its witnesses. Returns false if it is only compared.
    fn admit(&mut self, log: &SignedLog) -> Result<bool>;

    /// Returns where the reading of a log continues.
    fn resume(&mut self, log: &SignedLog) -> Result<Resumed>;

    /// Gets the next verified leaves. An empty batch shows that the search for an erasure has made progress.
    fn keep(&mut self, log: &SignedLog, leaves: Vec<VerifiedLeaf>) -> Result<()>;

    /// Judges the new ones among the leaves since the last call. `end_seq` is their end, or `None` if the reading has failed.
    fn remember(&mut self, log: &SignedLog, new: &Tally, end_seq: Option<u64>) -> Result<()>;

    /// Gets the outcome for the collection `name`. An error of this call ends the run.
    fn conclude(&mut self, name: &str, outcome: Result<&SignedLog>) -> Result<()>;
}

/// Where the reading of a log continues.
#[derive(Clone, Copy, Debug)]
pub struct Resumed {
    /// The first leaf that the audit state needs, for example for its copy.
    pub first_seq: u64,
    /// The first leaf that is not judged yet.
    pub new_seq: u64,
}

impl SignedLog {
    /// Passes the leaves that `audit_state` lacks to it, and returns the summary of the new ones. `progress` gets the
    /// number of these.
    pub fn follow(&self, memory: &mut dyn LogMemory, progress: &dyn Fn(u64)) -> Result<Tally> {
        let Resumed { mut first_seq, new_seq } = memory.resume(self)?;
        let size = self.checkpoint().size;
        let mut all = Tally::new(&self.name);
        loop {
            let end_seq = size.min(first_seq + SLICE_LEAVES);
            let mut new = Tally::new(&self.name);
            let read = self.collection().leaves_verified(first_seq, end_seq).and_then(|batches| {
                for leaves in batches {
                    let leaves = leaves?;
                    for it in leaves.iter().filter(|it| it.leaf.seq >= new_seq) {
                        new.add_received(
                            &it.leaf.as_ref(),
                            it.opening.as_ref().map(|(_, body)| body),
                        );
                    }
                    progress(new.seqs.end.saturating_sub(new_seq));
                    memory.keep(self, leaves)?;
                }
                Ok(())
            });
            // A copy also has the leaves before a failure, so their removals are judged in any case.
            let remembered = memory.remember(self, &new, read.is_ok().then_some(end_seq));
            read.and(remembered)?;
            all.append(new);
            first_seq = end_seq;
            if first_seq == size {
                return Ok(all);
            }
        }
    }
}

impl Checker<'_> {
    /// Compares a log with the pinned checkpoints, and reads its new leaves. Returns their summary.
    pub(super) fn continue_log(
        &self,
        log: &SignedLog,
        memory: &mut dyn LogMemory,
        progress: &dyn Fn(u64),
    ) -> Result<Tally> {
        let mut compared = VerifyReport::default();
        for kept in self.kept.iter().filter(|it| it.collection() == log.name) {
            self.compare(kept, log, &mut compared)?;
            if let Some(fault) = compared.faults.pop() {
                let error =
                    Error::new(Code::IntegrityViolation, fault.what).with_reason(fault.reason);
                return Err(error.within("compared with the checkpoint in your file"));
            }
        }
        match memory.admit(log)? {
            true => log.follow(memory, progress),
            false => Ok(Tally::new(&log.name)),
        }
    }
}
