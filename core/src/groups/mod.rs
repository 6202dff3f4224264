//! A cluster with several Raft groups. Each collection is in one group, and each group has replicas on some of the nodes. Callers
//! do not see groups.
//!
//! ```text
//!   a call on one collection ───────────▶ the server sends it to the leader of its group
//!
//!   all other calls ──▶ Spread (an Engine) ──▶ Hub ──┬── this node leads the group: answered here
//!                         transactions, feeds,       └── Links ──▶ the hub of its leader
//!                         lists, backups
//! ```
//!
//! | file | content |
//! |---|---|
//! | `hub.rs`, `links.rs`, `calls.rs`, `wire.rs` | calls to the leader of a group |
//! | `places.rs` | finding a collection in the directory (`shard/directory.rs`) |
//! | `engine.rs`, `gathering.rs`, `feed.rs`, `backup.rs`, `usage.rs`, `timestamps.rs`, `removed.rs` | operations on the whole database |
//! | `coordinator.rs`, `commit.rs`, `outcome.rs` | a transaction on the node of its client |
//! | `branches.rs`, `branch_calls.rs`, `cut.rs`, `settling.rs` | its parts on the leaders of the groups |
//! | `mover.rs` | moving a collection (`shard/moving.rs`) |
//! | `survey.rs`, `plan.rs`, `steward.rs`, `orders.rs` | the leader of group 0 decides where replicas and leaders are |
//! | `replicas.rs`, `raft.rs` | each node follows these decisions |
//!
//! A node needs only the system collection of group 0 (`shard/light.rs`). So its other collections are always read through calls.
//!
//! Everything here blocks its thread and has no threads of its own. The network and pauses are behind [`Links`]. So a simulation
//! runs the same code as a server, and repeats it from a seed.

mod backlog;
mod backup;
mod branch_calls;
mod branches;
mod calls;
mod commit;
mod coordinator;
mod cut;
mod engine;
mod feed;
mod gathering;
mod hub;
mod links;
mod mover;
mod orders;
mod outcome;
mod places;
pub mod plan;
mod purging;
mod raft;
mod removed;
pub mod replicas;
mod settling;
mod steward;
mod survey;
mod timestamps;
mod usage;
mod wire;

pub use calls::may_wait;
pub use coordinator::coordinator_of;
pub use gathering::{add_stats, stats_of_node};
pub use hub::Hub;
pub use links::{Change, Lead, Links, Members, Message, NodeFacts};
pub use mover::Mover;
pub use orders::NewGroups;
pub use raft::RaftLead;
pub use survey::{ReplicaReport, Survey};
