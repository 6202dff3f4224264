//! Reading the fields of table files. Each function checks its bounds, and never panics. Those that a lookup calls per
//! entry are inlined, because measurements showed twice as many instructions when results are passed through memory.

use super::{MalformedTable, ParseResult};
use crate::disk::varint;

const TRUNCATED_NUMBER_ERROR: MalformedTable =
    MalformedTable("a number is cut off or longer than 64 bits");

/// Reads the varint at `*offset` and advances `*offset` past it.
#[inline(always)]
pub(crate) fn get_varint(bytes: &[u8], offset: &mut usize) -> ParseResult<u64> {
    varint::decode_at(bytes, offset).ok_or(TRUNCATED_NUMBER_ERROR)
}

/// Reads `count` bytes at `*offset` and advances `*offset` past them.
#[inline(always)]
pub(crate) fn get_slice<'a>(
    bytes: &'a [u8],
    offset: &mut usize,
    count: u64,
) -> ParseResult<&'a [u8]> {
    let truncated_error = MalformedTable("a length points past the end");
    let end = usize::try_from(count)
        .ok()
        .and_then(|count| offset.checked_add(count))
        .ok_or(truncated_error)?;
    let slice = bytes.get(*offset..end).ok_or(truncated_error)?;
    *offset = end;
    Ok(slice)
}

/// Reads a little-endian `u32` at `offset`.
#[inline]
pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> ParseResult<u32> {
    let end = offset.checked_add(4).ok_or(TRUNCATED_NUMBER_ERROR)?;
    let slice = bytes.get(offset..end).ok_or(TRUNCATED_NUMBER_ERROR)?;
    Ok(u32::from_le_bytes(slice.try_into().expect("four bytes")))
}

/// Reads a little-endian `u64` at `offset`.
#[inline]
pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> ParseResult<u64> {
    let end = offset.checked_add(8).ok_or(TRUNCATED_NUMBER_ERROR)?;
    let slice = bytes.get(offset..end).ok_or(TRUNCATED_NUMBER_ERROR)?;
    Ok(u64::from_le_bytes(slice.try_into().expect("eight bytes")))
}
