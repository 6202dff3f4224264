//! The records that are the rows of a table. The name of the table selects them:
//!
//! | name | rows |
//! |---|---|
//! | `people` | the newest revision of each key, without soft-deleted records |
//! | `people$history` | all revisions |
//! | `"people@2026-03-03 12:00"`, `"people@4711"` | `people` at this time, or at this sequence number |
//!
//! The names of collections have neither `$` nor `@`.

use blockdb::{Collection, CollectionInfo, Find, LogPosition, Object, Timestamp};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::compute::kernels::cast_utils::string_to_datetime;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::tables::filter;

const HISTORY_SUFFIX: &str = "$history";

/// The parts of the name of a table.
#[derive(Clone, Copy, Debug)]
pub struct TableName<'a> {
    pub collection: &'a str,
    pub all_revisions: bool,
    pub as_of: Option<&'a str>,
}

impl TableName<'_> {
    pub fn parse(name: &str) -> TableName<'_> {
        let (name, as_of) = name.split_once('@').map_or((name, None), |(a, b)| (a, Some(b)));
        let collection = name.strip_suffix(HISTORY_SUFFIX).unwrap_or(name);
        TableName { collection, all_revisions: collection != name, as_of }
    }

    /// The moment after the `@`. A time without an offset is one in `time_zone`.
    pub fn as_of_position(&self, time_zone: &str) -> SqlResult<Option<LogPosition>> {
        self.as_of.map(|text| parse_as_of(text, time_zone)).transpose()
    }
}

/// One state of a collection. All reads name the same log position, so they agree while others write.
#[derive(Clone, Debug)]
pub struct CollectionView {
    pub collection: Collection,
    pub all_revisions: bool,
    pub end_position: LogPosition,
    /// The field that marks the records which the table leaves out.
    soft_delete_field: Option<String>,
}

impl CollectionView {
    /// A time without an offset is one in `time_zone`.
    pub fn new(
        collection: Collection,
        info: &CollectionInfo,
        name: TableName,
        time_zone: &str,
    ) -> SqlResult<CollectionView> {
        let last_changed_at = info.last_changed_at.as_deref().map(Timestamp::parse).transpose()?;
        let newest = LogPosition::Seq(info.size.saturating_sub(1));
        let end = match name.as_of_position(time_zone)? {
            // A followed collection mirrors a table of PostgreSQL. Its warnings hold for a read at the requested time.
            Some(requested) if info.settings.is_followed() => requested,
            // Records can still be committed before such a time.
            Some(LogPosition::Time(time))
                if last_changed_at.is_some_and(|last_changed_at| last_changed_at <= time) =>
            {
                newest
            }
            requested => requested.unwrap_or(newest),
        };
        let soft_delete_field = info.settings.ended_field.clone().filter(|_| !name.all_revisions);
        Ok(CollectionView {
            collection,
            all_revisions: name.all_revisions,
            end_position: end,
            soft_delete_field,
        })
    }

    /// The rows that match `filter`.
    pub fn find(&self, filter: Object) -> blockdb::Result<Find> {
        // A filter that names the field would also find soft-deleted records. Without a filter, the number of keys
        // is known.
        let filter = match self.soft_delete_field.as_deref().filter(|_| !filter.is_empty()) {
            Some(field) => filter::all_of(vec![filter, filter::not_soft_deleted_filter(field)]),
            None => filter,
        };
        Ok(self.collection.find(filter)?.as_of(self.end_position).all_revisions(self.all_revisions))
    }
}

fn parse_as_of(text: &str, time_zone: &str) -> SqlResult<LogPosition> {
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
            SqlError::new(sqlstate::INVALID_PARAMETER, message)
        })?;
    Ok(LogPosition::Time(Timestamp::from_micros(local.timestamp_micros())))
}
