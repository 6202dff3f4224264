//! The first step of a session. It checks everything before it changes anything, then publishes the tables, and records
//! them in the journal.

use blockdb::{Code, Error, Result};

use super::selection::{Selection, Wanted, search};
use super::{Follower, rollback, twins, upgrade};
use crate::client::Connection;
use crate::history::followed::{Followed, Rows};
use crate::history::gaps::Replication;
use crate::history::journal::{Event, Journal, Position, Source, texts};
use crate::history::layout::name_problem;
use crate::history::marks::Marks;
use crate::history::{marks, target};
use crate::lsn::Lsn;
use crate::settings::{Settings, TableName, shown};
use crate::source::catalog::{Described, Search, mark_unused_partitions};
use crate::source::publication::{self, Publication};
use crate::source::server::Server;
use crate::source::table::Table;
use crate::source::{evaluate, passing, refuse};

pub(super) struct Prepared<'a> {
    pub journal: Journal<'a>,
    pub catalog: Catalog,
    pub notes: Vec<String>,
}

/// What the journal was derived from.
pub(super) struct Catalog {
    pub server: Server,
    search: Search,
    found: Vec<Described>,
    publication: Option<Publication>,
    /// Whether a lock has prevented a change of the publication.
    pub is_unfinished: bool,
}

impl Catalog {
    /// The description of a table that is followed.
    pub fn of(&self, followed: &Followed) -> &Described {
        let found = self.found.iter().find(|it| it.table.oid == followed.table.oid);
        found.expect("the followed tables were selected from the found ones")
    }

    pub fn has_changed(&self, sql: &mut Connection, name: &str) -> Result<bool> {
        let found = self.search.run(sql, &self.server)?;
        Ok(found.len() != self.found.len()
            || self.found.iter().zip(&found).any(|(then, now)| !then.is_like(now))
            || Publication::read(sql, name)? != self.publication)
    }
}

/// PostgreSQL's side, which allows a start.
struct Survey {
    catalog: Catalog,
    replication: Replication,
    selection: Selection,
}

pub(super) fn check(settings: &Settings, sql: &mut Connection) -> Result<()> {
    survey(settings, sql, None).map(drop)
}

pub(super) fn prepare<'a>(
    follower: Follower<'a>,
    sql: &mut Connection,
    resync: bool,
    has_reconnected: bool,
) -> Result<Prepared<'a>> {
    let Follower { db, settings, .. } = follower;
    let mut journal = Journal::load(db, settings.journal())?;
    if has_reconnected {
        upgrade::adopt(follower, sql, &mut journal, resync)?;
    }
    let known = Some(&mut journal).filter(|it| !it.is_new());
    let Survey { mut catalog, replication, mut selection } = survey(settings, sql, known)?;
    let dropped = check_collections(&journal, settings, &mut selection)?;

    // Find the gaps. A follower that has just lost its lock can still have moved both the slot and the position.
    let mut slot_gap = replication.slot_gap(&catalog.server, &journal);
    if slot_gap.is_none() && has_reconnected {
        slot_gap = rollback::gap(follower, &catalog.server, sql, journal.position)?;
    }
    if slot_gap.is_some() && Journal::load(db, settings.journal())?.position != journal.position {
        return Err(passing("another follower has moved the position"));
    }
    let is_failover = replication.failover_gap(&catalog.server, &journal).is_some();
    let lost = |collection: &String| format!("the collection {collection} was dropped");
    let unexplained = slot_gap.clone().filter(|_| !is_failover).or(dropped.first().map(lost));
    if let Some(reason) = unexplained.filter(|_| !resync) {
        let warning = match replication.is_ahead_of(&journal) {
            true => {
                ". After a restore, repeat each --exclude and each erasure since the backup. Do not do this in a trial \
                 restore, because it takes the slot from the original"
            }
            false => "",
        };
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
    let mut log = Log { notes: std::mem::take(&mut selection.notes), ..Log::default() };
    let publication = publish(sql, &replication, &mut catalog, &mut selection, &mut log.notes)?;
    let end = evaluate(sql, "pg_current_wal_insert_lsn()")?;
    let mut tables = log.retire(&journal.source, &catalog.server, &selection, end);
    let fork = replication.fork(&catalog.server, &journal);
    let since = journal.reached(fork)?;
    let gap_event = |followed: &Followed, reason: &str| match fork {
        Some(fork) => Event::gap(followed, reason, since).with("fork", fork.to_string()),
        None => Event::gap(followed, reason, since),
    };
    // No copy ends the gap of a table that is gone.
    let is_gone = |it: &&Followed| {
        selection.wanted.iter().all(|new| new.followed.collection != it.collection)
    };
    for followed in journal.source.active().filter(is_gone) {
        log.events.extend(slot_gap.iter().map(|reason| gap_event(followed, reason)));
    }
    let marks = Marks::read(db, &journal.source.heads())?;
    for Wanted { described, followed, .. } in &selection.wanted {
        let mut followed = followed.clone();
        let table = &described.table;
        target::prepare(db, &mut followed)?;
        followed.date_exclusions(table, end);
        let earlier = journal.source.tables.iter().rfind(|it| it.collection == followed.collection);
        let own_gap = |earlier: &Followed| match earlier.membership {
            _ if journal.source.publication.is_none() => {
                Some("the slot was removed on request".to_owned())
            }
            None => Some("the table was not followed for a while".to_owned()),
            Some(_) if dropped.contains(&earlier.collection) => Some(lost(&earlier.collection)),
            Some(_) => replication.table_gap(&journal, earlier, table),
        };
        let gap = slot_gap.clone().or_else(|| own_gap(earlier?));
        match gap.filter(|_| followed.rows != Rows::Absent) {
            Some(reason) => {
                log.notes
                    .push(format!("recorded a gap in {}, because {reason}", followed.collection));
                log.events.push(gap_event(&followed, &reason));
                followed.read_again(Rows::AfterGap);
            }
            None if resync => followed.audit(),
            None => {}
        }
        // An earlier version has kept dropped columns in the rows.
        let is_dropped = |name: &String| table.columns.iter().all(|it| it.name != *name);
        if !journal.position.has_coverage && followed.former_names.iter().any(is_dropped) {
            followed.read_again(Rows::OtherColumns);
        }
        let is_new = |name: &&str| {
            earlier.is_none_or(|it| it.table.columns.iter().all(|old| old.name != *name))
        };
        let new = Vec::from_iter(followed.stored(table).map(|it| it.name.as_str()).filter(is_new));
        if !new.is_empty() {
            log.notes.extend(marks.pass_on(db, &followed, table, &new)?);
        }
        log.describe(earlier, &followed, described, &selection.wanted);
        let membership = publication.membership(table.oid);
        followed.membership =
            Some(membership.ok_or_else(|| passing("a table was changed while it was published"))?);
        marks::carry(db, &followed)?;
        tables.push(followed);
    }
    let source = Source {
        identity: catalog.server.identity.clone(),
        publication: Some((publication.oid, publication.changed_by.clone())),
        tables,
        timelines: replication.timelines,
        listed: settings.listing()?.tables(),
        exclusions: selection.exclusions,
        skipped: selection.skipped,
        twins: selection.twins,
        unfollowed: selection.unfollowed,
    };
    log.conclude(&journal.source, &source);
    let position =
        if slot_gap.is_some() { journal.position.without_slot() } else { journal.position };
    journal.record(source, Position { has_coverage: true, ..position }, log.events)?;
    log.notes.extend(target::claim(&journal)?);
    follower.progress.set_problems(&journal.source.unfollowed);
    catalog.publication = Some(publication);
    Ok(Prepared { journal, catalog, notes: log.notes })
}

/// Reads PostgreSQL's side, and fails with all problems that prevent the start.
fn survey(
    settings: &Settings,
    sql: &mut Connection,
    mut known: Option<&mut Journal<'_>>,
) -> Result<Survey> {
    let server = Server::read(sql)?;
    let name = settings.slot();
    let listing = settings.listing()?;
    if server.timeline == 0 {
        refuse(&server.problems(0))?;
    }
    let replication = Replication::read(sql, &settings.address, &server, name.clone())?;
    let Replication { slot, publication, .. } = &replication;
    let mut problems = server.problems(u32::from(slot.is_none()));
    if slot.as_ref().is_some_and(|slot| known.is_none() || !slot.is_suitable) {
        problems.push(format!(
            "the slot {name} exists, but belongs to another history; use its --db and --prefix, choose another \
             --name, or remove it with --remove, which causes a gap in that history"
        ));
    }
    if publication.as_ref().is_some_and(|publication| publication.is_wide) {
        problems.push(format!(
            "the publication {name} has all tables of a schema; choose another --name"
        ));
    }

    if let Some(journal) = &mut known
        && let Some(fork) = replication.fork(&server, journal)
    {
        journal.source.tables.iter_mut().for_each(|it| it.forget_columns_after(fork));
    }
    let empty = Source::default();
    let source = known.as_ref().map_or(&empty, |journal| &journal.source);
    let search = search(&listing, source, &server);
    let mut found = search.run(sql, &server)?;
    for Described { table, .. } in found.iter_mut().filter(|it| it.table.is_partitioned) {
        if let Some(followed) = source.active().find(|it| it.table.oid == table.oid) {
            mark_unused_partitions(sql, &followed.table, table)?;
        }
    }
    let mut selection = Selection::of(settings, &listing, source, &server, &found);
    known.iter().try_for_each(|it| twins::protect(it, &server, &found, &mut selection))?;

    // Only tables without problems are in this advice, because it would make writes to the others fail.
    let publication = publication.as_ref();
    let role = &server.role;
    let advice = |statements: &str| {
        format!(
            "the role {role} may not publish the tables; as an administrator, run `{statements}`"
        )
    };
    let may_alter = publication.map_or(server.may_create, |publication| publication.is_owned);
    let creation = publication::creation(publication, &name, sql.server_version());
    let mut is_denied = creation.is_some() && !may_alter;
    let mut statements = Vec::from_iter(creation);
    for wanted in std::mem::take(&mut selection.wanted) {
        let addition = publication::addition(publication, &name, &wanted.described.table);
        let denied = addition.as_ref().filter(|_| !may_alter || !wanted.described.is_owned);
        match denied {
            Some(addition) if !is_denied && !wanted.is_newly_named => {
                selection.admit(wanted, vec![advice(addition)]);
            }
            _ => {
                is_denied |= denied.is_some();
                statements.extend(addition);
                selection.wanted.push(wanted);
            }
        }
    }
    if is_denied && selection.refusals.is_empty() {
        problems.push(advice(&statements.join(" ")));
    }
    problems.append(&mut selection.refusals);
    if known.is_none() && selection.wanted.is_empty() {
        problems.extend(selection.unfollowed.values().cloned());
        if problems.is_empty() {
            let schemas = listing.schemas.join(", ");
            problems.push(format!(
                "there is no table to follow in {schemas}; correct the name of the schema"
            ));
        }
    }
    refuse(&problems)?;
    // A table of the last run that is not followed any more may change freely.
    let search = Search {
        oids: selection.wanted.iter().map(|it| it.described.table.oid).collect(),
        ..search
    };
    let is_watched =
        |it: &Described| search.oids.contains(&it.table.oid) || listing.has(&it.table.name);
    let found = found.into_iter().filter(is_watched).collect();
    let catalog = Catalog { server, search, found, publication: None, is_unfinished: false };
    Ok(Survey { catalog, replication, selection })
}

/// Fails with the problems of BlockDB's side. Returns the collections of followed tables that were dropped.
fn check_collections(
    journal: &Journal<'_>,
    settings: &Settings,
    selection: &mut Selection,
) -> Result<Vec<String>> {
    let own = target::describe(journal.db, &settings.journal())?;
    selection.refusals.extend(own.iter().flat_map(target::problems));
    let mut dropped = Vec::new();
    for wanted in std::mem::take(&mut selection.wanted) {
        let name = &wanted.followed.collection;
        let found = target::describe(journal.db, name)?;
        let mut problems: Vec<String> = found.iter().flat_map(target::problems).collect();
        let is_ours =
            |it: &Followed| found.as_ref().is_some_and(|info| info.id == it.collection_id);
        let owner = if found.is_some() { journal.db.collection(name).journal()? } else { None };
        if (found.as_ref().is_some_and(|info| info.records > 0)
            || owner.is_some_and(|it| it != journal.name))
            && !journal.source.tables.iter().any(is_ours)
        {
            problems.push(format!(
                "the collection {name} has records that this follower did not write; if the database was renamed, add \
                 --name blockdb_OLD with its old name, and otherwise a --prefix, such as pg."
            ));
        }
        // The changes of a followed table wait in the slot until the operator has corrected its collection.
        if let Some(earlier) = journal.source.active().find(|it| it.collection == *name) {
            selection.refusals.append(&mut problems);
            dropped.extend((!is_ours(earlier)).then(|| name.clone()));
        }
        selection.admit(wanted, problems);
    }
    if journal.is_new() && selection.wanted.is_empty() {
        selection.refusals.extend(selection.unfollowed.values().cloned());
    }
    refuse(&selection.refusals).map(|()| dropped)
}

/// Makes the publication have the wanted tables, one at a time. A table that cannot be added now is left out.
fn publish(
    sql: &mut Connection,
    replication: &Replication,
    catalog: &mut Catalog,
    selection: &mut Selection,
    notes: &mut Vec<String>,
) -> Result<Publication> {
    let name = &replication.name;
    let found = replication.publication.as_ref();
    if let Some(statement) = publication::creation(found, name, sql.server_version()) {
        publication::alter(sql, &statement)?;
    }
    let kept: Vec<u32> = selection.wanted.iter().map(|it| it.described.table.oid).collect();
    for statement in publication::removals(found, name, &kept) {
        if let Err(error) = publication::alter(sql, &statement) {
            catalog.is_unfinished |= error.retryable();
            let cause = error.detail();
            notes.push(format!(
                "a table stays published: {cause}; as an administrator, run `{statement}`"
            ));
        }
    }
    for wanted in std::mem::take(&mut selection.wanted) {
        let addition = publication::addition(found, name, &wanted.described.table);
        match addition.map_or(Ok(()), |statement| publication::alter(sql, &statement)) {
            Ok(()) => selection.wanted.push(wanted),
            Err(error) => {
                catalog.is_unfinished = true;
                let reason = format!("it cannot be published yet: {}", error.detail());
                selection.leave_out(&wanted.described.table.name, &reason);
            }
        }
    }
    Publication::read(sql, name)?.ok_or_else(|| passing("the publication was dropped"))
}

/// What the journal and the operator learn about the changes of the tables.
#[derive(Default)]
struct Log {
    events: Vec<Event>,
    notes: Vec<String>,
}

impl Log {
    /// The entries that are not followed any more. They keep their exclusions, and receive the changes before `end`.
    fn retire(
        &mut self,
        known: &Source,
        server: &Server,
        selection: &Selection,
        end: Lsn,
    ) -> Vec<Followed> {
        let wanted = || selection.wanted.iter().map(|wanted| &wanted.followed);
        let mut retired = Vec::new();
        for entry in &known.tables {
            let successor = wanted().find(|new| new.collection == entry.collection);
            let mut entry = entry.clone();
            if known.identity != server.identity {
                entry.table.oid = 0;
            }
            entry.retired_at.get_or_insert(end);
            entry.copy = None;
            if entry.membership.take().is_some() && successor.is_none() {
                self.events.push(Event::about("table_removed", &entry));
                let name = &entry.table.name;
                self.notes
                    .push(format!("the table {name} is not followed any more; its history stays"));
            }
            for new in wanted() {
                if new.collection == entry.collection || new.table.oid == entry.table.oid {
                    entry.inherit_exclusions(new);
                }
            }
            entry.bind_exclusions(&entry.table.clone());
            if successor.is_none_or(|new| new.table.oid != entry.table.oid) {
                retired.push(entry);
            }
        }
        retired
    }

    fn describe(
        &mut self,
        earlier: Option<&Followed>,
        followed: &Followed,
        described: &Described,
        all: &[Wanted],
    ) {
        let name = &followed.table.name;
        let collection = &followed.collection;
        if earlier.is_none_or(|earlier| earlier.excluded_names != followed.excluded_names) {
            let kind = if earlier.is_none() { "table_added" } else { "columns_excluded" };
            let excluded = texts(followed.excluded_names.clone());
            self.events.push(Event::about(kind, followed).with("excluded", excluded));
        }
        if let Some(before) = earlier.map(|it| &it.table.name).filter(|before| *before != name) {
            self.events
                .push(Event::about("table_renamed", followed).with("before", before.to_string()));
            self.notes.push(format!(
                "the table {name} continues the history of {before} in {collection}"
            ));
        }
        self.notes.extend(earlier.and_then(|it| lost_exclusion(it, followed, &described.table)));
        self.notes.extend(omissions(followed, &described.table));
        let is_followed = |heir: &&TableName| all.iter().any(|it| it.followed.table.name == **heir);
        self.notes.extend(described.heirs.iter().filter(|heir| !is_followed(heir)).map(|heir| {
            format!(
                "the table {heir} inherits from {name}, but is not followed; add it to the tables"
            )
        }));
    }

    fn conclude(&mut self, known: &Source, source: &Source) {
        for (table, reason) in &source.unfollowed {
            if !known.unfollowed.contains_key(table) {
                let event = Event::new("table_left_out").with("table", table.as_str());
                self.events.push(event.with("reason", reason.as_str()));
            }
            self.notes.push(reason.clone());
        }
        let last = source
            .timelines
            .last()
            .filter(|last| known.timelines.last().is_some_and(|it| it != *last));
        if last.is_some_and(|last| known.timelines.iter().any(|it| it.id > last.id)) {
            self.notes.push("the history continues with an earlier timeline; drop the slot on the other primary".into());
        }
        self.events.extend(last.map(|timeline| {
            let event = Event::new("failover").with("timeline", i64::from(timeline.id));
            event.with("begin", timeline.begin.to_string())
        }));
    }
}

/// A note if `table` replaces another table, and can have the values of an excluded column under a new name.
fn lost_exclusion(earlier: &Followed, followed: &Followed, table: &Table) -> Option<String> {
    let old = Some(&earlier.table).filter(|it| it.oid != table.oid)?;
    let lacks = |table: &Table, name: &str| table.columns.iter().all(|it| it.name != name);
    let lost = old.columns.iter().find(|it| earlier.is_excluded(it) && lacks(table, &it.name))?;
    let new = followed.stored(table).filter(|it| lacks(old, &it.name));
    let new = Vec::from_iter(new.map(|it| shown(&it.name).to_string())).join(", ");
    (!new.is_empty()).then(|| {
        format!(
            "the new table {} lacks the excluded column {}, and its new columns are stored: {new}. If one of them has the \
             excluded values, exclude it, and erase the revisions that have it",
            table.name,
            shown(&lost.name)
        )
    })
}

/// Notes about the columns that are not stored.
fn omissions(followed: &Followed, table: &Table) -> impl Iterator<Item = String> {
    table.columns.iter().filter_map(|column| {
        let reason = match column.is_sent {
            _ if followed.is_excluded(column) => "it is excluded",
            false => "PostgreSQL does not send this generated column",
            true => {
                return name_problem(&table.name, &column.name)
                    .map(|it| format!("not stored: {it}"));
            }
        };
        Some(format!(
            "the column {}.{} is not stored, because {reason}",
            table.name,
            shown(&column.name)
        ))
    })
}
