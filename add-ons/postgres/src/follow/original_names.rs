//! Traces the columns that were added and renamed between two checks of the catalog. Only the stream shows
//! their original names, and it has no column numbers. Columns keep their order, so a position in the stream
//! leads to the column in the catalog.

use crate::history::followed_table::FollowedTable;
use crate::lsn::Lsn;
use crate::pgoutput::Relation;
use crate::source::table::{Column, Table};

/// What one description in the stream shows about the new columns of a table.
pub(super) struct OriginalColumnNames {
    /// The commit of the transaction with the description.
    commit_lsn: Lsn,
    /// Whether a new column had an excluded name that it has lost since.
    has_lost_excluded_name: bool,
    /// The columns of the catalog that can have had such a name.
    possibly_excluded_columns: Vec<Column>,
    /// The first and the present name of each other column.
    renames: Vec<(String, String)>,
}

impl OriginalColumnNames {
    /// The `relation` is newer than the known definition, and older than `current`. Returns `None` if it shows no first name.
    pub fn from_relation(
        followed: &FollowedTable,
        current: Option<&Table>,
        relation: &Relation,
        commit_lsn: Lsn,
    ) -> Option<OriginalColumnNames> {
        let known_definition = &followed.table;
        let mut names = OriginalColumnNames {
            commit_lsn,
            has_lost_excluded_name: false,
            possibly_excluded_columns: Vec::new(),
            renames: Vec::new(),
        };
        for (position, stream_column) in relation.columns.iter().enumerate() {
            // A known column can only move to an earlier position.
            if known_definition
                .streamed_columns()
                .skip(position)
                .any(|it| it.name == stream_column.name)
            {
                continue;
            }
            let mut columns = current.map_or(Vec::new(), |current_table| {
                candidate_columns(known_definition, current_table, position)
            });
            if columns.iter().any(|it| it.name == stream_column.name) {
                continue;
            }
            if columns.len() > 1 {
                let is_sent = |it: &Column| {
                    relation.columns.iter().any(|stream_column| stream_column.name == it.name)
                };
                columns.retain(|it| {
                    !is_sent(it) && !known_definition.column(it.number).is_some_and(is_sent)
                });
            }
            let is_new = |it: &Column| known_definition.column(it.number).is_none();
            if followed.excludes_column_name(&stream_column.name) {
                if columns.iter().all(|it| is_new(it) || !followed.is_excluded(it)) {
                    names.has_lost_excluded_name = true;
                    names
                        .possibly_excluded_columns
                        .extend(columns.into_iter().filter(|it| is_new(it)).cloned());
                }
            } else if let [column] = columns[..]
                && is_new(column)
                && current.is_some_and(|current_table| {
                    !known_definition.has_column_added_and_dropped_before(current_table)
                })
            {
                names.renames.push((stream_column.name.clone(), column.name.clone()));
            }
        }
        (names.has_lost_excluded_name || !names.renames.is_empty()).then_some(names)
    }

    pub fn apply(&self, followed: &mut FollowedTable) {
        followed.had_transient_excluded_column |= self.has_lost_excluded_name;
        followed.renames.extend(self.renames.iter().cloned());
        for column in &self.possibly_excluded_columns {
            followed.excluded_names.insert(column.name.clone());
            if followed.excluded_attribute_numbers.insert(column.number) {
                followed.excluded_since.push((column.number, self.commit_lsn));
            }
        }
    }
}

/// The columns of `current` that can have had the position `position` in the stream since the definition `known`. Each dropped column
/// before a column can have moved it by one position.
fn candidate_columns<'t>(known: &Table, current: &'t Table, position: usize) -> Vec<&'t Column> {
    let known_column_number_max =
        known.last_attribute_number.or(known.columns.last().map(|it| it.number)).unwrap_or(0);
    let is_dropped = |number: &i16| {
        current.column(*number).is_none()
            && (*number > known_column_number_max || known.column(*number).is_some())
    };
    let mut columns = Vec::new();
    let mut first_position = 0;
    for (index, column) in current.streamed_columns().enumerate() {
        let last_position = index + (1..column.number).filter(is_dropped).count();
        if (first_position..=last_position).contains(&position) {
            columns.push(column);
        }
        // A generated column enters the stream when it loses its expression.
        first_position += usize::from(known.column(column.number).is_none_or(|it| it.is_in_stream));
    }
    columns
}
