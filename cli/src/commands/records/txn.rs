//! `txn`: runs a list of operations as one atomic transaction.

use std::path::PathBuf;

use blockdb::{OperationList, OperationResult, TransactionOptions};
use clap::Args;

use crate::args::Cli;
use crate::commands::records::write::RequestIdOption;
use crate::exit::CommandResult;
use crate::input;
use crate::output::{Output, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb txn transfer.json
  echo '[{\"op\": \"update\", \"collection\": \"accounts\", \"key\": \"ada\",
          \"add\": {\"cents\": -200}},
         {\"op\": \"insert\", \"collection\": \"transfers\",
          \"document\": {\"from\": \"ada\", \"cents\": 200}}]' | blockdb txn -

FILE is a JSON array of operations. The field op is insert, put, update or get. An update adds the
amounts in add to the newest revision, and sets the fields in set. Operations run in order. If one
fails, nothing is written, and the error names the operation. Results are printed in the same order,
one per line: sequence number and revision of a written record, the record that was read, or null
for a missing key.")]
pub struct TxnCommand {
    /// File with the operations, or - for standard input
    file: PathBuf,
    /// Timeout of the transaction in milliseconds
    #[arg(long, value_name = "MS", default_value_t = TransactionOptions::default().timeout_ms)]
    timeout_ms: u64,
    #[command(flatten)]
    request_id: RequestIdOption,
}

impl TxnCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let list = OperationList::from_json(&input::read_text(&self.file, "list of operations")?)?;
        let options = TransactionOptions::default().timeout_ms(self.timeout_ms);
        let request_id = self.request_id.parse()?;
        let outcome = cli.run_single_write(|db| {
            Ok(match &request_id {
                None => db.run(&list, options)?,
                Some(id) => db.run_once(&list, options, id)?,
            })
        })?;
        if output.is_json() {
            return Ok(output.write_line(&outcome.to_json())?);
        }
        for result in &outcome.results {
            match result {
                OperationResult::Written(written) => {
                    let key = written.key.clone();
                    let collection = written.collection.clone();
                    let seq = written.seq.to_string();
                    let revision = written.revision.to_string();
                    output.write_rows(
                        &["collection", "key", "seq", "revision"],
                        vec![vec![collection, key, seq, revision]],
                    )?;
                }
                OperationResult::Read(Some(record)) => output.write_record(record)?,
                OperationResult::Read(None) => output.write_line("null")?,
            }
        }
        print_note(cli.output, &format!("transaction {}", outcome.transaction));
        Ok(())
    }
}
