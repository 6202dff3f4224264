//! `describe`: shows identity, settings, size and fields of a collection.

use blockdb::Code;
use blockdb::hosting::collections::FieldPath;
use blockdb_transfer::fields;
use blockdb_transfer::presentation::Presentation;
use clap::Args;

use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb describe packages")]
pub struct Describe {
    /// Name of the collection
    name: String,
}

impl Describe {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let db = cli.open_to_read()?;
        let collection = db.collection(&self.name);
        output.object(&collection.describe()?)?;
        if output.is_json() || !output.is_terminal() {
            return Ok(());
        }
        let mut sample = match fields::describe(&collection) {
            // An operator may see the settings, but no documents.
            Err(error) if error.code() == Code::PermissionDenied => return Ok(()),
            sample => sample?,
        };
        let presentation = Presentation::of(&collection)?;
        sample.fields.sort_by_cached_key(|field| {
            FieldPath::parse(&field.path)
                .map_or(usize::MAX, |it| presentation.place(it.likely_names()[0]))
        });
        let row = |field: fields::Field| {
            let mut types = Vec::from_iter(field.types.into_keys()).join(", ");
            if presentation.time_field().is_some_and(|it| it.as_str() == field.path) {
                types += " (event time)";
            }
            vec![field.path, types, field.count.to_string()]
        };
        let count_heading = if sample.complete {
            "records".to_owned()
        } else {
            format!("of the newest {} records", sample.records)
        };
        output.line("")?;
        Ok(output.rows(
            &["field", "type", &count_heading],
            sample.fields.into_iter().map(row).collect(),
        )?)
    }
}
