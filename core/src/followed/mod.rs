//! All that the engine knows about collections that follow a table of PostgreSQL.
//!
//! A *follower* is the add-on that copies the changes of a table, its *source*, into a *followed* collection. It keeps
//! its position in a collection of its own, its *journal*. A *gap* is a period whose changes can be missing.
//!
//! The follower is not part of the engine. But every build has this module, because each program that opens the folder
//! must protect these collections, and must not prove more about them than is known.
//!
//! This module adds methods to the types of other modules, which call them at a few places. `core/tests/modules.rs`
//! lists these places, and refuses new ones.

mod coverage;
pub mod erasure_fence;
pub mod ownership;
pub mod query_warnings;
mod source_time;
pub mod subjects;
pub mod writer_audit;
