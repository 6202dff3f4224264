//! Compares tables with their history, while the application writes.
//!
//! A snapshot has an exact position in the WAL, and each revision has the position of its commit. So the comparison waits
//! until the follower has passed the snapshot, and takes the newest revision before it. The journal is the
//! collection in which the follower stores its position and its tables.

mod backlog;

use std::sync::atomic::AtomicBool;

use blockdb::{Code, Collection, Db, Error, Record, Result, Value};
use serde::Serialize;

use crate::client::{Connection, ConnectionMode};
use crate::history::followed_table::{FollowedTable, RowSyncState};
use crate::history::former_keys::is_erased_under_former_key;
use crate::history::gaps::{ReplicationState, check_slot_owner};
use crate::history::journal::{Journal, SourceState};
use crate::history::merge::{RowRecordPair, merge_join};
use crate::history::revision::{differing_columns, unsent_columns};
use crate::history::{CHANGE_METADATA_FIELD, SOFT_DELETE_FIELD, target_collection};
use crate::lsn::Lsn;
use crate::progress::{FollowerPhase, FollowerProgress};
use crate::scoped_threads::sleep_ms;
use crate::settings::{Settings, TableName};
use crate::source::server::{self, ServerInfo};
use crate::source::slot::Slot;
use crate::source::snapshot::Snapshot;
use crate::source::statement_supervisor::StatementSupervisor;
use crate::source::table::{DefinitionChange, Table};
use crate::source::{
    NOW_US_SQL, catalog, connect, fail_on_problems, query_scalar, transient_error,
};
use backlog::SlotBacklog;

const POLL_INTERVAL_MS: u64 = 50;
/// How long a follower may stay at one position, and how long tables may keep changing.
const STALL_TIMEOUT_US: u64 = 120_000_000;
const REPORT_WAIT_AFTER_US: u64 = 2_000_000;

/// A row that differs from its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// The table's collection.
    pub collection: String,
    /// The key of the row's record.
    pub key: String,
    /// What has happened to the row without a revision.
    pub kind: DifferenceKind,
    /// The columns that differ, if the row was changed.
    pub columns: Vec<String>,
    /// The revision that was compared, if there is one.
    pub revision: Option<u64>,
}

/// How a row differs from its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DifferenceKind {
    /// Only the table has the row.
    Inserted,
    /// Values differ.
    Changed,
    /// Only the history has the row.
    Deleted,
}

/// The totals of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Comparison {
    /// The snapshot's position in the WAL.
    pub lsn: String,
    /// The number of tables.
    pub tables: u64,
    /// Rows in the snapshot.
    pub rows: u64,
    /// Rows that differ.
    pub differences: u64,
    /// Rows that were not compared, or only in part, because their revisions are erased.
    pub erased: u64,
    /// Rows that were not compared, because no follower runs and their changes are still in the slot.
    #[serde(rename = "pending")]
    pub pending_rows: u64,
    /// Selected tables that are not followed now. They were not compared.
    #[serde(rename = "unfollowed")]
    pub unfollowed_tables: u64,
}

/// Calls `report` for each row that differs from its history, in the order of tables and keys. Without tables in
/// `settings`, it compares all followed ones. Exclusions come from the journal. It writes nothing to `db`.
///
/// It fails with `unavailable` rather than make a migration of these tables wait.
pub fn compare(
    db: &Db,
    settings: &Settings,
    progress: &FollowerProgress,
    mut report: impl FnMut(Difference) -> Result<()>,
) -> Result<Comparison> {
    settings.validate_names()?;
    let settings = &Journal::settings_with_min_timeline(db, settings, false)?;
    let mut conn = connect(&settings.address, ConnectionMode::Sql)?;
    let deadline_us = progress.now_us() + STALL_TIMEOUT_US;
    let server = &ServerInfo::read(&mut conn)?;
    let stop = &AtomicBool::new(false);
    let supervisor = StatementSupervisor { address: &settings.address, server, progress, stop };
    fail_on_problems(&server.replication_problems(1))?;
    supervisor.run_yielding_to_ddl(
        supervisor.connect(ConnectionMode::Sql)?,
        u32::MAX,
        |snapshot_conn| {
            loop {
                if let Some(comparison_point) =
                    ComparisonPoint::establish(db, settings, supervisor, &mut conn, snapshot_conn)?
                {
                    return compare_with_snapshot(
                        comparison_point,
                        snapshot_conn,
                        progress,
                        &mut report,
                    );
                }
                if progress.now_us() >= deadline_us {
                    return Err(transient_error(
                        "a table is still being copied or migrated; compare again later",
                    ));
                }
                snapshot_conn.query("ROLLBACK")?;
                sleep_ms(5 * POLL_INTERVAL_MS);
            }
        },
    )
}

fn compare_with_snapshot(
    ComparisonPoint { db, tables, snapshot, backlog, unfollowed_reasons }: ComparisonPoint,
    snapshot_conn: &mut Connection,
    progress: &FollowerProgress,
    mut report: impl FnMut(Difference) -> Result<()>,
) -> Result<Comparison> {
    unfollowed_reasons.iter().for_each(|reason| progress.warn(reason));
    let rows_estimated = snapshot.tables.iter().map(|described| described.rows_estimated).sum();
    progress.update_status(|status| status.rows_estimated = rows_estimated);
    progress.enter_phase(FollowerPhase::Copying);
    let mut totals = Comparison {
        lsn: snapshot.lsn.to_string(),
        tables: tables.len() as u64,
        unfollowed_tables: unfollowed_reasons.len() as u64,
        ..Default::default()
    };
    for ((followed, log_size), described) in tables.iter().zip(&snapshot.tables) {
        let collection = db.collection(&followed.collection);
        let mut possibly_erased_count = 0;
        let history =
            HistoryAtSnapshot { collection: &collection, log_size: *log_size, lsn: snapshot.lsn };
        merge_join(
            snapshot_conn,
            &snapshot.types,
            &described.table,
            followed,
            &collection,
            |pair| {
                totals.rows += u64::from(pair.row.is_some());
                if totals.rows.is_multiple_of(1000) {
                    progress.update_status(|status| status.rows_copied = totals.rows);
                }
                if backlog.contains(described.table.oid, &pair.key) {
                    totals.pending_rows += 1;
                    return Ok(());
                }
                let row = pair.row.as_ref().filter(|_| pair.record.is_none());
                if let Some(row) = row
                    && is_erased_under_former_key(&db, followed, row)?
                {
                    totals.erased += 1;
                    return Ok(());
                }
                // Erasures in the table's previous collections still apply.
                match history.compare_row(pair, &mut totals.erased) {
                    Ok(Some(Difference { kind: DifferenceKind::Inserted, key, .. }))
                        if target_collection::has_erased(
                            &db,
                            &followed.previous_collections,
                            &key,
                        )? =>
                    {
                        totals.erased += 1
                    }
                    Ok(Some(difference)) => {
                        totals.differences += 1;
                        let is_absent = difference.revision.is_none();
                        possibly_erased_count += u64::from(is_absent && followed.has_personal_keys);
                        return report(difference);
                    }
                    Err(error) if error.code() == Code::Erased => totals.erased += 1,
                    other_result => drop(other_result?),
                }
                Ok(())
            },
        )?;
        if possibly_erased_count > 0 {
            let name = &followed.collection;
            progress.warn(&format!(
                "{name} has personal keys, so an erased row that PostgreSQL still has counts as inserted. \
                 --resync would store it again; delete it in PostgreSQL first"
            ));
        }
    }
    Ok(totals)
}

/// A snapshot, and a history that has reached it.
struct ComparisonPoint {
    db: Db,
    /// Each table with the size of its collection's log before the snapshot.
    tables: Vec<(FollowedTable, u64)>,
    snapshot: Snapshot,
    backlog: SlotBacklog,
    /// Why listed tables have no history now.
    unfollowed_reasons: Vec<String>,
}

impl ComparisonPoint {
    /// Returns `None` while the follower has to adapt to a table.
    fn establish(
        db: &Db,
        settings: &Settings,
        supervisor: StatementSupervisor<'_>,
        conn: &mut Connection,
        snapshot_conn: &mut Connection,
    ) -> Result<Option<ComparisonPoint>> {
        let StatementSupervisor { server, progress, .. } = supervisor;
        let slot_name = settings.slot_name();
        let journal = Journal::load(db, settings.journal_name())?;
        let source = &journal.source;
        let mut tables = Vec::new();
        for followed in selected_tables(source, settings)? {
            tables.push((followed.clone(), db.collection(&followed.collection).describe()?.size));
        }
        let names: Vec<TableName> =
            tables.iter().map(|(followed, _)| followed.table.name.clone()).collect();
        let mut found_tables = Vec::new();
        let mut missing_table_problems = Vec::new();
        for (name, described) in names.iter().zip(catalog::describe_by_names(conn, server, &names)?)
        {
            match described {
                Some(described) => {
                    // The follower's copy waits for the same rights.
                    fail_on_problems(&described.permission_problems)?;
                    found_tables.push(described.table);
                }
                None => missing_table_problems.push(format!(
                    "the table {name} does not exist; name the others with --tables"
                )),
            }
        }
        // A running follower is about to notice a dropped or renamed table.
        if !missing_table_problems.is_empty() && server::is_follower_connected(conn, &slot_name)? {
            return Ok(None);
        }
        fail_on_problems(&missing_table_problems)?;
        // After a gap, no follower adapts to a table until the gap is recorded, and the comparison has to precede that.
        let has_unrecorded_gap = !server::is_follower_connected(conn, &slot_name)?
            && has_gap(conn, supervisor, &slot_name, &journal, &found_tables)?;
        let wait_or_fail = |conn: &mut Connection| {
            if !server::is_follower_connected(conn, &slot_name)? {
                let detail = "a table was altered or is not copied completely; start follow, and compare again";
                return Err(Error::new(Code::PreconditionFailed, detail));
            }
            progress.enter_blocked_phase(
                FollowerPhase::Waiting,
                "waiting until follow has copied a table",
            );
            Ok(None)
        };
        let is_copying = |source: &SourceState| {
            !has_unrecorded_gap
                && source.active_tables().any(|it| {
                    it.sync_state != RowSyncState::Current && names.contains(&it.table.name)
                })
        };
        if is_copying(source) {
            return wait_or_fail(conn);
        }

        let Some(snapshot) = Snapshot::take(supervisor, snapshot_conn, &names)? else {
            return Ok(None);
        };
        for ((followed, _), described) in tables.iter_mut().zip(&snapshot.tables) {
            if source.identity != server.identity || followed.table.oid != described.table.oid {
                if !has_unrecorded_gap {
                    return wait_or_fail(conn);
                }
                // Attribute numbers of columns are valid only for the earlier table.
                followed.excluded_attribute_numbers.clear();
            } else if followed.sync_state != RowSyncState::Current
                || followed.definition_change(&described.table) == DefinitionChange::AffectsRows
            {
                if !has_unrecorded_gap {
                    return wait_or_fail(conn);
                }
                let table = &followed.table.name;
                progress.warn(&format!(
                    "the table {table} was altered or is not copied completely, which can explain differences"
                ));
            }
        }

        let requested_at_us: i64 = query_scalar(conn, NOW_US_SQL)?;
        server::request_catalog_check(conn)?;
        let mut position = None;
        let mut last_progress_us = 0;
        let start_us = progress.now_us();
        loop {
            // The journal is read after the lock, so that a follower that has ended cannot move it any more.
            let is_running = server::is_follower_connected(conn, &slot_name)?;
            let slot = Slot::read(conn, &slot_name)?.filter(|_| is_running);
            let journal = Journal::load(db, settings.journal_name())?;
            check_slot_owner(&slot_name, slot.as_ref(), &journal)?;
            if is_copying(&journal.source) {
                return wait_or_fail(conn);
            }
            // After the comparison, reads and proofs cover its moment, and the journal knows each new table. A follower
            // of an earlier version does not report how far it has caught up, and its journal has no coverage.
            let is_checked = !is_running
                || !journal.position.has_coverage
                || journal.position.caught_up_us >= Some(requested_at_us);
            let backlog = if is_checked
                && journal.source.identity == server.identity
                && journal.position.lsn >= Some(snapshot.lsn)
            {
                Some(SlotBacklog::default())
            } else if is_running {
                None
            } else {
                SlotBacklog::read(conn, &slot_name, server, &journal, snapshot.lsn, progress)?
            };
            if let Some(backlog) = backlog {
                if selected_tables(&journal.source, settings)?.len() != tables.len() {
                    return Ok(None);
                }
                let unfollowed_reasons =
                    describe_unfollowed_tables(conn, server, &journal.source, settings)?;
                return Ok(Some(ComparisonPoint {
                    db: db.clone(),
                    tables,
                    snapshot,
                    backlog,
                    unfollowed_reasons,
                }));
            }
            let now_us = progress.now_us();
            if position.replace(journal.position) != Some(journal.position) {
                last_progress_us = now_us;
            } else if now_us - last_progress_us > STALL_TIMEOUT_US {
                check_slot_owner(&slot_name, slot.as_ref(), &journal)?;
                return Err(transient_error(
                    "follow has stored nothing for two minutes; see its messages",
                ));
            }
            if now_us - start_us > REPORT_WAIT_AFTER_US {
                progress.enter_blocked_phase(
                    FollowerPhase::Waiting,
                    "waiting until follow has stored the changes before the snapshot",
                );
            }
            sleep_ms(POLL_INTERVAL_MS);
        }
    }
}

/// One sentence for each table that exists and is selected, but is not followed.
fn describe_unfollowed_tables(
    conn: &mut Connection,
    server: &ServerInfo,
    source: &SourceState,
    settings: &Settings,
) -> Result<Vec<String>> {
    let requested = settings.parse_table_list()?;
    let listed = Settings {
        tables: Vec::from_iter(source.listed_names()),
        exclude: Vec::new(),
        ..settings.clone()
    }
    .parse_table_list()?;
    let oids = source.tables.iter().map(|it| it.table.oid).collect();
    let search =
        catalog::TableSearch { names: listed.names.clone(), schemas: listed.schemas.clone(), oids };
    let mut reasons = Vec::new();
    let found = search.run(conn, server)?;
    for described in &found {
        let (name, oid) = (described.table.name.clone(), described.table.oid);
        // The rows of a partition belong to the history of its parent, and a view has none.
        let has_own_rows =
            described.is_table && !found.iter().any(|it| it.table.has_partition(oid));
        let is_followed =
            source.active_tables().any(|it| it.table.oid == oid || it.table.name == name);
        let is_skipped = source.excluded_tables.iter().any(|it| it.0 == name || it.1 == oid)
            || source.exclusions.iter().any(|it| it.excludes_whole_table(&name));
        let is_new = has_own_rows && listed.contains(&name) && !is_followed && !is_skipped;
        let new_table_reason = is_new
            .then(|| format!("the table {name} has no history yet; follow adds it when it runs"));
        if settings.tables.is_empty() || requested.contains(&name) {
            reasons.extend(source.unfollowed.get(&name.to_string()).cloned().or(new_table_reason));
        }
    }
    Ok(reasons)
}

/// Whether `follow` would find a gap. `tables` are the current definitions of some followed tables.
fn has_gap(
    conn: &mut Connection,
    StatementSupervisor { address, server, .. }: StatementSupervisor<'_>,
    slot_name: &str,
    journal: &Journal<'_>,
    tables: &[Table],
) -> Result<bool> {
    let replication = ReplicationState::read(conn, address, server, slot_name.to_owned())?;
    let mut has_gap = replication.slot_gap_reason(server, journal).is_some();
    for followed in journal.source.active_tables() {
        if let Some(table) = tables.iter().find(|table| table.name == followed.table.name) {
            let collection =
                target_collection::describe_collection(journal.db, &followed.collection)?;
            has_gap |= collection.is_none_or(|info| info.id != followed.collection_id)
                || replication.table_gap_reason(journal, followed, table).is_some();
        }
    }
    Ok(has_gap)
}

fn selected_tables<'s>(
    source: &'s SourceState,
    settings: &Settings,
) -> Result<Vec<&'s FollowedTable>> {
    let not_found_error = |detail| Error::new(Code::NotFound, detail);
    if source.tables.is_empty() {
        return Err(not_found_error(format!(
            "the journal {} does not exist; use the --db, --name and --prefix of follow",
            settings.journal_name()
        )));
    }
    if settings.tables.is_empty() {
        return Ok(source.active_tables().collect());
    }
    let find = |name: &TableName| {
        let named = source.active_tables().find(|followed| followed.table.name == *name);
        named.or(source.active_tables().find(|followed| followed.has_or_had_name(name))).ok_or_else(
            || {
                let names: Vec<String> =
                    source.active_table_names().iter().map(TableName::to_string).collect();
                not_found_error(format!(
                    "the table {name} is not followed; choose from {}",
                    names.join(", ")
                ))
            },
        )
    };
    let listing = settings.parse_table_list()?;
    let in_schemas = source
        .active_tables()
        .filter(|it| listing.contains(&it.table.name) && !listing.names.contains(&it.table.name));
    listing.names.iter().map(find).chain(in_schemas.map(Ok)).collect()
}

/// A collection at the position of the snapshot.
struct HistoryAtSnapshot<'c> {
    collection: &'c Collection,
    /// Records before this size are older than the snapshot, even if their positions are those of another server.
    log_size: u64,
    lsn: Lsn,
}

impl HistoryAtSnapshot<'_> {
    fn compare_row(
        &self,
        RowRecordPair { key, row, record }: RowRecordPair,
        erased_count: &mut u64,
    ) -> Result<Option<Difference>> {
        // The record may have been soft-deleted after the snapshot.
        let newest = if record.is_some() { record } else { self.collection.get(&key)? };
        let record = newest.map(|newest| self.revision_at_snapshot(newest)).transpose()?.flatten();
        let stored = match &record {
            Some(record) if record.document.get(SOFT_DELETE_FIELD)?.is_none() => {
                Some(record.document.try_to_object()?)
            }
            _ => None,
        };
        let (kind, columns) = match (row, stored) {
            (None, None) => return Ok(None),
            (Some(_), None) => {
                if let Some(record) = &record
                    && target_collection::is_deletion_of_erased_row(self.collection, record)?
                {
                    *erased_count += 1;
                    return Ok(None);
                }
                (DifferenceKind::Inserted, Vec::new())
            }
            (None, Some(_)) => (DifferenceKind::Deleted, Vec::new()),
            (Some(row), Some(stored)) => {
                *erased_count += u64::from(!unsent_columns(&stored).is_empty());
                let columns: Vec<String> =
                    differing_columns(&row, &stored).map(Into::into).collect();
                if columns.is_empty() {
                    return Ok(None);
                }
                (DifferenceKind::Changed, columns)
            }
        };
        let collection = self.collection.name().to_owned();
        let revision = record.map(|record| record.revision);
        Ok(Some(Difference { collection, key, kind, columns, revision }))
    }

    /// The newest revision before the snapshot. A row can have thousands of later ones, so the search doubles its steps
    /// backwards, and then halves the interval.
    fn revision_at_snapshot(&self, newest: Record) -> Result<Option<Record>> {
        if self.precedes_snapshot(&newest)? {
            return Ok(Some(newest));
        }
        let mut found = None;
        let mut low = 0;
        let mut high = newest.revision;
        let mut step = 1;
        while high - low > 1 {
            let probe = high - step.min((high - low) / 2);
            let record = self.collection.get_revision(&newest.key, probe)?;
            let record = record.ok_or_else(|| Error::new(Code::Erased, "a revision is erased"))?;
            if self.precedes_snapshot(&record)? {
                found = Some(record);
                low = probe;
            } else {
                (high, step) = (probe, step * 2);
            }
        }
        Ok(found)
    }

    fn precedes_snapshot(&self, record: &Record) -> Result<bool> {
        if record.seq < self.log_size {
            return Ok(true);
        }
        let change = record.document.get(CHANGE_METADATA_FIELD)?;
        let field = |name| change.as_ref()?.as_object()?.get(name).and_then(Value::as_str);
        Ok(match field("lsn").and_then(|lsn| lsn.parse::<Lsn>().ok()) {
            Some(lsn) if field("op") == Some("snapshot") => lsn <= self.lsn,
            Some(lsn) => lsn < self.lsn,
            None => true,
        })
    }
}
