//! Which collections are repaired while the database is opened.

use crate::collection::{CollectionDescriptor, CollectionStatus};

/// The collections that are repaired while the database is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairScope {
    /// All of them.
    All,
    /// The live collection with this name.
    Named(String),
    /// All of them, except for their tiles, which a restore has copied with the ledgers.
    Restored,
}

impl RepairScope {
    /// Whether the collection of `descriptor` is repaired.
    pub fn covers(&self, descriptor: &CollectionDescriptor) -> bool {
        match self {
            RepairScope::All | RepairScope::Restored => true,
            RepairScope::Named(name) => {
                descriptor.name == *name && descriptor.status == CollectionStatus::Live
            }
        }
    }
}
