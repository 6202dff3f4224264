//! Tests of the log on an in-memory file system.

mod crash;
mod disk_errors;
mod memory_vfs;
mod torn_tail;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::memory_vfs::{MemoryVfs, VfsImage};
use super::folder::segment_name;
use super::{FrameMeta, ReplayOutcome, WalFrame, WalFrameKind, WalOptions, WalPosition, WalWriter};
use crate::disk::Vfs;
use crate::error::{Code, Error, Result};

const DATABASE_ID: [u8; 16] = [7; 16];

fn log_dir() -> &'static Path {
    Path::new("db/log")
}

fn segment_path(generation: u64) -> PathBuf {
    log_dir().join(segment_name(generation))
}

fn wal_options(segment_bytes: u64) -> WalOptions {
    WalOptions { segment_bytes, ..WalOptions::new(DATABASE_ID) }
}

fn replay_from(
    vfs: &Arc<MemoryVfs>,
    known_end: Option<WalPosition>,
    from_generation: u64,
) -> Result<(ReplayOutcome, Vec<WalFrame>)> {
    let vfs: Arc<dyn Vfs> = vfs.clone();
    let mut frames = Vec::new();
    let outcome =
        super::replay(&vfs, log_dir(), DATABASE_ID, known_end, from_generation, &mut |frame| {
            frames.push(frame);
            Ok(())
        })?;
    assert_eq!(outcome.frame_count, frames.len() as u64);
    Ok((outcome, frames))
}

fn replay(vfs: &Arc<MemoryVfs>) -> Result<(ReplayOutcome, Vec<WalFrame>)> {
    replay_from(vfs, None, 0)
}

/// Indexes of the frames that a replay returns.
fn replayed_indexes(vfs: &Arc<MemoryVfs>) -> Vec<u64> {
    replay(vfs).unwrap().1.iter().map(|frame| frame.index).collect()
}

fn new_log_with_segment_bytes(segment_bytes: u64) -> (Arc<MemoryVfs>, WalWriter) {
    let vfs = Arc::new(MemoryVfs::default());
    let log = WalWriter::open(vfs.clone(), log_dir(), wal_options(segment_bytes), None).unwrap();
    (vfs, log)
}

/// Replays the log in `vfs` and opens it for writing.
fn reopen(vfs: &Arc<MemoryVfs>, segment_bytes: u64) -> WalWriter {
    let (recovered, _) = replay(vfs).unwrap();
    WalWriter::open(vfs.clone(), log_dir(), wal_options(segment_bytes), Some(&recovered)).unwrap()
}

fn frame_meta(index: u64) -> FrameMeta<'static> {
    FrameMeta {
        shard_or_group: (index % 3) as u32,
        kind: WalFrameKind::Entry,
        term: 2,
        index,
        request_id: &b"request-0123"[..(index % 13) as usize],
        txn_id: [index as u8; 16],
        apply_version: 1,
    }
}

/// A payload without zero bytes, so that missing bytes are detected.
fn payload(index: u64) -> Vec<u8> {
    (0..20 + index * 7 % 61).map(|offset| ((index * 31 + offset * 7) % 255 + 1) as u8).collect()
}

/// Writes and syncs one group with the entries `indexes`.
fn write_and_sync_group(log: &mut WalWriter, indexes: std::ops::Range<u64>) {
    try_commit(log, indexes).unwrap();
}

fn try_commit(log: &mut WalWriter, indexes: std::ops::Range<u64>) -> Result<()> {
    for index in indexes {
        log.append(&frame_meta(index), &payload(index))?;
    }
    log.write()?;
    log.sync()
}

fn assert_frames(frames: &[WalFrame], expected: std::ops::Range<u64>) {
    assert_eq!(frames.iter().map(|f| f.index).collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    for frame in frames {
        let meta = frame_meta(frame.index);
        assert_eq!(frame.payload, payload(frame.index));
        assert_eq!(
            (frame.shard_or_group, frame.kind, frame.term),
            (meta.shard_or_group, meta.kind, meta.term)
        );
        assert_eq!((&frame.request_id[..], frame.txn), (meta.request_id, meta.txn_id));
    }
}

/// Checks that the error is `corrupt`, and returns its file and offset.
fn corruption_location(error: &Error) -> (PathBuf, u64) {
    assert_eq!(error.code(), Code::Corrupt, "{error}");
    let (path, offset) = error.file_and_offset().expect("a place");
    (path.to_owned(), offset.expect("an offset"))
}

fn with_edited_file(
    image: &VfsImage,
    path: &Path,
    change: impl FnOnce(&mut Vec<u8>),
) -> Arc<MemoryVfs> {
    let mut image = image.clone();
    change(image.get_mut(path).unwrap());
    MemoryVfs::from_image(&image)
}
