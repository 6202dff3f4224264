//! Compares tables with their history, while the application writes.
//!
//! A snapshot has an exact position in the WAL, and each revision has the position of its commit. So the comparison waits
//! until the follower has passed the snapshot, and takes the newest revision before it.

mod backlog;

use std::sync::atomic::AtomicBool;

use blockdb::{Code, Collection, Db, Error, Record, Result, Value};
use serde::Serialize;

use crate::client::{Connection, Mode};
use crate::history::followed::{Followed, Rows};
use crate::history::gaps::{Replication, check_owner};
use crate::history::journal::{Journal, Source};
use crate::history::merge::{Pair, merge};
use crate::history::revision::{differing, missing};
use crate::history::{CHANGE, ENDED, target};
use crate::lsn::Lsn;
use crate::progress::{Phase, Progress};
use crate::settings::{Settings, TableName};
use crate::source::server::{self, Server};
use crate::source::slot::Slot;
use crate::source::snapshot::Snapshot;
use crate::source::supervisor::Supervisor;
use crate::source::table::{Drift, Table};
use crate::source::{NOW_US, catalog, connect, evaluate, passing, refuse};
use crate::threads::pause_ms;
use backlog::Backlog;

const POLL_MS: u64 = 50;
/// How long a follower may stay at one position, and how long tables may keep changing.
const PATIENCE_US: u64 = 120_000_000;
const NOTE_AFTER_US: u64 = 2_000_000;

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
    pub pending: u64,
    /// Selected tables that are not followed now. They were not compared.
    pub unfollowed: u64,
}

/// Calls `report` for each row that differs from its history, in the order of tables and keys. Without tables in
/// `settings`, it compares all followed ones. Exclusions come from the journal. It writes nothing to `db`.
///
/// It fails with `unavailable` rather than make a migration of these tables wait.
pub fn compare(
    db: &Db,
    settings: &Settings,
    progress: &Progress,
    mut report: impl FnMut(Difference) -> Result<()>,
) -> Result<Comparison> {
    settings.validate_names()?;
    let settings = &Journal::narrow(db, settings, false)?;
    let mut sql = connect(&settings.address, Mode::Sql)?;
    let deadline_us = progress.now_us() + PATIENCE_US;
    let server = &Server::read(&mut sql)?;
    let stop = &AtomicBool::new(false);
    let supervisor = Supervisor { address: &settings.address, server, progress, stop };
    refuse(&server.problems(1))?;
    supervisor.giving_way(supervisor.connect(Mode::Sql)?, u32::MAX, |reading| {
        loop {
            if let Some(moment) = Moment::find(db, settings, supervisor, &mut sql, reading)? {
                return compare_at(moment, reading, progress, &mut report);
            }
            if progress.now_us() >= deadline_us {
                return Err(passing(
                    "a table is still being copied or migrated; compare again later",
                ));
            }
            reading.query("ROLLBACK")?;
            pause_ms(5 * POLL_MS);
        }
    })
}

fn compare_at(
    Moment { db, tables, snapshot, backlog, unfollowed }: Moment,
    reading: &mut Connection,
    progress: &Progress,
    mut report: impl FnMut(Difference) -> Result<()>,
) -> Result<Comparison> {
    unfollowed.iter().for_each(|reason| progress.note(reason));
    let rows_estimated = snapshot.tables.iter().map(|described| described.rows_estimated).sum();
    progress.update(|status| status.rows_estimated = rows_estimated);
    progress.enter(Phase::Copying);
    let mut totals = Comparison {
        lsn: snapshot.lsn.to_string(),
        tables: tables.len() as u64,
        unfollowed: unfollowed.len() as u64,
        ..Default::default()
    };
    for ((followed, size), described) in tables.iter().zip(&snapshot.tables) {
        let collection = db.collection(&followed.collection);
        let mut may_be_erased = 0;
        let past = Past { collection: &collection, size: *size, lsn: snapshot.lsn };
        merge(reading, &snapshot.types, &described.table, followed, &collection, |pair| {
            totals.rows += u64::from(pair.row.is_some());
            if totals.rows.is_multiple_of(1000) {
                progress.update(|status| status.rows_copied = totals.rows);
            }
            if backlog.has(described.table.oid, &pair.key) {
                totals.pending += 1;
                return Ok(());
            }
            match past.difference(pair, &mut totals.erased) {
                Ok(Some(Difference { kind: DifferenceKind::Inserted, key, .. }))
                    if target::has_erased(&db, &followed.predecessors, &key)? =>
                {
                    totals.erased += 1
                }
                Ok(Some(difference)) => {
                    totals.differences += 1;
                    let is_absent = difference.revision.is_none();
                    may_be_erased += u64::from(is_absent && followed.has_personal_keys);
                    return report(difference);
                }
                Err(error) if error.code() == Code::Erased => totals.erased += 1,
                equal => drop(equal?),
            }
            Ok(())
        })?;
        if may_be_erased > 0 {
            let name = &followed.collection;
            progress.note(&format!(
                "{name} has personal keys, so an erased row that PostgreSQL still has counts as inserted. \
                 --resync would store it again; delete it in PostgreSQL first"
            ));
        }
    }
    Ok(totals)
}

/// A snapshot, and a history that has reached it.
struct Moment {
    db: Db,
    /// Each table with the size of its collection's log before the snapshot.
    tables: Vec<(Followed, u64)>,
    snapshot: Snapshot,
    backlog: Backlog,
    /// Why listed tables have no history now.
    unfollowed: Vec<String>,
}

impl Moment {
    /// Returns `None` while the follower has to adapt to a table.
    fn find(
        db: &Db,
        settings: &Settings,
        supervisor: Supervisor<'_>,
        sql: &mut Connection,
        reading: &mut Connection,
    ) -> Result<Option<Moment>> {
        let Supervisor { server, progress, .. } = supervisor;
        let db = db.refreshed()?;
        let name = settings.slot();
        let journal = Journal::load(&db, settings.journal())?;
        let source = &journal.source;
        let mut tables = Vec::new();
        for followed in chosen(source, settings)? {
            tables.push((followed.clone(), db.collection(&followed.collection).describe()?.size));
        }
        let names: Vec<TableName> =
            tables.iter().map(|(followed, _)| followed.table.name.clone()).collect();
        let mut found = Vec::new();
        let mut missing = Vec::new();
        for (name, described) in names.iter().zip(catalog::by_names(sql, server, &names)?) {
            match described {
                Some(described) => {
                    // The follower's copy waits for the same rights.
                    refuse(&described.denials)?;
                    found.push(described.table);
                }
                None => missing.push(format!(
                    "the table {name} does not exist; name the others with --tables"
                )),
            }
        }
        // A running follower is about to notice a dropped or renamed table.
        if !missing.is_empty() && server::is_locked(sql, &name)? {
            return Ok(None);
        }
        refuse(&missing)?;
        // After a gap, no follower adapts to a table until the gap is recorded, and the comparison has to precede that.
        let is_final =
            !server::is_locked(sql, &name)? && has_gap(sql, supervisor, &name, &journal, &found)?;
        let not_ready = |sql: &mut Connection| {
            if !server::is_locked(sql, &name)? {
                let detail = "a table was altered or is not copied completely; start follow, and compare again";
                return Err(Error::new(Code::PreconditionFailed, detail));
            }
            progress.hold(Phase::Waiting, "waiting until follow has copied a table");
            Ok(None)
        };
        let is_copying = |source: &Source| {
            !is_final
                && source
                    .active()
                    .any(|it| it.rows != Rows::Current && names.contains(&it.table.name))
        };
        if is_copying(source) {
            return not_ready(sql);
        }

        let Some(snapshot) = Snapshot::take(supervisor, reading, &names)? else { return Ok(None) };
        for ((followed, _), described) in tables.iter_mut().zip(&snapshot.tables) {
            if source.identity != server.identity || followed.table.oid != described.table.oid {
                if !is_final {
                    return not_ready(sql);
                }
                followed.excluded_numbers.clear();
            } else if followed.rows != Rows::Current
                || followed.drift(&described.table) == Drift::Rows
            {
                if !is_final {
                    return not_ready(sql);
                }
                let table = &followed.table.name;
                progress.note(&format!(
                    "the table {table} was altered or is not copied completely, which can explain differences"
                ));
            }
        }

        let asked_us: i64 = evaluate(sql, NOW_US)?;
        server::request_look(sql)?;
        let mut position = None;
        let mut moved_us = 0;
        let begun_us = progress.now_us();
        loop {
            // The journal is read after the lock, so that a follower that has ended cannot move it any more.
            let is_running = server::is_locked(sql, &name)?;
            let slot = Slot::read(sql, &name)?.filter(|_| is_running);
            let db = db.refreshed()?;
            let journal = Journal::load(&db, settings.journal())?;
            // A read-only handle lacks the newest commits of a process that writes, so its journal can be behind its own slot.
            // Such a journal counts as that of another history only when it has stopped moving.
            if !db.is_beside_writer() {
                check_owner(&name, slot.as_ref(), &journal)?;
            }
            if is_copying(&journal.source) {
                return not_ready(sql);
            }
            // After the comparison, reads and proofs cover its moment, and the journal knows each new table.
            let is_checked = !is_running
                || !journal.position.has_coverage
                || journal.position.checked_us >= Some(asked_us);
            let backlog = if is_checked
                && journal.source.identity == server.identity
                && journal.position.lsn >= Some(snapshot.lsn)
            {
                Some(Backlog::default())
            } else if is_running {
                None
            } else {
                Backlog::read(sql, &name, server, &journal, snapshot.lsn, progress)?
            };
            if let Some(backlog) = backlog {
                if chosen(&journal.source, settings)?.len() != tables.len() {
                    return Ok(None);
                }
                let unfollowed = unfollowed(sql, server, &journal.source, settings)?;
                let db = after_sealing(&db, &tables)?;
                return Ok(Some(Moment { db, tables, snapshot, backlog, unfollowed }));
            }
            let now_us = progress.now_us();
            if position.replace(journal.position) != Some(journal.position) {
                moved_us = now_us;
            } else if now_us - moved_us > PATIENCE_US {
                check_owner(&name, slot.as_ref(), &journal)?;
                return Err(passing("follow has stored nothing for two minutes; see its messages"));
            }
            if now_us - begun_us > NOTE_AFTER_US {
                progress.hold(
                    Phase::Waiting,
                    "waiting until follow has stored the changes before the snapshot",
                );
            }
            pause_ms(POLL_MS);
        }
    }
}

/// A handle that has the revisions of `tables` up to the position in the journal of `db`. While another process writes, a
/// read-only handle sees only sealed records, and the journal can be sealed before the other collections.
fn after_sealing(db: &Db, tables: &[(Followed, u64)]) -> Result<Db> {
    if !db.is_beside_writer() {
        return Ok(db.clone());
    }
    let mut interval_ms = 0;
    for (followed, _) in tables {
        let settings = db.collection(&followed.collection).describe()?.settings;
        interval_ms = interval_ms.max(settings.seal_interval_ms);
    }
    // The second interval is for writing the blocks.
    pause_ms(interval_ms.saturating_mul(2).min(PATIENCE_US / 1000));
    db.refreshed()
}

/// One sentence for each table that exists and is selected, but is not followed.
fn unfollowed(
    sql: &mut Connection,
    server: &Server,
    source: &Source,
    settings: &Settings,
) -> Result<Vec<String>> {
    let asked = settings.listing()?;
    let listed = Settings {
        tables: Vec::from_iter(source.listed()),
        exclude: Vec::new(),
        ..settings.clone()
    }
    .listing()?;
    let oids = source.tables.iter().map(|it| it.table.oid).collect();
    let search =
        catalog::Search { names: listed.names.clone(), schemas: listed.schemas.clone(), oids };
    let mut sentences = Vec::new();
    for Table { name, oid, .. } in search.run(sql, server)?.into_iter().map(|it| it.table) {
        let is_followed = source.active().any(|it| it.table.oid == oid || it.table.name == name);
        let is_skipped = source.skipped.iter().any(|it| it.0 == name || it.1 == oid)
            || source.exclusions.iter().any(|it| it.skips(&name));
        let is_new = listed.has(&name) && !is_followed && !is_skipped;
        let new = is_new
            .then(|| format!("the table {name} has no history yet; follow adds it when it runs"));
        if settings.tables.is_empty() || asked.has(&name) {
            sentences.extend(source.unfollowed.get(&name.to_string()).cloned().or(new));
        }
    }
    Ok(sentences)
}

/// Whether `follow` would find a gap. `tables` are the current definitions of some followed tables.
fn has_gap(
    sql: &mut Connection,
    Supervisor { address, server, .. }: Supervisor<'_>,
    name: &str,
    journal: &Journal<'_>,
    tables: &[Table],
) -> Result<bool> {
    let replication = Replication::read(sql, address, server, name.to_owned())?;
    let mut has_gap = replication.slot_gap(server, journal).is_some();
    for followed in journal.source.active() {
        if let Some(table) = tables.iter().find(|table| table.name == followed.table.name) {
            let collection = target::describe(journal.db, &followed.collection)?;
            has_gap |= collection.is_none_or(|info| info.id != followed.collection_id)
                || replication.table_gap(journal, followed, table).is_some();
        }
    }
    Ok(has_gap)
}

fn chosen<'s>(source: &'s Source, settings: &Settings) -> Result<Vec<&'s Followed>> {
    let not_found = |detail| Error::new(Code::NotFound, detail);
    if source.tables.is_empty() {
        return Err(not_found(format!(
            "the journal {} does not exist; use the --db, --name and --prefix of follow",
            settings.journal()
        )));
    }
    if settings.tables.is_empty() {
        return Ok(source.active().collect());
    }
    let find = |name: &TableName| {
        let named = source.active().find(|followed| followed.table.name == *name);
        named.or(source.active().find(|followed| followed.has_name(name))).ok_or_else(|| {
            let names: Vec<String> = source.names().iter().map(TableName::to_string).collect();
            not_found(format!("the table {name} is not followed; choose from {}", names.join(", ")))
        })
    };
    let listing = settings.listing()?;
    let in_schemas = source
        .active()
        .filter(|it| listing.has(&it.table.name) && !listing.names.contains(&it.table.name));
    listing.names.iter().map(find).chain(in_schemas.map(Ok)).collect()
}

/// A collection at the position of the snapshot.
struct Past<'c> {
    collection: &'c Collection,
    /// Records before this size are older than the snapshot, even if their positions are those of another server.
    size: u64,
    lsn: Lsn,
}

impl Past<'_> {
    fn difference(
        &self,
        Pair { key, row, record }: Pair,
        erased: &mut u64,
    ) -> Result<Option<Difference>> {
        // The record may have ended after the snapshot.
        let newest = if record.is_some() { record } else { self.collection.get(&key)? };
        let record = newest.map(|newest| self.revision(newest)).transpose()?.flatten();
        let stored = match &record {
            Some(record) if record.document.get(ENDED)?.is_none() => {
                Some(record.document.try_to_object()?)
            }
            _ => None,
        };
        let (kind, columns) = match (row, stored) {
            (None, None) => return Ok(None),
            (Some(_), None) => {
                if let Some(record) = &record
                    && target::ends_erased_row(self.collection, record)?
                {
                    *erased += 1;
                    return Ok(None);
                }
                (DifferenceKind::Inserted, Vec::new())
            }
            (None, Some(_)) => (DifferenceKind::Deleted, Vec::new()),
            (Some(row), Some(stored)) => {
                let missing = missing(&stored);
                *erased += u64::from(!missing.is_empty());
                let columns: Vec<String> = differing(&row, &stored)
                    .filter(|n| !missing.contains(n))
                    .map(Into::into)
                    .collect();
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
    fn revision(&self, newest: Record) -> Result<Option<Record>> {
        if self.has(&newest)? {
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
            if self.has(&record)? {
                found = Some(record);
                low = probe;
            } else {
                (high, step) = (probe, step * 2);
            }
        }
        Ok(found)
    }

    fn has(&self, record: &Record) -> Result<bool> {
        if record.seq < self.size {
            return Ok(true);
        }
        let change = record.document.get(CHANGE)?;
        let field = |name| change.as_ref()?.as_object()?.get(name).and_then(Value::as_str);
        Ok(match field("lsn").and_then(|lsn| lsn.parse::<Lsn>().ok()) {
            Some(lsn) if field("op") == Some("snapshot") => lsn <= self.lsn,
            Some(lsn) => lsn < self.lsn,
            None => true,
        })
    }
}
