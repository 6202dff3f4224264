//! Resolves `$ref`. A reference is a JSON pointer (RFC 6901) in a URI fragment (RFC 3986). It must
//! refer to a schema, so that everything that applies to a document has been parsed and checked. A
//! chain of references must not lead back to its start without descending into the document.

use std::borrow::Cow;

use super::findings::{Findings, shorten};
use super::parse::Parts;
use super::part::{PartId, Place, Pointer, Step};
use crate::limits::{SCHEMA_DEPTH_MAX, VIOLATION_FOUND_CHARS_MAX};

/// Resolves every `$ref`. Invalid ones are reported and then treated as absent.
pub(super) fn resolve(parts: &mut Parts<'_>, faults: &mut Findings) {
    for at in 0..parts.list.len() {
        let Some(text) = parts.list[at].reference_text else { continue };
        match target(parts, text) {
            Ok(reference) => parts.list[at].reference = Some(reference),
            Err(expected) => faults.add(Pointer(&parts.list, at), "$ref", expected, quoted(text)),
        }
    }
    let mut is_first = true;
    loop {
        let walk = Walk::over(parts);
        let wrong: Vec<PartId> = (0..parts.list.len())
            .filter(|at| parts.list[*at].reference.is_some())
            .filter(|at| walk.returns[*at] || walk.height[*at] > SCHEMA_DEPTH_MAX)
            .collect();
        if !walk.has_circle && wrong.is_empty() {
            return;
        }
        for at in &wrong {
            if walk.returns[*at] {
                let expected = "a reference that does not lead back to itself";
                report(parts, *at, expected, faults);
            } else {
                let expected = format!("at most {SCHEMA_DEPTH_MAX} references in a row");
                report(parts, *at, &expected, faults);
            }
        }
        // The schema is already invalid. References are removed so that the next passes end and can
        // find further errors.
        for (at, part) in parts.list.iter_mut().enumerate() {
            if !is_first || walk.returns[at] || walk.height[at] > SCHEMA_DEPTH_MAX {
                part.reference = None;
            }
        }
        is_first = false;
    }
}

/// A walk along all references that stay at the same value: `$ref`, `allOf`, `anyOf`, `oneOf`,
/// `not`.
struct Walk {
    /// The length of the longest chain that starts at each subschema.
    height: Vec<usize>,
    /// Whether a subschema is on a cycle. If cycles share subschemas, at least one of them is found.
    returns: Vec<bool>,
    has_circle: bool,
}

impl Walk {
    fn over(parts: &Parts<'_>) -> Walk {
        let count = parts.list.len();
        let mut walk =
            Walk { height: vec![0; count], returns: vec![false; count], has_circle: false };
        // The position of each subschema on the current path, and whether it is finished.
        let mut place = vec![usize::MAX; count];
        let mut done = vec![false; count];
        for start in 0..count {
            if done[start] {
                continue;
            }
            let mut way = vec![(start, parts.list[start].in_place().collect::<Vec<PartId>>())];
            place[start] = 0;
            while let Some((at, open)) = way.last_mut() {
                let at = *at;
                let Some(next) = open.pop() else {
                    let below = parts.list[at].in_place().map(|next| walk.height[next] + 1);
                    walk.height[at] = below.max().unwrap_or(0);
                    place[at] = usize::MAX;
                    done[at] = true;
                    way.pop();
                    continue;
                };
                if place[next] != usize::MAX {
                    walk.has_circle = true;
                    way[place[next]..].iter().for_each(|(on, _)| walk.returns[*on] = true);
                } else if !done[next] {
                    place[next] = way.len();
                    way.push((next, parts.list[next].in_place().collect()));
                }
            }
        }
        walk
    }
}

fn report(parts: &Parts<'_>, at: PartId, expected: &str, faults: &mut Findings) {
    let text = parts.list[at].reference_text.unwrap_or_default();
    faults.add(Pointer(&parts.list, at), "$ref", expected, quoted(text));
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", shorten(text, VIOLATION_FOUND_CHARS_MAX - 2))
}

/// The subschema to which a reference refers, or a description of the expected text.
fn target(parts: &Parts<'_>, text: &str) -> Result<PartId, &'static str> {
    const LOCAL: &str = "a reference into this schema: # or #/ and a JSON pointer";
    const SYNTAX: &str = "a JSON pointer: ~ only in ~0 and ~1, % only before two hex digits of \
                          UTF-8";
    const PLACE: &str = "the location of a schema: $defs, definitions, properties or patternProperties \
                         and a name; allOf, anyOf, oneOf or prefixItems and an index; items, \
                         additionalProperties, propertyNames or not";
    let fragment = text.strip_prefix('#').ok_or(LOCAL)?;
    let pointer = percent_decoded(fragment).ok_or(SYNTAX)?;
    if pointer.is_empty() {
        return Ok(0);
    }
    let mut tokens = pointer.strip_prefix('/').ok_or(LOCAL)?.split('/');
    let mut at = 0;
    while let Some(keyword) = tokens.next() {
        let keyword = unescaped(keyword).ok_or(SYNTAX)?;
        let find = |words: &[&'static str]| words.iter().find(|word| **word == keyword).copied();
        if let Some(keyword) = find(&["items", "additionalProperties", "propertyNames", "not"]) {
            at = *parts.children.get(&Place::new(at, keyword, Step::Only)).ok_or(PLACE)?;
            continue;
        }
        let map = find(&["$defs", "definitions", "properties", "patternProperties"]);
        let array = find(&["allOf", "anyOf", "oneOf", "prefixItems"]);
        let name = unescaped(tokens.next().ok_or(PLACE)?).ok_or(SYNTAX)?;
        let place = match (map, array) {
            (Some(map), _) => Place::new(at, map, Step::Name(name.as_ref())),
            (_, Some(array)) => {
                Place::new(at, array, Step::Index(name.parse().map_err(|_| PLACE)?))
            }
            (None, None) => return Err(PLACE),
        };
        at = *parts.children.get(&place).ok_or(PLACE)?;
    }
    Ok(at)
}

fn percent_decoded(text: &str) -> Option<Cow<'_, str>> {
    if !text.contains('%') {
        return Some(Cow::Borrowed(text));
    }
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'%' => hex_digit(bytes.next()?)? << 4 | hex_digit(bytes.next()?)?,
            other => other,
        });
    }
    String::from_utf8(decoded).ok().map(Cow::Owned)
}

fn hex_digit(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}

fn unescaped(token: &str) -> Option<Cow<'_, str>> {
    if !token.contains('~') {
        return Some(Cow::Borrowed(token));
    }
    let mut pieces = token.split('~');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        text.push(match piece.as_bytes().first()? {
            b'0' => '~',
            b'1' => '/',
            _ => return None,
        });
        text.push_str(&piece[1..]);
    }
    Some(Cow::Owned(text))
}
