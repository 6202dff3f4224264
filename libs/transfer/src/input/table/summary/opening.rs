//! Recognises an opening balance whose figure is among the amounts, in a statement without a closing balance. If it were stored, each
//! statement would add the previous balance to the sum again. A row that could be a payment stays, and is reported.

use super::balances::{DatedRow, figure, has_word, is_balance, names_balance};
use super::{BALANCES, Summaries, is_in, words};
use crate::input::table::number;
use crate::input::table::survey::is_day_first;
use crate::input::table::types::is_placeholder;
use crate::input::table::values::{begins_with_date, is_value};

/// Words for a balance that comes from the previous period.
const PREVIOUS: &str =
    "previous brought forward anterior alter ancien précédent saldovortrag przeniesienia";
/// Words for the balance at the beginning of a period, or of an account.
const OPENING: &str = "opening beginning starting start initial inicial iniziale awal początkowe počáteční ingående \
    anfangssaldo eröffnungssaldo anfangsbestand beginsaldo startsaldo";
/// Words for the direction of an amount.
const DIRECTIONS: &str = "credit debit haben soll";
/// A text of this length is a code, such as `EUR` or `CR`.
const CODE_BYTES_MAX: usize = 3;

fn is_previous(label: &str) -> bool {
    has_word(label, PREVIOUS) || label.to_lowercase().contains("b/f")
}

/// The cell of a row that names an opening balance and nothing else. `Opening balance fee` is a payment.
fn label(row: &DatedRow) -> Option<&String> {
    row.cells.iter().find(|it| {
        it.eq_ignore_ascii_case("brought forward")
            || ((is_previous(it) || has_word(it, OPENING)) && is_balance(it))
    })
}

/// The figures of a row without their signs, either in the columns for balances or in the others.
fn figures(row: &DatedRow, names: &[&str], of_balances: bool) -> Vec<f64> {
    let cells = names.iter().zip(&row.cells).filter(|(name, cell)| {
        names_balance(name) == of_balances && !number::names_code(name) && !begins_with_date(cell)
    });
    cells.filter_map(|(_, cell)| figure(cell)).map(f64::abs).collect()
}

/// Whether a row with this `label` could be a transaction like the `payments` of its table.
fn may_be_payment(row: &DatedRow, label: &str, names: &[&str], payments: &[&DatedRow]) -> bool {
    // Budgeting programs begin each account with this transaction, and write it only once.
    let is_of_budget = label.eq_ignore_ascii_case("starting balance")
        && names.iter().any(|it| has_word(it, "payee category"));

    // A running balance shows a booking, unless it only repeats the balance of the previous period.
    let amounts = figures(row, names, false);
    let is_booked = figures(row, names, true)
        .iter()
        .any(|balance| !is_previous(label) || !amounts.contains(balance));

    // The label can be the memo of a payment to a named party. A text that most rows have is the account or a status.
    let names_party = |(place, cell): (usize, &String)| {
        let equal = payments.iter().filter(|it| it.cells.get(place) == Some(cell)).count();
        cell.len() > CODE_BYTES_MAX
            && cell != label
            && !is_value(cell)
            && !is_placeholder(cell)
            && !is_balance(cell)
            && cell.contains(char::is_alphabetic)
            && !words(cell).all(|it| is_in(&[BALANCES, OPENING, DIRECTIONS], &it))
            && equal * 2 <= payments.len()
    };
    is_of_budget || is_booked || row.cells.iter().enumerate().any(names_party)
}

impl Summaries {
    /// Leaves out the opening balances before the first of the dated `rows`, or after the last one if the newest is first.
    pub(super) fn find_opening(&mut self, rows: &[DatedRow], names: &[&str]) {
        let payments: Vec<&DatedRow> =
            rows.iter().filter(|row| !row.cells.iter().any(|it| is_balance(it))).collect();
        // In a table of balances, these are the records.
        if payments.is_empty() && rows.len() > 1 {
            return;
        }
        let leading = rows.iter().take_while(|row| label(row).is_some()).count();
        let trailing = rows.iter().rev().take_while(|row| label(row).is_some()).count();
        for (at, row) in rows.iter().enumerate() {
            let Some(label) = label(row) else { continue };
            if self.footer.contains(&row.hash) || figures(row, names, false).is_empty() {
                continue;
            }
            let is_at_edge = at < leading || at + trailing >= rows.len();
            if is_at_edge && !may_be_payment(row, label, names, &payments) {
                self.footer.push(row.hash);
                let date = self.date_column.and_then(|place| row.cells.get(place));
                self.is_day_first =
                    self.is_day_first.or(date.and_then(|it| is_day_first(it.as_bytes())));
            } else {
                self.stored_balances.push(row.line);
            }
        }
    }
}
