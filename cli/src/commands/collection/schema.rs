//! `schema`: sets and shows the JSON Schema of a collection.

use std::path::{Path, PathBuf};

use blockdb::{Code, Document, Error};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::args::Cli;
use crate::commands::protection::data_subject;
use crate::exit::CommandResult;
use crate::input;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb schema set packages package.schema.json
  blockdb schema show packages

Schemas are written in JSON Schema 2020-12. Schemas of pydantic and zod models are accepted. An
unsupported keyword is refused by name. docs/guides/schema.md lists all supported ones.")]
pub struct SchemaCommand {
    #[command(subcommand)]
    operation: SchemaOp,
}

#[derive(Subcommand, Debug)]
enum SchemaOp {
    /// Set the schema that documents must match
    #[command(after_help = "\
Example:
  blockdb schema set packages package.schema.json

The schema is rejected if the newest revision of an existing record violates it.")]
    Set {
        /// Name of the collection
        name: String,
        /// Schema file, - for standard input
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
    },
    /// Print the current schema
    #[command(after_help = "Example:\n  blockdb schema show packages")]
    Show {
        /// Name of the collection
        name: String,
    },
}

impl SchemaCommand {
    #[cfg(feature = "server")]
    pub fn only_reads(&self) -> bool {
        matches!(self.operation, SchemaOp::Show { .. })
    }

    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        match &self.operation {
            SchemaOp::Set { name, file } => {
                let schema = read_schema(file)?;
                let (version, info) = cli.run_with_write_access(|db| {
                    let collection = db.collection(name);
                    let version = collection.set_schema(&schema)?;
                    let info = collection.describe()?;
                    if info.settings.is_followed() {
                        data_subject::mark_renamed_personal_columns(db, name, false, cli);
                    }
                    Ok((version, info))
                })?;
                data_subject::warn_of_unerasable_keys(&info, output)?;
                Ok(output.write_object(&json!({ "collection": name, "schema": version }))?)
            }
            SchemaOp::Show { name } => {
                let info = cli.open_for_reading()?.collection(name).describe()?;
                let schema = info.schema.ok_or_else(|| {
                    Error::new(Code::NotFound, format!("collection {name:?} has no schema"))
                })?;
                if output.is_json() {
                    Ok(output.write_object(&schema)?)
                } else {
                    Ok(output.write_line(&format!("{:#}", schema.source))?)
                }
            }
        }
    }
}

/// Reads a schema from a file or from standard input.
pub fn read_schema(file: &Path) -> blockdb::Result<Document> {
    let text = input::read_text(file, "JSON schema")?;
    Document::from_json(&text).map_err(|error| {
        let file_name = file.display();
        Error::invalid(format!(
            "the schema in {file_name} is not a JSON object: {}",
            error.detail()
        ))
    })
}
