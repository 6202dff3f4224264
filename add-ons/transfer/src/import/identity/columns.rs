//! The columns by which the rows of a table are compared.

use std::sync::Arc;

use blockdb::{Document, Value};

use crate::import::parse::ParseOptions;
use crate::input::has_payment_columns;

/// Names of a column that may number the rows of a file. Only its values confirm this.
const ROW_NUMBER_COLUMN_NAMES: &str =
    "# row rowno rownumber lineno srno sno slno serialno item# lfdnr zeile radnummer lp 序号";

/// The number of the first row. It is 2 after an opening balance that is left out.
const FIRST_ROW_NUMBER_MAX: i64 = 2;

/// The compared columns of one kind of table.
#[derive(Debug, PartialEq)]
pub struct ComparedColumns {
    pub names: Vec<String>,
    /// Whether the first one may number the rows. Such numbers differ in each download of a bank statement.
    pub may_number_rows: bool,
}

/// How one row is compared.
#[derive(Clone, Debug, Default)]
pub struct RowComparison {
    /// `None` if all fields count.
    pub table: Option<Arc<ComparedColumns>>,
    /// Whether the first column has counted 1, 2, 3 up to this row.
    has_row_number: bool,
}

impl RowComparison {
    /// The columns that count. `None` for all fields.
    pub fn columns(&self) -> Option<&[String]> {
        self.table.as_ref().map(|it| &it.names[usize::from(self.has_row_number)..])
    }

    /// The column with the number of the row.
    pub fn ignored_column(&self) -> Option<&String> {
        self.table.as_ref().filter(|_| self.has_row_number)?.names.first()
    }

    pub fn may_have_row_number(&self) -> bool {
        self.table.as_ref().is_some_and(|it| it.may_number_rows)
    }

    /// The columns by which other files of the same kind can be compared: all, and then those after the row number.
    pub fn possible_columns(&self) -> impl Iterator<Item = Option<&[String]>> {
        let first_columns = 0..=usize::from(self.may_have_row_number());
        first_columns.map(|first| self.table.as_ref().map(|it| &it.names[first..]))
    }
}

/// Chooses the comparison for each row of one input.
#[derive(Default)]
pub struct ColumnSelector {
    comparison: RowComparison,
    /// The value in the first column of the last row, and its line.
    last_row: Option<(i64, u64)>,
}

impl ColumnSelector {
    pub fn for_table(options: &ParseOptions, columns: &[String]) -> Self {
        let common = common_columns(&options.earlier_table_columns, columns);
        let mut names = common.map_or(columns, Vec::as_slice).to_vec();
        let may_number_rows = names.split_first().is_some_and(|(first, rest)| {
            let letters = first.to_lowercase().replace([' ', '.', '_'], "");
            ROW_NUMBER_COLUMN_NAMES.split(' ').any(|it| it == letters)
                && rest.len() > 2
                && has_payment_columns(rest.iter())
        });
        for (name, _) in &options.added_fields {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        let table = Some(Arc::new(ComparedColumns { names, may_number_rows }));
        ColumnSelector {
            comparison: RowComparison { table, has_row_number: may_number_rows },
            last_row: None,
        }
    }

    /// The comparison for the next row, which begins in `line`.
    pub fn next_row(&mut self, document: &Document, line: u64) -> RowComparison {
        if let Some(column) = self.comparison.ignored_column() {
            let number = number_in(document, column);
            self.comparison.has_row_number = number.is_some_and(|number| match self.last_row {
                // Each line in between can be a row that was rejected or left out.
                Some((last, last_line)) => u64::try_from(number.saturating_sub(last))
                    .is_ok_and(|step| (1..=line.saturating_sub(last_line)).contains(&step)),
                None => number == 1 || (number == FIRST_ROW_NUMBER_MAX && line > 2),
            });
            self.last_row = number.map(|it| (it, line));
        }
        self.comparison.clone()
    }
}

fn number_in(document: &Document, column: &str) -> Option<i64> {
    let fields = document.decode_fields_matching(|name| name == column.as_bytes()).ok()?;
    match fields.get(column)? {
        Value::String(text) => text.trim().trim_end_matches('.').parse().ok(),
        other => other.as_i64(),
    }
}

/// The columns of the first of the `earlier_headers` tables that has no others than these.
pub fn common_columns<'e>(
    earlier_headers: &'e [Vec<String>],
    columns: &[String],
) -> Option<&'e Vec<String>> {
    earlier_headers
        .iter()
        .find(|names| !names.is_empty() && names.iter().all(|it| columns.contains(it)))
}
