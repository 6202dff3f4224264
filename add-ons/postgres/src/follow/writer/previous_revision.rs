//! Completes a changed row from the newest revision of its key, which can be stored or still pending.

use blockdb::{Code, Document, Object, Result, Value};

use super::StreamWriter;
use crate::follow::migration;
use crate::follow::transaction::RowImage;
use crate::history::followed_table::RowSyncState;
use crate::history::journal::string_array;
use crate::history::revision::{encode_revision, move_column, with_change_field};
use crate::history::{AFTER_GAP_FIELD, MISSING_COLUMNS_FIELD};

impl StreamWriter<'_, '_> {
    /// Adds the large values that an update has not sent. If they are erased or unknown, the revision names their columns.
    pub(super) fn fill_unsent_values(
        &mut self,
        table: usize,
        key: &str,
        row: RowImage,
    ) -> Result<Document> {
        let (mut fields, mut change_metadata, unsent, mut missing, previous_key) = match row {
            RowImage::Complete(document) => return Ok(document),
            RowImage::Incomplete {
                fields,
                change_metadata: change,
                unsent_columns: unsent,
                missing_columns: missing,
                previous_key,
            } => (fields, change, unsent, missing, previous_key),
        };
        let has_key_changed = previous_key != key;
        let (seq, mut stored) = match self.newest_revision(table, previous_key)? {
            Some((seq, found)) => (seq, found.try_to_object()?),
            None => (None, Object::new()),
        };
        let followed = &self.journal.source.tables[table];
        for name in unsent {
            let is_known = seq
                .is_none_or(|seq| self.copies.is_stored_value_current(followed, seq, &name))
                && !stored.get(&name).is_some_and(Value::is_null);
            if !is_known || !move_column(&mut stored, &name, &mut fields, &mut change_metadata) {
                missing.push(name);
            }
        }
        if !missing.is_empty() {
            change_metadata.insert(MISSING_COLUMNS_FIELD, string_array(missing));
            // The copy may have passed the new key, so it must read the table once more.
            if has_key_changed && followed.running_copy.is_some_and(|copy| !copy.needs_another_pass)
            {
                self.amend_table(table, |followed| {
                    followed
                        .running_copy
                        .iter_mut()
                        .for_each(|copy| copy.needs_another_pass = true);
                    Vec::new()
                })?;
            }
        }
        encode_revision(fields, change_metadata)
    }

    /// Lets an update say which columns a migration has changed since the newest revision of `key`. It reads that revision only between
    /// a migration and the end of its copy.
    pub(super) fn mark_migrated(
        &mut self,
        table: usize,
        key: &str,
        row: Document,
    ) -> Result<Document> {
        let followed = &self.journal.source.tables[table];
        // Until the copy after a migration has ended, stored rows have outdated values in `stale_columns`, and lack
        // those of `columns_to_backfill`.
        if followed.stale_columns.is_empty()
            && followed.columns_to_backfill.is_empty()
            && !self.migrations_by_table.contains_key(&table)
        {
            return Ok(row);
        }
        let Some((seq, previous)) = self.newest_revision(table, key.to_owned())? else {
            return Ok(row);
        };
        let previous = previous.try_to_object()?;
        let followed = &self.journal.source.tables[table];
        let is_outdated = seq.is_some_and(|seq| !self.copies.has_copy_reached(followed, seq));
        migration::mark_migrated_columns(row, &previous, followed, |column| {
            is_outdated && migration::is_column_awaiting_copy(followed, &previous, column)
                || self
                    .migrations_by_table
                    .get(&table)
                    .is_some_and(|it| it.has_changed(&previous, column))
        })
    }

    /// Lets an update say that the row can have had other changes since the newest revision of `key`.
    pub(super) fn mark_after_gap(
        &mut self,
        table: usize,
        key: &str,
        row: Document,
    ) -> Result<Document> {
        if self.journal.source.tables[table].sync_state != RowSyncState::AfterGap {
            return Ok(row);
        }
        let previous_seq = self.newest_revision(table, key.to_owned())?.map(|(seq, _)| seq);
        let followed = &self.journal.source.tables[table];
        // A pending revision has no sequence number. It is newer than a running copy.
        let is_previous_current = followed.running_copy.is_some()
            && previous_seq.is_some_and(|seq| {
                seq.is_none_or(|seq| self.copies.has_copy_reached(followed, seq))
            });
        if is_previous_current {
            Ok(row)
        } else {
            with_change_field(row.try_to_object()?, AFTER_GAP_FIELD, true)
        }
    }

    pub(super) fn index_pending(&mut self) {
        for (index, revision) in
            self.pending_revisions.iter().enumerate().skip(self.indexed_revision_count)
        {
            self.newest_pending_index_by_key
                .insert((revision.table_index, revision.key.clone()), index);
        }
        self.indexed_revision_count = self.pending_revisions.len();
    }

    /// The newest revision of a key, with its sequence number if it is committed.
    pub(super) fn newest_revision(
        &mut self,
        table: usize,
        key: String,
    ) -> Result<Option<(Option<u64>, Document)>> {
        self.index_pending();
        let entry = (table, key);
        if let Some(index) = self.newest_pending_index_by_key.get(&entry) {
            return Ok(Some((None, self.pending_revisions[*index].document.clone())));
        }
        match self
            .follower
            .db
            .collection(&self.journal.source.tables[table].collection)
            .get(&entry.1)
        {
            Err(error) if error.code() == Code::Erased => Ok(None),
            record => Ok(record?.map(|record| (Some(record.seq), record.document))),
        }
    }
}
