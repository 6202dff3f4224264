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
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;

pub(super) fn decode_object(bytes: &[u8]) -> Result<Object> {
    let mut decoder = Decoder::new(bytes);
    let object = read_object(&mut decoder, 1).map_err(corrupt)?;
    if decoder.position() != bytes.len() {
        return Err(corrupt(Malformed::message("bytes after the document")));
    }
    Ok(object)
}

/// The top-level fields whose names `is_wanted` accepts. The others are skipped without a check.
pub(super) fn decode_fields(mut rest: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Result<Object> {
    let (MAP, count) = take_head(&mut rest).map_err(truncated_error)? else {
        return Err(truncated_error(Truncated));
    };
    let mut object = Object::new();
    for _ in 0..count {
        let mut field = Decoder::new(rest);
        let (_, length) = take_head(&mut rest).map_err(truncated_error)?;
        if is_wanted(take(&mut rest, length).map_err(truncated_error)?) {
            read_field(&mut field, &mut object, 1).map_err(corrupt)?;
        }
        skip(&mut rest).map_err(truncated_error)?;
    }
    Ok(object)
}

/// Sets each of `values` to the top-level field with the name at the same index, or to null. `names` are in canonical
/// order, so one walk finds all. A text reuses the memory of the text that it replaces.
pub(super) fn read_named(mut rest: &[u8], names: &[String], values: &mut [Value]) -> Result<()> {
    let (MAP, count) = take_head(&mut rest).map_err(truncated_error)? else {
        return Err(truncated_error(Truncated));
    };
    let mut next = 0;
    for _ in 0..count {
        if next == names.len() {
            break;
        }
        let (TEXT, length) = take_head(&mut rest).map_err(truncated_error)? else {
            return Err(truncated_error(Truncated));
        };
        let name = take(&mut rest, length).map_err(truncated_error)?;
        let value = rest;
        skip(&mut rest).map_err(truncated_error)?;
        while let Some(target_name) = names.get(next).map(String::as_bytes) {
            match target_name.len().cmp(&name.len()).then_with(|| target_name.iter().cmp(name)) {
                Ordering::Less => values[next] = Value::Null,
                Ordering::Equal => read_into(value, &mut values[next])?,
                Ordering::Greater => break,
            }
            next += 1;
        }
    }
    values[next..].fill(Value::Null);
    Ok(())
}

/// Replaces `value` by the top-level value at the start of `bytes`.
#[inline]
fn read_into(bytes: &[u8], value: &mut Value) -> Result<()> {
    let mut rest = bytes;
    match (take_head(&mut rest).map_err(truncated_error)?, value) {
        ((TEXT, length), Value::String(text)) => {
            let found = take(&mut rest, length).map_err(truncated_error)?;
            text.clear();
            text.push_str(std::str::from_utf8(found).map_err(not_utf8)?);
        }
        (_, value) => *value = read_value(&mut Decoder::new(bytes), 1).map_err(corrupt)?,
    }
    Ok(())
}

/// The value at the dotted `path`. Nothing else is decoded.
pub(super) fn get(bytes: &[u8], path: &str) -> Result<Option<Value>> {
    let Some((value, depth)) = find(bytes, path).map_err(truncated_error)? else { return Ok(None) };
    read_value(&mut Decoder::new(value), depth).map(Some).map_err(corrupt)
}

/// The values at the end of `route` in an object at nesting level `depth`; `None` if all are null. Nothing else is
/// decoded.
#[inline]
pub(super) fn values_at(
    bytes: &[u8],
    route: Route<'_>,
    depth: usize,
) -> Result<Option<PathValues<'static>>> {
    let mut visit = |value: &[u8], depth: usize, rest: Option<Route<'_>>| match rest {
        None => match read_value(&mut Decoder::new(value), depth) {
            Ok(value) => (!value.is_null()).then_some(Ok(PathValues::One(Cow::Owned(value)))),
            Err(error) => Some(Err(corrupt(error))),
        },
        Some(rest) => values_in_array(value, rest, depth + 1).map(|(_, found)| found).transpose(),
    };
    search(bytes, route, depth, &mut visit).map_err(truncated_error)?.transpose()
}

/// If `path`, cut at every dot, leads through an array and reaches one value in each of its objects: the length of the
/// array's path, and these values.
pub(super) fn values_in_one_array(
    bytes: &[u8],
    path: &str,
) -> Result<Option<(usize, PathValues<'static>)>> {
    let mut visit =
        |value, depth, rest: Option<Route<'_>>| Some((value, depth, rest?.text().len()));
    let found =
        search(bytes, Route::cut_at_every_dot(path), 1, &mut visit).map_err(truncated_error)?;
    let Some((array, depth, rest)) = found else { return Ok(None) };
    let end = path.len() - rest;
    let (objects, found) = values_in_array(array, Route::as_written(&path[end..]), depth + 1)?;
    Ok(found.filter(|found| found.values().len() == objects).map(|found| (end - 1, found)))
}

/// The number of objects in the array at the start of `rest`, and their values.
fn values_in_array(
    mut rest: &[u8],
    route: Route<'_>,
    depth: usize,
) -> Result<(usize, Option<PathValues<'static>>)> {
    check_depth(depth).map_err(corrupt)?;
    let (_, count) = take_head(&mut rest).map_err(truncated_error)?;
    let mut objects = 0;
    let mut values = Vec::with_capacity(count.min(16) as usize);
    for remaining in (0..count).rev() {
        if rest.first().is_some_and(|head| head >> 5 == MAP) {
            objects += 1;
            values_at(rest, route, depth + 1)?
                .unwrap_or(PathValues::MISSING)
                .append_to(&mut values);
        }
        if remaining > 0 {
            skip(&mut rest).map_err(truncated_error)?;
        }
    }
    Ok((objects, PathValues::many(values)))
}

/// The text at the dotted `path`, without a copy; `None` if the value has another type.
pub(super) fn text<'b>(bytes: &'b [u8], path: &str) -> Result<Option<&'b str>> {
    let text = find_string(bytes, path, TEXT).map_err(truncated_error)?.map(std::str::from_utf8);
    text.transpose().map_err(not_utf8)
}

/// Takes one value at nesting level `depth`, and passes its texts to `is_match` until it returns true.
pub(super) fn any_text(
    rest: &mut &[u8],
    depth: usize,
    includes_numbers: bool,
    is_match: &mut impl FnMut(&str) -> bool,
) -> Result<bool> {
    let item_start = *rest;
    match take_head(rest).map_err(truncated_error)? {
        (TEXT, length) => {
            let text = take(rest, length).map_err(truncated_error)?;
            return Ok(is_match(std::str::from_utf8(text).map_err(not_utf8)?));
        }
        (major @ (ARRAY | MAP), count) => {
            check_depth(depth).map_err(corrupt)?;
            for _ in 0..count {
                if major == MAP {
                    skip(rest).map_err(truncated_error)?;
                }
                if any_text(rest, depth + 1, includes_numbers, is_match)? {
                    return Ok(true);
                }
            }
        }
        (major, _) => {
            *rest = item_start;
            skip(rest).map_err(truncated_error)?;
            if includes_numbers && !matches!(major, BYTES | TAG) {
                return Ok(
                    match read_value(&mut Decoder::new(item_start), depth).map_err(corrupt)? {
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

fn not_utf8(_: std::str::Utf8Error) -> Error {
    corrupt(Malformed::message("a text is not UTF-8"))
}

/// The binary value at the dotted `path`, without a copy; `None` if the value has another type.
pub(super) fn binary<'b>(bytes: &'b [u8], path: &str) -> Result<Option<&'b [u8]>> {
    find_string(bytes, path, BYTES).map_err(truncated_error)
}

#[inline(always)]
fn find_string<'b>(
    bytes: &'b [u8],
    path: &str,
    expected_major: u8,
) -> Result<Option<&'b [u8]>, Truncated> {
    let Some((mut value, _)) = find(bytes, path)? else { return Ok(None) };
    match take_head(&mut value)? {
        (major, length) if major == expected_major => take(&mut value, length).map(Some),
        _ => Ok(None),
    }
}

/// An item ends after the bytes, or its head is invalid.
struct Truncated;

fn truncated_error(_: Truncated) -> Error {
    corrupt(Malformed::message("a field is cut off or has an indefinite length"))
}

/// Finds the value at the dotted `path`. Returns the bytes from its start on, and the nesting level
/// of its object.
#[inline(always)]
fn find<'b>(bytes: &'b [u8], path: &str) -> Result<Option<(&'b [u8], usize)>, Truncated> {
    let mut at_end = |value: &'b [u8], depth: usize, rest: Option<Route<'_>>| {
        rest.is_none().then_some((value, depth))
    };
    if let Some(found) = search(bytes, Route::as_written(path), 1, &mut at_end)? {
        return Ok(Some(found));
    }
    match Unescaped::of(path) {
        Some(unescaped) => search(bytes, unescaped.route(), 1, &mut at_end),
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
fn search<'b, 'p, T>(
    mut rest: &'b [u8],
    route: Route<'p>,
    depth: usize,
    visit: &mut impl FnMut(&'b [u8], usize, Option<Route<'p>>) -> Option<T>,
) -> Result<Option<T>, Truncated> {
    let (MAP, count) = take_head(&mut rest)? else { return Ok(None) };
    let longest = route.text().as_bytes();
    for _ in 0..count {
        let (major, length) = take_head(&mut rest)?;
        let name = take(&mut rest, length)?;
        if major != TEXT {
            return Err(Truncated);
        }
        if name.len() >= longest.len() {
            // Names are short, and most differ in their first byte. So a loop is faster than a call.
            match name.len().cmp(&longest.len()).then_with(|| name.iter().cmp(longest)) {
                Ordering::Equal if route.allows(name) => return Ok(visit(rest, depth, None)),
                Ordering::Greater => break,
                _ => {}
            }
        } else if let Some(inner) = route.inside(name) {
            let found = match rest.first().map(|head| head >> 5) {
                Some(ARRAY) => visit(rest, depth, Some(inner)),
                _ if depth < DOCUMENT_DEPTH_MAX => search(rest, inner, depth + 1, visit)?,
                _ => None,
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        skip(&mut rest)?;
    }
    Ok(None)
}

/// Skips one item and all items in it.
#[inline(always)]
fn skip(rest: &mut &[u8]) -> Result<(), Truncated> {
    let mut items = 1u64;
    while items > 0 {
        items -= 1;
        let (major, argument) = take_head(rest)?;
        match major {
            BYTES | TEXT => {
                take(rest, argument)?;
            }
            ARRAY => items = items.saturating_add(argument),
            MAP => items = items.saturating_add(argument.saturating_mul(2)),
            TAG => items += 1,
            _ => {}
        }
    }
    Ok(())
}

/// Takes the head of an item: its major type and its argument, such as a length or a number.
#[inline]
fn take_head(rest: &mut &[u8]) -> Result<(u8, u64), Truncated> {
    let (&first, after) = rest.split_first().ok_or(Truncated)?;
    *rest = after;
    let major = first >> 5;
    let additional_info = first & 31;
    let length = match additional_info {
        0..24 => return Ok((major, u64::from(additional_info))),
        24..28 => 1u64 << (additional_info - 24),
        _ => return Err(Truncated),
    };
    let word = after.first_chunk();
    let argument = take(rest, length)?;
    Ok(match word {
        Some(word) => (major, u64::from_be_bytes(*word) >> (64 - 8 * length)),
        None => (major, argument.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))),
    })
}

#[inline]
fn take<'b>(rest: &mut &'b [u8], length: u64) -> Result<&'b [u8], Truncated> {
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
    let mut items = Vec::with_capacity(capacity(decoder, count, 1));
    for _ in 0..count {
        items.push(read_value(decoder, depth)?);
    }
    Ok(items)
}

fn read_object(decoder: &mut Decoder<'_>, depth: usize) -> Result<Object, Malformed> {
    check_depth(depth)?;
    let count = definite_len(decoder.map()?)?;
    let mut object = Object::with_capacity(capacity(decoder, count, 2));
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
fn capacity(decoder: &Decoder<'_>, count: u64, item_bytes_min: usize) -> usize {
    let remaining = (decoder.input().len() - decoder.position()) / item_bytes_min;
    usize::try_from(count).unwrap_or(usize::MAX).min(remaining).min(1024)
}

pub(super) fn corrupt(error: Malformed) -> Error {
    Error::new(Code::Corrupt, format!("the stored document is not canonical: {error}"))
}
