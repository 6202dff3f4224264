//! Converts the changes of one transaction of the stream into the items that the writer stores.

use blockdb::{Document, Object, Result, Timestamp, Value};

use super::migration::PendingMigration;
use super::original_names::OriginalColumnNames;
use crate::history::journal::PartialTransaction;
use crate::history::revision::encode_revision;
use crate::history::row_layout::RowLayout;
use crate::lsn::Lsn;
use crate::pgoutput::Cell;

/// The prefix of the application's message that names the user and the request.
pub(super) const AUTHOR_MESSAGE_PREFIX: &[u8] = b"blockdb";
/// Every revision of the transaction repeats this message.
const AUTHOR_BYTES_MAX: usize = 4096;

/// What the reader passes to the writer. A table is an index into the list of tables in the journal, the
/// collection with the follower's state.
pub(super) enum StreamItem {
    /// One message of the stream. `progress_before` is the part of its transaction that precedes it.
    Change {
        progress_before: PartialTransaction,
        table: usize,
        deletion: Option<(String, Document)>,
        row: Option<(String, RowImage)>,
        time: Timestamp,
        is_insert: bool,
    },
    Truncate {
        progress_before: PartialTransaction,
        tables: Vec<usize>,
        change_metadata: Object,
        time: Timestamp,
    },
    /// All transactions before `end` were passed. `last_commit` has the position and the time of the last commit,
    /// and `committed_us` is this time on the local clock. With `needs_prompt_commit`, the writer stores the position even
    /// if no rows are pending.
    Boundary {
        end: Lsn,
        last_commit: Option<(Lsn, i64)>,
        committed_us: Option<i64>,
        needs_prompt_commit: bool,
    },
    /// The stream has new columns under names that they have lost since.
    ColumnsRenamed { table: usize, names: OriginalColumnNames },
    /// The stream has columns that the catalog does not explain, so the table needs a copy.
    UnexplainedColumns { table: usize, columns: Vec<String> },
    /// PostgreSQL has described the table again.
    RelationDescribed { table: usize, migration: Option<PendingMigration> },
    /// The next change is in a partition that the known definition lacks.
    UnknownPartition { table: usize, oid: u32 },
    /// A change cannot be stored, for example because its table had no key.
    Unstorable { progress_before: PartialTransaction, table: usize, reason: String },
}

pub(super) enum RowImage {
    Complete(Document),
    /// An update without some large values. The newest revision of `previous_key` has those in `unsent_columns`, but not those in
    /// `missing`.
    Incomplete {
        fields: Object,
        change_metadata: Object,
        unsent_columns: Vec<String>,
        missing_columns: Vec<String>,
        previous_key: String,
    },
}

/// A table as the stream describes it.
pub(super) struct TargetTable {
    pub layout: RowLayout,
    /// Whether the revisions of a changed key name the other key.
    pub should_link_changed_keys: bool,
    /// Columns whose stored values have another type, or belong to another column with the same name.
    pub replaced_columns: Vec<String>,
}

pub(super) struct StreamTransaction {
    /// Counts the changes so far.
    progress: PartialTransaction,
    /// The changes that an earlier session has stored.
    stored_change_count: u64,
    time: Timestamp,
    /// The fields of `_change` that all changes have from now on.
    change_fields: Object,
    pub needs_prompt_commit: bool,
}

impl StreamTransaction {
    pub fn begin(xid: u32, lsn: Lsn, time_us: i64, partial: Option<PartialTransaction>) -> Self {
        let stored_change_count =
            partial.filter(|partial| partial.lsn == lsn).map_or(0, |partial| partial.changes);
        let progress = PartialTransaction { transaction: xid, lsn, changes: 0 };
        let time = Timestamp::from_micros(time_us);
        let mut new_transaction = StreamTransaction {
            progress,
            stored_change_count,
            time,
            change_fields: Object::new(),
            needs_prompt_commit: false,
        };
        new_transaction.reset_change_fields(Object::new());
        new_transaction
    }

    fn reset_change_fields(&mut self, author: Object) {
        self.change_fields = author;
        self.change_fields.insert("transaction", i64::from(self.progress.transaction));
        self.change_fields.insert("lsn", self.progress.lsn.to_string());
        self.change_fields.insert("time", self.time);
    }

    /// Takes the user, the request and further fields from a message. Any role can send one, so an invalid message must not stop the
    /// follower. Its beginning is stored as text.
    pub fn set_author(&mut self, content: &[u8]) {
        let truncated_content = &content[..content.len().min(AUTHOR_BYTES_MAX)];
        let is_flat = |value: &Value| !matches!(value, Value::Array(_) | Value::Object(_));
        let mut parsed =
            Document::from_json_slice(truncated_content).ok().map(|document| document.to_object());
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
                let flatten = |value: &Value| {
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
                    .map(|(name, value)| (name, flatten(value)))
                    .collect();
                author.extend((!others.is_empty()).then_some(("context", others)));
            }
            None => drop(author.insert(
                "invalid_message",
                String::from_utf8_lossy(truncated_content).into_owned(),
            )),
        }
        self.reset_change_fields(author);
    }

    pub fn commit_lsn(&self) -> Lsn {
        self.progress.lsn
    }

    /// Counts a change. Returns `None` if it is stored already.
    pub fn count_change(&mut self) -> Option<PartialTransaction> {
        let progress_before = self.progress;
        self.progress.changes += 1;
        (progress_before.changes >= self.stored_change_count).then_some(progress_before)
    }

    pub fn change_metadata(&self, op: &str) -> Object {
        let mut change = self.change_fields.clone();
        change.insert("op", op);
        change
    }

    /// An insert has only `new`, and a delete only `old`. If an update changes the key, the record of the old key
    /// is soft-deleted.
    pub fn to_stream_item(
        &self,
        progress_before: PartialTransaction,
        table_index: usize,
        target: &TargetTable,
        op: &str,
        old: Option<&[Cell<'_>]>,
        new: Option<&[Cell<'_>]>,
    ) -> Result<StreamItem> {
        let TargetTable { layout, should_link_changed_keys: should_link_keys, replaced_columns } =
            target;
        let new_key = new.map(|new| layout.key(new, old)).transpose()?;
        let old_key = old
            .map(|old| layout.key(old, None))
            .transpose()?
            .filter(|key| Some(key) != new_key.as_ref());
        let mut deletion = None;
        if let (Some(old), Some(key)) = (old, &old_key) {
            let mut change = self.change_metadata("delete");
            change.insert("ended", true);
            if let Some(new_key) = new_key.as_ref().filter(|_| *should_link_keys) {
                change.insert("new_key", new_key.as_str());
            }
            deletion = Some((key.clone(), encode_revision(layout.key_fields(old)?, change)?));
        }
        let mut row = None;
        if let (Some(new), Some(key)) = (new, new_key) {
            let mut change = self.change_metadata(op);
            if let Some(old_key) = old_key.as_ref().filter(|_| *should_link_keys) {
                change.insert("old_key", old_key.as_str());
            }
            let row_image = match layout.fields(new, old)? {
                (fields, unsent) if unsent.is_empty() => {
                    RowImage::Complete(encode_revision(fields, change)?)
                }
                (fields, unsent) => {
                    let (missing, unsent) =
                        unsent.into_iter().partition(|name| replaced_columns.contains(name));
                    let previous_key = old_key.unwrap_or_else(|| key.clone());
                    RowImage::Incomplete {
                        fields,
                        change_metadata: change,
                        unsent_columns: unsent,
                        missing_columns: missing,
                        previous_key,
                    }
                }
            };
            row = Some((key, row_image));
        }
        Ok(StreamItem::Change {
            progress_before,
            table: table_index,
            deletion,
            row,
            time: self.time,
            is_insert: op == "insert",
        })
    }
}
