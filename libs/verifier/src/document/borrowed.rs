//! A document in borrowed memory.

use std::fmt;

use bytes::Bytes;

use super::{Document, Value, decode};
use crate::error::Result;

/// A document in borrowed memory. `Scan::for_each` passes it to a function without
/// copying it.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// let document = blockdb::doc! { "user": "u1", "amount_cents": 1200 };
/// let borrowed = document.borrowed();
/// assert_eq!(borrowed.text("user")?, Some("u1"));
/// assert_eq!(borrowed.text("amount_cents")?, None);
/// assert_eq!(borrowed.to_document(), document);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct DocumentRef<'a>(&'a [u8]);

impl<'a> DocumentRef<'a> {
    /// Uses bytes that were validated when they were stored, like [`Document::from_trusted`].
    #[doc(hidden)]
    pub fn from_trusted(bytes: &'a [u8]) -> Self {
        DocumentRef(bytes)
    }

    /// The canonical encoding.
    pub fn as_bytes(&self) -> &'a [u8] {
        self.0
    }

    /// The value at a dotted path, like [`Document::get`].
    pub fn get(&self, path: &str) -> Result<Option<Value>> {
        decode::value_at_path(self.0, path)
    }

    /// The text at a dotted path. Returns `None` if there is no value or one of another type.
    pub fn text(&self, path: &str) -> Result<Option<&'a str>> {
        decode::text_at_path(self.0, path)
    }

    /// Passes all texts at any depth, and optionally the digits of all numbers, to `is_match` until it returns true.
    /// The names of fields are not texts.
    #[doc(hidden)]
    pub fn any_text(
        &self,
        includes_numbers: bool,
        mut is_match: impl FnMut(&str) -> bool,
    ) -> Result<bool> {
        decode::any_text_matches(&mut { self.0 }, 1, includes_numbers, &mut is_match)
    }

    /// Sets each of `values` to the top-level field with the name at the same index, or to null. `names` must be in
    /// canonical order, and as many as `values`.
    #[doc(hidden)]
    pub fn read_named_fields(&self, names: &[String], values: &mut [Value]) -> Result<()> {
        decode::read_named_fields(self.0, names, values)
    }

    /// The binary value at a dotted path. Returns `None` if there is no value or one of another type.
    pub fn binary(&self, path: &str) -> Result<Option<&'a [u8]>> {
        decode::binary_at_path(self.0, path)
    }

    /// Copies the document.
    pub fn to_document(self) -> Document {
        Document(Bytes::copy_from_slice(self.0))
    }
}

impl fmt::Debug for DocumentRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_document(), f)
    }
}
