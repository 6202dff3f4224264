//! The pages of a run file. The file is a B-tree that is written once, children before their parents. A page has 16
//! entries or children, so it is also four levels of the run's Merkle tree. `docs/internals/format/maps.md` has the
//! bytes.

use std::ops::Range;
use std::path::Path;

use super::{Batch, Facts};
use crate::disk::varint;
use crate::error::{Error, Result};
use crate::proof::Hash;
use crate::proof::answer::{Amount, Bound, Definition, Sum, Totals};

/// The levels of the Merkle tree in one page.
pub const PAGE_LEVELS: u8 = 4;
/// The entries or children of a full page.
pub const PAGE_ITEMS: usize = 1 << PAGE_LEVELS;
/// The length and the checksum before each page.
pub const FRAME_BYTES: usize = 8;
/// No page is longer. A value has at most 16 KiB.
pub const PAGE_BYTES_MAX: usize = 1 << 20;
/// The first byte of the footer. That of another page is its height.
pub const FOOTER: u8 = 0xff;

/// The reference to a page in its parent.
#[derive(Clone, Debug)]
pub struct Child {
    /// The value and the position of its first entry.
    pub first: Bound,
    /// Its bytes in the file, with its frame.
    pub place: Range<u64>,
    /// The root of its entries.
    pub hash: Hash,
}

fn checksum(offset: u64, content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&offset.to_le_bytes()), content).to_le_bytes()
}

/// Appends a page that `fill` writes. `out` begins at `offset` of the file. Returns the range of the page in the
/// file.
pub fn frame(
    out: &mut Vec<u8>,
    offset: u64,
    height: u8,
    fill: impl FnOnce(&mut Vec<u8>),
) -> Range<u64> {
    let start = out.len();
    out.extend([0; FRAME_BYTES]);
    out.push(height);
    fill(out);
    let (frame, content) = out[start..].split_at_mut(FRAME_BYTES);
    frame[..4].copy_from_slice(&(content.len() as u32).to_le_bytes());
    frame[4..].copy_from_slice(&checksum(offset + start as u64, content));
    offset + start as u64..offset + out.len() as u64
}

/// The length of the page with which `bytes` begin, with its frame.
pub fn framed_bytes(bytes: &[u8]) -> Option<usize> {
    let length = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    (length <= PAGE_BYTES_MAX).then_some(FRAME_BYTES + length)
}

/// Checks the page `bytes`, which are at `offset` of `path`. Returns its height and the rest.
pub fn open<'b>(bytes: &'b [u8], offset: u64, path: &Path) -> Result<(u8, &'b [u8])> {
    let content = bytes.get(FRAME_BYTES..).filter(|content| {
        framed_bytes(bytes) == Some(bytes.len())
            && bytes[4..FRAME_BYTES] == checksum(offset, content)
    });
    let (height, rest) =
        content.and_then(<[u8]>::split_first).ok_or_else(|| damaged(path, offset))?;
    Ok((*height, rest))
}

/// The error for a page that cannot be read.
pub fn damaged(path: &Path, offset: u64) -> Error {
    Error::corrupt(path, offset, "a page of the run does not match its checksum or its position")
}

/// Appends the entries `range` of `batch`. `before` are the totals before them.
pub fn put_entries(
    batch: &Batch,
    range: Range<usize>,
    (definition, before): (&Definition, Totals),
    out: &mut Vec<u8>,
) {
    if !definition.is_of_keys() {
        out.extend(before.count.to_le_bytes());
        out.extend(before.sum.to_bytes());
    }
    let mut last: &[u8] = &[];
    for (entry, facts) in range.map(|at| batch.get(at)) {
        let shared = last.iter().zip(entry.value).take_while(|(a, b)| a == b).count();
        varint::put(out, shared as u64);
        put_bytes(&entry.value[shared..], out);
        varint::put(out, facts.seq);
        varint::put(out, facts.by << 1 | u64::from(facts.blind.is_some()));
        out.extend(facts.blind.iter().flatten());
        if definition.sum().is_some() {
            let Amount { digits, power } = facts.amount;
            let folded = (digits << 1 ^ digits >> 127) as u128;
            [folded as u64, (folded >> 64) as u64, power.into()]
                .into_iter()
                .for_each(|it| varint::put(out, it));
        }
        out.extend(facts.chain);
        last = entry.value;
    }
}

/// Replaces `batch` by the entries of a page. Returns the totals before them.
pub fn take_entries(mut from: &[u8], definition: &Definition, batch: &mut Batch) -> Option<Totals> {
    let from = &mut from;
    let mut before = Totals::default();
    let mut last = 0..0;
    if !definition.is_of_keys() {
        before =
            Totals { count: u64::from_le_bytes(take(from)?), sum: Sum::from_bytes(&take(from)?) };
    }
    batch.clear();
    while !from.is_empty() {
        let shared = usize::try_from(varint::take(from)?).ok().filter(|it| *it <= last.len())?;
        let start = batch.bytes.len();
        batch.bytes.extend_from_within(last.start..last.start + shared);
        batch.bytes.extend_from_slice(take_bytes(from)?);
        last = start..batch.bytes.len();
        let seq = varint::take(from)?;
        let marked = varint::take(from)?;
        let mut facts = Facts { seq, by: marked >> 1, ..Facts::default() };
        if marked & 1 == 1 {
            facts.blind = Some(take(from)?);
        }
        if definition.sum().is_some() {
            let folded = u128::from(varint::take(from)?) | u128::from(varint::take(from)?) << 64;
            let digits = (folded >> 1) as i128 ^ -((folded & 1) as i128);
            facts.amount = Amount { digits, power: varint::take(from)?.try_into().ok()? };
        }
        facts.chain = take(from)?;
        batch.end_entry(start, facts);
    }
    (1..=PAGE_ITEMS).contains(&batch.len()).then_some(before)
}

/// Appends a child.
pub fn put_child(child: &Child, out: &mut Vec<u8>) {
    put_bytes(&child.first.bytes, out);
    [child.first.seq, child.place.start, child.place.end - child.place.start]
        .into_iter()
        .for_each(|it| varint::put(out, it));
    out.extend(child.hash);
}

/// Reads the next child.
pub fn take_child(from: &mut &[u8]) -> Option<Child> {
    let first = Bound { bytes: take_bytes(from)?.to_vec(), seq: varint::take(from)? };
    let start = varint::take(from)?;
    let length = varint::take(from)?;
    let end = start.checked_add(length).filter(|_| length <= PAGE_BYTES_MAX as u64)?;
    Some(Child { first, place: start..end, hash: take(from)? })
}

/// Appends bytes after their length.
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    varint::put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Reads what [`put_bytes`] has written.
pub fn take_bytes<'b>(from: &mut &'b [u8]) -> Option<&'b [u8]> {
    let length = usize::try_from(varint::take(from)?).ok()?;
    from.split_off(..length)
}

/// Reads `N` bytes.
pub fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    from.split_off(..N)?.try_into().ok()
}
