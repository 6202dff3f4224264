//! Evaluation of writes. Every check that can reject a write runs here, before anything is logged,
//! while the locks of the affected keys are held. The result is a proposal that the shard applies
//! without further conditions.
//!
//! A single operation is an implicit transaction. It runs in these steps:
//! 1. Lock its keys and their values in unique indexes.
//! 2. Acquire the collection lock (`OpenCollection::gate`), shared.
//! 3. Read the current state and check the write against it.
//! 4. Hold both until the shard has logged and applied the proposal, so that the next writer of the
//!    key sees the result.

mod admission;
mod batches;
mod branch;
mod commit;
mod draft;
mod duplicates;
mod each;
mod erase;
mod erasure_fence;
mod expect;
pub mod locks;
mod merged;
mod prepare;
pub mod session;
mod staged;
mod two_phase;
pub mod write;

#[cfg(all(test, not(explored)))]
mod tests;

pub use batches::{
    BatchResult, OnError, PreparedBatch, Rejected, Skipping, check_batch, check_batches,
};
pub use commit::{Commit, CommittedRecord};
pub use draft::Draft;
pub use each::{Candidate, Candidates, Decided};
pub use erase::{Chosen, ErasedRevisions, LoggedErasure, erase, plan_erasure};
pub use erasure_fence::erasure_fence_key;
pub use expect::Expect;
pub use locks::LockManager;
pub use merged::Merged;
pub use prepare::Item;

pub use session::{Session, TransactionOptions, TransactionState};
pub use staged::PROVISIONAL_SEQ;
pub use write::{Caller, Written, is_refusal, write_one};
