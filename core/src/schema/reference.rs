//! Resolves `$ref`. A reference is a JSON pointer (RFC 6901) in a URI fragment (RFC 3986). It must
//! refer to a schema, so that everything that applies to a document has been parsed and checked. A
//! chain of references must not lead back to its start without descending into the document.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use super::parse::Subschemas;
use super::subschema::{JsonPointer, PointerStep, SchemaLocation, SubschemaId};
use super::violations::{ViolationList, truncate_with_ellipsis};
use crate::limits::{SCHEMA_DEPTH_MAX, VIOLATION_FOUND_CHARS_MAX};
use crate::text::unhex;

/// Resolves every `$ref`. Invalid ones are reported and then treated as absent.
pub(super) fn resolve(subschemas: &mut Subschemas<'_>, violations: &mut ViolationList) {
    for id in 0..subschemas.list.len() {
        let Some(text) = subschemas.list[id].reference_text else { continue };
        match resolve_pointer(subschemas, text) {
            Ok(reference) => subschemas.list[id].reference = Some(reference),
            Err(expected) => {
                violations.add(JsonPointer(&subschemas.list, id), "$ref", expected, quoted(text))
            }
        }
    }
    let mut is_first_pass = true;
    loop {
        let cycles = CycleCheck::run(subschemas);
        let invalid: Vec<SubschemaId> = (0..subschemas.list.len())
            .filter(|id| subschemas.list[*id].reference.is_some())
            .filter(|id| cycles.is_on_cycle[*id] || cycles.chain_length[*id] > SCHEMA_DEPTH_MAX)
            .collect();
        if !cycles.has_cycle && invalid.is_empty() {
            return;
        }
        for id in &invalid {
            if cycles.is_on_cycle[*id] {
                let expected = "a reference that does not lead back to itself";
                report_invalid_reference(subschemas, *id, expected, violations);
            } else {
                let expected = format!("at most {SCHEMA_DEPTH_MAX} references in a row");
                report_invalid_reference(subschemas, *id, &expected, violations);
            }
        }
        // The schema is already invalid. References are removed so that the next passes end and can
        // find further errors.
        for (id, subschema) in subschemas.list.iter_mut().enumerate() {
            if !is_first_pass
                || cycles.is_on_cycle[id]
                || cycles.chain_length[id] > SCHEMA_DEPTH_MAX
            {
                subschema.reference = None;
            }
        }
        is_first_pass = false;
    }
}

/// A walk along all references that stay at the same value: `$ref`, `allOf`, `anyOf`, `oneOf`,
/// `not`.
struct CycleCheck {
    /// The length of the longest chain that starts at each subschema.
    chain_length: Vec<usize>,
    /// Whether a subschema is on a cycle. If cycles share subschemas, at least one of them is found.
    is_on_cycle: Vec<bool>,
    has_cycle: bool,
}

impl CycleCheck {
    fn run(subschemas: &Subschemas<'_>) -> CycleCheck {
        let count = subschemas.list.len();
        let mut cycles = CycleCheck {
            chain_length: vec![0; count],
            is_on_cycle: vec![false; count],
            has_cycle: false,
        };
        // The position of each subschema on the current path, or `usize::MAX` if it is not on it.
        let mut stack_index = vec![usize::MAX; count];
        let mut is_finished = vec![false; count];
        for start in 0..count {
            if is_finished[start] {
                continue;
            }
            let mut stack = vec![(
                start,
                subschemas.list[start].in_place_subschemas().collect::<Vec<SubschemaId>>(),
            )];
            stack_index[start] = 0;
            while let Some((id, unvisited)) = stack.last_mut() {
                let id = *id;
                let Some(next) = unvisited.pop() else {
                    let chain_lengths = subschemas.list[id]
                        .in_place_subschemas()
                        .map(|next| cycles.chain_length[next] + 1);
                    cycles.chain_length[id] = chain_lengths.max().unwrap_or(0);
                    stack_index[id] = usize::MAX;
                    is_finished[id] = true;
                    stack.pop();
                    continue;
                };
                if stack_index[next] != usize::MAX {
                    cycles.has_cycle = true;
                    stack[stack_index[next]..]
                        .iter()
                        .for_each(|(member, _)| cycles.is_on_cycle[*member] = true);
                } else if !is_finished[next] {
                    stack_index[next] = stack.len();
                    stack.push((next, subschemas.list[next].in_place_subschemas().collect()));
                }
            }
        }
        cycles
    }
}

fn report_invalid_reference(
    subschemas: &Subschemas<'_>,
    id: SubschemaId,
    expected: &str,
    violations: &mut ViolationList,
) {
    let text = subschemas.list[id].reference_text.unwrap_or_default();
    violations.add(JsonPointer(&subschemas.list, id), "$ref", expected, quoted(text));
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", truncate_with_ellipsis(text, VIOLATION_FOUND_CHARS_MAX - 2))
}

/// The subschema to which a reference refers, or a description of the expected text.
fn resolve_pointer(subschemas: &Subschemas<'_>, text: &str) -> Result<SubschemaId, &'static str> {
    const EXPECTED_LOCAL: &str = "a reference into this schema: # or #/ and a JSON pointer";
    const EXPECTED_SYNTAX: &str = "a JSON pointer: ~ only in ~0 and ~1, % only before two hex digits of \
                          UTF-8";
    const EXPECTED_LOCATION: &str = "the location of a schema: $defs, definitions, properties or patternProperties \
                         and a name; allOf, anyOf, oneOf or prefixItems and an index; items, \
                         additionalProperties, propertyNames or not";
    let fragment = text.strip_prefix('#').ok_or(EXPECTED_LOCAL)?;
    let pointer = percent_decoded(fragment).ok_or(EXPECTED_SYNTAX)?;
    if pointer.is_empty() {
        return Ok(0);
    }
    let mut tokens = pointer.strip_prefix('/').ok_or(EXPECTED_LOCAL)?.split('/');
    let mut id = 0;
    while let Some(keyword) = tokens.next() {
        let keyword = unescape_pointer_token(keyword).ok_or(EXPECTED_SYNTAX)?;
        let find_keyword =
            |words: &[&'static str]| words.iter().find(|word| **word == keyword).copied();
        if let Some(keyword) =
            find_keyword(&["items", "additionalProperties", "propertyNames", "not"])
        {
            id = *subschemas
                .ids_by_location
                .get(&SchemaLocation::new(id, keyword, PointerStep::SingleSchema))
                .ok_or(EXPECTED_LOCATION)?;
            continue;
        }
        let map_keyword =
            find_keyword(&["$defs", "definitions", "properties", "patternProperties"]);
        let array_keyword = find_keyword(&["allOf", "anyOf", "oneOf", "prefixItems"]);
        let name = unescape_pointer_token(tokens.next().ok_or(EXPECTED_LOCATION)?)
            .ok_or(EXPECTED_SYNTAX)?;
        let location = match (map_keyword, array_keyword) {
            (Some(map_keyword), _) => {
                SchemaLocation::new(id, map_keyword, PointerStep::Name(name.as_ref()))
            }
            (_, Some(array_keyword)) => SchemaLocation::new(
                id,
                array_keyword,
                PointerStep::Index(name.parse().map_err(|_| EXPECTED_LOCATION)?),
            ),
            (None, None) => return Err(EXPECTED_LOCATION),
        };
        id = *subschemas.ids_by_location.get(&location).ok_or(EXPECTED_LOCATION)?;
    }
    Ok(id)
}

/// Returns `None` for a `%` without two digits, which the library would keep, and if the result is not UTF-8.
fn percent_decoded(text: &str) -> Option<Cow<'_, str>> {
    let has_digits = text.split('%').skip(1).all(|rest| rest.get(..2).and_then(unhex).is_some());
    percent_decode_str(text).decode_utf8().ok().filter(|_| has_digits)
}

fn unescape_pointer_token(token: &str) -> Option<Cow<'_, str>> {
    if !token.contains('~') {
        return Some(Cow::Borrowed(token));
    }
    let mut segments = token.split('~');
    let mut text = segments.next()?.to_owned();
    for segment in segments {
        text.push(match segment.as_bytes().first()? {
            b'0' => '~',
            b'1' => '/',
            _ => return None,
        });
        text.push_str(&segment[1..]);
    }
    Some(Cow::Owned(text))
}
