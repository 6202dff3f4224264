//! The replicated state of two-phase commit: prepared transactions, their decisions, and the log entries that change them.
//! The protocol is in `two_phase/`.

pub(super) mod state;
pub(super) mod step;
mod stored;
pub(super) mod terms;
pub(super) mod trail;

pub use state::{Effect, Standing, Tombstone, TwoPhase};
pub use step::{Prepared, Resolve, Step};
pub use terms::{Decision, PrepareTerms, PreparedInfo, Share, TxnId, Verdict, staged_digest};

pub(super) use step::is_tag;
pub(super) use trail::StepTrail;
