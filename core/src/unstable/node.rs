//! What only a node of a cluster needs. The engine decides; the server adds sockets, tasks and timers.

/// Making the folder of a node, and reading it before the node starts.
pub mod cluster_bootstrap {
    pub use crate::raft::membership::bootstrap::{
        bootstrap_cluster, client_address, identity_and_peer_client_addresses, is_cluster_folder,
        is_superseded, member_addresses, open_log,
    };
}

/// A cluster with several groups.
pub mod groups {
    pub use crate::multi_raft::placement::local_replicas::{ReplicaFolder, StartPrerequisite};
    pub use crate::multi_raft::{
        ClusterSurvey, CollectionMover, GroupMessage, GroupRouter, GroupTransport, InDoubtResolver,
        NewGroups, NodeSelfReport, OpenRaftGroup, PrefixFeed, RaftGroup, RecoveryErasureFile,
        RecoveryPlan, ReplicaAllocator, SilentNodeReplacer, StartedReplica, SurvivorReport,
        add_group_stats, may_wait_for_lock, stats_of_node, transaction_coordinator,
    };
    pub use crate::shard::state::directory::{
        MovePhase, PlacementPolicy, ReplicaId, replica_node_id,
    };
    pub use crate::shard::state::is_other_group_error;
}

/// The members of a group: who they are, and how they join, leave and return.
pub mod members {
    pub use crate::raft::membership::leader_transfer::{drain, transfer_leadership};
    pub use crate::raft::membership::members::{
        NO_QUORUM_ADVICE, check_removal, confirm_leadership, copy_sources, fatal_error,
        find_member_addresses, is_responsive, leader, local_member, member_records, other_members,
        promote_learners_loop, remove, status, voters,
    };
    pub use crate::raft::membership::node_records::{
        NodeRecord, NodeRole, load_for_applied_members,
    };
    pub use crate::raft::membership::rejoin::{PeerLogReport, RejoinGate, RejoinTask};
    pub use crate::raft::membership::retirement::{KEEP_FOLDER_ADVICE, RetirementReason};
    pub use crate::raft::membership::shutdown::{
        replicate_commit_to_peers, wait_until_committed_applied,
    };
    pub use crate::raft::{MemberAddresses, NodeId};
    pub use crate::shard::environment::feature_level::FeatureLevel;
    pub use crate::shard::member::ReplicaIdentity;
}

/// Connections between nodes, and the service that answers them.
pub mod peers {
    pub use crate::raft::peer::{
        ENCRYPTED_FILES_HEADER, NODE_DNS_NAME, NodeCertificate, PeerChannelCache, PeerConnection,
        PeerDispatcher, PeerNetwork, PeerService, PeerServiceState, PeerVersions, Recipient,
        RestartRequest, check_version_of_leader, decode_log_report, identity_target, new_channel,
        new_peer_client,
    };
    pub use crate::raft::state_transfer::ledger_comparison::ledger_ends;
}

/// Running Raft for one group, and confirming its leader.
pub mod raft {
    pub use crate::database::leader_forwarding::{LeaderClient, SealPoint};
    pub use crate::raft::consensus::{
        PRIMARY_GROUP, RaftNode, RaftRuntime, RaftStartParams, RaftTiming, settings_from_timing,
        start_node,
    };
    pub use crate::raft::leader::leases::ReadLeases;
    pub use crate::raft::leader::read_index::{ReadIndex, VoterAck};
    pub use crate::raft::leader::request_coalescing::RequestCoalescer;
    pub use crate::raft::{
        AnnouncedCommitIndex, AppliedPositions, ApplyBudget, RaftLog, TypeConfig,
    };
    pub use crate::shard::commit::call_write_tracker::track_commits;
    pub use crate::shard::epoch::EpochWritePermit;
}

/// Copying all data from another node, and continuing after the loss of a majority.
pub mod recovery {
    pub use crate::raft::MissingEntries;
    pub use crate::raft::membership::quorum_loss::{
        RaftLogEnd, force_new_cluster, group_log_ends, is_successor_cluster, log_end,
        prepare_to_rejoin,
    };
    pub use crate::raft::state_transfer::copy_receiver::{
        ReceivingFolder, interrupted_copy_identity_and_peers,
    };
}
