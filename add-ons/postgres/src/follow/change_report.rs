//! Turns the differences between the journal's tables and the selected ones into events and notes. The journal is the
//! collection in which the follower stores its position and its tables.

use super::column_notes::{lost_exclusion_note, omitted_column_notes};
use super::selection::{SelectedTable, TableSelection};
use crate::history::followed_table::FollowedTable;
use crate::history::journal::{JournalEvent, SourceState, string_array};
use crate::lsn::Lsn;
use crate::settings::TableName;
use crate::source::catalog::TableDescription;
use crate::source::server::ServerInfo;

/// What the journal and the operator learn about the changes of the tables.
#[derive(Default)]
pub(super) struct ChangeReport {
    pub events: Vec<JournalEvent>,
    pub notes: Vec<String>,
}

impl ChangeReport {
    /// The entries that are not followed any more. They keep their exclusions, and receive the changes before `wal_end`.
    pub fn retire_tables(
        &mut self,
        previous_source: &SourceState,
        server: &ServerInfo,
        selection: &TableSelection,
        wal_end: Lsn,
    ) -> Vec<FollowedTable> {
        let wanted = || selection.tables.iter().map(|wanted| &wanted.followed);
        let mut retired = Vec::new();
        for entry in &previous_source.tables {
            let successor = wanted().find(|new| new.collection == entry.collection);
            let mut entry = entry.clone();
            if previous_source.identity != server.identity {
                entry.table.oid = 0;
            }
            entry.retired_at.get_or_insert(wal_end);
            entry.running_copy = None;
            if entry.publication_entry_oid.take().is_some() && successor.is_none() {
                self.events.push(JournalEvent::for_table("table_removed", &entry));
                let name = &entry.table.name;
                self.notes
                    .push(format!("the table {name} is not followed any more; its history stays"));
            }
            for new in wanted() {
                if new.collection == entry.collection || new.table.oid == entry.table.oid {
                    entry.inherit_exclusions(new);
                }
            }
            entry.record_excluded_columns(&entry.table.clone());
            if successor.is_none_or(|new| new.table.oid != entry.table.oid) {
                retired.push(entry);
            }
        }
        retired
    }

    pub fn report_table_changes(
        &mut self,
        earlier: Option<&FollowedTable>,
        followed: &FollowedTable,
        description: &TableDescription,
        selected_tables: &[SelectedTable],
    ) {
        let name = &followed.table.name;
        let collection = &followed.collection;
        if earlier.is_none_or(|earlier| earlier.excluded_names != followed.excluded_names) {
            let kind = if earlier.is_none() { "table_added" } else { "columns_excluded" };
            let excluded = string_array(followed.excluded_names.clone());
            self.events
                .push(JournalEvent::for_table(kind, followed).with_field("excluded", excluded));
        }
        if let Some(before) = earlier.map(|it| &it.table.name).filter(|before| *before != name) {
            self.events.push(
                JournalEvent::for_table("table_renamed", followed)
                    .with_field("before", before.to_string()),
            );
            self.notes.push(format!(
                "the table {name} continues the history of {before} in {collection}"
            ));
        }
        let is_new =
            |it: &&String| earlier.is_none_or(|own| !own.previous_collections.contains(*it));
        self.notes.extend(followed.previous_collections.iter().filter(is_new).map(|predecessor| {
            format!(
                "the collection {predecessor} keeps earlier revisions of rows of {name}. An erasure in {collection} does \
                 not remove them, so erase a row in both collections"
            )
        }));
        self.notes
            .extend(earlier.and_then(|it| lost_exclusion_note(it, followed, &description.table)));
        self.notes.extend(omitted_column_notes(followed, &description.table));
        let is_followed =
            |child: &&TableName| selected_tables.iter().any(|it| it.followed.table.name == **child);
        self.notes
            .extend(description.child_tables.iter().filter(|child| !is_followed(child)).map(|child| {
            format!(
                "the table {child} inherits from {name}, but is not followed; add it to the tables"
            )
        }));
    }

    pub fn report_source_changes(&mut self, previous_source: &SourceState, source: &SourceState) {
        for (table, reason) in &source.unfollowed {
            if !previous_source.unfollowed.contains_key(table) {
                let event = JournalEvent::new("table_left_out").with_field("table", table.as_str());
                self.events.push(event.with_field("reason", reason.as_str()));
            }
            self.notes.push(reason.clone());
        }
        let new_timeline = source
            .timelines
            .last()
            .filter(|last| previous_source.timelines.last().is_some_and(|it| it != *last));
        if new_timeline
            .is_some_and(|last| previous_source.timelines.iter().any(|it| it.id > last.id))
        {
            self.notes.push("the history continues with an earlier timeline; drop the slot on the other primary".into());
        }
        self.events.extend(new_timeline.map(|timeline| {
            let event =
                JournalEvent::new("failover").with_field("timeline", i64::from(timeline.id));
            event.with_field("begin", timeline.begin.to_string())
        }));
    }
}
