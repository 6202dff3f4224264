//! Operations on the whole database. Each group answers for its own collections, and the responses are combined.

pub(super) mod administrator;
pub(super) mod archive;
pub(super) mod backup;
pub(super) mod engine;
pub(super) mod feed;
pub(super) mod gathering;
pub(super) mod purging;
pub(super) mod removed;
pub(super) mod restoring;
pub(super) mod sending;
pub(super) mod timestamps;
pub(super) mod usage;
