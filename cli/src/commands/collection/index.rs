//! `index`: creates, drops and lists secondary indexes. The collection remains usable meanwhile.

use blockdb::{Code, Collection, Error, IndexInfo, IndexOptions, Object, Result, Value};
use blockdb_transfer::suggestions;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::args::{Cli, rejoin_field_paths};
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

const HEADINGS: [&str; 8] =
    ["name", "fields", "unique", "sparse", "state", "entries", "bytes", "provable"];

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb index create packages by_section section,-size
  blockdb index create users by_email email --unique --sparse
  blockdb index list packages
  blockdb index drop packages by_section")]
pub struct IndexCommand {
    #[command(subcommand)]
    operation: IndexOp,
}

#[derive(Subcommand, Debug)]
enum IndexOp {
    /// Create an index and wait until it is ready
    #[command(after_help = "\
Example:
  blockdb index create packages by_section section,-size

Fields can be dotted paths. A leading minus sorts in descending order. Each element of an array is
indexed. If two records have equal values, creating a unique index fails and names both records.

'$words(FIELD)' indexes the words of a field for `search`, and '$words' those of all texts.

A provable index refuses records with an array in one of its fields, or with another value than an
amount in the field of --sum.")]
    Create {
        /// Name of the collection
        name: String,
        /// Name of the index
        index: String,
        /// Fields to index, in order
        #[arg(value_name = "FIELD,-FIELD", allow_hyphen_values = true)]
        fields: String,
        /// Reject a record whose values equal those of another record
        #[arg(long)]
        unique: bool,
        /// Skip records that have none of the fields
        #[arg(long)]
        sparse: bool,
        /// Let `prove --filter` show that a result is complete; also for an index that exists
        #[arg(long)]
        provable: bool,
        /// Field that proven totals add up; it replaces an earlier one
        #[arg(long, value_name = "FIELD", requires = "provable")]
        sum: Option<String>,
    },
    /// Drop an index
    #[command(after_help = "Example:\n  blockdb index drop packages by_section")]
    Drop {
        /// Name of the collection
        name: String,
        /// Name of the index
        index: String,
    },
    /// List the indexes of a collection
    #[command(after_help = "Example:\n  blockdb index list packages")]
    List {
        /// Name of the collection
        name: String,
    },
}

impl IndexCommand {
    #[cfg(feature = "server")]
    pub fn only_reads(&self) -> bool {
        matches!(self.operation, IndexOp::List { .. })
    }

    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        match &self.operation {
            IndexOp::Create { name, index, fields, unique, sparse, provable, sum } => {
                let options = IndexOptions {
                    unique: *unique,
                    sparse: *sparse,
                    if_not_exists: *provable,
                    ..IndexOptions::default()
                };
                if fields.starts_with("--") {
                    let detail =
                        format!("the fields must come before {fields}: INDEX FIELD,-FIELD");
                    return Err(Error::invalid(detail).into());
                }
                let fields =
                    rejoin_field_paths(&fields.split(',').map(str::to_owned).collect::<Vec<_>>());
                let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
                let (info, warnings) = cli.run_with_write_access(|db| {
                    let collection = db.collection(name);
                    let mut info = collection.create_index(index, &fields, options)?;
                    if *provable {
                        if let Some(old_sum) = info.sum.as_ref().filter(|_| info.sum != *sum) {
                            print_note(cli.output, &format!("the index has the sum of {old_sum}, which this command replaces"));
                        }
                        let result = collection.make_provable(index, sum.as_deref());
                        info = result.map_err(|error| {
                            error.note("the index exists, and works for queries")
                        })?;
                    }
                    // A mistyped sum would be proven as 0.
                    let warnings = match output.is_terminal() || sum.is_some() {
                        true => unknown_field_warnings(
                            &collection,
                            &[&fields[..], sum.as_deref().as_slice()].concat(),
                        )?,
                        false => Vec::new(),
                    };
                    Ok((info, warnings))
                })?;
                warnings.iter().for_each(|warning| print_note(output.format(), warning));
                Ok(output.write_object(&info)?)
            }
            IndexOp::Drop { name, index } => {
                cli.run_with_write_access(|db| Ok(db.collection(name).drop_index(index)?))?;
                Ok(output.write_object(&json!({ "collection": name, "dropped": index }))?)
            }
            IndexOp::List { name } => {
                let indexes = cli.open_for_reading()?.collection(name).indexes()?;
                Ok(output.write_list(&indexes, &HEADINGS, index_row)?)
            }
        }
    }
}

/// Returns a sentence for each field of an index that no record has. Such a name is often mistyped.
fn unknown_field_warnings(collection: &Collection, fields: &[&str]) -> Result<Vec<String>> {
    let fields_as_filter =
        fields.iter().map(|field| (field.strip_prefix('-').unwrap_or(field), Value::Null));
    match suggestions::unknown_field_notes(collection, &fields_as_filter.collect::<Object>(), false)
    {
        // The user can manage indexes without the right to read records.
        Err(error) if error.code() == Code::PermissionDenied => Ok(Vec::new()),
        result => result,
    }
}

fn index_row(index: &IndexInfo) -> Vec<String> {
    let yes_or_no = |flag: bool| if flag { "yes" } else { "no" }.to_owned();
    vec![
        index.name.clone(),
        index.fields.join(","),
        yes_or_no(index.unique),
        yes_or_no(index.sparse),
        index.state.clone(),
        index.entries.to_string(),
        index.bytes.to_string(),
        index
            .sum
            .as_ref()
            .map_or_else(|| yes_or_no(index.provable), |sum| format!("with the sum of {sum}")),
    ]
}
