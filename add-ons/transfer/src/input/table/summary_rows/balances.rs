//! Recognises balances that have a date, like the payments around them. A label alone never suffices: the position
//! of the row or of its figure, or arithmetic, has to confirm it. Only the first and the last rows of a table are searched.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::opening_balance::names_party;
use super::{
    BALANCE_WORDS, QUALIFIER_WORDS, SummaryRows, is_in_word_lists, is_same_amount, lowercase_words,
};
use crate::input::table::header::SAMPLE_ROW_COUNT;
use crate::input::table::number::{self, DecimalSeparator};
use crate::input::table::rows::{RawRow, RowFields, RowSplitter, TableSample, TextRow};
use crate::input::table::survey::TableShape;
use crate::input::table::values::{begins_with_date, is_month};

/// Words for the balance at the end of a period. A `Final balance` can also be the rest of a bill.
const CLOSING_WORDS: &str = "closing ending end neuer nouveau carried atual akhir końcowe konečný utgående \
    endsaldo schlusssaldo eindsaldo endbestand";
/// Words for the balance of each day.
const DAILY_WORDS: &str = "dia día day daily tagessaldo";
/// Other words in the label of a balance.
const FILLER_WORDS: &str = "total as of on at per am vom au al em do del de z b c f statement ledger ancien précédent awal początkowe počáteční ingående przeniesienia";
/// Parts of labels that lack a word for a balance.
const CARRY_OVER_LABELS: [&str; 7] = [
    "brought forward",
    "carried forward",
    "opening bal",
    "closing bal",
    "übertrag",
    "繰越",
    "承前",
];
/// So many rows at each end of a table can have a balance among the amounts.
const EDGE_ROWS: usize = 2;

/// The label of the rows that end each day.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DailyBalance {
    /// The index of the column that has the label.
    place: usize,
    label: String,
}

/// A row with a date.
pub struct DatedRow {
    pub line: u64,
    /// The hash of the row's text. A row whose hash is in `SummaryRows::excluded_row_hashes` is left out of the import.
    pub hash: u64,
    pub cells: Vec<String>,
}

pub fn has_word_of_list(text: &str, list: &str) -> bool {
    lowercase_words(text).any(|it| is_in_word_lists(&[list], &it))
}

/// Whether a text names a balance and nothing else. `Balance transfer` is a payment.
pub fn is_balance_label(text: &str) -> bool {
    let is_label_word = |word: String| {
        is_in_word_lists(
            &[BALANCE_WORDS, QUALIFIER_WORDS, CLOSING_WORDS, DAILY_WORDS, FILLER_WORDS],
            &word,
        ) || is_month(&word)
            || word.parse::<u32>().is_ok()
    };
    (has_word_of_list(text, BALANCE_WORDS)
        && !text.eq_ignore_ascii_case("balance")
        && lowercase_words(text).all(is_label_word))
        || text == "S A L D O"
}

/// Whether a text names a balance, if its row has no amount. `Balance inquiry` is an event.
fn may_be_balance(text: &str) -> bool {
    let text = text.to_lowercase();
    is_balance_label(&Vec::from_iter(lowercase_words(&text).take(2)).join(" "))
        || CARRY_OVER_LABELS.iter().any(|it| text.contains(it))
        || text.split(' ').any(|it| matches!(it, "b/f" | "c/f"))
}

pub fn parse_number(cell: &str) -> Option<f64> {
    let amount = number::strip_accounting_notation(cell).number;
    number::parse_any_notation(&amount, DecimalSeparator::Point)
        .or_else(|| number::parse_any_notation(&amount, DecimalSeparator::Comma))?
        .parse()
        .ok()
}

pub fn balance_label(cells: &[String]) -> Option<&String> {
    cells.iter().find(|it| is_balance_label(it))
}

/// Whether a table lists balances, which are then its records.
pub fn has_only_balances(table: &[&[String]]) -> bool {
    table.iter().all(|row| balance_label(row).is_some() && !names_party(row, table))
}

/// The sums of money in a row, with the indexes of their columns.
fn figures(cells: &[String], names: &[&str]) -> impl Iterator<Item = (usize, f64)> {
    let is_money = |(_, (cell, name)): &(usize, (&String, &&str))| {
        (number::is_amount_field_name(name) || cell.contains(['.', ','])) && !begins_with_date(cell)
    };
    let cells = cells.iter().zip(names).enumerate().filter(is_money);
    cells.filter_map(|(column_index, (cell, _))| Some((column_index, parse_number(cell)?)))
}

/// Whether the figures of the first and the last row differ by the payments between them. These can have one column, or two
/// for debits and credits.
fn ends_differ_by_payments(rows: &[&[String]], names: &[&str]) -> bool {
    let [first, payments @ .., last] = rows else { return false };
    let mut sums = BTreeMap::<usize, f64>::new();
    for (column_index, figure) in payments.iter().flat_map(|row| figures(row, names)) {
        *sums.entry(column_index).or_default() += figure;
    }
    let sums: Vec<f64> = sums.into_values().chain([0.0]).collect();
    let is_net_sum = |difference: f64| {
        let mut pairs =
            sums.iter().flat_map(|one| sums.iter().map(move |other| one.abs() - other.abs()));
        (payments.is_empty() || difference != 0.0)
            && pairs.any(|net| is_same_amount(net, difference))
    };
    figures(first, names)
        .any(|(_, one)| figures(last, names).any(|(_, other)| is_net_sum(one - other)))
}

impl DailyBalance {
    /// Looks for the label in the `first_rows`. A table of balances alone keeps them.
    pub fn find(first_rows: &[TextRow], date_column: usize, names: &[&str]) -> Option<Self> {
        let rows: Vec<&[String]> = first_rows.iter().map(|row| &row.cells[..]).collect();
        let mut cells = rows.iter().flat_map(|row| row.iter().enumerate());
        let (place, label) =
            cells.find(|(_, it)| has_word_of_list(it, DAILY_WORDS) && is_balance_label(it))?;
        rows.iter().find(|row| balance_label(row).is_none())?;
        let labelled: Vec<usize> =
            (0..rows.len()).filter(|it| rows[*it].get(place) == Some(label)).collect();

        let adds_up = labelled.windows(2).any(|it| it[1] > it[0] + 1)
            && labelled.windows(2).all(|it| ends_differ_by_payments(&rows[it[0]..=it[1]], names));
        let is_in_position = |row_index: &usize| {
            let row = rows[*row_index];
            let has_same_date = |other: Option<usize>| {
                other
                    .and_then(|it| rows.get(it))
                    .is_some_and(|it| it.get(date_column) == row.get(date_column))
            };
            // The newest day can be first, so the balance is at either end of its day.
            let ends_day =
                has_same_date(row_index.checked_sub(1)) != has_same_date(Some(row_index + 1));
            let is_in_balance_column = figures(row, names)
                .all(|(it, figure)| figure == 0.0 || is_balance_column_name(names[it]));
            figures(row, names).next().is_some()
                && (is_in_balance_column || (ends_day && !names_party(row, &rows)))
        };
        (adds_up || labelled.iter().all(is_in_position))
            .then(|| DailyBalance { place, label: label.clone() })
    }

    pub fn matches_row(&self, row: &RowFields) -> bool {
        row.get(self.place).is_some_and(|it| it.trim_ascii() == self.label.as_bytes())
    }
}

impl SummaryRows {
    /// Finds the dated balances of a table that begins with `rows`, and ends with `last_rows`.
    pub fn find_balances(
        &mut self,
        last_rows: &[RawRow<'_>],
        rows: TableSample<'_>,
        table: &TableShape<'_>,
    ) {
        let Some(date_column) = self.date_column else { return };
        let mut splitter = RowSplitter::new(table.dialect);
        let first = rows.rows(table.dialect).take(SAMPLE_ROW_COUNT);
        let mut dated: Vec<DatedRow> = Vec::new();
        for row in first.chain(last_rows.iter().copied()) {
            let is_new = dated.last().is_none_or(|it| it.line < row.line);
            if !is_new
                || row.quote_error.is_some()
                || self.is_footer(row.text)
                || splitter.split(row.text).is_err()
            {
                continue;
            }
            let cells = splitter.fields.texts();
            if cells.get(date_column).is_some_and(|it| it.contains(|it: char| it.is_ascii_digit()))
            {
                dated.push(DatedRow { line: row.line, hash: xxh3_64(row.text), cells });
            }
        }
        let names = table.column_names();
        self.excluded_row_hashes.extend(balances_by_row_type(&dated));
        self.excluded_row_hashes.extend(match names.iter().any(|it| is_balance_column_name(it)) {
            true => balances_in_own_column(&dated, &names),
            false => [
                balances_among_amounts(&dated, &names),
                balances_of_joined_statements(&dated, &names),
            ]
            .concat(),
        });
        self.exclude_opening_balances(&dated, &names);
        let is_doubtful = |row: &&DatedRow| {
            !self.excluded_row_hashes.contains(&row.hash)
                && balance_label(&row.cells).is_some_and(|label| {
                    self.daily_balance.as_ref().is_none_or(|it| it.label != *label)
                })
                && figures(&row.cells, &names).next().is_some()
        };
        if !has_only_balances(&Vec::from_iter(dated.iter().map(|row| &row.cells[..]))) {
            self.stored_balances = dated.iter().filter(is_doubtful).map(|row| row.line).collect();
        }
    }
}

/// The hashes of the rows whose type marks them, as Swedbank does in each of its languages. The second column has 10 for the opening
/// balance, 20 for a payment, 82 for a turnover and 86 for the closing balance.
fn balances_by_row_type(rows: &[DatedRow]) -> Vec<u64> {
    let types: Vec<&str> =
        rows.iter().map(|row| row.cells.get(1).map_or("", String::as_str)).collect();
    if !matches!(types[..], ["10", .., "82", "86"])
        || !types.iter().all(|it| ["10", "20", "82", "86"].contains(it))
    {
        return Vec::new();
    }
    rows.iter().zip(types).filter(|(_, kind)| *kind != "20").map(|(row, _)| row.hash).collect()
}

pub fn is_balance_column_name(name: &str) -> bool {
    lowercase_words(name)
        .any(|word| word == "bal" || BALANCE_WORDS.split(' ').any(|it| word.ends_with(it)))
}

/// The hashes of the rows that name a balance, and have no amount outside of its column.
fn balances_in_own_column(rows: &[DatedRow], names: &[&str]) -> Vec<u64> {
    let is_amount = |(name, cell): (&&str, &String)| match parse_number(cell) {
        _ if is_balance_column_name(name) || begins_with_date(cell) => false,
        Some(cell_number) => {
            cell_number != 0.0
                && (!number::is_code_field_name(name) || cell.contains(['.', ',', '-']))
        }
        None => number::is_amount_field_name(name) && cell.contains(|it: char| it.is_ascii_digit()),
    };
    let has_amount = |row: &DatedRow| names.iter().zip(&row.cells).any(is_amount);
    // In a table without amounts, the balances are the records.
    if !names.iter().any(|it| number::is_money_field_name(it) && !is_balance_column_name(it))
        && !rows.iter().any(has_amount)
    {
        return Vec::new();
    }
    let balances =
        rows.iter().filter(|row| !has_amount(row) && row.cells.iter().any(|it| may_be_balance(it)));
    balances.map(|row| row.hash).collect()
}

/// The hashes of the balances anywhere in a table that enclose payments, have different labels, and differ by these payments.
fn balances_of_joined_statements(rows: &[DatedRow], names: &[&str]) -> Vec<u64> {
    let table: Vec<&[String]> = rows.iter().map(|row| &row.cells[..]).collect();
    let labelled: Vec<usize> =
        (0..rows.len()).filter(|it| balance_label(table[*it]).is_some()).collect();
    let is_statement = |ends: &&[usize]| {
        ends[1] > ends[0] + 1
            && balance_label(table[ends[0]]) != balance_label(table[ends[1]])
            && ends_differ_by_payments(&table[ends[0]..=ends[1]], names)
    };
    labelled.windows(2).filter(is_statement).flatten().map(|it| rows[*it].hash).collect()
}

/// The hashes of the balances at both ends, if one of them closes the period. `opening_balance.rs` decides about an opening balance alone.
fn balances_among_amounts(rows: &[DatedRow], names: &[&str]) -> Vec<u64> {
    let table: Vec<&[String]> = rows.iter().map(|row| &row.cells[..]).collect();
    let is_labelled = |row: &&DatedRow| balance_label(&row.cells).is_some();
    let may_be_balance = |row: &&DatedRow| is_labelled(row) && !names_party(&row.cells, &table);
    let leading: Vec<&DatedRow> = rows.iter().take(EDGE_ROWS).take_while(may_be_balance).collect();
    let trailing: Vec<&DatedRow> =
        rows.iter().rev().take(EDGE_ROWS).take_while(may_be_balance).collect();
    let has_amounts = table.iter().any(|row| figures(row, names).next().is_some());
    if !has_amounts || (rows.len() > EDGE_ROWS && has_only_balances(&table)) {
        return Vec::new();
    }

    let mut balances: Vec<&DatedRow> = leading.iter().chain(&trailing).copied().collect();
    let mut labels = balances.iter().filter_map(|row| balance_label(&row.cells));
    let encloses_payments = rows.len() > EDGE_ROWS
        && leading
            .first()
            .zip(trailing.first())
            .is_some_and(|(first, last)| balance_label(&first.cells) != balance_label(&last.cells));
    if !encloses_payments
        && !labels
            .any(|it| has_word_of_list(it, CLOSING_WORDS) || has_word_of_list(it, DAILY_WORDS))
    {
        balances.clear();
    }
    if let [first, _, .., last] = rows
        && is_labelled(&first)
        && is_labelled(&last)
        && ends_differ_by_payments(&table, names)
    {
        balances.extend([first, last]);
    }
    balances.iter().map(|row| row.hash).collect()
}
