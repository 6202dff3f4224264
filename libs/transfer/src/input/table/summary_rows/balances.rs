//! Recognises balances that have a date, like the payments around them. Only the first and the last rows of a table are searched.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{BALANCE_WORDS, QUALIFIER_WORDS, SummaryRows, is_in_word_lists, lowercase_words};
use crate::input::table::header::SAMPLE_ROW_COUNT;
use crate::input::table::number::{self, DecimalSeparator};
use crate::input::table::rows::{RawRow, RowFields, RowSplitter, TableSample, TextRow};
use crate::input::table::survey::TableShape;
use crate::input::table::values::{begins_with_date, is_month};

/// Words for the balance at the end of a period.
const CLOSING_WORDS: &str = "closing ending end final finale neuer nouveau total carried atual akhir końcowe konečný utgående \
    endsaldo schlusssaldo eindsaldo endbestand";
/// Words for the balance of each day.
const DAILY_WORDS: &str = "dia día day daily tagessaldo";
/// Other words in the label of a balance.
const FILLER_WORDS: &str = "as of on at per am vom au al em do del de z b c f statement ledger ancien précédent awal początkowe počáteční ingående przeniesienia";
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
    /// The hash of the row's text. A row whose hash is in `SummaryRows::footer` is left out of the import.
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

impl DailyBalance {
    /// Looks for the label in the `first_rows` rows. A table of balances alone keeps them.
    pub fn find(first_rows: &[TextRow]) -> Option<Self> {
        let mut cells = first_rows.iter().flat_map(|row| row.cells.iter().enumerate());
        let (column_index, label) =
            cells.find(|(_, it)| has_word_of_list(it, DAILY_WORDS) && is_balance_label(it))?;
        let has_payments =
            first_rows.iter().any(|row| !row.cells.iter().any(|it| is_balance_label(it)));
        has_payments.then(|| DailyBalance { place: column_index, label: label.clone() })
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
        let names: Vec<&str> =
            table.names.iter().map(|it| it.as_deref().unwrap_or_default()).collect();
        self.footer.extend(balances_by_row_type(&dated));
        self.footer.extend(match names.iter().any(|it| is_balance_column_name(it)) {
            true => balances_in_own_column(&dated, &names),
            false => balances_among_amounts(&dated),
        });
        self.find_opening_balances(&dated, &names);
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

/// The hashes of the balances at both ends, if one of them closes the period. `opening_balance.rs` decides about an opening balance alone.
fn balances_among_amounts(rows: &[DatedRow]) -> Vec<u64> {
    let mut hashes = Vec::new();
    let mut has_closing = false;
    for (row_index, row) in rows
        .iter()
        .enumerate()
        .filter(|(row_index, _)| *row_index < EDGE_ROWS || row_index + EDGE_ROWS >= rows.len())
    {
        if let Some(label) = row.cells.iter().find(|it| is_balance_label(it)) {
            let follows_opening =
                row_index + 1 == rows.len() && hashes == [rows[0].hash] && row_index > 1;
            has_closing |= has_word_of_list(label, CLOSING_WORDS)
                || has_word_of_list(label, DAILY_WORDS)
                || follows_opening;
            hashes.push(row.hash);
        }
    }
    let has_only_balances = rows.len() > EDGE_ROWS
        && rows.iter().all(|row| row.cells.iter().any(|it| is_balance_label(it)));
    if has_closing && !has_only_balances { hashes } else { Vec::new() }
}
