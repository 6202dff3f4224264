//! The records that are the rows of a table. The name of the table selects them:
//!
//! | name | rows |
//! |---|---|
//! | `people` | the newest revision of each key, without ended records |
//! | `people$history` | all revisions |
//! | `"people@2026-03-03 12:00"`, `"people@4711"` | `people` at this time, or at this sequence number |
//!
//! The names of collections have neither `$` nor `@`.

use blockdb::{Collection, CollectionInfo, Find, LogPosition, Object, Timestamp};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::compute::kernels::cast_utils::string_to_datetime;

use crate::failure::{Failure, Outcome, state};
use crate::tables::filter;

const HISTORY: &str = "$history";

/// The parts of the name of a table.
#[derive(Clone, Copy, Debug)]
pub struct TableName<'a> {
    pub collection: &'a str,
    pub all_revisions: bool,
    pub moment: Option<&'a str>,
}

impl TableName<'_> {
    pub fn parse(name: &str) -> TableName<'_> {
        let (name, moment) = name.split_once('@').map_or((name, None), |(a, b)| (a, Some(b)));
        let collection = name.strip_suffix(HISTORY).unwrap_or(name);
        TableName { collection, all_revisions: collection != name, moment }
    }

    /// The moment after the `@`. A time without an offset is one in `time_zone`.
    pub fn place(&self, time_zone: &str) -> Outcome<Option<LogPosition>> {
        self.moment.map(|text| moment(text, time_zone)).transpose()
    }
}

/// One state of a collection. All reads name its end, so they agree while others write.
#[derive(Clone, Debug)]
pub struct State {
    pub collection: Collection,
    pub all_revisions: bool,
    pub end: LogPosition,
    /// The field that marks the records which the table leaves out.
    ended_field: Option<String>,
}

impl State {
    /// A time without an offset is one in `time_zone`.
    pub fn new(
        collection: Collection,
        info: &CollectionInfo,
        name: TableName,
        time_zone: &str,
    ) -> Outcome<State> {
        let changed = info.last_changed_at.as_deref().map(Timestamp::parse).transpose()?;
        let newest = LogPosition::Seq(info.size.saturating_sub(1));
        let end = match name.place(time_zone)? {
            // The warnings of a followed table hold for a read of its time.
            Some(given) if info.settings.is_followed() => given,
            // Records can still be committed before such a time.
            Some(LogPosition::Time(time)) if changed.is_some_and(|changed| changed <= time) => {
                newest
            }
            given => given.unwrap_or(newest),
        };
        let ended_field = info.settings.ended_field.clone().filter(|_| !name.all_revisions);
        Ok(State { collection, all_revisions: name.all_revisions, end, ended_field })
    }

    /// The rows that match `filter`.
    pub fn find(&self, filter: Object) -> blockdb::Result<Find> {
        // A filter that names the field would also find ended records. Without any, the number of keys is known.
        let filter = match self.ended_field.as_deref().filter(|_| !filter.is_empty()) {
            Some(field) => filter::all(vec![filter, filter::is_missing(field)]),
            None => filter,
        };
        Ok(self.collection.find(filter)?.as_of(self.end).all_revisions(self.all_revisions))
    }
}

fn moment(text: &str, time_zone: &str) -> Outcome<LogPosition> {
    if let Ok(seq) = text.parse() {
        return Ok(LogPosition::Seq(seq));
    }
    if let Some(time) = Timestamp::parse_loosely(text) {
        return Ok(LogPosition::Time(time));
    }
    let zone: Tz = time_zone.parse()?;
    let local = string_to_datetime(&zone, text)
        .or_else(|_| string_to_datetime(&zone, &format!("{text}:00")))
        .map_err(|_| {
            let message = format!(
                "{text:?} after the @ in the name of the table is not a single moment; use a sequence \
                 number, or a time such as 2026-03-03 12:00+01"
            );
            Failure::new(state::INVALID_PARAMETER, message)
        })?;
    Ok(LogPosition::Time(Timestamp::from_micros(local.timestamp_micros())))
}
