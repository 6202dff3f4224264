//! A cluster with several Raft groups. Each collection is in one group, and each group has replicas on some of the
//! nodes. Callers do not see groups.
//!
//! ```text
//!   a call on one collection ───────────▶ the server sends it to the leader of its group
//!
//!   all other calls ──▶ ClusterEngine ─▶ GroupRouter ┬── this node leads the group: answered here
//!                         transactions, feeds,       └── GroupTransport ──▶ the router of its leader
//!                         lists, backups
//! ```
//!
//! | part | content |
//! |---|---|
//! | `rpc/` | calls to the leader of a group |
//! | `fan_out/` | operations on the whole database |
//! | `transactions/` | a transaction on the node of its client, and its parts on the leaders of the groups |
//! | `placement/` | finding and moving collections; where replicas and leaders are |
//! | `healing/` | replacing nodes that stay silent, also in a cluster with one group |
//! | `recovery/` | continuing a further group that has lost its majority |
//! | `raft_group.rs` | the Raft group of a replica |
//!
//! A node needs only the system collection of group 0 (`shard/replica/light_replica.rs`). So its other collections are always
//! read through calls.
//!
//! Everything here blocks its thread and has no threads of its own. The network and pauses are behind
//! [`GroupTransport`]. So a simulation runs the same code as a server, and repeats it from a seed.

mod fan_out;
mod healing;
pub mod placement;
mod raft_group;
mod recovery;
mod rpc;
mod transactions;

pub use fan_out::feed::PrefixFeed;
pub use fan_out::scatter_gather::{add_group_stats, stats_of_node};
pub use healing::SilentNodeReplacer;
pub use placement::admin_requests::NewGroups;
pub use placement::allocator::ReplicaAllocator;
pub use placement::collection_mover::CollectionMover;
pub use placement::node_state_survey::{ClusterSurvey, ReplicaReport};
pub use raft_group::OpenRaftGroup;
pub use recovery::copy_choice::CollectionCopy;
pub use recovery::erasures::RecoveryErasureFile;
pub use recovery::loss_assessment::{
    RecoveryPlan, StartedReplica, SurvivingReplicas, SurvivorReport,
};
pub use rpc::calls::may_wait_for_lock;
pub use rpc::router::GroupRouter;
pub use rpc::transport::{
    GroupChange, GroupMembership, GroupMessage, GroupTransport, NodeSelfReport, RaftGroup,
};
pub use transactions::coordinator::transaction_coordinator;
pub use transactions::in_doubt::InDoubtResolver;
