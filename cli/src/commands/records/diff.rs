//! `diff`: prints what changed between two revisions of a key, or between two moments.

use blockdb::{Change, ChangeKind, Code, Db, Error, LogBound, Result, Timestamp, Value};
use clap::Args;

use crate::args::{Cli, option_parser};
use crate::exit::CommandResult;
use crate::output::{Output, escape_control_chars, print_note, print_warnings};
use crate::period::PeriodArgs;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb diff people ada
  blockdb diff people ada --from 1 --to 3
  blockdb diff people --since 2026-03-01 --until 2026-03-31
  blockdb diff --since yesterday

With only a key, it compares the newest revision with the one before. With a period, it compares the
state before the period with the state at its end, and lists the keys that were added, changed,
soft-deleted (ended) or erased. Each field has the actor and the time of its last change. A change that was undone
within the period is not listed; blockdb history shows all revisions. Days begin in UTC, unless
--time-zone is given. --after and --until also take a sequence number. In a pipe, the output is one
JSON object per key.")]
pub struct DiffCommand {
    /// Name of the collection; all collections by default
    name: Option<String>,
    /// Key of the record; all keys by default
    key: Option<String>,
    /// The earlier revision; by default the one before --to
    #[arg(long, value_name = "N", requires = "key", conflicts_with_all = ["after", "since", "until"])]
    from: Option<u64>,
    /// The later revision; by default the newest one
    #[arg(long, value_name = "N", requires = "key", conflicts_with_all = ["after", "since", "until"])]
    to: Option<u64>,
    /// Compare with the state after this sequence number, time or SEQ@TIME
    #[arg(long, value_name = "X", value_parser = option_parser(LogBound::parse), requires = "name")]
    after: Option<LogBound>,
    #[command(flatten)]
    period: PeriodArgs,
}

impl DiffCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let (after, until) = self.period.log_range(self.after)?;
        let has_period = self.after.is_some() || !self.period.is_unbounded();
        if !has_period && self.key.is_none() {
            let detail =
                "there is nothing to compare; give a key, or a period such as --since yesterday";
            return Err(Error::invalid(detail).into());
        }
        let db = cli.open_for_reading()?;
        let mut is_unchanged = true;
        for name in self.collection_names(&db)? {
            let collection = db.collection(&name);
            // These warnings name the parts of the period that the captured history of a PostgreSQL table lacks.
            print_warnings(output.format(), &collection.warnings_between(after, until)?);
            let changes: blockdb::Diff = match &self.key {
                Some(key) if has_period => collection.diff_key(key, after, until)?,
                Some(key) => {
                    Box::new(std::iter::once(collection.diff_revisions(key, self.from, self.to)))
                }
                None => collection.diff(after, until)?,
            };
            for change in changes {
                is_unchanged = false;
                print_change(&change?, output)?;
            }
        }
        if let (true, Some(name), Some(key)) = (is_unchanged, &self.name, &self.key) {
            require_key_exists(&db, name, key)?;
        }
        if is_unchanged && output.is_terminal() {
            print_note(output.format(), "the two states do not differ");
        }
        Ok(())
    }

    /// The collections to compare.
    fn collection_names(&self, db: &Db) -> Result<Vec<String>> {
        if let Some(name) = &self.name {
            return Ok(vec![name.clone()]);
        }
        // This fails if the period ends at a sequence number, which belongs to one collection.
        self.period.bounds()?;
        let follower_collections = super::read::follower_state_collections(db)?;
        Ok(db
            .collections("")?
            .into_iter()
            .map(|info| info.name)
            .filter(|name| !follower_collections.contains(name))
            .collect())
    }
}

/// Refuses a key that never existed, so that a typing error does not look like an unchanged record.
fn require_key_exists(db: &Db, name: &str, key: &str) -> Result<()> {
    match db.collection(name).get(key) {
        Ok(None) => Err(Error::new(Code::NotFound, format!("there is no key {key:?} in {name:?}"))),
        Err(error) if error.code() != Code::Erased => Err(error),
        _ => Ok(()),
    }
}

fn print_change(change: &Change, output: &mut Output) -> std::io::Result<()> {
    if output.is_json() || !output.is_terminal() {
        return output.write_line(&serde_json::to_string(change)?);
    }
    terminal_lines(change)?
        .iter()
        .try_for_each(|line| output.write_line(&escape_control_chars(line)))
}

/// The lines of a change on a terminal.
fn terminal_lines(change: &Change) -> serde_json::Result<Vec<String>> {
    let erased_revisions: Vec<String> =
        change.erased_revisions.iter().map(u64::to_string).collect();
    let record_label = match (change.from_revision, change.revision, &change.key) {
        (Some(from), Some(to), Some(key)) => format!("{key}, revision {from} -> {to}"),
        (_, Some(to), Some(key)) => format!("{key}, revision {to}"),
        (.., Some(key)) => format!("{key}, revision {}", erased_revisions.join(", ")),
        (.., None) => format!("records with personal keys: {}", erased_revisions.len()),
    };
    let attribution = time_and_actor(change.timestamp, change.actor.as_deref());
    let mut lines = vec![format!(
        "{} {} {record_label}  ({attribution})",
        change.kind.as_str(),
        change.collection
    )];
    for field in &change.fields {
        let to_json = |value: &Value| serde_json::to_string(value);
        let name = &field.field;
        let mut line = match (&field.before, &field.after) {
            (Some(before), Some(after)) => {
                format!("  ~ {name}: {} -> {}", to_json(before)?, to_json(after)?)
            }
            (Some(before), None) => format!("  - {name}: {}", to_json(before)?),
            (None, after) => {
                format!("  + {name}: {}", to_json(after.as_ref().unwrap_or(&Value::Null))?)
            }
        };
        if field.migrated {
            line += "  (migration)";
        } else if Some(field.revision) != change.revision {
            let attribution = time_and_actor(field.timestamp, field.actor.as_deref());
            line += &format!("  (revision {}, {attribution})", field.revision);
        } else if field.actor != change.actor {
            line += "  (author unknown)";
        }
        lines.push(line);
    }
    for name in &change.unknown_fields {
        lines.push(format!("  ? {name}: unknown, because a revision lacks the value"));
    }
    if change.kind != ChangeKind::Erased && !erased_revisions.is_empty() {
        lines.push(format!(
            "  incomplete, because of erased revisions: {}",
            erased_revisions.join(", ")
        ));
    } else if change.kind == ChangeKind::Changed
        && change.fields.is_empty()
        && change.unknown_fields.is_empty()
    {
        lines.push("  the documents are equal".to_owned());
    }
    Ok(lines)
}

fn time_and_actor(time: Timestamp, actor: Option<&str>) -> String {
    actor.map_or_else(|| time.to_string(), |actor| format!("{time} by {actor}"))
}

#[cfg(test)]
mod tests {
    use blockdb::{CollectionOptions, doc};

    use super::*;

    #[test]
    fn a_terminal_shows_each_field_and_names_an_earlier_revision_that_changed_it() {
        let db = Db::open(":memory:").unwrap();
        let options = CollectionOptions::new().revisions(true);
        let people = db.create_collection("people", options).unwrap();
        let documents =
            [doc! { "a": 1, "b": "x" }, doc! { "a": 2, "b": "x" }, doc! { "a": 2, "c": null }];
        let [_, second, third] = documents.map(|it| people.put("ada", it, None).unwrap().timestamp);
        let change = people.diff_revisions("ada", Some(1), None).unwrap();
        let expected = [
            format!("changed people ada, revision 1 -> 3  ({third})"),
            format!("  ~ a: 1 -> 2  (revision 2, {second})"),
            "  - b: \"x\"".to_owned(),
            "  + c: null".to_owned(),
        ];
        assert_eq!(terminal_lines(&change).unwrap(), expected);
    }
}
