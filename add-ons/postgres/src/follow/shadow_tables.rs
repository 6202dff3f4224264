//! Protects the rows that a new table may have copied, as the shadow table of an online migration does. It
//! gets the exclusions of the tables whose columns it has. No pattern can keep erased rows or an excluded
//! table out, so a lookalike (twin) of such a table is skipped, and `compare` fails until the operator
//! decides. The journal, the collection with the follower's state, remembers a twin, because later migrations
//! can hide the likeness.
//!
//! A lookalike of a table with a marked key is skipped too, because an erasure by person would miss it. Its rows
//! can release it. They never release a lookalike of erased or excluded data, because a mistake would store this data.

use std::collections::BTreeSet;

use blockdb::Result;

use super::row_evidence::{RowEvidence, compare_rows};
use super::selection::TableSelection;
use crate::client::Connection;
use crate::history::followed_table::FollowedTable;
use crate::history::journal::{Journal, SourceState};
use crate::history::personal_data_marks::SubjectMarks;
use crate::history::target_collection::has_erased_rows;
use crate::source::catalog::TableDescription;
use crate::source::server::ServerInfo;
use crate::source::table::Table;

pub(super) fn protect_copied_rows(
    conn: &mut Connection,
    journal: &Journal<'_>,
    server: &ServerInfo,
    source_tables: &[TableDescription],
    selection: &mut TableSelection,
) -> Result<()> {
    let known_lookalikes = journal
        .source
        .suspected_copies
        .iter()
        .filter(|_| journal.source.identity == server.identity);
    // The migration that has copied an excluded table can also have altered it.
    let mut excluded = selection.excluded_definitions.clone();
    excluded.extend(remembered_definitions(&journal.source, server, selection));
    // The operator has chosen to store a lookalike.
    for selected in selection.tables.iter_mut().filter(|it| it.is_newly_named) {
        if known_lookalikes.clone().any(|it| it.0 == selected.followed.table.oid) {
            inherit_from_similar_tables(journal, &mut selected.followed);
        }
    }
    for new_table in std::mem::take(&mut selection.newly_appeared_tables) {
        let Table { name, oid, .. } = &new_table.table;
        let remembered = known_lookalikes.clone().filter(|it| it.0 == *oid);
        let mut originals = Vec::from_iter(remembered.map(|it| it.1.clone()));
        originals.extend(find_original_table(journal, &excluded, &new_table)?);
        let is_readable = source_tables.iter().any(|it| it.table.oid == *oid && it.is_readable());
        for (known, original) in originals_with_marked_key(journal, &new_table)? {
            let evidence = if is_readable && !new_table.table.is_named_after(&known.table) {
                compare_rows(journal.db, conn, &new_table.table, known)?
            } else {
                RowEvidence::PossibleCopy
            };
            match evidence {
                RowEvidence::OtherRows => {
                    originals.retain(|it| *it != original);
                    selection.unrelated_lookalikes.insert(*oid);
                }
                RowEvidence::PossibleCopy => originals.push(original),
                RowEvidence::NoRowsYet(query) => {
                    originals.push(original);
                    selection.empty_lookalikes.push(query);
                }
            }
        }
        // The reason that has made the table wait stays, unless its rows have refuted it.
        let Some(original) = originals.into_iter().next() else {
            let selected = selection.tables.iter_mut().filter(|it| it.followed.table.oid == *oid);
            selected.for_each(|it| inherit_from_similar_tables(journal, &mut it.followed));
            continue;
        };
        let advice = format!("exclude {name}.*, or name {name} in the list of tables to store it");
        selection.mark_unfollowed(name, &format!("it looks like a copy of {original}; {advice}"));
        selection.tables.retain(|it| it.followed.table.oid != *oid);
        selection.unreadable_tables.retain(|it| it.0.followed.table.oid != *oid);
        selection.lookalike_tables.insert((*oid, original));
    }
    Ok(())
}

/// The next value of [`SourceState::excluded_definitions`].
pub(super) fn excluded_definitions(
    known: &SourceState,
    server: &ServerInfo,
    source_tables: &[TableDescription],
    selection: &TableSelection,
) -> Vec<Table> {
    let mut definitions: Vec<Table> = Vec::new();
    for table in remembered_definitions(known, server, selection) {
        let is_gone = source_tables.iter().all(|it| it.table.oid != table.oid);
        // A job can create and drop the same table under ever new names, which must not fill the journal.
        let is_repeated = |it: &Table| it.key == table.key && it.has_same_columns_as(&table);
        if is_gone && !definitions.iter().any(is_repeated) {
            definitions.push(table);
        }
    }
    let present = source_tables.iter().map(|it| &it.table).filter(|it| selection.is_excluded(it));
    definitions.extend(present.map(|it| Table { partitions: Vec::new(), ..it.clone() }));
    definitions
}

/// The definitions in the journal whose exclusion has not ended.
fn remembered_definitions(
    known: &SourceState,
    server: &ServerInfo,
    selection: &TableSelection,
) -> Vec<Table> {
    let mut definitions = known.excluded_definitions.clone();
    if known.identity != server.identity {
        definitions.iter_mut().for_each(|it| it.oid = 0);
    }
    definitions.retain(|it| selection.excluded_tables.contains(&(it.name.clone(), it.oid)));
    definitions
}

fn inherit_from_similar_tables(journal: &Journal<'_>, new_entry: &mut FollowedTable) {
    let table = new_entry.table.clone();
    for known in journal.source.tables.iter().filter(|it| {
        it.table.shares_most_columns_with(&table)
            && !table.key.iter().any(|column| it.excludes_column_name(column))
    }) {
        new_entry.inherit_exclusions(known);
        new_entry.has_personal_keys |= known.has_personal_keys && known.table.key == table.key;
    }
    new_entry.record_excluded_columns(&table);
}

/// Names a table whose erased or excluded rows `new_entry` may have.
fn find_original_table(
    journal: &Journal<'_>,
    excluded: &[Table],
    new_entry: &FollowedTable,
) -> Result<Option<String>> {
    let table = &new_entry.table;
    let is_copy_of = |original: &Table| {
        table.may_be_copy_of(original)
            || table.resembles(original) && !table.lacks_content_of(original)
    };
    for known in journal.source.tables.iter().filter(|it| it.collection != new_entry.collection) {
        let name = &known.table.name;
        let is_copy = is_copy_of(&known.table);
        if !is_copy && !known.table.shares_most_columns_with(table) {
            continue;
        }
        if let Some(column) = table.key.iter().find(|it| known.excludes_column_name(it)) {
            return Ok(Some(format!("{name}, whose column {column} is excluded")));
        }
        if (is_copy || table.is_named_after(&known.table)) && has_erased_rows(journal.db, known)? {
            return Ok(Some(format!("{name}, which has erased rows")));
        }
    }
    let original = excluded.iter().find(|it| is_copy_of(it));
    Ok(original.map(|it| format!("{}, which is excluded", it.name)))
}

/// The tables that `new_entry` resembles and whose key has a mark of personal data, each with its description.
fn originals_with_marked_key<'j>(
    journal: &'j Journal<'_>,
    new_entry: &FollowedTable,
) -> Result<Vec<(&'j FollowedTable, String)>> {
    let table = &new_entry.table;
    let mut originals = Vec::new();
    for known in journal.source.tables.iter().filter(|it| it.collection != new_entry.collection) {
        if table.resembles(&known.table)
            && let Some(column) = SubjectMarks::read(journal.db, &[known])?.withheld_from(table)
        {
            let name = &known.table.name;
            originals.push((known, format!("{name}, whose column {column} is marked as personal")));
        }
    }
    Ok(originals)
}

/// The collections with erased rows, personal data or excluded columns, among those whose table shares a present or
/// former name with another of the `source_tables`.
pub(super) fn protected_collections(
    journal: &Journal<'_>,
    source_tables: &[TableDescription],
) -> Result<BTreeSet<String>> {
    let mut collections = BTreeSet::new();
    for entry in journal.source.newest_table_per_collection() {
        let is_namesake = |it: &TableDescription| {
            it.table.oid != entry.table.oid && entry.has_or_had_name(&it.table.name)
        };
        if source_tables.iter().any(is_namesake)
            && (entry.has_personal_keys
                || entry.table.columns.iter().any(|it| entry.is_excluded(it))
                || !SubjectMarks::read(journal.db, &[entry])?.is_empty()
                || has_erased_rows(journal.db, entry)?)
        {
            collections.insert(entry.collection.clone());
        }
    }
    Ok(collections)
}
