//! Inputs whose documents are in a list within an object, such as GeoJSON files and the answers of many web services. The
//! reader moves to the list, reads its items like those of an array, and skips the rest of the object. So memory does not
//! grow with the length of the list.

use blockdb::{Error, Result};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Deserializer;

use super::Documents;
use super::nesting::Nesting;
use crate::advice::AS_IS;

/// Place of the documents in an input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// Each value is a document, or an array of them.
    #[default]
    Values,
    /// The first object decides: known formats have the documents in a list.
    Detected,
    /// Like `List` if the first object has this array, and otherwise like `Detected`.
    Likely(Vec<String>),
    /// In the array at this path of each object.
    List(Vec<String>),
}

/// A known format with an object around the list of documents.
struct Format {
    name: &'static str,
    path: &'static [&'static str],
    /// One of these texts must be near the beginning. If there is none, the list must be the first field.
    signs: &'static [&'static str],
    /// A text that must be near an empty list. `None` if an object with an empty list could be a document.
    empty_sign: Option<&'static str>,
}

const FORMATS: [Format; 7] = [
    Format {
        name: "GeoJSON",
        path: &["features"],
        signs: &["\"FeatureCollection\"", "\"Feature\""],
        empty_sign: Some("\"FeatureCollection\""),
    },
    Format { name: "a log of AWS", path: &["Records"], signs: &[], empty_sign: None },
    Format {
        name: "a view of CouchDB",
        path: &["rows"],
        signs: &["\"total_rows\""],
        empty_sign: Some("\"total_rows\""),
    },
    Format { name: "a list of CouchDB", path: &["docs"], signs: &["\"_id\""], empty_sign: None },
    Format {
        name: "a search result of Elasticsearch",
        path: &["hits", "hits"],
        signs: &["\"_index\""],
        empty_sign: Some("\"timed_out\""),
    },
    // Without entries, the list is missing. Other resources, such as List, have entries without a resource.
    Format {
        name: "a FHIR bundle",
        path: &["entry"],
        signs: &["\"Bundle\"", "\"resource\""],
        empty_sign: None,
    },
    Format {
        name: "a scan of DynamoDB",
        path: &["Items"],
        signs: &["\"S\":", "\"S\" :", "\"N\":", "\"N\" :"],
        empty_sign: Some("\"ScannedCount\""),
    },
];

/// Number of bytes in which a format is detected. The beginning of a list is usually much closer.
const DETECTED_BYTES: usize = 4096;

/// The result of searching for a list.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// Offset of the first byte after the bracket.
    At(usize),
    /// The text ends before the list.
    Later,
    /// The object has no such list.
    Missing,
}

impl Documents {
    /// Sets the place of the documents. Call this before the first document is read.
    pub fn at(mut self, place: Place) -> Self {
        self.place = place;
        self
    }

    /// The name of the format, if the documents are in a list that was detected.
    pub fn list(&self) -> Option<&'static str> {
        self.format
    }

    /// Moves to the list of the object at `start`. Returns false if the object itself is a document.
    pub(super) fn enter_list(&mut self) -> Result<bool> {
        if let Place::Likely(path) = self.place.clone() {
            let limit = self.text_bytes_max;
            let found = loop {
                let text = &self.buffer[self.start..];
                let found = find_list(text, &path);
                if found != Found::Later || text.len() > limit || !self.fill_to(text.len() * 2)? {
                    break found;
                }
            };
            self.place = Place::Detected;
            if matches!(found, Found::At(_)) {
                self.notes.push(format!("the records are the items of the list {:?}; {AS_IS} stores the objects around it instead", path.join(".")));
                self.place = Place::List(path);
            }
        }
        if self.place == Place::Detected {
            self.place = self.detect()?;
        }
        let Place::List(path) = &self.place else { return Ok(false) };
        let path = path.clone();
        loop {
            let text = &self.buffer[self.start..];
            match find_list(text, &path) {
                Found::At(length) => {
                    self.take(length);
                    self.objects_around = path.len();
                    return Ok(true);
                }
                Found::Later if text.len() <= self.text_bytes_max => {
                    // A pipe may not deliver more than the beginning of the list.
                    let is_short = text.len() < DETECTED_BYTES;
                    let wanted = if is_short { 0 } else { text.len() * 2 };
                    let mut has_more = self.fill()?;
                    while has_more && self.buffer.len() - self.start < wanted {
                        has_more = self.fill()?;
                    }
                    if !has_more {
                        return Err(self.no_list(&path));
                    }
                }
                // An input of a known format may also contain other documents.
                Found::Missing if self.format.is_some() => return Ok(false),
                Found::Later | Found::Missing => return Err(self.no_list(&path)),
            }
        }
    }

    fn no_list(&self, path: &[String]) -> Error {
        let line = self.line;
        let path = path.join(".");
        Error::invalid(format!("the object in line {line} has no array {path:?}"))
    }

    /// Detects a known format from the beginning of the input.
    fn detect(&mut self) -> Result<Place> {
        // A pipe may not deliver more than a short document, or the beginning of a list.
        let found = loop {
            let text = &self.buffer[self.start..];
            let found = FORMATS.iter().find(|format| format.is_at(text));
            let is_decided =
                found.is_some() || text.len() >= DETECTED_BYTES || begins_with_document(text);
            if is_decided || !self.fill()? {
                break found;
            }
        };
        self.format = found.map(|format| format.name);
        Ok(match found {
            Some(format) => {
                Place::List(format.path.iter().map(|name| (*name).to_owned()).collect())
            }
            None => Place::Values,
        })
    }

    /// Skips the rest of the objects around the list that has ended.
    pub(super) fn leave_list(&mut self) -> Result<()> {
        let depth = std::mem::take(&mut self.objects_around);
        if depth == 0 {
            return Ok(());
        }
        let mut nesting = Nesting::within(depth);
        loop {
            let text = &self.buffer[self.start..];
            let end = nesting.end_in(text);
            let length = end.unwrap_or(text.len());
            self.take(length);
            if end.is_some() {
                return Ok(());
            }
            if !self.fill()? {
                return Err(Error::invalid(
                    "the input ends inside the object around the list; it may be incomplete",
                ));
            }
        }
    }
}

/// Whether the first line of `text` is complete and ends like an object, or the text begins with a complete object of
/// several lines.
fn begins_with_document(text: &[u8]) -> bool {
    let Some(end) = memchr::memchr(b'\n', text) else { return false };
    text[..end].trim_ascii_end().ends_with(b"}") || value::<IgnoredAny>(text, 0).is_ok()
}

impl Format {
    fn is_at(&self, text: &[u8]) -> bool {
        let path: Vec<String> = self.path.iter().map(|name| (*name).to_owned()).collect();
        let Found::At(offset) = find_list(text, &path) else { return false };
        // An object with `_id` is a document of MongoDB or CouchDB, also if it has a list with this name.
        if memchr::memmem::find(&text[..offset], b"\"_id\"").is_some() {
            return false;
        }
        let near = &text[..text.len().min(offset + DETECTED_BYTES)];
        let has = |sign: &str| memchr::memmem::find(near, sign.as_bytes()).is_some();
        match text[offset..].trim_ascii_start().first() {
            Some(b'{') if self.signs.is_empty() => {
                text[1..offset].trim_ascii_start().starts_with(format!("{:?}", path[0]).as_bytes())
            }
            Some(b'{') => self.signs.iter().copied().any(has),
            Some(b']') => self.empty_sign.is_some_and(has),
            _ => false,
        }
    }
}

/// Finds the array at `path` in the object at the beginning of `text`.
fn find_list(text: &[u8], path: &[String]) -> Found {
    search(text, path).map_or_else(|found| found, Found::At)
}

fn search(text: &[u8], path: &[String]) -> Result<usize, Found> {
    let mut at = 0;
    for name in path {
        at = expect(text, at, b'{')?;
        loop {
            let (next, after) = next_byte(text, at)?;
            if next == b',' {
                at = after;
                continue;
            }
            let (field, end) = value::<String>(text, at)?;
            at = expect(text, end, b':')?;
            if field == *name {
                break;
            }
            (_, at) = value::<IgnoredAny>(text, at)?;
        }
    }
    expect(text, at, b'[')
}

/// The next byte from `at` on that is not white space, and the offset after it.
fn next_byte(text: &[u8], at: usize) -> Result<(u8, usize), Found> {
    let space = text[at..].iter().position(|byte| !byte.is_ascii_whitespace());
    let place = at + space.ok_or(Found::Later)?;
    Ok((text[place], place + 1))
}

/// The offset after the byte `expected`, which must be the next one.
fn expect(text: &[u8], at: usize, expected: u8) -> Result<usize, Found> {
    match next_byte(text, at)? {
        (found, after) if found == expected => Ok(after),
        _ => Err(Found::Missing),
    }
}

/// The value at `at`, and the offset after it.
fn value<'a, T: Deserialize<'a>>(text: &'a [u8], at: usize) -> Result<(T, usize), Found> {
    let mut values = Deserializer::from_slice(&text[at..]).into_iter::<T>();
    match values.next() {
        Some(Ok(value)) => Ok((value, at + values.byte_offset())),
        Some(Err(error)) if !error.is_eof() => Err(Found::Missing),
        _ => Err(Found::Later),
    }
}
