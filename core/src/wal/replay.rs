//! Reads the log after a restart: returns every valid frame in order, and decides whether the end
//! of the log is intact, torn or damaged. Replay changes no file; [`super::WalWriter::open`] cuts a
//! torn tail. Memory use is limited by the largest frame.

use std::path::Path;
use std::sync::Arc;

use super::folder::{list_segments, segment_name};
use super::frame::{WalFrame, WalFrameKind};
use super::segment_reader::WalSegmentReader;
use super::{WalPosition, torn_tail};
use crate::disk::Vfs;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;

/// The result of [`replay`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayOutcome {
    /// Size of the torn write after the last valid frame. It was never acknowledged and has to be
    /// cut.
    pub torn_bytes: u64,
    /// Start of the torn write, if there is one.
    pub torn_at: Option<WalPosition>,
    /// Whether the torn write begins with a frame of full length whose checksum is wrong.
    pub has_full_torn_frame: bool,
    /// The end of the valid frames. The generation is 0 if there is no log yet.
    pub end: WalPosition,
    /// Whether the log was closed cleanly.
    pub was_closed_cleanly: bool,
    /// Number of frames passed to the caller.
    pub frame_count: u64,
    /// Generation of the oldest segment that was read, 0 if there is no log yet.
    pub oldest_generation: u64,
    /// Whether the newest segment already ends with an End or Close frame.
    pub(super) has_end_frame: bool,
    /// The watermark of the last frame. The newest segment is known to be durable up to this
    /// offset.
    pub(super) synced_offset: u64,
    /// Offset of the first frame of the newest segment, 0 if there is no log yet.
    pub(super) first_frame_offset: u64,
}

impl ReplayOutcome {
    /// Whether the newest segment contains no frames.
    pub(super) fn is_newest_segment_empty(&self) -> bool {
        self.end.offset == self.first_frame_offset && self.first_frame_offset > 0
    }
}

/// Passes every valid frame of generation `from_generation` and later to `on_frame`, in order. The
/// log's own End and Close frames are skipped.
///
/// `known_end` is a position up to which the log is known to be synced, from the restart point.
/// `from_generation` is the oldest segment that is still needed. It must exist, and older ones are
/// not read. 0 means the oldest existing segment. If there are no segments, 0 and 1 mean a new log.
///
/// Errors:
/// - `corrupt`, with file and offset, for damage and missing segments
/// - `unsupported` for frames of a newer version
/// - all errors of `on_frame`
pub fn replay(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    database_id: [u8; 16],
    known_end: Option<WalPosition>,
    from_generation: u64,
    on_frame: &mut dyn FnMut(WalFrame) -> Result<()>,
) -> Result<ReplayOutcome> {
    replay_with_tail_check(vfs, dir, database_id, known_end, from_generation, on_frame, true)
}

/// [`replay`]. The end of the newest segment can be classified only if no process writes to it.
pub(super) fn replay_with_tail_check(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    database_id: [u8; 16],
    known_end: Option<WalPosition>,
    from_generation: u64,
    on_frame: &mut dyn FnMut(WalFrame) -> Result<()>,
    should_classify_tail: bool,
) -> Result<ReplayOutcome> {
    let generations = needed_segments(&**vfs, dir, known_end, from_generation)?;
    let oldest_generation = generations.first().copied().unwrap_or(0);
    let mut outcome = ReplayOutcome { oldest_generation, ..ReplayOutcome::default() };
    for (segment_index, generation) in generations.iter().enumerate() {
        let mut reader = WalSegmentReader::open(&**vfs, dir, database_id, *generation)?;
        let offset = reader.first_frame_offset;
        let stop = replay_segment(&mut reader, offset, on_frame, &mut outcome)?;
        if segment_index + 1 == generations.len() {
            outcome.end = WalPosition { generation: *generation, offset: stop.offset };
            outcome.has_end_frame = matches!(stop.ending, SegmentEnding::Complete(_));
            if should_classify_tail {
                classify_tail(&mut reader, stop, known_end, &mut outcome)?;
            }
        } else if let SegmentEnding::Unterminated(detail) = stop.ending {
            let detail = format!("{detail}, but a newer segment of the log exists");
            fail_as_corrupt(&reader, stop.offset, detail)?;
        }
    }
    Ok(outcome)
}

/// Lists the generations to read, oldest first. Fails if one is missing.
fn needed_segments(
    vfs: &dyn Vfs,
    dir: &Path,
    known_end: Option<WalPosition>,
    from_generation: u64,
) -> Result<Vec<u64>> {
    let mut generations = list_segments(vfs, dir)?;
    generations.retain(|generation| *generation >= from_generation);
    let missing_error = |generation: u64| {
        let detail = format!("segment {generation} of the log is missing");
        Err(Error::corrupt(&dir.join(segment_name(generation)), 0, detail))
    };
    match generations.first() {
        Some(first) if from_generation > 0 && *first != from_generation => {
            return missing_error(from_generation);
        }
        None if from_generation > 1 => return missing_error(from_generation),
        _ => {}
    }
    if let Some(pair) = generations.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        return missing_error(pair[0] + 1);
    }
    let newest = generations.last().copied().unwrap_or(0);
    match known_end {
        Some(synced_end) if synced_end.generation > newest => missing_error(synced_end.generation),
        _ => Ok(generations),
    }
}

pub(super) enum SegmentEnding {
    /// With an End or Close frame.
    Complete(WalFrameKind),
    /// The segment has no End or Close frame. The text says what follows its last valid frame.
    Unterminated(&'static str),
}

/// The end of the valid frames of a segment, and the reason why they end there.
pub(super) struct ReplayStop {
    pub offset: u64,
    pub ending: SegmentEnding,
}

/// Passes the valid frames of one segment to `on_frame`, from `offset` up to the first invalid one.
pub(super) fn replay_segment(
    reader: &mut WalSegmentReader,
    mut offset: u64,
    on_frame: &mut dyn FnMut(WalFrame) -> Result<()>,
    outcome: &mut ReplayOutcome,
) -> Result<ReplayStop> {
    outcome.first_frame_offset = reader.first_frame_offset;
    outcome.synced_offset = offset;
    loop {
        let (frame, watermark) = match frame_at(reader, offset)? {
            Ok(decoded) => decoded,
            Err(detail) => {
                return Ok(ReplayStop { offset, ending: SegmentEnding::Unterminated(detail) });
            }
        };
        offset = frame.end_position.offset;
        outcome.synced_offset = outcome.synced_offset.max(watermark);
        if frame.kind.ends_segment() {
            return Ok(ReplayStop { offset, ending: SegmentEnding::Complete(frame.kind) });
        }
        outcome.frame_count += 1;
        on_frame(frame)?;
    }
}

/// Reads the frame at `offset` with its watermark. The inner error describes why there is no valid
/// frame.
fn frame_at(
    reader: &mut WalSegmentReader,
    offset: u64,
) -> Result<Result<(WalFrame, u64), &'static str>> {
    let Some(header) = reader.frame_header_at(offset)? else {
        return Ok(Err("incomplete frame header"));
    };
    if header.generation != reader.generation {
        return Ok(Err("no frame of this segment's generation"));
    }
    let Some(frame_bytes) = reader.frame_bytes_within_file(&header, offset) else {
        return Ok(Err("a frame that is longer than the rest of the file"));
    };
    let skips_checksum =
        seeded_bug!("drop_last_checksum") && is_last_frame(reader, offset + frame_bytes as u64)?;
    let start = WalPosition { generation: reader.generation, offset };
    let cipher = reader.cipher.clone();
    let frame = reader.read_at(offset, frame_bytes)?;
    if !skips_checksum && !header.matches_checksum(frame) {
        return Ok(Err("a frame that does not match its checksum"));
    }
    let decoded = header
        .decode_frame(frame, start, cipher.as_ref())
        .map(|frame| Ok((frame, header.synced_offset)));
    decoded.map_err(|(code, detail)| match code {
        Code::Corrupt => Error::corrupt(&reader.path, offset, detail),
        _ => Error::new(code, format!("{detail} ({} at byte {offset})", reader.path.display())),
    })
}

/// Whether no other frame of this segment follows at `end`.
fn is_last_frame(reader: &mut WalSegmentReader, end: u64) -> Result<bool> {
    let generation = reader.generation;
    Ok(reader.frame_header_at(end)?.is_none_or(|header| header.generation != generation))
}

/// Decides whether the end of the newest segment is intact, torn or damaged.
fn classify_tail(
    reader: &mut WalSegmentReader,
    stop: ReplayStop,
    known_end: Option<WalPosition>,
    outcome: &mut ReplayOutcome,
) -> Result<()> {
    let end = outcome.end;
    assert!(outcome.synced_offset <= end.offset, "the watermark covers only replayed frames");
    if known_end.is_some_and(|synced_end| synced_end > end) {
        let reason = match stop.ending {
            SegmentEnding::Complete(_) => "the log ends",
            SegmentEnding::Unterminated(detail) => detail,
        };
        fail_as_corrupt(
            reader,
            end.offset,
            format!("{reason}, but the log was synced beyond this point"),
        )?;
    }
    match stop.ending {
        SegmentEnding::Complete(kind) => {
            // A power loss can undo the cut of a closed segment, which then ends with zeros.
            outcome.was_closed_cleanly =
                kind == WalFrameKind::Close && reader.is_zero_from(end.offset)?;
        }
        SegmentEnding::Unterminated(detail) => {
            let tail = torn_tail::examine_tail(reader, end.offset)?;
            if let Some(later_offset) = tail.sync_proof_offset {
                let detail = format!(
                    "{detail}, but it was synced before the frame at {later_offset} was written"
                );
                fail_as_corrupt(reader, end.offset, detail)?;
            } else if tail.was_truncated_after_sync() {
                let detail = format!("{detail}, but the segment was complete and synced");
                fail_as_corrupt(reader, end.offset, detail)?;
            }
            outcome.torn_bytes = tail.torn_bytes();
            outcome.torn_at = (outcome.torn_bytes > 0).then_some(end);
            outcome.has_full_torn_frame = tail.begins_with_whole_frame();
        }
    }
    Ok(())
}

fn fail_as_corrupt(reader: &WalSegmentReader, offset: u64, detail: String) -> Result<()> {
    if seeded_bug!("accept_bad_tail") {
        Ok(())
    } else {
        Err(Error::corrupt(&reader.path, offset, detail))
    }
}
