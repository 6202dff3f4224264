//! Lets outsiders confirm the logs of a BlockDB database.

pub mod cosigning;
pub mod timestamp;
#[cfg(feature = "monitor")]
mod webhook;
#[cfg(feature = "witness")]
pub mod witness;

#[cfg(feature = "monitor")]
pub use webhook::Webhook;
