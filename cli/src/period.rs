//! The options `--since` and `--until`, which limit a command to the records of a period, and `--time`.

use std::ops::Deref;
use std::sync::OnceLock;

use blockdb::proof::answer::followed;
use blockdb::{Collection, Object, Result, Value};
use blockdb_transfer::period::COMMIT_TIME_FIELD;
use blockdb_transfer::{PeriodBound, period};
use clap::Args;

use crate::args::{option_parser, shell_quote};
use crate::output::{OutputFormat, print_note};

/// In a larger collection, counting the records without an event time could take much longer than the query.
const UNDATED_SEARCH_KEYS_MAX: u64 = 1_000_000;

/// A period of commit times. The default is all time.
#[derive(Args, Clone, Debug, Default)]
pub struct PeriodArgs {
    /// Only records at or after this time: today, yesterday, 15m, 2h, 7d, 2026-03, 2026-03-03 or 2026-03-03T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = option_parser(PeriodBound::parse))]
    pub since: Option<PeriodBound>,
    /// Only records up to this time, or to the end of this day or month
    #[arg(long, value_name = "TIME", value_parser = option_parser(PeriodBound::parse))]
    pub until: Option<PeriodBound>,
    /// Time zone in which days begin, such as Europe/Zurich [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// Made once, so that all uses agree on the present.
    #[arg(skip)]
    resolved: OnceLock<period::Period>,
}

impl Deref for PeriodArgs {
    type Target = period::Period;

    fn deref(&self) -> &period::Period {
        self.resolved
            .get_or_init(|| period::Period::new(self.since, self.until, self.time_zone.clone()))
    }
}

/// The period of a query. It limits the event time, if the collection has one.
#[derive(Args, Clone, Debug, Default)]
pub struct EventPeriodArgs {
    #[command(flatten)]
    pub period: PeriodArgs,
    /// Field with the time of a record, or $time for the commit time [default: time_field, or else $time]
    #[arg(long, value_name = "FIELD")]
    pub time: Option<String>,
    /// The field that the period has limited. `None` means the commit time.
    #[arg(skip)]
    used: OnceLock<Option<String>>,
    /// Number of records that match the filter, but lack the event time.
    #[arg(skip)]
    undated_count: OnceLock<u64>,
}

impl EventPeriodArgs {
    /// Adds the period to a filter.
    pub fn filter_for(&self, collection: &Collection, filter: Object) -> Result<Object> {
        let period = self.period.for_collection(collection, self.time.as_deref())?;
        self.used.get_or_init(|| period.field().map(str::to_owned));
        if let Some(field) = period.field().filter(|it| *it != followed::COMMIT_TIME_FIELD)
            && self.time.is_none()
            && !period.is_unbounded()
            && let Some(count) = count_undated(collection, field, &filter)
        {
            self.undated_count.get_or_init(|| count);
        }
        period.add_to_filter(filter)
    }

    /// Prints whether the period refers to a field or to the commit time, unless the user has chosen this. The commit
    /// time is the default, so it is only mentioned for an empty result.
    pub fn print_time_source(&self, is_empty: bool, format: OutputFormat) {
        match self.used.get().filter(|_| self.time.is_none() && !self.period.is_unbounded()) {
            // For a followed table, the time of PostgreSQL's commit is what users expect.
            Some(Some(field)) if field != followed::COMMIT_TIME_FIELD => print_note(
                format,
                &format!(
                    "the period is that of the field {field:?}; --time '{COMMIT_TIME_FIELD}' uses the commit time"
                ),
            ),
            Some(None) if is_empty => {
                print_note(
                    format,
                    "the period is that of the commit time; --time FIELD uses the time in a field",
                );
            }
            _ => {}
        }
        if let Some((Some(field), count @ 1..)) = self.used.get().zip(self.undated_count.get()) {
            let subject = match count {
                1 => "1 record lacks".to_owned(),
                _ => format!("{count} records lack"),
            };
            print_note(format, &format!("{subject} {field:?}, and cannot be in any period"));
        }
    }
}

/// Counts the records that match `filter` and lack `field`. Returns `None` if the collection is too large for another query,
/// or if this query fails. The query with the period then reports the error.
fn count_undated(collection: &Collection, field: &str, filter: &Object) -> Option<u64> {
    collection.describe().ok().filter(|it| it.keys <= UNDATED_SEARCH_KEYS_MAX)?;
    let mut undated = Object::new();
    undated.insert(field, Value::Null);
    if !filter.is_empty() {
        undated.insert("$and", Value::Array(vec![Value::Object(filter.clone())]));
    }
    collection.find(undated).and_then(|it| it.count()).ok()
}

/// The period of a command that follows the log. In a collection with an event time, only a feed may leave out `--time`.
#[derive(Args, Clone, Debug, Default)]
pub struct LogPeriodArgs {
    #[command(flatten)]
    pub period: PeriodArgs,
    /// Field with the time for --since and --until, or $time for the commit time
    #[arg(long, value_name = "FIELD")]
    pub time: Option<String>,
}

impl LogPeriodArgs {
    /// The field of `--time`, unless it is the commit time.
    pub fn time_field(&self) -> Option<&str> {
        self.time.as_deref().filter(|field| *field != COMMIT_TIME_FIELD)
    }

    /// The period in `collection`.
    pub fn resolve(&self, collection: &Collection) -> Result<period::Period> {
        let option = |field: &str| format!("--time {}", shell_quote(field));
        self.period.for_chosen_time(collection, self.time.as_deref(), &option)
    }
}

impl Deref for LogPeriodArgs {
    type Target = PeriodArgs;

    fn deref(&self) -> &PeriodArgs {
        &self.period
    }
}
