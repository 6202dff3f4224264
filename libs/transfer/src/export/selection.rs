//! The records that an export contains: a range of the log with all revisions, or the state of one moment.

use blockdb::collection::query::Filter;
use blockdb::{Code, Collection, LogBound, Object, Record, Records, Result};
use clap::Args;

use crate::args::{Moment, parsed};
use crate::commands::records::find::parse_filter;
use crate::period::Period;

/// The options that choose records.
#[derive(Args, Debug)]
pub struct Selection {
    /// Only records that match this JSON object
    #[arg(long, value_name = "JSON")]
    filter: Option<String>,
    /// Only the newest revision of each key, without ended records
    #[arg(long, conflicts_with = "skip_damaged")]
    newest: bool,
    #[command(flatten)]
    moment: Moment,
    /// Only records after this sequence number, time or SEQ@TIME
    #[arg(
        long,
        value_name = "X",
        value_parser = parsed(LogBound::parse),
        conflicts_with_all = ["newest", "as_of", "as_of_seq"]
    )]
    after: Option<LogBound>,
    #[command(flatten)]
    period: Period,
}

/// Chosen records. They can be read several times.
pub struct Selected {
    pub collection: Collection,
    pub after: LogBound,
    pub until: LogBound,
    /// The filter as the user wrote it. It is empty if there is none.
    pub filter: Object,
    /// The filter of the query that reads the state at `until`. `None` if all revisions are read.
    state: Option<Object>,
    /// Whether the first reading has found no record.
    is_empty: bool,
}

impl Selection {
    /// Applies the options to a collection.
    pub fn of(&self, collection: Collection) -> Result<Selected> {
        let filter = self.filter.as_deref().map(parse_filter).transpose()?.unwrap_or_default();
        Filter::parse(&filter)?;
        let (after, until) = self.period.span(self.after)?;
        let (until, state) = match self.moment.read()? {
            LogBound::Open if self.newest => {
                (until, Some(self.period.narrow_since(filter.clone())?))
            }
            LogBound::Open => (until, None),
            moment => (moment, Some(self.period.narrow_object(filter.clone())?)),
        };
        Ok(Selected { collection, after, until, filter, state, is_empty: false })
    }
}

impl Selected {
    /// Whether each key has one record.
    pub fn is_state(&self) -> bool {
        self.state.is_some()
    }

    /// Whether revisions are left out that no other export of a range of the log would supply.
    pub fn is_partial(&self) -> bool {
        self.is_state() || !self.filter.is_empty()
    }

    /// The records in sequence order.
    pub fn records(&self) -> Result<Records> {
        match &self.state {
            _ if self.is_empty => Ok(Box::new(std::iter::empty())),
            Some(filter) => {
                self.collection.find(filter.clone())?.as_of(self.until).sort("$seq")?.iter()
            }
            None => {
                let filter = Filter::parse(&self.filter)?;
                Ok(Box::new(matching(self.collection.changes(self.after, self.until)?, filter)))
            }
        }
    }

    /// Reads the records for the first time. Afterwards [`Selected::records`] returns the same ones, whatever is written.
    pub fn survey<T>(
        &mut self,
        read: impl FnOnce(&mut dyn Iterator<Item = Result<Record>>) -> Result<T>,
    ) -> Result<T> {
        if self.is_state() && self.until == LogBound::Open {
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
            Some(last) if !self.is_state() => self.until = last,
            Some(_) => {}
        }
        Ok(result)
    }
}

/// Leaves out the records that do not match the filter.
pub fn matching(
    records: impl Iterator<Item = Result<Record>>,
    filter: Filter,
) -> impl Iterator<Item = Result<Record>> {
    records.filter_map(move |record| {
        let checked = |record: Record| -> Result<Option<Record>> {
            let is_match = filter.is_all() || filter.check(&record.encoded())?;
            Ok(is_match.then_some(record))
        };
        record.and_then(checked).transpose()
    })
}
