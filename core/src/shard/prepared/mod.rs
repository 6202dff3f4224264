//! The replicated state of two-phase commit: prepared transactions, their decisions, and the log entries that change them.
//! The protocol is in `two_phase/`.

mod encoding;
pub(super) mod history;
pub(super) mod state;
pub(super) mod step;
pub(super) mod types;

pub use state::{StepEffect, TwoPhaseState, TxnStatus, TxnTombstone};
pub use step::{PreparedTxn, ResolveStep, TwoPhaseStep};
pub use types::{
    PrepareParams, PrepareVote, PreparedInfo, TxnDecision, TxnId, TxnVerdict, prepared_batch_digest,
};

pub(super) use history::TwoPhaseHistory;
pub(super) use step::is_two_phase_tag;
