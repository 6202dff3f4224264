//! Commands that create, change, list and drop collections.

pub mod collections;
pub mod configure;
pub mod create;
pub mod describe;
pub mod drop;
pub mod index;
pub mod schema;
