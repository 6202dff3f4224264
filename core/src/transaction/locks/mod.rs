//! The lock manager: strict two-phase locking (Eswaran, Gray, Lorie and Traiger, "The notions of
//! consistency and predicate locks in a database system", 1976). A lock covers the 64-bit hash of a
//! collection and a key, so a collision only causes an unnecessary wait. A predicate covers a range
//! or a filter. Both are held until their transaction ends.
//!
//! ```text
//!                 ┌── free or compatible ──► table: 64 stripes of small maps
//!   LockOwner ────┤
//!                 └── busy ──► wait_queues (one mutex): search for a cycle ───► sleep ◄─ outcome
//!                                                        │ found                           ▲
//!                                                        └─► abort the youngest            │
//!   owner dropped ──► table: remove the lock; if others wait: grant it to the next ────────┘
//!
//!   add_predicate ──► slot of the collection ◄── check_writes ──► PredicateConflict ──► wait_for
//! ```
//!
//! Properties:
//! - **Queues are ordered by age.** Owners wait in the order in which their transactions began. For
//!   transactions that wait only once, this is first come, first served. An upgrade from shared to
//!   exclusive goes before all others, because no other request can be granted before it. A
//!   released lock is granted to the first in its queue.
//! - **No owner starves**, because every transaction becomes the oldest one at some time. Intents
//!   (`predicates.rs`) give the same guarantee to writers that wait for scans.
//! - **Ordering by request time would be fair too, but much slower.** An owner that holds one hot
//!   key and wants another would wait behind owners that hold nothing, and would block everyone
//!   else meanwhile. In a measurement, 64 threads locked three of ten keys each in random order.
//!   Queues by age had 0.9 deadlocks per transaction, queues by request time had 12 and took five
//!   times as long.
//! - **A victim keeps its age.** [`LockOwner::restart_keeping_age`] releases everything but keeps the owner's id.
//! - **Deadlocks are found when a wait begins.** Only then can a cycle close, with one exception
//!   (`deadlock.rs`), so no timer is needed. Each cycle aborts one victim, the member that began last.
//! - **The edges of the wait-for graph are computed, not stored.** While an owner waits for a lock,
//!   the lock's holders and queue change only under the `wait_queues` mutex. The search therefore sees a
//!   consistent state and reports no false cycles. This mutex is not used until an owner has to
//!   wait.
//! - **A function cannot deadlock with its own transaction.** While a transaction's function runs
//!   (`enclosing.rs`), the transaction waits for every call that the function makes. The graph
//!   contains these edges too. A call outside of the transaction that closes such a cycle is
//!   rejected.
//! - **Every wait ends** with a grant, as a victim, at its deadline, or with its executed offer (`offers.rs`). Each waiter sleeps on its
//!   own condition variable and checks its outcome before it sleeps.
//! - **Locks and predicates end with their owner**, when [`LockOwner`] is dropped. Those of a prepared
//!   transaction end with [`LockManager::release_detached`].
//!
//! Rules for callers. The wait-for graph contains only locks and predicates, so the lock manager
//! cannot check these rules:
//! - Never wait here while holding a gate (`shard::open_collection::OpenCollection::collection_lock`). The order is: locks on
//!   keys, then gates in ascending order of collection ids, then the check of predicates. A blocked owner releases all
//!   gates before it waits, and acquires them again afterwards.
//! - Register a predicate while holding the gate exclusively, and take the snapshot to read from
//!   before releasing the gate. A writer holds the gate shared from its check until its commit is
//!   visible. So each write is either in the snapshot or checked against the predicate. Then wait
//!   for the transactions that are prepared in this snapshot (`PreparedBarrier::wait_for_range`), because they
//!   may be committed already.
//! - If a transaction over several shards releases its gates between the check of its writes and its
//!   prepare, it registers the writes with [`LockOwner::register_prepared_writes`] before. From the prepare on, scans
//!   find them in the published state. The owner is then detached, and released when the decision is
//!   visible. Recovery adopts all prepared transactions before any other owner begins.
//! - A read under a shared lock uses a snapshot taken after the lock was granted.
//! - An operation that knows all its locks takes them with one [`LockOwner::lock_all`]. The locks are
//!   taken in ascending order, so such operations cannot deadlock with each other. This is also
//!   cheaper than taking them one by one.
//!
//! Tests: besides the tests with real threads, `tests/schedules.rs` runs these files on shuttle's
//! primitives (`host/sync`), in thousands of schedules per run.

mod deadlock;
mod enclosing;
mod manager;
mod offers;
mod owner;
mod predicates;
mod prepared;
mod scan_predicate;
mod stats;
mod table;
mod types;
mod wait_queues;
mod waiter;

#[cfg(test)]
mod tests;

pub use enclosing::{EnclosingTransactions, TransactionFunction};
pub use manager::LockManager;
pub use offers::Offer;
pub use owner::{LockOwner, LockTarget, PredicateConflict};
pub use predicates::{PendingWrite, Predicate};
pub use scan_predicate::ScanPredicate;
pub use stats::LockStats;
pub use types::{Deadline, LockMode, OwnerId, lock_id_for_key};
