//! Determines the character before the decimals of each column. Its own numbers decide first, then those of the other columns,
//! the earlier files of the collection, the balances above the table, and the name of the column.

use blockdb::{Error, Result};

use super::evidence::CENTS;
use super::inference::Candidate;
use super::number;
use super::number::Decimal::{self, Comma, Point};
use super::options::TableOptions;
use super::rows::{Dialect, Notation};
use super::types::Type;
use crate::doubt::{Choice, Setting};

/// Names of sums of money in languages that write points between thousands.
const COMMA_MONEY: &str =
    "betrag umsatz soll haben saldo importe monto importo bedrag belopp beløp beløb tutar";

/// What the numbers of one column show.
#[derive(Clone, Copy, PartialEq)]
enum Verdict<'e> {
    /// The character makes no difference.
    Open,
    Proven(Decimal),
    /// A value such as `1,234` has decimals or thousands.
    Ambiguous(&'e str),
    /// A value such as `"3,5"` between commas has decimals, or is a list.
    MayBeList(&'e str),
}

fn verdict<'e>(column: &Candidate<'e>, dialect: Dialect) -> Verdict<'e> {
    let evidence = column.evidence;
    let fits = |decimal: Decimal| {
        evidence.numbers(decimal).count >= evidence.numbers(decimal.other()).count
            && column.may_be_numbers(decimal)
    };
    let proof = |decimal| evidence.numbers(decimal).proof.as_ref().filter(|_| fits(decimal));
    match (proof(Point), proof(Comma), &evidence.ambiguous) {
        (Some(_), None, _) => Verdict::Proven(Point),
        (None, Some(example), _) => {
            let has_cents = evidence.numbers(Comma).fixed_decimals() == Some(CENTS);
            match dialect.separator != b',' || has_cents || column.has_amounts(Comma) {
                true => Verdict::Proven(Comma),
                false => Verdict::MayBeList(&example.text),
            }
        }
        (None, None, Some(example)) if fits(Point) || fits(Comma) => {
            Verdict::Ambiguous(&example.text)
        }
        _ => Verdict::Open,
    }
}

/// The character of each column. Returns a doubt if numbers can be read in two ways.
pub fn find(
    columns: &[Candidate<'_>],
    dialect: Dialect,
    above: Option<Decimal>,
    options: &TableOptions,
) -> Result<Vec<Decimal>> {
    // PostgreSQL and MySQL always write a point.
    if let Some(decimal) =
        options.decimal.or((dialect.notation == Notation::Escaped).then_some(Point))
    {
        return Ok(vec![decimal; columns.len()]);
    }
    let verdicts: Vec<Verdict<'_>> = columns.iter().map(|it| verdict(it, dialect)).collect();
    let has_point = verdicts.contains(&Verdict::Proven(Point));
    let has_comma = verdicts.contains(&Verdict::Proven(Comma));
    let remembered = options.remembered.decimal;
    let usual = match (has_point, has_comma) {
        (true, false) => Some(Point),
        (false, true) => Some(Comma),
        (true, true) => None,
        (false, false) => remembered.or(above),
    };
    let decide = |(column, verdict): (&Candidate<'_>, Verdict<'_>)| match verdict {
        Verdict::Open => Ok(usual.unwrap_or(Point)),
        Verdict::Proven(decimal) => Ok(decimal),
        Verdict::MayBeList(value) => usual.ok_or_else(|| doubt(column, value, false, options)),
        Verdict::Ambiguous(value) => {
            let is_bare_point = value.contains('.') && column.evidence.currencies.is_empty();
            match usual {
                // Rates are often written with a point, even next to amounts with a comma.
                Some(Comma) if is_bare_point && !column.has_amounts(Comma) => None,
                // Programs write a point between commas, but a spreadsheet writes €1.200 as it is shown.
                None if is_bare_point && dialect.separator == b',' && !has_comma => Some(Point),
                // Sums of money do not have three decimals, but prices and quantities can.
                None if !has_comma
                    && value.contains(',')
                    && dialect.separator == b','
                    && number::names_money(column.name) =>
                {
                    Some(Point)
                }
                None if !has_point
                    && value.contains('.')
                    && number::has_word(column.name, COMMA_MONEY) =>
                {
                    Some(Comma)
                }
                usual => usual,
            }
            .ok_or_else(|| doubt(column, value, true, options))
        }
    };
    columns.iter().zip(verdicts).map(decide).collect()
}

fn doubt(
    column: &Candidate<'_>,
    value: &str,
    may_have_thousands: bool,
    options: &TableOptions,
) -> Error {
    let name = column.name;
    let own = if value.contains(',') { Comma } else { Point };
    let means = |number: String, decimal| {
        Choice::new(format!("it means {number}"), [Setting::Decimal(decimal)])
    };
    let mut choices = vec![means(value.replace(',', "."), own)];
    if may_have_thousands {
        choices.insert(0, means(value.replace(['.', ','], ""), own.other()));
    }
    choices.push(Choice::new("it is a text", [Setting::Type(name.to_owned(), Type::Text)]));
    options
        .doubts
        .raise(format!("{value:?} in the column {name:?} can be read in several ways"), choices)
}
