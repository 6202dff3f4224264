//! The first step of a session. It checks everything before it changes anything, then publishes the tables, and records
//! them in the journal.

use blockdb::{Code, CollectionInfo, Error, Result};

use super::Follower;
use super::standby::REQUESTED;
use crate::client::Connection;
use crate::history::followed::{Followed, Rows};
use crate::history::gaps::Replication;
use crate::history::journal::{Event, Journal, Position, Source, texts};
use crate::history::layout::name_problem;
use crate::history::target;
use crate::settings::{Settings, TableName, shown};
use crate::source::catalog::{self, Described};
use crate::source::publication::{self, Publication};
use crate::source::server::Server;
use crate::source::table::Table;
use crate::source::{passing, refuse};

pub(super) struct Prepared<'a> {
    pub server: Server,
    pub journal: Journal<'a>,
    /// The current definitions, in the order of [`Source::active`].
    pub tables: Vec<Table>,
    pub notes: Vec<String>,
}

/// A table of the settings.
struct Wanted {
    described: Described,
    /// Its entry for the journal.
    followed: Followed,
}

/// PostgreSQL's side, which has no problems.
struct Survey {
    server: Server,
    replication: Replication,
    wanted: Vec<Wanted>,
    /// The statements that complete the publication.
    statements: Vec<String>,
}

pub(super) fn check(settings: &Settings, sql: &mut Connection) -> Result<()> {
    survey(settings, sql, None).map(drop)
}

pub(super) fn prepare<'a>(
    follower: Follower<'a>,
    sql: &mut Connection,
    resync: bool,
) -> Result<Prepared<'a>> {
    let Follower { db, settings, .. } = follower;
    let mut journal = Journal::load(db, settings.journal())?;
    let known = (!journal.is_new()).then_some(&journal.source);
    let Survey { server, replication, mut wanted, statements } = survey(settings, sql, known)?;
    let collections = collections(&journal, settings, &wanted)?;

    // Find the gaps. A follower that has just lost its lock can still have moved both the slot and the position.
    let slot_gap = replication.slot_gap(&server, &journal);
    if slot_gap.is_some() && Journal::load(db, settings.journal())?.position != journal.position {
        return Err(passing("another follower has moved the position"));
    }
    let mut gaps: Vec<Option<String>> = Vec::new();
    for (Wanted { described, followed }, collection) in wanted.iter().zip(&collections) {
        let earlier =
            journal.source.active().find(|earlier| earlier.collection == followed.collection);
        let own = earlier.and_then(|e| {
            replication.table_gap(&journal, e, &described.table, collection.as_ref())
        });
        gaps.push(slot_gap.clone().or(own));
    }
    if let Some(reason) = gaps.iter().flatten().next().filter(|_| !resync) {
        let warning = match replication.is_ahead_of(&journal) {
            true => {
                ". Do not do this in a trial restore, because it takes the slot from the original"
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
    for (wanted, found) in wanted.iter_mut().zip(&collections) {
        wanted.followed.collection_id =
            target::prepare(db, &wanted.followed.collection, found.as_ref())?;
        wanted.followed.has_personal_keys =
            found.as_ref().is_some_and(|it| it.settings.personal_keys);
    }
    let publication = match replication.publication {
        Some(publication) if statements.is_empty() => publication,
        _ => {
            publication::alter(sql, &statements)?;
            Publication::read(sql, &replication.name)?
                .ok_or_else(|| passing("the publication was dropped"))?
        }
    };
    let (mut events, mut notes) = (Vec::new(), Vec::new());
    let mut tables = retired(&journal.source, &server, &wanted, &mut events, &mut notes);
    for (Wanted { described, followed }, gap) in wanted.iter().zip(gaps) {
        let mut followed = followed.clone();
        let earlier =
            journal.source.tables.iter().rfind(|earlier| earlier.collection == followed.collection);
        let gap =
            gap.or_else(|| expected_gap(&journal.source, earlier?, resync).map(str::to_owned));
        if let Some(reason) = gap.filter(|_| followed.rows != Rows::Absent) {
            notes.push(format!("recorded a gap in {}, because {reason}", followed.collection));
            events.push(Event::about("gap", &followed).with("reason", reason));
            followed.rows = Rows::AfterGap;
        }
        if earlier.is_none_or(|earlier| earlier.excluded_names != followed.excluded_names) {
            let kind = if earlier.is_none() { "table_added" } else { "columns_excluded" };
            events.push(
                Event::about(kind, &followed)
                    .with("excluded", texts(followed.excluded_names.clone())),
            );
        }
        notes.extend(omissions(&followed, &described.table));
        let is_followed =
            |heir: &TableName| wanted.iter().any(|it| it.followed.table.name == *heir);
        notes.extend(described.heirs.iter().filter(|heir| !is_followed(heir)).map(|heir| {
            let parent = &followed.table.name;
            format!(
                "the table {heir} inherits from {parent}, but is not followed; add it to the tables"
            )
        }));
        let membership = publication.membership(followed.table.oid);
        followed.membership =
            Some(membership.ok_or_else(|| passing("a table was changed while it was published"))?);
        tables.push(followed);
    }
    let publication = Some((publication.oid, publication.changed_by));
    let source = Source { identity: server.identity.clone(), publication, tables };
    let position = if slot_gap.is_some() { Position::default() } else { journal.position };
    journal.record(source, position, events)?;
    let tables = wanted.into_iter().map(|wanted| wanted.described.table).collect();
    Ok(Prepared { server, journal, tables, notes })
}

/// Reads PostgreSQL's side, and fails with all of its problems.
fn survey(settings: &Settings, sql: &mut Connection, known: Option<&Source>) -> Result<Survey> {
    let (server, name, names) = (Server::read(sql)?, settings.slot(), settings.table_names()?);
    if server.is_standby {
        refuse(&server.problems(0))?;
    }
    let replication = Replication::read(sql, name.clone())?;
    let Replication { slot, publication, .. } = &replication;
    // The second slot is for later snapshots.
    let mut problems = server.problems(if slot.is_some() { 0 } else { 2 });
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
    let exclusions = settings.exclusions()?;
    let mut wanted: Vec<Wanted> = Vec::new();
    for (name, described) in names.iter().zip(catalog::by_names(sql, &server, &names)?) {
        let Some(described) = described else {
            problems.push(format!(
                "the table {name} does not exist in the database {}; correct the list of tables. Names with \
                 capital letters need double quotes, and tables outside of public need their schema",
                server.database
            ));
            continue;
        };
        let mut followed = entry(settings, known, &server, &described.table);
        problems.extend(described.problems.iter().cloned());
        exclude(&mut followed, &described.table, &exclusions, &mut problems);
        problems.extend(column_problems(&followed, &described, &server));
        let earlier = known.iter().flat_map(|source| &source.tables);
        let mut others = wanted.iter().map(|other| &other.followed).chain(earlier);
        let collides = |other: &&Followed| {
            other.collection == followed.collection
                && other.table.name != *name
                && other.table.oid != described.table.oid
        };
        if let Some(other) = others.find(collides) {
            problems.push(format!(
                "the tables {} and {name} would both be stored in {}; follow one with another --name and --prefix",
                other.table.name, followed.collection
            ));
        }
        if followed.collection == settings.journal() {
            problems.push(format!(
                "the table {name} would be stored in the journal; choose another --name"
            ));
        }
        if let Err(error) = blockdb::collection::name::validate_name(&followed.collection) {
            let cause = error.detail();
            problems.push(format!(
                "the table {name} cannot be stored: {cause}; add a --prefix, such as pg."
            ));
        }
        wanted.push(Wanted { described, followed });
    }

    let tables: Vec<&Table> = wanted.iter().map(|wanted| &wanted.described.table).collect();
    let statements =
        publication::statements(publication.as_ref(), &name, &tables, sql.server_version());
    let is_published = |w: &Wanted| {
        publication.as_ref().is_some_and(|p| p.membership(w.followed.table.oid).is_some())
    };
    let may_publish =
        publication.as_ref().map_or(server.may_create, |publication| publication.is_owned)
            && wanted.iter().all(|wanted| wanted.described.is_owned || is_published(wanted));
    // This advice would make the application's writes fail while a table has a problem.
    let is_safe = wanted.len() == names.len()
        && wanted.iter().all(|wanted| wanted.described.problems.is_empty());
    if !may_publish && !statements.is_empty() && is_safe {
        let (role, statements) = (&server.role, statements.join(" "));
        problems.push(format!(
            "the role {role} may not publish the tables; as an administrator, run `{statements}`"
        ));
    }
    refuse(&problems)?;
    Ok(Survey { server, replication, wanted, statements })
}

/// The journal's entry for a table. It inherits the exclusions of all entries with its name or its OID.
fn entry(settings: &Settings, known: Option<&Source>, server: &Server, table: &Table) -> Followed {
    let entries = known.map_or(&[][..], |source| &source.tables);
    let named = entries.iter().rfind(|entry| entry.table.name == table.name);
    let collection =
        named.map_or_else(|| table.name.collection(&settings.prefix), |it| it.collection.clone());
    let has_same_oids = known.is_some_and(|source| source.identity == server.identity);
    let is_same = |entry: &Followed| has_same_oids && entry.table.oid == table.oid;
    let earlier = entries.iter().rfind(|entry| entry.collection == collection);
    let mut followed = match earlier {
        Some(earlier) if is_same(earlier) => earlier.clone(),
        _ => Followed {
            table: table.clone(),
            collection,
            collection_id: String::new(),
            has_personal_keys: false,
            membership: None,
            rows: earlier.map_or(Rows::Absent, |earlier| earlier.rows),
            excluded_names: earlier
                .map(|earlier| earlier.excluded_names.clone())
                .unwrap_or_default(),
            excluded_numbers: Default::default(),
            former_names: earlier.map(|earlier| earlier.former_names.clone()).unwrap_or_default(),
        },
    };
    for entry in entries.iter().filter(|entry| is_same(entry)) {
        followed.excluded_names.extend(entry.excluded_names.iter().cloned());
        followed.excluded_numbers.extend(&entry.excluded_numbers);
    }
    followed
}

/// Adds the exclusions of the settings. A mistyped name is a problem, because the column would be stored for ever.
fn exclude(
    followed: &mut Followed,
    table: &Table,
    exclusions: &[(TableName, String)],
    problems: &mut Vec<String>,
) {
    let known = followed.table.clone();
    for (_, name) in exclusions.iter().filter(|(of, _)| *of == table.name) {
        let exists = table.columns.iter().chain(&known.columns).any(|column| column.name == *name);
        if followed.excluded_names.insert(name.clone()) && !exists {
            let columns: Vec<String> =
                table.columns.iter().map(|column| shown(&column.name)).collect();
            let (table, name, columns) = (&table.name, shown(name), columns.join(", "));
            problems.push(format!(
                "the excluded column {table}.{name} does not exist; the table has {columns}"
            ));
        }
    }
    followed.bind_exclusions(&known);
    followed.bind_exclusions(table);
}

fn column_problems(followed: &Followed, described: &Described, server: &Server) -> Vec<String> {
    let (table, role) = (&described.table, &server.role);
    let (excluded, stored): (Vec<_>, Vec<_>) =
        table.sent().partition(|column| followed.is_excluded(column));
    let mut problems: Vec<String> =
        stored.iter().filter_map(|c| name_problem(&table.name, &c.name)).collect();
    if let Some(column) = excluded.iter().find(|column| table.key.contains(&column.name)) {
        let (table, column) = (&table.name, shown(&column.name));
        problems.push(format!(
            "the column {table}.{column} belongs to the key, so it cannot be excluded"
        ));
    }
    if stored.iter().any(|column| described.unreadable.contains(&column.name)) {
        let (name, sql) = (&table.name, table.name.sql());
        problems.push(format!(
            "the role {role} may not read {name}; run `GRANT SELECT ON {sql} TO {role};`"
        ));
    }
    problems
}

/// Describes the collections of the tables, and fails with all problems of BlockDB's side.
fn collections(
    journal: &Journal<'_>,
    settings: &Settings,
    wanted: &[Wanted],
) -> Result<Vec<Option<CollectionInfo>>> {
    let mut problems = Vec::new();
    problems.extend(
        target::describe(journal.db, &settings.journal())?.iter().flat_map(target::problems),
    );
    let mut collections = Vec::new();
    for Wanted { followed, .. } in wanted {
        let found = target::describe(journal.db, &followed.collection)?;
        if let Some(info) = &found {
            problems.extend(target::problems(info));
            if info.records > 0
                && journal.source.tables.iter().all(|known| known.collection_id != info.id)
            {
                problems.push(format!(
                    "the collection {} has records that this follower did not write; add a --prefix, such as pg.",
                    info.name
                ));
            }
        }
        collections.push(found);
    }
    refuse(&problems).map(|()| collections)
}

/// The entries that are not followed any more. They keep their exclusions, and receive the changes from before.
fn retired(
    known: &Source,
    server: &Server,
    wanted: &[Wanted],
    events: &mut Vec<Event>,
    notes: &mut Vec<String>,
) -> Vec<Followed> {
    let mut retired = Vec::new();
    for entry in &known.tables {
        let successor =
            wanted.iter().map(|w| &w.followed).find(|new| new.collection == entry.collection);
        let mut entry = entry.clone();
        if known.identity != server.identity {
            entry.table.oid = 0;
        }
        if entry.membership.take().is_some() && successor.is_none() {
            events.push(Event::about("table_removed", &entry));
            notes.push(format!(
                "the table {} is not followed any more; its history stays",
                entry.table.name
            ));
        }
        for Wanted { followed, .. } in wanted {
            if followed.collection == entry.collection || followed.table.oid == entry.table.oid {
                entry.excluded_names.extend(followed.excluded_names.iter().cloned());
            }
        }
        entry.bind_exclusions(&entry.table.clone());
        if successor.is_none_or(|new| new.table.oid != entry.table.oid) {
            retired.push(entry);
        }
    }
    retired
}

/// A gap that the operator has asked for.
fn expected_gap(known: &Source, earlier: &Followed, resync: bool) -> Option<&'static str> {
    if known.publication.is_none() {
        Some("the slot was removed on request")
    } else if earlier.membership.is_none() {
        Some("the table was not followed for a while")
    } else {
        resync.then_some(REQUESTED)
    }
}

/// Notes about the columns that are not stored.
fn omissions(followed: &Followed, table: &Table) -> impl Iterator<Item = String> {
    table.columns.iter().filter_map(|column| {
        let reason = match column.is_sent {
            _ if followed.is_excluded(column) => "it is excluded",
            false => "PostgreSQL does not send this generated column",
            true => return None,
        };
        Some(format!(
            "the column {}.{} is not stored, because {reason}",
            table.name,
            shown(&column.name)
        ))
    })
}
