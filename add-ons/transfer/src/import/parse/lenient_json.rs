//! Reads the JSON of other programs. On request, it rewrites the values that a document cannot contain.

use blockdb::Document;
use blockdb_logs::rewrite_json;

use super::{ParseOptions, read_document};
use crate::option_names::{KEEP_ALL_OPTION, ROUND_DECIMALS_OPTION};

/// Reads a document, and counts its rounded decimals. If only the option for keeping it is missing, the error names it.
pub fn parse_document(text: &[u8], options: &ParseOptions) -> blockdb::Result<(Document, u64)> {
    let read = |text: &[u8]| read_document(text, options.rounds_decimals);
    read(text).or_else(|error| {
        let rewritten = rewrite_json(text, &|json| read(json.as_bytes()).is_ok());
        match rewritten.map(|json| read(json.as_bytes())) {
            Some(result) if options.rewrites_unstorable_values => result,
            Some(Ok(_)) if Document::from_json_rounded(text).is_ok() => Err(error
                .note(format!("{ROUND_DECIMALS_OPTION} or {KEEP_ALL_OPTION} stores the document"))),
            Some(Ok(_)) => Err(error.note(format!("{KEEP_ALL_OPTION} stores the document"))),
            _ => Err(error),
        }
    })
}
