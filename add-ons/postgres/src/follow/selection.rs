//! Decides which tables are followed, and in which collections. It does no I/O. `known` is the state in the
//! journal, the collection in which a follower keeps its tables. An entry has a `membership` in the
//! publication while its table is followed.
//!
//! A problem of a table that the settings name for the first time is refused, because it can be a typing error. Any other
//! table with a problem is only skipped.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::unstable::collections::is_similar_name;

use super::replacements::Replacements;
use super::row_evidence::SampleQuery;
use crate::exclusion_patterns::{Exclusion, matches_pattern};
use crate::history::followed_table::{FollowedTable, RowSyncState};
use crate::history::journal::SourceState;
use crate::history::row_layout::reserved_name_problem;
use crate::settings::{Settings, TableList, TableName, display_identifier};
use crate::source::catalog::{PermissionProblem, TableDescription, TableSearch};
use crate::source::server::ServerInfo;
use crate::source::table::{Column, Table};

/// A table that will be followed.
pub(super) struct SelectedTable {
    pub description: TableDescription,
    /// Its entry for the journal.
    pub followed: FollowedTable,
    /// Whether the settings name it for the first time.
    pub is_newly_named: bool,
}

#[derive(Default)]
pub(super) struct TableSelection {
    pub tables: Vec<SelectedTable>,
    /// The tables that have appeared in a followed schema, and about whose rows the journal knows nothing.
    pub newly_appeared_tables: Vec<FollowedTable>,
    /// The listed tables that cannot be followed now, with the reasons.
    pub unfollowed: BTreeMap<String, String>,
    /// The OIDs of the tables that look like copies of another table, each with a description of that table.
    pub lookalike_tables: BTreeSet<(u32, String)>,
    /// The queries for the lookalikes whose first rows can show that they are unrelated.
    pub empty_lookalikes: Vec<SampleQuery>,
    /// The OIDs of the lookalikes whose rows have shown this.
    pub unrelated_lookalikes: BTreeSet<u32>,
    /// The names and OIDs of the tables that are excluded as a whole.
    pub excluded_tables: BTreeSet<(TableName, u32)>,
    /// See [`SourceState::excluded_definitions`].
    pub excluded_definitions: Vec<Table>,
    /// The problems that prevent the start.
    pub fatal_problems: Vec<String>,
    /// See [`SourceState::exclusions`].
    pub exclusions: BTreeSet<Exclusion>,
    /// The new tables whose only problem is that the role may not read them. They are not in the other lists.
    pub unreadable_tables: Vec<(SelectedTable, Vec<PermissionProblem>)>,
    /// Sentences about exclusions that match nothing yet, and about tables that were replaced.
    pub notes: Vec<String>,
}

/// Finds the listed tables, also under new names.
pub(super) fn build_search(
    table_list: &TableList,
    known: &SourceState,
    server: &ServerInfo,
) -> TableSearch {
    let followed = known.active_tables().filter(|_| known.identity == server.identity);
    TableSearch {
        names: table_list.names.clone(),
        oids: followed.map(|followed| followed.table.oid).collect(),
        schemas: table_list.schemas.clone(),
    }
}

impl TableSelection {
    /// `found` is the result of [`build_search`]. `protected_collections` is explained in [`Replacements`].
    pub fn from_catalog(
        settings: &Settings,
        table_list: &TableList,
        known: &SourceState,
        server: &ServerInfo,
        found: &[TableDescription],
        protected_collections: &BTreeSet<String>,
    ) -> TableSelection {
        let mut selection = TableSelection::default();
        // OIDs of the journal are valid only for the server whose `identity` it has recorded.
        let has_same_oids = known.identity == server.identity;
        selection.gather_exclusions(table_list, known, found);
        selection.collect_excluded_tables(table_list, known, has_same_oids, found);
        let listed = selection.resolve_listed_tables(table_list, known, server, found);
        let replacements =
            Replacements { table_list, known, has_same_oids, found, protected_collections };
        for (described, previous_entry) in
            listed.iter().zip(replacements.match_previous_entries(&listed))
        {
            let table = &described.table;
            let name = &described.table.name;
            // Another table has taken its name and its collection.
            if previous_entry.is_none() && !table_list.contains(name) {
                selection.notes.push(format!(
                    "another table has taken the former name and the collection of {name}, so {name} is not followed any \
                     more; to follow it, add it to the list of tables"
                ));
                continue;
            }
            let is_related = has_same_oids
                && known
                    .tables
                    .iter()
                    .any(|it| it.table.oid == table.oid || is_partition_related(it, table));
            if previous_entry.is_none()
                && !is_related
                && let Some(reason) = replacements.reason_to_wait(name)
            {
                selection.mark_unfollowed(name, &reason);
                continue;
            }
            let collection = previous_entry.map_or_else(
                || selection.unused_collection_name(settings, known, name),
                |it| it.collection.clone(),
            );
            if previous_entry.is_none()
                && let Some(namesake) = known.active_tables().find(|it| it.has_or_had_name(name))
            {
                selection.notes.push(format!(
                    "the renamed table keeps the collection {}, and the new table {name} gets {collection}. Erasures \
                     in the first do not apply to the second",
                    namesake.collection
                ));
            }
            let mut followed =
                build_journal_entry(collection, known, has_same_oids, previous_entry, table);
            let is_newly_named = previous_entry.is_none()
                && table_list.names.contains(name)
                && !known.tables.iter().any(|it| it.has_or_had_name(name));
            selection.apply_exclusions(&mut followed, table);
            let is_newly_excluded = |it: &Column| {
                followed.is_excluded(it)
                    && previous_entry.is_some_and(|previous_entry| !previous_entry.is_excluded(it))
            };
            if table.columns.iter().chain(&followed.table.columns).any(is_newly_excluded) {
                // Asks for a new copy of the table.
                followed.request_copy(RowSyncState::NonKeyColumnsChanged);
            }
            let mut problems = described.problems.clone();
            problems.extend(storage_problems(&followed, table));
            // The stream of a table needs no right to read it, and can leave a column out.
            let mut permission_problems = Vec::new();
            if previous_entry.is_none() {
                permission_problems.extend(described.permission_problems.iter().cloned());
                permission_problems.extend(read_permission_problem(&followed, described, server));
            }
            if previous_entry.is_none_or(|it| it.publication_entry_oid.is_none())
                && !table_list.names.contains(name)
                && !is_related
            {
                selection.newly_appeared_tables.push(followed.clone());
            }
            // The stream does not name the partition of each change, so it cannot leave one out.
            if let Some((partition_name, _)) =
                selection.excluded_tables.iter().find(|it| table.has_partition(it.1))
            {
                problems.push(format!(
                    "its partition {partition_name} is excluded; detach it. To store its rows, name it in the list of tables before \
                     you attach it again"
                ));
            }
            if is_newly_named {
                let stored =
                    table.streamed_columns().filter(|column| !followed.is_excluded(column));
                problems
                    .extend(stored.filter_map(|column| reserved_name_problem(name, &column.name)));
            }
            let selected =
                SelectedTable { description: (*described).clone(), followed, is_newly_named };
            if problems.is_empty() && !permission_problems.is_empty() {
                selection.unreadable_tables.push((selected, permission_problems));
            } else {
                problems.extend(permission_problems.iter().map(ToString::to_string));
                selection.admit_or_reject(selected, problems);
            }
        }
        selection
    }

    /// Takes the exclusions of the journal and of the settings. A new one that matches nothing can be meant for the next migration. It is
    /// refused only if it looks like a typing error, because the column would be stored for ever.
    fn gather_exclusions(
        &mut self,
        table_list: &TableList,
        known: &SourceState,
        found: &[TableDescription],
    ) {
        let is_revoked = |it: &&Exclusion| {
            !it.table.table.contains('*')
                && table_list.names.iter().any(|name| it.excludes_whole_table(name))
        };
        self.exclusions = known
            .exclusions
            .iter()
            .filter(|it| !is_revoked(it))
            .chain(&table_list.exclusions)
            .cloned()
            .collect();
        for exclusion in table_list
            .exclusions
            .difference(&known.exclusions)
            .filter(|it| !known.is_exclusion_applied(it))
        {
            let had_name = |table: &Table| {
                known.active_tables().any(|it| {
                    it.table.oid == table.oid
                        && it.all_names().any(|name| exclusion.matches_table(name))
                })
            };
            let tables = Vec::from_iter(
                found
                    .iter()
                    .map(|it| &it.table)
                    .filter(|it| exclusion.matches_table(&it.name) || had_name(it)),
            );
            let mut columns = tables.iter().flat_map(|it| &it.columns).map(|it| &it.name);
            let is_typo = |pattern: &str, name: &str| {
                !pattern.contains('*') && is_similar_name(pattern, name)
            };
            let intended_name = match &exclusion.column {
                _ if tables.is_empty() => found
                    .iter()
                    .map(|it| &it.table.name.table)
                    .find(|name| is_typo(&exclusion.table.table, name)),
                Some(pattern) if !columns.clone().any(|name| matches_pattern(pattern, name)) => {
                    columns.find(|name| is_typo(pattern, name))
                }
                _ => continue,
            };
            match intended_name.map(|name| display_identifier(name)) {
                Some(name) => self.fatal_problems.push(format!(
                    "the excluded {exclusion} does not exist; did you mean {name}? If a migration will add it, end its name with *"
                )),
                None => self.notes.push(format!(
                    "the exclusion {exclusion} matches nothing yet; it holds for what a migration adds"
                )),
            }
        }
    }

    /// The name of a new collection. It gets a number if another table has or had the usual one.
    fn unused_collection_name(
        &self,
        settings: &Settings,
        known: &SourceState,
        table: &TableName,
    ) -> String {
        let base_name = table.collection_name(&settings.prefix);
        let taken = || known.tables.iter().chain(self.tables.iter().map(|it| &it.followed));
        let mut name = base_name.clone();
        let mut number = 1;
        while name == settings.journal_name() || taken().any(|it| it.collection == name) {
            number += 1;
            name = format!("{base_name}-{number}");
        }
        name
    }

    /// Follows a table if it has no problems.
    pub fn admit_or_reject(&mut self, selected: SelectedTable, problems: Vec<String>) {
        if problems.is_empty() {
            self.tables.push(selected);
        } else if selected.is_newly_named {
            self.fatal_problems.extend(problems);
        } else {
            self.mark_unfollowed(&selected.description.table.name, &problems.join("; "));
        }
    }

    pub fn mark_unfollowed(&mut self, name: &TableName, reason: &str) {
        self.unfollowed
            .insert(name.to_string(), format!("the table {name} is not followed: {reason}"));
    }

    /// An excluded table stays excluded under a new name, and so does a new table with its name.
    fn collect_excluded_tables(
        &mut self,
        table_list: &TableList,
        known: &SourceState,
        has_same_oids: bool,
        found: &[TableDescription],
    ) {
        let earlier =
            known.excluded_tables.iter().filter(|(name, _)| !table_list.names.contains(name));
        self.excluded_tables = earlier
            .map(|(name, oid)| (name.clone(), if has_same_oids { *oid } else { 0 }))
            .collect();
        for TableDescription { table, .. } in
            found.iter().filter(|it| !table_list.names.contains(&it.table.name))
        {
            let is_excluded_by_name =
                self.exclusions.iter().any(|it| it.excludes_whole_table(&table.name));
            if !is_excluded_by_name {
                self.release_shadow_table(known, table);
            }
            if is_excluded_by_name || self.is_excluded(table) {
                self.excluded_tables.insert((table.name.clone(), table.oid));
            }
        }
    }

    /// Ends the exclusion of a shadow table that has taken the name of its followed original.
    fn release_shadow_table(&mut self, known: &SourceState, table: &Table) {
        let mut originals = known
            .tables
            .iter()
            .filter(|it| it.table.oid != table.oid && it.has_or_had_name(&table.name))
            .peekable();
        let former = self.excluded_tables.iter().find(|it| it.1 == table.oid && it.0 != table.name);
        let Some((former, _)) = former.filter(|_| originals.peek().is_some()) else { return };
        if self.excluded_tables.iter().any(|it| it.0 == table.name)
            || originals.all(|it| !it.table.shares_most_columns_with(table))
        {
            let reason = format!(
                "it was excluded as {former}; exclude it under its new name, or name it in the list of tables"
            );
            return self.mark_unfollowed(&table.name, &reason);
        }
        let without_oid = |(name, oid)| (name, if oid == table.oid { 0 } else { oid });
        self.excluded_tables =
            std::mem::take(&mut self.excluded_tables).into_iter().map(without_oid).collect();
    }

    pub fn is_excluded(&self, table: &Table) -> bool {
        self.excluded_tables.iter().any(|(name, oid)| *name == table.name || *oid == table.oid)
    }

    /// The tables that the settings mean. A name also means the followed table that had it.
    fn resolve_listed_tables<'f>(
        &mut self,
        table_list: &TableList,
        known: &SourceState,
        server: &ServerInfo,
        found: &'f [TableDescription],
    ) -> Vec<&'f TableDescription> {
        let mut listed: Vec<&TableDescription> = Vec::new();
        for name in &table_list.names {
            let had_name = |it: &&TableDescription| {
                known
                    .active_tables()
                    .any(|entry| entry.table.oid == it.table.oid && entry.has_or_had_name(name))
            };
            // A view with the old name can serve the old code after a rename. It never replaces the table.
            let named = found.iter().find(|it| it.table.name == *name);
            match named.filter(|it| it.is_table).or(found.iter().find(had_name)).or(named) {
                Some(described) => listed.extend([described].into_iter().chain(found.iter().filter(had_name))),
                None if known.tables.iter().any(|entry| entry.has_or_had_name(name)) => {
                    self.mark_unfollowed(name, "it does not exist any more; remove it from the list of tables");
                }
                None => self.fatal_problems.push(format!(
                    "the table {name} does not exist in the database {}; correct the list of tables. Names with \
                     capital letters need double quotes, and tables outside of public need their schema",
                    server.database
                )),
            }
        }
        let in_schemas =
            found.iter().filter(|it| table_list.schemas.contains(&it.table.name.schema));
        listed.extend(in_schemas.filter(|it| !self.is_excluded(&it.table)));
        let mut oids = BTreeSet::new();
        listed.retain(|it| oids.insert(it.table.oid));
        listed
    }

    /// Adds the exclusions that concern a table.
    fn apply_exclusions(&self, followed: &mut FollowedTable, table: &Table) {
        for exclusion in &self.exclusions {
            if let Some(pattern) = &exclusion.column
                && followed.all_names().any(|name| exclusion.matches_table(name))
            {
                followed.excluded_patterns.insert(pattern.clone());
                // A follower of an earlier version knows only the names.
                followed.excluded_names.extend((!pattern.contains('*')).then(|| pattern.clone()));
            }
        }
        followed.record_excluded_columns(&followed.table.clone());
        followed.record_excluded_columns(table);
    }
}

/// Why the rows cannot be stored in the collection of `followed`.
fn storage_problems(followed: &FollowedTable, table: &Table) -> Vec<String> {
    let name = &table.name;
    let collection = &followed.collection;
    let mut problems = Vec::new();
    let is_key = |it: &&Column| table.key.contains(&it.name);
    let is_stored = |number| followed.stored_columns(table).any(|it| it.number == number);
    if let Some(column) = table.streamed_columns().filter(is_key).find(|it| !is_stored(it.number)) {
        let column = display_identifier(&column.name);
        problems.push(format!(
                "the column {name}.{column} belongs to the key, so it cannot be excluded or have a reserved name"
            ));
    }
    if let Err(error) = blockdb::unstable::collections::validate_collection_name(collection) {
        let cause = error.detail();
        problems.push(format!("the table {name} cannot be stored: {cause}; rename or exclude it"));
    }
    problems
}

/// Whether one of the two is or was a partition of the other.
pub(super) fn is_partition_related(entry: &FollowedTable, table: &Table) -> bool {
    entry.table.has_partition(table.oid) || table.has_partition(entry.table.oid)
}

/// The journal's entry for a table. It inherits the exclusions of its collection, and of all entries that have had rows of it:
/// those with its OID, those from which it was detached, and those that are attached to it.
fn build_journal_entry(
    collection: String,
    known: &SourceState,
    has_same_oids: bool,
    previous_entry: Option<&FollowedTable>,
    table: &Table,
) -> FollowedTable {
    let is_same_table = |entry: &&FollowedTable| has_same_oids && entry.table.oid == table.oid;
    let mut followed = match previous_entry {
        Some(previous_entry) if is_same_table(&previous_entry) => previous_entry.clone(),
        Some(previous_entry) => FollowedTable {
            sync_state: previous_entry.sync_state,
            excluded_names: previous_entry.excluded_names.clone(),
            excluded_patterns: previous_entry.excluded_patterns.clone(),
            aliases: previous_entry.aliases.clone(),
            former_names: previous_entry.former_names.clone(),
            renames: previous_entry.renames.clone(),
            previous_collections: previous_entry.previous_collections.clone(),
            has_personal_keys: previous_entry.has_personal_keys,
            // The records are still those of the table that had the collection before.
            has_rows_of_previous_table: true,
            ..FollowedTable::new(table.clone(), collection)
        },
        None => FollowedTable::new(table.clone(), collection),
    };
    let previous_name = std::mem::replace(&mut followed.table.name, table.name.clone());
    if previous_name != table.name && !followed.aliases.contains(&previous_name) {
        followed.aliases.push(previous_name);
    }
    for entry in known
        .tables
        .iter()
        .filter(|it| is_same_table(it) || has_same_oids && is_partition_related(it, table))
    {
        followed.inherit_exclusions(entry);
        followed
            .excluded_attribute_numbers
            .extend(entry.excluded_attribute_numbers.iter().filter(|_| is_same_table(&entry)));
        followed.renames.extend(entry.renames.iter().cloned());
        followed.has_personal_keys |= entry.has_personal_keys;
        // The marks of personal data and the erasures of the table's previous collections still apply.
        let collections = entry.previous_collections.iter().chain([&entry.collection]);
        followed
            .previous_collections
            .extend(collections.filter(|it| **it != followed.collection).cloned());
    }
    for same_name_entry in
        known.tables.iter().filter(|it| previous_entry.is_none() && it.has_or_had_name(&table.name))
    {
        followed.inherit_exclusions(same_name_entry);
    }
    // Changes from the position `retired_at` on would not be stored.
    followed.retired_at = None;
    followed
}

pub(super) fn read_permission_problem(
    followed: &FollowedTable,
    described: &TableDescription,
    server: &ServerInfo,
) -> Option<PermissionProblem> {
    let name = &described.table.name;
    let quoted_name = described.table.name.to_sql();
    let role = &server.role;
    let mut stored = followed.stored_columns(&described.table);
    stored.any(|column| described.unreadable_columns.contains(&column.name)).then(|| {
        PermissionProblem {
            fault: format!("the role {role} may not read {name}"),
            statement: format!("GRANT SELECT ON {quoted_name} TO {role};"),
        }
    })
}
