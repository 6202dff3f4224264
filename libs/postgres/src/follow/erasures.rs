//! The erasures that are newer than the stream's position. A change from before one of them must not bring its row back.

use std::collections::HashMap;

use blockdb::{ChangeKind, Code, Collection, LogBound, Result, Timestamp};

struct Erasure {
    seq: u64,
    time: Timestamp,
}

/// Those of one collection.
#[derive(Default)]
pub(super) struct Erasures {
    /// Those of each key. `None` is for all personal keys.
    by_key: HashMap<Option<String>, Vec<Erasure>>,
    /// They were read up to this size of the collection. It is 0 before the first reading.
    pub seen_size: u64,
    /// Whether they were read since the last commit.
    pub is_fresh: bool,
    /// Whether the journal has the event that changes were left out.
    pub is_recorded: bool,
}

impl Erasures {
    /// Reads the new ones. Those up to `time` cannot affect a change any more.
    pub fn refresh(&mut self, collection: &Collection, time: Timestamp) -> Result<()> {
        self.by_key.retain(|_, erasures| {
            erasures.retain(|it| it.time > time);
            !erasures.is_empty()
        });
        let after = if self.seen_size == 0 {
            self.seen_size = collection.describe()?.size;
            LogBound::from(time)
        } else {
            LogBound::from(self.seen_size - 1)
        };
        for erasure in collection.erasures(after, LogBound::Open)? {
            self.seen_size = self.seen_size.max(erasure.seq + 1);
            if Timestamp::parse(&erasure.timestamp)? <= time {
                continue;
            }
            for change in collection.diff(erasure.seq - 1, erasure.seq)? {
                let change = change?;
                if change.kind == ChangeKind::Erased {
                    let entry = Erasure { seq: erasure.seq, time: change.timestamp };
                    self.by_key.entry(change.key).or_default().push(entry);
                }
            }
            self.is_recorded = false;
        }
        self.is_fresh = true;
        Ok(())
    }

    /// Whether the last reading has found none that can affect a change.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Whether revisions of any personal key were erased after `time`.
    pub fn has_personal_key(&self, time: Timestamp) -> bool {
        self.after(None, time).next().is_some()
    }

    /// Whether an erasure after `time` has erased the revision of `key` that was the newest one then.
    pub fn has_row(&self, collection: &Collection, key: &str, time: Timestamp) -> Result<bool> {
        for erasure in self.after(Some(key.to_owned()), time) {
            match collection.get_as_of(key, erasure.seq) {
                Err(error) if error.code() == Code::Erased => return Ok(true),
                found => drop(found?),
            }
        }
        Ok(false)
    }

    fn after(&self, key: Option<String>, time: Timestamp) -> impl Iterator<Item = &Erasure> {
        self.by_key.get(&key).into_iter().flatten().filter(move |it| it.time > time)
    }
}
