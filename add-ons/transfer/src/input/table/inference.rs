//! Determines the types of columns. A column gets the declared type, or else the type that it has in stored
//! records and earlier files. Otherwise all values decide. Values that could be read in two ways are an
//! ambiguity, which the user has to resolve. An *amount* is a number in the notation of accounts, such as
//! `$5`, `1,200.00` or `(4.50)`. A *placeholder* is a dash or a word for a missing value, such as NULL.

use blockdb::Result;

use super::known_types::TypesByField;
use super::number::{self, DecimalSeparator};
use super::options::TableOptions;
use super::rows::{Dialect, FieldNotation};
use super::summary_rows::is_balance_column_name;
use super::type_evidence::{CENT_DIGITS, ColumnEvidence, ExampleValue};
use super::types::{Column, ColumnFindings, ColumnType, DecimalPlaces, format_type_option};
use super::{currencies, decimal_mark};
use crate::ambiguity::{AmbiguityChoice, ImportSetting};

/// With fewer digits after a plus, a value is more likely a change than a telephone number.
const TELEPHONE_DIGITS_MIN: usize = 7;

/// A column whose type is being determined.
pub struct CandidateColumn<'e> {
    pub name: &'e str,
    pub evidence: &'e ColumnEvidence,
    /// The type, if it does not depend on the values.
    fixed_type: Option<ColumnType>,
    is_declared: bool,
    reads_amounts: bool,
    /// Whether the name shows codes or lists, and some values would lose a part as numbers.
    has_codes: bool,
    options: &'e TableOptions,
}

fn is_number(kind: ColumnType) -> bool {
    matches!(kind, ColumnType::Int | ColumnType::Float | ColumnType::Debit | ColumnType::Number)
}

/// Whether a column is named like codes, and has values such as the account `4000.10` or the list `10,20`.
fn has_codes(name: &str, evidence: &ColumnEvidence) -> bool {
    let Some(word) = number::last_code_word(name) else { return false };
    let [point, comma] =
        [DecimalSeparator::Point, DecimalSeparator::Comma].map(|it| evidence.number_stats(it));
    let has_comma = comma
        .unambiguous_example
        .iter()
        .chain(&evidence.ambiguous_example)
        .any(|it| it.text.contains(','));
    let has_lists = word.ends_with('s') && has_comma;
    let has_trailing_zero =
        [point, comma].iter().any(|it| it.has_trailing_zero && !it.has_amount_notation());
    evidence.currencies.is_empty() && (has_lists || has_trailing_zero)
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
        !self.has_codes
            && self.fixed_type.map_or_else(
                || self.has_only_numbers(decimal) || self.non_amount_example(decimal).is_some(),
                is_number,
            )
    }

    /// Whether codes such as `02134` appear in a column that had numbers in earlier files.
    fn has_new_codes(&self, decimal: DecimalSeparator) -> bool {
        let numbers = self.evidence.number_stats(decimal);
        let has_digit = |it: &ExampleValue| it.text.contains(|it: char| it.is_ascii_digit());
        let is_telephone_number =
            |it: &ExampleValue| it.text.starts_with('+') && it.text.len() > TELEPHONE_DIGITS_MIN;
        let has_other_code = (numbers.non_number_example.as_ref().is_some_and(has_digit)
            || numbers.formatted_example.as_ref().is_some_and(is_telephone_number))
            && self.reads_amounts
            && !numbers.has_decimals()
            && !self.has_amounts(decimal);
        self.fixed_type == Some(ColumnType::Number)
            && !self.is_declared
            && (self.has_codes || has_other_code)
    }

    fn currency_loss(&self) -> Option<String> {
        currencies::conflict(self.name, self.evidence, self.options)
            .filter(|_| !self.evidence.has_currency_column)
    }

    /// Whether `CR` could mark the payments among the charges of a card. Next to `DR`, it means a positive amount.
    fn has_doubtful_credits(&self, decimal: DecimalSeparator) -> bool {
        let ColumnEvidence { credit_count, debit_count, .. } = *self.evidence;
        let may_have_charges = match self.fixed_type {
            _ if credit_count < self.evidence.number_stats(decimal).count => true,
            Some(_) if !self.options.known.is_new(self.name) => {
                self.options.remembered.unmarked_amounts.contains(self.name)
            }
            _ => {
                !is_balance_column_name(self.name) && !number::has_word(self.name, "credit credits")
            }
        };
        credit_count > 0
            && debit_count == 0
            && may_have_charges
            && self.fixed_type != Some(ColumnType::Debit)
    }

    /// Why numbers alone would not have the meaning of the amounts.
    fn information_loss(&self, decimal: DecimalSeparator) -> Option<String> {
        self.currency_loss().or_else(|| {
            self.has_doubtful_credits(decimal)
                .then(|| "amounts with CR, but none with DR".to_owned())
        })
    }

    /// The type, unless the column is ambiguous.
    fn likely_type(&self, decimal: DecimalSeparator) -> ColumnType {
        match self.fixed_type {
            Some(kind) => kind,
            None if self.has_codes => ColumnType::Text,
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
        let ExampleValue { line, text } = self
            .non_amount_example(decimal)
            .filter(|_| self.fixed_type.is_none() && !self.has_codes)?;
        Some(format!("the column {name:?} has amounts, but {text:?} in line {line}"))
    }

    /// Whether the user has to choose the type. Otherwise an ambiguous new column is text, which loses nothing.
    fn needs_answer(&self, decimal: DecimalSeparator) -> bool {
        let has_several_currencies =
            is_number(self.likely_type(decimal)) && self.currency_loss().is_some();
        // A pipe cannot be read again with the answer.
        !self.is_declared
            && (self.fixed_type.is_some()
                || (self.options.whole.is_some() && !has_several_currencies))
    }

    /// The type, after all questions are answered.
    fn decide_type(&self, decimal: DecimalSeparator, notes: &mut Vec<String>) -> ColumnType {
        let name = self.name;
        let advice = || format!("{} stores numbers", format_type_option(name, ColumnType::Float));
        if self.has_new_codes(decimal) {
            notes.push(format!("the column {name:?} has numbers in this collection, but its codes that would lose a part are stored as text"));
        } else if self.has_codes && self.fixed_type.is_none() && self.evidence.is_numeric() {
            notes.push(format!(
                "the column {name:?} seems to have codes, so it is stored as text; {}",
                advice()
            ));
        }
        let Some(cause) = self.ambiguity_cause(decimal) else { return self.likely_type(decimal) };
        notes.push(match self.fixed_type {
            Some(_) => format!("{cause}, but only the numbers are stored"),
            None => format!("{cause}, so it is stored as text; {}", advice()),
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
    let mut credits_as_negative = Vec::new();
    for (column, decimal) in
        columns.iter().zip(decimal_marks).filter(|(it, decimal)| it.needs_answer(**decimal))
    {
        let Some(cause) = column.ambiguity_cause(*decimal) else { continue };
        causes.push(cause);
        names.push(column.name);
        let kind = if column.has_doubtful_credits(*decimal) {
            ColumnType::Debit
        } else {
            ColumnType::Float
        };
        credits_as_negative.push(ImportSetting::Type(column.name.to_owned(), kind));
        has_non_amount_values |=
            column.non_amount_example(*decimal).is_some() && !options.keeps_all;
    }
    if causes.is_empty() {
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
    if credits_as_negative.iter().any(|it| matches!(it, ImportSetting::Type(_, ColumnType::Debit)))
    {
        choices[0].meaning += "; CR is positive";
        choices.push(AmbiguityChoice::new("CR is negative", credits_as_negative));
    }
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
    let is_dump = dialect.notation == FieldNotation::PostgresText;
    let reads_amounts = options.recognises_amounts() && !is_dump;
    let mut candidates = Vec::new();
    for (name, evidence) in names.iter().zip(evidence) {
        let name = name.as_deref().unwrap_or_default();
        let declared = options.declared_type_of(name);
        let ddl_type = ddl_types.and_then(|ddl_types| ddl_types.get(name)).copied();
        let kind = declared.or_else(|| known.get(name).copied()).or(ddl_type);
        let is_declared = declared.or(ddl_type).is_some();
        // If stored records could have 4000.1 for the code 4000.10, a text would be a second value for it.
        let has_only_exact_codes = kind.is_none()
            || options.known.is_new(name)
            || options.remembered.exact_codes.contains(name);
        let has_codes = !is_declared && !options.is_export && has_codes(name, evidence);
        if has_codes && !has_only_exact_codes && kind.is_some_and(is_number) {
            notes.push(format!(
                "the column {name:?} has numbers in this collection, so its codes lose their last zeros and commas; {} keeps them",
                format_type_option(name, ColumnType::Text)
            ));
        }
        candidates.push(CandidateColumn {
            name,
            evidence,
            fixed_type: kind,
            is_declared,
            // A column keeps its type also if the table is taken literally.
            reads_amounts: reads_amounts
                || (options.is_plain && !is_dump && kind.is_some_and(is_number)),
            has_codes: has_codes && has_only_exact_codes,
            options,
        });
    }
    let decimal_marks =
        decimal_mark::find_decimal_marks(&candidates, dialect, preamble_decimal, options)?;
    check_amounts(&candidates, &decimal_marks, options)?;
    let mut columns = Vec::new();
    let mut amount_examples = Vec::new();
    for ((candidate, decimal), name) in candidates.iter().zip(decimal_marks).zip(&names) {
        let CandidateColumn { name: field, evidence, is_declared, reads_amounts, .. } = *candidate;
        let kind = candidate.decide_type(decimal, notes);
        let numbers = evidence.number_stats(decimal);
        // A column without values says nothing about later files.
        let mut findings = ColumnFindings {
            has_values: evidence.value_count > evidence.placeholder_count,
            ..ColumnFindings::default()
        };
        let keeps_codes = candidate.has_new_codes(decimal);
        if is_number(kind) && !keeps_codes {
            findings.begins_codes =
                candidate.fixed_type.is_none() && number::last_code_word(field).is_some();
            findings.has_ambiguous_number = evidence.ambiguous_example.is_some();
            findings.has_unmarked_amounts =
                numbers.has_decimals() && evidence.credit_count + evidence.debit_count == 0;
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
            && !candidate.has_codes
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
            keeps_codes,
            findings,
        });
    }
    for (candidate, column) in candidates.iter().zip(&columns) {
        if candidate.fixed_type.is_none() && column.findings.has_values {
            options.known.add_if_unknown(candidate.name, column.kind);
        }
        if let Some(currency) = column.findings.currency {
            options.known.add_currency_if_unknown(candidate.name, currency);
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
mod tests;
