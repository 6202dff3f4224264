//! Statements whose rows do not have the length of their header. A single such row is broken, but many are a habit of the bank.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::number;
use super::rows::{Dialect, Sample, Splitter, TextRow};
use super::summary::begins_like_summary;
use super::values::{begins_with_date, is_value};

/// The numbers of fields that a row can have, in a table with these `columns` whose header has `width` fields.
pub fn lengths(
    first: &[TextRow],
    dialect: Dialect,
    columns: usize,
    width: usize,
) -> RangeInclusive<usize> {
    if first.iter().all(|row| (columns..=width).contains(&row.cells.len())) {
        return columns..=width;
    }
    let is_record = |row: &&TextRow| {
        row.cells.len() > 2
            && row.cells.len() * 3 > columns
            && row.cells.iter().any(|it| begins_with_date(it))
    };
    let records: Vec<&TextRow> = first
        .iter()
        .filter(is_record)
        .filter(|row| row.cells.iter().filter(|it| is_value(it)).count() > 1)
        .collect();
    let lengths = || records.iter().map(|row| row.cells.len());

    // If a field in the middle is missing or added, texts and numbers change their columns.
    let is_aligned = |row: &&TextRow| {
        row.cells.iter().take(columns).enumerate().filter(|(_, cell)| !cell.is_empty()).all(
            |(place, cell)| {
                let whole = records.iter().filter(|it| (columns..=width).contains(&it.cells.len()));
                let mut others =
                    whole.map(|it| &it.cells[place]).filter(|it| !it.is_empty()).peekable();
                others.peek().is_none() || others.any(|it| is_value(it) == is_value(cell))
            },
        )
    };
    let is_last_sparse =
        records.iter().filter(|row| row.cells.last().is_some_and(String::is_empty)).count() * 2
            > records.len();
    let is_habit = |is_odd: &dyn Fn(usize) -> bool| {
        let odd: Vec<&TextRow> =
            records.iter().copied().filter(|row| is_odd(row.cells.len())).collect();
        odd.len() >= records.len().clamp(1, 2)
            && (odd.len() * 5 >= records.len()
                || odd.iter().all(|row| row.cells.len() + 1 == columns && is_last_sparse))
            && odd.iter().all(is_aligned)
    };
    let may_have_split_number = dialect.separator == b','
        && records
            .iter()
            .any(|row| row.cells.len() > width && row.cells.windows(2).any(is_split_number));
    let shortest = lengths().min().filter(|_| is_habit(&|length| length < columns));
    let longest =
        lengths().max().filter(|_| !may_have_split_number && is_habit(&|length| length > width));
    shortest.unwrap_or(columns)..=longest.unwrap_or(width)
}

/// Whether an unquoted separator seems to have moved values behind the named `columns`. This can happen if the header ends with a
/// separator, so that it has `width` fields, and the rows do not.
pub fn has_shifted_rows(first: &[TextRow], dialect: Dialect, columns: usize, width: usize) -> bool {
    let dated = || first.iter().filter(|row| row.cells.iter().any(|it| begins_with_date(it)));
    let usual = dated().filter(|row| row.cells.len() == columns).count();
    let (empty, filled): (Vec<&[String]>, Vec<&[String]>) = dated()
        .filter(|row| (columns + 1..=width).contains(&row.cells.len()))
        .map(|row| &row.cells[columns..])
        .partition(|rest| rest.iter().all(String::is_empty));
    if filled.is_empty() || usual < filled.len() || usual <= empty.len() {
        return false;
    }
    // Many rows with an additional text are a habit. An additional figure is more likely the last amount of its row.
    filled.iter().copied().flatten().any(|it| is_value(it))
        || *lengths(first, dialect, columns, columns).end() == columns
}

/// Whether two cells could be one number with a comma.
fn is_split_number(pair: &[String]) -> bool {
    let digits = pair[1].bytes().take_while(u8::is_ascii_digit).count();
    let joined = pair.join(",");
    let amount = number::amount(&joined);
    (1..=3).contains(&digits)
        && !pair[0].is_empty()
        && [number::Decimal::Point, number::Decimal::Comma]
            .into_iter()
            .any(|it| amount.read(it).is_some())
}

/// A row that only continues a text of the payment above it.
#[derive(Clone, Debug)]
pub struct Continuation {
    pub line: u64,
    pub place: usize,
    pub text: String,
}

/// The continuations by the line of their payment. `date` is the column of the dates.
pub fn continuations(
    rows: Sample<'_>,
    dialect: Dialect,
    date: usize,
    is_text: impl Fn(usize) -> bool,
) -> BTreeMap<u64, Vec<Continuation>> {
    let mut found = BTreeMap::<u64, Vec<Continuation>>::new();
    let mut splitter = Splitter::new(dialect);
    let mut payment = None;
    for row in rows.rows(dialect) {
        // A continuation begins with an empty field.
        if !row.text.starts_with(&[dialect.separator]) && !row.text.starts_with(b"\"\"") {
            payment = Some(row);
            continue;
        }
        let mut cells =
            |text| splitter.split(text).map(|()| splitter.fields.texts()).unwrap_or_default();
        let own = cells(row.text);
        let filled: Vec<usize> = (0..own.len()).filter(|at| !own[*at].is_empty()).collect();
        if let (&[place], Some(payment)) = (&filled[..], payment)
            && place != date
            && is_text(place)
            && !begins_like_summary(&own[place])
            && cells(payment.text).get(date).is_some_and(|it| begins_with_date(it))
        {
            found.entry(payment.line).or_default().push(Continuation {
                line: row.line,
                place,
                text: own[place].clone(),
            });
        } else {
            payment = Some(row);
        }
    }
    found
}
