//! `search`: reads the records that contain some words. It is `find` with the operator `$words`, newest first.

use blockdb::unstable::collections::{QUOTES, WORDS_OPERATOR};
use blockdb::{Collection, Object, Result};
use blockdb_transfer::fields::SearchPhrases;
use blockdb_transfer::query_syntax::{self, join_filters};
use blockdb_transfer::suggestions;
use clap::Args;

use crate::args::{AsOfArgs, Cli, rejoin_field_paths};
use crate::commands::records::find::parse_filter;
use crate::commands::records::listing::ListingArgs;
use crate::commands::records::query::{QueryArg, print_query_notes};
use crate::exit::CommandResult;
use crate::output::{Output, print_note, print_skipped_values};
use crate::period::EventPeriodArgs;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb search events refund ada@example.com --limit 20
  blockdb search events 'payment failed' 'INC-47*' --in message
  blockdb search events --query 'user:ada (login OR logout) -failed n > 100'

A record must contain all words, in any letter case and with or without accents. An argument with
several words is a phrase. Its punctuation must match, and * at its start or end finds parts of
words. Texts and numbers are searched at any depth, and so is the whole key. 10.0.0.0/8 finds the
addresses of this network. The newest records come first.

Without an index, all records are read. This one serves every search:
  blockdb index create events words '$words'
A smaller one with '$words(message)' serves only searches with --in message.")]
pub struct SearchCommand {
    /// Name of the collection
    name: String,
    /// Words and phrases that a record must contain
    #[arg(required_unless_present = "query")]
    words: Vec<String>,
    #[command(flatten)]
    query: QueryArg,
    /// Search only these fields, not all texts
    #[arg(long = "in", value_name = "A,B", value_delimiter = ',', conflicts_with = "query")]
    within: Vec<String>,
    /// Only records that also match this JSON object
    #[arg(long, value_name = "JSON")]
    filter: Option<String>,
    #[command(flatten)]
    listing: ListingArgs,
    /// At most this many records
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Show the query plan instead of the records
    #[arg(long)]
    explain: bool,
    /// Search all revisions of each key, not only the newest one
    #[arg(long)]
    all_revisions: bool,
    #[command(flatten)]
    period: EventPeriodArgs,
    #[command(flatten)]
    as_of: AsOfArgs,
}

impl SearchCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let user_filter = self.filter.as_deref().map(parse_filter).transpose()?;
        let db = cli.open_for_reading()?;
        let collection = db.collection(&self.name);
        let mut conditions = self.word_filters(&collection)?;
        conditions.extend(user_filter);
        let filter =
            if conditions.is_empty() { Object::new() } else { join_filters("$and", conditions) };
        let parsed_query = self.query.combine_with(filter, &collection)?;
        let filter = self.period.filter_for(&collection, parsed_query.filter.clone())?;
        let warning_sink = blockdb::QueryWarnings::default();
        let find = collection.find(filter.clone())?.sort("-$seq")?.with_warnings(&warning_sink);
        let as_of = self.as_of.to_bound()?;
        let mut find = find.all_revisions(self.all_revisions).as_of(as_of);
        find = self.listing.select_shown_fields(&collection, find)?;
        if let Some(limit) = self.limit {
            find = find.limit(limit);
        }
        if self.explain {
            return Ok(output.write_object(&find.explain()?)?);
        }
        let search_phrases = SearchPhrases::from_filter(&filter);
        let count = self.listing.write(
            &collection,
            &find,
            self.all_revisions,
            self.period.period.time_zone.as_deref(),
            Some(&search_phrases),
            output,
        )?;
        output.flush()?;
        self.period.print_time_source(count == 0, output.format());
        print_query_notes(&parsed_query, count == 0, output.format());
        let hints = self.words.iter().filter_map(|word| query_syntax::word_hint(word));
        hints.filter(|_| count == 0).for_each(|hint| print_note(output.format(), &hint));
        let has_no_match = count == 0 && self.limit != Some(0);
        if has_no_match && output.is_terminal() {
            print_note(
                output.format(),
                "no record matches; to find a part of a word, write '*PART*'",
            );
        }
        let used_fields = if has_no_match { filter } else { Object::new() };
        let unknown_field_notes =
            suggestions::unknown_field_notes(&collection, &used_fields, self.all_revisions)?;
        print_skipped_values(&warning_sink.take(), &unknown_field_notes, output.format());
        Ok(())
    }

    /// One filter for each argument. Different arguments may be found in different fields.
    fn word_filters(&self, collection: &Collection) -> Result<Vec<Object>> {
        let fields = rejoin_field_paths(&self.within);
        let condition = |argument: &String| {
            let words = Object::from_iter([(WORDS_OPERATOR, quote_phrase(argument))]);
            let in_field = |field: &String| Object::from_iter([(field.as_str(), words.clone())]);
            if self.within.is_empty() {
                let mut alternatives = vec![query_syntax::search_all_fields_filter(
                    &quote_phrase(argument),
                    collection,
                )?];
                // `user=ada` can be a condition, and a text in a message. A malformed condition is only a text.
                if query_syntax::is_condition(argument, collection)? {
                    alternatives
                        .extend(query_syntax::parse(argument, collection).ok().map(|it| it.filter));
                }
                Ok(join_filters("$or", alternatives))
            } else {
                Ok(join_filters("$or", fields.iter().map(in_field).collect()))
            }
        };
        self.words.iter().map(condition).collect()
    }
}

/// The shell has removed the quotes around a phrase, so they are added again. Quotes in the argument become spaces.
fn quote_phrase(argument: &str) -> String {
    if argument.contains(char::is_whitespace) {
        format!("\"{}\"", argument.replace(QUOTES, " "))
    } else {
        argument.to_owned()
    }
}
