//! The second step of a session: creates the slot, and lets the stream pass each changed definition and each gap. Only then
//! does the journal adopt the definition, and a copy begins.

use blockdb::{LogBound, Result};

use super::Follower;
use super::copies::Copies;
use super::prepare::Prepared;
use super::stream::stream;
use crate::client::Connection;
use crate::history::followed::{Followed, Rows, TableCopy};
use crate::history::journal::{Event, Position, texts};
use crate::history::target;
use crate::source::table::{Drift, Table};
use crate::source::{server, slot};

/// Returns false if the stream can run with the journal as it is.
pub(super) fn refresh(
    follower: Follower<'_>,
    sql: &mut Connection,
    prepared: &mut Prepared<'_>,
    copies: &mut Copies,
) -> Result<bool> {
    let Prepared { catalog, journal, .. } = &*prepared;
    let since = journal.reached(None)?;
    let is_due = |it: &Followed| it.awaits_copy() || it.drift(&catalog.of(it).table) != Drift::None;
    let (lsn, is_due) = match journal.position.lsn {
        Some(lsn) if !journal.source.active().any(is_due) => (lsn, false),
        Some(_) => {
            let until = server::mark(sql)?;
            stream(follower, sql, prepared, copies, Some(until))?;
            (until, true)
        }
        None => {
            let name = follower.settings.slot();
            slot::remove(sql, &name)?;
            let supervisor = follower.supervisor(&catalog.server);
            (supervisor.reporting(sql, |sql| slot::create(sql, &name))?, true)
        }
    };

    let Prepared { catalog, journal, .. } = prepared;
    let mut source = journal.source.clone();
    let mut events = Vec::new();
    for followed in source.tables.iter_mut().filter(|it| it.membership.is_some()) {
        let table = &catalog.of(followed).table;
        let since = since.filter(|_| followed.drift(table) == Drift::Rows);
        events.extend(alteration(followed, table).map(|event| event.with("since", since)));
        if followed.table.may_have_lost_changes(table) {
            events.push(Event::about("partition_rewritten", followed).with("since", since));
        }
        let collection = follower.db.collection(&followed.collection);
        if has_other_key(&followed.table, table)
            && !collection.erasures(LogBound::Open, LogBound::Open)?.is_empty()
        {
            follower.progress.note(&format!(
                "the key of {} has changed, so the copy cannot recognise erased rows. If PostgreSQL still has such rows, \
                 repeat their erasures after the copy",
                table.name
            ));
        }
        followed.adopt(table);
        if followed.awaits_copy() {
            let (size, has_records) = target::settled_size(follower.db, &followed.collection)?;
            let sweeps = has_records && followed.rows != Rows::OtherColumns;
            followed.copy = Some(TableCopy { lsn, size, sweeps, repeats: false });
            if followed.rows == Rows::Absent {
                followed.rows = Rows::Altered;
            }
        }
    }
    // No history begins before its slot.
    let checked_us = since.map(|it| it.micros()).or(journal
        .position
        .lsn
        .is_none()
        .then_some(catalog.server.now_us));
    let position = Position { lsn: Some(lsn), checked_us, ..journal.position };
    journal.record(source, position, events).map(|()| is_due)
}

/// Whether the key has other columns or converted values in the later definition `new`.
fn has_other_key(old: &Table, new: &Table) -> bool {
    !old.has_keys_of(new)
        && (old.key != new.key || old.converted(new).any(|it| old.key.contains(&it.name)))
}

/// The event for a change that shows in the records.
fn alteration(followed: &Followed, table: &Table) -> Option<Event> {
    let columns =
        |table: &Table| texts(table.columns.iter().map(|c| format!("{} {}", c.name, c.type_name)));
    let shape = |table: &Table| (columns(table), table.partitions.len());
    (followed.drift(table) == Drift::Rows || shape(&followed.table) != shape(table)).then(|| {
        let event = Event::about("table_altered", followed)
            .with("columns_before", columns(&followed.table));
        let event = event.with("columns", columns(table)).with("key", texts(table.key.clone()));
        event.with("partitions", table.partitions.len() as i64)
    })
}
