//! The feed of whole commits, with their removals.

use std::sync::Arc;

use blockdb::unstable::system::Mutex;
use blockdb::{Commit, FeedQuery, FeedScope, LogBound, Removal, Stopper};

use crate::database::NativeDatabase;
use crate::error::Result;
use crate::page::parse_filter;
use crate::record::NativeRecord;

/// The first and the last `seq` of a range.
#[derive(Debug, uniffi::Record)]
pub struct NativePositions {
    /// The first one.
    pub first: i64,
    /// The last one.
    pub last: i64,
}

/// Records that have left the database.
#[derive(Debug, uniffi::Record)]
pub struct NativeRemoval {
    /// `erasure`, `expiry`, `drop` or `purge`.
    pub kind: String,
    /// The name of their collection.
    pub collection: String,
    /// Whether all records of the collection are gone.
    pub is_whole_collection: bool,
    /// Their positions.
    pub positions: Vec<NativePositions>,
    /// The keys whose newest revision is among them, unless keys are personal.
    pub gone_keys: Vec<String>,
}

impl From<Removal> for NativeRemoval {
    fn from(removal: Removal) -> Self {
        let to_range = |&(first, last): &(u64, u64)| NativePositions {
            first: first as i64,
            last: last as i64,
        };
        NativeRemoval {
            kind: removal.kind.as_str().to_owned(),
            is_whole_collection: removal.is_whole_collection(),
            positions: removal.positions.iter().map(to_range).collect(),
            collection: removal.collection,
            gone_keys: removal.gone_keys,
        }
    }
}

/// The changes of one transaction or batch.
#[derive(Debug, uniffi::Record)]
pub struct NativeCommit {
    /// What it has removed.
    pub removals: Vec<NativeRemoval>,
    /// What it has written.
    pub records: Vec<NativeRecord>,
    /// The position after it.
    pub cursor: String,
}

/// Returns one commit after the other.
#[derive(uniffi::Object)]
pub struct NativeCommits {
    commits: Mutex<Box<dyn Iterator<Item = blockdb::Result<Commit>> + Send>>,
    stopper: Option<Stopper>,
}

impl std::fmt::Debug for NativeCommits {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NativeCommits").finish_non_exhaustive()
    }
}

#[uniffi::export]
impl NativeCommits {
    /// Waits for the next commit. Returns none after the last one, after `stop`, and when the database is closed.
    pub fn next_commit(&self) -> Result<Option<NativeCommit>> {
        let commit = self.commits.lock().next().transpose()?;
        Ok(commit.map(|Commit { removals, records, cursor }| NativeCommit {
            removals: removals.into_iter().map(NativeRemoval::from).collect(),
            records: records.into_iter().map(NativeRecord::from).collect(),
            cursor,
        }))
    }

    /// Ends a waiting call of `next_commit`. Can be called from any thread.
    pub fn stop(&self) {
        self.stopper.iter().for_each(Stopper::stop);
    }
}

#[uniffi::export]
impl NativeDatabase {
    /// Returns the commits after `after` of the collection `name`, or of all whose names begin with it if it `is_prefix`. If it
    /// `is_live`, they have no end.
    pub fn commits(
        &self,
        name: String,
        is_prefix: bool,
        after: Option<String>,
        matching: Option<String>,
        is_live: bool,
    ) -> Result<Arc<NativeCommits>> {
        let after = after.as_deref().unwrap_or("start");
        let query = FeedQuery {
            after: if is_live {
                LogBound::parse_watch_start(Some(after))?
            } else {
                LogBound::parse(after)?
            },
            filter: matching.map(|text| parse_filter(Some(&text))).transpose()?,
            ..FeedQuery::new(if is_prefix {
                FeedScope::Prefix(name)
            } else {
                FeedScope::Collection(name)
            })
        };
        let (stopper, events): (_, blockdb::Events) = if is_live {
            let watch = self.0.watch_with(&query)?;
            (watch.stopper(), Box::new(watch))
        } else {
            (None, self.0.changes_with(&query)?)
        };
        Ok(Arc::new(NativeCommits {
            commits: Mutex::new(Box::new(blockdb::commits(events))),
            stopper,
        }))
    }
}
