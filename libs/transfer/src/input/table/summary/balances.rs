//! Recognises balances that have a date, like the payments around them. Only the first and the last rows of a table are searched.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{BALANCES, QUALIFIERS, Summaries, is_in, words};
use crate::input::table::header::ROWS_COMPARED;
use crate::input::table::number::{self, Decimal};
use crate::input::table::rows::{Fields, Row, Sample, Splitter, TextRow};
use crate::input::table::survey::Shape;
use crate::input::table::values::{begins_with_date, is_month};

/// Words for the balance at the end of a period.
const CLOSING: &str = "closing ending end final finale neuer nouveau total carried atual akhir końcowe konečný utgående \
    endsaldo schlusssaldo eindsaldo endbestand";
/// Words for the balance of each day.
const DAILY: &str = "dia día day daily tagessaldo";
/// Other words in the label of a balance.
const FILLERS: &str = "as of on at per am vom au al em do del de z b c f statement ledger ancien précédent awal początkowe počáteční ingående przeniesienia";
/// Parts of labels that lack a word for a balance.
const CARRIED: [&str; 7] = [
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
    place: usize,
    label: String,
}

/// A row with a date.
pub struct DatedRow {
    pub line: u64,
    pub hash: u64,
    pub cells: Vec<String>,
}

pub fn has_word(text: &str, list: &str) -> bool {
    words(text).any(|it| is_in(&[list], &it))
}

/// Whether a text names a balance and nothing else. `Balance transfer` is a payment.
pub fn is_balance(text: &str) -> bool {
    let belongs = |word: String| {
        is_in(&[BALANCES, QUALIFIERS, CLOSING, DAILY, FILLERS], &word)
            || is_month(&word)
            || word.parse::<u32>().is_ok()
    };
    (has_word(text, BALANCES) && !text.eq_ignore_ascii_case("balance") && words(text).all(belongs))
        || text == "S A L D O"
}

/// Whether a text names a balance, if its row has no amount. `Balance inquiry` is an event.
fn may_be_balance(text: &str) -> bool {
    let text = text.to_lowercase();
    is_balance(&Vec::from_iter(words(&text).take(2)).join(" "))
        || CARRIED.iter().any(|it| text.contains(it))
        || text.split(' ').any(|it| matches!(it, "b/f" | "c/f"))
}

pub fn figure(cell: &str) -> Option<f64> {
    let amount = number::amount(cell).number;
    number::any(&amount, Decimal::Point)
        .or_else(|| number::any(&amount, Decimal::Comma))?
        .parse()
        .ok()
}

impl DailyBalance {
    /// Looks for the label in the `first` rows. A table of balances alone keeps them.
    pub fn find(first: &[TextRow]) -> Option<Self> {
        let mut cells = first.iter().flat_map(|row| row.cells.iter().enumerate());
        let (place, label) = cells.find(|(_, it)| has_word(it, DAILY) && is_balance(it))?;
        let has_payments = first.iter().any(|row| !row.cells.iter().any(|it| is_balance(it)));
        has_payments.then(|| DailyBalance { place, label: label.clone() })
    }

    pub fn is_in(&self, row: &Fields) -> bool {
        row.get(self.place).is_some_and(|it| it.trim_ascii() == self.label.as_bytes())
    }
}

impl Summaries {
    /// Finds the dated balances of a table that begins with `rows`, and ends with `last`.
    pub fn find_balances(&mut self, last: &[Row<'_>], rows: Sample<'_>, table: &Shape<'_>) {
        let Some(date) = self.date_column else { return };
        let mut splitter = Splitter::new(table.dialect);
        let first = rows.rows(table.dialect).take(ROWS_COMPARED);
        let mut dated: Vec<DatedRow> = Vec::new();
        for row in first.chain(last.iter().copied()) {
            let is_new = dated.last().is_none_or(|it| it.line < row.line);
            if !is_new
                || row.mistake.is_some()
                || self.is_footer(row.text)
                || splitter.split(row.text).is_err()
            {
                continue;
            }
            let cells = splitter.fields.texts();
            if cells.get(date).is_some_and(|it| it.contains(|it: char| it.is_ascii_digit())) {
                dated.push(DatedRow { line: row.line, hash: xxh3_64(row.text), cells });
            }
        }
        let names: Vec<&str> =
            table.names.iter().map(|it| it.as_deref().unwrap_or_default()).collect();
        self.footer.extend(by_row_type(&dated));
        self.footer.extend(match names.iter().any(|it| names_balance(it)) {
            true => in_own_column(&dated, &names),
            false => among_amounts(&dated),
        });
        self.find_opening(&dated, &names);
    }
}

/// The hashes of the rows whose type marks them, as Swedbank does in each of its languages. The second column has 10 for the opening
/// balance, 20 for a payment, 82 for a turnover and 86 for the closing balance.
fn by_row_type(rows: &[DatedRow]) -> Vec<u64> {
    let types: Vec<&str> =
        rows.iter().map(|row| row.cells.get(1).map_or("", String::as_str)).collect();
    if !matches!(types[..], ["10", .., "82", "86"])
        || !types.iter().all(|it| ["10", "20", "82", "86"].contains(it))
    {
        return Vec::new();
    }
    rows.iter().zip(types).filter(|(_, kind)| *kind != "20").map(|(row, _)| row.hash).collect()
}

pub fn names_balance(name: &str) -> bool {
    words(name).any(|word| word == "bal" || BALANCES.split(' ').any(|it| word.ends_with(it)))
}

/// The hashes of the rows that name a balance, and have no amount outside of its column.
fn in_own_column(rows: &[DatedRow], names: &[&str]) -> Vec<u64> {
    let is_amount = |(name, cell): (&&str, &String)| match figure(cell) {
        _ if names_balance(name) || begins_with_date(cell) => false,
        Some(figure) => {
            figure != 0.0 && (!number::names_code(name) || cell.contains(['.', ',', '-']))
        }
        None => number::names_amount(name) && cell.contains(|it: char| it.is_ascii_digit()),
    };
    let has_amount = |row: &DatedRow| names.iter().zip(&row.cells).any(is_amount);
    // In a table without amounts, the balances are the records.
    if !names.iter().any(|it| number::names_money(it) && !names_balance(it))
        && !rows.iter().any(has_amount)
    {
        return Vec::new();
    }
    let balances =
        rows.iter().filter(|row| !has_amount(row) && row.cells.iter().any(|it| may_be_balance(it)));
    balances.map(|row| row.hash).collect()
}

/// The hashes of the balances at both ends, if one of them closes the period. `opening.rs` decides about an opening balance alone.
fn among_amounts(rows: &[DatedRow]) -> Vec<u64> {
    let mut hashes = Vec::new();
    let mut has_closing = false;
    for (at, row) in
        rows.iter().enumerate().filter(|(at, _)| *at < EDGE_ROWS || at + EDGE_ROWS >= rows.len())
    {
        if let Some(label) = row.cells.iter().find(|it| is_balance(it)) {
            let follows_opening = at + 1 == rows.len() && hashes == [rows[0].hash] && at > 1;
            has_closing |= has_word(label, CLOSING) || has_word(label, DAILY) || follows_opening;
            hashes.push(row.hash);
        }
    }
    let has_only_balances =
        rows.len() > EDGE_ROWS && rows.iter().all(|row| row.cells.iter().any(|it| is_balance(it)));
    if has_closing && !has_only_balances { hashes } else { Vec::new() }
}
