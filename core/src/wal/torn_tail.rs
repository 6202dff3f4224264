//! Examines the data after the last good frame of the newest segment, for the torn-tail rule.
//!
//! The search looks for frames at every multiple of 8 bytes. It first checks the generation field,
//! then the other header fields, and the checksum last. The amount of checksummed data is limited,
//! because a payload may have been crafted to look like many frames. The watermark of a frame is the offset
//! up to which the segment was synced when the frame was written.

use super::frame::{ALIGN_BYTES, SECTOR_BYTES, WalFrameHeader};
use super::segment_reader::WalSegmentReader;
use crate::error::{Error, Result};

/// Limit of checksummed bytes per byte of tail.
const CHECKSUM_BUDGET_FACTOR: u64 = 8;
/// Minimum of that limit, for short tails.
const CHECKSUM_BUDGET_BYTES_MIN: u64 = 1 << 20;
/// Findings between an invalid frame at `invalid_offset` and the end of the file.
#[derive(Debug, Default)]
pub(super) struct TailEvidence {
    invalid_offset: u64,
    /// Length of the file.
    file_bytes: u64,
    /// Offset of a valid frame that was written after the data at `invalid_offset` had been synced.
    pub sync_proof_offset: Option<u64>,
    /// End of the last frame or partial frame of this generation, 0 if there is none.
    frames_end_offset: u64,
    /// Size of the invalid frame at `invalid_offset` according to its header, 0 if the header is implausible.
    invalid_frame_bytes: u64,
    /// End of the last nonzero byte, 0 if there is none.
    nonzero_end_offset: u64,
    /// Whether a valid frame of an older generation was found, so the file is recycled.
    is_recycled: bool,
}

impl TailEvidence {
    /// Whether the file was already cut to its final length. This happens only after its last frame
    /// was synced. The length of a live file is a multiple of the sector size. If the rest contains
    /// only zeros or old data, the length proves nothing, because writing zeros ahead can stop at
    /// any length on a full disk.
    pub fn was_truncated_after_sync(&self) -> bool {
        !self.file_bytes.is_multiple_of(SECTOR_BYTES) && self.torn_bytes() > 0
    }

    /// Size of the torn group after the good frames. Zeros and data of an earlier use of the file
    /// do not count.
    pub fn torn_bytes(&self) -> u64 {
        let end = if self.is_recycled {
            self.frames_end_offset
        } else {
            self.nonzero_end_offset.max(self.frames_end_offset)
        };
        end.saturating_sub(self.invalid_offset)
    }

    /// Whether the invalid frame has its full length. A write that was cut short by a crash usually
    /// ends with zeros.
    pub fn begins_with_whole_frame(&self) -> bool {
        self.invalid_frame_bytes > 0
            && self.invalid_offset + self.invalid_frame_bytes <= self.nonzero_end_offset
    }
}

/// Examines everything from `invalid_offset`, where there is no valid frame, to the end of the file.
pub(super) fn examine_tail(
    reader: &mut WalSegmentReader,
    invalid_offset: u64,
) -> Result<TailEvidence> {
    let mut tail =
        TailEvidence { invalid_offset, file_bytes: reader.file_bytes, ..TailEvidence::default() };
    let budget = CHECKSUM_BUDGET_BYTES_MIN
        .max((reader.file_bytes - invalid_offset).saturating_mul(CHECKSUM_BUDGET_FACTOR));
    let mut search = FrameSearch {
        reader: reader.duplicate(),
        current_budget_bytes: budget,
        stale_budget_bytes: budget,
        invalid_offset,
    };
    // Measure the invalid frame itself, if its header looks like one of this generation.
    if let Some(frame_header_at) = reader.frame_header_at(invalid_offset)?
        && frame_header_at.generation == reader.generation
        && frame_header_at.is_plausible(invalid_offset)
    {
        let declared_bytes = frame_header_at.frame_bytes().unwrap_or(0) as u64;
        tail.frames_end_offset =
            invalid_offset + declared_bytes.min(reader.file_bytes - invalid_offset);
        tail.invalid_frame_bytes = declared_bytes;
    }
    // Search the rest of the file for valid frames and nonzero bytes.
    let generation = reader.generation;
    let mut offset = invalid_offset;
    while offset < reader.file_bytes {
        let step = ALIGN_BYTES.min((reader.file_bytes - offset) as usize);
        if reader.read_at(offset, step)?.iter().any(|byte| *byte != 0) {
            tail.nonzero_end_offset = offset + step as u64;
        }
        let frame = match reader.header_in_generations(offset, 1..=generation)? {
            Some(header) => search.frame_at(offset, &header, tail.is_recycled)?,
            None => None,
        };
        match frame {
            Some(ValidFrame::Stale) => tail.is_recycled = true,
            Some(ValidFrame::Current { size_bytes: bytes, watermark }) => {
                tail.frames_end_offset = tail.frames_end_offset.max(offset + bytes);
                tail.nonzero_end_offset = tail.nonzero_end_offset.max(offset + bytes);
                if watermark > invalid_offset {
                    tail.sync_proof_offset = Some(offset);
                    return Ok(tail);
                }
                offset += bytes;
                continue;
            }
            None => {}
        }
        offset += step as u64;
    }
    Ok(tail)
}

enum ValidFrame {
    /// A valid frame of this segment's generation.
    Current { size_bytes: u64, watermark: u64 },
    /// A valid frame of an older generation.
    Stale,
}

struct FrameSearch {
    reader: WalSegmentReader,
    /// Remaining checksum budget for frames of this generation.
    current_budget_bytes: u64,
    /// Remaining budget for frames of older generations. They only make the reported size exact.
    stale_budget_bytes: u64,
    invalid_offset: u64,
}

impl FrameSearch {
    fn frame_at(
        &mut self,
        offset: u64,
        header: &WalFrameHeader,
        is_recycled: bool,
    ) -> Result<Option<ValidFrame>> {
        let is_current = header.generation == self.reader.generation;
        let is_stale = (1..self.reader.generation).contains(&header.generation) && !is_recycled;
        if !(is_current || is_stale) || header.has_unknown_flags() || header.synced_offset > offset
        {
            return Ok(None);
        }
        let Some(frame_bytes) = self.reader.frame_bytes_within_file(header, offset) else {
            return Ok(None);
        };
        let budget =
            if is_current { &mut self.current_budget_bytes } else { &mut self.stale_budget_bytes };
        match budget.checked_sub(frame_bytes as u64) {
            Some(remaining) => *budget = remaining,
            None if is_stale => return Ok(None),
            None => {
                let detail =
                    "an invalid frame, followed by too many possible frames to find the cause";
                return Err(Error::corrupt(&self.reader.path, self.invalid_offset, detail));
            }
        }
        if !header.matches_checksum(self.reader.read_at(offset, frame_bytes)?) {
            return Ok(None);
        }
        let watermark = header.synced_offset;
        Ok(Some(if is_current {
            ValidFrame::Current { size_bytes: frame_bytes as u64, watermark }
        } else {
            ValidFrame::Stale
        }))
    }
}
