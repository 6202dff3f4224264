//! Turns the cells of a row into a key and fields, in the same way for a snapshot and for the stream.

use blockdb::{Code, Error, Object, Result, Value};

use super::followed_table::{ColumnDecision, FollowedTable};
use super::{CHANGE_METADATA_FIELD, key};
use crate::pgoutput::{Cell, Relation, malformed_stream_error};
use crate::settings::{TableName, display_identifier};
use crate::source::table::{Column, Table};
use crate::values::{TypeCatalog, ValueKind};

pub(crate) struct RowLayout {
    table: TableName,
    /// One for each cell; `None` for an excluded column.
    fields: Vec<Option<Field>>,
    /// The positions of the key's cells.
    key_positions: Vec<usize>,
}

struct Field {
    name: String,
    /// `None` for a type that was dropped since. Its values stay text.
    kind: Option<ValueKind>,
}

impl RowLayout {
    /// The layout of rows that have exactly `columns`.
    pub fn from_columns(
        table: &Table,
        columns: &[&Column],
        types: &TypeCatalog,
    ) -> Result<RowLayout> {
        let field =
            |c: &&Column| Some(Field { name: c.name.clone(), kind: types.value_kind(c.type_oid) });
        let key_positions =
            find_all_positions(&table.key, |name| columns.iter().position(|c| c.name == name));
        RowLayout::new(&table.name, columns.iter().map(field).collect(), key_positions)
    }

    /// The layout of the stream's rows.
    pub fn from_relation(
        followed_table: &FollowedTable,
        current_table: Option<&Table>,
        relation: &Relation,
        decisions: &[ColumnDecision],
        types: &TypeCatalog,
    ) -> Result<RowLayout> {
        let fields = relation.columns.iter().zip(decisions).map(|(column, decision)| {
            let field =
                || Field { name: column.name.clone(), kind: types.value_kind(column.type_oid) };
            (*decision == ColumnDecision::Stored).then(field)
        });
        RowLayout::new(
            &followed_table.table.name,
            fields.collect(),
            key_positions(followed_table, current_table, relation),
        )
    }

    fn new(
        table: &TableName,
        fields: Vec<Option<Field>>,
        key_positions: Option<Vec<usize>>,
    ) -> Result<RowLayout> {
        match key_positions.filter(|key_positions| {
            key_positions.iter().all(|position| fields[*position].is_some())
        }) {
            Some(key_positions) => Ok(RowLayout { table: table.clone(), fields, key_positions }),
            None => Err(Error::new(
                Code::PreconditionFailed,
                format!("changes of {table} have no key that may be stored"),
            )),
        }
    }

    /// The key of a row. `old_cells` supplies a large part of the key that an update has not changed.
    pub fn key(&self, cells: &[Cell<'_>], old_cells: Option<&[Cell<'_>]>) -> Result<String> {
        key_from_cells(&self.key_positions, cells, old_cells)
            .map_err(|error| error.note(format!("in {}", self.table)))
    }

    /// The fields of a row, and the names of those that were not sent.
    pub fn fields(
        &self,
        cells: &[Cell<'_>],
        old_cells: Option<&[Cell<'_>]>,
    ) -> Result<(Object, Vec<String>)> {
        if cells.len() != self.fields.len() {
            return Err(malformed_stream_error("a row has other columns than its table"));
        }
        let mut fields = Object::with_capacity(cells.len() + 1);
        let mut unsent = Vec::new();
        for (position, field) in self.fields.iter().enumerate() {
            let Some(field) = field else { continue };
            match resolve_cell(position, cells, old_cells) {
                Cell::Null => drop(fields.insert(&field.name, Value::Null)),
                Cell::Text(text) => {
                    drop(fields.insert(&field.name, self.parse_value(field, text)?))
                }
                Cell::Unchanged => unsent.push(field.name.clone()),
            }
        }
        Ok((fields, unsent))
    }

    /// The fields of the key. The other cells of an old row are null if they were not sent.
    pub fn key_fields(&self, cells: &[Cell<'_>]) -> Result<Object> {
        let mut fields = Object::new();
        for position in &self.key_positions {
            if let (Some(field), Some(Cell::Text(text))) =
                (&self.fields[*position], cells.get(*position))
            {
                fields.insert(&field.name, self.parse_value(field, text)?);
            }
        }
        Ok(fields)
    }

    fn parse_value(&self, field: &Field, text: &[u8]) -> Result<Value> {
        field.kind.as_ref().unwrap_or(&ValueKind::Text).parse_value(text).map_err(|error| {
            error.note(format!("in the column {}.{}", self.table, display_identifier(&field.name)))
        })
    }
}

/// The cell of a row, or its old value if it is unchanged and the old row has it.
fn resolve_cell<'a>(
    position: usize,
    cells: &[Cell<'a>],
    old_cells: Option<&[Cell<'a>]>,
) -> Cell<'a> {
    match (cells.get(position), old_cells.and_then(|old| old.get(position))) {
        (Some(Cell::Unchanged), Some(old @ Cell::Text(_))) => *old,
        (cell, _) => cell.copied().unwrap_or(Cell::Null),
    }
}

pub(crate) fn key_from_cells(
    key_positions: &[usize],
    cells: &[Cell<'_>],
    old_cells: Option<&[Cell<'_>]>,
) -> Result<String> {
    let part = |position: &usize| match resolve_cell(*position, cells, old_cells) {
        Cell::Text(text) => Ok(text),
        _ => Err(malformed_stream_error("a change lacks a column of its key")),
    };
    key::record_key(&key_positions.iter().map(part).collect::<Result<Vec<_>>>()?)
}

/// The positions of the key in the stream's rows. With `REPLICA IDENTITY FULL`, the stream does not mark them.
pub(crate) fn key_positions(
    followed: &FollowedTable,
    current_table: Option<&Table>,
    relation: &Relation,
) -> Option<Vec<usize>> {
    let flagged_positions: Vec<usize> =
        (0..relation.columns.len()).filter(|position| relation.columns[*position].is_key).collect();
    let positions_by_name = |table: &Table| {
        find_all_positions(&table.key, |name| relation.columns.iter().position(|c| c.name == name))
    };
    Some(flagged_positions)
        .filter(|flagged_positions| !flagged_positions.is_empty())
        .or_else(|| positions_by_name(&followed.table))
        .or_else(|| positions_by_name(current_table?))
}

fn find_all_positions(
    names: &[String],
    find: impl Fn(&str) -> Option<usize>,
) -> Option<Vec<usize>> {
    names
        .iter()
        .map(|name| find(name))
        .collect::<Option<Vec<_>>>()
        .filter(|found| !found.is_empty())
}

/// Why a column cannot be a field.
pub(crate) fn reserved_name_problem(table: &TableName, column: &str) -> Option<String> {
    (column == CHANGE_METADATA_FIELD || column.starts_with('$')).then(|| {
        format!(
            "the column {column} of {table} has a name that BlockDB reserves; rename it, or add --exclude '{table}.{}'",
            display_identifier(column)
        )
    })
}
