//! Decides whether an account of the memory budget has room for a charge. `mod.rs` keeps the accounts.
//!
//! ```text
//!   0                   5/8           6/8                     7/8              the budget
//!   ├── work begins ─────┼── input ────┼── work is finished ───┼── small bodies ──┤
//! ```
//!
//! Work grows while it holds memory, so all requests could wait for each other. Therefore new work stops early, and one
//! request at a time, the *finisher*, continues. A request that is nearly alone, apart from open transactions, can pass
//! every mark. So the largest calls run too.

use blockdb::unstable::supervision::MEMORY_STEP_BYTES;

use crate::config::Limits;

/// A lower setting counts as this one. A program may need several streams at the same time.
const BUDGET_BYTES_MIN: u64 = 64 << 20;

/// How a charge is admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// Documents, parsed requests, sorts, groups and batches. The request can wait for them.
    Work,
    /// Work for a streamed response, which a slow client can make last. It leaves more room to others.
    StreamedWork,
    /// A body, a stream, a long call or a response. It can pass work that waits.
    Input,
    /// Work of a call that holds a lock, and therefore cannot wait.
    UnderLock,
    /// Writes that a transaction keeps, besides its `held_bytes`. All transactions get half of the budget.
    Transaction {
        /// What the transaction has already.
        held_bytes: u64,
    },
    /// The beginning of a body. Nothing else takes its part of the budget, so small calls run on a busy server.
    SmallBody,
}

/// The charged bytes of one tenant, or of all callers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// All but small bodies.
    pub bytes: u64,
    /// The part of `bytes` that open transactions keep.
    pub transaction_bytes: u64,
    pub small_body_bytes: u64,
}

impl Usage {
    /// Applies `change` to each number in which `claim` counts.
    pub fn update(&mut self, claim: Claim, change: impl Fn(u64) -> u64) {
        match claim {
            Claim::SmallBody => self.small_body_bytes = change(self.small_body_bytes),
            _ => self.bytes = change(self.bytes),
        }
        if let Claim::Transaction { .. } = claim {
            self.transaction_bytes = change(self.transaction_bytes);
        }
    }
}

/// The size of an account.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    bytes: u64,
    small_body_bytes: u64,
    /// The size of the whole budget. The finisher of a tenant can exceed the share, so that its largest calls run.
    budget_bytes: u64,
}

impl Room {
    /// A `share` of the budget in `limits`. `replication_bytes` of this budget are not for requests.
    pub fn new(limits: &Limits, replication_bytes: u64, share: f64) -> Room {
        let share_of = |bytes: u64| (bytes as f64 * share.min(1.0)) as u64;
        let setting = u64::from(limits.bodies_bytes_max);
        let budget = setting.saturating_sub(replication_bytes).max(BUDGET_BYTES_MIN);
        Room {
            bytes: share_of(budget),
            small_body_bytes: share_of(setting.min(budget / 8)),
            budget_bytes: budget,
        }
    }

    /// The room of the finisher of this account, whose claim is `UnderLock`.
    pub fn of_finisher(self) -> Room {
        Room { bytes: self.budget_bytes, ..self }
    }

    /// A number of eighths of the account, in bytes.
    pub fn eighths(&self, count: u64) -> u64 {
        self.bytes / 8 * count
    }

    /// Whether a request that holds `held_bytes` can get `bytes` more.
    pub fn admits(&self, usage: Usage, claim: Claim, bytes: u64, held_bytes: u64) -> bool {
        let others_bytes = (usage.bytes - usage.transaction_bytes).saturating_sub(held_bytes);
        let is_below = |eighths: u64, bytes: u64| {
            usage.bytes.saturating_add(bytes) <= self.eighths(eighths)
                || others_bytes <= self.eighths(1)
        };
        match claim {
            Claim::Work => is_below(5, bytes),
            // Streams of smaller documents can then pass.
            Claim::StreamedWork => is_below(5, bytes.saturating_add(bytes / 4)),
            Claim::Input => is_below(6, bytes),
            Claim::UnderLock => is_below(7, bytes),
            Claim::Transaction { held_bytes: kept_bytes } => {
                let half = self.eighths(4);
                let is_largest = usage.transaction_bytes.saturating_sub(kept_bytes) <= half / 8;
                (usage.transaction_bytes + bytes <= half || is_largest) && is_below(7, bytes)
            }
            Claim::SmallBody => usage.small_body_bytes + bytes <= self.small_body_bytes,
        }
    }

    /// Whether a request that holds `held_bytes` can become the finisher. One that has not begun can do so too, so that
    /// it passes slow readers. But its response must not let them fill the account.
    pub fn admits_finisher(&self, usage: Usage, claim: Claim, held_bytes: u64) -> bool {
        let has_begun = held_bytes > MEMORY_STEP_BYTES;
        match claim {
            Claim::Work | Claim::UnderLock => has_begun || usage.bytes < self.eighths(6),
            // The threads of all streams take less.
            Claim::StreamedWork => has_begun || usage.bytes < self.eighths(7) / 2,
            _ => false,
        }
    }
}
