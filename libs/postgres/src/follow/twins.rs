//! Leaves out a twin: a new table that looks like a copy of one with protected data, as the shadow table of an online migration
//! does. The journal remembers it, because later migrations of either table can hide the likeness.

use blockdb::{LogBound, Result};

use super::selection::Selection;
use crate::history::followed::Followed;
use crate::history::journal::Journal;
use crate::history::marks::is_marked;
use crate::history::target::describe;
use crate::settings::shown;
use crate::source::catalog::Described;
use crate::source::server::Server;
use crate::source::table::{Column, Table};

pub(super) fn leave_out(
    journal: &Journal<'_>,
    server: &Server,
    found: &[Described],
    selection: &mut Selection,
) -> Result<()> {
    let known = journal.source.twins.iter().filter(|_| journal.source.identity == server.identity);
    let mut excluded = Vec::from_iter(found.iter().map(|it| &it.table));
    excluded.retain(|table| selection.is_skipped(table));
    for new in std::mem::take(&mut selection.strangers) {
        let Table { name, oid, .. } = &new.table;
        let original = match known.clone().find(|it| it.0 == *oid) {
            Some((_, original)) => Some(original.clone()),
            None => original(journal, &excluded, &new)?,
        };
        let Some(original) = original else { continue };
        let advice = format!("exclude {name}.*, or name {name} in the list of tables to store it");
        selection.leave_out(name, &format!("it looks like a copy of {original}; {advice}"));
        selection.wanted.retain(|it| it.followed.table.oid != *oid);
        selection.twins.insert((*oid, original));
    }
    Ok(())
}

/// Names a table whose protected data `new` may have. A protected column needs less likeness than protected rows do.
fn original(journal: &Journal<'_>, excluded: &[&Table], new: &Followed) -> Result<Option<String>> {
    let (db, tables, table) = (journal.db, &journal.source.tables, &new.table);
    for known in tables.iter().filter(|it| !it.table.shared_columns(table).is_empty()) {
        let (name, info) = (&known.table.name, describe(db, &known.collection)?);
        let schema = info.as_ref().and_then(|info| info.schema.as_ref());
        let is_protected = |it: &&Column| {
            known.excluded_names.contains(&it.name) && !new.is_excluded(it)
                || schema.is_some_and(|schema| is_marked(&schema.source["properties"][&it.name]))
        };
        if let Some(column) = table.columns.iter().find(is_protected).map(|it| shown(&it.name)) {
            return Ok(Some(format!("{name}, whose column {column} is excluded or personal")));
        }
        let erasures = || db.collection(&known.collection).erasures(LogBound::Open, LogBound::Open);
        if info.is_some() && known.table.resembles(table) && !erasures()?.is_empty() {
            return Ok(Some(format!("{name}, which has erased rows")));
        }
    }
    let original = excluded.iter().find(|it| it.resembles(table));
    Ok(original.map(|it| format!("{}, which is excluded", it.name)))
}
