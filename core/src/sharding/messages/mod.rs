//! Calls from any node to the leader of a group: their arguments, their binary form, and their routing.

pub(super) mod calls;
pub(super) mod hub;
pub(super) mod links;
pub(super) mod wire;
