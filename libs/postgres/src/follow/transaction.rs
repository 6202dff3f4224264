//! Converts the changes of one transaction of the stream into the items that the writer stores.

use blockdb::{Document, Object, Result, Timestamp, Value};

use super::first_names::FirstNames;
use super::migration::Migration;
use crate::history::journal::Partial;
use crate::history::layout::Layout;
use crate::history::revision::document;
use crate::lsn::Lsn;
use crate::pgoutput::Cell;

/// The prefix of the application's message that names the user and the request.
pub(super) const AUTHOR: &[u8] = b"blockdb";
/// Every revision of the transaction repeats this message.
const AUTHOR_BYTES_MAX: usize = 4096;

/// What the reader passes to the writer. A table is an index into the journal's tables.
pub(super) enum Item {
    /// One message of the stream. `before` is the part of its transaction that precedes it.
    Change {
        before: Partial,
        table: usize,
        ended: Option<(String, Document)>,
        row: Option<(String, Row)>,
        time: Timestamp,
        is_insert: bool,
    },
    Truncate {
        before: Partial,
        tables: Vec<usize>,
        change: Object,
        time: Timestamp,
    },
    /// All transactions before `end` were passed. `last` has the position and the time of the last commit, and `committed_us` is
    /// this time on the local clock.
    Boundary {
        end: Lsn,
        last: Option<(Lsn, i64)>,
        committed_us: Option<i64>,
        is_urgent: bool,
    },
    /// The stream has new columns under names that they have lost since.
    Renamed {
        table: usize,
        names: FirstNames,
    },
    /// The stream has columns that the catalog does not explain, so the table needs a copy.
    Irregular {
        table: usize,
        columns: Vec<String>,
    },
    /// PostgreSQL has described the table again.
    Described {
        table: usize,
        migration: Option<Migration>,
    },
    /// The next change is in a partition that the known definition lacks.
    Partition {
        table: usize,
        oid: u32,
    },
    /// A change cannot be stored, for example because its table had no key.
    Lost {
        before: Partial,
        table: usize,
        reason: String,
    },
}

pub(super) enum Row {
    Complete(Document),
    /// An update without some large values. The newest revision of `previous` has those in `unsent`, but not those in
    /// `missing`.
    Incomplete {
        fields: Object,
        change: Object,
        unsent: Vec<String>,
        missing: Vec<String>,
        previous: String,
    },
}

/// A table as the stream describes it.
pub(super) struct Target {
    pub layout: Layout,
    /// Whether the revisions of a changed key name the other key.
    pub links_keys: bool,
    /// Columns whose stored values have another type, or belong to another column with the same name.
    pub replaced: Vec<String>,
}

pub(super) struct Transaction {
    /// Counts the changes so far.
    seen: Partial,
    /// The changes that an earlier session has stored.
    stored: u64,
    time: Timestamp,
    /// The fields of `_change` that all changes have from now on.
    change: Object,
    pub is_urgent: bool,
}

impl Transaction {
    pub fn begin(transaction: u32, lsn: Lsn, time_us: i64, partial: Option<Partial>) -> Self {
        let stored =
            partial.filter(|partial| partial.lsn == lsn).map_or(0, |partial| partial.changes);
        let seen = Partial { transaction, lsn, changes: 0 };
        let time = Timestamp::from_micros(time_us);
        let mut begun = Transaction { seen, stored, time, change: Object::new(), is_urgent: false };
        begun.describe(Object::new());
        begun
    }

    fn describe(&mut self, author: Object) {
        self.change = author;
        self.change.insert("transaction", i64::from(self.seen.transaction));
        self.change.insert("lsn", self.seen.lsn.to_string());
        self.change.insert("time", self.time);
    }

    /// Takes the user, the request and further fields from a message. Any role can send one, so an invalid message must not stop the
    /// follower. Its beginning is stored as text.
    pub fn set_author(&mut self, content: &[u8]) {
        let head = &content[..content.len().min(AUTHOR_BYTES_MAX)];
        let is_flat = |value: &Value| !matches!(value, Value::Array(_) | Value::Object(_));
        let mut parsed = Document::from_json_slice(head).ok().map(|document| document.to_object());
        let fields = parsed.as_mut().map(|all| {
            ["user", "request"].map(|name| (name, all.remove(name).unwrap_or_default()))
        });
        let mut author = Object::new();
        match fields.filter(|fields| fields.iter().all(|(_, value)| is_flat(value))) {
            Some(fields) => {
                for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
                    author.insert(name, value);
                }
                // As text, no nested value can make the revision too deep.
                let flat = |value: &Value| {
                    if is_flat(value) {
                        value.clone()
                    } else {
                        serde_json::json!(value).to_string().into()
                    }
                };
                let others: Object = parsed
                    .iter()
                    .flat_map(Object::iter)
                    .filter(|(name, _)| !name.starts_with('$'))
                    .map(|(name, value)| (name, flat(value)))
                    .collect();
                author.extend((!others.is_empty()).then_some(("context", others)));
            }
            None => {
                drop(author.insert("invalid_message", String::from_utf8_lossy(head).into_owned()))
            }
        }
        self.describe(author);
    }

    pub fn commit(&self) -> Lsn {
        self.seen.lsn
    }

    /// Counts a change. Returns `None` if it is stored already.
    pub fn count(&mut self) -> Option<Partial> {
        let before = self.seen;
        self.seen.changes += 1;
        (before.changes >= self.stored).then_some(before)
    }

    pub fn change(&self, op: &str) -> Object {
        let mut change = self.change.clone();
        change.insert("op", op);
        change
    }

    /// An insert has only `new`, and a delete only `old`. If an update changes the key, the old key ends.
    pub fn item(
        &self,
        before: Partial,
        table: usize,
        target: &Target,
        op: &str,
        old: Option<&[Cell<'_>]>,
        new: Option<&[Cell<'_>]>,
    ) -> Result<Item> {
        let Target { layout, links_keys, replaced } = target;
        let new_key = new.map(|new| layout.key(new, old)).transpose()?;
        let old_key = old
            .map(|old| layout.key(old, None))
            .transpose()?
            .filter(|key| Some(key) != new_key.as_ref());
        let mut ended = None;
        if let (Some(old), Some(key)) = (old, &old_key) {
            let mut change = self.change("delete");
            change.insert("ended", true);
            if let Some(new_key) = new_key.as_ref().filter(|_| *links_keys) {
                change.insert("new_key", new_key.as_str());
            }
            ended = Some((key.clone(), document(layout.key_fields(old)?, change)?));
        }
        let mut row = None;
        if let (Some(new), Some(key)) = (new, new_key) {
            let mut change = self.change(op);
            if let Some(old_key) = old_key.as_ref().filter(|_| *links_keys) {
                change.insert("old_key", old_key.as_str());
            }
            let content = match layout.fields(new, old)? {
                (fields, unsent) if unsent.is_empty() => Row::Complete(document(fields, change)?),
                (fields, unsent) => {
                    let (missing, unsent) =
                        unsent.into_iter().partition(|name| replaced.contains(name));
                    let previous = old_key.unwrap_or_else(|| key.clone());
                    Row::Incomplete { fields, change, unsent, missing, previous }
                }
            };
            row = Some((key, content));
        }
        Ok(Item::Change { before, table, ended, row, time: self.time, is_insert: op == "insert" })
    }
}
