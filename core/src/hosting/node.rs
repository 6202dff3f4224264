//! What only a node of a cluster needs. The engine decides; the server adds sockets, tasks and timers.

/// Making the folder of a node, and reading it before the node starts.
pub mod founding {
    pub use crate::raft::membership::founding::{
        client_address, found_together, is_continued, is_member, members, open_log, others,
    };
}

/// A cluster with several groups.
pub mod groups {
    pub use crate::shard::state::directory::{Phase, ReplicaId, Wishes, node_of};
    pub use crate::shard::state::is_elsewhere;
    pub use crate::sharding::placement::replicas::{Needed, ReplicaFolder};
    pub use crate::sharding::{
        Healer, Hub, Lead, Links, Message, Mover, NewGroups, NodeFacts, PrefixFeed, RaftLead,
        RecoveryErasures, RecoveryPlan, Remains, ReplicaAllocator, Settler, StartedReplica, Survey,
        add_stats, coordinator_of, may_wait, stats_of_node,
    };
}

/// The members of a group: who they are, and how they join, leave and return.
pub mod members {
    pub use crate::raft::membership::ended::{Ended, KEEP_GROUPS};
    pub use crate::raft::membership::members::{
        WITHOUT_MAJORITY, answers, check_removal, confirm, drain, failure, leader, member,
        others_of, own, promote, records, remove, sources, status, transfer, voters,
    };
    pub use crate::raft::membership::parting::{announce_committed, apply_committed};
    pub use crate::raft::membership::records::{NodeRecord, Role, of_nodes};
    pub use crate::raft::membership::returning::{Known, Probation, Returning};
    pub use crate::raft::{Member, NodeId};
    pub use crate::shard::environment::level::Level;
    pub use crate::shard::member::Identity;
}

/// Connections between nodes, and the service that answers them.
pub mod peers {
    pub use crate::raft::data::comparing::ends;
    pub use crate::raft::peer::{
        Channels, ENCRYPTED, NODE_NAME, NodeCertificate, Notes, Peer, PeerService, Peers,
        Recipient, Services, Wanted, channel, client, identity_target, read_known,
    };
}

/// Running Raft for one group, and confirming its leader.
pub mod raft {
    pub use crate::database::leader::{CommonEnd, Leader};
    pub use crate::raft::consensus::{GROUP, Node, Start, Timing, Waiting, config, start};
    pub use crate::raft::leading::leases::Leases;
    pub use crate::raft::leading::rounds::{Rounds, Support};
    pub use crate::raft::leading::shared_round::SharedRound;
    pub use crate::raft::{Announced, RaftLog, TypeConfig};
    pub use crate::shard::commit::logged::during;
    pub use crate::shard::epoch::Permit;
}

/// Copying all data from another node, and continuing after the loss of a majority.
pub mod recovering {
    pub use crate::raft::MissingEntries;
    pub use crate::raft::data::receiving::{ReceivingFolder, interrupted};
    pub use crate::raft::membership::recovering::{
        Newest, continue_alone, continues, newest, newest_of_groups, prepare_to_rejoin,
    };
}
