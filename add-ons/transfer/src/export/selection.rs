//! The records that an export contains: a range of the log with all revisions, or the state of one moment.

use std::sync::Arc;

use blockdb::unstable::collections::Filter;
use blockdb::{Code, Collection, CollectionInfo, Error, LogBound, Object, Record, Records, Result};

use super::ExportOptions;
use crate::option_names::TIME;
use crate::period::{COMMIT_TIME_FIELD, Period, parse_filter_for};
use crate::{Caller, Observer};

/// Chosen records. They can be read several times.
pub struct RecordSelection {
    pub collection: Collection,
    pub after: LogBound,
    pub until: LogBound,
    /// The filter as the user wrote it. It is empty if there is none.
    pub filter: Object,
    /// The filter of the query that reads the state at `until`. `None` if all revisions are read.
    snapshot_filter: Option<Object>,
    /// Whether the first reading has found no record.
    is_empty: bool,
    observer: Arc<dyn Observer>,
}

impl RecordSelection {
    /// Applies the options to a collection.
    pub fn new(
        collection: Collection,
        options: &ExportOptions,
        observer: Arc<dyn Observer>,
    ) -> Result<RecordSelection> {
        let mut filter = options.filter.clone();
        Filter::parse(&filter)?;
        let mut period = Period::new(options.since, options.until, options.time_zone.clone());
        if Caller::current() != Caller::Command {
            period = period.without_flags();
        }
        // A range with a position is one of the log, so its times are commit times.
        let has_position = options.after.is_some() || period.ends_at_position();
        let time = options.time.as_deref().or(has_position.then_some(COMMIT_TIME_FIELD));
        period = period.for_chosen_time(&collection, time, &|field| TIME.with_value(field))?;
        if period.field().is_some() {
            filter = std::mem::take(&mut period).add_to_filter(filter)?;
        }
        filter = period.add_zone_to_filter(filter);
        let (after, until) = period.log_range(options.after)?;
        let (until, snapshot_filter) = match options.as_of.unwrap_or_default() {
            _ if options.reads_log() => (until, None),
            LogBound::Open if options.newest || period.ends_at_position() => {
                (until, Some(period.add_since_to_filter(filter.clone())?))
            }
            moment => (moment, Some(period.add_to_filter(filter.clone())?)),
        };
        Ok(RecordSelection {
            collection,
            after,
            until,
            filter,
            snapshot_filter,
            is_empty: false,
            observer,
        })
    }

    /// Describes the collection. `None` if this is not possible, but the records can be exported, which is more important.
    pub fn try_describe_collection(
        &self,
        options: &ExportOptions,
    ) -> Result<Option<CollectionInfo>> {
        match self.collection.describe() {
            Ok(info) => Ok(Some(info)),
            Err(error) if options.skip_damaged || error.code() == Code::PermissionDenied => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Whether each key has one record.
    pub fn has_one_record_per_key(&self) -> bool {
        self.snapshot_filter.is_some()
    }

    /// Whether revisions are left out that no other export of a range of the log would supply.
    pub fn omits_revisions(&self) -> bool {
        self.has_one_record_per_key() || !self.filter.is_empty()
    }

    /// The records in sequence order.
    pub fn records(&self) -> Result<Records> {
        match &self.snapshot_filter {
            _ if self.is_empty => Ok(Box::new(std::iter::empty())),
            Some(filter) => {
                let find = self.collection.find(filter.clone())?.as_of(self.until).sort("$seq")?;
                Ok(Box::new(self.filter_records(find.iter()?, Filter::parse(&Object::new())?)))
            }
            None => {
                let filter = parse_filter_for(&self.collection, &self.filter)?;
                Ok(Box::new(
                    self.filter_records(self.collection.revisions(self.after, self.until)?, filter),
                ))
            }
        }
    }

    /// Reads the records for the first time. Afterwards [`RecordSelection::records`] returns the same ones, whatever is written.
    pub fn first_pass<T>(
        &mut self,
        read: impl FnOnce(&mut dyn Iterator<Item = Result<Record>>) -> Result<T>,
    ) -> Result<T> {
        if self.has_one_record_per_key() && self.until == LogBound::Open {
            match self.collection.describe() {
                Ok(info) => self.until = info.size.saturating_sub(1).into(),
                // The writer of the table reports a record that does not fit its columns.
                Err(error) if error.code() == Code::PermissionDenied => {}
                Err(error) => return Err(error),
            }
        }
        let mut last = None;
        let result = read(&mut self.records()?.inspect(|record| {
            last = record.as_ref().ok().map(LogBound::from);
        }))?;
        match last {
            None => self.is_empty = true,
            Some(last) if !self.has_one_record_per_key() => self.until = last,
            Some(_) => {}
        }
        Ok(result)
    }

    /// Leaves out the records that do not match the filter. Each record becomes an error once the export is cancelled.
    pub fn filter_records<I: Iterator<Item = Result<Record>>>(
        &self,
        records: I,
        filter: Filter,
    ) -> impl Iterator<Item = Result<Record>> + use<I> {
        let observer = self.observer.clone();
        records.filter_map(move |record| {
            let check_record = |record: Record| -> Result<Option<Record>> {
                if observer.is_cancelled() {
                    return Err(interrupted_error());
                }
                let is_match = filter.matches_everything()
                    || filter.accepts_unambiguously(&record.encoded())?;
                Ok(is_match.then_some(record))
            };
            record.and_then(check_record).transpose()
        })
    }
}

/// The error of a cancelled export.
pub fn interrupted_error() -> Error {
    Error::new(Code::Unavailable, "the export was interrupted")
}
