//! Where collections, replicas and leaders are. The leader of group 0 decides it and moves collections, and each node
//! follows its decisions.

pub(super) mod admin_requests;
pub(super) mod allocator;
pub(super) mod collection_lookup;
pub(super) mod collection_mover;
pub mod local_replicas;
pub(super) mod move_backlog;
pub(super) mod node_state_survey;
pub mod plan;
mod stray_copies;
