//! Two-phase commit for transactions over several shards. This module implements the part of a participant, and of the
//! primary, which is the participant whose log contains the decision. The coordinator, which drives the protocol, is
//! elsewhere and keeps no state of its own.
//!
//! ```text
//!   coordinator           primary shard                 other participants
//!       │ evaluate, lock ───►│◄────────────────────────────►│
//!       │ prepare ──────────►│ Prepare ── locks stay        │ Prepare ── locks stay
//!       │◄─────────── digest │                       digest │
//!       │ decide(digests) ──►│ Decide: the first one counts │
//!       │   ⇒ responds to its client                        │
//!       │ resolve ──────────►│ Resolve ── visible or gone   │ Resolve ── visible or gone
//!       │ acknowledge ──────►│ Acknowledge: a tombstone     │
//! ```
//!
//! Usually the coordinator prepares the other participants first, and then commits the transaction at the primary. One
//! batch of the primary contains its Prepare, Decide and Resolve (`prepare_and_commit.rs`).
//!
//! Rules:
//! - **Each step is checked before it is logged** (`validate.rs`), against the state after all earlier log entries. A
//!   rejected step is never logged, and a logged step is never rejected. Applying a step twice has no effect
//!   (`prepared/state.rs`, a pure function). So a transaction is prepared as soon as its Prepare is in the log.
//! - **The first Decide in the primary's log is the decision**, no matter which client or shard sent it. COMMIT
//!   requires that the primary has prepared the transaction, and the digest of every participant, so no participant
//!   can be missing. ABORT has no requirements. Any participant that has waited long enough may request it, so a
//!   crashed coordinator blocks no other client.
//! - **A request is executed by the decision to commit.** The primary's Prepare contains its id. A repeated request
//!   gets the stored result, and waits for the records if they are not visible yet (`shard/entry/idempotency.rs`).
//! - **Resolve assigns sequence numbers and a time when it is logged.** The time is not earlier than the decision, and
//!   later than that of every earlier group of entries. Everything else in the records was fixed by the Prepare:
//!   salts, bodies, commitments and revisions. After that, the records are a normal batch.
//! - **The primary keeps a decision until every participant has resolved.** After that it keeps a tombstone for
//!   `TXN_OUTCOME_RETENTION_MS`, which rejects late messages. Tombstones expire by the times in the log and not by a clock. At
//!   most `TXN_OUTCOMES_MAX` are kept.
//! - **Forgetting outcomes is safe.** The id of a transaction contains its start time (UUIDv7). A shard that forgets
//!   outcomes remembers the latest start time among them, and rejects every later Prepare of a transaction that
//!   started at or before this time, and every Decide unless the transaction is still prepared. Otherwise a message
//!   that is older than all tombstones could start a finished transaction again.
//!
//! **Locks.** The coordinator sends a Prepare after all operations of the transaction were executed on all shards,
//! with all locks held. So the transaction has passed its lock point (Eswaran et al., 1976) and needs no more locks.
//! Shared locks and predicates are released as soon as the Prepare is logged. Only exclusive locks are logged, and a
//! restart acquires them again, because they protect the data that will change. The lock manager is not part of the
//! replicated state. It is in a module that uses this one, so it is accessed through [`TxnLockHolder`] and
//! [`PreparedLockManager`]. Every replica holds the locks of prepared transactions, so the next leader has them at once. It
//! takes them from calls that it has begun as a former leader.
//!
//! **Readers.** A transaction is committed, and its client informed, when the decision is logged. Some participants
//! resolve it later. A read that meets one of its keys in between waits, or fails
//! with `lock_timeout` (`read_barrier.rs`). Prepared transactions are part of the published state, so a reader checks the
//! same snapshot that it reads. Reads under locks do not need this check for single keys, because the prepared
//! transaction holds their locks. They need it for ranges: register the predicate, wait, then take the snapshot.
//!
//! **Administrative operations.** Schema, indexes, settings and the collection itself must not change while a
//! transaction is prepared in the collection. So administrative operations are rejected, and a unique index is not
//! marked as ready.
//!
//! **Restart points.** A restart point contains this state as of the last entry whose records are in the ledgers. The
//! current state is newer, so the steps in between are kept (`prepared/history.rs`) and applied as the
//! ledgers advance. After a restart, a Resolve whose records are not in the ledger is replayed. If the log no
//! longer contains its Prepare, the restart point does.

mod locks;
mod participant;
mod prepare_and_commit;
mod read_barrier;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
mod validate;

pub use locks::{PreparedLockManager, TxnLockHolder};
pub use participant::{Participant, PrepareRequest};
pub use prepare_and_commit::PrepareAndCommit;
pub use read_barrier::{PreparedBarrier, ReadScope};

pub(super) use participant::{LocalTwoPhase, TwoPhaseRequest};
