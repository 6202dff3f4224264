//! `search`: reads the records that contain some words. It is `find` with the operator `$words`, newest first.

use blockdb::hosting::collections::{QUOTES, WORDS};
use blockdb::{Collection, Object, Result};
use blockdb_transfer::fields::Hits;
use blockdb_transfer::similar;
use blockdb_transfer::typed::{self, joined};
use clap::Args;

use crate::args::{Cli, Moment, field_list};
use crate::commands::records::find::parse_filter;
use crate::commands::records::listing::Listing;
use crate::commands::records::query::{TypedQuery, note_query};
use crate::exit::Outcome;
use crate::output::{Output, note, note_left_out};
use crate::period::EventPeriod;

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
pub struct Search {
    /// Name of the collection
    name: String,
    /// Words and phrases that a record must contain
    #[arg(required_unless_present = "query")]
    words: Vec<String>,
    #[command(flatten)]
    query: TypedQuery,
    /// Search only these fields, not all texts
    #[arg(long = "in", value_name = "A,B", value_delimiter = ',', conflicts_with = "query")]
    within: Vec<String>,
    /// Only records that also match this JSON object
    #[arg(long, value_name = "JSON")]
    filter: Option<String>,
    #[command(flatten)]
    listing: Listing,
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
    period: EventPeriod,
    #[command(flatten)]
    moment: Moment,
}

impl Search {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let given = self.filter.as_deref().map(parse_filter).transpose()?;
        let db = cli.open_to_read()?;
        let collection = db.collection(&self.name);
        let mut conditions = self.conditions(&collection)?;
        conditions.extend(given);
        let filter = if conditions.is_empty() { Object::new() } else { joined("$and", conditions) };
        let typed = self.query.and(filter, &collection)?;
        let filter = self.period.narrow(&collection, typed.filter.clone())?;
        let tally = blockdb::Tally::default();
        let find = collection.find(filter.clone())?.sort("-$seq")?.tallying(&tally);
        let as_of = self.moment.read()?;
        let mut find = find.all_revisions(self.all_revisions).as_of(as_of);
        find = self.listing.narrow(&collection, find)?;
        if let Some(limit) = self.limit {
            find = find.limit(limit);
        }
        if self.explain {
            return Ok(output.object(&find.explain()?)?);
        }
        let hits = Hits::of(&filter);
        let count =
            self.listing.write(&collection, &find, self.all_revisions, Some(&hits), output)?;
        output.flush()?;
        self.period.note(count == 0, output.format());
        note_query(&typed, count == 0, output.format());
        let hints = self.words.iter().filter_map(|word| typed::word_hint(word));
        hints.filter(|_| count == 0).for_each(|hint| note(output.format(), &hint));
        let is_empty = count == 0 && self.limit != Some(0);
        if is_empty && output.is_terminal() {
            note(output.format(), "no record matches; to find a part of a word, write '*PART*'");
        }
        let named = if is_empty { filter } else { Object::new() };
        let sentences = similar::unknown_fields_in(&collection, &named, self.all_revisions)?;
        note_left_out(&tally.take(), &sentences, output.format());
        Ok(())
    }

    /// One filter for each argument. Different arguments may be found in different fields.
    fn conditions(&self, collection: &Collection) -> Result<Vec<Object>> {
        let fields = field_list(&self.within);
        let condition = |argument: &String| {
            let words = Object::from_iter([(WORDS, operand(argument))]);
            let in_field = |field: &String| Object::from_iter([(field.as_str(), words.clone())]);
            match self.within.is_empty() {
                true => {
                    let mut meanings = vec![typed::anywhere(&operand(argument), collection)?];
                    // `user=ada` can be a condition, and a text in a message. A malformed condition is only a text.
                    if typed::is_condition(argument, collection)? {
                        meanings
                            .extend(typed::parse(argument, collection).ok().map(|it| it.filter));
                    }
                    Ok(joined("$or", meanings))
                }
                false => Ok(joined("$or", fields.iter().map(in_field).collect())),
            }
        };
        self.words.iter().map(condition).collect()
    }
}

/// The shell has removed the quotes around a phrase, so they are added again. Quotes in the argument become spaces.
fn operand(argument: &str) -> String {
    match argument.contains(char::is_whitespace) {
        true => format!("\"{}\"", argument.replace(QUOTES, " ")),
        false => argument.to_owned(),
    }
}
