//! Decodes canonical bytes into values, as a whole or at one path. The bytes were validated when
//! they were stored. If they have changed since, the result is `corrupt`, never a panic.

use std::borrow::Cow;
use std::cmp::Ordering;

use minicbor::Decoder;
use minicbor::data::Type;
use minicbor::decode::Error as Malformed;

use super::fields::reached::PathValues;
use super::{Object, Route, Timestamp, Unescaped, Value};
use crate::error::{Code, Error, Result};
use crate::limits::DOCUMENT_DEPTH_MAX;

// Major types of RFC 8949, section 3.1.
const MAJOR_BYTES: u8 = 2;
const MAJOR_TEXT: u8 = 3;
const MAJOR_ARRAY: u8 = 4;
const MAJOR_MAP: u8 = 5;
const MAJOR_TAG: u8 = 6;

pub(super) fn decode_object(bytes: &[u8]) -> Result<Object> {
    let mut decoder = Decoder::new(bytes);
    let object = read_object(&mut decoder, 1).map_err(corrupt_error)?;
    if decoder.position() != bytes.len() {
        return Err(corrupt_error(Malformed::message("bytes after the document")));
    }
    Ok(object)
}

/// The top-level fields whose names `is_wanted` accepts. The others are skipped without a check.
pub(super) fn decode_fields(mut rest: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Result<Object> {
    let (MAJOR_MAP, count) = take_head(&mut rest).map_err(truncated_error)? else {
        return Err(truncated_error(Truncated));
    };
    let mut object = Object::new();
    for _ in 0..count {
        let mut field_decoder = Decoder::new(rest);
        let (_, length) = take_head(&mut rest).map_err(truncated_error)?;
        if is_wanted(take_bytes(&mut rest, length).map_err(truncated_error)?) {
            read_field(&mut field_decoder, &mut object, 1).map_err(corrupt_error)?;
        }
        skip_item(&mut rest).map_err(truncated_error)?;
    }
    Ok(object)
}

/// Sets each of `values` to the top-level field with the name at the same index, or to null. `names` are in canonical
/// order, so one walk finds all. A text reuses the memory of the text that it replaces.
pub(super) fn read_named_fields(
    mut rest: &[u8],
    names: &[String],
    values: &mut [Value],
) -> Result<()> {
    let (MAJOR_MAP, count) = take_head(&mut rest).map_err(truncated_error)? else {
        return Err(truncated_error(Truncated));
    };
    let mut name_index = 0;
    for _ in 0..count {
        if name_index == names.len() {
            break;
        }
        let (MAJOR_TEXT, length) = take_head(&mut rest).map_err(truncated_error)? else {
            return Err(truncated_error(Truncated));
        };
        let name = take_bytes(&mut rest, length).map_err(truncated_error)?;
        let value = rest;
        skip_item(&mut rest).map_err(truncated_error)?;
        while let Some(target_name) = names.get(name_index).map(String::as_bytes) {
            match target_name.len().cmp(&name.len()).then_with(|| target_name.iter().cmp(name)) {
                Ordering::Less => values[name_index] = Value::Null,
                Ordering::Equal => read_into(value, &mut values[name_index])?,
                Ordering::Greater => break,
            }
            name_index += 1;
        }
    }
    values[name_index..].fill(Value::Null);
    Ok(())
}

/// Replaces `value` by the top-level value at the start of `bytes`.
#[inline]
fn read_into(bytes: &[u8], value: &mut Value) -> Result<()> {
    let mut rest = bytes;
    match (take_head(&mut rest).map_err(truncated_error)?, value) {
        ((MAJOR_TEXT, length), Value::String(text)) => {
            let text_bytes = take_bytes(&mut rest, length).map_err(truncated_error)?;
            text.clear();
            text.push_str(std::str::from_utf8(text_bytes).map_err(not_utf8_error)?);
        }
        (_, value) => *value = read_value(&mut Decoder::new(bytes), 1).map_err(corrupt_error)?,
    }
    Ok(())
}

/// The value at the dotted `path`. Nothing else is decoded.
pub(super) fn value_at_path(bytes: &[u8], path: &str) -> Result<Option<Value>> {
    let Some((value, depth)) = find_value(bytes, path).map_err(truncated_error)? else {
        return Ok(None);
    };
    read_value(&mut Decoder::new(value), depth).map(Some).map_err(corrupt_error)
}

/// The values at the end of `route` in an object at nesting level `depth`; `None` if all are null. Nothing
/// else is decoded. A route is the part of a dotted path that is left to follow.
#[inline]
pub(super) fn values_at(
    bytes: &[u8],
    route: Route<'_>,
    depth: usize,
) -> Result<Option<PathValues<'static>>> {
    let mut visit = |value: &[u8], depth: usize, rest: Option<Route<'_>>| match rest {
        None => match read_value(&mut Decoder::new(value), depth) {
            Ok(value) => (!value.is_null()).then_some(Ok(PathValues::One(Cow::Owned(value)))),
            Err(error) => Some(Err(corrupt_error(error))),
        },
        Some(rest) => values_in_array(value, rest, depth + 1).map(|(_, found)| found).transpose(),
    };
    search_object(bytes, route, depth, &mut visit).map_err(truncated_error)?.transpose()
}

/// If `path`, cut at every dot, leads through an array and reaches one value in each of its objects: the length of the
/// array's path, and these values.
pub(super) fn values_in_one_array(
    bytes: &[u8],
    path: &str,
) -> Result<Option<(usize, PathValues<'static>)>> {
    let mut visit =
        |value, depth, rest: Option<Route<'_>>| Some((value, depth, rest?.text().len()));
    let found = search_object(bytes, Route::split_at_every_dot(path), 1, &mut visit)
        .map_err(truncated_error)?;
    let Some((array, depth, remaining_path_len)) = found else { return Ok(None) };
    let inner_path_start = path.len() - remaining_path_len;
    let (object_count, found) =
        values_in_array(array, Route::from_literal_path(&path[inner_path_start..]), depth + 1)?;
    Ok(found
        .filter(|found| found.values().len() == object_count)
        .map(|found| (inner_path_start - 1, found)))
}

/// The number of objects in the array at the start of `rest`, and their values.
fn values_in_array(
    mut rest: &[u8],
    route: Route<'_>,
    depth: usize,
) -> Result<(usize, Option<PathValues<'static>>)> {
    check_depth(depth).map_err(corrupt_error)?;
    let (_, count) = take_head(&mut rest).map_err(truncated_error)?;
    let mut object_count = 0;
    let mut values = Vec::with_capacity(count.min(16) as usize);
    for remaining in (0..count).rev() {
        if rest.first().is_some_and(|head| head >> 5 == MAJOR_MAP) {
            object_count += 1;
            values_at(rest, route, depth + 1)?
                .unwrap_or(PathValues::MISSING)
                .append_to(&mut values);
        }
        if remaining > 0 {
            skip_item(&mut rest).map_err(truncated_error)?;
        }
    }
    Ok((object_count, PathValues::from_array_values(values)))
}

/// The text at the dotted `path`, without a copy; `None` if the value has another type.
pub(super) fn text_at_path<'b>(bytes: &'b [u8], path: &str) -> Result<Option<&'b str>> {
    let text = find_text_or_binary(bytes, path, MAJOR_TEXT)
        .map_err(truncated_error)?
        .map(std::str::from_utf8);
    text.transpose().map_err(not_utf8_error)
}

/// Takes one value at nesting level `depth`, and passes its texts to `is_match` until it returns true.
pub(super) fn any_text_matches(
    rest: &mut &[u8],
    depth: usize,
    includes_numbers: bool,
    is_match: &mut impl FnMut(&str) -> bool,
) -> Result<bool> {
    let item_start = *rest;
    match take_head(rest).map_err(truncated_error)? {
        (MAJOR_TEXT, length) => {
            let text = take_bytes(rest, length).map_err(truncated_error)?;
            return Ok(is_match(std::str::from_utf8(text).map_err(not_utf8_error)?));
        }
        (major @ (MAJOR_ARRAY | MAJOR_MAP), count) => {
            check_depth(depth).map_err(corrupt_error)?;
            for _ in 0..count {
                if major == MAJOR_MAP {
                    skip_item(rest).map_err(truncated_error)?;
                }
                if any_text_matches(rest, depth + 1, includes_numbers, is_match)? {
                    return Ok(true);
                }
            }
        }
        (major, _) => {
            *rest = item_start;
            skip_item(rest).map_err(truncated_error)?;
            if includes_numbers && !matches!(major, MAJOR_BYTES | MAJOR_TAG) {
                return Ok(
                    match read_value(&mut Decoder::new(item_start), depth).map_err(corrupt_error)? {
                        Value::Int(number) => is_match(&number.to_string()),
                        Value::Float(number) => is_match(&number.to_string()),
                        _ => false,
                    },
                );
            }
        }
    }
    Ok(false)
}

fn not_utf8_error(_: std::str::Utf8Error) -> Error {
    corrupt_error(Malformed::message("a text is not UTF-8"))
}

/// The binary value at the dotted `path`, without a copy; `None` if the value has another type.
pub(super) fn binary_at_path<'b>(bytes: &'b [u8], path: &str) -> Result<Option<&'b [u8]>> {
    find_text_or_binary(bytes, path, MAJOR_BYTES).map_err(truncated_error)
}

#[inline(always)]
fn find_text_or_binary<'b>(
    bytes: &'b [u8],
    path: &str,
    expected_major: u8,
) -> Result<Option<&'b [u8]>, Truncated> {
    let Some((mut value, _)) = find_value(bytes, path)? else { return Ok(None) };
    match take_head(&mut value)? {
        (major, length) if major == expected_major => take_bytes(&mut value, length).map(Some),
        _ => Ok(None),
    }
}

/// An item ends after the bytes, or its head is invalid.
struct Truncated;

fn truncated_error(_: Truncated) -> Error {
    corrupt_error(Malformed::message("a field is cut off or has an indefinite length"))
}

/// Finds the value at the dotted `path`. Returns the bytes from its start on, and the nesting level
/// of its object.
#[inline(always)]
fn find_value<'b>(bytes: &'b [u8], path: &str) -> Result<Option<(&'b [u8], usize)>, Truncated> {
    let mut accept_at_path_end = |value: &'b [u8], depth: usize, rest: Option<Route<'_>>| {
        rest.is_none().then_some((value, depth))
    };
    if let Some(found) =
        search_object(bytes, Route::from_literal_path(path), 1, &mut accept_at_path_end)?
    {
        return Ok(Some(found));
    }
    // If the path has backslash escapes, try it again without them.
    match Unescaped::from_escaped_path(path) {
        Some(unescaped) => search_object(bytes, unescaped.route(), 1, &mut accept_at_path_end),
        None => Ok(None),
    }
}

/// Searches the object at the start of `rest`, which has the nesting level `depth`. Calls `visit` for the values at
/// the end of `route` and for the arrays on the way, until it returns something.
///
/// Queries call this for every record, so names are compared as bytes, and skipped values are not checked. Fields are
/// in canonical order, so shorter names come first, and the search stops at the first name that is greater than the
/// route.
#[inline]
fn search_object<'b, 'p, T>(
    mut rest: &'b [u8],
    route: Route<'p>,
    depth: usize,
    visit: &mut impl FnMut(&'b [u8], usize, Option<Route<'p>>) -> Option<T>,
) -> Result<Option<T>, Truncated> {
    let (MAJOR_MAP, count) = take_head(&mut rest)? else { return Ok(None) };
    let route_bytes = route.text().as_bytes();
    for _ in 0..count {
        let (major, length) = take_head(&mut rest)?;
        let name = take_bytes(&mut rest, length)?;
        if major != MAJOR_TEXT {
            return Err(Truncated);
        }
        if name.len() >= route_bytes.len() {
            // Names are short, and most differ in their first byte. So a loop is faster than a call.
            match name.len().cmp(&route_bytes.len()).then_with(|| name.iter().cmp(route_bytes)) {
                Ordering::Equal if route.allows_name(name) => return Ok(visit(rest, depth, None)),
                Ordering::Greater => break,
                _ => {}
            }
        } else if let Some(inner_route) = route.descend_into(name) {
            let found = match rest.first().map(|head| head >> 5) {
                Some(MAJOR_ARRAY) => visit(rest, depth, Some(inner_route)),
                _ if depth < DOCUMENT_DEPTH_MAX => {
                    search_object(rest, inner_route, depth + 1, visit)?
                }
                _ => None,
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        skip_item(&mut rest)?;
    }
    Ok(None)
}

/// Skips one item and all items in it.
#[inline(always)]
fn skip_item(rest: &mut &[u8]) -> Result<(), Truncated> {
    let mut remaining_items = 1u64;
    while remaining_items > 0 {
        remaining_items -= 1;
        let (major, argument) = take_head(rest)?;
        match major {
            MAJOR_BYTES | MAJOR_TEXT => {
                take_bytes(rest, argument)?;
            }
            MAJOR_ARRAY => remaining_items = remaining_items.saturating_add(argument),
            MAJOR_MAP => {
                remaining_items = remaining_items.saturating_add(argument.saturating_mul(2))
            }
            MAJOR_TAG => remaining_items += 1,
            _ => {}
        }
    }
    Ok(())
}

/// Takes the head of an item: its major type and its argument, such as a length or a number.
#[inline]
fn take_head(rest: &mut &[u8]) -> Result<(u8, u64), Truncated> {
    let (&initial_byte, after) = rest.split_first().ok_or(Truncated)?;
    *rest = after;
    let major = initial_byte >> 5;
    let additional_info = initial_byte & 31;
    let length = match additional_info {
        0..24 => return Ok((major, u64::from(additional_info))),
        24..28 => 1u64 << (additional_info - 24),
        _ => return Err(Truncated),
    };
    let next_eight_bytes = after.first_chunk();
    let argument = take_bytes(rest, length)?;
    Ok(match next_eight_bytes {
        Some(word) => (major, u64::from_be_bytes(*word) >> (64 - 8 * length)),
        None => (major, argument.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))),
    })
}

#[inline]
fn take_bytes<'b>(rest: &mut &'b [u8], length: u64) -> Result<&'b [u8], Truncated> {
    let length = usize::try_from(length).map_err(|_| Truncated)?;
    let (taken, after) = rest.split_at_checked(length).ok_or(Truncated)?;
    *rest = after;
    Ok(taken)
}

/// Reads a value in a container at nesting level `depth`.
fn read_value(decoder: &mut Decoder<'_>, depth: usize) -> Result<Value, Malformed> {
    Ok(match decoder.datatype()? {
        Type::Null => {
            decoder.null()?;
            Value::Null
        }
        Type::Bool => Value::Bool(decoder.bool()?),
        Type::F16 | Type::F32 | Type::F64 => Value::Float(decoder.f64()?),
        Type::String => Value::String(decoder.str()?.to_owned()),
        Type::Bytes => Value::Binary(decoder.bytes()?.to_owned()),
        Type::Tag => Value::Timestamp(read_timestamp(decoder)?),
        Type::Array => Value::Array(read_array(decoder, depth + 1)?),
        Type::Map => Value::Object(read_object(decoder, depth + 1)?),
        _ => Value::Int(decoder.i64()?),
    })
}

fn read_array(decoder: &mut Decoder<'_>, depth: usize) -> Result<Vec<Value>, Malformed> {
    check_depth(depth)?;
    let count = definite_len(decoder.array()?)?;
    let mut items = Vec::with_capacity(bounded_capacity(decoder, count, 1));
    for _ in 0..count {
        items.push(read_value(decoder, depth)?);
    }
    Ok(items)
}

fn read_object(decoder: &mut Decoder<'_>, depth: usize) -> Result<Object, Malformed> {
    check_depth(depth)?;
    let count = definite_len(decoder.map()?)?;
    let mut object = Object::with_capacity(bounded_capacity(decoder, count, 2));
    for _ in 0..count {
        read_field(decoder, &mut object, depth)?;
    }
    Ok(object)
}

/// Appends the next field to `object`, which is at nesting level `depth`.
#[inline]
fn read_field(
    decoder: &mut Decoder<'_>,
    object: &mut Object,
    depth: usize,
) -> Result<(), Malformed> {
    let name = decoder.str()?;
    let value = read_value(decoder, depth)?;
    // `push` returns false if the name does not follow the previous one in canonical order.
    if object.push(name, value) { Ok(()) } else { Err(Malformed::message("fields out of order")) }
}

/// Reads the tag, the map of two entries, and its parts in their fixed order.
pub(super) fn read_timestamp(decoder: &mut Decoder<'_>) -> Result<Timestamp, Malformed> {
    decoder.tag()?;
    decoder.map()?;
    decoder.i64()?;
    let seconds = decoder.i64()?;
    decoder.i64()?;
    let micros = decoder.i64()?;
    Timestamp::from_seconds_and_micros(seconds, micros)
        .ok_or_else(|| Malformed::message("a time outside the years 0 to 9999"))
}

pub(super) fn definite_len(length: Option<u64>) -> Result<u64, Malformed> {
    length.ok_or_else(|| Malformed::message("an indefinite length"))
}

pub(super) fn check_depth(depth: usize) -> Result<(), Malformed> {
    if depth > DOCUMENT_DEPTH_MAX { Err(Malformed::message("nested too deep")) } else { Ok(()) }
}

/// The capacity for `count` items, limited by the remaining bytes and to 1,024 items, so that a
/// wrong count cannot cause a large allocation.
fn bounded_capacity(decoder: &Decoder<'_>, count: u64, item_bytes_min: usize) -> usize {
    let remaining = (decoder.input().len() - decoder.position()) / item_bytes_min;
    usize::try_from(count).unwrap_or(usize::MAX).min(remaining).min(1024)
}

pub(super) fn corrupt_error(error: Malformed) -> Error {
    Error::new(Code::Corrupt, format!("the stored document is not canonical: {error}"))
}
