//! The option `--query`, with which all commands take the syntax of the console.

use blockdb::{Collection, Object, Result};
use blockdb_transfer::query_syntax::{self, ParsedQuery, join_filters};
use clap::Args;

use crate::output::{OutputFormat, print_note};

#[derive(Args, Debug, Default)]
pub struct QueryArg {
    /// A query as in the console: words, "phrases", field:value, amount > 100, OR, -word
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    query: Option<String>,
}

impl QueryArg {
    /// Parses the query, and returns a filter for the records that match both the query and `filter`.
    pub fn combine_with(&self, filter: Object, collection: &Collection) -> Result<ParsedQuery> {
        let Some(text) = &self.query else {
            return Ok(ParsedQuery { filter, hints: Vec::new(), warnings: Vec::new() });
        };
        let mut parsed_query = query_syntax::parse(text, collection)?;
        if !filter.is_empty() {
            parsed_query.filter = join_filters("$and", vec![filter, parsed_query.filter]);
        }
        Ok(parsed_query)
    }
}

/// Prints the warnings of a query, and its hints if it has found nothing.
pub fn print_query_notes(parsed_query: &ParsedQuery, has_no_results: bool, format: OutputFormat) {
    let hints = parsed_query.hints.iter().filter(|_| has_no_results);
    parsed_query.warnings.iter().chain(hints).for_each(|message| print_note(format, message));
}
