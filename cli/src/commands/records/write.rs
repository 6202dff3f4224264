//! `insert` and `put`: write one document from the command line or from standard input.

use std::path::Path;

use blockdb::{Document, Error, KeyedDocument, RequestId};
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::input;
use crate::output::Output;

/// The option of the commands that make exactly one write.
#[derive(Args, Debug)]
pub struct RequestIdOption {
    /// Unique name of this write. A repeat stores nothing, and prints the first result
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
}

impl RequestIdOption {
    pub fn parse(&self) -> blockdb::Result<Option<RequestId>> {
        self.request_id.as_deref().map(RequestId::from_name).transpose()
    }
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb insert events --key e-1 '{\"user\": \"u1\", \"amount_cents\": 1200}'
  blockdb insert payments --request-id order-17 '{\"amount_cents\": 1200}'
  date +'{\"now\": \"%s\"}' | blockdb insert events -

Without --key, the key is taken from the collection's key field. A collection without one generates
it (UUIDv7). If the key already exists, the command fails: records are never overwritten.")]
pub struct InsertCommand {
    /// Name of the collection
    name: String,
    /// Key of the new record
    #[arg(long)]
    key: Option<String>,
    /// Document in JSON, or - for standard input
    #[arg(value_name = "JSON|-")]
    document: String,
    #[command(flatten)]
    request_id: RequestIdOption,
}

impl InsertCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let item =
            KeyedDocument { key: self.key.clone(), document: parse_document(&self.document)? };
        let request_id = self.request_id.parse()?;
        let record = cli.run_single_write(|db| {
            let collection = db.collection(&self.name);
            Ok(match &request_id {
                None => collection.insert(item)?,
                Some(id) => collection.insert_once(item, id)?,
            })
        })?;
        output.write_record(&record)
    }
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb put notes n-1 '{\"text\": \"second thoughts\"}' --expect 1

Revisions must be enabled for the collection (create --revisions, or configure NAME revisions=true).
With --expect, the document is written only if the newest revision has this number; 0 means that the
key must not exist.")]
pub struct PutCommand {
    /// Name of the collection
    name: String,
    /// Key of the record
    key: String,
    /// Document in JSON, or - for standard input
    #[arg(value_name = "JSON|-")]
    document: String,
    /// Expected number of the newest revision
    #[arg(long, value_name = "N")]
    expect: Option<u64>,
    #[command(flatten)]
    request_id: RequestIdOption,
}

impl PutCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let document = parse_document(&self.document)?;
        let request_id = self.request_id.parse()?;
        let record = cli.run_single_write(|db| {
            let collection = db.collection(&self.name);
            Ok(match &request_id {
                None => collection.put(&self.key, document, self.expect)?,
                Some(id) => collection.put_once(&self.key, document, self.expect, id)?,
            })
        })?;
        output.write_record(&record)
    }
}

fn parse_document(argument: &str) -> blockdb::Result<Document> {
    match argument {
        "-" => Document::from_json(&input::read_text(Path::new("-"), "JSON document")?),
        text => Document::from_json(text).map_err(|error| with_quoting_advice(error, text)),
    }
}

/// Adds advice if the shell has removed the double quotes of a JSON argument.
pub fn with_quoting_advice(error: Error, text: &str) -> Error {
    match text.starts_with('{') && text.len() > 2 && !text.contains('"') {
        true => error.note(
            "field names and texts need double quotes, and the shell needs single quotes around the JSON: \
             '{\"user\": \"u1\"}'",
        ),
        false => error,
    }
}
