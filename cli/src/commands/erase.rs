//! `erase`: erases documents for ever. Without `--yes` it only says what it would do.

use blockdb::{EraseOptions, ErasedRevisions, Error, SubjectReport};
use clap::Args;
use serde_json::json;

use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb erase users ada --reason 'request 2026-17' --yes
  blockdb erase --subject ada@example.org --reason 'request 2026-17' --yes

The documents are removed from all files of the database. Keys, times and hashes stay, so that all
receipts and proofs remain valid. The log says what was erased, when, by whom and why. In a
collection with personal keys (see create), the keys are removed too.

With --subject, all collections are searched whose schema marks a field with \"x-subject\": true. The
output is a report. If the command is interrupted, repeat it with the same reason.

Backups keep the documents until the next backup into the same folder.")]
pub struct Erase {
    /// Name of the collection
    #[arg(required_unless_present = "subject", conflicts_with = "subject")]
    name: Option<String>,
    /// Keys of the records
    #[arg(value_name = "KEY", required_unless_present = "subject")]
    keys: Vec<String>,
    /// Erase everything about the person with this identifier
    #[arg(long, value_name = "ID")]
    subject: Option<String>,
    /// Why; it stays in the log for ever, so it must not name the person
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Erase only this revision of each key
    #[arg(long, value_name = "N", conflicts_with_all = ["all_revisions", "subject"])]
    revision: Option<u64>,
    /// Erase all revisions of each key
    #[arg(long, alias = "all", conflicts_with = "subject")]
    all_revisions: bool,
    /// Confirm the operation
    #[arg(long)]
    yes: bool,
}

impl Erase {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        if !self.yes {
            return Err(Error::invalid(format!(
                "this would erase {}, which cannot be undone; nothing was changed. Repeat the command with --yes",
                match self.subject {
                    Some(_) => "all records about a person".to_owned(),
                    None => format!("the documents of {} keys", self.keys.len()),
                }
            ))
            .into());
        }
        if let Some(subject) = &self.subject {
            let report = cli.write(|db| Ok(db.erase_subject(subject, &self.reason)?))?;
            return print(&report, output);
        }
        let revisions = ErasedRevisions::of(self.revision, self.all_revisions);
        let options =
            EraseOptions { revisions, reason: self.reason.clone(), ..EraseOptions::default() };
        let keys: Vec<&str> = self.keys.iter().map(String::as_str).collect();
        let name = self.name.as_deref().unwrap_or_default();
        let erased = cli.write(|db| Ok(db.collection(name).erase(&keys, &options)?))?;
        Ok(output.object(&json!({
            "collection": name,
            "records": erased.records,
            "seq": erased.seq,
            "is_removed": erased.is_removed,
        }))?)
    }
}

fn print(report: &SubjectReport, output: &mut Output) -> Outcome {
    if output.is_json() {
        return Ok(output.object(report)?);
    }
    for line in report.to_string().lines() {
        output.line(line)?;
    }
    Ok(())
}
