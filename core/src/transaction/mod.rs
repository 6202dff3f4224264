//! Evaluation of writes. Every check that can reject a write runs here, before anything is logged,
//! while the locks of the affected keys are held. The result is a proposal that the shard applies
//! without further conditions.
//!
//! A single operation is an implicit transaction. It runs in these steps:
//! 1. Lock its keys and their values in unique indexes.
//! 2. Acquire the collection lock (`OpenCollection::collection_lock`), shared.
//! 3. Read the current state and check the write against it.
//! 4. Hold both until the shard has logged and applied the proposal, so that the next writer of the
//!    key sees the result.

mod branch_commit;
mod bulk_encoder;
mod bulk_insert;
mod commit;
mod duplicates;
mod erase;
mod grouped_inserts;
pub mod locks;
mod merged_reads;
mod precondition;
pub mod session;
mod two_phase;
pub mod write;
mod write_admission;
mod write_preparation;
mod write_set;

#[cfg(all(test, not(schedule_exploration)))]
mod tests;

pub use bulk_encoder::BulkEncoder;
pub use bulk_insert::{
    BatchResult, OnError, PreparedBatch, RejectedItem, SkipPolicy, check_batch, check_batches,
};
pub use commit::{CommittedRecord, CommittedTransaction};
pub use erase::{ErasedRevisions, ErasureSelection, LoggedErasure, erase, plan_erasure};
pub use grouped_inserts::{GroupedInsert, GroupedInsertResult, ValidatedInserts};
pub use locks::LockManager;
pub use merged_reads::MergedRecords;
pub use precondition::KeyPrecondition;
pub use write_preparation::WriteItem;

pub use session::{TransactionOptions, TransactionSession, TransactionState};
pub use write::{WriteCaller, WrittenRecord, is_item_rejection, write_one};
pub use write_set::FIRST_PROVISIONAL_SEQ;
