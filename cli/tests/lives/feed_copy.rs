//! A consumer that keeps a copy of the database from its feed, and saves its cursor after each commit.

use std::collections::BTreeMap;

use blockdb::{Commit, Db, Record};

use crate::check_result::{CheckResult, ensure};

/// What a consumer has stored.
#[derive(Default)]
pub struct FeedCopy {
    cursor: Option<String>,
    /// All revisions, by collection and position.
    revisions: BTreeMap<(String, u64), Record>,
    /// The newest revisions, by collection and key.
    view: BTreeMap<(String, String), Record>,
}

impl FeedCopy {
    /// Applies the commits since the last call. The copy must then equal the database.
    pub fn follow(&mut self, db: &Db) -> CheckResult {
        for commit in blockdb::commits(db.changes("", self.cursor.as_deref())?) {
            self.apply(commit?);
        }
        let (mut revisions, mut view) = (Vec::new(), Vec::new());
        for info in db.collections("")? {
            let collection = db.collection(&info.name);
            revisions.extend(collection.revisions(None, None)?.collect::<Result<Vec<_>, _>>()?);
            view.extend(collection.scan(..).into_iter().collect::<Result<Vec<_>, _>>()?);
        }
        check_equal("revisions", self.revisions.values(), &revisions)?;
        check_equal("keys", self.view.values(), &view)
    }

    fn apply(&mut self, Commit { removals, records, cursor }: Commit) {
        for removal in &removals {
            self.revisions.retain(|_, record| !removal.covers(record));
            self.view.retain(|_, record| !removal.covers(record));
            for key in &removal.gone_keys {
                self.view.remove(&(removal.collection.clone(), key.clone()));
            }
        }
        for record in records {
            self.revisions.insert((record.collection.clone(), record.seq), record.clone());
            self.view.insert((record.collection.clone(), record.key.clone()), record);
        }
        self.cursor = Some(cursor);
    }
}

fn check_equal<'a>(
    part: &str,
    copied: impl Iterator<Item = &'a Record>,
    stored: &[Record],
) -> CheckResult {
    let identify = |record: &Record| (record.collection.clone(), record.seq, record.timestamp);
    let copied: Vec<_> = copied.map(identify).collect();
    let stored: Vec<_> = stored.iter().map(identify).collect();
    ensure!(
        copied == stored,
        "the copy from the feed has the {part} {copied:?}, but {stored:?} are stored"
    );
    Ok(())
}
