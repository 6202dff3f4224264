//! The erasures that are newer than the stream's position. A change from before one of them must not bring its row back.

use std::collections::HashMap;

use blockdb::{ChangeKind, Collection, LogBound, Result, Timestamp};

/// Those of one collection.
#[derive(Default)]
pub(super) struct Erasures {
    /// The time of the last one of each key. `None` is for all personal keys.
    times: HashMap<Option<String>, Timestamp>,
    last_seq: u64,
    /// Whether they were read since the last commit.
    pub is_fresh: bool,
    /// Whether the journal has the event that changes were left out.
    pub is_recorded: bool,
}

impl Erasures {
    /// Reads the new ones. Those up to `time` cannot affect a change any more.
    pub fn refresh(&mut self, collection: &Collection, time: Timestamp) -> Result<()> {
        self.times.retain(|_, erased| *erased > time);
        for erasure in collection.erasures(time, LogBound::Open)? {
            if erasure.seq > self.last_seq {
                for change in collection.diff(erasure.seq - 1, erasure.seq)? {
                    let change = change?;
                    if change.kind == ChangeKind::Erased {
                        self.times.insert(change.key, change.timestamp);
                    }
                }
                self.last_seq = erasure.seq;
                self.is_recorded = false;
            }
        }
        self.is_fresh = true;
        Ok(())
    }

    /// Whether revisions of `key` were erased after `time`.
    pub fn follow(&self, key: Option<&str>, time: Timestamp) -> bool {
        self.times.get(&key.map(str::to_owned)).is_some_and(|erased| *erased > time)
    }
}
