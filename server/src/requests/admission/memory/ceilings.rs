//! Decides whether the memory budget has room for a reservation. `mod.rs` keeps the accounts.
//!
//! ```text
//!   0                     5/8                               3/4                                      the budget
//!   ├── all uses ──────────┼── all but downloads and work ────┼── the overdraft, and calls that wait ──┤
//! ```
//!
//! Only bodies can fill the common part alone. Each other use leaves room to the rest.

use crate::config::Limits;

/// The memory of a stream: its thread, the records that it reads ahead, and the chunks that wait for the client.
pub const STREAM_BYTES: u64 = 1 << 20;
/// The memory of a long call: its thread and its buffers.
pub const LONG_CALL_BYTES: u64 = 1 << 20;
/// Each stream occupies a thread, so a large budget must not allow more of them.
pub const STREAMS_MAX: u64 = 256;
/// This much of each body needs no room next to streams and work. So small calls run on a busy server.
const SMALL_BODY_BYTES: u64 = 32 << 10;
/// A streamed document that needs no more memory than this can pass the slow readers of larger ones.
const MODERATE_DOCUMENT_BYTES: u64 = 4 << 20;
/// A lower setting limits only the bodies. A program may need several streams at the same time.
const BUDGET_BYTES_MIN: u64 = 64 << 20;

/// What memory is reserved for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryUse {
    /// The body of a request.
    Body,
    /// The buffers of a streamed response.
    Download,
    /// The buffers of an import, without its batches.
    Import,
    /// A call that has given its turn to others, because it takes long.
    LongCall,
    /// A call that waits for memory, with the document that it has read.
    Waiting,
    /// Large responses on their way to a client.
    Output,
    /// The large documents of a stream. They count as output, and the largest ones stop at half of its ceiling.
    StreamedDocument,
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
    pub long_calls: u64,
    /// This is not a part of the total, because waiting calls must not keep others from ending.
    pub waiting: u64,
    pub output: u64,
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
            MemoryUse::LongCall => Usage { long_calls: bytes, ..none },
            MemoryUse::Waiting => Usage { waiting: bytes, ..none },
            MemoryUse::Output | MemoryUse::StreamedDocument => Usage { output: bytes, ..none },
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
            long_calls: self.long_calls - old.long_calls + new.long_calls,
            waiting: self.waiting - old.waiting + new.waiting,
            output: self.output - old.output + new.output,
            work: self.work - old.work + new.work,
            overdrafts: self.overdrafts - old.overdrafts + new.overdrafts,
        }
    }

    /// The bytes that compete for room.
    pub fn total(&self) -> u64 {
        self.large_bodies + self.streams + self.long_calls + self.output + self.work
    }
}

/// The highest [`Usage`] of one tenant, or of all callers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ceilings {
    bodies: u64,
    /// The total up to which downloads and work are admitted.
    pub low_total: u64,
    /// The total up to which the other uses are admitted.
    high_total: u64,
    /// The ceiling of long calls, of output and of work.
    one_use: u64,
    streams: u64,
    /// The part of `streams` up to which downloads are admitted. Slow readers leave the rest to imports.
    downloads: u64,
}

impl Ceilings {
    /// The ceilings for a `share` of the budget in `limits`. `replication_bytes` of this budget are not for requests.
    pub fn new(limits: &Limits, replication_bytes: u64, share: f64) -> Ceilings {
        let share_of = |bytes: u64| (bytes as f64 * share.min(1.0)) as u64;
        let setting = u64::from(limits.bodies_bytes_max);
        let budget = setting.saturating_sub(replication_bytes).max(BUDGET_BYTES_MIN);
        let low_total = budget / 8 * 5;
        let one_use = low_total / 4 * 3;
        let streams = share_of(one_use.min(STREAMS_MAX * STREAM_BYTES));
        Ceilings {
            bodies: share_of(setting),
            low_total: share_of(low_total),
            high_total: share_of(budget / 4 * 3),
            one_use: share_of(one_use),
            streams,
            downloads: streams / 8 * 7,
        }
    }

    /// Whether an account may have `usage`, which includes the new reservation `own`.
    pub fn allow(&self, purpose: MemoryUse, usage: Usage, own: Usage) -> bool {
        let others = usage.replacing(own, Usage::default());
        let is_below_low = usage.total() <= self.low_total;
        let is_below_high = usage.total() <= self.high_total;
        match purpose {
            MemoryUse::Body => {
                // The largest body that the settings allow always fits if it is alone.
                let has_room = own.large_bodies == 0 || others.total() == 0 || is_below_high;
                usage.bodies <= self.bodies && has_room
            }
            MemoryUse::Download => usage.streams <= self.downloads && is_below_low,
            MemoryUse::Import => usage.streams <= self.streams && is_below_high,
            MemoryUse::LongCall => {
                others.long_calls == 0 || (usage.long_calls <= self.one_use && is_below_high)
            }
            // The last one may exceed the ceilings, so that a response of any size can be sent.
            MemoryUse::Output => {
                others.output == 0
                    || (others.output < self.one_use && others.total() < self.high_total)
            }
            MemoryUse::StreamedDocument => {
                let has_room = match own.output {
                    ..=MODERATE_DOCUMENT_BYTES => usage.output <= self.one_use,
                    _ => others.output < self.one_use / 2,
                };
                others.output == 0 || (has_room && others.total() < self.high_total)
            }
            MemoryUse::Waiting => others.waiting == 0 || usage.waiting <= self.high_total / 3,
            MemoryUse::Work => usage.work <= self.one_use && is_below_low,
            // Otherwise one call after the other could add a response that its client does not read.
            MemoryUse::Overdraft => usage.overdrafts == 1 && usage.output < self.one_use,
        }
    }
}
