//! Reads the log after a restart: returns every valid frame in order, and decides whether the end
//! of the log is intact, torn or damaged. Replay changes no file; [`super::LogWriter::open`] cuts a
//! torn tail. Memory use is limited by the largest frame.

use std::path::Path;
use std::sync::Arc;

use super::folder::{list_segments, segment_name};
use super::frame::{Frame, FrameKind};
use super::window::Window;
use super::{Position, tail};
use crate::disk::Vfs;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;

/// The result of [`replay`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Size of the torn write after the last valid frame. It was never acknowledged and has to be
    /// cut.
    pub bytes_cut: u64,
    /// Start of the torn write, if there is one.
    pub cut_at: Option<Position>,
    /// Whether the torn write begins with a frame of full length whose checksum is wrong.
    pub cut_whole_frame: bool,
    /// The end of the valid frames. The generation is 0 if there is no log yet.
    pub end: Position,
    /// Whether the log was closed cleanly.
    pub clean: bool,
    /// Number of frames passed to the caller.
    pub frames: u64,
    /// Generation of the oldest segment that was read, 0 if there is no log yet.
    pub oldest_generation: u64,
    /// Whether the newest segment already ends with an End or Close frame.
    pub(super) complete: bool,
    /// The watermark of the last frame. The newest segment is known to be durable up to this
    /// offset.
    pub(super) watermark: u64,
    /// Offset of the first frame of the newest segment, 0 if there is no log yet.
    pub(super) first_frame: u64,
}

impl Recovered {
    /// Whether the newest segment contains no frames.
    pub(super) fn is_blank(&self) -> bool {
        self.end.offset == self.first_frame && self.first_frame > 0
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
    known_end: Option<Position>,
    from_generation: u64,
    each: &mut dyn FnMut(Frame) -> Result<()>,
) -> Result<Recovered> {
    let generations = needed_segments(&**vfs, dir, known_end, from_generation)?;
    let oldest_generation = generations.first().copied().unwrap_or(0);
    let mut recovered = Recovered { oldest_generation, ..Recovered::default() };
    for (number, generation) in generations.iter().enumerate() {
        let mut window = Window::open(&**vfs, dir, database_id, *generation)?;
        let stop = walk(&mut window, each, &mut recovered)?;
        if number + 1 == generations.len() {
            conclude(&mut window, stop, known_end, &mut recovered)?;
        } else if let Ending::Open(what) = stop.ending {
            let what = format!("{what}, but a newer segment of the log exists");
            damaged(&window, stop.at, what)?;
        }
    }
    Ok(recovered)
}

/// Lists the generations to read, oldest first. Fails if one is missing.
fn needed_segments(
    vfs: &dyn Vfs,
    dir: &Path,
    known_end: Option<Position>,
    from_generation: u64,
) -> Result<Vec<u64>> {
    let mut generations = list_segments(vfs, dir)?;
    generations.retain(|generation| *generation >= from_generation);
    let missing = |generation: u64| {
        let what = format!("segment {generation} of the log is missing");
        Err(Error::corrupt(&dir.join(segment_name(generation)), 0, what))
    };
    match generations.first() {
        Some(first) if from_generation > 0 && *first != from_generation => {
            return missing(from_generation);
        }
        None if from_generation > 1 => return missing(from_generation),
        _ => {}
    }
    if let Some(pair) = generations.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        return missing(pair[0] + 1);
    }
    let newest = generations.last().copied().unwrap_or(0);
    match known_end {
        Some(known) if known.generation > newest => missing(known.generation),
        _ => Ok(generations),
    }
}

enum Ending {
    /// With an End or Close frame.
    Complete(FrameKind),
    /// The segment has no End or Close frame. The text says what follows its last valid frame.
    Open(&'static str),
}

/// The end of the valid frames of a segment, and the reason why they end there.
struct Stop {
    at: u64,
    ending: Ending,
}

/// Passes the valid frames of one segment to `on_frame`, up to the first invalid one.
fn walk(
    window: &mut Window,
    each: &mut dyn FnMut(Frame) -> Result<()>,
    recovered: &mut Recovered,
) -> Result<Stop> {
    let mut at = window.first_frame;
    recovered.first_frame = at;
    recovered.watermark = at;
    loop {
        let (frame, watermark) = match frame_at(window, at)? {
            Ok(found) => found,
            Err(what) => return Ok(Stop { at, ending: Ending::Open(what) }),
        };
        at = frame.position.offset;
        recovered.watermark = recovered.watermark.max(watermark);
        if frame.kind.ends_segment() {
            return Ok(Stop { at, ending: Ending::Complete(frame.kind) });
        }
        recovered.frames += 1;
        each(frame)?;
    }
}

/// Reads the frame at `offset` with its watermark. The inner error describes why there is no valid
/// frame.
fn frame_at(window: &mut Window, at: u64) -> Result<Result<(Frame, u64), &'static str>> {
    let Some(header) = window.header(at)? else {
        return Ok(Err("incomplete frame header"));
    };
    if header.generation != window.generation {
        return Ok(Err("no frame of this segment's generation"));
    }
    let Some(bytes) = window.extent(&header, at) else {
        return Ok(Err("a frame that is longer than the rest of the file"));
    };
    let unchecked = bug!("drop_last_checksum") && is_last(window, at + bytes as u64)?;
    let start = Position { generation: window.generation, offset: at };
    let cipher = window.cipher.clone();
    let frame = window.get(at, bytes)?;
    if !unchecked && !header.matches(frame) {
        return Ok(Err("a frame that does not match its checksum"));
    }
    let opened =
        header.open(frame, start, cipher.as_ref()).map(|frame| Ok((frame, header.watermark)));
    opened.map_err(|(code, what)| match code {
        Code::Corrupt => Error::corrupt(&window.path, at, what),
        _ => Error::new(code, format!("{what} ({} at byte {at})", window.path.display())),
    })
}

/// Whether no other frame of this segment follows at `end`.
fn is_last(window: &mut Window, end: u64) -> Result<bool> {
    let generation = window.generation;
    Ok(window.header(end)?.is_none_or(|header| header.generation != generation))
}

/// Decides whether the end of the newest segment is intact, torn or damaged.
fn conclude(
    window: &mut Window,
    stop: Stop,
    known_end: Option<Position>,
    recovered: &mut Recovered,
) -> Result<()> {
    let end = Position { generation: window.generation, offset: stop.at };
    assert!(recovered.watermark <= end.offset, "the watermark covers only replayed frames");
    recovered.end = end;
    if known_end.is_some_and(|known| known > end) {
        let words = match stop.ending {
            Ending::Complete(_) => "the log ends",
            Ending::Open(what) => what,
        };
        damaged(window, end.offset, format!("{words}, but the log was synced beyond this point"))?;
    }
    match stop.ending {
        Ending::Complete(kind) => {
            recovered.complete = true;
            // A power loss can undo the cut of a closed segment, which then ends with zeros.
            recovered.clean = kind == FrameKind::Close && window.is_zero_from(end.offset)?;
        }
        Ending::Open(what) => {
            let tail = tail::examine(window, end.offset)?;
            if let Some(place) = tail.claimed_by {
                let what =
                    format!("{what}, but it was synced before the frame at {place} was written");
                damaged(window, end.offset, what)?;
            } else if tail.was_complete() {
                let what = format!("{what}, but the segment was complete and synced");
                damaged(window, end.offset, what)?;
            }
            recovered.bytes_cut = tail.torn_bytes();
            recovered.cut_at = (recovered.bytes_cut > 0).then_some(end);
            recovered.cut_whole_frame = tail.begins_with_whole_frame();
        }
    }
    Ok(())
}

fn damaged(window: &Window, at: u64, what: String) -> Result<()> {
    if bug!("accept_bad_tail") { Ok(()) } else { Err(Error::corrupt(&window.path, at, what)) }
}
