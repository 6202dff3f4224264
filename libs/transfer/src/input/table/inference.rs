//! Determines the types of columns. A column gets the declared type, or else the type that it has in stored
//! records and earlier files. Otherwise all values decide. Values that could be read in two ways are an
//! ambiguity, which the user has to resolve. An *amount* is a number in the notation of accounts, such as
//! `$5`, `1,200.00` or `(4.50)`. A *placeholder* is a dash or a word for a missing value, such as NULL.

use blockdb::Result;

use super::decimal_mark;
use super::known_types::TypesByField;
use super::number::{self, DecimalSeparator};
use super::options::TableOptions;
use super::rows::{Dialect, FieldNotation};
use super::type_evidence::{CENT_DIGITS, ColumnEvidence, ExampleValue};
use super::types::{Column, ColumnFindings, ColumnType, DecimalPlaces, format_type_option};
use crate::ambiguity::{AmbiguityChoice, ImportSetting};

/// The ends of the names of columns with currencies.
const CURRENCY_NAMES: [&str; 10] =
    ["currency", "ccy", "währung", "devise", "moneda", "moeda", "waluta", "měna", "валюта", "币种"];

/// A column whose type is being determined.
pub struct CandidateColumn<'e> {
    pub name: &'e str,
    pub evidence: &'e ColumnEvidence,
    /// The type, if it does not depend on the values.
    fixed_type: Option<ColumnType>,
    is_declared: bool,
    reads_amounts: bool,
    /// Whether another column names the currency of each row.
    has_currency_column: bool,
    options: &'e TableOptions,
}

fn is_number(kind: ColumnType) -> bool {
    matches!(kind, ColumnType::Int | ColumnType::Float | ColumnType::Number)
}

impl CandidateColumn<'_> {
    /// Whether the name or the notation shows that the numbers are quantities.
    pub fn has_amounts(&self, decimal: DecimalSeparator) -> bool {
        let numbers = self.evidence.number_stats(decimal);
        let is_decimal_mark_chosen =
            self.options.decimal.or(self.options.remembered.decimal) == Some(decimal);

        self.reads_amounts
            && (numbers.has_amount_notation()
                || (is_decimal_mark_chosen
                    && numbers.has_digit_groups
                    && self.evidence.ambiguous_example.is_some())
                || number::is_amount_field_name(self.name))
    }

    /// Whether all values are numbers, or are missing.
    fn has_only_numbers(&self, decimal: DecimalSeparator) -> bool {
        let numbers = self.evidence.number_stats(decimal);
        let placeholder_count =
            if self.reads_amounts { self.evidence.placeholder_count } else { 0 };
        // Versions have no commas.
        let has_decimal_commas = self.reads_amounts
            && decimal == DecimalSeparator::Comma
            && numbers.formatted_example.is_none();
        numbers.count > 0
            && numbers.count + placeholder_count == self.evidence.value_count
            && (numbers.decimal_places().is_some()
                || has_decimal_commas
                || self.has_amounts(decimal))
    }

    fn mixes_decimal_marks(&self) -> bool {
        self.reads_amounts
            && self.options.whole.is_some()
            && self.options.decimal.is_none()
            && self.evidence.mixes_decimal_marks()
    }

    /// A value that is not a number, in a column of mostly amounts.
    fn non_amount_example(&self, decimal: DecimalSeparator) -> Option<&ExampleValue> {
        let ColumnEvidence { value_count, placeholder_count, has_long_number, .. } = *self.evidence;
        let numbers = self.evidence.number_stats(decimal);
        let is_money =
            numbers.has_amount_notation() || numbers.fixed_decimals() == Some(CENT_DIGITS);
        // As text, long numbers keep their digits, and queries can add them.
        let is_doubtful = self.reads_amounts
            && is_money
            && !has_long_number
            && numbers.count * 2 > value_count - placeholder_count;
        numbers.non_number_example.as_ref().filter(|_| is_doubtful)
    }

    /// Whether the column has numbers, or the user may want it to.
    pub fn may_be_numbers(&self, decimal: DecimalSeparator) -> bool {
        self.fixed_type.map_or_else(
            || self.has_only_numbers(decimal) || self.non_amount_example(decimal).is_some(),
            is_number,
        )
    }

    /// Why numbers alone would not have the meaning of the amounts.
    fn information_loss(&self, decimal: DecimalSeparator) -> Option<String> {
        let ColumnEvidence { credit_count: credits, debit_count: debits, .. } = *self.evidence;
        let mut currencies: Vec<&str> = self.evidence.currencies.iter().copied().collect();
        let remembered_currency =
            self.options.remembered.currencies.get(self.name).map(String::as_str);
        currencies.extend(remembered_currency.filter(|it| !self.evidence.currencies.contains(it)));
        if currencies.iter().any(|it| !number::is_same_currency(it, currencies[0]))
            && !self.has_currency_column
        {
            return Some(format!("several currencies ({})", currencies.join(", ")));
        }
        (credits > 0 && debits == 0 && credits < self.evidence.number_stats(decimal).count)
            .then(|| "amounts with CR and without a sign".to_owned())
    }

    /// The type, unless the column is ambiguous.
    fn likely_type(&self, decimal: DecimalSeparator) -> ColumnType {
        match self.fixed_type {
            Some(kind) => kind,
            None if self.has_only_numbers(decimal) || self.mixes_decimal_marks() => {
                ColumnType::Number
            }
            // Dashes in a column such as Fees must not make the amounts of later files text.
            None if self.evidence.placeholder_count == self.evidence.value_count.max(1)
                && self.has_amounts(decimal) =>
            {
                ColumnType::Number
            }
            None if self.evidence.bool_count == self.evidence.value_count.max(1) => {
                ColumnType::Bool
            }
            None if self.options.keeps_all && self.non_amount_example(decimal).is_some() => {
                ColumnType::Number
            }
            None => ColumnType::Text,
        }
    }

    /// Why the column could have numbers as well as texts.
    fn ambiguity_cause(&self, decimal: DecimalSeparator) -> Option<String> {
        let name = self.name;
        if is_number(self.likely_type(decimal)) {
            return self
                .information_loss(decimal)
                .map(|loss| format!("the column {name:?} has {loss}"));
        }
        let ExampleValue { line, text } =
            self.non_amount_example(decimal).filter(|_| self.fixed_type.is_none())?;
        Some(format!("the column {name:?} has amounts, but {text:?} in line {line}"))
    }

    /// The type. In a pipe, which cannot be read again, an ambiguous new column is text.
    fn decide_type(&self, decimal: DecimalSeparator, notes: &mut Vec<String>) -> ColumnType {
        let Some(cause) = self.ambiguity_cause(decimal) else { return self.likely_type(decimal) };
        notes.push(match self.fixed_type {
            Some(_) => format!("{cause}, but only the numbers are stored"),
            None => format!("{cause}, so it is stored as text"),
        });
        self.fixed_type.unwrap_or(ColumnType::Text)
    }
}

/// Returns one ambiguity error for all columns of a file that could have numbers as well as texts, so that
/// one answer is enough.
fn check_amounts(
    columns: &[CandidateColumn<'_>],
    decimal_marks: &[DecimalSeparator],
    options: &TableOptions,
) -> Result<()> {
    let mut causes = Vec::new();
    let mut names = Vec::new();
    let mut has_non_amount_values = false;
    for (column, decimal) in columns.iter().zip(decimal_marks).filter(|(it, _)| !it.is_declared) {
        let Some(cause) = column.ambiguity_cause(*decimal) else { continue };
        causes.push(cause);
        names.push(column.name);
        has_non_amount_values |=
            column.non_amount_example(*decimal).is_some() && !options.keeps_all;
    }
    if causes.is_empty() || options.whole.is_none() {
        return Ok(());
    }
    let declare =
        |kind| Vec::from_iter(names.iter().map(|it| ImportSetting::Type((*it).to_owned(), kind)));
    let mut choices = match has_non_amount_values {
        true => vec![
            AmbiguityChoice::new("store numbers, and reject such rows", declare(ColumnType::Float)),
            AmbiguityChoice::new(
                "store numbers, and such values as text",
                [declare(ColumnType::Float), vec![ImportSetting::KeepAll]].concat(),
            ),
        ],
        false => vec![AmbiguityChoice::new("store only the numbers", declare(ColumnType::Float))],
    };
    choices.push(AmbiguityChoice::new("store the amounts as text", declare(ColumnType::Text)));
    Err(options.doubts.record_and_make_error(causes.join("; "), choices))
}

/// Determines the types of the columns `names`, which have these values. `ddl_types` has the types from the statement that
/// creates the table, in a dump. Adds sentences for the user to `notes`.
pub fn infer_column_types(
    names: Vec<Option<String>>,
    evidence: &[ColumnEvidence],
    dialect: Dialect,
    preamble_decimal: Option<DecimalSeparator>,
    options: &TableOptions,
    ddl_types: Option<&TypesByField>,
    notes: &mut Vec<String>,
) -> Result<Vec<Column>> {
    let known = options.known.types();
    let reads_amounts = options.recognises_amounts() && dialect.notation != FieldNotation::Escaped;
    let has_currency_column = names.iter().zip(evidence).any(|(name, evidence)| {
        let name = name.as_deref().unwrap_or_default().to_lowercase();
        let is_named = CURRENCY_NAMES.iter().any(|it| name.ends_with(it));
        is_named && !evidence.is_empty() && evidence.currencies.is_empty()
    });
    let mut candidates = Vec::new();
    for (name, evidence) in names.iter().zip(evidence) {
        let name = name.as_deref().unwrap_or_default();
        let declared = options.declared_type_of(name);
        let ddl_type = ddl_types.and_then(|ddl_types| ddl_types.get(name)).copied();
        let kind = declared.or_else(|| known.get(name).copied()).or(ddl_type);
        let is_declared = declared.or(ddl_type).is_some();
        candidates.push(CandidateColumn {
            name,
            evidence,
            fixed_type: kind,
            is_declared,
            reads_amounts,
            has_currency_column,
            options,
        });
    }
    let decimal_marks =
        decimal_mark::find_decimal_marks(&candidates, dialect, preamble_decimal, options)?;
    check_amounts(&candidates, &decimal_marks, options)?;
    let mut columns = Vec::new();
    let mut amount_examples = Vec::new();
    for ((candidate, decimal), name) in candidates.iter().zip(decimal_marks).zip(&names) {
        let CandidateColumn { name: field, evidence, is_declared, .. } = *candidate;
        let kind = candidate.decide_type(decimal, notes);
        let numbers = evidence.number_stats(decimal);
        // A column without values says nothing about later files.
        let mut findings = ColumnFindings {
            has_values: evidence.value_count > evidence.placeholder_count,
            ..ColumnFindings::default()
        };
        if is_number(kind) {
            findings.proves_decimal_mark =
                numbers.unambiguous_example.is_some() && !candidate.mixes_decimal_marks();
            findings.fixed_decimal_places = numbers.fixed_decimals();
            findings.currency = evidence.currencies.first().copied();
            let example =
                numbers.formatted_example.as_ref().filter(|_| !is_declared && reads_amounts);
            amount_examples.extend(example.map(|it| format!("{:?} in {field}", it.text)));
        } else if kind == ColumnType::Text
            && candidate.fixed_type.is_some()
            && !is_declared
            && candidate.has_only_numbers(decimal)
            && let Some(example) = numbers.formatted_example.as_ref().or(numbers
                .unambiguous_example
                .as_ref()
                .filter(|_| decimal == DecimalSeparator::Comma))
        {
            notes.push(format!(
                "the column {field:?} is text in this collection, so queries do not read {:?} as a number; with {}, it has numbers",
                example.text,
                format_type_option(field, ColumnType::Float)
            ));
        }
        if options.is_export
            && kind == ColumnType::Text
            && candidate.fixed_type.is_none()
            && numbers.unambiguous_example.is_some()
            && numbers.count * 2 > evidence.value_count
            && let Some(ExampleValue { line, text }) =
                numbers.formatted_example.as_ref().or(numbers.non_number_example.as_ref())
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
            places: numbers
                .decimal_places()
                .filter(|_| !candidate.mixes_decimal_marks())
                .unwrap_or(DecimalPlaces::Any),
            mixes_decimals: candidate.mixes_decimal_marks(),
            // A lenient column also reads amounts, words for a missing value, or marks between thousands.
            is_lenient: is_declared || options.decimal.is_some(),
            reads_amounts: reads_amounts && is_number(kind),
            findings,
        });
    }
    for (candidate, column) in candidates.iter().zip(&columns) {
        if candidate.fixed_type.is_none() && column.findings.has_values {
            options.known.add_if_unknown(candidate.name, column.kind);
        }
    }
    if !amount_examples.is_empty() {
        amount_examples.truncate(super::LISTED_COLUMNS_MAX);
        notes
            .push(format!("amounts are stored as numbers, such as {}", amount_examples.join(", ")));
    }
    Ok(columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The columns, and the notes about them.
    type Inferred = (Vec<Column>, Vec<String>);

    fn infer_columns(
        columns: &[&[&str]],
        separator: u8,
        options: &TableOptions,
    ) -> Result<Inferred> {
        let names = (0..columns.len()).map(|index| Some(format!("c{index}"))).collect();
        let evidence: Vec<ColumnEvidence> = columns
            .iter()
            .map(|values| {
                let mut evidence = ColumnEvidence::default();
                for (line, value) in (2..).zip(*values) {
                    evidence.add(line, value);
                }
                evidence
            })
            .collect();
        let notation = FieldNotation::Quoted;
        let dialect = Dialect { separator, line_end: b'\n', notation, skips_space: false };
        let mut notes = Vec::new();
        Ok((infer_column_types(names, &evidence, dialect, None, options, None, &mut notes)?, notes))
    }

    fn kinds(columns: &[&[&str]]) -> Vec<ColumnType> {
        let (columns, _) = infer_columns(columns, b';', &TableOptions::default()).unwrap();
        columns.iter().map(|column| column.kind).collect()
    }

    #[test]
    fn all_values_of_a_column_decide() {
        let cases: [(&[&str], ColumnType); 12] = [
            (&["1", "-2", ""], ColumnType::Number),
            (&["12.50", "1200.00", "7.00", "5"], ColumnType::Number),
            (&["12.5", "0.125"], ColumnType::Number),
            (&["1.9", "1.10"], ColumnType::Text),
            (&["123", "007"], ColumnType::Text),
            (&["49301234", "+49301234"], ColumnType::Text),
            (&["1", "99999999999999999999"], ColumnType::Text),
            (&["true", "FALSE"], ColumnType::Bool),
            (&["true", "1"], ColumnType::Text),
            (&["12", "12a"], ColumnType::Text),
            (&["", " "], ColumnType::Text),
            (&["2026-03-04T09:30:00Z"], ColumnType::Text),
        ];
        for (values, expected) in cases {
            assert_eq!(kinds(&[values]), [expected], "{values:?}");
        }
        assert_eq!(kinds(&[&["2,5", "1,234"], &["a"]]), [ColumnType::Number, ColumnType::Text]);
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
            let error = infer_columns(columns, separator, &options).err().unwrap();
            assert!(error.detail().contains("--decimal"), "{error}");
        }
        // A declared column can also have other values.
        let types = vec![("c0".to_owned(), ColumnType::Float)];
        let options = TableOptions { types, ..TableOptions::default() };
        assert!(infer_columns(&[&["1,234", "n/a"]], b';', &options).is_err());
        let (columns, _) = infer_columns(&[&["1.234.567,89", "n/a"]], b';', &options).unwrap();
        assert_eq!(columns[0].decimal, DecimalSeparator::Comma);
        for decimal in [DecimalSeparator::Point, DecimalSeparator::Comma] {
            let options = TableOptions { decimal: Some(decimal), ..TableOptions::default() };
            let kind = infer_columns(&[&["1,234", "5"]], b';', &options).unwrap().0[0].kind;
            assert_eq!(kind, ColumnType::Number);
        }
        // Decimal points elsewhere decide.
        assert_eq!(kinds(&[&["2.5"], &["1,234"]]), [ColumnType::Number, ColumnType::Number]);
        assert_eq!(kinds(&[&["0.125", "1.234"]]), [ColumnType::Number]);
        let (columns, _) = infer_columns(&[&["1.234"]], b',', &TableOptions::default()).unwrap();
        assert_eq!(columns[0].kind, ColumnType::Number);
    }

    #[test]
    fn a_column_keeps_its_type_in_later_files() {
        let options = TableOptions::default();
        let kind =
            |values: &[&str]| infer_columns(&[values], b',', &options.clone()).unwrap().0[0].kind;
        assert_eq!(kind(&[""]), ColumnType::Text);
        assert_eq!(kind(&["01234", "12345"]), ColumnType::Text);
        assert_eq!(kind(&["12345"]), ColumnType::Text);
        let _types = options
            .known
            .set_stored_types_loader(|| [("c1".to_owned(), ColumnType::Number)].into());
        let two_columns = infer_columns(&[&["1"], &["n/a"]], b',', &options).unwrap();
        assert_eq!(two_columns.0[1].kind, ColumnType::Number);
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
            assert_eq!(
                kinds(&[&Vec::from_iter(amounts.split('|'))]),
                [ColumnType::Number],
                "{amounts}"
            );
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
            assert_eq!(kinds(&[&Vec::from_iter(codes.split('|'))]), [ColumnType::Text], "{codes}");
        }
    }
}
