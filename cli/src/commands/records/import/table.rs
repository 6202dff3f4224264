//! The options of `import` for tables.

use blockdb_transfer::steps::{parse_separator, parse_type};
use blockdb_transfer::{self as transfer, ColumnType, ImportOptions, InputFormat};
use clap::Args;

/// Heading of the options in the help.
const TABLES_HEADING: &str = "Tables";

/// Options for reading tables.
#[derive(Args, Debug)]
pub struct TableArgs {
    /// Format of the input, if it is not detected
    #[arg(long, value_enum, value_name = "json|csv|tsv|copy", help_heading = TABLES_HEADING)]
    format: Option<InputFormatArg>,
    /// Type of a column; * means all others. With debit, amounts with CR are negative. Can be repeated
    #[arg(
        long = "type",
        value_name = "FIELD=text|int|float|debit|bool|timestamp",
        value_parser = parse_type,
        help_heading = TABLES_HEADING
    )]
    types: Vec<(String, ColumnType)>,
    /// Character between the fields, or tab
    #[arg(long, value_name = "CHARACTER", value_parser = parse_separator, help_heading = TABLES_HEADING)]
    separator: Option<u8>,
    /// Character before the decimals of a number
    #[arg(long, value_enum, value_name = "point|comma", help_heading = TABLES_HEADING)]
    decimal: Option<DecimalMarkArg>,
    /// Line of the header, if it is not the first row; 0 if there is none
    #[arg(long, value_name = "LINE", help_heading = TABLES_HEADING)]
    header: Option<u64>,
    /// Names of the columns, with commas between them. With --header, they replace those of the header
    #[arg(long, value_name = "NAMES", value_delimiter = ',', help_heading = TABLES_HEADING)]
    columns: Vec<String>,
    /// Read quotes as part of the values
    #[arg(long, help_heading = TABLES_HEADING)]
    no_quotes: bool,
}

/// The format of an input.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum InputFormatArg {
    /// JSON in any layout
    Json,
    /// Fields between separators, with a header
    Csv,
    /// Fields between tabs, with a header
    Tsv,
    /// The text format of PostgreSQL's COPY
    Copy,
}

/// The character before the decimals.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum DecimalMarkArg {
    /// 12.5
    Point,
    /// 12,5
    Comma,
}

impl TableArgs {
    /// The options of an import that has only these.
    pub fn options(&self) -> ImportOptions {
        ImportOptions {
            format: self.format.map(|format| match format {
                InputFormatArg::Json => InputFormat::Json,
                InputFormatArg::Csv => InputFormat::Csv,
                InputFormatArg::Tsv => InputFormat::Tsv,
                InputFormatArg::Copy => InputFormat::Copy,
            }),
            types: self.types.clone(),
            separator: self.separator,
            decimal: self.decimal.map(|decimal| match decimal {
                DecimalMarkArg::Point => transfer::DecimalSeparator::Point,
                DecimalMarkArg::Comma => transfer::DecimalSeparator::Comma,
            }),
            header: self.header,
            columns: self.columns.clone(),
            no_quotes: self.no_quotes,
            ..ImportOptions::default()
        }
    }
}
