//! The second step of a session: creates the slot, and lets the stream pass each changed definition and each
//! gap. Only then does the journal (the collection with the follower's state) adopt the definition, and a
//! copy of the table's rows begins. A table is followed while it has a `membership` in the publication.

use blockdb::Result;

use super::FollowerContext;
use super::copies::ActiveCopies;
use super::prepare::PreparedSession;
use super::stream::run_stream;
use crate::client::Connection;
use crate::history::followed_table::{FollowedTable, RowSyncState, TableCopy};
use crate::history::journal::{JournalEvent, StreamPosition, string_array};
use crate::history::{former_keys, target_collection};
use crate::source::table::{DefinitionChange, Table};
use crate::source::{server, slot};

/// Returns false if the stream can run with the journal as it is.
pub(super) fn refresh_definitions(
    follower: FollowerContext<'_>,
    conn: &mut Connection,
    prepared: &mut PreparedSession<'_>,
    copies: &mut ActiveCopies,
) -> Result<bool> {
    let PreparedSession { catalog, journal, .. } = &*prepared;
    let since = journal.complete_until(None)?;
    let needs_refresh = |it: &FollowedTable| {
        it.awaits_copy()
            || it.definition_change(&catalog.description_of(it).table) != DefinitionChange::None
    };
    let (lsn, has_refreshed) = match journal.position.lsn {
        Some(lsn) if !journal.source.active_tables().any(needs_refresh) => (lsn, false),
        Some(_) => {
            let watermark_lsn = server::emit_watermark(conn)?;
            run_stream(follower, conn, prepared, copies, Some(watermark_lsn))?;
            (watermark_lsn, true)
        }
        None => {
            let name = follower.settings.slot_name();
            slot::remove(conn, &name)?;
            let supervisor = follower.statement_supervisor(&catalog.server);
            (supervisor.run_reporting_blockers(conn, |conn| slot::create(conn, &name))?, true)
        }
    };

    let PreparedSession { catalog, journal, .. } = prepared;
    let mut source = journal.source.clone();
    let mut events = Vec::new();
    for followed in source.tables.iter_mut().filter(|it| it.publication_entry_oid.is_some()) {
        let table = &catalog.description_of(followed).table;
        let since =
            since.filter(|_| followed.definition_change(table) == DefinitionChange::AffectsRows);
        events.extend(
            alteration_event(followed, table).map(|event| event.with_field("since", since)),
        );
        if followed.table.may_have_lost_changes(table) {
            events.push(
                JournalEvent::for_table("partition_rewritten", followed).with_field("since", since),
            );
        }
        if let Some(note) = former_keys::track_alteration(follower.db, followed, table)? {
            follower.progress.warn(&note);
        }
        followed.adopt_definition(table);
        if followed.awaits_copy() {
            let (log_size, has_records) =
                target_collection::acknowledged_size(follower.db, &followed.collection)?;
            // A sweep soft-deletes the records whose rows are gone. There are none if only columns outside of the
            // key have changed.
            let needs_sweep =
                has_records && followed.sync_state != RowSyncState::NonKeyColumnsChanged;
            followed.running_copy = Some(TableCopy {
                start_lsn: lsn,
                start_size: log_size,
                may_have_orphans: needs_sweep,
                needs_another_pass: false,
            });
            if followed.sync_state == RowSyncState::NotCopied {
                followed.sync_state = RowSyncState::KeysMayDiffer;
            }
        }
    }
    // No history begins before its slot.
    let checked_us = since.map(|it| it.micros()).or(journal
        .position
        .lsn
        .is_none()
        .then_some(catalog.server.now_us));
    let position = StreamPosition { lsn: Some(lsn), caught_up_us: checked_us, ..journal.position };
    journal.commit_source(source, position, events).map(|()| has_refreshed)
}

/// The event for a change that shows in the records.
fn alteration_event(followed: &FollowedTable, table: &Table) -> Option<JournalEvent> {
    let columns = |table: &Table| {
        string_array(table.columns.iter().map(|c| format!("{} {}", c.name, c.type_name)))
    };
    let shape = |table: &Table| (columns(table), table.partitions.len());
    (followed.definition_change(table) == DefinitionChange::AffectsRows
        || shape(&followed.table) != shape(table))
    .then(|| {
        let event = JournalEvent::for_table("table_altered", followed)
            .with_field("columns_before", columns(&followed.table));
        let event = event
            .with_field("columns", columns(table))
            .with_field("key", string_array(table.key.clone()));
        event.with_field("partitions", table.partitions.len() as i64)
    })
}
