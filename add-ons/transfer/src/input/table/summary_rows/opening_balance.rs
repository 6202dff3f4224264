//! Recognises an opening balance whose figure is among the amounts, in a statement without a closing balance. If it were stored, each
//! statement would add the previous balance to the sum again. A row that could be a payment stays, and is reported.

use super::balances::{
    DatedRow, balance_label, has_only_balances, has_word_of_list, is_balance_column_name,
    is_balance_label, parse_number,
};
use super::{BALANCE_WORDS, SummaryRows, is_in_word_lists, lowercase_words};
use crate::input::table::number;
use crate::input::table::survey::is_day_first;
use crate::input::table::types::is_missing_value_marker;
use crate::input::table::values::{begins_with_date, is_data_value};

/// Words for a balance that comes from the previous period.
const PREVIOUS_BALANCE_WORDS: &str =
    "previous brought forward anterior alter ancien précédent saldovortrag przeniesienia";
/// Words for the balance at the beginning of a period, or of an account.
const OPENING_WORDS: &str = "opening beginning starting start initial inicial iniziale awal początkowe počáteční ingående \
    anfangssaldo eröffnungssaldo anfangsbestand beginsaldo startsaldo";
/// The label of an opening balance without the word for it.
const BROUGHT_FORWARD: &str = "brought forward";
/// Words for the direction of an amount.
const DIRECTION_WORDS: &str = "credit debit haben soll";
/// A text of this length is a code, such as `EUR` or `CR`.
const CODE_BYTES_MAX: usize = 3;

fn is_previous_balance_label(label: &str) -> bool {
    has_word_of_list(label, PREVIOUS_BALANCE_WORDS) || label.to_lowercase().contains("b/f")
}

/// The cell of a row that names an opening balance and nothing else. `Opening balance fee` is a payment.
fn opening_balance_label(row: &DatedRow) -> Option<&String> {
    row.cells.iter().find(|it| {
        it.eq_ignore_ascii_case(BROUGHT_FORWARD)
            || ((is_previous_balance_label(it) || has_word_of_list(it, OPENING_WORDS))
                && is_balance_label(it))
    })
}

/// The figures of a row without their signs, either in the columns for balances or in the others.
fn absolute_numbers(row: &DatedRow, column_names: &[&str], in_balance_columns: bool) -> Vec<f64> {
    let cells = column_names.iter().zip(&row.cells).filter(|(name, cell)| {
        is_balance_column_name(name) == in_balance_columns
            && !number::is_code_field_name(name)
            && !begins_with_date(cell)
    });
    cells.filter_map(|(_, cell)| parse_number(cell)).map(f64::abs).collect()
}

/// Whether a row with this `label` could be a transaction like the other rows of its `table`.
fn may_be_payment(row: &DatedRow, label: &str, column_names: &[&str], table: &[&[String]]) -> bool {
    // Budgeting programs begin each account with this transaction, and write it only once.
    let is_budget_app_entry = label.eq_ignore_ascii_case("starting balance")
        && column_names.iter().any(|it| has_word_of_list(it, "payee category"));

    // A running balance shows a booking, unless it only repeats the balance of the previous period.
    let amounts = absolute_numbers(row, column_names, false);
    let is_booked = absolute_numbers(row, column_names, true)
        .iter()
        .any(|balance| !is_previous_balance_label(label) || !amounts.contains(balance));

    is_budget_app_entry || is_booked || names_party(&row.cells, table)
}

/// Whether a row has a text of its own next to its label, which could then be the memo of a payment to a named party. A text that
/// most payments of the `table` have is the account or a status.
pub fn names_party(row: &[String], table: &[&[String]]) -> bool {
    let mut payments: Vec<&[String]> =
        table.iter().copied().filter(|it| balance_label(it).is_none()).collect();
    if payments.is_empty() {
        payments.extend(table.iter().filter(|it| **it != row));
    }
    row.iter().enumerate().any(|(column_index, cell)| {
        let equal_cell_count =
            payments.iter().filter(|it| it.get(column_index) == Some(cell)).count();
        cell.len() > CODE_BYTES_MAX
            && !cell.eq_ignore_ascii_case(BROUGHT_FORWARD)
            && !is_data_value(cell)
            && !is_missing_value_marker(cell)
            && !is_balance_label(cell)
            && cell.contains(char::is_alphabetic)
            && !lowercase_words(cell)
                .all(|it| is_in_word_lists(&[BALANCE_WORDS, OPENING_WORDS, DIRECTION_WORDS], &it))
            && equal_cell_count * 2 <= payments.len()
    })
}

impl SummaryRows {
    /// Leaves out the opening balances before the first of the dated `rows`, or after the last one if the newest is first.
    pub(super) fn exclude_opening_balances(&mut self, rows: &[DatedRow], column_names: &[&str]) {
        let table: Vec<&[String]> = rows.iter().map(|row| &row.cells[..]).collect();
        if rows.len() > 1 && has_only_balances(&table) {
            return;
        }
        let leading = rows.iter().take_while(|row| opening_balance_label(row).is_some()).count();
        let trailing =
            rows.iter().rev().take_while(|row| opening_balance_label(row).is_some()).count();
        for (row_index, row) in rows.iter().enumerate() {
            let Some(label) = opening_balance_label(row) else { continue };
            if self.excluded_row_hashes.contains(&row.hash)
                || absolute_numbers(row, column_names, false).is_empty()
            {
                continue;
            }
            let is_at_edge = row_index < leading || row_index + trailing >= rows.len();
            if is_at_edge && !may_be_payment(row, label, column_names, &table) {
                self.excluded_row_hashes.push(row.hash);
                let date = self.date_column.and_then(|column_index| row.cells.get(column_index));
                self.is_day_first =
                    self.is_day_first.or(date.and_then(|it| is_day_first(it.as_bytes())));
            }
        }
    }
}
