//! The write-ahead log of a shard. It contains every accepted entry until the entry is durable in
//! the ledger. All its collections share the log, so one fdatasync commits a group of entries for many
//! collections.
//!
//! ```text
//!   append ── group buffer ── write ──> live segment ── sync ──> acknowledged
//!                               │ (does not fit)
//!                               └─ End frame, sync, switch to the next segment
//!
//!   log/wal_0000000007.log   [header][frame][frame]…[End]          complete
//!   log/wal_0000000008.log   [header][frame][frame]…[zeros|stale]  live
//!   log/spare_1.tmp          an old segment, kept for reuse
//! ```
//!
//! Guarantees:
//! - After a crash, [`replay`] returns every frame that ends at or before
//!   [`WalWriter::synced_end`]. If it cannot, it reports the damaged file and offset.
//! - Frames are append-only on disk. A frame never spans two segments, and a group is never split.
//! - New frames are never followed by old garbage. A restart cuts the torn tail and begins a new
//!   generation. A group that failed on a full disk is cut off before the next one is written.
//! - The checksum includes shard and generation. Frames from an earlier use of a recycled file are
//!   therefore never valid in the new segment.
//! - After [`WalWriter::rotate_without_reuse`] and [`WalWriter::retire`], no file contains earlier frames, not
//!   even in an unused part. So erased documents can be removed from the log.
//! - After a failed write or sync, the writer is poisoned permanently. A failed sync is never
//!   repeated, because the kernel may drop the dirty pages and report success for the next sync
//!   (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020).
//!
//! **Torn-tail rule.** An invalid frame at the end of the log is either damage or the torn write of
//! a group that was never acknowledged. It is damage if there is evidence that it was once synced:
//! - a newer segment exists;
//! - a later frame of the same generation has a watermark beyond it;
//! - the caller's `known_end` is beyond it;
//! - the file was already cut to its final length.
//!
//! [`replay`] applies the rule, and `torn_tail.rs` searches for the evidence.
//!
//! The log does not interpret payloads. The meaning of an entry, and the effect of a `Truncate` or
//! `State` frame on a shard, are defined in the `shard` module, which also decides when to commit.

mod cipher;
mod finish_segment;
mod folder;
mod frame;
mod live_segment;
mod reader;
mod replay;
mod segment_reader;
mod sync;
mod tail;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
mod torn_tail;
mod writer;

pub use folder::{log_ends_at, remove_log, segment_name};
pub use frame::{
    FRAME_HEADER_BYTES, FrameMeta, SUPPORTED_ENTRY_VERSION_MAX, WalFrame, WalFrameKind,
};
pub use frame::{PAYLOAD_BYTES_MAX, frame_bytes};
pub(crate) use live_segment::ZERO_FILL_BYTES_MAX;
pub use reader::{FrameHandle, FrameReader, WalReadGuard};
pub use replay::{ReplayOutcome, replay};
pub use sync::SyncHandle;
pub use tail::{WalChange, WalTail};
pub use writer::WalWriter;

/// The default size of a segment. Rotation is rare with it, and a restart reads at most one unused
/// rest of this size.
pub const SEGMENT_BYTES_DEFAULT: u64 = 16 << 20;

/// Settings of a [`WalWriter`].
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// Size of a segment in bytes, rounded up to pages of 4096 bytes. At most 4 GiB. A group that
    /// is larger than this gets a larger segment.
    pub segment_bytes: u64,
    /// The id of the database, written to every segment's header.
    pub database_id: [u8; 16],
    /// Whether each group is synced as soon as it is written.
    pub syncs_each_group: bool,
}

impl WalOptions {
    /// Options with the default segment size.
    pub fn new(database_id: [u8; 16]) -> Self {
        WalOptions { segment_bytes: SEGMENT_BYTES_DEFAULT, database_id, syncs_each_group: false }
    }
}

/// A position in the log: the generation of a segment and a byte offset in its file. Positions are
/// ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WalPosition {
    /// Generation of the segment: 1 for the first of a database, one more for each new segment.
    pub generation: u64,
    /// Bytes from the start of the file.
    pub offset: u64,
}
