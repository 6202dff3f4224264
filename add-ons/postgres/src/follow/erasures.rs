//! The erasures that are newer than the stream's position. A change from before one of them must not bring its row back.

use std::collections::HashMap;

use blockdb::{ChangeKind, Code, Collection, LogBound, Result, Timestamp};

struct Erasure {
    seq: u64,
    time: Timestamp,
}

/// The recent erasures of one collection.
#[derive(Default)]
pub(super) struct RecentErasures {
    /// Those of each key. `None` is for all personal keys.
    by_key: HashMap<Option<String>, Vec<Erasure>>,
    /// They were read up to this size of the collection. It is 0 before the first reading.
    pub scanned_log_size: u64,
    /// Whether they were read since the last commit.
    pub is_read_since_last_commit: bool,
    /// The end of the last gap that the journal has got for skipped changes.
    pub skips_recorded_until: Option<Timestamp>,
}

impl RecentErasures {
    /// Reads the new ones. Those up to `stream_time` cannot affect a change any more.
    pub fn refresh(&mut self, collection: &Collection, stream_time: Timestamp) -> Result<()> {
        self.by_key.retain(|_, erasures| {
            erasures.retain(|it| it.time > stream_time);
            !erasures.is_empty()
        });
        let after = if self.scanned_log_size == 0 {
            self.scanned_log_size = collection.describe()?.size;
            LogBound::from(stream_time)
        } else {
            LogBound::from(self.scanned_log_size - 1)
        };
        for erasure in collection.erasures(after, LogBound::Open)? {
            self.scanned_log_size = self.scanned_log_size.max(erasure.seq + 1);
            if Timestamp::parse(&erasure.timestamp)? <= stream_time {
                continue;
            }
            for change in collection.diff(erasure.seq - 1, erasure.seq)? {
                let change = change?;
                if change.kind == ChangeKind::Erased {
                    let entry = Erasure { seq: erasure.seq, time: change.timestamp };
                    self.by_key.entry(change.key).or_default().push(entry);
                }
            }
        }
        self.is_read_since_last_commit = true;
        Ok(())
    }

    /// Whether the last reading has found none that can affect a change.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The time of the newest one.
    pub fn newest_time(&self) -> Option<Timestamp> {
        self.by_key.values().flatten().map(|it| it.time).max()
    }

    /// Whether revisions of any personal key were erased after `time`.
    pub fn has_erased_personal_key(&self, time: Timestamp) -> bool {
        self.erasures_after(None, time).next().is_some()
    }

    /// Whether an erasure after `time` has erased the revision of `key` that was the newest one then.
    pub fn is_row_erased(
        &self,
        collection: &Collection,
        key: &str,
        time: Timestamp,
    ) -> Result<bool> {
        for erasure in self.erasures_after(Some(key.to_owned()), time) {
            match collection.get_as_of(key, erasure.seq) {
                Err(error) if error.code() == Code::Erased => return Ok(true),
                result => drop(result?),
            }
        }
        Ok(false)
    }

    fn erasures_after(
        &self,
        key: Option<String>,
        time: Timestamp,
    ) -> impl Iterator<Item = &Erasure> {
        self.by_key.get(&key).into_iter().flatten().filter(move |it| it.time > time)
    }
}
