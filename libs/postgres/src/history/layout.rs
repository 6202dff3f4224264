//! Turns the cells of a row into a key and fields, in the same way for a snapshot and for the stream.

use blockdb::{Code, Error, Object, Result, Value};

use super::followed::{Followed, Verdict};
use super::{CHANGE, key};
use crate::pgoutput::{Cell, Relation, malformed};
use crate::settings::{TableName, shown};
use crate::source::table::{Column, Table};
use crate::values::{Kind, Types};

pub(crate) struct Layout {
    table: TableName,
    /// One for each cell; `None` for an excluded column.
    fields: Vec<Option<Field>>,
    /// The positions of the key's cells.
    key: Vec<usize>,
}

struct Field {
    name: String,
    /// `None` for a type that was dropped since. Its values stay text.
    kind: Option<Kind>,
}

impl Layout {
    /// The layout of rows that have exactly `columns`.
    pub fn of_columns(table: &Table, columns: &[&Column], types: &Types) -> Result<Layout> {
        let field =
            |c: &&Column| Some(Field { name: c.name.clone(), kind: types.kind(c.type_oid) });
        let key = positions(&table.key, |name| columns.iter().position(|c| c.name == name));
        Layout::new(&table.name, columns.iter().map(field).collect(), key)
    }

    /// The layout of the stream's rows.
    pub fn of_relation(
        followed: &Followed,
        current: Option<&Table>,
        relation: &Relation,
        verdicts: &[Verdict],
        types: &Types,
    ) -> Result<Layout> {
        let fields = relation.columns.iter().zip(verdicts).map(|(column, verdict)| {
            let field = || Field { name: column.name.clone(), kind: types.kind(column.type_oid) };
            (*verdict == Verdict::Stored).then(field)
        });
        Layout::new(
            &followed.table.name,
            fields.collect(),
            key_positions(followed, current, relation),
        )
    }

    fn new(
        table: &TableName,
        fields: Vec<Option<Field>>,
        key: Option<Vec<usize>>,
    ) -> Result<Layout> {
        match key.filter(|key| key.iter().all(|at| fields[*at].is_some())) {
            Some(key) => Ok(Layout { table: table.clone(), fields, key }),
            None => Err(Error::new(
                Code::PreconditionFailed,
                format!("changes of {table} have no key that may be stored"),
            )),
        }
    }

    /// The key of a row. `old` supplies a large part of the key that an update has not changed.
    pub fn key(&self, cells: &[Cell<'_>], old: Option<&[Cell<'_>]>) -> Result<String> {
        key_at(&self.key, cells, old).map_err(|error| error.note(format!("in {}", self.table)))
    }

    /// The fields of a row, and the names of those that were not sent.
    pub fn fields(
        &self,
        cells: &[Cell<'_>],
        old: Option<&[Cell<'_>]>,
    ) -> Result<(Object, Vec<String>)> {
        if cells.len() != self.fields.len() {
            return Err(malformed("a row has other columns than its table"));
        }
        let mut fields = Object::with_capacity(cells.len() + 1);
        let mut unsent = Vec::new();
        for (at, field) in self.fields.iter().enumerate() {
            let Some(field) = field else { continue };
            match cell(at, cells, old) {
                Cell::Null => drop(fields.insert(&field.name, Value::Null)),
                Cell::Text(text) => drop(fields.insert(&field.name, self.value(field, text)?)),
                Cell::Unchanged => unsent.push(field.name.clone()),
            }
        }
        Ok((fields, unsent))
    }

    /// The fields of the key. The other cells of an old row are null if they were not sent.
    pub fn key_fields(&self, cells: &[Cell<'_>]) -> Result<Object> {
        let mut fields = Object::new();
        for at in &self.key {
            if let (Some(field), Some(Cell::Text(text))) = (&self.fields[*at], cells.get(*at)) {
                fields.insert(&field.name, self.value(field, text)?);
            }
        }
        Ok(fields)
    }

    fn value(&self, field: &Field, text: &[u8]) -> Result<Value> {
        field.kind.as_ref().unwrap_or(&Kind::Text).value(text).map_err(|error| {
            error.note(format!("in the column {}.{}", self.table, shown(&field.name)))
        })
    }
}

/// The cell of a row, or its old value if it is unchanged and the old row has it.
fn cell<'a>(at: usize, cells: &[Cell<'a>], old: Option<&[Cell<'a>]>) -> Cell<'a> {
    match (cells.get(at), old.and_then(|old| old.get(at))) {
        (Some(Cell::Unchanged), Some(old @ Cell::Text(_))) => *old,
        (cell, _) => cell.copied().unwrap_or(Cell::Null),
    }
}

pub(crate) fn key_at(
    key: &[usize],
    cells: &[Cell<'_>],
    old: Option<&[Cell<'_>]>,
) -> Result<String> {
    let part = |at: &usize| match cell(*at, cells, old) {
        Cell::Text(text) => Ok(text),
        _ => Err(malformed("a change lacks a column of its key")),
    };
    key::key(&key.iter().map(part).collect::<Result<Vec<_>>>()?)
}

/// The positions of the key in the stream's rows. With `REPLICA IDENTITY FULL`, the stream does not mark them.
pub(crate) fn key_positions(
    followed: &Followed,
    current: Option<&Table>,
    relation: &Relation,
) -> Option<Vec<usize>> {
    let marked: Vec<usize> =
        (0..relation.columns.len()).filter(|at| relation.columns[*at].is_key).collect();
    let named = |table: &Table| {
        positions(&table.key, |name| relation.columns.iter().position(|c| c.name == name))
    };
    Some(marked)
        .filter(|marked| !marked.is_empty())
        .or_else(|| named(&followed.table))
        .or_else(|| named(current?))
}

fn positions(names: &[String], find: impl Fn(&str) -> Option<usize>) -> Option<Vec<usize>> {
    names
        .iter()
        .map(|name| find(name))
        .collect::<Option<Vec<_>>>()
        .filter(|found| !found.is_empty())
}

/// Why a column cannot be a field.
pub(crate) fn name_problem(table: &TableName, column: &str) -> Option<String> {
    (column == CHANGE || column.starts_with('$')).then(|| {
        format!(
            "the column {column} of {table} has a name that BlockDB reserves; rename it, or add --exclude '{table}.{}'",
            shown(column)
        )
    })
}
