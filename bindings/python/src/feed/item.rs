//! The items of feeds, and the arguments that choose them.

use blockdb::{Event, FeedQuery, FeedScope, LogBound};
use pyo3::exceptions::PyAttributeError;
use pyo3::prelude::*;

use crate::argument::parse_log_bound;
use crate::error::OrRaise;
use crate::record::{DocumentModel, Record};
use crate::value;

/// A record of a query or of a feed, or a removal.
#[derive(IntoPyObject)]
#[allow(clippy::large_enum_variant, reason = "nearly all items are records")]
pub enum Item {
    Record(Record),
    Removal(Removal),
}

impl Item {
    pub fn from_event(Event { item, cursor, ends_commit }: Event, model: &DocumentModel) -> Item {
        match item {
            blockdb::FeedItem::Record(it) => {
                Item::Record(model.wrap_feed_record(it, cursor, ends_commit))
            }
            blockdb::FeedItem::Removal(removal) => {
                Item::Removal(Removal { removal, cursor, ends_commit })
            }
        }
    }

    /// The record for a table. Tables have no rows for removals.
    pub fn into_record(self) -> Option<blockdb::Record> {
        match self {
            Item::Record(record) => Some(record.into_inner()),
            Item::Removal(_) => None,
        }
    }

    pub fn size_bytes(&self) -> usize {
        match self {
            Item::Record(record) => record.document_bytes(),
            Item::Removal(it) => it.removal.gone_keys.iter().map(String::len).sum(),
        }
    }
}

/// Records that have left the database.
#[pyclass(frozen, eq, module = "blockdb")]
#[derive(PartialEq)]
pub struct Removal {
    removal: blockdb::Removal,
    #[pyo3(get)]
    cursor: String,
    #[pyo3(get)]
    ends_commit: bool,
}

#[pymethods]
impl Removal {
    #[getter]
    fn kind(&self) -> &str {
        self.removal.kind.as_str()
    }

    #[getter]
    fn collection(&self) -> &str {
        &self.removal.collection
    }

    #[getter]
    fn timestamp<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        value::to_datetime(py, self.removal.timestamp)
    }

    #[getter]
    fn actor(&self) -> Option<&str> {
        self.removal.actor.as_deref()
    }

    #[getter]
    fn positions(&self) -> Vec<(u64, u64)> {
        self.removal.positions.clone()
    }

    #[getter]
    fn gone_keys(&self) -> Vec<String> {
        self.removal.gone_keys.clone()
    }

    #[getter]
    fn is_whole_collection(&self) -> bool {
        self.removal.is_whole_collection()
    }

    fn __getattr__(&self, name: &str) -> PyResult<()> {
        Err(PyAttributeError::new_err(format!(
            "this item of the feed is a removal ({}), and has no {name:?}; check isinstance(item, blockdb.Removal), or loop \
             over commits()",
            self.kind()
        )))
    }

    fn __repr__(&self) -> String {
        format!("Removal({})", self.removal.to_json())
    }
}

fn parse_filter(filter: Option<&Bound<'_, PyAny>>) -> PyResult<Option<blockdb::Object>> {
    filter.map(|filter| value::to_filter("filter", filter).or_raise(filter.py())).transpose()
}

/// The query of `changes`.
pub fn changes_query(
    scope: FeedScope,
    after: Option<&Bound<'_, PyAny>>,
    until: Option<&Bound<'_, PyAny>>,
    filter: Option<&Bound<'_, PyAny>>,
) -> PyResult<FeedQuery> {
    let (after, until) = (parse_log_bound("after", after)?, parse_log_bound("until", until)?);
    Ok(FeedQuery { scope, after, until, filter: parse_filter(filter)? })
}

/// The query of `watch`. `None` as `after` is an empty cursor.
pub fn watch_query(
    scope: FeedScope,
    after: &Bound<'_, PyAny>,
    filter: Option<&Bound<'_, PyAny>>,
) -> PyResult<FeedQuery> {
    let after = match after.extract::<Option<String>>().map(Option::unwrap_or_default).as_deref() {
        Ok(text @ ("" | "now")) => LogBound::parse_watch_start(Some(text)).or_raise(after.py())?,
        _ => parse_log_bound("after", Some(after))?,
    };
    Ok(FeedQuery { after, filter: parse_filter(filter)?, ..FeedQuery::new(scope) })
}
