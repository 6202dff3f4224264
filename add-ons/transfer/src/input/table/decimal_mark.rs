//! Determines the character before the decimals of each column. Its own numbers decide first, then those of the other columns,
//! the earlier files of the collection, the balances above the table, and the name of the column.

use blockdb::{Error, Result};

use super::inference::CandidateColumn;
use super::number;
use super::number::DecimalSeparator::{self, Comma, Point};
use super::options::TableOptions;
use super::rows::{Dialect, FieldNotation};
use super::type_evidence::CENT_DIGITS;
use super::types::ColumnType;
use super::values::has_day_first_word;
use crate::ambiguity::{AmbiguityChoice, ImportSetting};

/// Names of sums of money in languages that write points between thousands.
const DECIMAL_COMMA_MONEY_NAMES: &str =
    "betrag umsatz soll haben saldo importe monto importo bedrag belopp beløp beløb tutar";

/// What the numbers of one column show.
#[derive(Clone, Copy, PartialEq)]
enum DecimalVerdict<'e> {
    /// The character makes no difference.
    Irrelevant,
    Proven(DecimalSeparator),
    /// A value such as `1,234` has decimals or thousands.
    Ambiguous(&'e str),
    /// A value such as `3,5` has decimals, or is a list.
    MayBeList(&'e str),
}

fn decimal_verdict<'e>(column: &CandidateColumn<'e>, dialect: Dialect) -> DecimalVerdict<'e> {
    let evidence = column.evidence;
    let fits = |decimal: DecimalSeparator| {
        evidence.number_stats(decimal).count >= evidence.number_stats(decimal.other_mark()).count
            && column.may_be_numbers(decimal)
    };
    let unambiguous_example = |decimal| {
        evidence.number_stats(decimal).unambiguous_example.as_ref().filter(|_| fits(decimal))
    };
    match (unambiguous_example(Point), unambiguous_example(Comma), &evidence.ambiguous_example) {
        (Some(_), None, _) => DecimalVerdict::Proven(Point),
        (None, Some(example), _) => {
            let has_two_decimals =
                evidence.number_stats(Comma).fixed_decimals() == Some(CENT_DIGITS);
            let is_plural = column.name.ends_with('s');
            let may_be_list = match dialect.separator {
                b',' => true,
                // Spreadsheets choose a semicolon because their decimal mark is a comma.
                b';' => has_two_decimals && is_plural,
                _ => has_two_decimals || is_plural,
            };
            match !may_be_list || evidence.has_evident_cents || column.has_amounts(Comma) {
                true => DecimalVerdict::Proven(Comma),
                false => DecimalVerdict::MayBeList(&example.text),
            }
        }
        (None, None, Some(example)) if fits(Point) || fits(Comma) => {
            DecimalVerdict::Ambiguous(&example.text)
        }
        _ => DecimalVerdict::Irrelevant,
    }
}

/// Whether a table shows a sign that a point before three digits separates thousands, as in `45.990`.
fn may_have_thousands(column: &CandidateColumn<'_>, table: &[CandidateColumn<'_>]) -> bool {
    // A program that writes the zero of 45.990 would also write 990 with three decimals.
    let is_uneven =
        column.evidence.has_whole_number && column.evidence.number_stats(Point).has_trailing_zero;
    is_uneven
        || number::is_money_field_name(column.name)
        || table.iter().any(|it| has_day_first_word(it.name))
}

/// The decimal mark of each column. Returns an ambiguity error if numbers can be read in two ways.
pub fn find_decimal_marks(
    columns: &[CandidateColumn<'_>],
    dialect: Dialect,
    preamble_decimal: Option<DecimalSeparator>,
    options: &TableOptions,
) -> Result<Vec<DecimalSeparator>> {
    // PostgreSQL and MySQL always write a point.
    if let Some(decimal) =
        options.decimal.or((dialect.notation == FieldNotation::PostgresText).then_some(Point))
    {
        return Ok(vec![decimal; columns.len()]);
    }
    let verdicts: Vec<DecimalVerdict<'_>> =
        columns.iter().map(|it| decimal_verdict(it, dialect)).collect();
    let has_point = verdicts.contains(&DecimalVerdict::Proven(Point));
    let has_comma = verdicts.contains(&DecimalVerdict::Proven(Comma));
    let remembered = options.remembered.decimal;
    let table_decimal = match (has_point, has_comma) {
        (true, false) => Some(Point),
        (false, true) => Some(Comma),
        (true, true) => None,
        (false, false) => remembered.or(preamble_decimal),
    };
    let proves_point = |(column, verdict): (&CandidateColumn<'_>, &DecimalVerdict<'_>)| {
        *verdict == DecimalVerdict::Proven(Point) && column.has_amounts(Point)
    };
    let amounts_have_point = remembered.or(preamble_decimal) == Some(Point)
        || columns.iter().zip(&verdicts).any(proves_point);
    let decide = |(column, verdict): (&CandidateColumn<'_>, DecimalVerdict<'_>)| match verdict {
        DecimalVerdict::Irrelevant => Ok(table_decimal.unwrap_or(Point)),
        DecimalVerdict::Proven(decimal) => Ok(decimal),
        DecimalVerdict::MayBeList(value) => {
            table_decimal.ok_or_else(|| ambiguous_number_error(column, value, false, options))
        }
        DecimalVerdict::Ambiguous(value) => {
            let is_bare_point = value.contains('.') && column.evidence.currencies.is_empty();
            match table_decimal {
                // Rates are often written with a point, even next to amounts with a comma.
                Some(Comma) if is_bare_point && !column.has_amounts(Comma) => None,
                // The points of versions and rates say nothing about sums of money.
                Some(Point)
                    if is_bare_point
                        && number::is_money_field_name(column.name)
                        && !amounts_have_point =>
                {
                    None
                }
                // Programs write a point between commas, but a spreadsheet writes €1.200 as it is shown.
                None if is_bare_point && dialect.separator == b',' && !has_comma => {
                    (!may_have_thousands(column, columns)).then_some(Point)
                }
                // Sums of money do not have three decimals, but prices and quantities can.
                None if !has_comma
                    && value.contains(',')
                    && dialect.separator == b','
                    && number::is_money_field_name(column.name) =>
                {
                    Some(Point)
                }
                None if !has_point
                    && value.contains('.')
                    && number::has_word(column.name, DECIMAL_COMMA_MONEY_NAMES) =>
                {
                    Some(Comma)
                }
                table_decimal => table_decimal,
            }
            .ok_or_else(|| ambiguous_number_error(column, value, true, options))
        }
    };
    columns.iter().zip(verdicts).map(decide).collect()
}

fn ambiguous_number_error(
    column: &CandidateColumn<'_>,
    value: &str,
    offers_thousands: bool,
    options: &TableOptions,
) -> Error {
    let name = column.name;
    let value_mark = if value.contains(',') { Comma } else { Point };
    let make_choice = |number: String, decimal| {
        AmbiguityChoice::new(format!("it means {number}"), [ImportSetting::Decimal(decimal)])
    };
    let mut choices = vec![make_choice(value.replace(',', "."), value_mark)];
    if offers_thousands {
        choices.insert(0, make_choice(value.replace(['.', ','], ""), value_mark.other_mark()));
    }
    choices.push(AmbiguityChoice::new(
        "it is a text",
        [ImportSetting::Type(name.to_owned(), ColumnType::Text)],
    ));
    options.doubts.record_and_make_error(
        format!("{value:?} in the column {name:?} can be read in several ways"),
        choices,
    )
}
