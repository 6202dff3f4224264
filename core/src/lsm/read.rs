//! Reading the fields of table files. Each function checks its bounds, and never panics. Those that a lookup calls per
//! entry are inlined, because measurements showed twice as many instructions when results are passed through memory.

use super::{Malformed, Parsed};
use crate::disk::varint;

const CUT: Malformed = Malformed("a number is cut off or longer than 64 bits");

/// Reads the varint at `*offset` and advances `*offset` past it.
#[inline(always)]
pub(crate) fn get_varint(bytes: &[u8], at: &mut usize) -> Parsed<u64> {
    varint::get(bytes, at).ok_or(CUT)
}

/// Reads `count` bytes at `*offset` and advances `*offset` past them.
#[inline(always)]
pub(crate) fn get_slice<'a>(bytes: &'a [u8], at: &mut usize, count: u64) -> Parsed<&'a [u8]> {
    let cut = Malformed("a length points past the end");
    let end = usize::try_from(count).ok().and_then(|count| at.checked_add(count)).ok_or(cut)?;
    let slice = bytes.get(*at..end).ok_or(cut)?;
    *at = end;
    Ok(slice)
}

/// Reads a little-endian `u32` at `offset`.
#[inline]
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Parsed<u32> {
    let end = at.checked_add(4).ok_or(CUT)?;
    let slice = bytes.get(at..end).ok_or(CUT)?;
    Ok(u32::from_le_bytes(slice.try_into().expect("four bytes")))
}

/// Reads a little-endian `u64` at `offset`.
#[inline]
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Parsed<u64> {
    let end = at.checked_add(8).ok_or(CUT)?;
    let slice = bytes.get(at..end).ok_or(CUT)?;
    Ok(u64::from_le_bytes(slice.try_into().expect("eight bytes")))
}
