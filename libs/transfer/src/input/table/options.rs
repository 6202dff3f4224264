//! Command-line options for tables.

use clap::Args;

use super::earlier::EarlierTables;
use super::known::Known;
use super::number::Decimal;
use super::structure::Structure;
use super::types::Type;

/// Heading of the options in the help.
const TABLES: &str = "Tables";
/// Name that stands for all columns without a type of their own.
const OTHERS: &str = "*";

/// The format of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// JSON in any layout
    Json,
    /// Fields between separators, with a header
    Csv,
    /// Fields between tabs, with a header
    Tsv,
    /// The text format of PostgreSQL's COPY
    Copy,
}

/// Options for reading tables.
#[derive(Args, Clone, Debug, Default)]
pub struct TableOptions {
    /// Format of the input, if it is not detected
    #[arg(long, value_enum, value_name = "json|csv|tsv|copy", help_heading = TABLES)]
    pub format: Option<Format>,
    /// Type of a column; * stands for all others. Can be repeated
    #[arg(
        long = "type",
        value_name = "FIELD=text|int|float|bool|timestamp",
        value_parser = parse_type,
        help_heading = TABLES
    )]
    pub types: Vec<(String, Type)>,
    /// Character between the fields, or tab
    #[arg(long, value_name = "CHARACTER", value_parser = parse_separator, help_heading = TABLES)]
    pub separator: Option<u8>,
    /// Character before the decimals of a number
    #[arg(long, value_enum, value_name = "point|comma", help_heading = TABLES)]
    pub decimal: Option<Decimal>,
    /// Line of the header, if it is not the first row; 0 if there is none
    #[arg(long, value_name = "LINE", help_heading = TABLES)]
    pub header: Option<u64>,
    /// Names of the columns, with commas between them. With --header, they replace those of the header
    #[arg(long, value_name = "NAMES", value_delimiter = ',', help_heading = TABLES)]
    pub columns: Vec<String>,
    /// Read quotes as part of the values
    #[arg(long, help_heading = TABLES)]
    pub no_quotes: bool,
    /// Types of columns in earlier files and in stored records.
    #[arg(skip)]
    pub known: Known,
    /// The tables that were imported with the same state file. `None` without one.
    #[arg(skip)]
    pub tables: Option<EarlierTables>,
    /// Whether another program may still write the file. Then a last row without a line end is not read.
    #[arg(skip)]
    pub may_grow: bool,
    /// How an earlier import has read the file of the same name.
    #[arg(skip)]
    pub earlier: Option<Box<Structure>>,
    /// Whether all columns are fields and texts keep their apostrophes, also in a table that `export` has written.
    #[arg(skip)]
    pub is_plain: bool,
}

impl TableOptions {
    /// The declared type of a column.
    pub fn type_of(&self, name: &str) -> Option<Type> {
        let find = |name: &str| self.types.iter().rev().find(|(field, _)| field == name);
        find(name).or_else(|| find(OTHERS)).map(|(_, kind)| *kind)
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
    pub fn only_for_tables(&self) -> Option<&'static str> {
        let options = [
            (!self.types.is_empty(), "--type"),
            (self.separator.is_some(), "--separator"),
            (self.decimal.is_some(), "--decimal"),
            (self.header.is_some(), "--header"),
            (!self.columns.is_empty(), "--columns"),
            (self.no_quotes, "--no-quotes"),
        ];
        options.into_iter().find(|(is_used, _)| *is_used).map(|(_, name)| name)
    }
}

fn parse_type(text: &str) -> Result<(String, Type), String> {
    let expected = || "expected FIELD=text|int|float|bool|timestamp".to_owned();
    let (field, kind) = text.rsplit_once('=').ok_or_else(expected)?;
    let kind = match kind {
        "text" => Type::Text,
        "int" => Type::Int,
        "float" => Type::Float,
        "bool" => Type::Bool,
        "timestamp" => Type::Timestamp,
        _ => return Err(expected()),
    };
    Ok((field.to_owned(), kind))
}

fn parse_separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        [separator] if separator.is_ascii_graphic() && !separator.is_ascii_alphanumeric() => {
            match separator {
                b'"' | b'\\' | b'-' | b'.' => Err("this character occurs in values".to_owned()),
                separator => Ok(*separator),
            }
        }
        b"\t" | b"\\t" | b"tab" => Ok(b'\t'),
        b" " => Ok(b' '),
        _ => Err("expected one character such as \";\", or \"tab\"".to_owned()),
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
    }
}
