//! What only a node of a cluster needs. The engine decides; the server adds sockets, tasks and timers.

/// Making the folder of a node, and reading it before the node starts.
pub mod founding {
    pub use crate::raft::membership::bootstrap::{
        bootstrap_cluster, client_address, is_member, is_superseded, members, open_log,
        peer_client_addresses,
    };
}

/// A cluster with several groups.
pub mod groups {
    pub use crate::shard::state::directory::{MovePhase, PlacementPolicy, ReplicaId, node_of};
    pub use crate::shard::state::is_other_group;
    pub use crate::sharding::placement::local_replicas::{ReplicaFolder, StartPrerequisite};
    pub use crate::sharding::{
        ClusterSurvey, CollectionMover, GroupMessage, GroupRouter, GroupTransport, Healer,
        InDoubtResolver, NewGroups, NodeSelfReport, OpenRaftGroup, PrefixFeed, RaftGroup,
        RecoveryErasures, RecoveryPlan, Remains, ReplicaAllocator, StartedReplica, add_stats,
        coordinator_of, may_wait_for_lock, stats_of_node,
    };
}

/// The members of a group: who they are, and how they join, leave and return.
pub mod members {
    pub use crate::raft::membership::members::{
        NO_QUORUM_ADVICE, check_removal, confirm_leadership, copy_sources, drain, fatal_error,
        is_responsive, leader, local_member, member, other_members, promote_learners_loop, records,
        remove, status, transfer_leadership, voters,
    };
    pub use crate::raft::membership::node_records::{NodeRecord, NodeRole, for_applied_members};
    pub use crate::raft::membership::rejoin::{PeerLogReport, Rejoin, RejoinGate};
    pub use crate::raft::membership::retirement::{KEEP_FOLDER_ADVICE, RetirementReason};
    pub use crate::raft::membership::shutdown::{announce_committed, apply_committed};
    pub use crate::raft::{MemberAddresses, NodeId};
    pub use crate::shard::environment::feature_level::FeatureLevel;
    pub use crate::shard::member::ReplicaIdentity;
}

/// Connections between nodes, and the service that answers them.
pub mod peers {
    pub use crate::raft::peer::{
        ENCRYPTED_HEADER, NODE_DNS_NAME, NodeCertificate, PeerChannelCache, PeerConnection,
        PeerDispatcher, PeerNetwork, PeerService, PeerServiceState, Recipient, RestartRequest,
        channel, client, decode_log_report, identity_target,
    };
    pub use crate::raft::state_transfer::ledger_comparison::ledger_ends;
}

/// Running Raft for one group, and confirming its leader.
pub mod raft {
    pub use crate::database::leader::{LeaderClient, SealPoint};
    pub use crate::raft::consensus::{
        PRIMARY_GROUP, RaftNode, RaftRuntime, RaftStartParams, RaftTiming, config, start,
    };
    pub use crate::raft::leader::leases::ReadLeases;
    pub use crate::raft::leader::read_index::{ReadIndex, VoterAck};
    pub use crate::raft::leader::shared_round::SharedRound;
    pub use crate::raft::{AnnouncedCommit, RaftLog, TypeConfig};
    pub use crate::shard::commit::commit_tracker::track_commits;
    pub use crate::shard::epoch::WritePermit;
}

/// Copying all data from another node, and continuing after the loss of a majority.
pub mod recovering {
    pub use crate::raft::MissingEntries;
    pub use crate::raft::membership::quorum_loss::{
        RaftLogEnd, force_new_cluster, group_log_ends, log_end, prepare_to_rejoin, supersedes,
    };
    pub use crate::raft::state_transfer::copy_receiver::{ReceivingFolder, interrupted_copy};
}
