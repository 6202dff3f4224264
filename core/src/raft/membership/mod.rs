//! The life cycle of a node: it bootstraps or joins a cluster, becomes a voter, shuts down, rejoins, or is removed.
//! After the loss of a majority, an operator can force it to continue alone.

mod alone;
pub mod ended;
pub mod founding;
pub mod joining;
pub mod members;
pub mod parting;
pub mod records;
pub mod recovering;
pub mod returning;
