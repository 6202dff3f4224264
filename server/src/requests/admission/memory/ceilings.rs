//! Decides whether the memory budget has room for a reservation. `mod.rs` keeps the accounts.
//!
//! ```text
//!   0                                  5/8          3/4                 the budget
//!   ├── streams, work and bodies ───────┼── bodies ──┼── the overdraft ──┤
//! ```
//!
//! Neither streams nor work can fill their common part alone, so each leaves room to the other.

use crate::config::Limits;

/// The memory of a stream: its thread, the records that it reads ahead, and the chunks that wait for the client.
pub const STREAM_BYTES: u64 = 2 << 20;
/// Each stream occupies a thread, so a large budget must not allow more of them.
pub const STREAMS_MAX: u64 = 256;
/// This much of each body needs no room next to streams and work. So small calls run on a busy server.
const SMALL_BODY_BYTES: u64 = 32 << 10;
/// A lower setting limits only the bodies. A program may need several streams at the same time.
const BUDGET_BYTES_MIN: u64 = 64 << 20;

/// What memory is reserved for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryUse {
    /// The body of a request.
    Body,
    /// A response that its client has not read yet.
    Download,
    /// The buffers of an import, without its batches.
    Import,
    /// Parsed requests, sorts, groups, batches and proofs.
    Work,
    /// All work of the one call that may exceed the ceilings. Its bytes are not counted.
    Overdraft,
}

/// The reserved bytes of one reservation, of one tenant, or of all callers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub bodies: u64,
    /// The part of `bodies` beyond [`SMALL_BODY_BYTES`] of each body.
    pub large_bodies: u64,
    pub streams: u64,
    pub work: u64,
    /// The number of calls that have the overdraft.
    pub overdrafts: u64,
}

impl Usage {
    /// The usage of one reservation.
    pub fn of(purpose: MemoryUse, bytes: u64) -> Usage {
        let none = Usage::default();
        match purpose {
            MemoryUse::Body => Usage {
                bodies: bytes,
                large_bodies: bytes.saturating_sub(SMALL_BODY_BYTES),
                ..none
            },
            MemoryUse::Download | MemoryUse::Import => Usage { streams: bytes, ..none },
            MemoryUse::Work => Usage { work: bytes, ..none },
            MemoryUse::Overdraft => Usage { overdrafts: 1, ..none },
        }
    }

    /// This usage after one of its reservations has changed from `old` to `new`.
    pub fn replacing(self, old: Usage, new: Usage) -> Usage {
        Usage {
            bodies: self.bodies - old.bodies + new.bodies,
            large_bodies: self.large_bodies - old.large_bodies + new.large_bodies,
            streams: self.streams - old.streams + new.streams,
            work: self.work - old.work + new.work,
            overdrafts: self.overdrafts - old.overdrafts + new.overdrafts,
        }
    }

    /// The bytes that compete for room.
    pub fn total(&self) -> u64 {
        self.large_bodies + self.streams + self.work
    }
}

/// The highest [`Usage`] of one tenant, or of all callers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ceilings {
    pub bodies: u64,
    /// The total up to which bodies and imports are admitted.
    pub total_for_input: u64,
    /// The total up to which downloads and work are admitted.
    pub total: u64,
    pub streams: u64,
    /// The part of `streams` up to which downloads are admitted. Slow readers leave the rest to imports.
    pub downloads: u64,
    pub work: u64,
}

impl Ceilings {
    /// The ceilings for a `share` of the budget in `limits`. `replication_bytes` of this budget are not for requests.
    pub fn new(limits: &Limits, replication_bytes: u64, share: f64) -> Ceilings {
        let share_of = |bytes: u64| (bytes as f64 * share.min(1.0)) as u64;
        let setting = u64::from(limits.bodies_bytes_max);
        let budget = setting.saturating_sub(replication_bytes).max(BUDGET_BYTES_MIN);
        let total = budget / 8 * 5;
        let streams = share_of((total / 4 * 3).min(STREAMS_MAX * STREAM_BYTES));
        Ceilings {
            bodies: share_of(setting),
            total_for_input: share_of(budget / 4 * 3),
            total: share_of(total),
            streams,
            downloads: streams / 8 * 7,
            work: share_of(total / 4 * 3),
        }
    }

    /// Whether an account may have `usage`, which includes the new reservation `own`.
    pub fn allow(&self, purpose: MemoryUse, usage: Usage, own: Usage) -> bool {
        match purpose {
            MemoryUse::Body => {
                // The largest body that the settings allow always fits if it is alone.
                let is_alone = usage.total() == own.total();
                let has_room =
                    own.large_bodies == 0 || is_alone || usage.total() <= self.total_for_input;
                usage.bodies <= self.bodies && has_room
            }
            MemoryUse::Download => usage.streams <= self.downloads && usage.total() <= self.total,
            MemoryUse::Import => {
                usage.streams <= self.streams && usage.total() <= self.total_for_input
            }
            MemoryUse::Work => usage.work <= self.work && usage.total() <= self.total,
            MemoryUse::Overdraft => usage.overdrafts == 1,
        }
    }
}
