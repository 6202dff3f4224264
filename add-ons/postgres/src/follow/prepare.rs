//! The first step of a session. It checks everything before it changes anything, then publishes the tables, and records
//! them in the journal: the collection in which the follower stores its position and its tables. A gap is a
//! time for which changes may be missing.

use blockdb::{Code, Error, Result};

use super::change_report::ChangeReport;
use super::column_notes::secret_columns_note;
use super::row_evidence::SampleQuery;
use super::selection::{SelectedTable, TableSelection, build_search, is_partition_related};
use super::{FollowerContext, permission_script, rollback, shadow_tables, upgrade};
use crate::client::Connection;
use crate::history::followed_table::{FollowedTable, RowSyncState};
use crate::history::gaps::ReplicationState;
use crate::history::journal::{Journal, JournalEvent, SourceState, StreamPosition};
use crate::history::personal_data_marks::SubjectMarks;
use crate::history::{former_keys, personal_data_marks, target_collection};
use crate::settings::Settings;
use crate::source::catalog::{TableDescription, TableSearch, mark_unused_partitions};
use crate::source::publication::{self, Publication};
use crate::source::server::ServerInfo;
use crate::source::table::Table;
use crate::source::{fail_on_problems, query_scalar, transient_error};

const LOST_ERASURES_WARNING: &str = "The erasures of a dropped collection do not apply any more, so the copy stores erased rows \
    that PostgreSQL still has. Delete them there first, or erase them again after the copy";

pub(super) struct PreparedSession<'a> {
    pub journal: Journal<'a>,
    pub catalog: CatalogSnapshot,
    pub notes: Vec<String>,
}

/// What the journal was derived from.
pub(super) struct CatalogSnapshot {
    pub server: ServerInfo,
    search: TableSearch,
    tables: Vec<TableDescription>,
    /// See [`TableSelection::empty_lookalikes`].
    empty_lookalikes: Vec<SampleQuery>,
    publication: Option<Publication>,
    /// Whether a lock has prevented a change of the publication.
    pub is_publication_incomplete: bool,
    /// The local time from which a table that was only rewritten counts as changed.
    pub files_compared_from_us: u64,
}

impl CatalogSnapshot {
    /// The description of a table that is followed.
    pub fn description_of(&self, followed: &FollowedTable) -> &TableDescription {
        let found = self.tables.iter().find(|it| it.table.oid == followed.table.oid);
        found.expect("the followed tables were selected from the found ones")
    }

    pub fn has_changed(
        &self,
        conn: &mut Connection,
        publication_name: &str,
        compares_files: bool,
    ) -> Result<bool> {
        for query in &self.empty_lookalikes {
            if !query.run(conn)?.is_empty() {
                return Ok(true);
            }
        }
        let found = self.search.run(conn, &self.server)?;
        Ok(found.len() != self.tables.len()
            || self.tables.iter().zip(&found).any(|(previous, current)| {
                !previous.is_equivalent(current)
                    || compares_files && previous.table.relfilenode != current.table.relfilenode
            })
            || Publication::read(conn, publication_name)? != self.publication)
    }
}

/// The state of PostgreSQL, after the checks have found nothing that prevents a start.
struct SourceInspection {
    catalog: CatalogSnapshot,
    replication: ReplicationState,
    selection: TableSelection,
}

pub(super) fn check_source(settings: &Settings, conn: &mut Connection) -> Result<()> {
    inspect_source(settings, conn, None).map(drop)
}

pub(super) fn prepare<'a>(
    follower: FollowerContext<'a>,
    conn: &mut Connection,
    should_resync: bool,
    has_reconnected: bool,
) -> Result<PreparedSession<'a>> {
    let FollowerContext { db, settings, .. } = follower;
    let mut journal = Journal::load(db, settings.journal_name())?;
    if has_reconnected {
        upgrade::adopt_upgraded_server(follower, conn, &mut journal, should_resync)?;
    }
    let existing_journal = Some(&mut journal).filter(|it| !it.is_new());
    let SourceInspection { mut catalog, replication, mut selection } =
        inspect_source(settings, conn, existing_journal)?;
    let dropped_collections = check_collections(&journal, settings, &mut selection)?;

    // Find the gaps. A follower that has just lost its lock can still have moved both the slot and the position.
    let mut slot_gap = replication.slot_gap_reason(&catalog.server, &journal);
    if slot_gap.is_none() && has_reconnected {
        slot_gap = rollback::detect_gap(follower, &catalog.server, conn, journal.position)?;
    }
    if slot_gap.is_some()
        && Journal::load(db, settings.journal_name())?.position != journal.position
    {
        return Err(transient_error("another follower has moved the position"));
    }
    let is_failover = replication.failover_gap_reason(&catalog.server, &journal).is_some();
    let dropped_reason = |collection: &String| format!("the collection {collection} was dropped");
    let unexplained_gap = slot_gap
        .clone()
        .filter(|_| !is_failover)
        .or(dropped_collections.first().map(dropped_reason));
    if let Some(reason) = unexplained_gap.filter(|_| !should_resync) {
        let mut warning = String::new();
        if replication.is_slot_ahead_of(&journal) {
            warning += ". After a restore, repeat each --exclude and each erasure since the backup. Do not do this in a trial \
                 restore, because it takes the slot from the original";
        }
        if !dropped_collections.is_empty() {
            warning += &format!(". {LOST_ERASURES_WARNING}");
        }
        return Err(Error::new(
            Code::PreconditionFailed,
            format!(
                "changes may be missing, because {reason}; `blockdb compare` lists the rows that differ. To record the \
                 gap and store the differences from a new snapshot, run follow once with --resync{warning}"
            ),
        ));
    }

    // Change both sides. If the process ends in between, the next run finds the same gaps and tables.
    journal.create()?;
    let mut changes =
        ChangeReport { notes: std::mem::take(&mut selection.notes), ..ChangeReport::default() };
    let publication =
        publish(conn, &replication, &mut catalog, &mut selection, &mut changes.notes)?;
    let wal_end = query_scalar(conn, "pg_current_wal_insert_lsn()")?;
    let mut tables = changes.retire_tables(&journal.source, &catalog.server, &selection, wal_end);
    let fork_lsn = replication.fork_lsn(&catalog.server, &journal);
    let complete_until = journal.complete_until(fork_lsn)?;
    let gap_event = |followed: &FollowedTable, reason: &str| match fork_lsn {
        Some(fork_lsn) => JournalEvent::gap(followed, reason, complete_until)
            .with_field("fork", fork_lsn.to_string()),
        None => JournalEvent::gap(followed, reason, complete_until),
    };
    // No copy ends the gap of a table that is gone.
    let is_gone = |it: &&FollowedTable| {
        selection.tables.iter().all(|selected| selected.followed.collection != it.collection)
    };
    for followed in journal.source.active_tables().filter(is_gone) {
        changes.events.extend(slot_gap.iter().map(|reason| gap_event(followed, reason)));
    }
    let marks = SubjectMarks::read(db, &journal.source.newest_table_per_collection())?;
    for SelectedTable { description, followed, .. } in &selection.tables {
        let mut followed = followed.clone();
        let table = &description.table;
        let note = target_collection::prepare_collection(db, &mut followed)?;
        changes.notes.extend(note.filter(|it| !changes.notes.contains(it)));
        followed.record_exclusion_lsns(table, wal_end);
        let previous_entry =
            journal.source.tables.iter().rfind(|it| it.collection == followed.collection);
        let table_gap_reason = |previous_entry: &FollowedTable| {
            match previous_entry.publication_entry_oid {
            _ if journal.source.publication.is_none() => {
                Some("the slot was removed on request".to_owned())
            }
            None => Some("the table was not followed for a while".to_owned()),
            Some(_) if dropped_collections.contains(&previous_entry.collection) => {
                Some(dropped_reason(&previous_entry.collection))
            }
            Some(_) => replication.table_gap_reason(&journal, previous_entry, table).or_else(|| {
                previous_entry.table.may_reassign_keys(table).then(|| {
                    format!(
                        "the primary key of {} has changed, so a key can name another row than before",
                        table.name
                    )
                })
            }),
        }
        };
        let gap = slot_gap.clone().or_else(|| table_gap_reason(previous_entry?));
        match gap.filter(|_| followed.sync_state != RowSyncState::NotCopied) {
            Some(reason) => {
                changes
                    .notes
                    .push(format!("recorded a gap in {}, because {reason}", followed.collection));
                changes.events.push(gap_event(&followed, &reason));
                followed.request_copy(RowSyncState::AfterGap);
            }
            None if should_resync => followed.request_resync_copy(),
            None => {}
        }
        // An earlier version has kept dropped columns in the rows.
        let is_dropped = |name: &String| table.columns.iter().all(|it| it.name != *name);
        // A journal lacks `has_coverage` if a follower of such a version has written it last.
        if !journal.position.has_coverage && followed.former_names.iter().any(is_dropped) {
            followed.request_copy(RowSyncState::NonKeyColumnsChanged);
        }
        let is_new = |name: &&str| {
            previous_entry.is_none_or(|it| it.table.columns.iter().all(|old| old.name != *name))
        };
        let new_columns = Vec::from_iter(
            followed.stored_columns(table).map(|it| it.name.as_str()).filter(is_new),
        );
        if !new_columns.is_empty() {
            // The operator confirms a lookalike by naming it. Its entry begins with the name of its original.
            let is_original = |other: &Table| {
                let prefix = format!("{},", other.name);
                let is_twin = |it: &(u32, String)| it.0 == table.oid && it.1.starts_with(&prefix);
                journal.source.suspected_copies.iter().any(is_twin)
                    && !selection.unrelated_lookalikes.contains(&table.oid)
            };
            let notes = marks.apply_to_new_columns(db, &followed, table, &new_columns, is_original);
            changes.notes.extend(notes?);
            changes.notes.extend(secret_columns_note(table, &new_columns));
        }
        let replaced = previous_entry.filter(|it| it.table.oid != table.oid);
        if let Some(replaced) = replaced {
            changes.notes.extend(former_keys::track_replacement(db, &mut followed, replaced)?);
        }
        if previous_entry.is_some_and(|it| it.collection_id != followed.collection_id) {
            // The sizes are those of the dropped collection.
            followed.former_keys.iter_mut().for_each(|it| it.size = 0);
            let collection = &followed.collection;
            changes.notes.push(format!(
                "the collection {collection} is created again. {LOST_ERASURES_WARNING}"
            ));
        }
        let is_new_predecessor = |it: &&FollowedTable| {
            (it.table.oid == table.oid || is_partition_related(it, table))
                && followed.previous_collections.contains(&it.collection)
                && previous_entry
                    .is_none_or(|own| !own.previous_collections.contains(&it.collection))
        };
        for predecessor in Vec::from_iter(journal.source.tables.iter().filter(is_new_predecessor)) {
            changes.notes.extend(former_keys::track_predecessor(db, &mut followed, predecessor)?);
        }
        // A swap shows that the table had the rows of the replaced one already in its own collection.
        if let Some(replaced) = replaced
            && let Some(shadow) =
                journal.source.active_tables().find(|it| it.table.oid == table.oid)
            && selection.tables.iter().all(|it| it.followed.collection != shadow.collection)
        {
            let key = Vec::from_iter(table.key.iter().map(String::as_str));
            let is_original = |other: &Table| other.oid == replaced.table.oid;
            let notes = marks.apply_to_new_columns(db, shadow, &shadow.table, &key, is_original);
            changes.notes.extend(notes?);
        }
        changes.report_table_changes(previous_entry, &followed, description, &selection.tables);
        let membership = publication.membership_oid(table.oid);
        followed.publication_entry_oid = Some(
            membership
                .ok_or_else(|| transient_error("a table was changed while it was published"))?,
        );
        changes.notes.extend(personal_data_marks::propagate_marks_if_permitted(db, &followed)?);
        tables.push(followed);
    }
    let source = SourceState {
        identity: catalog.server.identity.clone(),
        publication: Some((publication.oid, publication.last_change_xid.clone())),
        tables,
        timelines: replication.timelines,
        listed: settings.parse_table_list()?.listed_names(),
        exclusions: selection.exclusions,
        excluded_tables: selection.excluded_tables,
        excluded_definitions: selection.excluded_definitions,
        suspected_copies: selection.lookalike_tables,
        unfollowed: selection.unfollowed,
    };
    changes.report_source_changes(&journal.source, &source);
    let position =
        if slot_gap.is_some() { journal.position.without_slot() } else { journal.position };
    journal.commit_source(
        source,
        StreamPosition { has_coverage: true, ..position },
        changes.events,
    )?;
    changes.notes.extend(target_collection::claim_collections(&journal)?);
    follower.progress.set_problems(&journal.source.unfollowed);
    catalog.publication = Some(publication);
    Ok(PreparedSession { journal, catalog, notes: changes.notes })
}

/// Reads PostgreSQL's side, and fails with all problems that prevent the start.
fn inspect_source(
    settings: &Settings,
    conn: &mut Connection,
    mut existing_journal: Option<&mut Journal<'_>>,
) -> Result<SourceInspection> {
    let server = ServerInfo::read(conn)?;
    let name = settings.slot_name();
    let listing = settings.parse_table_list()?;
    // Only the first timeline can be read without the right to replicate.
    if server.timeline == 0 || server.timeline > 1 && server.role_problem().is_some() {
        fail_on_problems(&server.replication_problems(0))?;
    }
    let replication = ReplicationState::read(conn, &settings.address, &server, name.clone())?;
    let ReplicationState { slot, publication, .. } = &replication;
    let mut problems = server.setting_problems(u32::from(slot.is_none()));
    if slot
        .as_ref()
        .is_some_and(|slot| existing_journal.is_none() || !slot.is_pgoutput_of_this_database)
    {
        problems.push(format!(
            "the slot {name} exists, but belongs to another history; use its --db and --prefix, choose another \
             --name, or remove it with --remove, which causes a gap in that history"
        ));
    }
    // A publication `is_wide` if it has all tables of the database or of a schema.
    if publication.as_ref().is_some_and(|publication| publication.is_wide) {
        problems.push(format!(
            "the publication {name} has all tables of a schema; choose another --name"
        ));
    }

    if let Some(journal) = &mut existing_journal
        && let Some(fork) = replication.fork_lsn(&server, journal)
    {
        journal.source.tables.iter_mut().for_each(|it| it.forget_columns_after(fork));
    }
    let empty = SourceState::default();
    let source = existing_journal.as_ref().map_or(&empty, |journal| &journal.source);
    let search = build_search(&listing, source, &server);
    let mut found = search.run(conn, &server)?;
    for TableDescription { table, .. } in found.iter_mut().filter(|it| it.table.is_partitioned) {
        if let Some(followed) = source.active_tables().find(|it| it.table.oid == table.oid) {
            mark_unused_partitions(conn, &followed.table, table)?;
        }
    }
    let protected =
        existing_journal.as_ref().map(|it| shadow_tables::protected_collections(it, &found));
    let protected = protected.transpose()?.unwrap_or_default();
    let mut selection =
        TableSelection::from_catalog(settings, &listing, source, &server, &found, &protected);
    selection.excluded_definitions =
        shadow_tables::excluded_definitions(source, &server, &found, &selection);
    existing_journal.iter().try_for_each(|it| {
        shadow_tables::protect_copied_rows(conn, it, &server, &found, &mut selection)
    })?;

    problems.extend(permission_script::check_permissions(
        &server,
        &replication,
        conn.server_version(),
        !problems.is_empty(),
        &mut selection,
    ));
    problems.append(&mut selection.fatal_problems);
    if existing_journal.is_none() && selection.tables.is_empty() {
        problems.extend(selection.unfollowed.values().cloned());
        if problems.is_empty() {
            let schemas = listing.schemas.join(", ");
            problems.push(format!(
                "there is no table to follow in {schemas}; correct the name of the schema"
            ));
        }
    }
    fail_on_problems(&problems)?;
    // A table of the last run that is not followed any more may change freely.
    let search = TableSearch {
        oids: selection.tables.iter().map(|it| it.description.table.oid).collect(),
        ..search
    };
    let is_watched = |it: &TableDescription| {
        search.oids.contains(&it.table.oid) || listing.contains(&it.table.name)
    };
    let watched_tables = found.into_iter().filter(is_watched).collect();
    let catalog = CatalogSnapshot {
        server,
        search,
        tables: watched_tables,
        empty_lookalikes: std::mem::take(&mut selection.empty_lookalikes),
        publication: None,
        is_publication_incomplete: false,
        files_compared_from_us: 0,
    };
    Ok(SourceInspection { catalog, replication, selection })
}

/// Fails with the problems of BlockDB's side. Returns the collections of followed tables that were dropped.
fn check_collections(
    journal: &Journal<'_>,
    settings: &Settings,
    selection: &mut TableSelection,
) -> Result<Vec<String>> {
    let journal_info =
        target_collection::describe_collection(journal.db, &settings.journal_name())?;
    selection
        .fatal_problems
        .extend(journal_info.iter().flat_map(target_collection::incompatible_settings));
    let mut dropped = Vec::new();
    for selected in std::mem::take(&mut selection.tables) {
        let name = &selected.followed.collection;
        let found = target_collection::describe_collection(journal.db, name)?;
        let mut problems: Vec<String> =
            found.iter().flat_map(target_collection::incompatible_settings).collect();
        let is_ours =
            |it: &FollowedTable| found.as_ref().is_some_and(|info| info.id == it.collection_id);
        let owning_journal = if found.is_some() {
            journal.db.collection(name).follower_journal_name()?
        } else {
            None
        };
        if (found.as_ref().is_some_and(|info| info.records > 0)
            || owning_journal.is_some_and(|it| it != journal.name))
            && !journal.source.tables.iter().any(is_ours)
        {
            problems.push(format!(
                "the collection {name} has records that this follower did not write; if the database was renamed, add \
                 --name blockdb_OLD with its old name, and otherwise a --prefix, such as pg."
            ));
        }
        // The changes of a followed table wait in the slot until the operator has corrected its collection.
        if let Some(earlier) = journal.source.active_tables().find(|it| it.collection == *name) {
            selection.fatal_problems.append(&mut problems);
            dropped.extend((!is_ours(earlier)).then(|| name.clone()));
        }
        selection.admit_or_reject(selected, problems);
    }
    if journal.is_new() && selection.tables.is_empty() {
        selection.fatal_problems.extend(selection.unfollowed.values().cloned());
    }
    fail_on_problems(&selection.fatal_problems).map(|()| dropped)
}

/// Makes the publication have the wanted tables, one at a time. A table that cannot be added now is left out.
fn publish(
    conn: &mut Connection,
    replication: &ReplicationState,
    catalog: &mut CatalogSnapshot,
    selection: &mut TableSelection,
    notes: &mut Vec<String>,
) -> Result<Publication> {
    let name = &replication.name;
    let found = replication.publication.as_ref();
    if let Some(statement) = publication::create_statement(found, name, conn.server_version()) {
        publication::run_with_lock_timeout(conn, &statement)?;
    }
    let selected_oids: Vec<u32> =
        selection.tables.iter().map(|it| it.description.table.oid).collect();
    for statement in publication::drop_table_statements(found, name, &selected_oids) {
        if let Err(error) = publication::run_with_lock_timeout(conn, &statement) {
            catalog.is_publication_incomplete |= error.retryable();
            let cause = error.detail();
            notes.push(format!(
                "a table stays published: {cause}; as an administrator, run `{statement}`"
            ));
        }
    }
    for selected in std::mem::take(&mut selection.tables) {
        let add_statement =
            publication::add_table_statement(found, name, &selected.description.table);
        match add_statement
            .map_or(Ok(()), |statement| publication::run_with_lock_timeout(conn, &statement))
        {
            Ok(()) => selection.tables.push(selected),
            Err(error) => {
                catalog.is_publication_incomplete = true;
                let reason = format!("it cannot be published yet: {}", error.detail());
                selection.mark_unfollowed(&selected.description.table.name, &reason);
            }
        }
    }
    Publication::read(conn, name)?.ok_or_else(|| transient_error("the publication was dropped"))
}
