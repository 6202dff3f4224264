//! Calls from any node to the leader of a group: their arguments, their binary form, and their routing.

pub(super) mod calls;
pub(super) mod router;
pub(super) mod transport;
pub(super) mod wire;
