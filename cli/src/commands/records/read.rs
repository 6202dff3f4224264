//! `get`, `history` and `scan`: read records by key.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use blockdb::proof::answer::followed::{
    GAPS_KEY, is_journal_name, revision_author, source_commit_time,
};
use blockdb::{Code, Db, Error, KeyRange, LogBound, Record, Result, Timestamp};
use clap::Args;

use crate::args::{AsOfArgs, Cli, shell_quote};
use crate::exit::CommandResult;
use crate::output::{Output, RecordColumns, print_warnings};
use crate::period::{LogPeriodArgs, PeriodArgs};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb get packages bash
  blockdb --output json get packages bash --revision 1
  blockdb get packages bash --as-of 2026-03-03T12:00:00Z

A missing key or revision is an error (exit status 4).")]
pub struct GetCommand {
    /// Name of the collection
    name: String,
    /// Key of the record
    key: String,
    /// Revision number; the newest revision by default
    #[arg(long, value_name = "N", conflicts_with_all = ["as_of", "as_of_seq"])]
    revision: Option<u64>,
    #[command(flatten)]
    as_of: AsOfArgs,
}

impl GetCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let db = cli.open_for_reading()?;
        let collection = db.collection(&self.name);
        let as_of = self.as_of.to_bound()?;
        print_warnings(output.format(), &collection.warnings_at(as_of)?);
        let found = collection.get_revision_or_as_of(&self.key, self.revision, as_of)?;
        match (found, self.revision) {
            (Some(record), _) => output.write_record(&record),
            (None, None) if as_of != LogBound::Open => {
                let detail = format!("key {:?} in {:?} did not exist then", self.key, self.name);
                Err(Error::new(Code::NotFound, detail).into())
            }
            (None, None) => Err(key_not_found_error(cli, &self.name, &self.key).into()),
            (None, Some(revision)) => {
                let key = &self.key;
                let detail = format!("key {key:?} in {:?} has no revision {revision}", self.name);
                let name = shell_quote(&self.name);
                let key = shell_quote(key);
                let history = format!("{} history {name} {key}", cli.program);
                Err(Error::new(Code::NotFound, format!("{detail}; {history} shows all")).into())
            }
        }
    }
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb history notes n-1
  blockdb history notes --since 2h
  blockdb history --since yesterday --time-zone Europe/Zurich

Without a key it shows the revisions of all keys, and without a name those of all collections. The
actor is the token that wrote the record through a server. In a pipe it is the last column. Days
begin in UTC, unless --time-zone is given.")]
pub struct HistoryCommand {
    /// Name of the collection; all collections by default
    name: Option<String>,
    /// Key of the record; all keys by default
    key: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
}

impl HistoryCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let is_in_period = self.period.commit_time_predicate()?;
        let (after, until) = self.period.log_range(None)?;
        let db = cli.open_for_reading()?;
        let chosen_collection = self.name.as_ref().map(|name| db.collection(name));
        // A followed collection is one that change data capture fills from a PostgreSQL table.
        let is_followed = chosen_collection
            .as_ref()
            .map(|it| it.describe())
            .transpose()?
            .is_some_and(|it| it.settings.is_followed());
        if let Some(collection) = chosen_collection.filter(|_| is_followed) {
            print_warnings(output.format(), &collection.warnings_between(after, until)?);
        }
        // Programs read the time of storing and the token from pipes and from JSON.
        let shows_source_author = is_followed && output.is_terminal() && !output.is_json();
        let for_display = |record: Record| {
            if shows_source_author { with_source_author(record) } else { Ok(record) }
        };
        let count = match (&self.name, &self.key) {
            (Some(name), Some(key)) => {
                let mut revisions = db.collection(name).history(key)?;
                if revisions.is_empty() {
                    return Err(match db.collection(name).get(key) {
                        Err(error) if error.code() == Code::Erased => {
                            let detail =
                                format!("all revisions of key {key:?} in {name:?} are erased");
                            Error::new(Code::NotFound, detail).into()
                        }
                        Err(error) => error.into(),
                        Ok(_) => key_not_found_error(cli, name, key).into(),
                    });
                }
                let source_time = |record: &Record| {
                    source_commit_time(&record.document).ok().flatten().filter(|_| is_followed)
                };
                revisions
                    .retain(|record| is_in_period(source_time(record).unwrap_or(record.timestamp)));
                output.write_records_with(
                    RecordColumns::WithActor,
                    revisions.into_iter().map(for_display),
                )
            }
            (Some(name), None) => {
                let collection = db.collection(name);
                let [after, until] = match is_followed {
                    true => collection.resolve_source_times(after, until)?,
                    false => [after, until],
                };
                let records = collection.revisions(after, until)?;
                let rows = records
                    .filter(|it| !it.as_ref().is_ok_and(|it| is_followed && it.key == GAPS_KEY));
                output.write_records_with(
                    RecordColumns::WithActor,
                    rows.map(|it| it.and_then(for_display)),
                )
            }
            (None, _) => self.print_all_collections(&db, output),
        };
        count.map(drop)
    }

    /// Prints the revisions of all collections in the order in which they were stored. Returns their number.
    fn print_all_collections(&self, db: &Db, output: &mut Output) -> CommandResult<u64> {
        let is_in_period = self.period.commit_time_predicate()?;
        let (start_time, end_time) = self.period.bounds()?;
        let just_before =
            |time: Timestamp| LogBound::from(Timestamp::from_micros(time.micros() - 1));
        let after = start_time.map_or(LogBound::Open, just_before);
        let until = end_time.map_or(LogBound::Open, LogBound::from);

        // The period of a followed table is in PostgreSQL's time, so its revisions can be stored outside of the period.
        let mut followed_seqs = HashMap::new();
        let mut first_stored_time = start_time;
        let mut last_stored_time = end_time;
        let infos = if self.period.is_unbounded() { Vec::new() } else { db.collections("")? };
        for info in infos.into_iter().filter(|it| it.settings.is_followed()) {
            let collection = db.collection(&info.name);
            print_warnings(output.format(), &collection.warnings_between(after, until)?);
            let mut seqs: Option<RangeInclusive<u64>> = None;
            let [after, until] = collection.resolve_source_times(after, until)?;
            for record in collection.revisions(after, until)? {
                let record = record?;
                seqs = Some(seqs.map_or(record.seq, |it| *it.start())..=record.seq);
                first_stored_time = first_stored_time.map(|time| time.min(record.timestamp));
                last_stored_time = last_stored_time.map(|time| time.max(record.timestamp));
            }
            followed_seqs.insert(info.name, seqs);
        }

        let journal_names = follower_state_collections(db)?;
        let is_shown = |record: &Record| match followed_seqs.get(&record.collection) {
            Some(seqs) => seqs.as_ref().is_some_and(|it| it.contains(&record.seq)),
            None => is_in_period(record.timestamp) && !journal_names.contains(&record.collection),
        };
        let is_after_last =
            |record: &Record| last_stored_time.is_some_and(|end_time| record.timestamp > end_time);
        // Programs read the time of storing and the token from pipes and from JSON.
        let shows_source_author = output.is_terminal() && !output.is_json();
        let for_display = |record: Record| {
            let is_followed = followed_seqs.contains_key(&record.collection);
            if shows_source_author && is_followed { with_source_author(record) } else { Ok(record) }
        };
        let cursor = first_stored_time.map(|time| just_before(time).to_string());
        let records = db
            .changes("", cursor.as_deref())?
            .filter_map(|event| event.map(blockdb::Event::into_record).transpose())
            .take_while(|record| !record.as_ref().is_ok_and(is_after_last))
            .filter(|record| record.as_ref().map_or(true, is_shown))
            .map(|record| record.and_then(for_display));
        output.write_records_with(RecordColumns::WithCollection, records)
    }
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb scan packages --prefix lib --limit 5
  blockdb --output json scan events --start 2024-01 --end 2024-02

Keys are sorted by their bytes. --start is inclusive, --end is exclusive. Both can be combined with
--prefix.")]
pub struct ScanCommand {
    /// Name of the collection
    name: String,
    /// Only keys that begin with this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// First key of the range
    #[arg(long, value_name = "KEY")]
    start: Option<String>,
    /// End of the range; this key is excluded
    #[arg(long, value_name = "KEY")]
    end: Option<String>,
    /// At most this many records
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Show the keys in descending order
    #[arg(long)]
    reverse: bool,
    #[command(flatten)]
    period: LogPeriodArgs,
    #[command(flatten)]
    as_of: AsOfArgs,
}

impl ScanCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let db = cli.open_for_reading()?;
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let range = KeyRange::between(prefix, self.start.clone(), self.end.clone(), self.reverse);
        let collection = db.collection(&self.name);
        let as_of = self.as_of.to_bound()?;
        print_warnings(output.format(), &collection.warnings_at(as_of)?);
        let mut scan = collection.scan_range(range).as_of(as_of);
        let period_condition =
            self.period.resolve(&collection)?.add_to_filter(Default::default())?;
        let period_filter =
            blockdb_transfer::period::parse_filter_for(&collection, &period_condition)?;
        if let Some(limit) = self.limit.filter(|_| self.period.is_unbounded()) {
            scan = scan.limit(limit);
        }
        let keep_if_in_period =
            |record: Record| Ok(period_filter.accepts_record(&record.encoded())?.then_some(record));
        let records =
            scan.into_iter().filter_map(|record| record.and_then(keep_if_in_period).transpose());
        output
            .write_records(records.take(self.limit.map_or(usize::MAX, |limit| limit as usize)))?;
        let find = collection.find(period_condition)?.as_of(self.as_of.to_bound()?);
        crate::output::print_type_mismatch_notes(&find, output.format());
        Ok(())
    }
}

/// A revision of a followed row with the time of PostgreSQL's commit, and with the application's user.
fn with_source_author(record: Record) -> Result<Record> {
    let timestamp = source_commit_time(&record.document)?.unwrap_or(record.timestamp);
    Ok(Record { timestamp, actor: revision_author(&record.document.try_to_object()?), ..record })
}

/// The collections in which `follow` keeps its own journals. They hold no user data, so commands for all collections
/// skip them.
pub(super) fn follower_state_collections(db: &Db) -> Result<Vec<String>> {
    let mut journals = Vec::new();
    for info in db.collections("")?.into_iter().filter(|it| is_journal_name(&it.name)) {
        journals.extend(db.collection(&info.name).follower_journal_name()?);
    }
    Ok(journals)
}

fn key_not_found_error(cli: &Cli, name: &str, key: &str) -> Error {
    let scan_command = format!("{} scan {}", cli.program, shell_quote(name));
    Error::new(
        Code::NotFound,
        format!("there is no key {key:?} in {name:?}; {scan_command} shows all keys"),
    )
}
