//! Inputs whose documents are in a list within an object, such as GeoJSON files and the answers of many web services. The
//! reader moves to the list, reads its items like those of an array, and skips the rest of the object. So memory does not
//! grow with the length of the list.

use blockdb::{Error, Result};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Deserializer;

use super::DocumentReader;
use super::bracket_tracker::BracketTracker;
use crate::option_names::AS_IS_OPTION;

/// Place of the documents in an input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RecordsLocation {
    /// Each value is a document, or an array of them.
    #[default]
    TopLevel,
    /// The first object decides: known formats have the documents in a list.
    AutoDetect,
    /// Like `List` if the first object has this array, and otherwise like `AutoDetect`.
    ListOrAutoDetect(Vec<String>),
    /// In the array at this path of each object.
    List(Vec<String>),
}

/// A known format with an object around the list of documents.
struct ListFormat {
    name: &'static str,
    path: &'static [&'static str],
    /// One of these texts must be near the beginning. If there is none, the list must be the first field.
    markers: &'static [&'static str],
    /// A text that must be near an empty list. `None` if an object with an empty list could be a document.
    empty_list_marker: Option<&'static str>,
}

const LIST_FORMATS: [ListFormat; 7] = [
    ListFormat {
        name: "GeoJSON",
        path: &["features"],
        markers: &["\"FeatureCollection\"", "\"Feature\""],
        empty_list_marker: Some("\"FeatureCollection\""),
    },
    ListFormat { name: "a log of AWS", path: &["Records"], markers: &[], empty_list_marker: None },
    ListFormat {
        name: "a view of CouchDB",
        path: &["rows"],
        markers: &["\"total_rows\""],
        empty_list_marker: Some("\"total_rows\""),
    },
    ListFormat {
        name: "a list of CouchDB",
        path: &["docs"],
        markers: &["\"_id\""],
        empty_list_marker: None,
    },
    ListFormat {
        name: "a search result of Elasticsearch",
        path: &["hits", "hits"],
        markers: &["\"_index\""],
        empty_list_marker: Some("\"timed_out\""),
    },
    // Without entries, the list is missing. Other resources, such as List, have entries without a resource.
    ListFormat {
        name: "a FHIR bundle",
        path: &["entry"],
        markers: &["\"Bundle\"", "\"resource\""],
        empty_list_marker: None,
    },
    ListFormat {
        name: "a scan of DynamoDB",
        path: &["Items"],
        markers: &["\"S\":", "\"S\" :", "\"N\":", "\"N\" :"],
        empty_list_marker: Some("\"ScannedCount\""),
    },
];

/// Number of bytes in which a format is detected. The beginning of a list is usually much closer.
const DETECTION_WINDOW_BYTES: usize = 4096;

/// The result of searching for a list.
#[derive(Debug, PartialEq, Eq)]
enum ListSearchResult {
    /// Offset of the first byte after the bracket.
    At(usize),
    /// The text ends before the list.
    NeedsMoreInput,
    /// The object has no such list.
    Missing,
}

impl DocumentReader {
    /// Sets the place of the documents. Call this before the first document is read.
    pub fn with_records_location(mut self, location: RecordsLocation) -> Self {
        self.records_location = location;
        self
    }

    /// The name of the format, if the documents are in a list that was detected.
    pub fn list_format(&self) -> Option<&'static str> {
        self.list_format
    }

    /// Moves to the list of the object at `unread_offset`. Returns false if the object itself is a document.
    pub(super) fn enter_nested_list(&mut self) -> Result<bool> {
        if let RecordsLocation::ListOrAutoDetect(path) = self.records_location.clone() {
            let limit = self.text_bytes_max;
            let found = loop {
                let text = &self.buffer[self.unread_offset..];
                let found = find_list(text, &path);
                if found != ListSearchResult::NeedsMoreInput
                    || text.len() > limit
                    || !self.fill_buffer_to(text.len() * 2)?
                {
                    break found;
                }
            };
            self.records_location = RecordsLocation::AutoDetect;
            if matches!(found, ListSearchResult::At(_)) {
                self.notes.push(format!("the records are the items of the list {:?}; {AS_IS_OPTION} stores the objects around it instead", path.join(".")));
                self.records_location = RecordsLocation::List(path);
            }
        }
        if self.records_location == RecordsLocation::AutoDetect {
            self.records_location = self.detect_records_location()?;
        }
        let RecordsLocation::List(path) = &self.records_location else { return Ok(false) };
        let path = path.clone();
        loop {
            let text = &self.buffer[self.unread_offset..];
            match find_list(text, &path) {
                ListSearchResult::At(length) => {
                    self.consume_within_line(length);
                    self.enclosing_object_count = path.len();
                    return Ok(true);
                }
                ListSearchResult::NeedsMoreInput if text.len() <= self.text_bytes_max => {
                    // A pipe may not deliver more than the beginning of the list.
                    let is_short = text.len() < DETECTION_WINDOW_BYTES;
                    let target_len = if is_short { 0 } else { text.len() * 2 };
                    let mut has_more = self.fill_buffer()?;
                    while has_more && self.buffer.len() - self.unread_offset < target_len {
                        has_more = self.fill_buffer()?;
                    }
                    if !has_more {
                        return Err(self.missing_list_error(&path));
                    }
                }
                // An input of a known format may also contain other documents.
                ListSearchResult::Missing if self.list_format.is_some() => return Ok(false),
                ListSearchResult::NeedsMoreInput | ListSearchResult::Missing => {
                    return Err(self.missing_list_error(&path));
                }
            }
        }
    }

    fn missing_list_error(&self, path: &[String]) -> Error {
        let line = self.current_line;
        let path = path.join(".");
        Error::invalid(format!("the object in line {line} has no array {path:?}"))
    }

    /// Detects a known format from the beginning of the input.
    fn detect_records_location(&mut self) -> Result<RecordsLocation> {
        // A pipe may not deliver more than a short document, or the beginning of a list.
        let found = loop {
            let text = &self.buffer[self.unread_offset..];
            let found = LIST_FORMATS.iter().find(|format| format.matches(text));
            let is_decided = found.is_some()
                || text.len() >= DETECTION_WINDOW_BYTES
                || begins_with_document(text);
            if is_decided || !self.fill_buffer()? {
                break found;
            }
        };
        self.list_format = found.map(|format| format.name);
        Ok(match found {
            Some(format) => {
                RecordsLocation::List(format.path.iter().map(|name| (*name).to_owned()).collect())
            }
            None => RecordsLocation::TopLevel,
        })
    }

    /// Skips the rest of the objects around the list that has ended.
    pub(super) fn leave_nested_list(&mut self) -> Result<()> {
        let depth = std::mem::take(&mut self.enclosing_object_count);
        if depth == 0 {
            return Ok(());
        }
        let mut brackets = BracketTracker::at_depth(depth);
        loop {
            let text = &self.buffer[self.unread_offset..];
            let end = brackets.find_end(text);
            let length = end.unwrap_or(text.len());
            self.consume_within_line(length);
            if end.is_some() {
                return Ok(());
            }
            if !self.fill_buffer()? {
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
    text[..end].trim_ascii_end().ends_with(b"}") || parse_value_at::<IgnoredAny>(text, 0).is_ok()
}

impl ListFormat {
    fn matches(&self, text: &[u8]) -> bool {
        let path: Vec<String> = self.path.iter().map(|name| (*name).to_owned()).collect();
        let ListSearchResult::At(offset) = find_list(text, &path) else { return false };
        // An object with `_id` is a document of MongoDB or CouchDB, also if it has a list with this name.
        if memchr::memmem::find(&text[..offset], b"\"_id\"").is_some() {
            return false;
        }
        let window = &text[..text.len().min(offset + DETECTION_WINDOW_BYTES)];
        let has = |marker: &str| memchr::memmem::find(window, marker.as_bytes()).is_some();
        match text[offset..].trim_ascii_start().first() {
            Some(b'{') if self.markers.is_empty() => {
                text[1..offset].trim_ascii_start().starts_with(format!("{:?}", path[0]).as_bytes())
            }
            Some(b'{') => self.markers.iter().copied().any(has),
            Some(b']') => self.empty_list_marker.is_some_and(has),
            _ => false,
        }
    }
}

/// Finds the array at `path` in the object at the beginning of `text`.
fn find_list(text: &[u8], path: &[String]) -> ListSearchResult {
    find_list_offset(text, path).map_or_else(|failure| failure, ListSearchResult::At)
}

fn find_list_offset(text: &[u8], path: &[String]) -> Result<usize, ListSearchResult> {
    let mut offset = 0;
    for name in path {
        offset = expect(text, offset, b'{')?;
        loop {
            let (next, after) = next_byte(text, offset)?;
            if next == b',' {
                offset = after;
                continue;
            }
            let (field, end) = parse_value_at::<String>(text, offset)?;
            offset = expect(text, end, b':')?;
            if field == *name {
                break;
            }
            (_, offset) = parse_value_at::<IgnoredAny>(text, offset)?;
        }
    }
    expect(text, offset, b'[')
}

/// The next byte from `offset` on that is not white space, and the offset after it.
fn next_byte(text: &[u8], offset: usize) -> Result<(u8, usize), ListSearchResult> {
    let space = text[offset..].iter().position(|byte| !byte.is_ascii_whitespace());
    let position = offset + space.ok_or(ListSearchResult::NeedsMoreInput)?;
    Ok((text[position], position + 1))
}

/// The offset after the byte `expected`, which must be the next one.
fn expect(text: &[u8], offset: usize, expected: u8) -> Result<usize, ListSearchResult> {
    match next_byte(text, offset)? {
        (found, after) if found == expected => Ok(after),
        _ => Err(ListSearchResult::Missing),
    }
}

/// The value at `offset`, and the offset after it.
fn parse_value_at<'a, T: Deserialize<'a>>(
    text: &'a [u8],
    offset: usize,
) -> Result<(T, usize), ListSearchResult> {
    let mut values = Deserializer::from_slice(&text[offset..]).into_iter::<T>();
    match values.next() {
        Some(Ok(value)) => Ok((value, offset + values.byte_offset())),
        Some(Err(error)) if !error.is_eof() => Err(ListSearchResult::Missing),
        _ => Err(ListSearchResult::NeedsMoreInput),
    }
}
