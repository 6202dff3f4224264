//! Decides which tables are followed, and in which collections. It does no I/O.
//!
//! A problem of a table that the settings name for the first time is refused, because it can be a typing error. Any other
//! table with a problem is only left out.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::followed::{Followed, Rows};
use crate::history::journal::Source;
use crate::history::layout::name_problem;
use crate::settings::{Listing, Settings, TableName, shown};
use crate::source::catalog::{Described, Search};
use crate::source::server::Server;
use crate::source::table::{Column, Table};

/// A table that will be followed.
pub(super) struct Wanted {
    pub described: Described,
    /// Its entry for the journal.
    pub followed: Followed,
    /// Whether the settings name it for the first time.
    pub is_newly_named: bool,
}

#[derive(Default)]
pub(super) struct Selection {
    pub wanted: Vec<Wanted>,
    /// The tables that have appeared in a followed schema, and about whose rows the journal knows nothing.
    pub strangers: Vec<Followed>,
    /// See [`Source::unfollowed`], [`Source::twins`] and [`Source::skipped`].
    pub unfollowed: BTreeMap<String, String>,
    pub twins: BTreeSet<(u32, String)>,
    pub skipped: BTreeSet<(TableName, u32)>,
    /// The problems that prevent the start.
    pub refusals: Vec<String>,
}

/// Finds the listed tables, also under new names.
pub(super) fn search(listing: &Listing, known: &Source, server: &Server) -> Search {
    let followed = known.active().filter(|_| known.identity == server.identity);
    Search {
        names: listing.names.clone(),
        oids: followed.map(|followed| followed.table.oid).collect(),
        schemas: listing.schemas.clone(),
    }
}

impl Selection {
    /// `found` is the result of [`search`].
    pub fn of(
        settings: &Settings,
        listing: &Listing,
        known: &Source,
        server: &Server,
        found: &[Described],
    ) -> Selection {
        let mut selection = Selection::default();
        let has_same_oids = known.identity == server.identity;
        selection.skip(listing, known, has_same_oids, found);
        let listed = selection.listed(listing, known, server, found);
        for (described, head) in listed.iter().zip(heads(known, has_same_oids, &listed)) {
            let (table, name) = (&described.table, &described.table.name);
            let mut followed = entry(settings, known, has_same_oids, head, table);
            let is_newly_named = head.is_none() && listing.names.contains(name);
            selection.exclude(&mut followed, table, &listing.columns);
            if head.is_some_and(|head| head.excluded_names != followed.excluded_names) {
                followed.read_again(Rows::OtherColumns);
            }
            let mut problems = described.problems.clone();
            problems.extend(selection.storage_problems(settings, known, &followed, table));
            // The stream of a table needs no right to read it, and can leave a column out.
            if head.is_none() {
                problems.extend(described.denials.iter().cloned());
                problems.extend(read_problem(&followed, described, server));
            }
            if head.is_none() && !is_newly_named && followed.predecessors.is_empty() {
                selection.strangers.push(followed.clone());
            }
            // The stream does not name the partition of each change, so it cannot leave one out.
            if let Some((part, _)) = selection.skipped.iter().find(|it| table.has_partition(it.1)) {
                problems.push(format!(
                    "its partition {part} is excluded; detach it. To store its rows, name it in the list of tables before \
                     you attach it again"
                ));
            }
            if is_newly_named {
                let stored = table.sent().filter(|column| !followed.is_excluded(column));
                problems.extend(stored.filter_map(|column| name_problem(name, &column.name)));
            }
            let wanted = Wanted { described: (*described).clone(), followed, is_newly_named };
            selection.admit(wanted, problems);
        }
        for (table, column) in &listing.columns {
            let exists = found.iter().any(|it| it.table.name == *table);
            if !exists
                && !listing.names.contains(table)
                && !known.tables.iter().any(|it| it.has_name(table))
            {
                let column = shown(column);
                selection.refusals.push(format!(
                    "the table of the excluded column {table}.{column} does not exist"
                ));
            }
        }
        selection
    }

    /// Follows a table if it has no problems.
    pub fn admit(&mut self, wanted: Wanted, problems: Vec<String>) {
        if problems.is_empty() {
            self.wanted.push(wanted);
        } else if wanted.is_newly_named {
            self.refusals.extend(problems);
        } else {
            self.leave_out(&wanted.described.table.name, &problems.join("; "));
        }
    }

    pub fn leave_out(&mut self, name: &TableName, reason: &str) {
        self.unfollowed
            .insert(name.to_string(), format!("the table {name} is not followed: {reason}"));
    }

    /// An excluded table stays excluded under a new name, and so does a new table with its name.
    fn skip(
        &mut self,
        listing: &Listing,
        known: &Source,
        has_same_oids: bool,
        found: &[Described],
    ) {
        let earlier = known.skipped.iter().filter(|(name, _)| !listing.names.contains(name));
        self.skipped = earlier
            .map(|(name, oid)| (name.clone(), if has_same_oids { *oid } else { 0 }))
            .collect();
        for Described { table, .. } in
            found.iter().filter(|it| !listing.names.contains(&it.table.name))
        {
            if listing.skipped.contains(&table.name) || self.is_skipped(table) {
                self.skipped.insert((table.name.clone(), table.oid));
            }
        }
        for name in &listing.skipped {
            if self.skipped.iter().all(|(skipped, _)| skipped != name) {
                self.refusals
                    .push(format!("the excluded table {name} does not exist; correct its name"));
            }
        }
    }

    pub fn is_skipped(&self, table: &Table) -> bool {
        self.skipped.iter().any(|(name, oid)| *name == table.name || *oid == table.oid)
    }

    /// The tables that the settings mean. A name that no table has now means the followed table that had it.
    fn listed<'f>(
        &mut self,
        listing: &Listing,
        known: &Source,
        server: &Server,
        found: &'f [Described],
    ) -> Vec<&'f Described> {
        let mut listed: Vec<&Described> = Vec::new();
        for name in &listing.names {
            let had_name = |it: &&Described| {
                known.active().any(|entry| entry.table.oid == it.table.oid && entry.has_name(name))
            };
            match found.iter().find(|it| it.table.name == *name).or(found.iter().find(had_name)) {
                Some(described) => listed.push(described),
                None if known.tables.iter().any(|entry| entry.has_name(name)) => {
                    self.leave_out(name, "it does not exist any more; remove it from the list of tables");
                }
                None => self.refusals.push(format!(
                    "the table {name} does not exist in the database {}; correct the list of tables. Names with \
                     capital letters need double quotes, and tables outside of public need their schema",
                    server.database
                )),
            }
        }
        let in_schemas = found.iter().filter(|it| listing.schemas.contains(&it.table.name.schema));
        listed.extend(in_schemas.filter(|it| !self.is_skipped(&it.table)));
        let mut oids = BTreeSet::new();
        listed.retain(|it| oids.insert(it.table.oid));
        listed
    }

    /// Adds the exclusions of the settings. A mistyped name is refused, because the column would be stored for ever.
    fn exclude(
        &mut self,
        followed: &mut Followed,
        table: &Table,
        exclusions: &[(TableName, String)],
    ) {
        let known = followed.table.clone();
        for (of, name) in exclusions {
            let exists =
                table.columns.iter().chain(&known.columns).any(|column| column.name == *name);
            if followed.has_name(of) && followed.excluded_names.insert(name.clone()) && !exists {
                let columns: Vec<String> =
                    table.columns.iter().map(|column| shown(&column.name)).collect();
                let (table, name, columns) = (&table.name, shown(name), columns.join(", "));
                self.refusals.push(format!(
                    "the excluded column {table}.{name} does not exist; the table has {columns}"
                ));
            }
        }
        followed.bind_exclusions(&known);
        followed.bind_exclusions(table);
    }

    /// Why the rows cannot be stored in the collection of `followed`.
    fn storage_problems(
        &self,
        settings: &Settings,
        known: &Source,
        followed: &Followed,
        table: &Table,
    ) -> Vec<String> {
        let (name, collection, mut problems) = (&table.name, &followed.collection, Vec::new());
        let is_key = |it: &&Column| table.key.contains(&it.name);
        let is_stored = |number| followed.stored(table).any(|it| it.number == number);
        if let Some(column) = table.sent().filter(is_key).find(|it| !is_stored(it.number)) {
            let column = shown(&column.name);
            problems.push(format!(
                "the column {name}.{column} belongs to the key, so it cannot be excluded or have a reserved name"
            ));
        }
        let is_foreign = |other: &&Followed| !other.has_name(name) && other.table.oid != table.oid;
        let earlier = known.tables.iter().rfind(|other| other.collection == *collection);
        let mut others =
            self.wanted.iter().map(|it| &it.followed).chain(earlier.filter(is_foreign));
        if let Some(other) = others.find(|other| other.collection == *collection) {
            problems.push(format!(
                "the tables {} and {name} would both be stored in {collection}; follow one with another --name and --prefix",
                other.table.name
            ));
        }
        if *collection == settings.journal() {
            problems.push(format!(
                "the table {name} would be stored in the journal; choose another --name"
            ));
        }
        if let Err(error) = blockdb::hosting::collections::validate_name(collection) {
            let cause = error.detail();
            problems.push(format!(
                "the table {name} cannot be stored: {cause}; add a --prefix, such as pg."
            ));
        }
        problems
    }
}

/// For each table, the entry whose collection it continues. A collection stays with its name if a table has that name, as
/// after a swap. Otherwise it stays with its table.
fn heads<'k>(
    known: &'k Source,
    has_same_oids: bool,
    listed: &[&Described],
) -> Vec<Option<&'k Followed>> {
    let mut collections = BTreeSet::new();
    let mut free: Vec<&Followed> =
        known.tables.iter().rev().filter(|entry| collections.insert(&entry.collection)).collect();
    let mut heads = vec![None; listed.len()];
    for by_name in [true, false] {
        free.retain(|entry| {
            let find = |is_it: &dyn Fn(&Table) -> bool| {
                (0..listed.len()).find(|at| heads[*at].is_none() && is_it(&listed[*at].table))
            };
            let claimant = match by_name {
                true => entry.names().find_map(|name| find(&|table| table.name == *name)),
                false => find(&|table| has_same_oids && table.oid == entry.table.oid),
            };
            claimant.map(|at| heads[at] = Some(*entry)).is_none()
        });
    }
    heads
}

/// The journal's entry for a table. It inherits the exclusions of its collection, and of all entries that have had rows of it:
/// those with its OID, those from which it was detached, and those that are attached to it.
fn entry(
    settings: &Settings,
    known: &Source,
    has_same_oids: bool,
    head: Option<&Followed>,
    table: &Table,
) -> Followed {
    let is_same = |entry: &&Followed| has_same_oids && entry.table.oid == table.oid;
    let mut followed = match head {
        Some(head) if is_same(&head) => head.clone(),
        Some(head) => Followed {
            rows: head.rows,
            excluded_names: head.excluded_names.clone(),
            former_names: head.former_names.clone(),
            renames: head.renames.clone(),
            predecessors: head.predecessors.clone(),
            has_personal_keys: head.has_personal_keys,
            has_other_rows: true,
            ..Followed::new(table.clone(), head.collection.clone())
        },
        None => Followed::new(table.clone(), table.name.collection(&settings.prefix)),
    };
    let name = std::mem::replace(&mut followed.table.name, table.name.clone());
    if name != table.name && !followed.aliases.contains(&name) {
        followed.aliases.push(name);
    }
    let is_part =
        |it: &Followed| it.table.has_partition(table.oid) || table.has_partition(it.table.oid);
    for entry in known.tables.iter().filter(|it| is_same(it) || has_same_oids && is_part(it)) {
        followed.excluded_names.extend(entry.excluded_names.iter().cloned());
        followed.excluded_numbers.extend(entry.excluded_numbers.iter().filter(|_| is_same(&entry)));
        followed.renames.extend(entry.renames.iter().cloned());
        followed.has_personal_keys |= entry.has_personal_keys;
        let collections = entry.predecessors.iter().chain([&entry.collection]);
        followed.predecessors.extend(collections.filter(|it| **it != followed.collection).cloned());
    }
    followed.retired_at = None;
    followed
}

pub(super) fn read_problem(
    followed: &Followed,
    described: &Described,
    server: &Server,
) -> Option<String> {
    let (name, sql, role) = (&described.table.name, described.table.name.sql(), &server.role);
    let mut stored = followed.stored(&described.table);
    stored.any(|column| described.unreadable.contains(&column.name)).then(|| {
        format!("the role {role} may not read {name}; run `GRANT SELECT ON {sql} TO {role};`")
    })
}
