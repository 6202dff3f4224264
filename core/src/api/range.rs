//! Conversions of arguments: ranges of keys, moments, and items to insert.

use std::ops::{Bound, Range, RangeFrom, RangeFull, RangeInclusive, RangeTo};
use std::time::SystemTime;

use serde::Serialize;

use crate::api::bulk_input::BulkInput;
use crate::api::position::LogBound;
use crate::api::record::Record;
use crate::api::results::BulkResult;
use crate::document::{Document, Timestamp};
use crate::error::{BulkStop, Error, Result};
use crate::shard::read::KeyRange;

/// Types that are a range of keys: `..`, `"a".."b"`, `"a"..`, `.."b"`, `"a"..="b"`.
pub trait KeyBounds {
    /// Converts to a key range.
    fn into_key_range(self) -> KeyRange;
}

fn key_range(lower: Bound<&str>, upper: Bound<&str>) -> KeyRange {
    let owned = |bound: Bound<&str>| bound.map(|key| key.as_bytes().to_vec());
    KeyRange { lower: owned(lower), upper: owned(upper), reverse: false }
}

impl KeyBounds for RangeFull {
    fn into_key_range(self) -> KeyRange {
        KeyRange::all()
    }
}

impl KeyBounds for Range<&str> {
    fn into_key_range(self) -> KeyRange {
        key_range(Bound::Included(self.start), Bound::Excluded(self.end))
    }
}

impl KeyBounds for RangeFrom<&str> {
    fn into_key_range(self) -> KeyRange {
        key_range(Bound::Included(self.start), Bound::Unbounded)
    }
}

impl KeyBounds for RangeTo<&str> {
    fn into_key_range(self) -> KeyRange {
        key_range(Bound::Unbounded, Bound::Excluded(self.end))
    }
}

impl KeyBounds for RangeInclusive<&str> {
    fn into_key_range(self) -> KeyRange {
        key_range(Bound::Included(self.start()), Bound::Included(self.end()))
    }
}

impl From<SystemTime> for LogBound {
    fn from(time: SystemTime) -> Self {
        Timestamp::from(time).into()
    }
}

/// Marks a type of the program whose values are stored as documents, with the fields that serde writes.
///
/// ```
/// # let db = blockdb::Db::open(":memory:")?;
/// use blockdb::{CollectionOptions, Model};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Account {
///     name: String,
///     cents: u64,
/// }
///
/// impl Model for Account {}
///
/// let options = CollectionOptions::new().revisions(true).key_field("name");
/// let accounts = db.create_collection("accounts", options.model::<Account>())?;
/// let record = accounts.insert(&Account { name: "ada".into(), cents: 500 })?;
/// accounts.insert_many(["bob", "eve"].map(|name| Account { name: name.into(), cents: 0 }))?;
///
/// let mut ada: Account = record.document.deserialize()?;
/// ada.cents -= 200;
/// accounts.put("ada", ada.to_document()?, Some(record.revision))?;
/// # Ok::<(), blockdb::Error>(())
/// ```
pub trait Model: Serialize {
    /// Converts to a document. Errors: `invalid_argument` names a field that a document cannot hold, such as NaN.
    fn to_document(&self) -> Result<Document> {
        Document::from_serialize(self)
    }
}

impl<T: Model + ?Sized> Model for &T {
    fn to_document(&self) -> Result<Document> {
        T::to_document(self)
    }
}

impl Model for serde_json::Value {}

/// Types that can be inserted: a document, a key with a document, a [`Model`], or a [`Record`], which stands for its document.
/// A key is anything that converts into a `String`, such as a UUID.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be inserted",
    note = "insert a `Document`, a pair of a key and a `Document`, or a type with `Serialize` and an empty `impl blockdb::Model`",
    note = "to give a `Model` a key, write `(key, value.to_document()?)`"
)]
pub trait IntoItem {
    /// Returns the key, if given, and the document. Panics for a [`Model`] that no document can hold.
    fn into_item(self) -> (Option<String>, Document);

    /// Like [`IntoItem::into_item`], but returns an error instead of a panic. Collections call this method.
    fn try_into_item(self) -> Result<(Option<String>, Document)>
    where
        Self: Sized,
    {
        Ok(self.into_item())
    }
}

#[diagnostic::do_not_recommend]
impl<T: Model> IntoItem for T {
    fn into_item(self) -> (Option<String>, Document) {
        (None, self.to_document().expect("a document can hold the fields of the model"))
    }

    fn try_into_item(self) -> Result<(Option<String>, Document)> {
        Ok((None, self.to_document()?))
    }
}

impl IntoItem for Record {
    fn into_item(self) -> (Option<String>, Document) {
        (None, self.document)
    }
}

impl IntoItem for &Record {
    fn into_item(self) -> (Option<String>, Document) {
        (None, self.document.clone())
    }
}

impl IntoItem for Document {
    fn into_item(self) -> (Option<String>, Document) {
        (None, self)
    }
}

impl<K: Into<String>> IntoItem for (K, Document) {
    fn into_item(self) -> (Option<String>, Document) {
        (Some(self.0.into()), self.1)
    }
}

/// A document with an optional key.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyedDocument {
    /// The key, if given.
    pub key: Option<String>,
    /// The document.
    pub document: Document,
}

impl KeyedDocument {
    /// Converts any insertable item. Panics where [`IntoItem::into_item`] does.
    pub fn of(item: impl IntoItem) -> Self {
        let (key, document) = item.into_item();
        KeyedDocument { key, document }
    }

    pub(crate) fn try_from_item(item: impl IntoItem) -> Result<Self> {
        let (key, document) = item.try_into_item()?;
        Ok(KeyedDocument { key, document })
    }
}

impl IntoItem for KeyedDocument {
    fn into_item(self) -> (Option<String>, Document) {
        (self.key, self.document)
    }
}

/// The input of a bulk insert. It ends before the first item that cannot be converted.
pub(crate) struct ItemConverter<I> {
    items: I,
    /// The number of items that were converted.
    converted_count: u64,
    failure: Option<Error>,
}

impl<I> ItemConverter<I> {
    pub fn new(items: I) -> Self {
        ItemConverter { items, converted_count: 0, failure: None }
    }

    /// Returns the result of the insert, or the error that has ended its input.
    pub fn finish(self, result: BulkResult) -> Result<BulkResult> {
        let stop_position =
            BulkStop { item: Some(self.converted_count), inserted: result.inserted };
        match self.failure {
            Some(error) => Err(error
                .with_bulk_stop_and_remark(stop_position)
                .with_unknown_items(self.converted_count..self.converted_count)),
            None => Ok(result),
        }
    }
}

impl<I: Iterator<Item: IntoItem>> Iterator for ItemConverter<I> {
    type Item = BulkInput;

    fn next(&mut self) -> Option<BulkInput> {
        if self.failure.is_some() {
            return None;
        }
        match KeyedDocument::try_from_item(self.items.next()?) {
            Ok(item) => {
                self.converted_count += 1;
                Some(BulkInput::Item(item))
            }
            Err(error) => {
                self.failure = Some(error);
                None
            }
        }
    }

    /// The engine reads further ahead if it knows that more items are available.
    fn size_hint(&self) -> (usize, Option<usize>) {
        if self.failure.is_some() { (0, Some(0)) } else { self.items.size_hint() }
    }
}
