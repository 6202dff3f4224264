//! Operations on the whole database. Each group answers for its own collections, and the responses are
//! combined. A `direct_backup` goes from the leader of each group to the bucket, without a local folder.

pub(super) mod admin_token;
pub(super) mod archive;
pub(super) mod backup;
pub(super) mod direct_backup;
pub(super) mod engine;
pub(super) mod erasure_confirmation;
pub(super) mod feed;
pub(super) mod purge;
pub(super) mod restore;
pub(super) mod scatter_gather;
pub(super) mod tenant_usage;
pub(super) mod timestamps;
