//! Calls from any node to the leader of a group: their arguments, their binary form, and the way to the leader.

pub(super) mod calls;
pub(super) mod hub;
pub(super) mod links;
pub(super) mod wire;
