//! The life of a node in a cluster: it founds or joins one, becomes a voter, stops, returns, is removed, or continues
//! alone.

mod alone;
pub mod ended;
pub mod founding;
pub mod joining;
pub mod members;
pub mod parting;
pub mod records;
pub mod recovering;
pub mod returning;
