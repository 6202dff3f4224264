//! Commands that run and administer servers and clusters.

pub mod cluster;
pub mod dev;
pub mod groups;
mod invite;
mod recover_group;
mod recover_node;
pub mod ui;
