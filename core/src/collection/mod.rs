//! The metadata of collections: ids, names, settings and schemas, and the records of the system
//! collection that create, configure and drop collections.
//!
//! ```text
//!   create/configure/drop ──► descriptor ──► record of `_system` (key collection/<uuid>)
//!                                 │               its newest revision is authoritative
//!                                 └────► metadata.toml, collections.toml (rendered for users)
//! ```
//!
//! Every administrative operation appends the collection's whole descriptor as the next revision of
//! one key. The newest revision is the current state; earlier revisions are its history. Names are
//! unique among live collections. Ids are never reused.

pub mod added_defaults;
pub mod column_policy;
pub mod declaration;
pub mod descriptor;
pub mod id;
pub mod index;
pub mod metadata_toml;
pub mod name;
pub mod settings;

pub use descriptor::{CollectionDescriptor, CollectionStatus};
pub use id::CollectionId;
pub use index::{IndexDescriptor, IndexState};
pub use settings::{CollectionOptions, CollectionSettings};

/// The name of the system collection. It can be read like any other, but only administrative
/// operations write to it.
pub const SYSTEM_COLLECTION_NAME: &str = "_system";
/// The collection for writes without a collection name.
pub const DEFAULT_COLLECTION_NAME: &str = "default";
