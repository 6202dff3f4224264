//! The frame: one log entry as bytes. Its layout, checksum and limits are defined only here;
//! `docs/internals/format/log.md` describes the same format. The decoder checks every length before it
//! slices, and the checksum before it uses any other field. A group is a buffer of consecutive frames that
//! are written together.

use bytes::Bytes;

use super::WalPosition;
use super::cipher::{CIPHER_OVERHEAD_BYTES, SegmentCipher, check_encryption_flag};
use crate::disk::encryption::cipher::Nonce;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Result, check_limit};
use crate::limits::{BATCH_BYTES_MAX, REQUEST_ID_BYTES_MAX};

/// Bytes of a frame before its request id.
pub const FRAME_HEADER_BYTES: usize = 64;
/// The newest entry version that this build can apply. Frames name the lowest one that a reader needs.
pub const SUPPORTED_ENTRY_VERSION_MAX: u8 = 2;
/// The largest payload: a batch of documents of maximal size, plus the keys and salts of its
/// records.
pub const PAYLOAD_BYTES_MAX: usize = 4 * BATCH_BYTES_MAX;

/// Alignment of frames in bytes.
pub(super) const ALIGN_BYTES: usize = 8;
/// Space reserved in a segment for the frame that ends it.
pub(super) const END_FRAME_BYTES_MAX: u64 = 72;
/// The unit in which a disk may tear a write. The file of a live segment grows in multiples of it.
pub(super) const SECTOR_BYTES: u64 = 512;
/// Offset of the first frame in a segment that is not encrypted.
pub(super) const FIRST_FRAME_OFFSET: u64 = HEADER_BYTES as u64;

/// The flag of an encrypted frame. Others are reserved.
const FLAG_ENCRYPTED: u8 = 1;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum WalFrameKind {
    /// An entry of a shard.
    Entry = 1,
    /// Invalidates all entries of a shard from an index on. The payload is that index (u64,
    /// little-endian).
    Truncate = 2,
    /// The segment is complete, and a newer one follows. Written only by the log itself.
    End = 3,
    /// The log was closed cleanly. Written only by the log itself.
    Close = 4,
    /// Opaque state of a shard, such as a Raft vote. The newest one is valid.
    State = 5,
}

impl WalFrameKind {
    fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => WalFrameKind::Entry,
            2 => WalFrameKind::Truncate,
            3 => WalFrameKind::End,
            4 => WalFrameKind::Close,
            5 => WalFrameKind::State,
            _ => return None,
        })
    }

    /// Whether the log itself writes this kind, as the last frame of a segment.
    pub(super) fn ends_segment(self) -> bool {
        matches!(self, WalFrameKind::End | WalFrameKind::Close)
    }
}

/// The fields of a new frame, without its payload.
#[derive(Clone, Copy, Debug)]
pub struct FrameMeta<'a> {
    /// The number of its shard in a write-ahead log, or of its group in a Raft log.
    pub shard_or_group: u32,
    /// `Entry`, `Truncate` or `State`.
    pub kind: WalFrameKind,
    /// Raft term; 0 when embedded.
    pub term: u64,
    /// Index of the entry within its shard.
    pub index: u64,
    /// The client's idempotency token, at most 64 bytes, empty if none.
    pub request_id: &'a [u8],
    /// The transaction, zeros if none.
    pub txn_id: [u8; 16],
    /// The entry version that a reader must be able to apply, from 1.
    pub apply_version: u8,
}

/// A frame read from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalFrame {
    /// The number of its shard in a write-ahead log, or of its group in a Raft log.
    pub shard_or_group: u32,
    /// `Entry`, `Truncate` or `State`.
    pub kind: WalFrameKind,
    /// Raft term.
    pub term: u64,
    /// Index of the entry within its shard.
    pub index: u64,
    /// The client's idempotency token.
    pub request_id: Bytes,
    /// The transaction, zeros if none.
    pub txn: [u8; 16],
    /// The payload, as it was appended.
    pub payload: Bytes,
    /// The position after the frame, as `append` returned it.
    pub end_position: WalPosition,
    /// The version of the payload's format.
    pub apply_version: u8,
    /// Size of the frame on disk.
    pub size_bytes: u32,
}

impl WalFrame {
    /// The position of the frame's first byte.
    pub fn start_position(&self) -> WalPosition {
        WalPosition {
            offset: self.end_position.offset - u64::from(self.size_bytes),
            ..self.end_position
        }
    }
}

/// Size on disk of a frame with a request id and a payload of these lengths. The payload of an encrypted frame
/// includes its tag and its nonce.
pub fn frame_bytes(request_id_bytes: usize, payload_bytes: usize) -> usize {
    (FRAME_HEADER_BYTES + request_id_bytes + payload_bytes).next_multiple_of(ALIGN_BYTES)
}

/// The first 64 bytes of a frame, decoded but not yet verified.
#[derive(Clone, Copy, Debug)]
pub(super) struct WalFrameHeader {
    pub checksum: u32,
    pub payload_bytes: u32,
    pub generation: u64,
    pub shard_or_group: u32,
    pub kind: u8,
    pub apply_version: u8,
    pub request_id_bytes: u8,
    pub flags: u8,
    pub term: u64,
    pub index: u64,
    /// The offset up to which the segment was synced when this frame was written.
    pub synced_offset: u64,
    pub txn: [u8; 16],
}

fn u32_at(bytes: &[u8; FRAME_HEADER_BYTES], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8; FRAME_HEADER_BYTES], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
}

impl WalFrameHeader {
    /// Decodes only the generation, for fast searches.
    pub fn generation(bytes: &[u8; FRAME_HEADER_BYTES]) -> u64 {
        u64_at(bytes, 8)
    }

    pub fn decode(bytes: &[u8; FRAME_HEADER_BYTES]) -> Self {
        WalFrameHeader {
            checksum: u32_at(bytes, 0),
            payload_bytes: u32_at(bytes, 4),
            generation: WalFrameHeader::generation(bytes),
            shard_or_group: u32_at(bytes, 16),
            kind: bytes[20],
            apply_version: bytes[21],
            request_id_bytes: bytes[22],
            flags: bytes[23],
            term: u64_at(bytes, 24),
            index: u64_at(bytes, 32),
            synced_offset: u64_at(bytes, 40),
            txn: bytes[48..64].try_into().expect("sixteen bytes"),
        }
    }

    /// Size of the whole frame, or `None` if a length exceeds its limit.
    pub fn frame_bytes(&self) -> Option<usize> {
        let payload_bytes = self.payload_bytes as usize;
        let request_id_bytes = self.request_id_bytes as usize;
        let payload_bytes_max =
            PAYLOAD_BYTES_MAX + if self.is_encrypted() { CIPHER_OVERHEAD_BYTES } else { 0 };
        let fits = payload_bytes <= payload_bytes_max && request_id_bytes <= REQUEST_ID_BYTES_MAX;
        fits.then(|| frame_bytes(request_id_bytes, payload_bytes))
    }

    pub fn is_encrypted(&self) -> bool {
        self.flags == FLAG_ENCRYPTED
    }

    /// Whether a newer version may have written the frame.
    pub fn has_unknown_flags(&self) -> bool {
        self.flags & !FLAG_ENCRYPTED != 0
    }

    /// Whether this may be the header of a partially written frame at `offset`.
    pub fn is_plausible(&self, offset: u64) -> bool {
        let has_valid_kind_and_version =
            WalFrameKind::from_number(self.kind).is_some() && self.apply_version != 0;
        has_valid_kind_and_version
            && !self.has_unknown_flags()
            && (FIRST_FRAME_OFFSET..=offset).contains(&self.synced_offset)
    }

    /// Whether the whole frame matches its checksum.
    pub fn matches_checksum(&self, frame: &[u8]) -> bool {
        checksum(self.generation, self.shard_or_group, frame) == self.checksum
    }

    /// Decodes a frame that [`WalFrameHeader::matches_checksum`] has accepted. The error contains a code and a text:
    /// `corrupt` for values that BlockDB never writes, `unsupported` for those of a newer version.
    /// `cipher` is that of the segment.
    pub fn decode_frame(
        &self,
        frame: &[u8],
        start: WalPosition,
        cipher: Option<&SegmentCipher>,
    ) -> Result<WalFrame, (Code, String)> {
        let unsupported_error = |detail: String| (Code::Unsupported, detail);
        let Some(kind) = WalFrameKind::from_number(self.kind) else {
            return Err(unsupported_error(format!(
                "a frame of kind {} needs a newer BlockDB",
                self.kind
            )));
        };
        if self.apply_version > SUPPORTED_ENTRY_VERSION_MAX || self.has_unknown_flags() {
            let version = self.apply_version;
            return Err(unsupported_error(format!(
                "an entry of version {version} needs a newer BlockDB"
            )));
        }
        let id_end = FRAME_HEADER_BYTES + self.request_id_bytes as usize;
        let payload_end = id_end + self.payload_bytes as usize;
        let is_zero_padded = frame[payload_end..].iter().all(|byte| *byte == 0);
        if self.apply_version == 0 || self.synced_offset > start.offset || !is_zero_padded {
            return Err((Code::Corrupt, "the frame header or padding has invalid values".into()));
        }
        check_encryption_flag(kind, self.is_encrypted(), cipher)?;
        let (request_id, payload) = match cipher.filter(|_| self.is_encrypted()) {
            None => (
                Bytes::copy_from_slice(&frame[FRAME_HEADER_BYTES..id_end]),
                Bytes::copy_from_slice(&frame[id_end..payload_end]),
            ),
            Some(cipher) => {
                let plaintext = cipher.decrypt(self, start.offset, frame);
                let mut plaintext =
                    Bytes::from(plaintext.map_err(|detail| (Code::Corrupt, detail))?);
                (plaintext.split_to(self.request_id_bytes as usize), plaintext)
            }
        };
        Ok(WalFrame {
            shard_or_group: self.shard_or_group,
            kind,
            term: self.term,
            index: self.index,
            request_id,
            txn: self.txn,
            payload,
            end_position: WalPosition { offset: start.offset + frame.len() as u64, ..start },
            apply_version: self.apply_version,
            size_bytes: frame.len() as u32,
        })
    }
}

/// CRC-32C over generation and shard, followed by the frame without its checksum field.
fn checksum(generation: u64, shard: u32, frame: &[u8]) -> u32 {
    let mut seed = [0; 12];
    seed[..8].copy_from_slice(&generation.to_le_bytes());
    seed[8..].copy_from_slice(&shard.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&seed), &frame[4..])
}

/// Adds a frame to `group`. [`finalize_group`] fills in generation, synced offset and checksum later, and
/// encrypts the frame if `is_encrypted`.
pub(super) fn push_frame(
    group: &mut Vec<u8>,
    meta: &FrameMeta<'_>,
    payload: &[u8],
    is_encrypted: bool,
) -> Result<()> {
    let end = push_header(group, meta, payload.len(), is_encrypted)?;
    group.extend_from_slice(payload);
    group.resize(end, 0);
    Ok(())
}

/// Adds the part of a frame before its payload. Returns the end of the whole frame in `group`.
fn push_header(
    group: &mut Vec<u8>,
    meta: &FrameMeta<'_>,
    payload_bytes: usize,
    is_encrypted: bool,
) -> Result<usize> {
    let request_id = meta.request_id;
    check_limit("the length of a request id in bytes", request_id.len(), REQUEST_ID_BYTES_MAX)?;
    check_limit("the size of a log entry in bytes", payload_bytes, PAYLOAD_BYTES_MAX)?;
    let payload_bytes = payload_bytes + if is_encrypted { CIPHER_OVERHEAD_BYTES } else { 0 };
    let start = group.len();
    let frame_bytes = frame_bytes(request_id.len(), payload_bytes);
    group.reserve(frame_bytes);
    group.resize(start + FRAME_HEADER_BYTES, 0);
    let header = &mut group[start..];
    header[4..8].copy_from_slice(&(payload_bytes as u32).to_le_bytes());
    header[16..20].copy_from_slice(&meta.shard_or_group.to_le_bytes());
    header[20] = meta.kind as u8;
    header[21] = meta.apply_version;
    header[22] = request_id.len() as u8;
    header[23] = if is_encrypted { FLAG_ENCRYPTED } else { 0 };
    header[24..32].copy_from_slice(&meta.term.to_le_bytes());
    header[32..40].copy_from_slice(&meta.index.to_le_bytes());
    header[48..64].copy_from_slice(&meta.txn_id);
    group.extend_from_slice(request_id);
    Ok(start + frame_bytes)
}

/// The number of frames in `group`.
pub(super) fn count_frames(mut group: &[u8]) -> usize {
    let mut count = 0;
    while let Some(bytes) = group.first_chunk::<FRAME_HEADER_BYTES>() {
        let size = WalFrameHeader::decode(bytes).frame_bytes().expect("push checked both lengths");
        group = &group[size..];
        count += 1;
    }
    count
}

/// Completes every frame in `group`, when its position is known: fills in generation, synced offset and
/// checksum, and encrypts it with the cipher of its segment and the next of the nonces.
pub(super) fn finalize_group(
    group: &mut [u8],
    start: WalPosition,
    synced_offset: u64,
    cipher: Option<(&SegmentCipher, Vec<Nonce>)>,
) {
    let mut rest = group;
    let mut offset = start.offset;
    let (cipher, nonces) = cipher.unzip();
    let mut nonces = nonces.into_iter().flatten();
    while let Some(bytes) = rest.first_chunk::<FRAME_HEADER_BYTES>() {
        let header = WalFrameHeader::decode(bytes);
        let size = header.frame_bytes().expect("push checked both lengths");
        let (frame, remaining) = rest.split_at_mut(size);
        frame[8..16].copy_from_slice(&start.generation.to_le_bytes());
        frame[40..48].copy_from_slice(&synced_offset.to_le_bytes());
        if let Some(cipher) = cipher.filter(|_| header.is_encrypted()) {
            cipher.encrypt(nonces.next().expect("one for each frame"), offset, frame);
        }
        let crc = checksum(start.generation, header.shard_or_group, frame);
        frame[..4].copy_from_slice(&crc.to_le_bytes());
        rest = remaining;
        offset += size as u64;
    }
}

/// Builds the frame that ends a segment at `start`. Its end is never a multiple of the sector size.
/// The final length of a complete file therefore differs from every possible length of a live one.
pub(super) fn encode_end_frame(
    kind: WalFrameKind,
    start: WalPosition,
    synced_offset: u64,
) -> Vec<u8> {
    let unpadded_end = start.offset + FRAME_HEADER_BYTES as u64;
    let payload_bytes = if unpadded_end.is_multiple_of(SECTOR_BYTES) { ALIGN_BYTES } else { 0 };
    let request_id = &[][..];
    let txn = [0; 16];
    let apply_version = 1;
    let meta = FrameMeta {
        shard_or_group: 0,
        kind,
        term: 0,
        index: 0,
        request_id,
        txn_id: txn,
        apply_version,
    };
    let mut bytes = Vec::new();
    let payload = &[0; ALIGN_BYTES][..payload_bytes];
    push_frame(&mut bytes, &meta, payload, false).expect("eight bytes are not too large");
    finalize_group(&mut bytes, start, synced_offset, None);
    bytes
}
