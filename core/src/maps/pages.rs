//! The pages of a run file. The file is a B-tree that is written once, children before their parents. A page has 16
//! entries or children, so it is also four levels of the run's Merkle tree. `docs/internals/format/maps.md` has the
//! bytes.

use std::ops::Range;
use std::path::Path;

use super::{MapEntryBatch, MapEntryMeta};
use crate::disk::varint;
use crate::error::{Error, Result};
use crate::proof::Hash;
use crate::proof::answer::{Amount, Bound, MapDefinition, Sum, Totals};

/// The levels of the Merkle tree in one page.
pub const MERKLE_LEVELS_PER_PAGE: u8 = 4;
/// The entries or children of a full page.
pub const ITEMS_PER_PAGE: usize = 1 << MERKLE_LEVELS_PER_PAGE;
/// The length and the checksum before each page.
pub const FRAME_HEADER_BYTES: usize = 8;
/// No page is longer. A value has at most 16 KiB.
pub const PAGE_BYTES_MAX: usize = 1 << 20;
/// The first byte of the footer. That of another page is its height.
pub const FOOTER_TAG: u8 = 0xff;

/// The reference to a page in its parent.
#[derive(Clone, Debug)]
pub struct PageHandle {
    /// The value and the position of its first entry.
    pub first_entry: Bound,
    /// Its bytes in the file, with its frame.
    pub file_range: Range<u64>,
    /// The root of its entries.
    pub hash: Hash,
}

fn checksum(offset: u64, content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&offset.to_le_bytes()), content).to_le_bytes()
}

/// Appends a page that `fill` writes. `out` begins at `offset` of the file. Returns the range of the page in the
/// file.
pub fn encode_page(
    out: &mut Vec<u8>,
    offset: u64,
    height: u8,
    fill: impl FnOnce(&mut Vec<u8>),
) -> Range<u64> {
    let start = out.len();
    out.extend([0; FRAME_HEADER_BYTES]);
    out.push(height);
    fill(out);
    let (frame, content) = out[start..].split_at_mut(FRAME_HEADER_BYTES);
    frame[..4].copy_from_slice(&(content.len() as u32).to_le_bytes());
    frame[4..].copy_from_slice(&checksum(offset + start as u64, content));
    offset + start as u64..offset + out.len() as u64
}

/// The length of the page with which `bytes` begin, with its frame.
pub fn framed_page_len(bytes: &[u8]) -> Option<usize> {
    let length = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    (length <= PAGE_BYTES_MAX).then_some(FRAME_HEADER_BYTES + length)
}

/// Checks the page `bytes`, which are at `offset` of `path`. Returns its height and the rest.
pub fn verify_page<'b>(bytes: &'b [u8], offset: u64, path: &Path) -> Result<(u8, &'b [u8])> {
    let content = bytes.get(FRAME_HEADER_BYTES..).filter(|content| {
        framed_page_len(bytes) == Some(bytes.len())
            && bytes[4..FRAME_HEADER_BYTES] == checksum(offset, content)
    });
    let (height, rest) =
        content.and_then(<[u8]>::split_first).ok_or_else(|| corrupt_page_error(path, offset))?;
    Ok((*height, rest))
}

/// The error for a page that cannot be read.
pub fn corrupt_page_error(path: &Path, offset: u64) -> Error {
    Error::corrupt(path, offset, "a page of the run does not match its checksum or its position")
}

/// Appends the entries `range` of `batch`. `totals_before` are the totals before them.
pub fn encode_entries(
    batch: &MapEntryBatch,
    range: Range<usize>,
    definition: &MapDefinition,
    totals_before: Totals,
    out: &mut Vec<u8>,
) {
    // Only maps of fields have totals.
    if !definition.is_key_map() {
        out.extend(totals_before.count.to_le_bytes());
        out.extend(totals_before.sum.to_bytes());
    }
    let mut previous_value: &[u8] = &[];
    for (entry, meta) in range.map(|index| batch.get(index)) {
        let shared_len = previous_value.iter().zip(entry.value).take_while(|(a, b)| a == b).count();
        varint::encode(out, shared_len as u64);
        put_length_prefixed(&entry.value[shared_len..], out);
        varint::encode(out, meta.seq);
        // The position is 0 unless the entry cancels a replaced record.
        varint::encode(out, meta.replaced_by << 1 | u64::from(meta.blinding.is_some()));
        out.extend(meta.blinding.iter().flatten());
        if definition.sum().is_some() {
            let Amount { digits, power } = meta.amount;
            let zigzag = (digits << 1 ^ digits >> 127) as u128;
            [zigzag as u64, (zigzag >> 64) as u64, power.into()]
                .into_iter()
                .for_each(|it| varint::encode(out, it));
        }
        out.extend(meta.chain_hash);
        previous_value = entry.value;
    }
}

/// Replaces `batch` by the entries of a page. Returns the totals before them.
pub fn decode_entries(
    mut input: &[u8],
    definition: &MapDefinition,
    batch: &mut MapEntryBatch,
) -> Option<Totals> {
    let input = &mut input;
    let mut totals_before = Totals::default();
    let mut previous_value_range = 0..0;
    if !definition.is_key_map() {
        totals_before = Totals {
            count: u64::from_le_bytes(take_array(input)?),
            sum: Sum::from_bytes(&take_array(input)?),
        };
    }
    batch.clear();
    while !input.is_empty() {
        let shared_len = usize::try_from(varint::decode_from(input)?)
            .ok()
            .filter(|it| *it <= previous_value_range.len())?;
        let start = batch.value_bytes.len();
        batch.value_bytes.extend_from_within(
            previous_value_range.start..previous_value_range.start + shared_len,
        );
        batch.value_bytes.extend_from_slice(take_length_prefixed(input)?);
        previous_value_range = start..batch.value_bytes.len();
        let seq = varint::decode_from(input)?;
        let replaced_by_and_flag = varint::decode_from(input)?;
        let mut meta =
            MapEntryMeta { seq, replaced_by: replaced_by_and_flag >> 1, ..MapEntryMeta::default() };
        if replaced_by_and_flag & 1 == 1 {
            meta.blinding = Some(take_array(input)?);
        }
        if definition.sum().is_some() {
            let zigzag = u128::from(varint::decode_from(input)?)
                | u128::from(varint::decode_from(input)?) << 64;
            let digits = (zigzag >> 1) as i128 ^ -((zigzag & 1) as i128);
            meta.amount = Amount { digits, power: varint::decode_from(input)?.try_into().ok()? };
        }
        meta.chain_hash = take_array(input)?;
        batch.finish_entry(start, meta);
    }
    (1..=ITEMS_PER_PAGE).contains(&batch.len()).then_some(totals_before)
}

/// Appends a child.
pub fn encode_child(child: &PageHandle, out: &mut Vec<u8>) {
    put_length_prefixed(&child.first_entry.bytes, out);
    [child.first_entry.seq, child.file_range.start, child.file_range.end - child.file_range.start]
        .into_iter()
        .for_each(|it| varint::encode(out, it));
    out.extend(child.hash);
}

/// Reads the next child.
pub fn decode_child(input: &mut &[u8]) -> Option<PageHandle> {
    let first =
        Bound { bytes: take_length_prefixed(input)?.to_vec(), seq: varint::decode_from(input)? };
    let start = varint::decode_from(input)?;
    let length = varint::decode_from(input)?;
    let end = start.checked_add(length).filter(|_| length <= PAGE_BYTES_MAX as u64)?;
    Some(PageHandle { first_entry: first, file_range: start..end, hash: take_array(input)? })
}

/// Appends bytes after their length.
pub fn put_length_prefixed(bytes: &[u8], out: &mut Vec<u8>) {
    varint::encode(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Reads what [`put_length_prefixed`] has written.
pub fn take_length_prefixed<'b>(input: &mut &'b [u8]) -> Option<&'b [u8]> {
    let length = usize::try_from(varint::decode_from(input)?).ok()?;
    input.split_off(..length)
}

/// Reads `N` bytes.
pub fn take_array<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}
