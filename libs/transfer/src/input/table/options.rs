//! Options for tables.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::earlier::EarlierTables;
use super::known::Known;
use super::number::Decimal;
use super::rows::Sample;
use super::sections::STATEMENT_BYTES_MAX;
use super::structure::Structure;
use super::types::Type;
use super::whole::WholeFile;
use crate::advice::{COLUMNS, DECIMAL, HEADER, NO_QUOTES, Opt, SEPARATOR, TYPES};
use crate::doubt::Doubts;
use crate::input::Remembered;

/// Name that stands for all columns without a type of their own.
const OTHERS: &str = "*";
const ONE_CHARACTER: &str =
    "expected one ASCII punctuation character such as \";\", a space, or \"tab\"";

/// The format of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Format {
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
    pub format: Option<Format>,
    pub types: Vec<(String, Type)>,
    pub separator: Option<u8>,
    pub decimal: Option<Decimal>,
    pub header: Option<u64>,
    pub columns: Vec<String>,
    pub no_quotes: bool,
    /// Types of columns in earlier files and in stored records.
    pub known: Known,
    /// The tables that were imported with the same state file. `None` without one.
    pub tables: Option<EarlierTables>,
    /// Whether another program may still write the file. Then a last row without a line end is not read.
    pub may_grow: bool,
    /// How an earlier import has read the file of the same name.
    pub earlier: Option<Box<Structure>>,
    /// Whether all columns are fields and texts keep their apostrophes, also in a table that `export` has written.
    pub is_plain: bool,
    /// Whether a cell that does not fit the type of its column is stored as text.
    pub keeps_all: bool,
    /// The input, if it can be read twice.
    pub whole: Option<WholeFile>,
    /// Whether `export` has written the table.
    pub is_export: bool,
    /// Whether only the beginning determines the types, because nothing is stored.
    pub is_glance: bool,
    pub remembered: Arc<Remembered>,
    pub doubts: Doubts,
}

impl TableOptions {
    /// The declared type of a column.
    pub fn type_of(&self, name: &str) -> Option<Type> {
        let find = |name: &str| self.types.iter().rev().find(|(field, _)| field == name);
        let earlier = |name: &str| self.remembered.declared.get(name).copied();
        let named = find(name).or_else(|| find(OTHERS)).map(|(_, kind)| *kind);
        named.or_else(|| earlier(name)).or_else(|| earlier(OTHERS))
    }

    /// Whether amounts and totals are recognised. Otherwise the table is taken literally.
    pub fn interprets(&self) -> bool {
        !self.is_plain && !self.is_export
    }

    /// Whether `sample` is a whole file that is short enough for a closer look at each row.
    pub(super) fn is_statement(&self, sample: Sample<'_>) -> bool {
        self.interprets()
            && self.whole.is_some()
            && sample.has_ended
            && sample.text.len() <= STATEMENT_BYTES_MAX
    }

    /// A column with a declared type that is not among `names`.
    pub fn unknown_column<'a>(&'a self, names: &[Option<String>]) -> Option<&'a str> {
        let has = |field: &str| names.iter().flatten().any(|name| name == field);
        let mut fields = self.types.iter().map(|(field, _)| field.as_str());
        fields.find(|field| *field != OTHERS && !has(field))
    }

    /// Number of lines from which a table can begin. `None` if more rows are necessary to determine separator and types.
    pub fn lines_needed(&self) -> Option<usize> {
        let has_types = self.types.iter().any(|(field, _)| field == OTHERS);
        let header = self.header.and_then(|line| usize::try_from(line).ok()).unwrap_or(1).max(1);
        (has_types && self.separator.is_some()).then_some(header)
    }

    /// The options as text, to find out whether an earlier import had the same.
    pub fn text(&self) -> String {
        let TableOptions { format, types, separator, decimal, header, columns, no_quotes, .. } =
            self;
        format!("{:?}", (format, types, separator, decimal, header, columns, no_quotes))
    }

    /// The first option that has no effect on JSON.
    pub fn only_for_tables(&self) -> Option<Opt> {
        let options = [
            (!self.types.is_empty(), TYPES),
            (self.separator.is_some(), SEPARATOR),
            (self.decimal.is_some(), DECIMAL),
            (self.header.is_some(), HEADER),
            (!self.columns.is_empty(), COLUMNS),
            (self.no_quotes, NO_QUOTES),
        ];
        options.into_iter().find(|(is_used, _)| *is_used).map(|(_, name)| name)
    }
}

/// Parses `FIELD=TYPE`.
pub fn parse_type(text: &str) -> Result<(String, Type), String> {
    let expected = || "expected FIELD=text|int|float|bool|timestamp".to_owned();
    let (field, kind) = text.rsplit_once('=').ok_or_else(expected)?;
    Ok((field.to_owned(), type_named(kind).ok_or_else(expected)?))
}

/// The type with this name, if a user can declare it.
pub fn type_named(name: &str) -> Option<Type> {
    let declarable = [Type::Text, Type::Int, Type::Float, Type::Bool, Type::Timestamp];
    declarable.into_iter().find(|kind| kind.name() == name)
}

/// Parses one ASCII character, or `tab`.
pub fn parse_separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"\\t" | b"tab" => Ok(b'\t'),
        [separator] => check_separator(*separator),
        _ => Err(ONE_CHARACTER.to_owned()),
    }
}

/// Returns the character if it can separate fields.
pub fn check_separator(separator: u8) -> Result<u8, String> {
    match separator {
        b'"' | b'\\' | b'-' | b'.' => Err("this character occurs in values".to_owned()),
        b'\t' | b' ' => Ok(separator),
        _ if separator.is_ascii_punctuation() => Ok(separator),
        _ => Err(ONE_CHARACTER.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_declared_type_is_for_its_column_or_for_all_others() {
        let types = ["a=b=int", "*=text"].map(|text| parse_type(text).unwrap()).to_vec();
        let options = TableOptions { types, ..TableOptions::default() };
        assert_eq!(options.type_of("a=b"), Some(Type::Int));
        assert_eq!(options.type_of("c"), Some(Type::Text));
        assert_eq!(options.unknown_column(&[Some("c".to_owned()), None]), Some("a=b"));
        assert!(parse_type("a=number").is_err() && parse_type("a").is_err());
        assert_eq!((parse_separator("tab"), parse_separator(";")), (Ok(b'\t'), Ok(b';')));
        assert!(parse_separator("ab").is_err() && parse_separator("x").is_err());
        assert!(parse_separator("§").unwrap_err().contains("ASCII"));
    }
}
