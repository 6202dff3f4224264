//! Keeps the stream from storing a row again that was erased after PostgreSQL had committed its change.

use blockdb::{Result, Timestamp};

use super::StreamWriter;
use crate::history::followed_table::RowSyncState;
use crate::history::journal::JournalEvent;

const KEY_CHANGED_BEFORE_ERASURE_REASON: &str = "a row got another key before its old key was erased; if PostgreSQL still has the row, erase its new key after the copy";

impl StreamWriter<'_, '_> {
    /// Reads the new erasures of a table before its first change in a batch, which PostgreSQL committed at `time`.
    pub(super) fn refresh_erasures(&mut self, table: usize, time: Timestamp) -> Result<()> {
        let erasures = self.erasures_by_table.entry(table).or_default();
        if erasures.is_read_since_last_commit {
            return Ok(());
        }
        erasures.refresh(
            &self.follower.db.collection(&self.journal.source.tables[table].collection),
            time,
        )
    }

    /// Whether the row with `key` was erased after `time`. This is unknown for a personal key.
    pub(super) fn is_erased_after(&self, table: usize, key: &str, time: Timestamp) -> Result<bool> {
        let erasures = &self.erasures_by_table[&table];
        let name = &self.journal.source.tables[table].collection;
        Ok(!erasures.is_empty()
            && erasures.is_row_erased(&self.follower.db.collection(name), key, time)?)
    }

    /// Whether the row was erased after PostgreSQL had committed this change of it. The journal records that the
    /// change is skipped.
    pub(super) fn should_skip_erased_change(
        &mut self,
        table: usize,
        key: &str,
        old_key: Option<&str>,
        time: Timestamp,
        is_insert: bool,
    ) -> Result<bool> {
        let followed = &self.journal.source.tables[table];
        let is_erased = if followed.has_personal_keys {
            // An erasure does not name personal keys. But only an erasure explains the update of a row without a record.
            !is_insert
                && followed.sync_state == RowSyncState::Current
                && self.erasures_by_table[&table].has_erased_personal_key(time)
                && self.newest_revision(table, old_key.unwrap_or(key).to_owned())?.is_none()
        } else if self.is_erased_after(table, key, time)? {
            true
        } else if let Some(old_key) = old_key
            && self.is_erased_after(table, old_key, time)?
        {
            // No erasure explains to a reader why the new key lacks this change.
            self.record_gap(table, KEY_CHANGED_BEFORE_ERASURE_REASON)?;
            true
        } else {
            false
        };
        if is_erased {
            self.record_skipped_change(table, time)?;
        }
        Ok(is_erased)
    }

    /// Records a gap from a change that PostgreSQL committed at `time` to the erasure for which it is skipped. Without
    /// the gap, a proof of this period would claim to have all changes.
    pub(super) fn record_skipped_change(&mut self, table: usize, time: Timestamp) -> Result<()> {
        let erasures = self.erasures_by_table.entry(table).or_default();
        if Some(time) < erasures.skips_recorded_until {
            return Ok(());
        }
        // A gap includes neither of its bounds.
        let [since, just_after] = [-1, 1].map(|us| Timestamp::from_micros(time.micros() + us));
        let until = erasures.newest_time().max(Some(just_after));
        erasures.skips_recorded_until = until;
        let source = self.journal.source.clone();
        let event = JournalEvent::for_table("changes_erased", &source.tables[table])
            .with_field("since", since)
            .with_field("until", until);
        self.journal.commit_source(source, self.journal.position, vec![event])
    }

    /// Whether the key is personal and has no record. A soft delete of it would bring an erased key back.
    pub(super) fn is_erased_personal_key(&mut self, table: usize, key: &str) -> Result<bool> {
        let is_personal = self.journal.source.tables[table].has_personal_keys;
        let is_erased = is_personal && self.newest_revision(table, key.to_owned())?.is_none();
        if let Some(copy_state) =
            self.copies.get_mut(&self.journal.source.tables[table]).filter(|_| is_erased)
        {
            copy_state.deleted_personal_keys.insert(key.to_owned());
        }
        Ok(is_erased)
    }
}
