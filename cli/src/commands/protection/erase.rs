//! `erase`: erases documents for ever. Without `--yes` it only says what it would do.

use blockdb::api::operation::erasure::EraseRecords;
use blockdb::{Error, SubjectOptions};
#[cfg(feature = "server")]
use blockdb_postgres::related_collections;
use clap::Args;
use serde_json::json;

use super::data_subject::{self, SubjectScope};
use super::forwarded::erase_and_warn;
use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb erase users ada --reason 'request 2026-17' --yes
  blockdb erase --subject ada@example.org
  blockdb erase --subject ada@example.org --reason 'request 2026-17' --yes

The documents are removed from all files of the database. Keys, times and hashes stay, so that all
receipts and proofs remain valid. The log says what was erased, when, by whom and why. In a
collection with personal keys (see create), the keys are removed too. If a key has several
revisions, choose with --revision or --all-revisions.

With --subject, all collections are searched whose schema marks a field with \"x-subject\": true. The
output is a report. Without --yes it only shows the counts; `blockdb export --subject` shows the
records. If the command is interrupted, repeat it with the same reason. The status is 4 if nothing
matches, and 1 if rules protect all matches. Protected records are erased when their rule ends.

The backup of a server gets the erasure at once, and keeps the documents for a day. Other backups keep
them until the next backup into the same folder.")]
pub struct EraseCommand {
    /// Name of the collection
    #[arg(required_unless_present = "subject", conflicts_with = "subject")]
    name: Option<String>,
    /// Keys of the records
    #[arg(value_name = "KEY", required_unless_present = "subject")]
    keys: Vec<String>,
    /// Erase everything about the person with this identifier
    #[arg(long, value_name = "ID")]
    subject: Option<String>,
    #[command(flatten)]
    scope: SubjectScope,
    /// Reason for the erasure. It stays in the log for ever, so it must not name the person
    #[arg(long, value_name = "TEXT", required_unless_present = "subject")]
    reason: Option<String>,
    /// Erase only this revision of each key
    #[arg(long, value_name = "N", conflicts_with_all = ["all_revisions", "subject"])]
    revision: Option<u64>,
    /// Erase all revisions of each key; with --subject, also those that do not name the person
    #[arg(long)]
    all_revisions: bool,
    /// Erase now. Without this option, nothing is changed
    #[arg(long)]
    yes: bool,
}

/// Warns that erased data can come back or stay elsewhere, if the collection `name` follows a PostgreSQL table.
/// `erased_collections` are the other collections in which the same command has erased records.
pub(super) fn warn_if_followed(
    db: &blockdb::Db,
    name: &str,
    erased_collections: &[&str],
    cli: &Cli,
) -> blockdb::Result<()> {
    if db.collection(name).describe()?.settings.is_followed() {
        print_note(
            cli.output,
            &format!(
                "{name} follows PostgreSQL; a row that is still there, or was not stored yet, can bring the data back. \
             This cannot happen if you had deleted it there and run blockdb compare before"
            ),
        );
        // The erasure is done, so a failure is only a note.
        match related_collections(db, name) {
            Ok(mut related) => {
                related.retain(|it| !erased_collections.contains(&it.as_str()));
                if !related.is_empty() {
                    let note = format!(
                        "after a migration, rows of {name} can also be in {}. Nothing was erased there, so repeat the \
                         erasure there",
                        related.join(", ")
                    );
                    print_note(cli.output, &note);
                }
            }
            Err(error) => {
                let note = format!(
                    "cannot check whether a migration has left rows of {name} in another collection: {}",
                    error.detail()
                );
                print_note(cli.output, &note);
            }
        }
    }
    Ok(())
}

#[cfg(not(feature = "server"))]
fn related_collections(_: &blockdb::Db, _: &str) -> blockdb::Result<Vec<String>> {
    Err(Error::new(blockdb::Code::Unsupported, "this build cannot read the follower's journal"))
}

impl EraseCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let reason = self.reason.clone().unwrap_or_default();
        if let Some(subject) = &self.subject {
            let options =
                SubjectOptions { dry_run: !self.yes, ..self.scope.options(self.all_revisions) };
            return data_subject::erase(cli, subject, &reason, &options, output);
        }
        if !self.yes {
            return Err(Error::invalid(format!(
                "this would erase the documents of {} keys, which cannot be undone; nothing was changed. Repeat the \
                 command with --yes",
                self.keys.len()
            ))
            .into());
        }
        let name = self.name.as_deref().unwrap_or_default();
        let request = EraseRecords {
            collection: name.to_owned(),
            keys: self.keys.clone(),
            reason,
            revision: self.revision,
            all_revisions: self.all_revisions,
            background: false,
        };
        let report = cli.run_with_write_access(|db| {
            let report = erase_and_warn(db, &request, cli)?;
            warn_if_followed(db, name, &[], cli)?;
            super::backup_note::warn_if_server_stopped(db, cli);
            Ok(report)
        })?;
        if !report.is_removed {
            // The beginning of an advised command: `blockdb`, with `--db` if this command has it.
            let program = &cli.program;
            let message = format!(
                "the records are erased, but their documents may still be in files. In a cluster, `{program} cluster status` \
                 shows which nodes are behind. Repeat this command later to confirm the removal"
            );
            print_note(output.format(), &message);
        }
        match report.backup.as_ref().filter(|it| report.records > 0 || it.pending.is_some()) {
            Some(backup) => print_note(output.format(), &backup.to_string()),
            None if report.records > 0 => print_note(
                output.format(),
                "each backup keeps its copies of the documents until its next run",
            ),
            None => {}
        }
        let mut fields = json!({
            "collection": name,
            "records": report.records,
            "seq": report.seq,
            "is_removed": report.is_removed,
        });
        if let Some(backup) = report.backup.filter(|_| output.is_json()) {
            fields["backup"] = json!(backup);
        }
        Ok(output.write_object(&fields)?)
    }
}
