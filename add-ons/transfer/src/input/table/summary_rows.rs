//! Recognises the rows of a table that are not records: totals, and remarks below the last row. In a table
//! with a column of dates, they have no date, except for the balances of `summary_rows/`. In other tables,
//! only a last row that is called a total counts. `DecimalSeparator` is the character before the decimals.

mod balances;
mod opening_balance;
mod subtotals;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use self::balances::DailyBalance;
pub use self::balances::is_balance_column_name;
use self::subtotals::SubtotalColumns;
use super::header::SAMPLE_ROW_COUNT;
use super::number::{self, DecimalSeparator};
use super::rows::{Dialect, QuoteError, RawRow, RowFields, RowSplitter, TableSample, TextRow};
use super::survey::TableShape;
use super::types::is_missing_value_marker;
use super::values::{begins_with_date, has_payment_columns, is_data_value, is_month};
use crate::event_time::date_words::is_date_name;

/// Number of rows at the end of a table that can be its footer.
pub const FOOTER_ROWS_MAX: usize = 64;
/// The entries of a journal have at most so many rows on average.
const JOURNAL_ENTRY_ROWS_MAX: usize = 10;
/// Words for a total in common languages.
const TOTAL_WORDS: &str = "total totals subtotal sum gesamt gesamtsumme gesamtbetrag summe zwischensumme somme totale somma suma summa \
    totaal totalt totaux razem celkem итого 合計 合计 总计 合计金额 합계";
/// Words for a balance. Without a column of dates, such a row can be data.
const BALANCE_WORDS: &str = "balance saldo solde kontostand anfangssaldo endsaldo saldovortrag schlusssaldo \
    eröffnungssaldo tagessaldo anfangsbestand endbestand beginsaldo eindsaldo startsaldo zůstatek zostatok egyenleg bakiye likutis atlikums остаток 余额 残高";
/// Other words of such labels.
const QUALIFIER_WORDS: &str = "grand sub account transactions amount opening closing beginning ending final initial alter neuer brought carried forward previous \
    available current start starting end anterior inicial iniziale finale";

/// The rows of a table that are left out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SummaryRows {
    /// The first column in which most rows have a date.
    pub date_column: Option<usize>,
    /// Hashes of the rows of the footer, and of titles below the header. Line numbers would be wrong after the file has grown.
    #[serde(rename = "footer")]
    excluded_row_hashes: Vec<u64>,
    /// The columns in which no payment has a value, if one of them is for balances.
    #[serde(default)]
    balance_columns: Vec<usize>,
    /// How to recognise the rows that only state the balance at the end of a day.
    #[serde(default)]
    daily_balance: Option<DailyBalance>,
    #[serde(default)]
    subtotals: SubtotalColumns,
    /// The lines that are labelled as a balance, but are stored.
    #[serde(skip)]
    pub stored_balances: Vec<u64>,
    /// The order of day and month, if the date of an opening balance that is left out shows it.
    #[serde(skip)]
    pub is_day_first: Option<bool>,
}

fn lowercase_words(label: &str) -> impl Iterator<Item = String> {
    label.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty()).map(str::to_lowercase)
}

fn is_in_word_lists(lists: &[&str], word: &str) -> bool {
    lists.iter().flat_map(|list| list.split(' ')).any(|it| it == word)
}

/// Whether a label has one of these words, and no other meaning. `Total Energies` is a name.
fn is_summary_label(label: &str, lists: &[&str]) -> bool {
    lowercase_words(label).any(|it| is_in_word_lists(lists, &it))
        && lowercase_words(label)
            .all(|it| is_in_word_lists(lists, &it) || is_in_word_lists(&[QUALIFIER_WORDS], &it))
}

/// Whether a text begins like `Closing balance on 31 March` or `Final amount`.
pub fn begins_like_summary(text: &str) -> bool {
    let beginning: Vec<String> = lowercase_words(text).take(2).collect();
    is_summary_label(&beginning.join(" "), &[TOTAL_WORDS, BALANCE_WORDS, "amount"])
}

/// Whether two amounts differ by less than half a cent.
fn is_same_amount(one: f64, other: f64) -> bool {
    (one - other).abs() < 0.005
}

fn nonempty_cells(cells: &[String]) -> Vec<&str> {
    cells
        .iter()
        .map(String::as_str)
        .filter(|it| !matches!(*it, "" | "=") && !is_missing_value_marker(it))
        .collect()
}

impl SummaryRows {
    /// Looks for the column of dates in the first `rows`.
    pub fn from_first_rows(rows: TableSample<'_>, table: &TableShape<'_>) -> Self {
        let column_count = table.names.len();
        let first_rows: Vec<_> = rows.text_rows(table.dialect).take(SAMPLE_ROW_COUNT).collect();
        let complete_rows: Vec<_> = first_rows
            .iter()
            .filter(|row| {
                row.cells.len() + table.optional_field_count >= column_count
                    && row.nonempty_count() > 1
            })
            .collect();
        let rows_with_date_in = |column_index: usize| {
            complete_rows.iter().filter(move |row| {
                row.cells.get(column_index).is_some_and(|it| begins_with_date(it))
            })
        };
        let first_date_column = |share_divisor: usize| {
            (0..column_count).find(|column_index| {
                rows_with_date_in(*column_index).count() * share_divisor
                    >= complete_rows.len().max(1)
            })
        };
        // Some banks write no year.
        let has_numbers_in_first_column = complete_rows
            .iter()
            .filter(|row| {
                row.cells[0].trim_start_matches('\'').starts_with(|it: char| it.is_ascii_digit())
            })
            .count()
            * 2
            > complete_rows.len();
        let date_column_by_name = || {
            table
                .names
                .first()?
                .as_ref()
                .filter(|it| {
                    has_numbers_in_first_column
                        && is_date_name(it)
                        && has_payment_columns(table.names.iter().flatten())
                })
                .map(|_| 0)
        };
        // In a journal, only the first row of each entry has the date.
        let journal_date_column = || {
            first_date_column(JOURNAL_ENTRY_ROWS_MAX).filter(|it| {
                rows_with_date_in(*it).next().map(|row| row.line)
                    == complete_rows.first().map(|row| row.line)
                    && has_payment_columns(table.names.iter().flatten())
            })
        };
        let date_column = first_date_column(2).or_else(|| first_date_column(3));
        let Some(date_column) =
            date_column.or_else(date_column_by_name).or_else(journal_date_column)
        else {
            return SummaryRows::default();
        };

        let payments: Vec<_> = rows_with_date_in(date_column).collect();
        let mut balance_columns: Vec<usize> = (0..column_count)
            .filter(|column_index| {
                payments.iter().all(|row| row.cells.get(*column_index).is_none_or(String::is_empty))
            })
            .collect();
        if payments.is_empty()
            || !balance_columns
                .iter()
                .filter_map(|column_index| table.names[*column_index].as_ref())
                .any(|it| is_summary_label(it, &[BALANCE_WORDS]))
        {
            balance_columns.clear();
        }
        // The number of a card, or the units of the columns, can precede the first row.
        let is_title = |row: &&TextRow| {
            let is_text = |cell: &String| !is_data_value(cell);
            column_count > 2
                && row.cells.iter().all(is_text)
                && (row.cells.len() == 1
                    || row
                        .cells
                        .get(date_column)
                        .is_some_and(|it| is_date_name(it) || it.starts_with("---")))
        };
        let last_title_line =
            first_rows.iter().take_while(is_title).last().map_or(0, |row| row.line);
        let footer = rows
            .rows(table.dialect)
            .take_while(|row| row.line <= last_title_line)
            .map(|row| xxh3_64(row.text))
            .collect();
        SummaryRows {
            date_column: Some(date_column),
            excluded_row_hashes: footer,
            balance_columns,
            daily_balance: DailyBalance::find(&first_rows, date_column, &table.column_names()),
            subtotals: SubtotalColumns::find(&first_rows, date_column),
            stored_balances: Vec::new(),
            is_day_first: None,
        }
    }

    /// Whether a row is left out.
    pub fn is_summary_row(&self, row: &[u8], fields: &RowFields) -> bool {
        self.is_subtotal(fields)
            || self.is_footer(row)
            || self.daily_balance.as_ref().is_some_and(|it| it.matches_row(fields))
    }

    pub fn is_footer(&self, row: &[u8]) -> bool {
        !self.excluded_row_hashes.is_empty() && self.excluded_row_hashes.contains(&xxh3_64(row))
    }

    /// Whether a row anywhere in the table has the label of a total instead of a date.
    fn is_subtotal(&self, fields: &RowFields) -> bool {
        let Some(date_column) = self.date_column else { return false };
        let date = fields.get(date_column).unwrap_or_default();
        if date.first().is_some_and(u8::is_ascii_digit) {
            return false;
        }
        // Most other dates begin with a month.
        if date.last().is_some_and(u8::is_ascii_digit)
            && date.get(..3).is_some_and(|it| is_month(&String::from_utf8_lossy(it)))
        {
            return false;
        }
        let lists = [TOTAL_WORDS, BALANCE_WORDS];
        let date = String::from_utf8_lossy(date);
        if !date.trim().is_empty() && !is_missing_value_marker(date.trim()) {
            // Banks put headings such as `Posted Transactions` between the rows.
            let is_heading = fields.len_without_trailing_blanks() == 1
                && ((fields.len() > 2 && !begins_with_date(date.trim()))
                    || lowercase_words(&date).any(|it| it == "transactions"));
            return is_heading
                || lowercase_words(&date).next().is_some_and(|it| is_in_word_lists(&lists, &it))
                || is_summary_label(&date, &lists);
        }
        let cells = fields.texts();
        let filled_cells = nonempty_cells(&cells);
        let is_balance = |(column_index, cell): (usize, &String)| {
            cell.is_empty() || self.balance_columns.contains(&column_index)
        };
        // Next to other texts, a word such as `Suma` can be a name.
        let has_only_values = filled_cells.iter().skip(1).all(|it| is_data_value(it));
        let is_clearly_label = |label: &str| {
            has_only_values || label.contains(' ') || label.to_lowercase().contains("total")
        };
        let is_labelled = filled_cells
            .iter()
            .take(3)
            .any(|it| is_summary_label(it, &lists) && is_clearly_label(it))
            || filled_cells.first() == Some(&"Summary");
        cells.iter().enumerate().all(is_balance)
            || self.subtotals.matches_row(&cells)
            || (is_labelled && !filled_cells.iter().any(|it| begins_with_date(it)))
    }

    /// Finds the footer among the `last_rows` rows of a table that begins with `table`.
    pub fn find_footer(
        &mut self,
        last_rows: &[RawRow<'_>],
        table: TableSample<'_>,
        dialect: Dialect,
        column_count: usize,
    ) {
        let mut splitter = RowSplitter::new(dialect);
        let rows: Vec<Option<Vec<String>>> = last_rows
            .iter()
            .map(|row| {
                // A remark can have wrong quotes, as long as they are closed.
                let is_closed = row.quote_error.is_none()
                    || (row.quote_error == Some(QuoteError::TextAfterQuote)
                        && memchr::memchr_iter(b'"', row.text).count() == 2);
                (is_closed && splitter.split(row.text).is_ok()).then(|| splitter.fields.texts())
            })
            .collect();
        let is_blank = |cells: &Option<Vec<String>>| {
            cells.as_ref().is_some_and(|it| it.iter().all(String::is_empty))
        };
        let mut footer = Vec::new();
        for (row_index, row) in
            last_rows.iter().enumerate().rev().filter(|(row_index, _)| !is_blank(&rows[*row_index]))
        {
            let Some(cells) = &rows[row_index] else { break };
            let is_footer = match self.date_column {
                Some(date_column) => {
                    let is_dated = |cells: &&Option<Vec<String>>| {
                        cells
                            .as_ref()
                            .and_then(|it| it.get(date_column))
                            .is_some_and(|it| begins_with_date(it))
                    };
                    let follows_blank_row =
                        rows[..row_index].iter().rev().take_while(|it| !is_dated(it)).any(is_blank);
                    let is_called_total =
                        cells.iter().any(|it| is_summary_label(it, &[TOTAL_WORDS]));
                    let has_only_numbers = nonempty_cells(cells)
                        .iter()
                        .all(|it| is_data_value(it) && !begins_with_date(it));
                    is_remark(cells, date_column, column_count, follows_blank_row)
                        || ((is_called_total || has_only_numbers)
                            && has_sum(cells, row.line, table, dialect))
                }
                None => {
                    let filled = nonempty_cells(cells);
                    filled.first().is_some_and(|label| is_summary_label(label, &[TOTAL_WORDS]))
                        && (filled.len() < column_count || has_sum(cells, row.line, table, dialect))
                }
            };
            if !is_footer {
                // Only rows that follow a record are a footer.
                self.excluded_row_hashes.extend(footer);
                return;
            }
            footer.push(xxh3_64(row.text));
        }
    }
}

/// Whether a row below the last one with a date in the column `date_column` is not a record. A row that was cut off is a record, and
/// is rejected. `follows_blank_row` is true after an empty row.
fn is_remark(
    cells: &[String],
    date_column: usize,
    column_count: usize,
    follows_blank_row: bool,
) -> bool {
    let filled_cells = nonempty_cells(cells);
    let date = cells.get(date_column).map_or("", String::as_str);
    let Some(first_cell) = filled_cells.first() else { return true };
    let lists = [TOTAL_WORDS, BALANCE_WORDS];
    if begins_with_date(date) {
        return false;
    }
    if is_summary_label(first_cell, &lists)
        || lowercase_words(date).any(|it| is_in_word_lists(&lists, &it))
    {
        return true;
    }
    // `Total card bookings` is a label, and `Total Energies` a name.
    let is_phrase =
        first_cell.split(' ').nth(1).is_some_and(|it| it.starts_with(char::is_lowercase));
    let has_summary_word = lowercase_words(first_cell).any(|it| is_in_word_lists(&lists, &it));
    if date.is_empty()
        && (begins_like_summary(first_cell)
            || (has_summary_word && (follows_blank_row || is_phrase)))
    {
        return true;
    }
    let is_prose = first_cell.split(' ').count() > 2;
    // A label with a figure, or a sentence, is where the date belongs. A payment can have a word such as `Pending` there.
    let is_labelled = date_column == 0
        && date.starts_with(char::is_alphabetic)
        && (date.ends_with(':')
            || is_prose
            || (filled_cells.len() <= 2 && column_count > 3)
            || (follows_blank_row && filled_cells.len() * 2 <= column_count));
    let is_numbered = follows_blank_row
        && filled_cells.len() * 2 <= column_count
        && date.trim_end_matches('.').parse::<u8>().is_ok();
    let is_caption =
        date.is_empty() && first_cell.ends_with(':') && filled_cells.len() <= 2 && column_count > 3;
    if is_labelled || is_numbered || is_caption {
        return true;
    }
    if cells.len() != column_count {
        return follows_blank_row
            || (!is_data_value(first_cell)
                && (first_cell.ends_with(':')
                    || (filled_cells.len() == 1 && first_cell.contains(' '))));
    }
    // A record that only lacks its date begins with an id or a name, or has a description before its amount.
    let has_only_sums = date.is_empty()
        && cells[0].is_empty()
        && is_data_value(first_cell)
        && !begins_with_date(first_cell)
        && filled_cells.len() * 2 <= column_count;
    let is_sentence = filled_cells.len() == 1
        && !is_data_value(first_cell)
        && (date_column == 0 || follows_blank_row);
    has_only_sums || (is_sentence && column_count > 2)
}

/// Whether a cell of the row in `line` is the sum of at least two cells above it.
fn has_sum(cells: &[String], line: u64, table: TableSample<'_>, dialect: Dialect) -> bool {
    [DecimalSeparator::Point, DecimalSeparator::Comma].into_iter().any(|decimal| {
        let parse_number = |cell: &String| {
            number::strip_accounting_notation(cell).parse(decimal)?.json.parse::<f64>().ok()
        };
        let mut addends = vec![Vec::new(); cells.len()];
        let mut row_count = 0;
        for row in table.text_rows(dialect).take_while(|row| row.line < line) {
            addends
                .iter_mut()
                .zip(&row.cells)
                .for_each(|(column, cell)| column.extend(parse_number(cell)));
            row_count += 1;
        }
        let is_sum = |(column_index, (cell, addends)): (usize, (&String, Vec<f64>))| {
            // A code can occur a second time, and the number of the third row is 1 + 2.
            let is_chance = (addends.len() == 1 && !cell.contains(['.', ',']))
                || (column_index == 0 && addends == [1.0, 2.0]);
            !is_chance
                && parse_number(cell)
                    .is_some_and(|it| it != 0.0 && is_same_amount(it, addends.iter().sum()))
        };
        row_count > 1 && cells.iter().zip(addends).enumerate().any(is_sum)
    })
}
