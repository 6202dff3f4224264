//! Finds the account that the lines above the header of a statement name.

use crate::input::table::number;
use crate::input::table::rows::{Dialect, TableSample, TextRow};
use crate::input::table::values::{begins_with_date, is_data_value, is_month};

/// Words in the label of an account.
const ACCOUNT_WORDS: &str = "account card iban konto kontonummer compte cuenta conto rekening";
/// A statement shows at least so many digits of a card.
const NUMBER_DIGITS_MIN: usize = 4;
/// Shorter words, such as `No.` or `in`, do not change what a label names.
const LABEL_WORD_LETTERS_MIN: usize = 3;

/// Whether a text announces an account or its number. `Account summary` and `Card statement` do not.
fn is_label(text: &str) -> bool {
    let last_word = text
        .split(|it: char| !it.is_alphabetic())
        .rfind(|it| it.chars().count() >= LABEL_WORD_LETTERS_MIN && *it != "ending")
        .unwrap_or_default();
    number::has_word(text, ACCOUNT_WORDS)
        && !number::has_word(text, "balance")
        && (number::has_word(last_word, ACCOUNT_WORDS) || number::is_code_field_name(last_word))
}

/// Whether a word belongs to a period or a balance, which change with each statement.
fn is_changing(word: &str) -> bool {
    let word = word.trim_matches(['(', ')', ',', '.']);
    let has_year =
        word.split(['/', '-', '.']).any(|it| it.len() == "2026".len() && it.starts_with("20"));
    let figure = number::strip_accounting_notation(word).number;
    is_month(word)
        || begins_with_date(word)
        || (has_year && word.len() <= "2026-03".len())
        || number::parse_cents(&figure).is_some()
}

/// The words of a text that can be the number of an account.
fn numbers_in(text: &str) -> impl Iterator<Item = &str> {
    let has_digits =
        |word: &&str| word.bytes().filter(u8::is_ascii_digit).count() >= NUMBER_DIGITS_MIN;
    text.split(' ').filter(has_digits).filter(|it| !is_changing(it))
}

/// The number that directly follows a label in a title such as `Statement for account 1234 5678 from March`.
fn number_in_title(title: &str) -> Vec<&str> {
    let words = Vec::from_iter(title.split_whitespace());
    let has_digit = |word: &&str| word.contains(|it: char| it.is_ascii_digit());
    let follows_label = |at: &usize| has_digit(&words[*at]) && is_label(&words[..*at].join(" "));
    let Some(start) = (1..words.len()).find(follows_label) else { return Vec::new() };
    let groups = words[start..].iter().copied().take_while(|it| has_digit(it) && !is_changing(it));
    let groups = Vec::from_iter(groups);
    let digit_count = groups.concat().bytes().filter(u8::is_ascii_digit).count();
    if digit_count >= NUMBER_DIGITS_MIN { groups } else { Vec::new() }
}

/// Whether a row is the header of a small table, such as `Account name,Account number`.
fn is_header(row: &TextRow) -> bool {
    let label_count = row.cells.iter().filter(|it| number::has_word(it, ACCOUNT_WORDS)).count();
    (row.nonempty_count() > 2 || label_count > 1) && !row.cells.iter().any(|it| is_data_value(it))
}

/// The account in a row such as `Account:,Checking` or `Card ending in 1234`.
fn account_in(row: &TextRow) -> Vec<&str> {
    let mut parts = row
        .cells
        .iter()
        .flat_map(|it| it.splitn(2, ':'))
        .map(str::trim)
        .filter(|it| !it.is_empty());
    let Some(label) = parts.next() else { return Vec::new() };
    let mut account = number_in_title(label);
    if account.is_empty() && is_label(label) && !number::has_word(label, "statement") {
        let value = parts.next().unwrap_or_default();
        match value.split(' ').any(is_changing) {
            true => account.extend(numbers_in(value)),
            false => account.extend(Some(value).filter(|it| !it.is_empty())),
        }
    }
    account
}

/// The names and numbers of the account in the rows `above` the header.
pub fn find_account(above: TableSample<'_>, dialect: Dialect, header_line: u64) -> Option<String> {
    let rows: Vec<TextRow> =
        above.text_rows(dialect).take_while(|row| row.line < header_line).collect();
    let mut account = Vec::new();
    for (row_index, row) in rows.iter().enumerate() {
        if !is_header(row) {
            account.extend(account_in(row));
        } else if let Some(values) = rows.get(row_index + 1) {
            let labelled = row.cells.iter().zip(&values.cells).filter(|(name, _)| is_label(name));
            account.extend(labelled.flat_map(|(_, value)| numbers_in(value)));
        }
    }
    (!account.is_empty()).then(|| account.join(" "))
}
