//! Examines the data after the last good frame of the newest segment, for the torn-tail rule.
//!
//! The search looks for frames at every multiple of 8 bytes. It first checks the generation field,
//! then the other header fields, and the checksum last. The amount of checksummed data is limited,
//! because a payload may have been crafted to look like many frames.

use super::frame::{ALIGN_BYTES, Header, SECTOR_BYTES};
use super::window::Window;
use crate::error::{Error, Result};

/// Limit of checksummed bytes per byte of tail.
const CHECK_FACTOR: u64 = 8;
/// Minimum of that limit, for short tails.
const CHECK_BYTES_MIN: u64 = 1 << 20;
/// Findings between an invalid frame at `invalid_offset` and the end of the file.
#[derive(Debug, Default)]
pub(super) struct Tail {
    at: u64,
    /// Length of the file.
    size: u64,
    /// Offset of a valid frame that was written after the data at `invalid_offset` had been synced.
    pub claimed_by: Option<u64>,
    /// End of the last frame or partial frame of this generation, 0 if there is none.
    trace_end: u64,
    /// Size of the invalid frame at `invalid_offset` according to its header, 0 if the header is implausible.
    frame_bytes: u64,
    /// End of the last nonzero byte, 0 if there is none.
    nonzero_end: u64,
    /// Whether a valid frame of an older generation was found, so the file is recycled.
    recycled: bool,
}

impl Tail {
    /// Whether the file was already cut to its final length. This happens only after its last frame
    /// was synced. The length of a live file is a multiple of the sector size. If the rest contains
    /// only zeros or old data, the length proves nothing, because writing zeros ahead can stop at
    /// any length on a full disk.
    pub fn was_complete(&self) -> bool {
        !self.size.is_multiple_of(SECTOR_BYTES) && self.torn_bytes() > 0
    }

    /// Size of the torn group after the good frames. Zeros and data of an earlier use of the file
    /// do not count.
    pub fn torn_bytes(&self) -> u64 {
        let end = if self.recycled { self.trace_end } else { self.nonzero_end.max(self.trace_end) };
        end.saturating_sub(self.at)
    }

    /// Whether the invalid frame has its full length. A write that was cut short by a crash usually
    /// ends with zeros.
    pub fn begins_with_whole_frame(&self) -> bool {
        self.frame_bytes > 0 && self.at + self.frame_bytes <= self.nonzero_end
    }
}

/// Examines everything from `invalid_offset`, where there is no valid frame, to the end of the file.
pub(super) fn examine(window: &mut Window, at: u64) -> Result<Tail> {
    let mut tail = Tail { at, size: window.size, ..Tail::default() };
    let budget = CHECK_BYTES_MIN.max((window.size - at).saturating_mul(CHECK_FACTOR));
    let mut search =
        Search { frames: window.another(), ours_budget: budget, stale_budget: budget, bad_at: at };
    // Measure the invalid frame itself, if its header looks like one of this generation.
    if let Some(header) = window.header(at)?
        && header.generation == window.generation
        && header.is_plausible(at)
    {
        let claimed = header.frame_bytes().unwrap_or(0) as u64;
        tail.trace_end = at + claimed.min(window.size - at);
        tail.frame_bytes = claimed;
    }
    // Search the rest of the file for valid frames and nonzero bytes.
    let generation = window.generation;
    let mut place = at;
    while place < window.size {
        let step = ALIGN_BYTES.min((window.size - place) as usize);
        if window.get(place, step)?.iter().any(|byte| *byte != 0) {
            tail.nonzero_end = place + step as u64;
        }
        let found = match window.header_if(place, 1..=generation)? {
            Some(header) => search.frame_at(place, &header, tail.recycled)?,
            None => None,
        };
        match found {
            Some(Found::Stale) => tail.recycled = true,
            Some(Found::Ours { bytes, watermark }) => {
                tail.trace_end = tail.trace_end.max(place + bytes);
                tail.nonzero_end = tail.nonzero_end.max(place + bytes);
                if watermark > at {
                    tail.claimed_by = Some(place);
                    return Ok(tail);
                }
                place += bytes;
                continue;
            }
            None => {}
        }
        place += step as u64;
    }
    Ok(tail)
}

enum Found {
    /// A valid frame of this segment's generation.
    Ours { bytes: u64, watermark: u64 },
    /// A valid frame of an older generation.
    Stale,
}

struct Search {
    frames: Window,
    /// Remaining checksum budget for frames of this generation.
    ours_budget: u64,
    /// Remaining budget for frames of older generations. They only make the reported size exact.
    stale_budget: u64,
    bad_at: u64,
}

impl Search {
    fn frame_at(&mut self, place: u64, header: &Header, recycled: bool) -> Result<Option<Found>> {
        let ours = header.generation == self.frames.generation;
        let stale = (1..self.frames.generation).contains(&header.generation) && !recycled;
        if !(ours || stale) || header.is_newer() || header.watermark > place {
            return Ok(None);
        }
        let Some(bytes) = self.frames.extent(header, place) else {
            return Ok(None);
        };
        let budget = if ours { &mut self.ours_budget } else { &mut self.stale_budget };
        match budget.checked_sub(bytes as u64) {
            Some(left) => *budget = left,
            None if stale => return Ok(None),
            None => {
                let what =
                    "an invalid frame, followed by too many possible frames to find the cause";
                return Err(Error::corrupt(&self.frames.path, self.bad_at, what));
            }
        }
        if !header.matches(self.frames.get(place, bytes)?) {
            return Ok(None);
        }
        let watermark = header.watermark;
        Ok(Some(if ours { Found::Ours { bytes: bytes as u64, watermark } } else { Found::Stale }))
    }
}
