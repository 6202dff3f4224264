//! Protects the rows that a new table may have copied, as the shadow table of an online migration does. It
//! gets the exclusions of the tables whose columns it has. No pattern can keep erased rows or an excluded
//! table out, so a lookalike (twin) of such a table is skipped, and `compare` fails until the operator
//! decides. The journal, the collection with the follower's state, remembers a twin, because later migrations
//! can hide the likeness.

use blockdb::{LogBound, Result};

use super::selection::TableSelection;
use crate::history::followed_table::FollowedTable;
use crate::history::journal::Journal;
use crate::history::target_collection::describe_collection;
use crate::source::catalog::TableDescription;
use crate::source::server::ServerInfo;
use crate::source::table::Table;

pub(super) fn protect_copied_rows(
    journal: &Journal<'_>,
    server: &ServerInfo,
    source_tables: &[TableDescription],
    selection: &mut TableSelection,
) -> Result<()> {
    let known_lookalikes =
        journal.source.twins.iter().filter(|_| journal.source.identity == server.identity);
    let mut excluded = Vec::from_iter(source_tables.iter().map(|it| &it.table));
    excluded.retain(|table| selection.is_excluded(table));
    // The operator has chosen to store a lookalike.
    for selected in selection.tables.iter_mut().filter(|it| it.is_newly_named) {
        if known_lookalikes.clone().any(|it| it.0 == selected.followed.table.oid) {
            inherit_from_similar_tables(journal, &mut selected.followed);
        }
    }
    for new_table in std::mem::take(&mut selection.newly_appeared_tables) {
        let Table { name, oid, .. } = &new_table.table;
        let original = match known_lookalikes.clone().find(|it| it.0 == *oid) {
            Some((_, original)) => Some(original.clone()),
            None => find_original_table(journal, &excluded, &new_table)?,
        };
        let Some(original) = original else {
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
    excluded: &[&Table],
    new_entry: &FollowedTable,
) -> Result<Option<String>> {
    let table = &new_entry.table;
    for known in journal
        .source
        .tables
        .iter()
        .filter(|it| it.collection != new_entry.collection && table.may_be_copy_of(&it.table))
    {
        let name = &known.table.name;
        if let Some(column) = table.key.iter().find(|it| known.excludes_column_name(it)) {
            return Ok(Some(format!("{name}, whose column {column} is excluded")));
        }
        let erasures =
            || journal.db.collection(&known.collection).erasures(LogBound::Open, LogBound::Open);
        if describe_collection(journal.db, &known.collection)?.is_some() && !erasures()?.is_empty()
        {
            return Ok(Some(format!("{name}, which has erased rows")));
        }
    }
    let original = excluded.iter().find(|it| table.may_be_copy_of(it));
    Ok(original.map(|it| format!("{}, which is excluded", it.name)))
}
