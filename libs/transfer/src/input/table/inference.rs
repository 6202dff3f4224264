//! Determines the types of columns. A column gets the declared type, or else the type that it has in stored records and earlier
//! files. Otherwise all values decide. Values that could be read in two ways are a doubt.

use blockdb::Result;

use super::decimal;
use super::evidence::{CENTS, Evidence, Example};
use super::known::Types;
use super::number::{self, Decimal};
use super::options::TableOptions;
use super::rows::{Dialect, Notation};
use super::types::{Column, Findings, Places, Type, type_option};
use crate::doubt::{Choice, Setting};

/// The ends of the names of columns with currencies.
const CURRENCY_NAMES: [&str; 10] =
    ["currency", "ccy", "währung", "devise", "moneda", "moeda", "waluta", "měna", "валюта", "币种"];

/// A column whose type is being determined.
pub struct Candidate<'e> {
    pub name: &'e str,
    pub evidence: &'e Evidence,
    /// The type, if it does not depend on the values.
    kind: Option<Type>,
    is_declared: bool,
    reads_amounts: bool,
    /// Whether another column names the currency of each row.
    has_currency_column: bool,
    options: &'e TableOptions,
}

fn is_number(kind: Type) -> bool {
    matches!(kind, Type::Int | Type::Float | Type::Number)
}

impl Candidate<'_> {
    /// Whether the name or the notation shows that the numbers are quantities.
    pub fn has_amounts(&self, decimal: Decimal) -> bool {
        let numbers = self.evidence.numbers(decimal);
        let is_chosen = self.options.decimal.or(self.options.remembered.decimal) == Some(decimal);

        self.reads_amounts
            && (numbers.are_amounts()
                || (is_chosen && numbers.has_groups && self.evidence.ambiguous.is_some())
                || number::names_amount(self.name))
    }

    /// Whether all values are numbers, or are missing.
    fn has_only_numbers(&self, decimal: Decimal) -> bool {
        let numbers = self.evidence.numbers(decimal);
        let missing = if self.reads_amounts { self.evidence.missing } else { 0 };
        // Versions have no commas.
        let has_commas =
            self.reads_amounts && decimal == Decimal::Comma && numbers.formatted.is_none();
        numbers.count > 0
            && numbers.count + missing == self.evidence.values
            && (numbers.places().is_some() || has_commas || self.has_amounts(decimal))
    }

    fn mixes_decimals(&self) -> bool {
        self.reads_amounts
            && self.options.whole.is_some()
            && self.options.decimal.is_none()
            && self.evidence.mixes_decimals()
    }

    /// A value that is not a number, in a column of mostly amounts.
    fn exception(&self, decimal: Decimal) -> Option<&Example> {
        let Evidence { values, missing, has_long_number, .. } = *self.evidence;
        let numbers = self.evidence.numbers(decimal);
        let is_money = numbers.are_amounts() || numbers.fixed_decimals() == Some(CENTS);
        // As text, long numbers keep their digits, and queries can add them.
        let is_doubtful = self.reads_amounts
            && is_money
            && !has_long_number
            && numbers.count * 2 > values - missing;
        numbers.other.as_ref().filter(|_| is_doubtful)
    }

    /// Whether the column has numbers, or the user may want it to.
    pub fn may_be_numbers(&self, decimal: Decimal) -> bool {
        self.kind.map_or_else(
            || self.has_only_numbers(decimal) || self.exception(decimal).is_some(),
            is_number,
        )
    }

    /// Why numbers alone would not have the meaning of the amounts.
    fn loss(&self, decimal: Decimal) -> Option<String> {
        let Evidence { credits, debits, .. } = *self.evidence;
        let mut currencies: Vec<&str> = self.evidence.currencies.iter().copied().collect();
        let earlier = self.options.remembered.currencies.get(self.name).map(String::as_str);
        currencies.extend(earlier.filter(|it| !self.evidence.currencies.contains(it)));
        if currencies.iter().any(|it| !number::is_same_currency(it, currencies[0]))
            && !self.has_currency_column
        {
            return Some(format!("several currencies ({})", currencies.join(", ")));
        }
        (credits > 0 && debits == 0 && credits < self.evidence.numbers(decimal).count)
            .then(|| "amounts with CR and without a sign".to_owned())
    }

    /// The type, unless there is a doubt.
    fn likely_kind(&self, decimal: Decimal) -> Type {
        match self.kind {
            Some(kind) => kind,
            None if self.has_only_numbers(decimal) || self.mixes_decimals() => Type::Number,
            // Dashes in a column such as Fees must not make the amounts of later files text.
            None if self.evidence.missing == self.evidence.values.max(1)
                && self.has_amounts(decimal) =>
            {
                Type::Number
            }
            None if self.evidence.bools == self.evidence.values.max(1) => Type::Bool,
            None if self.options.keeps_all && self.exception(decimal).is_some() => Type::Number,
            None => Type::Text,
        }
    }

    /// Why the column could have numbers as well as texts.
    fn doubt(&self, decimal: Decimal) -> Option<String> {
        let name = self.name;
        if is_number(self.likely_kind(decimal)) {
            return self.loss(decimal).map(|loss| format!("the column {name:?} has {loss}"));
        }
        let Example { line, text } = self.exception(decimal).filter(|_| self.kind.is_none())?;
        Some(format!("the column {name:?} has amounts, but {text:?} in line {line}"))
    }

    /// The type. In a pipe, which cannot be read again, a doubtful new column is text.
    fn decide(&self, decimal: Decimal, notes: &mut Vec<String>) -> Type {
        let Some(cause) = self.doubt(decimal) else { return self.likely_kind(decimal) };
        notes.push(match self.kind {
            Some(_) => format!("{cause}, but only the numbers are stored"),
            None => format!("{cause}, so it is stored as text"),
        });
        self.kind.unwrap_or(Type::Text)
    }
}

/// Returns one doubt for all columns of a file that could have numbers as well as texts, so that one answer is enough.
fn check_amounts(
    columns: &[Candidate<'_>],
    decimals: &[Decimal],
    options: &TableOptions,
) -> Result<()> {
    let mut causes = Vec::new();
    let mut names = Vec::new();
    let mut has_words = false;
    for (column, decimal) in columns.iter().zip(decimals).filter(|(it, _)| !it.is_declared) {
        let Some(cause) = column.doubt(*decimal) else { continue };
        causes.push(cause);
        names.push(column.name);
        has_words |= column.exception(*decimal).is_some() && !options.keeps_all;
    }
    if causes.is_empty() || options.whole.is_none() {
        return Ok(());
    }
    let declare =
        |kind| Vec::from_iter(names.iter().map(|it| Setting::Type((*it).to_owned(), kind)));
    let mut choices = match has_words {
        true => vec![
            Choice::new("store numbers, and reject such rows", declare(Type::Float)),
            Choice::new(
                "store numbers, and such values as text",
                [declare(Type::Float), vec![Setting::KeepAll]].concat(),
            ),
        ],
        false => vec![Choice::new("store only the numbers", declare(Type::Float))],
    };
    choices.push(Choice::new("store the amounts as text", declare(Type::Text)));
    Err(options.doubts.raise(causes.join("; "), choices))
}

/// Determines the types of the columns `names`, which have these values. `created` has the types from the statement that
/// creates the table, in a dump. Adds sentences for the user to `notes`.
pub fn infer(
    names: Vec<Option<String>>,
    evidence: &[Evidence],
    dialect: Dialect,
    decimal_above: Option<Decimal>,
    options: &TableOptions,
    created: Option<&Types>,
    notes: &mut Vec<String>,
) -> Result<Vec<Column>> {
    let known = options.known.types();
    let reads_amounts = options.interprets() && dialect.notation != Notation::Escaped;
    let has_currency_column = names.iter().zip(evidence).any(|(name, evidence)| {
        let name = name.as_deref().unwrap_or_default().to_lowercase();
        let is_named = CURRENCY_NAMES.iter().any(|it| name.ends_with(it));
        is_named && !evidence.is_empty() && evidence.currencies.is_empty()
    });
    let mut candidates = Vec::new();
    for (name, evidence) in names.iter().zip(evidence) {
        let name = name.as_deref().unwrap_or_default();
        let declared = options.type_of(name);
        let created = created.and_then(|created| created.get(name)).copied();
        let kind = declared.or_else(|| known.get(name).copied()).or(created);
        let is_declared = declared.or(created).is_some();
        candidates.push(Candidate {
            name,
            evidence,
            kind,
            is_declared,
            reads_amounts,
            has_currency_column,
            options,
        });
    }
    let decimals = decimal::find(&candidates, dialect, decimal_above, options)?;
    check_amounts(&candidates, &decimals, options)?;
    let mut columns = Vec::new();
    let mut amounts = Vec::new();
    for ((candidate, decimal), name) in candidates.iter().zip(decimals).zip(&names) {
        let Candidate { name: field, evidence, is_declared, .. } = *candidate;
        let kind = candidate.decide(decimal, notes);
        let numbers = evidence.numbers(decimal);
        // A column without values says nothing about later files.
        let mut findings =
            Findings { has_values: evidence.values > evidence.missing, ..Findings::default() };
        if is_number(kind) {
            findings.proves_decimal = numbers.proof.is_some() && !candidate.mixes_decimals();
            findings.decimals = numbers.fixed_decimals();
            findings.currency = evidence.currencies.first().copied();
            let example = numbers.formatted.as_ref().filter(|_| !is_declared && reads_amounts);
            amounts.extend(example.map(|it| format!("{:?} in {field}", it.text)));
        } else if kind == Type::Text
            && candidate.kind.is_some()
            && !is_declared
            && candidate.has_only_numbers(decimal)
            && let Some(example) = numbers
                .formatted
                .as_ref()
                .or(numbers.proof.as_ref().filter(|_| decimal == Decimal::Comma))
        {
            notes.push(format!(
                "the column {field:?} is text in this collection, so queries do not read {:?} as a number; with {}, it has numbers",
                example.text,
                type_option(field, Type::Float)
            ));
        }
        if options.is_export
            && kind == Type::Text
            && candidate.kind.is_none()
            && numbers.proof.is_some()
            && numbers.count * 2 > evidence.values
            && let Some(Example { line, text }) =
                numbers.formatted.as_ref().or(numbers.other.as_ref())
        {
            notes.push(format!(
                "the column {field:?} is stored as text, because of {text:?} in line {line}"
            ));
        }
        columns.push(Column {
            name: name.clone(),
            kind,
            is_declared,
            decimal,
            places: numbers.places().filter(|_| !candidate.mixes_decimals()).unwrap_or(Places::Any),
            mixes_decimals: candidate.mixes_decimals(),
            is_lenient: is_declared || options.decimal.is_some(),
            reads_amounts: reads_amounts && is_number(kind),
            findings,
        });
    }
    for (candidate, column) in candidates.iter().zip(&columns) {
        if candidate.kind.is_none() && column.findings.has_values {
            options.known.learn(candidate.name, column.kind);
        }
    }
    if !amounts.is_empty() {
        amounts.truncate(super::COLUMNS_LISTED);
        notes.push(format!("amounts are stored as numbers, such as {}", amounts.join(", ")));
    }
    Ok(columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The columns, and the notes about them.
    type Inferred = (Vec<Column>, Vec<String>);

    fn inferred(columns: &[&[&str]], separator: u8, options: &TableOptions) -> Result<Inferred> {
        let names = (0..columns.len()).map(|place| Some(format!("c{place}"))).collect();
        let evidence: Vec<Evidence> = columns
            .iter()
            .map(|values| {
                let mut evidence = Evidence::default();
                for (line, value) in (2..).zip(*values) {
                    evidence.add(line, value);
                }
                evidence
            })
            .collect();
        let notation = Notation::Quoted;
        let dialect = Dialect { separator, line_end: b'\n', notation, skips_space: false };
        let mut notes = Vec::new();
        Ok((infer(names, &evidence, dialect, None, options, None, &mut notes)?, notes))
    }

    fn kinds(columns: &[&[&str]]) -> Vec<Type> {
        let (columns, _) = inferred(columns, b';', &TableOptions::default()).unwrap();
        columns.iter().map(|column| column.kind).collect()
    }

    #[test]
    fn all_values_of_a_column_decide() {
        let cases: [(&[&str], Type); 12] = [
            (&["1", "-2", ""], Type::Number),
            (&["12.50", "1200.00", "7.00", "5"], Type::Number),
            (&["12.5", "0.125"], Type::Number),
            (&["1.9", "1.10"], Type::Text),
            (&["123", "007"], Type::Text),
            (&["49301234", "+49301234"], Type::Text),
            (&["1", "99999999999999999999"], Type::Text),
            (&["true", "FALSE"], Type::Bool),
            (&["true", "1"], Type::Text),
            (&["12", "12a"], Type::Text),
            (&["", " "], Type::Text),
            (&["2026-03-04T09:30:00Z"], Type::Text),
        ];
        for (values, expected) in cases {
            assert_eq!(kinds(&[values]), [expected], "{values:?}");
        }
        assert_eq!(kinds(&[&["2,5", "1,234"], &["a"]]), [Type::Number, Type::Text]);
    }

    #[test]
    fn numbers_that_can_be_read_in_two_ways_are_refused() {
        let options = TableOptions::default();
        let tables: [(&[&[&str]], u8); 5] = [
            (&[&["1,234", "5"]], b';'),
            (&[&["1,234", "5"]], b','),
            (&[&["1.234", "5"]], b';'),
            (&[&["2,5"], &["1.234", "12.345"]], b';'),
            (&[&["3,5", "7,12"]], b','),
        ];
        for (columns, separator) in tables {
            let error = inferred(columns, separator, &options).err().unwrap();
            assert!(error.detail().contains("--decimal"), "{error}");
        }
        // A declared column can also have other values.
        let types = vec![("c0".to_owned(), Type::Float)];
        let options = TableOptions { types, ..TableOptions::default() };
        assert!(inferred(&[&["1,234", "n/a"]], b';', &options).is_err());
        let (columns, _) = inferred(&[&["1.234.567,89", "n/a"]], b';', &options).unwrap();
        assert_eq!(columns[0].decimal, Decimal::Comma);
        for decimal in [Decimal::Point, Decimal::Comma] {
            let options = TableOptions { decimal: Some(decimal), ..TableOptions::default() };
            let kind = inferred(&[&["1,234", "5"]], b';', &options).unwrap().0[0].kind;
            assert_eq!(kind, Type::Number);
        }
        // Decimal points elsewhere decide.
        assert_eq!(kinds(&[&["2.5"], &["1,234"]]), [Type::Number, Type::Number]);
        assert_eq!(kinds(&[&["0.125", "1.234"]]), [Type::Number]);
        let (columns, _) = inferred(&[&["1.234"]], b',', &TableOptions::default()).unwrap();
        assert_eq!(columns[0].kind, Type::Number);
    }

    #[test]
    fn a_column_keeps_its_type_in_later_files() {
        let options = TableOptions::default();
        let kind = |values: &[&str]| inferred(&[values], b',', &options.clone()).unwrap().0[0].kind;
        assert_eq!(kind(&[""]), Type::Text);
        assert_eq!(kind(&["01234", "12345"]), Type::Text);
        assert_eq!(kind(&["12345"]), Type::Text);
        let _types = options.known.set_stored(|| [("c1".to_owned(), Type::Number)].into());
        let two = inferred(&[&["1"], &["n/a"]], b',', &options).unwrap();
        assert_eq!(two.0[1].kind, Type::Number);
    }

    #[test]
    fn amounts_are_numbers_but_codes_are_not() {
        for amounts in [
            "12.50|1,200.00",
            "$5|--",
            "1'200.00",
            "7,5|1 200,00",
            "(4.50)|+3",
            "-1.5|2.50",
            "5.00 DR|1,23,456.00 CR",
        ] {
            assert_eq!(kinds(&[&Vec::from_iter(amounts.split('|'))]), [Type::Number], "{amounts}");
        }
        for codes in [
            "192.168.100.200",
            "123 456 789",
            "01.02|11.02",
            "(12)",
            "12E5",
            "5%",
            "-",
            "$5|€5",
            "18+",
        ] {
            assert_eq!(kinds(&[&Vec::from_iter(codes.split('|'))]), [Type::Text], "{codes}");
        }
    }
}
