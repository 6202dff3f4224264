//! `describe`: shows identity, settings, size and fields of a collection.

use blockdb::Code;
use blockdb::unstable::collections::FieldPath;
use blockdb_transfer::fields;
use blockdb_transfer::presentation::RecordPresentation;
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb describe packages")]
pub struct DescribeCommand {
    /// Name of the collection
    name: String,
}

impl DescribeCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let db = cli.open_for_reading()?;
        let collection = db.collection(&self.name);
        output.write_object(&collection.describe()?)?;
        if output.is_json() || !output.is_terminal() {
            return Ok(());
        }
        let mut sample = match fields::sample_field_stats(&collection) {
            // An operator may see the settings, but no documents.
            Err(error) if error.code() == Code::PermissionDenied => return Ok(()),
            sample => sample?,
        };
        let presentation = RecordPresentation::load(&collection)?;
        sample.fields.sort_by_cached_key(|field| {
            FieldPath::parse(&field.path).map_or(usize::MAX, |it| {
                presentation.field_position(it.split_keeping_abbreviations()[0])
            })
        });
        let field_row = |field: fields::FieldStats| {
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
        output.write_line("")?;
        Ok(output.write_rows(
            &["field", "type", &count_heading],
            sample.fields.into_iter().map(field_row).collect(),
        )?)
    }
}
