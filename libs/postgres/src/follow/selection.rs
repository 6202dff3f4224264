//! Decides which tables are followed, and in which collections. It does no I/O.
//!
//! A problem of a table that the settings name for the first time is refused, because it can be a typing error. Any other
//! table with a problem is only left out.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::hosting::collections::is_similar_name;

use crate::exclusion::{Exclusion, matches};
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
    /// See [`Source::exclusions`].
    pub exclusions: BTreeSet<Exclusion>,
    /// Sentences about exclusions that match nothing yet.
    pub notes: Vec<String>,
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
        selection.gather_exclusions(listing, known, found);
        selection.skip(listing, known, has_same_oids, found);
        let listed = selection.listed(listing, known, server, found);
        for (described, head) in listed.iter().zip(heads(known, has_same_oids, found, &listed)) {
            let table = &described.table;
            let name = &described.table.name;
            // Another table has taken its name and its collection.
            if head.is_none() && !listing.has(name) {
                continue;
            }
            let collection = head.map_or_else(
                || selection.free_collection(settings, known, name),
                |it| it.collection.clone(),
            );
            let mut followed = entry(collection, known, has_same_oids, head, table);
            let is_newly_named = head.is_none()
                && listing.names.contains(name)
                && !known.tables.iter().any(|it| it.has_name(name));
            selection.exclude(&mut followed, table);
            let is_late = |it: &Column| {
                followed.is_excluded(it) && head.is_some_and(|head| !head.is_excluded(it))
            };
            if table.columns.iter().chain(&followed.table.columns).any(is_late) {
                followed.read_again(Rows::OtherColumns);
            }
            let mut problems = described.problems.clone();
            problems.extend(storage_problems(&followed, table));
            // The stream of a table needs no right to read it, and can leave a column out.
            if head.is_none() {
                problems.extend(described.denials.iter().cloned());
                problems.extend(read_problem(&followed, described, server));
            }
            let is_related = has_same_oids
                && known.tables.iter().any(|it| it.table.oid == table.oid || is_part(it, table));
            if head.is_none_or(|it| it.membership.is_none())
                && !listing.names.contains(name)
                && !is_related
            {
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
        selection
    }

    /// Takes the exclusions of the journal and of the settings. A new one that matches nothing can be meant for the next migration. It is
    /// refused only if it looks like a typing error, because the column would be stored for ever.
    fn gather_exclusions(&mut self, listing: &Listing, known: &Source, found: &[Described]) {
        let is_taken_back = |it: &&Exclusion| {
            !it.table.table.contains('*') && listing.names.iter().any(|name| it.skips(name))
        };
        self.exclusions = known
            .exclusions
            .iter()
            .filter(|it| !is_taken_back(it))
            .chain(&listing.exclusions)
            .cloned()
            .collect();
        for exclusion in
            listing.exclusions.difference(&known.exclusions).filter(|it| !known.applies(it))
        {
            let had_name = |table: &Table| {
                known.active().any(|it| {
                    it.table.oid == table.oid && it.names().any(|name| exclusion.concerns(name))
                })
            };
            let tables = Vec::from_iter(
                found
                    .iter()
                    .map(|it| &it.table)
                    .filter(|it| exclusion.concerns(&it.name) || had_name(it)),
            );
            let mut columns = tables.iter().flat_map(|it| &it.columns).map(|it| &it.name);
            let is_slip = |pattern: &str, name: &str| {
                !pattern.contains('*') && is_similar_name(pattern, name)
            };
            let meant = match &exclusion.column {
                _ if tables.is_empty() => found
                    .iter()
                    .map(|it| &it.table.name.table)
                    .find(|name| is_slip(&exclusion.table.table, name)),
                Some(pattern) if !columns.clone().any(|name| matches(pattern, name)) => {
                    columns.find(|name| is_slip(pattern, name))
                }
                _ => continue,
            };
            match meant.map(|name| shown(name)) {
                Some(name) => self.refusals.push(format!(
                    "the excluded {exclusion} does not exist; did you mean {name}? If a migration will add it, end its name with *"
                )),
                None => self.notes.push(format!(
                    "the exclusion {exclusion} matches nothing yet; it holds for what a migration adds"
                )),
            }
        }
    }

    /// The name of a new collection. It gets a number if another table has or had the usual one.
    fn free_collection(&self, settings: &Settings, known: &Source, table: &TableName) -> String {
        let usual = table.collection(&settings.prefix);
        let taken = || known.tables.iter().chain(self.wanted.iter().map(|it| &it.followed));
        let mut name = usual.clone();
        let mut number = 1;
        while name == settings.journal() || taken().any(|it| it.collection == name) {
            number += 1;
            name = format!("{usual}-{number}");
        }
        name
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
            let is_named = self.exclusions.iter().any(|it| it.skips(&table.name));
            if !is_named {
                self.release_shadow(known, table);
            }
            if is_named || self.is_skipped(table) {
                self.skipped.insert((table.name.clone(), table.oid));
            }
        }
    }

    /// Ends the exclusion of a shadow table that has taken the name of its followed original.
    fn release_shadow(&mut self, known: &Source, table: &Table) {
        let mut originals = known
            .tables
            .iter()
            .filter(|it| it.table.oid != table.oid && it.has_name(&table.name))
            .peekable();
        let former = self.skipped.iter().find(|it| it.1 == table.oid && it.0 != table.name);
        let Some((former, _)) = former.filter(|_| originals.peek().is_some()) else { return };
        if self.skipped.iter().any(|it| it.0 == table.name)
            || originals.all(|it| it.table.shared_columns(table).is_empty())
        {
            let reason = format!(
                "it was excluded as {former}; exclude it under its new name, or name it in the list of tables"
            );
            return self.leave_out(&table.name, &reason);
        }
        let without_oid = |(name, oid)| (name, if oid == table.oid { 0 } else { oid });
        self.skipped = std::mem::take(&mut self.skipped).into_iter().map(without_oid).collect();
    }

    pub fn is_skipped(&self, table: &Table) -> bool {
        self.skipped.iter().any(|(name, oid)| *name == table.name || *oid == table.oid)
    }

    /// The tables that the settings mean. A name also means the followed table that had it.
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
                Some(described) => listed.extend([described].into_iter().chain(found.iter().filter(had_name))),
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

    /// Adds the exclusions that concern a table.
    fn exclude(&self, followed: &mut Followed, table: &Table) {
        for exclusion in &self.exclusions {
            if let Some(pattern) = &exclusion.column
                && followed.names().any(|name| exclusion.concerns(name))
            {
                followed.excluded_patterns.insert(pattern.clone());
                // A follower of an earlier version knows only the names.
                followed.excluded_names.extend((!pattern.contains('*')).then(|| pattern.clone()));
            }
        }
        followed.bind_exclusions(&followed.table.clone());
        followed.bind_exclusions(table);
    }
}

/// Why the rows cannot be stored in the collection of `followed`.
fn storage_problems(followed: &Followed, table: &Table) -> Vec<String> {
    let name = &table.name;
    let collection = &followed.collection;
    let mut problems = Vec::new();
    let is_key = |it: &&Column| table.key.contains(&it.name);
    let is_stored = |number| followed.stored(table).any(|it| it.number == number);
    if let Some(column) = table.sent().filter(is_key).find(|it| !is_stored(it.number)) {
        let column = shown(&column.name);
        problems.push(format!(
                "the column {name}.{column} belongs to the key, so it cannot be excluded or have a reserved name"
            ));
    }
    if let Err(error) = blockdb::hosting::collections::validate_name(collection) {
        let cause = error.detail();
        problems.push(format!("the table {name} cannot be stored: {cause}; rename or exclude it"));
    }
    problems
}

/// For each table, the entry whose collection it continues. A collection belongs to its table. It passes to another one with its name
/// only in a swap, or if its table has no use for it.
fn heads<'k>(
    known: &'k Source,
    has_same_oids: bool,
    found: &[Described],
    listed: &[&Described],
) -> Vec<Option<&'k Followed>> {
    let is_its_table =
        |entry: &Followed, it: &Described| has_same_oids && it.table.oid == entry.table.oid;
    let has_its_name = |entry: &Followed, it: &Described| it.table.name == entry.table.name;
    // Savepoints give the statements of a swap other transaction ids, so a copy that has arrived since the last look counts too.
    let replaces = |entry: &Followed, new: &Described| {
        let is_swap =
            |old: &Described| old.named_by == new.named_by || old.table.resembles(&new.table);
        entry.membership.is_some()
            && has_its_name(entry, new)
            && found.iter().find(|it| is_its_table(entry, it)).is_none_or(is_swap)
    };
    let mut free = known.heads();
    let mut heads = vec![None; listed.len()];
    for continues in
        [&replaces as &dyn Fn(&Followed, &Described) -> bool, &is_its_table, &has_its_name]
    {
        free.retain(|entry| {
            let claimant =
                (0..listed.len()).find(|at| heads[*at].is_none() && continues(entry, listed[*at]));
            claimant.map(|at| heads[at] = Some(*entry)).is_none()
        });
    }
    heads
}

/// Whether one of the two is or was a partition of the other.
fn is_part(entry: &Followed, table: &Table) -> bool {
    entry.table.has_partition(table.oid) || table.has_partition(entry.table.oid)
}

/// The journal's entry for a table. It inherits the exclusions of its collection, and of all entries that have had rows of it:
/// those with its OID, those from which it was detached, and those that are attached to it.
fn entry(
    collection: String,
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
            excluded_patterns: head.excluded_patterns.clone(),
            aliases: head.aliases.clone(),
            former_names: head.former_names.clone(),
            renames: head.renames.clone(),
            predecessors: head.predecessors.clone(),
            has_personal_keys: head.has_personal_keys,
            has_other_rows: true,
            ..Followed::new(table.clone(), collection)
        },
        None => Followed::new(table.clone(), collection),
    };
    let name = std::mem::replace(&mut followed.table.name, table.name.clone());
    if name != table.name && !followed.aliases.contains(&name) {
        followed.aliases.push(name);
    }
    for entry in known.tables.iter().filter(|it| is_same(it) || has_same_oids && is_part(it, table))
    {
        followed.inherit_exclusions(entry);
        followed.excluded_numbers.extend(entry.excluded_numbers.iter().filter(|_| is_same(&entry)));
        followed.renames.extend(entry.renames.iter().cloned());
        followed.has_personal_keys |= entry.has_personal_keys;
        let collections = entry.predecessors.iter().chain([&entry.collection]);
        followed.predecessors.extend(collections.filter(|it| **it != followed.collection).cloned());
    }
    for namesake in known.tables.iter().filter(|it| head.is_none() && it.has_name(&table.name)) {
        followed.inherit_exclusions(namesake);
    }
    followed.retired_at = None;
    followed
}

pub(super) fn read_problem(
    followed: &Followed,
    described: &Described,
    server: &Server,
) -> Option<String> {
    let name = &described.table.name;
    let sql = described.table.name.sql();
    let role = &server.role;
    let mut stored = followed.stored(&described.table);
    stored.any(|column| described.unreadable.contains(&column.name)).then(|| {
        format!("the role {role} may not read {name}; run `GRANT SELECT ON {sql} TO {role};`")
    })
}
