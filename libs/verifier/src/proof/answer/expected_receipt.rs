//! Compares a completeness proof (an *answer*) with a receipt that the reader has kept.

use super::{CompletenessClaim, FoundRecord};
use crate::error::{Code, Error, Reason, Result};
use crate::proof::{
    Assessment, CheckStatus, Checkpoint, LogName, Replacement, Verdict, VerifierKeys,
    integrity_error,
};

/// What a valid answer says about the record of a receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReceiptOutcome {
    /// It has the same leaf, with its document.
    Shown,
    /// It has the same leaf, and the leaf at this position has erased the document.
    Erased(u64),
    /// The revision at this position has replaced it.
    Replaced(u64),
    /// The record does not match the query.
    Unrelated,
}

impl ReceiptOutcome {
    /// Adds the sentence about the receipt.
    pub fn assess(self, assessment: &mut Assessment) {
        let text = match self {
            ReceiptOutcome::Shown => "the result has its record".to_owned(),
            ReceiptOutcome::Unrelated => "its record does not match the query".to_owned(),
            ReceiptOutcome::Erased(seq) => {
                format!("the result has its record, which was erased at seq {seq}")
            }
            ReceiptOutcome::Replaced(seq) => {
                let text = format!(
                    "the record of your receipt is not in the result: a later revision with seq {seq} has replaced it, and only \
                     the history of its key shows both"
                );
                return assessment.add_warning("receipt", CheckStatus::Open, text);
            }
        };
        assessment.add_requirement("receipt", CheckStatus::Proven, text);
    }
}

/// A receipt, and the log of the answer.
#[derive(Clone, Copy)]
pub(super) struct ExpectedReceipt<'a> {
    pub receipt: &'a Verdict,
    pub checkpoint: &'a Checkpoint,
    pub keys: &'a VerifierKeys,
}

impl ExpectedReceipt<'_> {
    /// Fails if the checkpoints alone show that the log of the answer lacks the record.
    pub fn check_log_can_contain_record(self, replaces: Option<&Replacement>) -> Result<()> {
        let ExpectedReceipt { receipt, checkpoint, .. } = self;
        let receipt_log = LogName::of(&receipt.origin);
        let proof_log = LogName::of(&checkpoint.origin);
        let required_leaf_count = receipt.leaf.seq.saturating_add(1);
        if receipt_log == proof_log
            && receipt.size == checkpoint.size
            && receipt.root != checkpoint.root
        {
            return Err(self.contradiction_error(&format!("both have {} entries", receipt.size)));
        }
        if receipt_log.name == proof_log.name && receipt_log.number > proof_log.number {
            let detail = format!(
                "the completeness proof is of {proof_log}, which {receipt_log}, the log of the receipt, has replaced; request a new one"
            );
            return Err(Error::new(Code::Unverified, detail));
        }
        if self.is_log_replaced()
            && replaces.is_some_and(|replacement| !replacement.may_contain(required_leaf_count))
        {
            Err(self.log_replaced_error())
        } else {
            Ok(())
        }
    }

    /// Finds the record among those of the answer. `superseded_by` is the later revision that an index names.
    pub fn find_outcome(
        self,
        claim: &CompletenessClaim,
        records: &[FoundRecord],
        superseded_by: Option<u64>,
    ) -> Result<ReceiptOutcome> {
        let Verdict { key, leaf, .. } = self.receipt;
        let revision = leaf.revision.unwrap_or(1);
        let mut later_revision_seq = None;
        for record in records.iter().filter(|it| it.leaf.seq == leaf.seq || it.key == *key) {
            let seq = record.leaf.seq;
            let other_revision = record.leaf.revision.unwrap_or(1);
            if record.leaf == *leaf {
                return Ok(record
                    .content
                    .as_ref()
                    .map_or_else(|it| ReceiptOutcome::Erased(it.0), |_| ReceiptOutcome::Shown));
            }
            // A personal key begins with revision 1 again after its erasure, and is empty without its document.
            let is_ordered =
                leaf.key.is_none() || seq.cmp(&leaf.seq) == other_revision.cmp(&revision);
            if seq == leaf.seq || !is_ordered {
                return Err(self.contradiction_error(&format!(
                    "the receipt has revision {revision} of {key:?} at seq {}, and the result has another record as revision {other_revision} of \
                     {:?} in leaf {seq}",
                    leaf.seq, record.key
                )));
            }
            later_revision_seq =
                later_revision_seq.or((seq > leaf.seq && !key.is_empty()).then_some(seq));
        }
        let is_in_scope = |seq: &u64| claim.question.as_of_seq.is_none_or(|last| *seq <= last);
        Ok(superseded_by
            .filter(is_in_scope)
            .or(later_revision_seq)
            .map_or(ReceiptOutcome::Unrelated, ReceiptOutcome::Replaced))
    }

    /// Whether the answer is of a later log of the receipt's name.
    pub fn is_log_replaced(self) -> bool {
        let receipt_log = LogName::of(&self.receipt.origin);
        let proof_log = LogName::of(&self.checkpoint.origin);
        receipt_log.name == proof_log.name && receipt_log.number < proof_log.number
    }

    /// The error for a later log without the record. It is not an alarm if the reader has accepted that log.
    pub fn log_replaced_error(self) -> Error {
        let receipt_log = &self.receipt.origin;
        let proof_log = &self.checkpoint.origin;
        let detail = format!(
            "the log {receipt_log} was replaced by {proof_log}, which lacks the record of the receipt, seq {}: a restore has lost it, or the \
             collection was dropped and created again",
            self.receipt.leaf.seq
        );
        if self.keys.accepts_as_separate_histories(LogName::of(receipt_log), LogName::of(proof_log))
        {
            Error::new(Code::Unverified, detail)
        } else {
            Error::because(Reason::OtherHistory, detail)
        }
    }

    fn contradiction_error(self, detail: &str) -> Error {
        if self.is_log_replaced() {
            self.log_replaced_error()
        } else {
            integrity_error(format!(
                "the receipt and the completeness proof are of two histories: {detail}; keep both files, which prove this"
            ))
        }
    }
}
