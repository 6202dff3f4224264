//! Examines the data after the last good frame of the newest segment, for the torn-tail rule.
//!
//! The search looks for frames at every multiple of 8 bytes. It first checks the generation field,
//! then the other header fields, and the checksum last. The amount of checksummed data is limited,
//! because a payload may have been crafted to look like many frames.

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
    frames_end: u64,
    /// Size of the invalid frame at `invalid_offset` according to its header, 0 if the header is implausible.
    frame_bytes: u64,
    /// End of the last nonzero byte, 0 if there is none.
    nonzero_end: u64,
    /// Whether a valid frame of an older generation was found, so the file is recycled.
    is_recycled: bool,
}

impl TailEvidence {
    /// Whether the file was already cut to its final length. This happens only after its last frame
    /// was synced. The length of a live file is a multiple of the sector size. If the rest contains
    /// only zeros or old data, the length proves nothing, because writing zeros ahead can stop at
    /// any length on a full disk.
    pub fn was_complete(&self) -> bool {
        !self.file_bytes.is_multiple_of(SECTOR_BYTES) && self.torn_bytes() > 0
    }

    /// Size of the torn group after the good frames. Zeros and data of an earlier use of the file
    /// do not count.
    pub fn torn_bytes(&self) -> u64 {
        let end =
            if self.is_recycled { self.frames_end } else { self.nonzero_end.max(self.frames_end) };
        end.saturating_sub(self.invalid_offset)
    }

    /// Whether the invalid frame has its full length. A write that was cut short by a crash usually
    /// ends with zeros.
    pub fn begins_with_whole_frame(&self) -> bool {
        self.frame_bytes > 0 && self.invalid_offset + self.frame_bytes <= self.nonzero_end
    }
}

/// Examines everything from `invalid_offset`, where there is no valid frame, to the end of the file.
pub(super) fn examine(window: &mut WalSegmentReader, invalid_offset: u64) -> Result<TailEvidence> {
    let mut tail =
        TailEvidence { invalid_offset, file_bytes: window.size, ..TailEvidence::default() };
    let budget = CHECKSUM_BUDGET_BYTES_MIN
        .max((window.size - invalid_offset).saturating_mul(CHECKSUM_BUDGET_FACTOR));
    let mut search = FrameSearch {
        window: window.duplicate(),
        current_budget: budget,
        stale_budget: budget,
        invalid_offset,
    };
    // Measure the invalid frame itself, if its header looks like one of this generation.
    if let Some(header) = window.header(invalid_offset)?
        && header.generation == window.generation
        && header.is_plausible(invalid_offset)
    {
        let declared_bytes = header.frame_bytes().unwrap_or(0) as u64;
        tail.frames_end = invalid_offset + declared_bytes.min(window.size - invalid_offset);
        tail.frame_bytes = declared_bytes;
    }
    // Search the rest of the file for valid frames and nonzero bytes.
    let generation = window.generation;
    let mut offset = invalid_offset;
    while offset < window.size {
        let step = ALIGN_BYTES.min((window.size - offset) as usize);
        if window.get(offset, step)?.iter().any(|byte| *byte != 0) {
            tail.nonzero_end = offset + step as u64;
        }
        let frame = match window.header_in_generations(offset, 1..=generation)? {
            Some(header) => search.frame_at(offset, &header, tail.is_recycled)?,
            None => None,
        };
        match frame {
            Some(ValidFrame::Stale) => tail.is_recycled = true,
            Some(ValidFrame::Current { bytes, watermark }) => {
                tail.frames_end = tail.frames_end.max(offset + bytes);
                tail.nonzero_end = tail.nonzero_end.max(offset + bytes);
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
    Current { bytes: u64, watermark: u64 },
    /// A valid frame of an older generation.
    Stale,
}

struct FrameSearch {
    window: WalSegmentReader,
    /// Remaining checksum budget for frames of this generation.
    current_budget: u64,
    /// Remaining budget for frames of older generations. They only make the reported size exact.
    stale_budget: u64,
    invalid_offset: u64,
}

impl FrameSearch {
    fn frame_at(
        &mut self,
        offset: u64,
        header: &WalFrameHeader,
        is_recycled: bool,
    ) -> Result<Option<ValidFrame>> {
        let is_current = header.generation == self.window.generation;
        let is_stale = (1..self.window.generation).contains(&header.generation) && !is_recycled;
        if !(is_current || is_stale) || header.has_unknown_flags() || header.watermark > offset {
            return Ok(None);
        }
        let Some(bytes) = self.window.frame_len(header, offset) else {
            return Ok(None);
        };
        let budget = if is_current { &mut self.current_budget } else { &mut self.stale_budget };
        match budget.checked_sub(bytes as u64) {
            Some(remaining) => *budget = remaining,
            None if is_stale => return Ok(None),
            None => {
                let detail =
                    "an invalid frame, followed by too many possible frames to find the cause";
                return Err(Error::corrupt(&self.window.path, self.invalid_offset, detail));
            }
        }
        if !header.matches_checksum(self.window.get(offset, bytes)?) {
            return Ok(None);
        }
        let watermark = header.watermark;
        Ok(Some(if is_current {
            ValidFrame::Current { bytes: bytes as u64, watermark }
        } else {
            ValidFrame::Stale
        }))
    }
}
