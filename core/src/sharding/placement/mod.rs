//! Where collections, replicas and leaders are. The leader of group 0 decides it and moves collections, and each node
//! follows its decisions.

pub(super) mod allocator;
pub(super) mod backlog;
pub(super) mod mover;
pub(super) mod orders;
pub(super) mod places;
pub mod plan;
pub mod replicas;
mod strays;
pub(super) mod survey;
