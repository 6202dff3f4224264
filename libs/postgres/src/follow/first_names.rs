//! Traces the columns that were added and renamed between two looks at the catalog. Only the stream shows their first names, and
//! it has no column numbers. Columns keep their order, so a position in the stream leads to the column in the catalog.

use crate::history::followed::Followed;
use crate::lsn::Lsn;
use crate::pgoutput::Relation;
use crate::source::table::{Column, Table};

/// What one description in the stream shows about the new columns of a table.
pub(super) struct FirstNames {
    /// The commit of the transaction with the description.
    commit: Lsn,
    /// Whether a new column had an excluded name that it has lost since.
    has_exclusion: bool,
    /// The columns of the catalog that can have had such a name.
    excluded: Vec<Column>,
    /// The first and the present name of each other column.
    renames: Vec<(String, String)>,
}

impl FirstNames {
    /// The `relation` is newer than the known definition, and older than `current`. Returns `None` if it shows no first name.
    pub fn of(
        followed: &Followed,
        current: Option<&Table>,
        relation: &Relation,
        commit: Lsn,
    ) -> Option<FirstNames> {
        let known = &followed.table;
        let mut names =
            FirstNames { commit, has_exclusion: false, excluded: Vec::new(), renames: Vec::new() };
        for (at, sent) in relation.columns.iter().enumerate() {
            // A known column can only move to an earlier position.
            if known.sent().skip(at).any(|it| it.name == sent.name) {
                continue;
            }
            let mut columns = current.map_or(Vec::new(), |now| candidates(known, now, at));
            if columns.iter().any(|it| it.name == sent.name) {
                continue;
            }
            if columns.len() > 1 {
                let is_sent =
                    |it: &Column| relation.columns.iter().any(|sent| sent.name == it.name);
                columns.retain(|it| !is_sent(it) && !known.column(it.number).is_some_and(is_sent));
            }
            let is_new = |it: &Column| known.column(it.number).is_none();
            if followed.excludes(&sent.name) {
                if columns.iter().all(|it| is_new(it) || !followed.is_excluded(it)) {
                    names.has_exclusion = true;
                    names.excluded.extend(columns.into_iter().filter(|it| is_new(it)).cloned());
                }
            } else if let [column] = columns[..]
                && is_new(column)
                && current.is_some_and(|now| !known.has_missed_column(now))
            {
                names.renames.push((sent.name.clone(), column.name.clone()));
            }
        }
        (names.has_exclusion || !names.renames.is_empty()).then_some(names)
    }

    pub fn apply(&self, followed: &mut Followed) {
        followed.has_passing_exclusion |= self.has_exclusion;
        followed.renames.extend(self.renames.iter().cloned());
        for column in &self.excluded {
            followed.excluded_names.insert(column.name.clone());
            if followed.excluded_numbers.insert(column.number) {
                followed.excluded_since.push((column.number, self.commit));
            }
        }
    }
}

/// The columns of `current` that can have had the position `at` in the stream since the definition `known`. Each dropped column
/// before a column can have moved it by one position.
fn candidates<'t>(known: &Table, current: &'t Table, at: usize) -> Vec<&'t Column> {
    let known_max = known.last_number.or(known.columns.last().map(|it| it.number)).unwrap_or(0);
    let is_dropped = |number: &i16| {
        current.column(*number).is_none()
            && (*number > known_max || known.column(*number).is_some())
    };
    let mut columns = Vec::new();
    let mut first = 0;
    for (index, column) in current.sent().enumerate() {
        let last = index + (1..column.number).filter(is_dropped).count();
        if (first..=last).contains(&at) {
            columns.push(column);
        }
        // A generated column enters the stream when it loses its expression.
        first += usize::from(known.column(column.number).is_none_or(|it| it.is_sent));
    }
    columns
}
