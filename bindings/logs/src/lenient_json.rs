//! Rewrites valid JSON that a document cannot contain, so that no event of another program is lost.
//!
//! | input | stored as |
//! |---|---|
//! | a number with too many digits, or a value that is nested too deeply | its text |
//! | half of a surrogate pair | the text of its escape, `\ud83d` |
//! | a name that is given twice | an array of the different values |
//! | a field `$timestamp` or `$binary` that is not such a value | `_$timestamp`, `_$binary` |

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use blockdb::unstable::limits::DOCUMENT_DEPTH_MAX;
use blockdb::{Document, Result};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

const RESERVED_NAMES: [&str; 2] = ["$timestamp", "$binary"];
/// A longer line is not rewritten, because that reads it once for each level, and needs many times its size in memory.
const REWRITTEN_LINE_BYTES_MAX: usize = 1 << 20;

/// Reads a line of a log, and rewrites it if necessary. A byte that is not UTF-8 becomes the text `\xff`.
pub fn parse_line(line: &[u8]) -> Result<Document> {
    Document::from_json_slice(line).or_else(|error| {
        if line.len() > REWRITTEN_LINE_BYTES_MAX {
            return Err(error);
        }
        let text = escape_invalid_bytes(line, r"\\x");
        let json = rewrite_json(text.as_bytes(), &|json| Document::from_json(json).is_ok());
        json.and_then(|json| Document::from_json(&json).ok()).ok_or(error)
    })
}

/// Replaces each byte that is not UTF-8 by `prefix` and two hexadecimal digits.
pub fn escape_invalid_bytes(bytes: &[u8], prefix: &str) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("{prefix}{byte:02x}")));
    }
    text
}

/// The JSON to store for `text`. `is_valid` decides whether a small document can be stored as it is. Returns `None` if
/// `text` is not a JSON object.
pub fn rewrite_json(text: &[u8], is_valid: &dyn Fn(&str) -> bool) -> Option<String> {
    let text = escape_lone_surrogates(std::str::from_utf8(text).ok()?);
    rewrite_object(text.trim(), 1, is_valid)
}

fn rewrite_value(raw: &str, depth: usize, is_valid: &dyn Fn(&str) -> bool) -> Option<String> {
    let is_storable = || is_valid(&format!("{{\"v\":{raw}}}"));
    let has_reserved_name = || {
        let inner = raw[1..].trim_start().trim_start_matches('"');
        RESERVED_NAMES
            .iter()
            .any(|name| inner.strip_prefix(name).is_some_and(|it| it.starts_with('"')))
    };
    match raw.as_bytes().first()? {
        b'{' if has_reserved_name() && is_storable() => Some(raw.to_owned()),
        b'{' if depth < DOCUMENT_DEPTH_MAX => rewrite_object(raw, depth + 1, is_valid),
        b'[' if depth < DOCUMENT_DEPTH_MAX => {
            let items: Vec<&RawValue> = serde_json::from_str(raw).ok()?;
            rewrite_array(items.into_iter().map(RawValue::get), depth + 1, is_valid)
        }
        b'"' => Some(raw.to_owned()),
        first if !b"{[".contains(first) && is_storable() => Some(raw.to_owned()),
        _ => serde_json::to_string(raw).ok(),
    }
}

fn rewrite_array<'t>(
    items: impl Iterator<Item = &'t str>,
    depth: usize,
    is_valid: &dyn Fn(&str) -> bool,
) -> Option<String> {
    let items: Option<Vec<_>> = items.map(|item| rewrite_value(item, depth, is_valid)).collect();
    Some(format!("[{}]", items?.join(",")))
}

fn rewrite_object(raw: &str, depth: usize, is_valid: &dyn Fn(&str) -> bool) -> Option<String> {
    let Entries(entries) = serde_json::from_str(raw).ok()?;
    let mut fields = Vec::with_capacity(entries.len());
    for (name, mut values) in entries {
        let mut seen = HashSet::new();
        values.retain(|value| seen.insert(*value));
        let json = match values[..] {
            [only] => rewrite_value(only, depth, is_valid)?,
            _ => rewrite_array(values.into_iter(), depth + 1, is_valid)?,
        };
        fields.push(format!("{}:{json}", serde_json::to_string(&name).ok()?));
    }
    Some(format!("{{{}}}", fields.join(",")))
}

/// Doubles the backslash of each surrogate that is not in a pair.
fn escape_lone_surrogates(text: &str) -> String {
    let utf16_unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(offset) = rest.find('\\') {
        out.push_str(&rest[..offset]);
        rest = &rest[offset..];
        let length = match (utf16_unit(rest), rest.get(6..).and_then(utf16_unit)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => 12,
            (Some(0xd800..0xe000), _) => {
                out.push('\\');
                6
            }
            _ => 1 + usize::from(rest[1..].starts_with('\\')),
        };
        out.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    out + rest
}

/// The values of each name of an object.
struct Entries<'t>(BTreeMap<String, Vec<&'t str>>);

impl<'t> Deserialize<'t> for Entries<'t> {
    fn deserialize<D: Deserializer<'t>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Entries(BTreeMap::new()))
    }
}

impl<'t> Visitor<'t> for Entries<'t> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            let name =
                if RESERVED_NAMES.contains(&name.as_str()) { format!("_{name}") } else { name };
            self.0.entry(name).or_default().push(value.get());
        }
        Ok(self)
    }
}
