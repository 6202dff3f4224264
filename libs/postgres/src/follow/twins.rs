//! Protects the rows that a new table may have copied, as the shadow table of an online migration does. It gets the exclusions of the
//! tables whose columns it has. No pattern can keep erased rows or an excluded table out, so a twin of such a table is left out, and
//! `compare` fails until the operator decides. The journal remembers a twin, because later migrations can hide the likeness.

use blockdb::{LogBound, Result};

use super::selection::Selection;
use crate::history::followed::Followed;
use crate::history::journal::Journal;
use crate::history::target::describe;
use crate::source::catalog::Described;
use crate::source::server::Server;
use crate::source::table::Table;

pub(super) fn protect(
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
        let Some(original) = original else {
            let wanted = selection.wanted.iter_mut().filter(|it| it.followed.table.oid == *oid);
            wanted.for_each(|it| inherit(journal, &mut it.followed));
            continue;
        };
        let advice = format!("exclude {name}.*, or name {name} in the list of tables to store it");
        selection.leave_out(name, &format!("it looks like a copy of {original}; {advice}"));
        selection.wanted.retain(|it| it.followed.table.oid != *oid);
        selection.twins.insert((*oid, original));
    }
    Ok(())
}

fn inherit(journal: &Journal<'_>, new: &mut Followed) {
    let table = new.table.clone();
    for known in
        journal.source.tables.iter().filter(|it| !it.table.shared_columns(&table).is_empty())
    {
        new.inherit_exclusions(known);
        new.has_personal_keys |= known.has_personal_keys && known.table.key == table.key;
    }
    new.bind_exclusions(&table);
}

/// Names a table whose erased or excluded rows `new` may have.
fn original(journal: &Journal<'_>, excluded: &[&Table], new: &Followed) -> Result<Option<String>> {
    let table = &new.table;
    for known in
        journal.source.tables.iter().filter(|it| {
            it.collection != new.collection && !it.table.shared_columns(table).is_empty()
        })
    {
        let name = &known.table.name;
        if let Some(column) = table.key.iter().find(|it| known.excludes(it)) {
            return Ok(Some(format!("{name}, whose column {column} is excluded")));
        }
        let is_alike = known.table.resembles(table) || table.name.table.contains(&name.table);
        let erasures =
            || journal.db.collection(&known.collection).erasures(LogBound::Open, LogBound::Open);
        if is_alike && describe(journal.db, &known.collection)?.is_some() && !erasures()?.is_empty()
        {
            return Ok(Some(format!("{name}, which has erased rows")));
        }
    }
    let original = excluded.iter().find(|it| it.resembles(table));
    Ok(original.map(|it| format!("{}, which is excluded", it.name)))
}
