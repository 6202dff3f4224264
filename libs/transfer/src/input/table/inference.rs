//! Determines the types of columns from the values in the beginning of a table. A column gets the declared type, or else
//! the type that it has in stored records and earlier files. Otherwise all values decide. Values that could be read in
//! two ways are refused.

use std::collections::BTreeSet;

use blockdb::{Error, Result};

use super::known::Types;
use super::number::{self, Decimal, Plain};
use super::options::TableOptions;
use super::rows::{Dialect, Notation};
use super::types::{Column, Places, Type, is_missing, read_bool, shown, type_option};
use crate::advice::DECIMAL;

/// The decimals of cents, which can follow in a column of whole numbers.
const CENTS: Places = Places::Fixed(2);
/// If most of this many values are words, later values can neither change the type nor suggest another one.
const TEXT_VALUES_MIN: u64 = 10_000;

/// The first value of a kind, and its line.
type Example = Option<(u64, String)>;

/// The values of a column.
#[derive(Debug, Default)]
pub struct Evidence {
    values: u64,
    bools: u64,
    /// Whether a value has only digits, but would print differently as a number, like 007. Then all are codes.
    has_code: bool,
    /// Number of values that are numbers with a sign such as $, and the first of them.
    signed: (u64, Example),
    /// Number of words for a missing value, such as NULL.
    missing: u64,
    /// The currencies in a column that is declared as a number.
    currencies: BTreeSet<&'static str>,
    /// Number of values that are numbers with marks between thousands, such as 1,234.50, and the first of them.
    grouped: (u64, Example),
    points: Numbers,
    commas: Numbers,
}

/// The numbers of a column, if decimals begin with a certain character.
#[derive(Debug, Default)]
struct Numbers {
    count: u64,
    /// The number of decimals of the first number that has any.
    places: Option<usize>,
    /// Whether the numbers of decimals differ.
    differs: bool,
    /// A number that can only be read with this character.
    proof: Example,
    /// A number whose decimals could be thousands.
    doubt: Example,
    /// A number that ends with a zero after the decimal point.
    padded: Example,
    /// A value that is not a number.
    other: Example,
}

impl Evidence {
    /// Adds a value as the column will read it. `declared` is its type, and `decimal` the character that the user has named.
    pub fn add_as(
        &mut self,
        line: u64,
        value: &str,
        declared: Option<Type>,
        decimal: Option<Decimal>,
    ) {
        let value = value.trim();
        if matches!(declared, Some(Type::Int | Type::Float)) {
            let amount = number::amount(value);
            self.currencies.extend(amount.currency);
            return self.add(line, &amount.number, value);
        }
        let digits = decimal.and_then(|decimal| number::ungrouped(value, decimal));
        self.add(line, digits.as_deref().unwrap_or(value), value);
    }

    /// Adds the trimmed value of the row that begins at `line`. Messages quote `cell`, its text in the file.
    fn add(&mut self, line: u64, value: &str, cell: &str) {
        if value.is_empty() {
            return;
        }
        self.values += 1;
        self.bools += u64::from(read_bool(value, false).is_some());
        let points = number::plain(value, Decimal::Point);
        // Without a comma, both readings are the same.
        let has_mark = value.bytes().any(|byte| matches!(byte, b'.' | b','));
        let commas = if has_mark { number::plain(value, Decimal::Comma) } else { points };
        let digits = value.strip_prefix(['+', '-']).unwrap_or(value);
        let has_only_digits =
            !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        self.has_code |= points.is_none() && has_only_digits;
        self.points.add(line, cell, points);
        self.commas.add(line, cell, commas);
        if points.is_none() && commas.is_none() && has_mark {
            self.add_grouped(line, value, cell);
        }
        if points.is_some() || commas.is_some() {
            return;
        }
        self.missing += u64::from(is_missing(value));
        let amount = number::amount(value);
        let is_marked = amount.currency.is_some() || value.ends_with([')', '-']);
        let bare = value.strip_suffix('%').or(is_marked.then_some(&*amount.number));
        let is_number =
            |decimal| bare.is_some_and(|bare| number::any(bare.trim(), decimal).is_some());
        if is_number(Decimal::Point) || is_number(Decimal::Comma) {
            self.signed.0 += 1;
            self.signed.1.get_or_insert_with(|| (line, shown(cell)));
        }
    }

    /// Whether further values need not be added, unless the column is known to have another type than text.
    pub fn is_surely_text(&self) -> bool {
        let numbers = self.points.count + self.commas.count + self.signed.0 + self.grouped.0;
        self.values >= TEXT_VALUES_MIN && (numbers + self.bools + self.missing) * 2 < self.values
    }

    /// Whether the column has no value.
    pub fn is_empty(&self) -> bool {
        self.values == 0
    }

    fn numbers(&self, decimal: Decimal) -> &Numbers {
        match decimal {
            Decimal::Point => &self.points,
            Decimal::Comma => &self.commas,
        }
    }

    /// The numbers, if the column has nothing else.
    fn only_numbers(&self, decimal: Decimal) -> Option<&Numbers> {
        Some(self.numbers(decimal)).filter(|numbers| numbers.count == self.values)
    }

    /// Adds a number with marks between thousands. Only declared columns have such numbers.
    fn add_grouped(&mut self, line: u64, value: &str, cell: &str) {
        let is_number = |decimal| number::any(value, decimal).is_some();
        let numbers = match (is_number(Decimal::Point), is_number(Decimal::Comma)) {
            (true, false) => &mut self.points,
            (false, true) => &mut self.commas,
            _ => return,
        };
        numbers.proof = numbers.proof.take().or_else(|| Some((line, shown(cell))));
        self.grouped.0 += 1;
        self.grouped.1.get_or_insert_with(|| (line, shown(cell)));
    }
}

impl Numbers {
    fn add(&mut self, line: u64, cell: &str, number: Option<Plain>) {
        let example = || Some((line, shown(cell)));
        let Some(number) = number else {
            self.other = self.other.take().or_else(example);
            return;
        };
        self.count += 1;
        if number.decimals > 0 {
            self.differs |= *self.places.get_or_insert(number.decimals) != number.decimals;
        }
        if number.has_padding {
            self.padded = self.padded.take().or_else(example);
        }
        if number.could_be_thousands {
            self.doubt = self.doubt.take().or_else(example);
        } else if number.decimals > 0 {
            self.proof = self.proof.take().or_else(example);
        }
    }

    /// The decimals of the column. `None` if numbers would not print the same again: 1.10 among 1.9 is a version.
    fn places(&self) -> Option<Places> {
        match self.places {
            None => Some(CENTS),
            Some(places) if !self.differs => Some(Places::Fixed(places)),
            Some(_) => self.padded.is_none().then_some(Places::Shortest),
        }
    }
}

/// Determines the types of the columns `names`, which have these values. `created` has the types from the statement that
/// creates the table, in a dump. Adds sentences for the user to `notes`.
pub fn infer(
    names: Vec<Option<String>>,
    evidence: &[Evidence],
    dialect: Dialect,
    options: &TableOptions,
    created: Option<&Types>,
    notes: &mut Vec<String>,
) -> Result<Vec<Column>> {
    let known = options.known.types();
    let mut open = Vec::new();
    let mut columns = Vec::new();
    for (name, evidence) in names.into_iter().zip(evidence) {
        let field = name.as_deref().unwrap_or_default();
        let declared = options.type_of(field);
        let created = created.and_then(|created| created.get(field)).copied();
        let kind = declared.or_else(|| known.get(field).copied()).or(created);
        if kind.is_none_or(|kind| matches!(kind, Type::Int | Type::Float | Type::Number)) {
            open.push((field.to_owned(), evidence, declared.is_some()));
        }
        columns.push((name, kind, declared.or(created).is_some()));
    }
    let decimal = match options.decimal {
        Some(decimal) => decimal,
        None => find_decimal(&open, dialect)?,
    };
    let mut inferred = Vec::new();
    for ((name, kind, is_declared), evidence) in columns.into_iter().zip(evidence) {
        let field = name.as_deref().unwrap_or_default();
        let mut near_miss = None;
        let kind = kind.unwrap_or_else(|| {
            let kind = evidence.kind(decimal);
            if kind == Type::Text {
                near_miss = evidence.near_miss(field);
                notes.extend(near_miss.clone());
            }
            // An empty column says nothing about later files.
            if !evidence.is_empty() {
                options.known.learn(field, kind);
            }
            kind
        });
        let places = evidence.numbers(decimal).places().unwrap_or(Places::Any);
        let commas = evidence.only_numbers(Decimal::Comma).and_then(|it| it.proof.as_ref());
        if let (Type::Text, Some(Decimal::Comma), Some((_, value))) =
            (kind, options.decimal, commas)
        {
            notes.push(format!(
                "the column {field:?} is text, so a new value such as {value:?} keeps its comma, and queries do \
                 not read it as a number; with {}, it has numbers",
                type_option(field, Type::Float)
            ));
        }
        if evidence.currencies.len() > 1 {
            let currencies = Vec::from_iter(evidence.currencies.iter().copied()).join(", ");
            notes.push(format!(
                "the column {field:?} has several currencies ({currencies}), but only the numbers are stored"
            ));
        }
        let is_lenient = is_declared || options.decimal.is_some();
        inferred.push(Column { name, kind, is_declared, decimal, places, is_lenient, near_miss });
    }
    Ok(inferred)
}

impl Evidence {
    /// The type that all values allow.
    fn kind(&self, decimal: Decimal) -> Type {
        let numbers = self.only_numbers(decimal).and_then(Numbers::places);
        match self.values {
            0 => Type::Text,
            values if values == self.bools => Type::Bool,
            _ if numbers.is_some() => Type::Number,
            _ => Type::Text,
        }
    }

    /// A note about a column that is text, although most of its values are numbers.
    fn near_miss(&self, name: &str) -> Option<String> {
        if let (count, Some((line, value))) = &self.signed
            && (count + self.points.count.max(self.commas.count) + self.missing) * 2 > self.values
        {
            let advice = match value.ends_with('%') {
                true => String::new(),
                false => format!("; with {}, it has numbers", type_option(name, Type::Float)),
            };
            return Some(format!(
                "the column {name:?} is stored as text, because its numbers have a sign, as {value:?} in line {line}{advice}"
            ));
        }
        // Grouped digits may hide which character begins the decimals.
        let has_commas = self.commas.count > self.points.count;
        let numbers = if has_commas { &self.commas } else { &self.points };
        let (grouped, first) = &self.grouped;
        if self.has_code || (numbers.count + grouped) * 2 <= self.values - self.missing {
            return None;
        }
        let first = first.as_ref().filter(|_| numbers.count * 2 <= self.values);
        let examples = [&numbers.other, &numbers.padded, &numbers.doubt];
        let (line, value) = first.or(examples.into_iter().flatten().next())?;
        Some(format!(
            "the column {name:?} is stored as text, because of {value:?} in line {line}; with {}, it has \
             numbers, words such as NULL and N/A are missing values, and other values are rejected",
            type_option(name, Type::Float)
        ))
    }
}

/// Determines the character before decimals from the columns that could have numbers. Returns an error if the numbers could
/// be read in two ways.
fn find_decimal(columns: &[(String, &Evidence, bool)], dialect: Dialect) -> Result<Decimal> {
    // PostgreSQL and MySQL always write a point.
    if dialect.notation == Notation::Escaped {
        return Ok(Decimal::Point);
    }
    let find = |decimal, is_proof| {
        columns.iter().find_map(|(name, evidence, is_declared)| {
            let numbers = match is_declared {
                true => evidence.numbers(decimal),
                false => evidence.only_numbers(decimal)?,
            };
            let example = if is_proof { &numbers.proof } else { &numbers.doubt };
            example.as_ref().map(|(_, value)| (name, value))
        })
    };
    let (point, comma) = (find(Decimal::Point, true), find(Decimal::Comma, true));
    let has_comma_between = dialect.separator == b',';
    let (name, value, cause) = match (point, comma) {
        // The commas, if any, are between thousands.
        (Some(_), None) => return Ok(Decimal::Point),
        // A list such as "3,5" in quotes is text.
        (Some(_), Some(_)) if has_comma_between => return Ok(Decimal::Point),
        (Some((other, point)), Some((name, value))) => {
            (name, value, format!("but the column {other:?} has {point:?}"))
        }
        (None, Some((name, value))) if has_comma_between => {
            (name, value, "which could be numbers or lists".to_owned())
        }
        (None, _) => {
            // Programs write a point between commas, but a spreadsheet writes amounts such as €1.200 as they are shown.
            let has_currency = columns.iter().any(|(_, evidence, _)| {
                !evidence.currencies.is_empty() && evidence.points.doubt.is_some()
            });
            let points = find(Decimal::Point, false).filter(|_| !has_comma_between || has_currency);
            let commas = find(Decimal::Comma, false).filter(|_| comma.is_none());
            let Some((name, value)) = points.or(commas) else {
                return Ok(if comma.is_some() { Decimal::Comma } else { Decimal::Point });
            };
            let (decimals, digits) = (value.replace(',', "."), value.replace(['.', ','], ""));
            (name, value, format!("which could mean {decimals} or {digits}"))
        }
    };
    Err(Error::invalid(format!(
        "the column {name:?} has values such as {value:?}, {cause}; name the character before decimals with \
         {advice} or {other}, or keep the values as text with {}",
        type_option(name, Type::Text),
        advice = DECIMAL.with("point"),
        other = DECIMAL.with("comma")
    )))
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
                    evidence.add_as(line, value, None, None);
                }
                evidence
            })
            .collect();
        let notation = Notation::Quoted;
        let dialect = Dialect { separator, line_end: b'\n', notation, skips_space: false };
        let mut notes = Vec::new();
        Ok((infer(names, &evidence, dialect, options, None, &mut notes)?, notes))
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
        let tables: [(&[&[&str]], u8); 6] = [
            (&[&["1,234", "5"]], b';'),
            (&[&["1,234", "5"]], b','),
            (&[&["1.234", "5"]], b';'),
            (&[&["2,5"], &["1.234", "12.345"]], b';'),
            (&[&["2,5"], &["1.2"]], b';'),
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
            assert_eq!(kind == Type::Number, decimal == Decimal::Comma);
        }
        // Decimal points elsewhere decide.
        assert_eq!(kinds(&[&["2.5"], &["1,234"]]), [Type::Number, Type::Text]);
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
    fn a_note_names_the_value_that_makes_a_column_text() {
        let notes = |values: &[&str]| {
            inferred(&[values], b',', &TableOptions::default()).unwrap().1.join("; ")
        };
        assert!(notes(&["12.50", "1,200.00", "7.00"]).contains("\"1,200.00\" in line 3"));
        assert!(notes(&["12,50", "7,00", "1 200,00"]).contains("\"1 200,00\" in line 4"));
        assert!(notes(&["1.9", "1.10", "1.8"]).contains("\"1.10\" in line 3"));
        assert!(notes(&["1,234.50", "2,000.00"]).contains("\"1,234.50\" in line 2"));
        assert_eq!(notes(&["123", "007"]), "");
        assert_eq!(notes(&["Ada", "12"]), "");
    }
}
