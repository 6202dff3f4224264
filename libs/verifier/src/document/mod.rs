//! User data: values, their canonical encoding, and conversions from and to other formats.
//!
//! ```text
//!   JSON text ──from_json──┐                     ┌──to_json──▶ JSON text
//!   Rust (serde) ─▶ Value ─┼─▶ canonical CBOR ───┼──to_object─▶ Value ─▶ Rust (serde)
//!   CBOR of a peer ─check──┘     (Document)      └──get(path)─▶ one Value
//! ```
//!
//! A document is encoded once, when it is received. The stored bytes are also the hashed bytes.
//! This requires three invariants:
//! - **One encoding per document.** RFC 8949 section 4.2.1: definite lengths, shortest heads,
//!   shortest floats, text keys in bytewise order of their encoding (which means shorter ones
//!   first), no duplicates. Integers and floats are distinct, and text is never normalised. Bytes
//!   from outside are validated by `canonical`; values are written by `encode`.
//! - **JSON conversion is lossless in both directions.** The field names `$binary` and `$timestamp`
//!   are reserved, so every document has exactly one JSON form, and every such form one document.
//! - **Limits.** A document has at most [`DOCUMENT_BYTES_MAX`] bytes and [`DOCUMENT_DEPTH_MAX`]
//!   levels of arrays and objects, including the document itself. No decoder recurses deeper.
//!
//! This module uses no files or threads, and only `Timestamp::now` reads a clock. `docs/internals/format/document.md`
//! describes every byte.

mod api_schema;
mod borrowed;
mod canonical;
mod decode;
mod deserialize;
mod encode;
#[doc(hidden)]
pub mod fields;
mod flat_writer;
mod from_json;
mod key;
mod literal;
pub mod mistake;
mod number;
mod object;
mod path_route;
mod serialize;
mod timestamp;
mod to_json;
mod value;

#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Code, Error, Result, check_limit};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX};

use from_json::DecimalPolicy;

pub use borrowed::DocumentRef;
pub use canonical::check_canonical;
#[doc(hidden)]
pub use flat_writer::{FlatDocumentEncoder, FlatValue};
pub use key::{key_from_value, validate_key};
#[doc(hidden)]
pub use literal::Literal;
pub use object::Object;
#[doc(hidden)]
pub use object::compare_names;
pub(crate) use path_route::ESCAPABLE_CHARS;
#[doc(hidden)]
pub use path_route::{Route, Unescaped};
pub use timestamp::Timestamp;
pub use to_json::write_value_json;
pub use value::Value;

/// The field name that marks a binary value in JSON.
const BINARY_FIELD: &str = "$binary";
/// The field name that marks a timestamp in JSON.
const TIMESTAMP_FIELD: &str = "$timestamp";

/// A document: the canonical encoding of an object. Clones share the bytes.
///
/// Two documents are equal if and only if their bytes are.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// use blockdb::doc;
/// use blockdb::document::{Document, Value};
///
/// let document = Document::from_json(r#"{"user": "u1", "size": {"w": 3, "h": 4.5}}"#)?;
/// assert_eq!(document, doc! { "size": { "h": 4.5, "w": 3 }, "user": "u1" });
/// assert_eq!(document.get("size.w")?, Some(Value::Int(3)));
/// assert_eq!(document.to_json(), r#"{"size":{"h":4.5,"w":3},"user":"u1"}"#);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Document(Bytes);

impl Document {
    /// Encodes `object`. Returns `invalid_argument` with the field for NaN, an infinity, a
    /// timestamp outside the years 0 to 9999 or a reserved name, and `too_large` with the limit.
    pub fn from_value(object: &Object) -> Result<Self> {
        // With the exact capacity, the vector never grows and becomes the document as it is.
        let mut out = Vec::with_capacity(encode::encoded_object_len(object, 1));
        encode::encode_object(object, &mut out, 1)?;
        Document::from_encoded(out)
    }

    /// Parses a JSON object. Numbers without fraction and exponent become integers, all others
    /// floats. Integers beyond signed 64 bits, decimals that lose digits as 64-bit floats, and
    /// duplicate fields are refused; the error contains the dotted path.
    pub fn from_json(text: &str) -> Result<Self> {
        Document::from_json_slice(text.as_bytes())
    }

    /// [`Document::from_json`] for bytes, which must be UTF-8.
    pub fn from_json_slice(text: &[u8]) -> Result<Self> {
        Document::from_encoded(from_json::read_json(text, DecimalPolicy::Refuse)?.0)
    }

    /// Like [`Document::from_json_slice`], but decimals that would lose digits are rounded to the
    /// nearest 64-bit float. Also returns their number. Integers beyond signed 64 bits are still
    /// refused.
    ///
    /// ```
    /// # use blockdb_verifier as blockdb;
    /// # use blockdb::document::Document;
    /// let (document, rounded) = Document::from_json_rounded(br#"{"sum": 12345678901234567.89}"#)?;
    /// assert_eq!((document.to_json().as_str(), rounded), (r#"{"sum":1.2345678901234568e+16}"#, 1));
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn from_json_rounded(text: &[u8]) -> Result<(Self, u64)> {
        let (bytes, rounded) = from_json::read_json(text, DecimalPolicy::Round)?;
        Ok((Document::from_encoded(bytes)?, rounded))
    }

    /// Validates canonical bytes from outside with [`check_canonical`].
    pub fn from_canonical(bytes: Bytes) -> Result<Self> {
        check_canonical(&bytes)?;
        Ok(Document(bytes))
    }

    /// Uses bytes that were validated when they were stored. If they are wrong nevertheless,
    /// nothing panics, and the fallible methods return `corrupt`.
    #[allow(dead_code, reason = "for the modules that read stored documents")]
    #[doc(hidden)]
    pub fn from_trusted(bytes: Bytes) -> Self {
        Document(bytes)
    }

    /// Encodes any serde type that serializes as a map or struct. Fields may contain [`Value`] and
    /// [`Timestamp`]. Byte strings (`serialize_bytes`) become binary.
    ///
    /// ```
    /// # use blockdb_verifier as blockdb;
    /// # use blockdb::document::Document;
    /// #[derive(serde::Serialize, serde::Deserialize, PartialEq, Debug)]
    /// struct Payment { from: String, amount_cents: i64 }
    ///
    /// let payment = Payment { from: "ada".into(), amount_cents: 1200 };
    /// let document = Document::from_serialize(&payment)?;
    /// assert_eq!(document.to_json(), r#"{"from":"ada","amount_cents":1200}"#);
    /// assert_eq!(document.deserialize::<Payment>()?, payment);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn from_serialize<T: Serialize + ?Sized>(value: &T) -> Result<Self> {
        match serialize::to_value(value)? {
            Value::Object(object) => Document::from_value(&object),
            other => Err(not_an_object_error(other.type_name())),
        }
    }

    /// Converts the document into a serde type. Returns `invalid_argument` with the field that does
    /// not match.
    pub fn deserialize<T: DeserializeOwned>(&self) -> Result<T> {
        deserialize::from_value(Value::Object(self.try_to_object()?))
    }

    /// The canonical encoding.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The canonical encoding, without a copy.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// The length of the canonical encoding in bytes.
    pub fn len_bytes(&self) -> usize {
        self.0.len()
    }

    /// The document without a reference to its memory.
    pub fn borrowed(&self) -> DocumentRef<'_> {
        DocumentRef::from_trusted(&self.0)
    }

    /// The value at a dotted path. Unlike in filters, a path leads only through objects. Other
    /// fields are skipped without decoding them. A name may contain dots, as in filters.
    pub fn get(&self, path: &str) -> Result<Option<Value>> {
        decode::value_at_path(&self.0, path)
    }

    /// The text at a dotted path, without a copy. Returns `None` if there is no value or one of
    /// another type.
    pub fn text(&self, path: &str) -> Result<Option<&str>> {
        self.borrowed().text(path)
    }

    /// The binary value at a dotted path, without a copy. Returns `None` if there is no value or one
    /// of another type.
    pub fn binary(&self, path: &str) -> Result<Option<&[u8]>> {
        self.borrowed().binary(path)
    }

    /// Decodes the whole document. Invalid stored bytes result in an empty object; use
    /// [`Document::try_to_object`] to detect them.
    pub fn to_object(&self) -> Object {
        self.try_to_object().unwrap_or_default()
    }

    /// Decodes the whole document. Returns `corrupt` if the stored bytes are invalid.
    pub fn try_to_object(&self) -> Result<Object> {
        decode::decode_object(&self.0)
    }

    /// Like [`Document::try_to_object`], but only with the top-level fields whose names `is_wanted` accepts.
    #[doc(hidden)]
    pub fn decode_fields_matching(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Object> {
        decode::decode_fields(&self.0, is_wanted)
    }

    /// The document as compact JSON with fields in canonical order.
    pub fn to_json(&self) -> String {
        let mut out = Vec::with_capacity(self.0.len() + self.0.len() / 2);
        self.write_json(&mut out);
        String::from_utf8(out).unwrap_or_default()
    }

    /// Appends the document as compact JSON, directly from its encoding. Appends `null` for invalid
    /// stored bytes; use [`Document::try_write_json`] to detect them.
    pub fn write_json(&self, out: &mut Vec<u8>) {
        if self.try_write_json(out).is_err() {
            out.extend_from_slice(b"null");
        }
    }

    /// Like [`Document::write_json`], but returns `corrupt` for invalid stored bytes and then
    /// appends nothing.
    pub fn try_write_json(&self, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        to_json::write_json(&self.0, out).inspect_err(|_| out.truncate(start))
    }

    fn from_encoded(bytes: Vec<u8>) -> Result<Self> {
        check_size(bytes.len())?;
        Ok(Document(bytes.into()))
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_json())
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Document({self})")
    }
}

impl FromStr for Document {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Document::from_json(text)
    }
}

impl TryFrom<Object> for Document {
    type Error = Error;

    fn try_from(object: Object) -> Result<Self> {
        Document::from_value(&object)
    }
}

/// The reason why a document cannot contain a value, and the path to it. Each container prepends
/// its segment while the error is returned, so paths cost nothing without an error.
#[derive(Debug)]
struct InvalidValueError {
    code: Code,
    path: String,
    message: String,
}

impl InvalidValueError {
    fn new(message: impl Into<String>) -> Self {
        InvalidValueError {
            code: Code::InvalidArgument,
            path: String::new(),
            message: message.into(),
        }
    }

    fn too_deep_error() -> Self {
        let message =
            format!("the nesting of a document is limited to {DOCUMENT_DEPTH_MAX} levels");
        InvalidValueError { code: Code::TooLarge, ..InvalidValueError::new(message) }
    }

    /// Prepends `segment`, the position of the value in its object or array.
    fn prepend_path_segment(mut self, segment: &str) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        self.path = format!("{segment}{dot}{}", self.path);
        self
    }
}

impl fmt::Display for InvalidValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "field {}: ", self.path)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for InvalidValueError {}

impl From<InvalidValueError> for Error {
    fn from(error: InvalidValueError) -> Self {
        Error::new(error.code, error.to_string())
    }
}

/// Refuses the two field names that are reserved for binary data and timestamps in JSON.
fn check_field_name(name: &str) -> Result<(), InvalidValueError> {
    if name == BINARY_FIELD || name == TIMESTAMP_FIELD {
        let message = format!("the field name {name} is reserved for {{\"{name}\": text}}");
        return Err(InvalidValueError::new(message).prepend_path_segment(name));
    }
    Ok(())
}

fn check_size(document_bytes: usize) -> Result<()> {
    check_limit("the size of a document in bytes", document_bytes, DOCUMENT_BYTES_MAX)
}

fn not_an_object_error(actual_type: &str) -> Error {
    Error::invalid(format!("a document must be an object with named fields, found {actual_type}"))
}

/// Creates a [`Document`] with JSON-like syntax. Values are integers of any type, or expressions
/// that convert into [`Value`]: texts, floats, times, UUIDs, options and lists. If a field occurs
/// twice, the later value is used.
///
/// # Panics
/// If a document cannot hold a value: NaN, an infinity, an integer beyond `i64`, a time outside
/// the years 0 to 9999, or a field named `$binary` or `$timestamp`. Also if the document is too
/// large or too deeply nested. For values from outside, use [`Document::from_serialize`] or
/// [`Document::from_value`], which return an error instead.
///
/// # Examples
/// ```
/// # use blockdb_verifier as blockdb;
/// use blockdb::doc;
///
/// let name = String::from("Ada");
/// let document = doc! {
///     "visits": name.len() + 4,
///     "user": name,
///     "tags": ["a", "b", null],
///     "nested": { "ok": true, "ratio": 0.5 },
/// };
/// assert_eq!(
///     document.to_json(),
///     r#"{"tags":["a","b",null],"user":"Ada","nested":{"ok":true,"ratio":0.5},"visits":7}"#
/// );
/// assert_eq!(doc! {}.to_json(), "{}");
/// ```
#[macro_export]
macro_rules! doc {
    (@object $($fields:tt)*) => {{
        #[allow(unused_mut, reason = "an object without fields is never changed")]
        let mut object = $crate::document::Object::new();
        $crate::doc!(@field object $($fields)*);
        object
    }};
    (@field $object:ident) => {};
    (@field $object:ident $name:tt : null $(, $($rest:tt)*)?) => {
        $object.insert($name, $crate::document::Value::Null);
        $($crate::doc!(@field $object $($rest)*);)?
    };
    (@field $object:ident $name:tt : { $($fields:tt)* } $(, $($rest:tt)*)?) => {
        $object.insert($name, $crate::doc!(@object $($fields)*));
        $($crate::doc!(@field $object $($rest)*);)?
    };
    (@field $object:ident $name:tt : [ $($items:tt)* ] $(, $($rest:tt)*)?) => {
        $object.insert($name, $crate::doc!(@array $($items)*));
        $($crate::doc!(@field $object $($rest)*);)?
    };
    (@field $object:ident $name:tt : $value:expr $(, $($rest:tt)*)?) => {
        $object.insert($name, $crate::document::Literal::into_value($value));
        $($crate::doc!(@field $object $($rest)*);)?
    };
    (@array $($items:tt)*) => {{
        #[allow(unused_mut, clippy::vec_init_then_push, reason = "items come one by one")]
        let items = {
            let mut array = ::std::vec::Vec::<$crate::document::Value>::new();
            $crate::doc!(@item array $($items)*);
            array
        };
        $crate::document::Value::Array(items)
    }};
    (@item $array:ident) => {};
    (@item $array:ident null $(, $($rest:tt)*)?) => {
        $array.push($crate::document::Value::Null);
        $($crate::doc!(@item $array $($rest)*);)?
    };
    (@item $array:ident { $($fields:tt)* } $(, $($rest:tt)*)?) => {
        $array.push($crate::document::Value::from($crate::doc!(@object $($fields)*)));
        $($crate::doc!(@item $array $($rest)*);)?
    };
    (@item $array:ident [ $($items:tt)* ] $(, $($rest:tt)*)?) => {
        $array.push($crate::doc!(@array $($items)*));
        $($crate::doc!(@item $array $($rest)*);)?
    };
    (@item $array:ident $value:expr $(, $($rest:tt)*)?) => {
        $array.push($crate::document::Literal::into_value($value));
        $($crate::doc!(@item $array $($rest)*);)?
    };
    ($($fields:tt)*) => {
        $crate::document::Document::from_value(&$crate::doc!(@object $($fields)*))
            .expect("a literal document holds no NaN, no reserved name and keeps the limits")
    };
}
