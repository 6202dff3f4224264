//! `erase --subject` and `export --subject`: the records about one person, the data subject. They are found
//! by the fields that a schema marks with `x-subject`.

use blockdb::unstable::collections::DataSubjectMarks;
use blockdb::{
    Code, CollectionInfo, Db, Document, Error, SubjectOptions, SubjectOutcome, SubjectRecord,
    SubjectReport, doc,
};
#[cfg(feature = "server")]
use blockdb_postgres::propagate_subject_marks as propagate_marks_if_built_in;
use clap::Args;
use serde_json::json;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

const NO_MATCH_MESSAGE: &str = "no record has this value in a field that is marked with \"x-subject\"; check the value, and \
                        the collections that were not searched";

/// The options that limit the search to some collections.
#[derive(Args, Debug)]
pub struct SubjectScope {
    /// With --subject: search only the collections of this tenant
    #[arg(long, value_name = "NAME", requires = "subject", conflicts_with = "name")]
    tenant: Option<String>,
    /// With --subject: search only this collection, or those with a prefix such as 'shop.*'; can be repeated
    #[arg(long, value_name = "PATTERN", requires = "subject", conflicts_with = "name")]
    on: Vec<String>,
}

impl SubjectScope {
    pub fn options(&self, all_revisions: bool) -> SubjectOptions {
        let tenant = self.tenant.clone();
        let on = Some(self.on.clone()).filter(|patterns| !patterns.is_empty());
        SubjectOptions { tenant, on, all_revisions, ..SubjectOptions::default() }
    }
}

/// Erases the records about a person, or counts them in a dry run. Fails after the report if nothing is erased.
pub fn erase(
    cli: &Cli,
    subject: &str,
    reason: &str,
    options: &SubjectOptions,
    output: &mut Output,
) -> CommandResult {
    let report = if options.dry_run {
        let db = cli.open_for_reading()?;
        mark_renamed_personal_columns(&db, "", true, cli);
        db.erase_subject_with(subject, reason, options)?
    } else {
        cli.run_with_write_access(|db| {
            mark_renamed_personal_columns(db, "", false, cli);
            let report = db.erase_subject_with(subject, reason, options)?;
            let erased = report.collections.iter().filter(|it| !it.erasures.is_empty());
            let erased = Vec::from_iter(erased.map(|it| it.collection.as_str()));
            for name in report.collections.iter().map(|searched| &searched.collection) {
                super::erase::warn_if_followed(db, name, &erased, cli)?;
            }
            if !erased.is_empty() {
                super::backup_note::warn_if_server_stopped(db, cli);
            }
            // A server names the destinations in its report.
            if db.is_embedded() {
                let names = Vec::from_iter(report.collections.iter().map(|it| &*it.collection));
                super::forwarded::warn_if_forwarded(db, &names, cli);
            }
            Ok(report)
        })?
    };
    print_report(&report, output)?;
    explain_other_revisions(&report, cli, output);
    let erasable_count = report.erasable();
    let retained_count = report.retained();
    let retention_note = format!(
        "a retention rule or a legal hold protects {retained_count} records; they are erased automatically when it ends"
    );
    let searched = report.collections.iter().map(|result| result.collection.as_str());
    let names = searched.chain(report.not_searched.iter().filter_map(|it| it.split(' ').next()));
    check_scope(options, &report.on, &names.collect::<Vec<_>>(), output)?;
    match report.outcome {
        SubjectOutcome::Incomplete => {
            return Err(incomplete_search_error(&report.damaged(), cli).into());
        }
        SubjectOutcome::NotFound => return Err(Error::new(Code::NotFound, NO_MATCH_MESSAGE).into()),
        _ if options.dry_run => {
            return Err(Error::invalid(format!(
                "this would erase {erasable_count} records now and {retained_count} later, which cannot be undone; nothing was \
                 changed. Repeat the command with --reason and --yes"
            ))
            .into());
        }
        SubjectOutcome::Retained => return Err(Error::new(Code::Retained, retention_note).into()),
        SubjectOutcome::PartlyRetained => print_note(output.format(), &retention_note),
        SubjectOutcome::Repeated => print_note(
            output.format(),
            "no record matches now, and nothing was erased; the report lists earlier erasures with the same reason. If \
             these were for another person, check the identifier and use a new reason",
        ),
        _ => {}
    }
    Ok(())
}

/// Marks the earlier names of marked PostgreSQL columns in the collections whose names begin with `prefix`, and prints what a
/// search by person can still miss. A failure is only a note, because it must not prevent an erasure.
pub fn mark_renamed_personal_columns(db: &Db, prefix: &str, is_dry_run: bool, cli: &Cli) {
    let notes = propagate_marks_if_built_in(db, prefix, is_dry_run).unwrap_or_else(|error| {
        vec![format!("cannot check for renamed PostgreSQL columns: {}", error.detail())]
    });
    for note in &notes {
        print_note(cli.output, note);
    }
}

#[cfg(not(feature = "server"))]
fn propagate_marks_if_built_in(db: &Db, prefix: &str, _: bool) -> blockdb::Result<Vec<String>> {
    let note = |info: &CollectionInfo| {
        format!(
            "this build cannot read the journal of {}; if a marked column was renamed, mark its earlier names too",
            info.name
        )
    };
    Ok(db.collections(prefix)?.iter().filter(|it| it.settings.is_followed()).map(note).collect())
}

/// Names the patterns of `--on` and `--tenant` that match none of the collections `names`. Fails if none matches.
fn check_scope(
    options: &SubjectOptions,
    patterns: &[String],
    names: &[&str],
    output: &Output,
) -> CommandResult {
    let unmatched =
        patterns.iter().filter(|on| !names.iter().any(|name| matches_pattern(on, name)));
    let unmatched: Vec<&str> = unmatched.map(String::as_str).collect();
    if unmatched.is_empty() || options.on.is_none() && options.tenant.is_none() {
        return Ok(());
    }
    let message =
        format!("no collection matches {}; check --on and --tenant", unmatched.join(", "));
    if unmatched.len() == patterns.len() {
        return Err(Error::new(Code::NotFound, message).into());
    }
    print_note(output.format(), &message);
    Ok(())
}

fn matches_pattern(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// The error after a search that has skipped damaged leaves.
fn incomplete_search_error(damaged: &[&str], cli: &Cli) -> Error {
    let names = damaged.join(", ");
    let program = &cli.program;
    let detail = format!(
        "damaged leaves of {names} could not be searched, and may be about the person; run `{program} repair`, and repeat \
         the command. If the damage remains, see \"Damaged files\" in docs/operate/troubleshooting.md"
    );
    Error::new(Code::Corrupt, detail)
}

fn print_report(report: &SubjectReport, output: &mut Output) -> CommandResult {
    if output.is_json() {
        output.write_object(report)?;
    } else {
        report.to_string().lines().try_for_each(|line| output.write_line(line))?;
    }
    // Notes on stderr follow the report.
    Ok(output.flush()?)
}

/// Explains how to erase the revisions that do not name the person.
fn explain_other_revisions(report: &SubjectReport, cli: &Cli, output: &Output) {
    let program = &cli.program;
    for result in report.collections.iter().filter(|result| result.other_revisions > 0) {
        let collection_name = &result.collection;
        let count = result.other_revisions;
        let advice = if report.is_dry_run {
            format!("add --all-revisions --on {collection_name} for this collection")
        } else {
            format!("run {program} erase {collection_name} KEY --all-revisions --reason TEXT --yes")
        };
        let message = format!(
            "revisions in {collection_name} that do not name the person stay ({count}); {program} history {collection_name} KEY shows \
             them. If they are about the same person, {advice}"
        );
        print_note(output.format(), &message);
    }
}

/// Writes the records about a person, one JSON object per line.
pub fn export(
    cli: &Cli,
    subject: &str,
    options: SubjectOptions,
    output: &mut Output,
) -> CommandResult {
    let db = cli.open_for_reading()?;
    mark_renamed_personal_columns(&db, "", true, cli);
    let mut page = db.export_subject(subject, &options)?;
    let format = output.format();
    if !page.on.is_empty() {
        print_note(format, &format!("searched only: {}", page.on.join(", ")));
    }
    if !page.not_searched.is_empty() {
        print_note(format, &format!("not searched: {}", page.not_searched.join(", ")));
    }
    if page.other_revisions > 0 {
        let count = page.other_revisions;
        print_note(
            format,
            &format!(
                "{count} other revisions of the same keys do not name the person; --all-revisions adds them"
            ),
        );
    }
    if page.other_case > 0 {
        let count = page.other_case;
        print_note(
            format,
            &format!("{count} records with the identifier in another letter case were left out"),
        );
    }
    if page.mentions > 0 {
        let location = "in their key or within a marked field";
        print_note(
            format,
            &format!("{} records with the identifier {location} were left out", page.mentions),
        );
    }
    // A failure is only a note, because it must not prevent the export.
    if let Err(error) = report_authored_revisions(&db, &page.on, subject, cli) {
        print_note(
            format,
            &format!("cannot count the revisions that the person has made: {}", error.detail()),
        );
    }
    if options.on.is_some() || options.tenant.is_some() {
        let collections = db.collections("")?;
        let names: Vec<&str> = collections.iter().map(|info| info.name.as_str()).collect();
        check_scope(&options, &page.on, &names, output)?;
    }
    let damage_error =
        (!page.damaged().is_empty()).then(|| incomplete_search_error(&page.damaged(), cli));
    if page.records.is_empty() && page.cursor.is_none() {
        return Err(damage_error
            .unwrap_or_else(|| Error::new(Code::NotFound, NO_MATCH_MESSAGE))
            .into());
    }
    loop {
        page.records.iter().try_for_each(|record| output.write_line(&json_line(record)))?;
        let Some(cursor) = page.cursor else {
            output.flush()?;
            return damage_error.map_or(Ok(()), |error| Err(error.into()));
        };
        let next_page_options = SubjectOptions { cursor: Some(cursor), ..options.clone() };
        page = db.export_subject(subject, &next_page_options)?;
    }
}

/// Prints how many revisions the person has made in the followed tables that match `patterns`, or in all if there are none.
fn report_authored_revisions(
    db: &Db,
    patterns: &[String],
    subject: &str,
    cli: &Cli,
) -> blockdb::Result<()> {
    let is_searched =
        |name: &str| patterns.is_empty() || patterns.iter().any(|it| matches_pattern(it, name));
    for info in
        db.collections("")?.iter().filter(|it| it.settings.is_followed() && is_searched(&it.name))
    {
        let name = &info.name;
        let filter = doc! { "_change.user": subject };
        let count = db.collection(name).find(filter)?.all_revisions(true).count()?;
        if count > 0 {
            let message = format!(
                "revisions in {name} that name the person as their author: {count}; {} find {name} --all-revisions with a \
                 filter on _change.user lists them",
                cli.program
            );
            print_note(cli.output, &message);
        }
    }
    Ok(())
}

/// A record in the form of `export`.
fn json_line(record: &SubjectRecord) -> String {
    let SubjectRecord { collection, key, seq, revision, timestamp, document_json } = record;
    let collection = json!(collection);
    let key = json!(key);
    let timestamp = json!(timestamp);
    format!(
        r#"{{"collection":{collection},"key":{key},"seq":{seq},"revision":{revision},"timestamp":{timestamp},"document":{document_json}}}"#
    )
}

/// Prints a note if the keys of a collection identify people, and an erasure cannot remove them.
pub fn warn_of_unerasable_keys(info: &CollectionInfo, output: &Output) -> CommandResult {
    let (Some(field), Some(schema)) = (&info.settings.key_field, &info.schema) else {
        return Ok(());
    };
    let source = Document::from_json(&schema.source.to_string())?.try_to_object()?;
    let is_marked =
        DataSubjectMarks::from_schema(&source).is_some_and(|marks| marks.marks_field(field));
    if is_marked && !info.settings.personal_keys {
        let message = format!(
            "the key field {field:?} identifies a person, and keys stay in the log when their records are erased; to \
             erase keys too, create the collection with --personal-keys"
        );
        print_note(output.format(), &message);
    }
    Ok(())
}
