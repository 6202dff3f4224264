//! The id of a collection: a UUID that is never reused. Every leaf and every file header contains
//! it, so records and files of other collections are always recognised.

use std::fmt;

use crate::disk::fields::impl_binary_field;
use crate::host::Random;

/// A collection's id. The id of the system collection is also the id of the database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollectionId(pub [u8; 16]);
impl_binary_field!(CollectionId { 0 });

impl CollectionId {
    /// A new random id (UUID version 4, RFC 9562 section 5.4).
    pub fn random(random: &dyn Random) -> Self {
        let bytes: [u8; 16] = random.random_bytes();
        CollectionId(*uuid::Builder::from_random_bytes(bytes).as_uuid().as_bytes())
    }

    /// The name of the collection's folder below `collections/`.
    pub fn folder_name(&self) -> String {
        format!("col_{self}")
    }

    /// Parses the hyphenated form.
    pub fn parse(text: &str) -> Option<Self> {
        uuid::Uuid::try_parse(text).ok().map(|uuid| CollectionId(*uuid.as_bytes()))
    }
}

impl fmt::Display for CollectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).hyphenated().fmt(f)
    }
}

impl fmt::Debug for CollectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
