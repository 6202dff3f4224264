//! Options for tables.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::earlier_tables::EarlierInputTables;
use super::full_scan::RereadableFile;
use super::known_types::KnownTypes;
use super::number::DecimalSeparator;
use super::rows::TableSample;
use super::statement_sections::BANK_STATEMENT_BYTES_MAX;
use super::structure::TableStructure;
use super::types::ColumnType;
use crate::ambiguity::AmbiguityRecorder;
use crate::input::RememberedReadOptions;
use crate::option_names::{
    COLUMNS_OPTION, DECIMAL, HEADER_OPTION, NO_QUOTES, OptionName, SEPARATOR, TYPES_OPTION,
};

/// Name that stands for all columns without a type of their own.
const ALL_OTHER_COLUMNS: &str = "*";
const SEPARATOR_EXPECTED_MESSAGE: &str =
    "expected one ASCII punctuation character such as \";\", a space, or \"tab\"";

/// The format of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum InputFormat {
    /// JSON in any layout.
    Json,
    /// Fields between separators, with a header.
    Csv,
    /// Fields between tabs, with a header.
    Tsv,
    /// The text format of PostgreSQL's `COPY`.
    Copy,
}

/// Options for reading tables. [`ImportOptions`](crate::ImportOptions) describes those of the user.
#[derive(Clone, Debug, Default)]
pub struct TableOptions {
    pub format: Option<InputFormat>,
    pub types: Vec<(String, ColumnType)>,
    pub separator: Option<u8>,
    pub decimal: Option<DecimalSeparator>,
    /// The line of the header, if it is not the first row. 0 if there is none.
    pub header_line: Option<u64>,
    pub columns: Vec<String>,
    pub no_quotes: bool,
    /// Types of columns in earlier files and in stored records.
    pub known: KnownTypes,
    /// The tables that were imported with the same state file. `None` without one.
    pub tables: Option<EarlierInputTables>,
    /// Whether another program may still write the file. Then a last row without a line end is not read.
    pub may_grow: bool,
    /// How an earlier import has read the file of the same name.
    pub earlier: Option<Box<TableStructure>>,
    /// Whether all columns are fields and texts keep their apostrophes, also in a table that `export` has written.
    pub is_plain: bool,
    /// Whether a cell that does not fit the type of its column is stored as text.
    pub keeps_all: bool,
    /// The input, if it can be read twice.
    pub whole: Option<RereadableFile>,
    /// Whether `export` has written the table.
    pub is_export: bool,
    /// Whether only the beginning determines the types, because nothing is stored.
    pub is_glance: bool,
    /// The options that earlier imports have stored in the profile of the collection.
    pub remembered: Arc<RememberedReadOptions>,
    /// Keeps the first ambiguity that the import meets.
    pub doubts: AmbiguityRecorder,
}

impl TableOptions {
    /// The declared type of a column.
    pub fn declared_type_of(&self, name: &str) -> Option<ColumnType> {
        let find = |name: &str| self.types.iter().rev().find(|(field, _)| field == name);
        let remembered_type = |name: &str| self.remembered.declared_types.get(name).copied();
        let named = find(name).or_else(|| find(ALL_OTHER_COLUMNS)).map(|(_, kind)| *kind);
        named.or_else(|| remembered_type(name)).or_else(|| remembered_type(ALL_OTHER_COLUMNS))
    }

    /// Whether amounts and totals are recognised. Otherwise the table is taken literally.
    pub fn recognises_amounts(&self) -> bool {
        !self.is_plain && !self.is_export
    }

    /// Whether `sample` is a whole file that is short enough for a closer look at each row.
    pub(super) fn is_short_bank_statement(&self, sample: TableSample<'_>) -> bool {
        self.recognises_amounts()
            && self.whole.is_some()
            && sample.is_whole_table
            && sample.text.len() <= BANK_STATEMENT_BYTES_MAX
    }

    /// A column with a declared type that is not among `names`.
    pub fn unknown_column<'a>(&'a self, names: &[Option<String>]) -> Option<&'a str> {
        let has = |field: &str| names.iter().flatten().any(|name| name == field);
        let mut fields = self.types.iter().map(|(field, _)| field.as_str());
        fields.find(|field| *field != ALL_OTHER_COLUMNS && !has(field))
    }

    /// Number of lines from which a table can begin. `None` if more rows are necessary to determine separator and types.
    pub fn lines_needed(&self) -> Option<usize> {
        let has_types = self.types.iter().any(|(field, _)| field == ALL_OTHER_COLUMNS);
        let header =
            self.header_line.and_then(|line| usize::try_from(line).ok()).unwrap_or(1).max(1);
        (has_types && self.separator.is_some()).then_some(header)
    }

    /// The options as text, to find out whether an earlier import had the same.
    pub fn to_comparison_key(&self) -> String {
        let TableOptions {
            format,
            types,
            separator,
            decimal,
            header_line: header,
            columns,
            no_quotes,
            ..
        } = self;
        format!("{:?}", (format, types, separator, decimal, header, columns, no_quotes))
    }

    /// The first option that has no effect on JSON.
    pub fn first_table_only_option(&self) -> Option<OptionName> {
        let options = [
            (!self.types.is_empty(), TYPES_OPTION),
            (self.separator.is_some(), SEPARATOR),
            (self.decimal.is_some(), DECIMAL),
            (self.header_line.is_some(), HEADER_OPTION),
            (!self.columns.is_empty(), COLUMNS_OPTION),
            (self.no_quotes, NO_QUOTES),
        ];
        options.into_iter().find(|(is_used, _)| *is_used).map(|(_, name)| name)
    }
}

/// Parses `FIELD=TYPE`.
pub fn parse_type(text: &str) -> Result<(String, ColumnType), String> {
    let expected = || "expected FIELD=text|int|float|debit|bool|timestamp".to_owned();
    let (field, kind) = text.rsplit_once('=').ok_or_else(expected)?;
    Ok((field.to_owned(), declarable_type_by_name(kind).ok_or_else(expected)?))
}

/// The type with this name, if a user can declare it.
pub fn declarable_type_by_name(name: &str) -> Option<ColumnType> {
    let declarable = [
        ColumnType::Text,
        ColumnType::Int,
        ColumnType::Float,
        ColumnType::Debit,
        ColumnType::Bool,
        ColumnType::Timestamp,
    ];
    declarable.into_iter().find(|kind| kind.name() == name)
}

/// Parses one ASCII character, or `tab`.
pub fn parse_separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"\\t" | b"tab" => Ok(b'\t'),
        [separator] => check_separator(*separator),
        _ => Err(SEPARATOR_EXPECTED_MESSAGE.to_owned()),
    }
}

/// Returns the character if it can separate fields.
pub fn check_separator(separator: u8) -> Result<u8, String> {
    match separator {
        b'"' | b'\\' | b'-' | b'.' => Err("this character occurs in values".to_owned()),
        b'\t' | b' ' => Ok(separator),
        _ if separator.is_ascii_punctuation() => Ok(separator),
        _ => Err(SEPARATOR_EXPECTED_MESSAGE.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_declared_type_is_for_its_column_or_for_all_others() {
        let types = ["a=b=int", "*=text"].map(|text| parse_type(text).unwrap()).to_vec();
        let options = TableOptions { types, ..TableOptions::default() };
        assert_eq!(options.declared_type_of("a=b"), Some(ColumnType::Int));
        assert_eq!(options.declared_type_of("c"), Some(ColumnType::Text));
        assert_eq!(options.unknown_column(&[Some("c".to_owned()), None]), Some("a=b"));
        assert!(parse_type("a=number").is_err() && parse_type("a").is_err());
        assert_eq!((parse_separator("tab"), parse_separator(";")), (Ok(b'\t'), Ok(b';')));
        assert!(parse_separator("ab").is_err() && parse_separator("x").is_err());
        assert!(parse_separator("§").unwrap_err().contains("ASCII"));
    }
}
