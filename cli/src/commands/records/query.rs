//! The option `--query`, with which all commands take the syntax of the console.

use blockdb::{Collection, Object, Result};
use blockdb_transfer::typed::{self, Typed, joined};
use clap::Args;

use crate::output::{Format, note};

#[derive(Args, Debug, Default)]
pub struct TypedQuery {
    /// A query as in the console: words, "phrases", field:value, amount > 100, OR, -word
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    query: Option<String>,
}

impl TypedQuery {
    /// Parses the query, and returns a filter for the records that match both the query and `filter`.
    pub fn and(&self, filter: Object, collection: &Collection) -> Result<Typed> {
        let Some(text) = &self.query else {
            return Ok(Typed { filter, hints: Vec::new(), warnings: Vec::new() });
        };
        let mut typed = typed::parse(text, collection)?;
        if !filter.is_empty() {
            typed.filter = joined("$and", vec![filter, typed.filter]);
        }
        Ok(typed)
    }
}

/// Prints the warnings of a query, and its hints if it has found nothing.
pub fn note_query(typed: &Typed, is_empty: bool, format: Format) {
    let hints = typed.hints.iter().filter(|_| is_empty);
    typed.warnings.iter().chain(hints).for_each(|sentence| note(format, sentence));
}
