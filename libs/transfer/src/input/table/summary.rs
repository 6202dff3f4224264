//! Recognises the rows of a table that are not records: totals, and remarks below the last row. In a table with a column of
//! dates, they have no date, except for the balances of `summary/`. In other tables, only a last row that is called a total counts.

mod balances;
mod opening;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use self::balances::DailyBalance;
use super::header::ROWS_COMPARED;
use super::number::{self, Decimal};
use super::rows::{Dialect, Fields, Mistake, Row, Sample, Splitter, TextRow};
use super::survey::Shape;
use super::types::is_placeholder;
use super::values::{begins_with_date, is_month, is_value, names_payments};
use crate::event_time::words::names_date;

/// Number of rows at the end of a table that can be its footer.
pub const FOOTER_ROWS_MAX: usize = 64;
/// Words for a total in common languages.
const TOTALS: &str = "total totals subtotal sum gesamt gesamtsumme gesamtbetrag summe zwischensumme somme totale somma suma summa \
    totaal totalt totaux razem celkem итого 合計 合计 总计 合计金额 합계";
/// Words for a balance. Without a column of dates, such a row can be data.
const BALANCES: &str = "balance saldo solde kontostand anfangssaldo endsaldo saldovortrag schlusssaldo \
    eröffnungssaldo tagessaldo anfangsbestand endbestand beginsaldo eindsaldo startsaldo zůstatek zostatok egyenleg bakiye likutis atlikums остаток 余额 残高";
/// Other words of such labels.
const QUALIFIERS: &str = "grand sub account transactions amount opening closing beginning ending final initial alter neuer brought carried forward previous \
    available current start starting end anterior inicial iniziale finale";

/// The rows of a table that are left out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summaries {
    /// The first column in which most rows have a date.
    pub date_column: Option<usize>,
    /// Hashes of the rows of the footer, and of titles below the header. Line numbers would be wrong after the file has grown.
    footer: Vec<u64>,
    /// The columns in which no payment has a value, if one of them is for balances.
    #[serde(default)]
    balance_columns: Vec<usize>,
    #[serde(default)]
    daily_balance: Option<DailyBalance>,
    /// The lines that are labelled as an opening balance, but are stored.
    #[serde(skip)]
    pub stored_balances: Vec<u64>,
    /// The order of day and month, if the date of an opening balance that is left out shows it.
    #[serde(skip)]
    pub is_day_first: Option<bool>,
}

fn words(label: &str) -> impl Iterator<Item = String> {
    label.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty()).map(str::to_lowercase)
}

fn is_in(lists: &[&str], word: &str) -> bool {
    lists.iter().flat_map(|list| list.split(' ')).any(|it| it == word)
}

/// Whether a label has one of these words, and no other meaning. `Total Energies` is a name.
fn is_label(label: &str, lists: &[&str]) -> bool {
    words(label).any(|it| is_in(lists, &it))
        && words(label).all(|it| is_in(lists, &it) || is_in(&[QUALIFIERS], &it))
}

/// Whether a text begins like `Closing balance on 31 March` or `Final amount`.
pub fn begins_like_summary(text: &str) -> bool {
    let beginning: Vec<String> = words(text).take(2).collect();
    is_label(&beginning.join(" "), &[TOTALS, BALANCES, "amount"])
}

fn filled(cells: &[String]) -> Vec<&str> {
    cells
        .iter()
        .map(String::as_str)
        .filter(|it| !matches!(*it, "" | "=") && !is_placeholder(it))
        .collect()
}

impl Summaries {
    /// Looks for the column of dates in the first `rows`.
    pub fn begin(rows: Sample<'_>, table: &Shape<'_>) -> Self {
        let columns = table.names.len();
        let first: Vec<_> = rows.cells(table.dialect).take(ROWS_COMPARED).collect();
        let whole: Vec<_> = first
            .iter()
            .filter(|row| row.cells.len() + table.optional >= columns && row.filled() > 1)
            .collect();
        let dated = |place: usize| {
            whole
                .iter()
                .filter(move |row| row.cells.get(place).is_some_and(|it| begins_with_date(it)))
        };
        let with_share = |share: usize| {
            (0..columns).find(|place| dated(*place).count() * share >= whole.len().max(1))
        };
        // Some banks write no year.
        let has_days = whole
            .iter()
            .filter(|row| {
                row.cells[0].trim_start_matches('\'').starts_with(|it: char| it.is_ascii_digit())
            })
            .count()
            * 2
            > whole.len();
        let by_name = || {
            table
                .names
                .first()?
                .as_ref()
                .filter(|it| {
                    has_days && names_date(it) && names_payments(table.names.iter().flatten())
                })
                .map(|_| 0)
        };
        let Some(date) = with_share(2).or_else(|| with_share(3)).or_else(by_name) else {
            return Summaries::default();
        };

        let payments: Vec<_> = dated(date).collect();
        let mut balance_columns: Vec<usize> = (0..columns)
            .filter(|place| {
                payments.iter().all(|row| row.cells.get(*place).is_none_or(String::is_empty))
            })
            .collect();
        if payments.is_empty()
            || !balance_columns
                .iter()
                .filter_map(|place| table.names[*place].as_ref())
                .any(|it| is_label(it, &[BALANCES]))
        {
            balance_columns.clear();
        }
        // The number of a card, or the units of the columns, can precede the first row.
        let is_title = |row: &&TextRow| {
            let is_text = |cell: &String| !is_value(cell);
            columns > 2
                && row.cells.iter().all(is_text)
                && (row.cells.len() == 1
                    || row
                        .cells
                        .get(date)
                        .is_some_and(|it| names_date(it) || it.starts_with("---")))
        };
        let end = first.iter().take_while(is_title).last().map_or(0, |row| row.line);
        let footer = rows
            .rows(table.dialect)
            .take_while(|row| row.line <= end)
            .map(|row| xxh3_64(row.text))
            .collect();
        Summaries {
            date_column: Some(date),
            footer,
            balance_columns,
            daily_balance: DailyBalance::find(&first),
            stored_balances: Vec::new(),
            is_day_first: None,
        }
    }

    /// Whether a row is left out.
    pub fn has(&self, row: &[u8], fields: &Fields) -> bool {
        self.is_subtotal(fields)
            || self.is_footer(row)
            || self.daily_balance.as_ref().is_some_and(|it| it.is_in(fields))
    }

    pub fn is_footer(&self, row: &[u8]) -> bool {
        !self.footer.is_empty() && self.footer.contains(&xxh3_64(row))
    }

    /// Whether a row anywhere in the table has the label of a total instead of a date.
    fn is_subtotal(&self, fields: &Fields) -> bool {
        let Some(place) = self.date_column else { return false };
        let date = fields.get(place).unwrap_or_default();
        if date.first().is_some_and(u8::is_ascii_digit) {
            return false;
        }
        // Most other dates begin with a month.
        if date.last().is_some_and(u8::is_ascii_digit)
            && date.get(..3).is_some_and(|it| is_month(&String::from_utf8_lossy(it)))
        {
            return false;
        }
        let lists = [TOTALS, BALANCES];
        let date = String::from_utf8_lossy(date);
        if !date.trim().is_empty() && !is_placeholder(date.trim()) {
            // Banks put headings such as `Posted Transactions` between the rows.
            let is_heading = fields.filled() == 1
                && ((fields.len() > 2 && !begins_with_date(date.trim()))
                    || words(&date).any(|it| it == "transactions"));
            return is_heading
                || words(&date).next().is_some_and(|it| is_in(&lists, &it))
                || is_label(&date, &lists);
        }
        let cells = fields.texts();
        let filled = filled(&cells);
        let is_balance = |(place, cell): (usize, &String)| {
            cell.is_empty() || self.balance_columns.contains(&place)
        };
        // Next to other texts, a word such as `Suma` can be a name.
        let has_only_figures = filled.iter().skip(1).all(|it| is_value(it));
        let is_evident = |label: &str| {
            has_only_figures || label.contains(' ') || label.to_lowercase().contains("total")
        };
        let is_labelled = filled.iter().take(3).any(|it| is_label(it, &lists) && is_evident(it))
            || filled.first() == Some(&"Summary");
        cells.iter().enumerate().all(is_balance)
            || (is_labelled && !filled.iter().any(|it| begins_with_date(it)))
    }

    /// Finds the footer among the `last` rows of a table that begins with `table`.
    pub fn find_footer(
        &mut self,
        last: &[Row<'_>],
        table: Sample<'_>,
        dialect: Dialect,
        columns: usize,
    ) {
        let mut splitter = Splitter::new(dialect);
        let rows: Vec<Option<Vec<String>>> = last
            .iter()
            .map(|row| {
                // A remark can have wrong quotes, as long as they are closed.
                let is_closed = row.mistake.is_none()
                    || (row.mistake == Some(Mistake::TextAfterQuote)
                        && memchr::memchr_iter(b'"', row.text).count() == 2);
                (is_closed && splitter.split(row.text).is_ok()).then(|| splitter.fields.texts())
            })
            .collect();
        let is_blank = |cells: &Option<Vec<String>>| {
            cells.as_ref().is_some_and(|it| it.iter().all(String::is_empty))
        };
        let mut footer = Vec::new();
        for (at, row) in last.iter().enumerate().rev().filter(|(at, _)| !is_blank(&rows[*at])) {
            let Some(cells) = &rows[at] else { break };
            let is_footer = match self.date_column {
                Some(place) => {
                    let is_dated = |cells: &&Option<Vec<String>>| {
                        cells
                            .as_ref()
                            .and_then(|it| it.get(place))
                            .is_some_and(|it| begins_with_date(it))
                    };
                    let is_apart =
                        rows[..at].iter().rev().take_while(|it| !is_dated(it)).any(is_blank);
                    let is_called_total = cells.iter().any(|it| is_label(it, &[TOTALS]));
                    let has_only_numbers =
                        filled(cells).iter().all(|it| is_value(it) && !begins_with_date(it));
                    is_remark(cells, place, columns, is_apart)
                        || ((is_called_total || has_only_numbers)
                            && has_sum(cells, row.line, table, dialect))
                }
                None => {
                    let filled = filled(cells);
                    filled.first().is_some_and(|label| is_label(label, &[TOTALS]))
                        && (filled.len() < columns || has_sum(cells, row.line, table, dialect))
                }
            };
            if !is_footer {
                // Only rows that follow a record are a footer.
                self.footer.extend(footer);
                return;
            }
            footer.push(xxh3_64(row.text));
        }
    }
}

/// Whether a row below the last one with a date in the column `place` is not a record. A row that was cut off is a record, and
/// is rejected. `is_apart` is true after an empty row.
fn is_remark(cells: &[String], place: usize, columns: usize, is_apart: bool) -> bool {
    let filled = filled(cells);
    let date = cells.get(place).map_or("", String::as_str);
    let Some(first) = filled.first() else { return true };
    let lists = [TOTALS, BALANCES];
    if begins_with_date(date) {
        return false;
    }
    if is_label(first, &lists) || words(date).any(|it| is_in(&lists, &it)) {
        return true;
    }
    // `Total card bookings` is a label, and `Total Energies` a name.
    let is_phrase = first.split(' ').nth(1).is_some_and(|it| it.starts_with(char::is_lowercase));
    let has_word = words(first).any(|it| is_in(&lists, &it));
    if date.is_empty() && (begins_like_summary(first) || (has_word && (is_apart || is_phrase))) {
        return true;
    }
    let is_prose = first.split(' ').count() > 2;
    // A label with a figure, or a sentence, is where the date belongs. A payment can have a word such as `Pending` there.
    let is_labelled = place == 0
        && date.starts_with(char::is_alphabetic)
        && (date.ends_with(':')
            || is_prose
            || (filled.len() <= 2 && columns > 3)
            || (is_apart && filled.len() * 2 <= columns));
    let is_numbered =
        is_apart && filled.len() * 2 <= columns && date.trim_end_matches('.').parse::<u8>().is_ok();
    let is_caption = date.is_empty() && first.ends_with(':') && filled.len() <= 2 && columns > 3;
    if is_labelled || is_numbered || is_caption {
        return true;
    }
    if cells.len() != columns {
        return is_apart
            || (!is_value(first)
                && (first.ends_with(':') || (filled.len() == 1 && first.contains(' '))));
    }
    // A record that only lacks its date begins with an id or a name, or has a description before its amount.
    let has_only_sums = date.is_empty()
        && cells[0].is_empty()
        && is_value(first)
        && !begins_with_date(first)
        && filled.len() * 2 <= columns;
    let is_sentence = filled.len() == 1 && !is_value(first) && (place == 0 || is_apart);
    has_only_sums || (is_sentence && columns > 2)
}

/// Whether a cell of the row in `line` is the sum of at least two cells above it.
fn has_sum(cells: &[String], line: u64, table: Sample<'_>, dialect: Dialect) -> bool {
    [Decimal::Point, Decimal::Comma].into_iter().any(|decimal| {
        let read = |cell: &String| number::amount(cell).read(decimal)?.json.parse::<f64>().ok();
        let mut sums = vec![0.0; cells.len()];
        let mut count = 0;
        for row in table.cells(dialect).take_while(|row| row.line < line) {
            sums.iter_mut()
                .zip(&row.cells)
                .for_each(|(sum, cell)| *sum += read(cell).unwrap_or(0.0));
            count += 1;
        }
        count > 1
            && cells.iter().zip(sums).any(|(cell, sum)| {
                read(cell).is_some_and(|it| it != 0.0 && (it - sum).abs() < 0.005)
            })
    })
}
